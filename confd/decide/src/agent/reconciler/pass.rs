//! Moves the units of a pass through its stages. A stage begins when no unit waits for a step any more.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::{Members, Reconciler};
use crate::agent::unit::{Failure, Holder, Round, Unit};
use crate::agent::{Context, Done, Effect, Fault};
use crate::plan::Manifest;

#[derive(Debug, Default)]
pub(super) struct Pass {
    pub(super) round: Arc<Round>,
    pub(super) purpose: Purpose,
    pub(super) stage: Stage,
    pub(super) members: BTreeSet<String>,
    /// The members that wait for a step of their own.
    waiting: BTreeSet<String>,
    /// The first failure that has led to a rollback.
    pub(super) failure: Option<Failure>,
    /// When the last reload began.
    pub(super) reloaded_at: Duration,
    /// A rollback has overtaken a reload, which still runs. No second one runs beside it.
    pub(super) has_abandoned_reload: bool,
    /// Another pass is waiting for this one.
    has_change: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    #[default]
    Change,
    Retry,
    /// It tries a part of the changes that have failed together.
    Half,
    /// It tries all rejected units, which may be valid only together.
    Together,
}

#[derive(Debug, Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    /// Renders and checks. No file has changed yet.
    Prepare,
    /// It gives way to the rollback after an exit.
    Cancelled,
    /// Replaces the files wave by wave, and prepares again what a failure concerns.
    Replace,
    /// Runs one reload after the other. Each has the names of the units that share it.
    Reload {
        running: Vec<String>,
        waiting: Vec<Vec<String>>,
    },
    Verify,
}

impl Reconciler {
    pub(crate) fn is_busy(&self) -> bool {
        !matches!(self.pass.stage, Stage::Idle)
    }

    pub(crate) fn has_change(&self) -> bool {
        self.pass.has_change
    }

    /// Notes whether an event has made another pass due.
    pub(crate) fn review_changes(&mut self) {
        self.pass.has_change =
            self.is_busy() && self.units.values().any(|unit| unit.schedule.is_pending());
    }

    pub(super) fn begin_pass(
        &mut self,
        purpose: Purpose,
        members: &Members,
        context: &mut Context<'_>,
    ) {
        *context.passes += 1;
        let (manifest, units) = (&*context.manifest, self.units.values());
        let rejected = units.filter(|unit| unit.has_rejected_edit(manifest));
        let round = Round {
            number: *context.passes,
            started: context.now,
            keys: context.keys.clone(),
            holders: self.find_holders(members, context.keys.revision(), manifest),
            rejected: rejected.map(|unit| unit.family().clone()).collect(),
            is_alone: self.units.len() == 1,
        };
        self.pass = Pass {
            round: Arc::new(round),
            purpose,
            stage: Stage::Prepare,
            ..Pass::default()
        };
    }

