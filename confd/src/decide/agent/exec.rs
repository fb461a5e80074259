//! Pure: Starts the `--exec` service once all its files are in place.
//!
//! Until then, those files are neither reloaded nor verified. The service reads them when it starts, so only the
//! verification remains. Later changes reload it like any other service, and are rolled back if it exits soon after
//! (`reconciler/trial.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::reconciler::{Orders, Peers, Reconciler};
use super::{Effect, Fault, Machine, Phase, Report, Step};
use crate::decide::child::{Failure, RECOVERY_MARGIN, STABLE_AFTER, TRIAL};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ExecState {
    /// There is no `--exec` service, or it does not read this resource.
    #[default]
    Disabled,
    WaitingForFiles,
    Starting,
    /// The service has started once. Restarts are handled in `decide/child.rs`.
    Started,
}

impl ExecState {
    pub(super) fn is_enabled(self) -> bool {
        self != Self::Disabled
    }

    /// Whether the service is configured but cannot be reloaded yet.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::WaitingForFiles | Self::Starting)
    }
}

#[derive(Debug, Default)]
pub(super) struct Exec {
    state: ExecState,
    /// The only resource that the service reads; `None` means all.
    only: Option<String>,
    failure: Option<Failure>,
    exits: Exits,
    /// The service is started as soon as the old files are back, because their reloads have to wait.
    revives: bool,
    /// When the next of the files that were rolled back together is applied again.
    pub(super) retry_at: Option<Duration>,
    /// The time between those attempts: longer than the service took to exit.
    retry_pause: Duration,
}

/// The service's last exits.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Exits {
    /// The first exit since it had last recovered.
    failing_since: Duration,
    /// The start of the last run that has ended.
    pub(super) failed_start: Option<Duration>,
    /// See [`Failure::is_crash`].
    are_crashes: bool,
}

impl Exits {
    /// Whether the service was well at that time, and has only crashed since.
    pub(super) fn are_crashes_since(&self, time: Duration) -> bool {
        self.failing_since >= time && self.are_crashes
    }
}

impl Exec {
    /// False for the built-in proxy.
    pub(super) fn is_users(&self) -> bool {
        self.state.is_enabled() && self.only.is_none()
    }

    pub(super) fn is_up(&self) -> bool {
        self.state == ExecState::Started && !self.failure.as_ref().is_some_and(|one| one.is_down)
    }

    /// No file is current while the service is failing.
    pub(super) fn qualify(&self, mut report: Report) -> Report {
        if let Some(failure) = &self.failure {
            let exited = || {
                (
                    Step::Reload,
                    Fault::exited(failure),
                    self.exits.failing_since,
                )
            };
            report.stale.get_or_insert_with(exited);
            if matches!(report.phase, Phase::Current | Phase::Waiting) {
                report.phase = Phase::Retrying;
            }
        }
        report
    }

    pub(super) fn state_for(&self, name: &str) -> ExecState {
        match &self.only {
            Some(only) if only != name => ExecState::Disabled,
            _ => self.state,
        }
    }
}

impl Machine {
    /// Enables the `--exec` service, which reads all resources or `only` one. Call this before the first step.
    pub fn enable_exec(&mut self, only: Option<String>) {
        self.exec.only = only;
        self.manifest.resume_rollbacks();
        self.set_exec_state(ExecState::WaitingForFiles);
    }

    /// The service already runs, so its files are reloaded from the first pass on. Call this before the first step.
    pub fn adopt_service(&mut self) {
        self.set_exec_state(ExecState::Started);
    }

    /// Whether the `--exec` service has yet to be started.
    pub fn awaits_service(&self) -> bool {
        self.exec.state == ExecState::WaitingForFiles
    }

    /// Starts the service if its files are in place. Call this only when the resources match the newest keys.
    pub fn start_service(&mut self, effects: &mut Vec<Effect>) {
        let all = &self.reconcilers;
        let is_due = self.awaits_service()
            && self.loaded
            && self.snapshot.is_some()
            && match &self.exec.only {
                Some(only) => all.get(only).is_some_and(Reconciler::is_in_place),
                None => self.unknown_count() == 0 && all.values().all(Reconciler::is_in_place),
            };
        if is_due {
            self.start_service_now(effects);
        }
    }

    /// Starts the service on the files that exist; see [`Machine::last_good_files`].
    pub fn start_service_now(&mut self, effects: &mut Vec<Effect>) {
        self.set_exec_state(ExecState::Starting);
        for reconciler in self.reconcilers.values_mut() {
            reconciler.service_starting();
        }
        self.expect_start_checks();
        self.refresh();
        effects.push(Effect::Start);
    }

    /// Whether the service has been given this resource's old file instead of a bad one.
    pub fn has_rolled_back(&self, name: &str) -> bool {
        let link = self.reconcilers.get(name).map(|one| &one.exec);
        link.is_some_and(|link| link.has_rolled_back && link.state == ExecState::Started)
    }

