//! The service that reads a unit's file. With `--exec` (see `exec.rs`) the file is written before the service starts, so reload
//! and verification wait for the start.

use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;

use super::{Progress, Unit};
use crate::agent::Step;
use crate::agent::exec::ExecState;
use crate::plan::{Manifest, Record};

/// A unit's view of the `--exec` service.
#[derive(Debug, Default)]
pub(crate) struct ExecLink {
    pub state: ExecState,
    /// A pass has left a file on which the service can start.
    pub(super) has_file: bool,
    /// A pass of this process has ended with the old content in place.
    pub has_rolled_back: bool,
    /// The service read the current file when it started, so the file needs verification but no reload.
    pub(super) read_at_start: bool,
    /// The service ran before this process and has not been reloaded since, so the manifest may be wrong about it.
    pub(super) is_adopted: bool,
}

impl Unit {
    /// Continues with the service and the file that a new unit finds.
    pub(crate) fn inherit_record(&mut self, state: ExecState, manifest: &Manifest) {
        (self.exec.state, self.exec.is_adopted) = (state, state == ExecState::Started);
        // A file that confd has replaced would be a rollback target.
        let is_created = |record: &Record| record.applied.is_some() && record.proven().is_none();
        self.history.is_created =
            self.has_service() && self.record(manifest).is_some_and(is_created);
    }

    /// Whether a pass must reload or verify a service.
    pub(super) fn has_service(&self) -> bool {
        (self.resource().has_service() || self.exec.state.is_enabled()) && !self.options.sync_only
    }

    pub(super) fn has_reload(&self) -> bool {
        self.resource().has_reload() || self.exec.state.is_enabled()
    }

    /// Identifies the reload, which other units may have too. That of the `--exec` service has an empty name.
    pub(crate) fn service(&self) -> Arc<str> {
        if self.exec.state.is_enabled() && !self.resource().has_reload() {
            Arc::default()
        } else {
            self.versions.service.clone()
        }
    }

    pub(super) fn record<'a>(&self, manifest: &'a Manifest) -> Option<&'a Record> {
        manifest.record(&self.resource().dest)
    }

    /// Schedules the reload that is due, if one is. A reload that restarts the service is needless if it `has_found_file`.
    pub(crate) fn service_appeared(&mut self, now: Duration, has_found_file: bool) {
        if self.is_due() {
            self.exec.read_at_start |= !self.is_busy() && has_found_file;
            self.schedule.repeat(now, "the service has appeared");
        }
    }

    /// The content that the service is confirmed to run on.
    pub(super) fn running(&self, manifest: &Manifest) -> Option<ContentHash> {
        self.record(manifest)?.reloaded
    }

    /// The content that confd has put in place last.
    pub(crate) fn applied(&self, manifest: &Manifest) -> Option<ContentHash> {
        self.record(manifest)?.applied
    }

    /// Whether the resource gives a way to tell that the service works after a start.
    pub(crate) fn can_verify_start(&self) -> bool {
        let resource = self.resource();
        (resource.is_verified() || resource.should_answer())
            && self.has_service()
            && !resource.is_removed()
    }

    /// Whether it has such a way, and a file that confd has rendered or keeps.
    pub(crate) fn has_file_to_verify(&self, manifest: &Manifest) -> bool {
        self.can_verify_start() && (self.applied(manifest).is_some() || self.status.is_kept)
    }

    /// Whether the running pass or the next one verifies the service.
    pub(crate) fn verifies_in_pass(&self, manifest: &Manifest) -> bool {
        let gets_there =
            !self.status.is_kept && matches!(self.status.stale, None | Some((Step::Verify, ..)));
        let is_applying = self.is_busy() && (self.is_due() || self.is_replacing());
        is_applying || (self.running(manifest).is_none() && gets_there)
    }

    fn is_replacing(&self) -> bool {
        matches!(self.part.progress, Progress::Replacing { .. })
    }

    /// Whether the `--exec` service can start with this unit's file.
    pub(crate) fn is_in_place(&self) -> bool {
        self.exec.has_file || self.status.last_success.is_some()
    }

    /// During a replacement, the service may read either the old or the new file.
    pub(crate) fn service_starting(&mut self) {
        self.exec.read_at_start = self.exec.state.is_enabled() && !self.is_replacing();
    }

    /// Schedules a pass for a file that has been waiting for the service.
    pub(crate) fn service_started(&mut self, now: Duration, manifest: &Manifest) {
        if self.running(manifest).is_some() {
            self.exec.read_at_start = false;
        } else if self.is_due() {
            self.schedule.make_urgent(now);
        }
    }
}
