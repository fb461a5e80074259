//! Pure: Starts the `--exec` service once all its files are in place.
//!
//! Until then, those files are neither reloaded nor verified. The service reads them when it starts, so only the
//! verification remains. Later changes reload it like any other service, and are rolled back if it exits soon after
//! (`reconciler/trial.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::programs::Link;
use super::{Effect, Fault, Machine, Phase, Report, Step};
use crate::child::Failure;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ExecState {
    /// There is no `--exec` service, or it does not read this resource.
    #[default]
    Disabled,
    WaitingForFiles,
    Starting,
    /// The service has started once. Restarts are handled in `child.rs`.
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
    /// The last exit has had its rollback.
    is_handled: bool,
}

/// The service's last exits.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Exits {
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
        let all = &self.programs;
        let is_due = self.awaits_service()
            && self.loaded
            && self.snapshot.is_some()
            && match &self.exec.only {
                Some(only) => all.unit(only).is_some_and(|unit| unit.is_in_place()),
                None => {
                    self.unknown_count() == 0 && all.units().all(|(_, unit)| unit.is_in_place())
                }
            };
        if is_due {
            self.start_service_now(effects);
        }
    }

    /// Starts the service on the files that exist; see [`Machine::last_good_files`].
    pub fn start_service_now(&mut self, effects: &mut Vec<Effect>) {
        self.set_exec_state(ExecState::Starting);
        for (_, unit) in self.programs.units_mut() {
            unit.service_starting();
        }
        self.expect_start_checks();
        self.programs.refresh(self.is_partial);
        effects.push(Effect::Start);
    }

    /// Whether the service has been given this resource's old file instead of a bad one.
    pub fn has_rolled_back(&self, name: &str) -> bool {
        let link = self.programs.unit(name).map(|unit| &unit.exec);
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
            is_handled,
            ..
        } = &mut self.exec;
        if known.is_none() {
            exits.failing_since = now;
        }
        if let Some(exit) = failure.as_ref().filter(|one| one.is_down) {
            exits.failed_start = Some(now.saturating_sub(exit.ran));
            (exits.are_crashes, *is_handled) = (exit.is_crash, false);
        }
        *known = failure;
    }

    /// Whether a service that has failed on its files should wait for their rollback.
    pub fn holds_restart(&self, now: Duration) -> bool {
        let has_seen_exit = self.service_failure().is_some_and(|exit| exit.blames_files);
        let program = self.programs.get(&Link::Exec);
        program.is_some_and(|program| program.holds_restart(now, has_seen_exit))
    }

    /// While the service is down because of its files, undoes the changes that are still on trial.
    pub(super) fn blame_change(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let failure = self.service_failure().filter(|exit| exit.blames_files);
        if let Some(failure) = failure.filter(|_| !self.exec.is_handled) {
            let (fault, exits) = (Fault::exited(failure), self.exec.exits);
            let is_handled = self.drive(now, &Link::Exec, effects, |program, context| {
                program.on_exit(fault, &exits, context)
            });
            self.exec.is_handled = is_handled == Some(true);
        }
    }

    /// When [`Self::blame_change`] stops waiting for a reload.
    pub(super) fn overdue_at(&self) -> Option<Duration> {
        let program = self.service_failure().and(self.programs.get(&Link::Exec))?;
        program.overdue_at(&self.exec.exits, &self.manifest)
    }

    /// Saves which changes are on trial, so that a restart does not make them good. Returns when the next trial ends.
    pub fn record_trials(&mut self, now: Duration, effects: &mut Vec<Effect>) -> Option<Duration> {
        // The trials of the previous process resume only when the service starts.
        if self.exec.state != ExecState::Started {
            return None;
        }
        let (program, version) = (
            self.programs.get_quietly(&Link::Exec)?,
            self.manifest.version(),
        );
        let end = program.record_trial(now, &mut self.manifest);
        if self.manifest.version() != version {
            let manifest = Arc::new(self.manifest.clone());
            effects.push(Effect::Save { manifest });
        }
        end
    }

    pub(super) fn service_started(&mut self, now: Duration) {
        self.set_exec_state(ExecState::Started);
        if let Some(program) = self.programs.get_mut(&Link::Exec) {
            program.service_started(now, &self.manifest);
        }
    }

    fn set_exec_state(&mut self, state: ExecState) {
        self.exec.state = state;
        for (name, unit) in self.programs.units_mut() {
            unit.exec.state = self.exec.state_for(name);
        }
    }
}
