//! Under `--exec`, a change is safe only when the service has outlived it. Its pass accepts it without waiting: an exit takes the
//! acceptance back, and is then a rejection like any other.
//! ```text
//!   applied ─ exit ─► without the newest settings ─ exit ─► without any change ─ exit ─► applied again, later
//! ```
//! A service that exits after the rollback too has another problem, so the changes do not stay rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;

use super::pass::{Purpose, Stage};
use super::search::Search;
use super::{Members, Reconciler};
use crate::agent::exec::Exits;
use crate::agent::unit::{Change, Failure, Unit};
use crate::agent::{Context, Fault, Step};
use crate::child::{RECOVERY_MARGIN, STABLE_AFTER, TRIAL};
use crate::plan::{Manifest, Record, Unproven};
use crate::reload::command::only_signals;

/// The wait before content that may have ended the service is applied again. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Up to 16 s if the service exits on the old files too.
const DOUBLINGS_MAX: u32 = 4;
/// If the service runs on the old files, each attempt may interrupt it. So that wait doubles up to 512 s.
const DOUBLINGS_AFTER_ROLLBACK_MAX: u32 = 9;
/// How long a rollback waits for a reload. Most take less, and then nothing has to be overtaken.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Trial {
    /// The changes that the service has yet to outlive, the oldest first.
    changes: Vec<Entry>,
    /// The units of the last rollback, until the service has outlived that too.
    undone: BTreeSet<String>,
    undone_at: Duration,
    /// How often the service has exited on such content in a row.
    doublings: u32,
    /// The earliest time for content that may have ended the service.
    pub(super) next_attempt: Duration,
    /// The manifest has an older state.
    is_unsaved: bool,
}

/// One change of one file.
#[derive(Debug)]
struct Entry {
    name: String,
    at: Duration,
    change: Change,
    /// The content before it; `None` if the service ran without the file.
    previous: Option<ContentHash>,
    purpose: Purpose,
}

impl Trial {
    fn expire(&mut self, now: Duration) {
        let outlived = self
            .changes
            .partition_point(|entry| entry.at + TRIAL <= now);
        self.changes.drain(..outlived);
        self.is_unsaved |= outlived > 0;
        if self.undone_at + TRIAL <= now {
            self.end_rollback();
        }
    }

    /// When an exit no longer concerns the oldest change.
    fn next_end(&self) -> Option<Duration> {
        let undone = (!self.undone.is_empty()).then_some(self.undone_at);
        let first = self.changes.first().map(|entry| entry.at);
        Some(first.into_iter().chain(undone).min()? + TRIAL)
    }

    fn is_running(&self, now: Duration) -> bool {
        let last = self.changes.last().map(|entry| entry.at);
        let undone = (!self.undone.is_empty()).then_some(self.undone_at);
        last.max(undone).is_some_and(|at| now < at + TRIAL)
    }

    /// A later exit says nothing about the last rollback.
    pub(super) fn end_rollback(&mut self) {
        self.is_unsaved |= !mem::take(&mut self.undone).is_empty();
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.changes.retain(|entry| entry.name != name);
        self.undone.remove(name);
        self.is_unsaved = true;
    }

    /// Takes out the likeliest causes of an exit: changes of inputs before those of instances, whose copies have dead addresses. The
    /// first exit spares those that the service has survived for longer than it has just taken to fail.
    fn take_suspects(&mut self, now: Duration, is_first: bool) -> Vec<Entry> {
        let likeliest = self.changes.iter().map(|entry| entry.change).max();
        let is_likely = |entry: &Entry| Some(entry.change) == likeliest;
        let likely = self.changes.iter().filter(|entry| is_likely(entry));
        let mut times = likely.map(|entry| entry.at).rev();
        let mut from = times.next().unwrap_or(now);
        let delay = now.saturating_sub(from);
        for earlier in times {
            if is_first && from.saturating_sub(earlier) > delay {
                break;
            }
            from = earlier;
        }
        let mut names = BTreeSet::new();
        self.is_unsaved = true;
        let suspects = self.changes.extract_if(.., |entry| {
            if entry.at >= from && is_likely(entry) {
                names.insert(entry.name.clone());
            }
            names.contains(&entry.name)
        });
        suspects.collect()
    }
}

