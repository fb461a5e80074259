//! The service that reads a resource's file. With `--exec` (see `exec.rs`) the file is written before the service
//! starts, so reload and verification wait for the start.

use std::time::Duration;

use super::{Next, PassState, Peers, Reconciler, RollbackPolicy};
use crate::decide::agent::Step;
use crate::decide::agent::exec::ExecState;
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;

/// A resource's view of the `--exec` service.
#[derive(Debug, Default)]
pub(in crate::decide::agent) struct ExecLink {
    pub(in crate::decide::agent) state: ExecState,
    /// A pass left a usable file without succeeding: it stopped to wait for the service, or it rolled back.
    pub(super) file_ready: bool,
    /// A pass of this process has ended with the old content in place.
    pub(in crate::decide::agent) has_rolled_back: bool,
    /// The service read the current file when it started, so the file needs verification but no reload.
    pub(super) read_at_start: bool,
    /// The service ran before this process and has not been reloaded since, so the manifest may be wrong about it.
    pub(super) is_adopted: bool,
}

impl ExecLink {
    /// Sets the state that a new resource finds.
    pub(in crate::decide::agent) fn begin(&mut self, state: ExecState) {
        self.state = state;
        self.is_adopted = state == ExecState::Started;
    }
}

impl Reconciler {
    /// Whether a pass must reload or verify a service.
    pub(super) fn has_service(&self) -> bool {
        (self.resource().has_service() || self.exec.state.is_enabled()) && !self.options.sync_only
    }

    pub(super) fn has_reload(&self) -> bool {
        self.resource().has_reload() || self.exec.state.is_enabled()
    }

    /// The content that the service is confirmed to run on.
    pub(super) fn running(&self, manifest: &Manifest) -> Option<ContentHash> {
        manifest.record(&self.resource().dest)?.reloaded
    }

    /// The content that confd has put in place last.
    pub(in crate::decide::agent) fn applied(&self, manifest: &Manifest) -> Option<ContentHash> {
        manifest.record(&self.resource().dest)?.applied
    }

    /// Whether the resource gives a way to tell that the service works after a start.
    pub(in crate::decide::agent) fn can_verify_start(&self) -> bool {
        let resource = self.resource();
        (resource.is_verified() || resource.should_answer())
            && self.has_service()
            && !resource.is_removed()
    }

    /// Whether it has such a way, and a file that confd has rendered or keeps.
    pub(in crate::decide::agent) fn has_file_to_verify(&self, manifest: &Manifest) -> bool {
        self.can_verify_start() && (self.applied(manifest).is_some() || self.status.is_kept)
    }

    /// Whether the running pass or the next one verifies the service.
    pub(in crate::decide::agent) fn verifies_in_pass(&self, manifest: &Manifest) -> bool {
        let gets_there =
            !self.status.is_kept && matches!(self.status.stale, None | Some((Step::Verify, ..)));
        self.involvement() != Peers::Uninvolved || (self.running(manifest).is_none() && gets_there)
    }

    /// Whether the `--exec` service can start with this resource's file.
    pub(in crate::decide::agent) fn is_in_place(&self) -> bool {
        self.exec.file_ready || self.status.last_success.is_some()
    }

    /// Ends the pass, so that changes are still rendered until the service starts. The manifest records the unconfirmed reload.
    pub(super) fn wait_for_service(&mut self, now: Duration) -> Next {
        self.exec.file_ready = true;
        self.end_without_failure(now);
        Next::Nothing
    }

    /// Schedules a pass, because any key may have changed.
    pub(in crate::decide::agent) fn keys_replaced(&mut self, now: Duration) {
        match &mut self.schedule.turnover {
            // The usual cause is a container whose process has ended.
            Some(turnover) => turnover.depart(now),
            None => self.schedule.debounce(now),
        }
    }

    pub(in crate::decide::agent) fn service_starting(&mut self) {
        use PassState::{Checking, Idle, Rendering, Staging};
        // Later in a pass, the service may read either the old or the new file.
        let is_untouched = matches!(
            self.state,
            Idle | Rendering { .. } | Staging(_) | Checking(_)
        );
        self.exec.read_at_start = self.exec.state.is_enabled() && is_untouched;
    }

    /// Schedules a pass for a file that has been waiting for the service.
    pub(in crate::decide::agent) fn service_started(&mut self, now: Duration, manifest: &Manifest) {
        self.resume_trial(now, manifest);
        if self.running(manifest).is_some() {
            self.exec.read_at_start = false;
        } else if self.exec.file_ready {
            self.schedule.make_urgent(now);
            self.rollback_policy = RollbackPolicy::Suspended;
        }
    }
}