    /// Lets a unit act as a member of the pass.
    pub(super) fn drive(
        &mut self,
        name: &str,
        context: &mut Context<'_>,
        act: impl FnOnce(&mut Unit, &mut Context<'_>),
    ) {
        let (Some(unit), pass) = (self.units.get_mut(name), &mut self.pass) else {
            return;
        };
        if !unit.is_busy() {
            pass.members.insert(name.to_owned());
        }
        unit.join(&pass.round, self.services.is_away(unit, context.now));
        act(unit, context);
        pass.has_change |= unit.schedule.is_pending();
        if !unit.is_waiting() {
            pass.waiting.remove(name);
        } else if !pass.waiting.contains(name) {
            pass.waiting.insert(name.to_owned());
        }
    }

    pub(super) fn drive_members(
        &mut self,
        context: &mut Context<'_>,
        mut act: impl FnMut(&mut Unit, &mut Context<'_>),
    ) {
        for name in self.pass.members.clone() {
            self.drive(&name, context, &mut act);
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (&String, &Unit)> {
        let names = self.pass.members.iter();
        names.filter_map(|name| self.units.get_key_value(name))
    }

    pub(crate) fn on_step_done(
        &mut self,
        name: &str,
        pass: u64,
        done: Done,
        context: &mut Context<'_>,
    ) {
        if pass != self.pass.round.number || !self.pass.members.contains(name) {
            return;
        }
        match done {
            Done::Reloaded(_) if mem::take(&mut self.pass.has_abandoned_reload) => {}
            Done::Reloaded(result) => self.on_reloaded(&result, context),
            done => self.drive(name, context, |unit, context| {
                unit.on_step_done(done, context);
            }),
        }
        self.advance(context);
    }

    /// Begins stages until one has to wait for a step, or the pass ends.
    pub(super) fn advance(&mut self, context: &mut Context<'_>) {
        while self.pass.waiting.is_empty() {
            match &mut self.pass.stage {
                Stage::Idle => return,
                Stage::Cancelled => {
                    self.drive_members(context, Unit::cancel);
                    self.drive_members(context, |unit, context| _ = unit.end_attempt(context));
                    self.end_pass(context);
                }
                Stage::Prepare | Stage::Replace => {
                    if !self.refilter(context) && !self.replace_wave(context) {
                        self.plan_reloads(context);
                    }
                }
                Stage::Reload { running, .. }
                    if !running.is_empty() || self.pass.has_abandoned_reload =>
                {
                    return;
                }
                Stage::Reload { running, waiting } => {
                    if let Some(names) = waiting.pop() {
                        let first = names.first().and_then(|name| self.units.get(name));
                        context.orders.effects.extend(first.map(Unit::reload));
                        (*running, self.pass.reloaded_at) = (names, context.now);
                    } else {
                        self.pass.stage = Stage::Verify;
                        self.drive_members(context, Unit::verify);
                    }
                }
                Stage::Verify => self.end_attempt(context),
            }
        }
    }

    /// The units that are behind. One whose change has come after these keys has nothing to do with their instances.
    fn find_holders(&self, joining: &Members, revision: i64, manifest: &Manifest) -> Vec<Holder> {
        let units = self.units.iter();
        let behind =
            units.filter_map(|(name, unit)| unit.holder(joining.contains_key(name), manifest));
        let mut holders: Vec<Holder> = behind
            .filter(|holder| holder.is_failing || holder.models.revision() < revision)
            .chain(self.unloaded.iter().cloned())
            .collect();
        holders.sort_by(|first, second| first.identity().cmp(&second.identity()));
        holders.dedup();
        holders
    }

    /// If other units are behind now, renders the files again whose instances that changes. Returns whether there are any.
    fn refilter(&mut self, context: &mut Context<'_>) -> bool {
        let round = &self.pass.round;
        let holders = self.find_holders(&Members::new(), round.keys.revision(), context.manifest);
        if holders == self.holders && holders == round.holders {
            return false;
        }
        Arc::make_mut(&mut self.pass.round)
            .holders
            .clone_from(&holders);
        let units = self.units.iter_mut();
        let outdated: Vec<String> = units
            .filter_map(|(name, unit)| {
                let may_render = unit.is_busy() || !unit.lacks_keys(context.is_partial);
                (may_render && unit.needs_refilter(&holders)).then(|| name.clone())
            })
            .collect();
        self.holders = holders;
        for name in &outdated {
            self.drive(name, context, Unit::refilter);
        }
        !outdated.is_empty()
    }

    /// Replaces the files whose turn it is (see [`Unit::wave`]). Returns whether there are any.
    fn replace_wave(&mut self, context: &mut Context<'_>) -> bool {
        let ready = self.members();
        let ready: Vec<(u8, String)> = ready
            .filter_map(|(name, unit)| Some((unit.wave()?, name.clone())))
            .collect();
        let Some(first) = ready.iter().map(|(wave, _)| *wave).min() else {
            return false;
        };
        self.pass.stage = Stage::Replace;
        let mut files = Vec::new();
        for (_, name) in ready.into_iter().filter(|(wave, _)| *wave == first) {
            let unit = self.units.get_mut(&name);
            let must_save = unit.is_some_and(|unit| unit.announce(context.manifest));
            files.push((name, must_save));
        }
        let must_save = files.iter().any(|(_, must_save)| *must_save);
        let saved = must_save.then(|| Arc::new(context.manifest.clone()));
        for (name, must_save) in files {
            self.drive(&name, context, |unit, context| {
                unit.replace(saved.clone().filter(|_| must_save), context);
            });
        }
        true
    }

    /// Finds the distinct reloads. Each also loads the files that an earlier pass has left for the same service.
    fn plan_reloads(&mut self, context: &mut Context<'_>) {
        let mut reloads: BTreeMap<Arc<str>, Vec<String>> = BTreeMap::new();
        let mut services = BTreeSet::new();
        let has_company = self.units.values().filter(|unit| unit.is_due()).count() > 1;
        for name in &self.pass.members {
            if let Some(unit) = self.units.get_mut(name)
                && let Some(reload) = unit.needed_reload(has_company)
            {
                reloads.entry(reload).or_default().push(name.clone());
                services.insert(unit.service());
            }
        }
        let units = self.units.iter().filter(|_| !services.is_empty());
        let companions: Vec<String> = units
            .filter(|(_, unit)| unit.awaits_reload() && services.contains(&unit.service()))
            .map(|(name, _)| name.clone())
            .collect();
        for name in companions {
            self.drive(&name, context, |unit, _| {
                unit.share_reload();
                if let Some(reload) = unit.needed_reload(has_company) {
                    reloads.entry(reload).or_default().push(name.clone());
                }
            });
        }
        self.services
            .space(&services, self.units.values(), context.now);
        if self.pass.has_abandoned_reload {
            context.orders.effects.push(Effect::Revive);
        }
        self.pass.reloaded_at = context.now;
        self.pass.stage = Stage::Reload {
            running: Vec::new(),
            waiting: reloads.into_values().rev().collect(),
        };
    }

    /// Passes the result to all units that share the reload.
    pub(super) fn on_reloaded(&mut self, result: &Result<(), Fault>, context: &mut Context<'_>) {
        let Stage::Reload { running, .. } = &mut self.pass.stage else {
            return;
        };
        let (names, now) = (mem::take(running), context.now);
        let (took, fault) = (
            now.saturating_sub(self.pass.reloaded_at),
            result.as_ref().err(),
        );
        if let Some(first) = names.first().and_then(|name| self.units.get(name)) {
            self.services.reloaded(first, fault, now);
            let is_awaited = fault.and_then(Fault::absence).is_some() && !context.options.once;
            let driver = first.resource().reload.clone().filter(|_| is_awaited);
            let effect = driver.map(|driver| Effect::AwaitService { driver });
            context.orders.effects.extend(effect);
        }
        for name in names {
            self.drive(&name, context, |unit, context| {
                unit.on_reloaded(result.clone(), took, context);
            });
        }
    }

    /// Accepts what is in place, and plans the next pass.
    pub(super) fn end_pass(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        self.note_new_settings(context.manifest);
        self.begin_trial(now, Unit::is_accepted, context.manifest);
        let pass = mem::take(&mut self.pass);
        for name in &pass.members {
            if let Some(unit) = self.units.get_mut(name) {
                unit.finish(self.services.has_failed(unit), context);
            }
        }
        self.services.retain(self.units.values(), now);
        let revision = pass.round.keys.revision();
        let holders = self.find_holders(&Members::new(), revision, context.manifest);
        if self.holders.iter().any(|holder| !holders.contains(holder)) {
            self.release_held(now);
        }
        self.plan_retry(now.saturating_sub(pass.round.started), context);
    }

    /// Schedules a pass for the files that lack instances, because a holder has gone.
    pub(crate) fn release_held(&mut self, now: Duration) {
        for unit in self.units.values_mut() {
            if unit.is_held() && !unit.schedule.is_pending() {
                unit.schedule.repeat(now, "another file has caught up");
            }
        }
    }
}