impl Reconciler {
    /// Puts the changes of these members on trial.
    pub(super) fn begin_trial(
        &mut self,
        now: Duration,
        is_selected: impl Fn(&Unit) -> bool,
        manifest: &Manifest,
    ) {
        self.trial.expire(now);
        let members = self.members();
        let members = members.filter(|(_, unit)| unit.exec.state.is_enabled() && is_selected(unit));
        let entries = members.filter_map(|(name, unit)| {
            let record = manifest.record(&unit.resource().dest);
            Some(Entry {
                name: name.clone(),
                at: now,
                change: unit.change(true, manifest)?,
                previous: record.and_then(Record::proven).map(|good| good.hash),
                purpose: self.pass.purpose,
            })
        });
        let entries: Vec<Entry> = entries.collect();
        if self.pass.failure.is_none() && entries.iter().any(|entry| entry.change == Change::Inputs)
        {
            self.trial.end_rollback();
        }
        self.trial.is_unsaved |= !entries.is_empty();
        self.trial.changes.extend(entries);
    }

    /// The service is down because of its files. Returns false if the rollback has to wait, or there is nothing to undo yet.
    pub(crate) fn on_exit(
        &mut self,
        fault: Fault,
        exits: &Exits,
        context: &mut Context<'_>,
    ) -> bool {
        let is_on_trial = self.trial.is_running(context.now);
        match self.pass.stage {
            Stage::Idle if is_on_trial => {
                self.begin_pass(Purpose::Change, &Members::new(), context);
                let step = Step::Reload;
                self.undo_after_exit(&Failure { step, fault }, context);
                self.pass.stage = Stage::Replace;
            }
            Stage::Prepare if is_on_trial => {
                self.pass.stage = Stage::Cancelled;
                self.drive_members(context, Unit::cancel);
                self.advance(context);
                return !self.is_busy() && self.on_exit(fault, exits, context);
            }
            _ if (self.overdue_at(exits, context.manifest)).is_some_and(|at| at <= context.now) => {
                self.on_reloaded(&Err(fault), context);
                self.pass.has_abandoned_reload = true;
                self.end_attempt(context);
            }
            // Such a pass is about to start the service again.
            _ => return false,
        }
        self.advance(context);
        true
    }

    /// When a rollback stops waiting for the running reload. The service must have started and failed during that reload, because
    /// its first exit may be how it is reloaded. A `reload_cmd` that may do more than signal and wait is never overtaken: it may be
    /// preparing the service's start, as with a migration, and then needs the new file in place and must not run twice.
    pub(crate) fn overdue_at(&self, exits: &Exits, manifest: &Manifest) -> Option<Duration> {
        let Stage::Reload { running, .. } = &self.pass.stage else {
            return None;
        };
        let since = self.pass.reloaded_at;
        let mut units = running.iter().filter_map(|name| self.units.get(name));
        let resource = units.find(|unit| unit.change(true, manifest).is_some())?;
        let resource = resource.resource();
        // A service that was stopped may need several attempts to start, until its port or lock is free.
        let may_overtake = resource.reload.is_some()
            || (exits.are_crashes_since(since)
                && resource.reload_cmd.as_deref().is_some_and(only_signals));
        let is_overdue = may_overtake && exits.failed_start >= Some(since);
        (is_overdue && self.pass.failure.is_none()).then_some(since + PATIENCE)
    }