    pub fn service_failure(&self) -> Option<&Failure> {
        self.exec.failure.as_ref()
    }

    /// Call this with the supervisor's newest report before passing on the result of a step.
    pub fn set_service_failure(&mut self, now: Duration, failure: Option<Failure>) {
        let Exec {
            failure: known,
            exits,
            ..
        } = &mut self.exec;
        if known.is_none() {
            exits.failing_since = now;
        } else if failure.is_none() {
            let all = self.reconcilers.values_mut();
            all.for_each(Reconciler::service_recovered);
        }
        if let Some(exit) = failure.as_ref().filter(|one| one.is_down) {
            exits.failed_start = Some(now.saturating_sub(exit.ran));
            exits.are_crashes = exit.is_crash;
        }
        *known = failure;
    }

    /// Whether a service that has failed on its files should wait for their rollback. This holds from the change on, because
    /// a slow disk can keep the agent from seeing the exit.
    pub fn holds_restart(&self, now: Duration) -> bool {
        let has_seen_exit = self.service_failure().is_some_and(|one| one.blames_files);
        let is_unproven = |one: &Reconciler| {
            one.involvement() == Peers::Applying || one.trial_since(now).is_some()
        };
        let holds = |one: &Reconciler| one.is_restoring() || (!has_seen_exit && is_unproven(one));
        match &self.exec.only {
            Some(only) => self.reconcilers.get(only).is_some_and(holds),
            None => self.exec.state.is_enabled() && self.reconcilers.values().any(holds),
        }
    }

    /// While the service is down because of its files, undoes all changes that are still on trial. Undoing them one by one
    /// would cost a failed start for each.
    pub(super) fn blame_change(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let Some(failure) = self.service_failure().filter(|one| one.blames_files) else {
            return;
        };
        let fault = Fault::exited(failure);
        let exits = self.exec.exits;
        let is_overdue = |one: &Reconciler| one.overdue_at(&exits).is_some_and(|at| at <= now);
        let gives_way = |one: &Reconciler| one.leaves_file_alone() || is_overdue(one);
        // Such a pass is about to start the service again.
        let is_applying = |one: &Reconciler| {
            !gives_way(one) && one.involvement() != Peers::Uninvolved && !one.is_restoring()
        };
        if self.reconcilers.values().any(is_applying) {
            return;
        }
        for one in self.reconcilers.values_mut().filter(|one| is_overdue(one)) {
            one.suspect_reload(&exits, &self.manifest);
        }
        self.spare_second_attempts(now);
        let is_suspect = |one: &Reconciler| one.is_suspect(now, &self.manifest);
        let all = self.reconcilers.values();
        let causes = all
            .filter(|one| one.is_restoring() || is_overdue(one) || is_suspect(one))
            .count();
        // Without a cause, the service has exited on content that was restored.
        let suspects = self.reconcilers.iter().filter(|(_, one)| {
            one.trial_since(now).is_some()
                && !one.is_restoring()
                && !one.is_reloading_restored()
                && (causes == 0 || is_suspect(one))
        });
        let mut suspects: Vec<_> = suspects.collect();
        suspects.sort_by_key(|(_, one)| one.trial_since(now));
        if suspects.last().is_none_or(|(_, newest)| !gives_way(newest)) {
            return;
        }
        // Settings are the likelier cause, and a copy would bring dead addresses back.
        let has_settings = |suspect: &Reconciler| suspect.has_settings_on_trial(&self.manifest);
        if causes > 0 && suspects.iter().any(|(_, suspect)| has_settings(suspect)) {
            suspects.retain(|(_, suspect)| has_settings(suspect));
        }
        if causes > 1 {
            let delay = now.saturating_sub(suspects[0].1.trial_since(now).unwrap_or(now));
            self.exec.retry_pause = (delay * 2 + RECOVERY_MARGIN).min(TRIAL);
            self.exec.retry_at = Some(now + self.exec.retry_pause);
        }
        let suspects = suspects.into_iter().filter(|(_, one)| gives_way(one));
        let names: Vec<String> = suspects.map(|(name, _)| name.clone()).collect();
        let mut orders = Orders::default();
        for name in names {
            self.passes += 1;
            let (number, exit) = (self.passes, (fault.clone(), causes > 1));
            let revives = self.drive(
                now,
                &name,
                (&[], Peers::Uninvolved),
                &mut orders,
                |suspect, context| {
                    suspect.fail_trial(number, exit, context);
                    suspect.has_abandoned_reload()
                },
            );
            self.exec.revives |= revives == Some(true);
        }
        let manifest = Arc::new(self.manifest.clone());
        effects.push(Effect::Save { manifest });
        self.dispatch(now, orders, effects);
    }

