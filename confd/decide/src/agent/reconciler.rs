//! Reconciles the files of one program. It runs one pass at a time, and has one timer for all that must be tried again.
//! ```text
//!   choose units ─► render, check ─► replace ─► reload ─► verify ─► accept
//!                      ▲   └─ a unit falls behind: filter the others   │
//!                      └───────────── rejected: step back ◄────────────┘
//! ```
//! This file says when a pass starts and which units take part. `pass.rs` moves them through its stages, `rollback.rs` handles a
//! rejection, and `search.rs` finds the bad change in later passes. Under `--exec`, `trial.rs` takes the acceptance back after an exit.

mod pass;
mod rollback;
mod search;
mod services;
mod trial;

use std::collections::BTreeMap;
use std::time::Duration;

use store_client::backoff::Backoff;

use self::pass::{Pass, Purpose};
use self::search::Search;
use self::services::Services;
use self::trial::Trial;
use super::Context;
use super::unit::{Holder, Pace, Role, Unit};
use crate::plan::{Generation, Manifest};
use crate::reload::Driver;

/// First retry delay. 500 ms: a transient failure, such as a restarting service, ends within seconds.
const RETRY_MIN: Duration = Duration::from_millis(500);
/// Longest retry delay. 30 s: a repair is detected within half a minute.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// With a full disk, the pause is at least this many times as long as the pass, so that many files do not keep confd busy.
const STEADY_FACTOR: u32 = 4;

/// The units of a pass, each with its role.
type Members = BTreeMap<String, Role>;

#[derive(Debug, Default)]
pub(crate) struct Reconciler {
    pub units: BTreeMap<String, Unit>,
    /// The program's resources that have never loaded.
    pub(crate) unloaded: Vec<Holder>,
    /// The holders for which the files are filtered.
    holders: Vec<Holder>,
    pass: Pass,
    search: Search,
    services: Services,
    trial: Trial,
    retry_at: Option<Duration>,
    /// `None` before the first pass, and without `--interval`.
    resync_at: Option<Duration>,
}

impl Reconciler {
    /// When the next pass is due; `None` during a pass. See [`Unit::lacks_keys`].
    pub(super) fn due(&self, is_partial: bool) -> Option<Duration> {
        if self.is_busy() {
            return None;
        }
        let changes = self.units.values().filter_map(|unit| {
            let due = unit.due().filter(|_| !unit.lacks_keys(is_partial))?;
            Some(due.max(self.services.not_before(unit)))
        });
        let retry = self.retry_at.map(|at| at.max(self.services.all_free_at()));
        changes.chain(retry).chain(self.resync_at).min()
    }

    /// Starts the pass that is due. A change goes first, but cannot postpone a retry for ever.
    pub(super) fn start(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        if self.resync_at.is_some_and(|at| at <= now) {
            self.resync(now, false, context.manifest);
        }
        if self.resync_at.is_none() && !context.options.once {
            let interval = context.options.resync;
            self.resync_at = (!interval.is_zero()).then(|| now + interval);
        }
        let mut members = self.changed_units(context);
        let patience = if members.is_empty() {
            Duration::ZERO
        } else {
            RETRY_MAX
        };
        let is_free = self.services.all_free_at() <= now;
        let retry = self.retry_at.take_if(|at| *at + patience <= now && is_free);
        let mut purpose = Purpose::Change;
        if retry.is_some() {
            let (turn, retried) = self.next_turn(context);
            let retried = retried.into_iter();
            members.extend(retried.filter(|(name, _)| {
                (self.units.get(name)).is_some_and(|unit| !unit.lacks_keys(context.is_partial))
            }));
            purpose = turn;
        }
        self.begin_pass(purpose, &members, context);
        for (name, role) in &members {
            self.drive(name, context, |unit, context| unit.begin(*role, context));
        }
        if self.retry_at.is_some() && self.covers_retry(context) {
            self.retry_at = None;
        }
        self.advance(context);
    }

    /// Whether the pass that has just begun repeats all that has failed.
    fn covers_retry(&self, context: &Context<'_>) -> bool {
        let is_covered = |unit: &Unit| {
            let retry = unit.retry(self.services.is_away(unit, context.now), context.manifest);
            retry.is_none_or(|(role, _)| role == Role::Retry && unit.tries_current())
                && !self.search.is_owed(unit, context.manifest)
        };
        self.search.pause().is_none() && self.units.values().all(is_covered)
    }

    /// The units whose changes are due. Others share the pass, unless their user has asked for a delay.
    fn changed_units(&self, context: &Context<'_>) -> Members {
        let changed = self.units.iter().filter(|(_, unit)| {
            let resource = unit.resource();
            let may_be_early = resource.quiet_first.is_zero() && resource.splay.is_zero();
            (unit.due()).is_some_and(|due| due <= context.now || may_be_early)
                && self.services.not_before(unit) <= context.now
                && !unit.lacks_keys(context.is_partial)
        });
        changed
            .map(|(name, _)| (name.clone(), Role::Change))
            .collect()
    }