    /// Rolls the suspects of an exit back, all at once, because each would cost a failed start. Returns whether there are any.
    pub(super) fn undo_after_exit(&mut self, failure: &Failure, context: &mut Context<'_>) -> bool {
        let now = context.now;
        self.begin_trial(self.pass.reloaded_at, |_| true, context.manifest);
        self.trial.expire(now);
        let is_first = self.trial.undone.is_empty();
        for name in &self.trial.undone {
            if let Some(unit) = self.units.get_mut(name) {
                unit.exited_again(&failure.fault, context);
            }
        }
        if !is_first {
            self.search = Search::default();
        }
        let mut oldest = None;
        while oldest.is_none() && !self.trial.changes.is_empty() {
            let suspects = self.trial.take_suspects(now, is_first);
            let mut targets = BTreeMap::new();
            for entry in &suspects {
                targets.entry(&entry.name).or_insert(entry.previous);
                self.pass.purpose = entry.purpose;
            }
            for (name, target) in targets {
                self.drive(name, context, |unit, context| {
                    unit.rewind(target, context.manifest);
                });
            }
            if self.step_back(failure, context) {
                oldest = suspects.first().map(|entry| entry.at);
            }
        }
        let trial = &mut self.trial;
        // The turns of a search must not delay the retry of an instance.
        let is_repeated =
            self.pass.purpose == Purpose::Retry && now < trial.next_attempt + 2 * TRIAL;
        trial.doublings = match oldest {
            Some(_) if !is_repeated => 0,
            Some(_) => (trial.doublings + u32::from(is_first)).min(DOUBLINGS_AFTER_ROLLBACK_MAX),
            None => trial.doublings.min(DOUBLINGS_MAX),
        };
        trial.next_attempt = now + RETRY_MIN * (1 << trial.doublings);
        context.orders.must_save = true;
        let Some(oldest) = oldest else {
            trial.end_rollback();
            return false;
        };
        // A trial does not end while the service keeps failing.
        trial.changes.iter_mut().for_each(|entry| entry.at = now);
        let undone = self.members().filter(|(_, unit)| unit.undone().is_some());
        let undone: Vec<String> = undone.map(|(name, _)| name.clone()).collect();
        self.trial.undone.extend(undone);
        self.trial.undone_at = now;
        self.blame(is_first, context.manifest);
        self.search.pause = (now.saturating_sub(oldest) * 2 + RECOVERY_MARGIN).min(TRIAL);
        true
    }

    /// Whether a service that has failed on its files should wait for their rollback. This holds from the change on, because a slow
    /// disk can keep the agent from seeing the exit.
    pub(crate) fn holds_restart(&self, now: Duration, has_seen_exit: bool) -> bool {
        match self.pass.stage {
            Stage::Cancelled => true,
            Stage::Replace if self.pass.failure.is_some() => true,
            Stage::Idle | Stage::Prepare => !has_seen_exit && self.trial.is_running(now),
            Stage::Replace | Stage::Reload { .. } | Stage::Verify => !has_seen_exit,
        }
    }

    /// Records the changes that are on trial, so that a restart does not make them good. Returns when the next trial ends.
    pub(crate) fn record_trial(
        &mut self,
        now: Duration,
        manifest: &mut Manifest,
    ) -> Option<Duration> {
        self.trial.expire(now);
        if mem::take(&mut self.trial.is_unsaved) {
            let changes = self.trial.changes.iter().rev();
            let targets: BTreeMap<_, _> =
                changes.map(|entry| (&entry.name, entry.previous)).collect();
            for (name, unit) in &mut self.units {
                let dest = unit.resource().dest.clone();
                let record = manifest.record(&dest);
                let (applied, bad) = record
                    .map(|record| (record.applied, record.bad))
                    .unwrap_or_default();
                let contents = match targets.get(name) {
                    Some(previous) => applied.map(|content| (content, *previous)),
                    None => bad
                        .filter(|_| self.trial.undone.contains(name))
                        .map(|bad| (bad, applied)),
                };
                let unproven = contents.map(|(content, proven)| Unproven {
                    content,
                    proven,
                    retry: false,
                });
                if manifest.set_unproven(&dest, unproven) && unproven.is_none() && !unit.is_busy() {
                    unit.retain_inputs(false, manifest);
                }
            }
        }
        self.trial.next_end()
    }

    /// The service has started. The trials that the previous process did not finish begin again.
    pub(crate) fn service_started(&mut self, now: Duration, manifest: &Manifest) {
        for (name, unit) in &mut self.units {
            unit.service_started(now, manifest);
            let Some(record) = manifest.record(&unit.resource().dest) else {
                continue;
            };
            match record.unproven.filter(|_| unit.resource().rollback) {
                Some(unproven) if record.bad == Some(unproven.content) => {
                    self.trial.undone.insert(name.clone());
                }
                Some(unproven) => self.trial.changes.push(Entry {
                    name: name.clone(),
                    at: now,
                    change: unit.change_since(unproven.proven, manifest),
                    previous: unproven.proven,
                    purpose: Purpose::Change,
                }),
                None => {}
            }
            if unit.is_suspect(manifest) {
                // Only the previous process knew how long the service took to exit.
                self.trial.next_attempt = now + STABLE_AFTER;
                self.retry_at = Some(now);
            }
        }
        self.trial.undone_at = now;
    }
}
