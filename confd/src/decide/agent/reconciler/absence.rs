//! Keeps a reload due while the service does not run. A service that is starting may already have read the old file, so the
//! reload is sent when the service appears.

use std::time::Duration;

use super::{FirstFile, Next, Reconciler};
use crate::decide::agent::{Absence, Fault, Step};
use crate::decide::plan::Manifest;
use crate::decide::reload::Driver;
use crate::render::hash::ContentHash;

impl Reconciler {
    /// Ends a pass whose reload has not reached the service. The service has rejected nothing, so the new file stays.
    pub(super) fn on_unheard(
        &mut self,
        now: Duration,
        hash: ContentHash,
        fault: Fault,
        manifest: &mut Manifest,
    ) -> Next {
        let is_accepted = fault.absence() == Some(Absence::Accepted);
        if is_accepted && self.options.once {
            return self.verify(now, hash, manifest);
        }
        let dest = self.resource().dest.clone();
        // A later rollback should return to the newest valid file. An unchecked file must not displace a proven one.
        let is_target = if self.is_checked_without_service() {
            fault.absence().is_some() && manifest.newest_target(&dest) != Some(hash)
        } else {
            is_accepted && !manifest.has_rollback_target(&dest)
        };
        let mut next = Next::Nothing;
        if is_target && !self.resource().is_removed() {
            self.first_file = FirstFile::No;
            self.confirm(hash, manifest);
            manifest.mark_unconfirmed(&dest);
            next = Next::SaveCopyAndManifest(hash);
        }
        if !is_accepted {
            self.fail(now, Step::Reload, fault);
            return next;
        }
        let verified = self.status.last_success;
        self.settled = None;
        self.succeed(now);
        if self.resource().is_verified() {
            // Such a resource is ready only after its verification.
            self.status.last_success = verified;
        }
        next
    }

    fn is_checked_without_service(&self) -> bool {
        let driver = self.resource().reload.as_ref();
        self.resource().is_checked()
            || matches!(driver, Some(Driver::Nginx(nginx)) if !nginx.command.is_empty() && !nginx.is_fast)
    }

    /// Schedules the reload that is due, if one is. `started` is the start of a service that a reload would restart; that
    /// is needless if the service has found the current file.
    pub(in crate::decide::agent) fn service_appeared(
        &mut self,
        now: Duration,
        started: Option<Duration>,
    ) {
        if let Some(absent_at) = self.absent_at.take() {
            self.exec.read_at_start |= !self.is_busy() && started > Some(absent_at);
            // The last attempt has reloaded nothing, so `min_reload_interval` does not apply.
            self.schedule.not_before = None;
            self.schedule.repeat(now, "the service has appeared");
        }
    }
}