    /// The next group of the search, or else all units that need another attempt.
    fn next_turn(&mut self, context: &Context<'_>) -> (Purpose, Members) {
        let (now, manifest) = (context.now, &*context.manifest);
        if let Some(turn) = self.search.next_turn(&self.units, manifest) {
            self.trial.end_rollback();
            return turn;
        }
        let mut members = Members::new();
        for (name, unit) in &self.units {
            match unit.retry(self.services.is_away(unit, now), manifest) {
                Some((_, Pace::AfterExit)) if now < self.trial.next_attempt => {}
                Some((role, pace)) => {
                    members.insert(name.clone(), role);
                    if pace == Pace::AfterExit {
                        self.trial.end_rollback();
                    }
                }
                None => {}
            }
        }
        self.search.after_retry(members, &self.units, manifest)
    }

    /// Sets the timer at the end of a pass that has taken this long. A retry that was due earlier stays due.
    fn plan_retry(&mut self, took: Duration, context: &Context<'_>) {
        let (now, manifest) = (context.now, &*context.manifest);
        let seed = context.options.seed ^ *context.passes;
        let paces = self.units.values().filter_map(|unit| {
            let retry = unit.retry(self.services.is_away(unit, now), manifest);
            let pace = retry.map(|(_, pace)| pace);
            let is_owed = self.search.is_owed(unit, manifest);
            let pace = pace
                .into_iter()
                .chain(is_owed.then(|| Pace::Backoff(unit.status.failures())));
            let delays = pace.map(|pace| match pace {
                Pace::AtOnce => Duration::ZERO,
                Pace::Steady => RETRY_MIN.max(took * STEADY_FACTOR).min(RETRY_MAX),
                Pace::Backoff(failures) => Backoff::new(RETRY_MIN, RETRY_MAX, seed)
                    .with_failures(failures.saturating_sub(1))
                    .delay(),
                Pace::Slow => RETRY_MAX,
                Pace::AfterExit => self.trial.next_attempt.saturating_sub(now),
            });
            let is_blocked = unit.lacks_keys(context.is_partial);
            Some(delays.min()?.max(RETRY_MIN * u32::from(is_blocked)))
        });
        let delay = self.search.pause().or_else(|| paces.min());
        let earlier = self.retry_at;
        self.retry_at = delay.map(|delay| earlier.unwrap_or(Duration::MAX).min(now + delay));
    }

    /// Compares all files with their renders, and gives rejected inputs another attempt, because the service may have failed by
    /// chance. A service under `--exec` is disturbed for that only on request.
    pub(super) fn resync(&mut self, now: Duration, is_requested: bool, manifest: &mut Manifest) {
        let cause = if is_requested {
            self.trial.next_attempt = now;
            "a resync was requested"
        } else {
            "periodic resync"
        };
        // The running pass has compared its files before this request.
        self.resync_at = self.is_busy().then_some(now);
        for unit in self.units.values_mut() {
            unit.resync(now, cause);
            if is_requested || !unit.exec.state.is_enabled() {
                unit.doubt(manifest);
            }
        }
        self.retry_at = Some(now);
    }

    /// Starts a manual rollback as a pass of its own.
    pub(super) fn roll_back(&mut self, name: &str, good: Generation, context: &mut Context<'_>) {
        self.trial.forget(name);
        self.begin_pass(
            Purpose::Change,
            &[(name.to_owned(), Role::Change)].into(),
            context,
        );
        self.drive(name, context, |unit, context| {
            unit.roll_back_to(good, context);
        });
        self.advance(context);
    }

    /// `started` is the start of a service that a reload would restart.
    pub(super) fn service_appeared(
        &mut self,
        now: Duration,
        driver: &Driver,
        started: Option<Duration>,
    ) {
        let units = self.units.values_mut();
        let mut absences = BTreeMap::new();
        for unit in units.filter(|unit| unit.resource().reload.as_ref() == Some(driver)) {
            let service = absences.entry(unit.service());
            if let Some(since) = service.or_insert_with_key(|key| self.services.appeared(key)) {
                unit.service_appeared(now, started > Some(*since));
            }
        }
    }

    /// Whether a file depends on its accepted inputs.
    pub(super) fn has_failure(&self) -> bool {
        self.holders.iter().any(|holder| holder.is_failing)
    }

    /// Whether a single run has to go on.
    pub(crate) fn has_work(&self) -> bool {
        self.is_busy() || self.retry_at.is_some()
    }
}
