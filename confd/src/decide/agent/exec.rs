//! Pure: Starts the `--exec` service once all its files are in place.
//!
//! Until then, those files are neither reloaded nor verified. The service reads them when it starts, so only the
//! verification remains. Later changes reload it like any other service.

use std::time::Duration;

use super::reconciler::Reconciler;
use super::{Effect, Machine};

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
}

impl Exec {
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
        self.set_exec_state(ExecState::WaitingForFiles);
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
                None => self.broken.is_empty() && all.values().all(Reconciler::is_in_place),
            };
        if is_due {
            self.set_exec_state(ExecState::Starting);
            for reconciler in self.reconcilers.values_mut() {
                reconciler.service_starting();
            }
            effects.push(Effect::Start);
        }
    }

    pub(super) fn service_started(&mut self, now: Duration) {
        self.set_exec_state(ExecState::Started);
        for reconciler in self.reconcilers.values_mut() {
            reconciler.service_started(now, &self.manifest);
        }
    }

    fn set_exec_state(&mut self, state: ExecState) {
        self.exec.state = state;
        for (name, reconciler) in &mut self.reconcilers {
            reconciler.exec.state = self.exec.state_for(name);
        }
    }
}