    /// A second attempt is the last one, unless another file has got new settings since it began.
    fn spare_second_attempts(&mut self, now: Duration) {
        let changed = self.reconcilers.values().filter_map(|file| {
            let is_rival =
                !file.is_in_second_attempt() && file.has_settings_on_trial(&self.manifest);
            let since = file
                .trial_since(now)
                .filter(|_| is_rival && file.is_suspect(now, &self.manifest));
            since.or(file.is_restoring().then_some(now))
        });
        if let Some(changed) = changed.max() {
            for reconciler in self.reconcilers.values_mut() {
                reconciler.void_second_attempt(changed);
            }
        }
    }

    /// Starts the service on the files of a rollback that has overtaken a reload.
    pub(super) fn revive_service(&mut self, effects: &mut Vec<Effect>) {
        if self.exec.revives && !self.reconcilers.values().any(Reconciler::is_restoring) {
            self.exec.revives = false;
            effects.push(Effect::Revive);
        }
    }

    /// The times at which [`Self::blame_change`] stops waiting for a reload.
    pub(super) fn overdue_times(&self) -> impl Iterator<Item = Duration> {
        let all = self.reconcilers.values();
        all.take_while(|_| self.exec.failure.is_some())
            .filter_map(|one| one.overdue_at(&self.exec.exits))
    }

    /// Saves which changes are on trial, so that a restart does not make them good. Returns when the next trial ends.
    pub fn record_trials(&mut self, now: Duration, effects: &mut Vec<Effect>) -> Option<Duration> {
        // The trials of the previous process resume only when the service starts.
        if self.exec.state != ExecState::Started {
            return None;
        }
        let mut is_changed = false;
        for reconciler in self.reconcilers.values() {
            is_changed |= reconciler.record_trial(now, &mut self.manifest);
        }
        if is_changed {
            let manifest = Arc::new(self.manifest.clone());
            effects.push(Effect::Save { manifest });
        }
        let all = self.reconcilers.values();
        let oldest = all.filter_map(|one| one.trial_since(now)).min();
        oldest.map(|since| since + TRIAL)
    }

    /// Applies the files that were rolled back together again: the oldest change first, and the next when the service has
    /// survived that one.
    pub(super) fn retry_change(&mut self, now: Duration) {
        let pause = self.exec.retry_pause;
        let is_waiting = |file: &Reconciler| file.awaits_retry(&self.manifest).is_some();
        if self.exec.is_users()
            && self.exec.retry_at.is_none()
            && self.reconcilers.values().any(is_waiting)
        {
            self.exec.retry_at = Some(now + pause.max(RECOVERY_MARGIN));
        }
        if self.exec.retry_at.is_none_or(|at| at > now) {
            return;
        }
        let is_involved = |one: &Reconciler| one.involvement() != Peers::Uninvolved;
        // While the service still exits, no second attempt has been survived, and the next would be blamed for that.
        let has_exited = self.service_failure().is_some_and(|failure| {
            let start = self.exec.exits.failed_start;
            failure.is_down || start.is_some_and(|start| now < start + failure.ran + pause)
        });
        let is_open =
            |file: &Reconciler| file.is_in_second_attempt() || file.is_suspect(now, &self.manifest);
        let is_undecided = has_exited && self.reconcilers.values().any(is_open);
        self.exec.retry_at = match is_undecided || self.reconcilers.values().any(is_involved) {
            true => Some(now + RECOVERY_MARGIN),
            false => self
                .reconcilers
                .values_mut()
                .filter_map(|one| one.end_retry(now, pause))
                .max(),
        };
        let all = self.reconcilers.values_mut();
        let waiting = all.filter_map(|one| Some((one.awaits_retry(&self.manifest)?, one)));
        let next = waiting.min_by_key(|(applied_at, _)| *applied_at);
        if let (None, Some((_, next))) = (self.exec.retry_at, next) {
            next.start_retry(now, &mut self.manifest);
            self.exec.retry_at = Some(now + pause);
        }
    }

    /// Whether a file other than this resource's may have made the service exit.
    pub(super) fn has_other_suspect(&self, now: Duration, name: &str) -> bool {
        let mut all = self.reconcilers.iter();
        all.any(|(other, one)| other != name && one.is_suspect(now, &self.manifest))
    }

    pub(super) fn service_started(&mut self, now: Duration) {
        self.set_exec_state(ExecState::Started);
        for reconciler in self.reconcilers.values_mut() {
            reconciler.service_started(now, &self.manifest);
            // Only the previous process knew how long the service took to exit.
            if reconciler.awaits_retry(&self.manifest).is_some() {
                (self.exec.retry_at, self.exec.retry_pause) = (Some(now + STABLE_AFTER), TRIAL);
            }
        }
    }

    fn set_exec_state(&mut self, state: ExecState) {
        self.exec.state = state;
        for (name, reconciler) in self.reconcilers.iter_mut() {
            reconciler.exec.state = self.exec.state_for(name);
        }
    }
}
