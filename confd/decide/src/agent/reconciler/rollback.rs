//! Ends an attempt. After a rejection, the changed files step back together, and the pass goes on with another attempt:
//!
//! | the service has rejected | what steps back |
//! |---|---|
//! | new settings, versions or kinds of instances | those units, to their accepted inputs with the current instances |
//! | files that differ only in their instances | those units, to the copies of their accepted files |
//! | the accepted files too | nothing. The service is at fault, so the changes return at once |
//!
//! If the service accepts the step back, one of those units is the cause. `search.rs` finds out which.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Reconciler;
use super::pass::{Purpose, Stage};
use super::search::Search;
use crate::agent::Context;
use crate::agent::unit::{Change, Failure, Role, Unit};
use crate::plan::Manifest;

impl Reconciler {
    pub(super) fn end_attempt(&mut self, context: &mut Context<'_>) {
        let mut has_searched = false;
        self.drive_members(context, |unit, context| {
            has_searched |= unit.end_attempt(context);
        });
        let failure = self.rejection(context);
        let goes_on = match &failure {
            _ if has_searched => true,
            Some(failure) if failure.is_exit() => self.undo_after_exit(failure, context),
            Some(failure) => self.step_back(failure, context),
            None => false,
        };
        if goes_on || self.retreat(context) || self.pass.has_abandoned_reload {
            self.pass.stage = Stage::Replace;
            return self.drive_members(context, Unit::repeat);
        }
        if let Some(first) = self.pass.failure.clone() {
            self.conclude(&first, failure.as_ref(), context);
        }
        self.end_pass(context);
    }

    /// The failure of this attempt that calls for a rollback.
    fn rejection(&self, context: &Context<'_>) -> Option<Failure> {
        let failures = self.members().filter_map(|(_, unit)| {
            let is_excused = self.services.is_excused(unit, self.pass.round.started);
            (unit.failure()).filter(|_| unit.calls_for_rollback(is_excused, context.manifest))
        });
        failures.min_by_key(|failure| !failure.is_exit()).cloned()
    }

    /// Lets the units with the likeliest cause step back. Returns whether there are any.
    pub(super) fn step_back(&mut self, failure: &Failure, context: &mut Context<'_>) -> bool {
        let changes = self.members().filter_map(|(name, unit)| {
            let is_excused = self.services.is_excused(unit, self.pass.round.started);
            let is_unheard = (unit.failure()).is_some_and(|own| own.fault.is_unheard());
            // The only file of a service that has failed without it may be what the service needs to start.
            let is_needed = self.pass.round.is_alone && self.services.has_failed(unit);
            let may_remove = unit.may_remove(failure) && (!is_needed || unit.was_suspect());
            let change = unit.change(may_remove, context.manifest)?;
            (failure.is_exit() || !(is_excused || is_unheard)).then(|| (change, name.clone()))
        });
        let changes: Vec<(Change, String)> = changes.collect();
        let Some(likeliest) = changes.iter().map(|(change, _)| *change).max() else {
            return false;
        };
        self.pass.failure.get_or_insert_with(|| failure.clone());
        for (_, name) in changes.iter().filter(|(change, _)| *change == likeliest) {
            self.drive(name, context, |unit, context| {
                unit.step_back(likeliest, Some(failure), context);
            });
        }
        true
    }

    /// Takes out the rejected inputs that the service has not heard of. Returns whether there are any.
    fn retreat(&mut self, context: &mut Context<'_>) -> bool {
        let mut has_retreated = false;
        self.drive_members(context, |unit, context| {
            if unit.must_retreat(context.manifest) {
                unit.step_back(Change::Inputs, None, context);
                has_retreated = true;
            }
        });
        has_retreated
    }

    /// Draws the conclusion from a pass with a rollback. `last` is a rejection that no step back has ended.
    fn conclude(&mut self, first: &Failure, last: Option<&Failure>, context: &mut Context<'_>) {
        let is_rejected = |unit: &Unit| (unit.failure()).is_some_and(|own| !own.fault.is_unheard());
        let fails_again = last.is_some()
            || (self.members()).any(|(_, unit)| unit.undone().is_some() && is_rejected(unit));
        let took = context.now.saturating_sub(self.pass.round.started);
        // `trial.rs` draws the conclusions from an exit, because the next one may come later.
        let has_exited = first.is_exit() || last.is_some_and(Failure::is_exit);
        if fails_again && !has_exited {
            let failing = self.members().filter(|(_, unit)| is_rejected(unit));
            let services: BTreeSet<_> = failing.map(|(_, unit)| unit.service()).collect();
            self.services.excuse(services, context.now, took);
            self.search = Search::default();
            self.retry_at = None;
            return self.drive_members(context, |unit, context| unit.acquit(first, context));
        }
        if !has_exited {
            self.blame(true, context.manifest);
            self.search.pause = if context.options.once {
                Duration::ZERO
            } else {
                took.min(super::RETRY_MAX)
            };
        }
        // Each of those has an error of its own, and this one may be another's.
        let keeps_error = self.pass.purpose == Purpose::Together && !has_exited;
        self.drive_members(context, |unit, context| {
            if unit.undone().is_some() {
                unit.report_rollback(first, keeps_error, context);
            }
        });
    }

    /// One of the units that have stepped back is the cause. With `is_sure`, a single one counts as rejected.
    pub(super) fn blame(&mut self, is_sure: bool, manifest: &mut Manifest) {
        let undone = self.members().filter_map(|(name, unit)| {
            // `muster config` takes its values back.
            let undone = unit.undone().filter(|_| !unit.has_baseline())?;
            Some((name.clone(), undone))
        });
        let undone: Vec<_> = undone.collect();
        let purpose = self.pass.purpose;
        let is_together = purpose == Purpose::Together;
        self.retry_at = None;
        for (name, _) in undone.iter().filter(|_| is_together || undone.len() == 1) {
            // A service that has failed before may have recovered just now.
            if let Some(unit) = self.units.get_mut(name)
                && is_sure
                && !self.services.has_failed(unit)
            {
                unit.convict(is_together, manifest);
            }
        }
        if is_together {
            return;
        }
        let is_new = purpose != Purpose::Half && undone.iter().any(|(_, undone)| undone.is_new);
        let mut others = self.units.values().filter(|unit| unit.undone().is_none());
        let has_partner = is_new && others.any(|unit| unit.is_rejected(manifest));
        let role = |is_marked| if is_marked { Role::Offer } else { Role::Retry };
        let suspects = undone.into_iter();
        let suspects = suspects.map(|(name, undone)| (name, role(undone.is_marked)));
        self.search.failed(suspects.collect(), has_partner);
    }

    /// Rejected units may be valid beside the settings that the service has just accepted.
    pub(super) fn note_new_settings(&mut self, manifest: &Manifest) {
        let units = self.units.iter();
        let rejected = units.filter(|(_, unit)| unit.is_rejected(manifest));
        let rejected: BTreeMap<&String, &Unit> = rejected.collect();
        let is_news = |unit: &Unit| {
            let is_change = self.pass.purpose == Purpose::Change;
            unit.brings_settings(manifest) || (is_change && unit.overcomes_rejection(manifest))
        };
        let is_search = matches!(self.pass.purpose, Purpose::Half | Purpose::Together);
        let is_new = !rejected.is_empty()
            && !is_search
            && (self.members()).any(|(_, unit)| unit.is_accepted() && is_news(unit));
        self.search.note_pass(&rejected, is_new);
    }
}
