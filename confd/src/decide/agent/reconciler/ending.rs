//! Ends a pass: records its success or failure in the manifest and the status, and schedules the retry.
//! A fallback pass (`fallback.rs`) leaves the failure of the ordinary pass in the status.

use std::time::Duration;

use super::fallback::Failure;
use super::{FirstFile, Next, Outcome, Reconciler, RollbackPolicy};
use crate::decide::agent::{Effect, Fault, Step};
use crate::decide::plan::Manifest;
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

impl Reconciler {
    /// Ends the pass: the content is on disk and the service, if any, runs on it.
    pub(super) fn settle(
        &mut self,
        now: Duration,
        hash: ContentHash,
        manifest: &mut Manifest,
    ) -> Next {
        self.begin_trial(now, hash, manifest);
        self.first_file = FirstFile::No;
        self.settled = Some(hash);
        self.force_compare = false;
        self.rollback_policy = RollbackPolicy::Allowed;
        self.old_content_error = None;
        self.exec.read_at_start = false;
        self.succeed(now);
        let dest = &self.resource().dest;
        if self.resource().is_removed() {
            manifest.remove(dest);
            return Next::Save;
        }
        let is_new = self.confirm(hash, manifest);
        if self.options.once && self.absent_at.is_some() {
            // The next run sends the reload.
            manifest.mark_unconfirmed(dest);
        }
        if !self.has_service() {
            manifest.remove_target(dest, hash);
        }
        let owner_changed = self.record_owner(manifest);
        match () {
            () if is_new && self.has_service() => Next::SaveCopyAndManifest(hash),
            () if owner_changed => Next::Save,
            () => Next::Nothing,
        }
    }

    /// Returns whether the manifest changed.
    pub(super) fn confirm(&self, hash: ContentHash, manifest: &mut Manifest) -> bool {
        let dest = &self.resource().dest;
        if self.fallback.is_running() {
            manifest.confirm_fallback(dest, hash, self.revision)
        } else {
            manifest.confirm(dest, hash, self.revision)
        }
    }

    /// Records which `for_each` resource owns the file. Returns whether the manifest changed.
    pub(super) fn record_owner(&self, manifest: &mut Manifest) -> bool {
        let Resource {
            dest,
            expanded_from,
            ..
        } = self.resource();
        expanded_from
            .as_ref()
            .is_some_and(|owner| manifest.set_owner(dest, owner))
    }

    pub(super) fn succeed(&mut self, now: Duration) {
        if !self.fallback.is_running() {
            self.status.outcome = Some(Outcome::Succeeded);
            self.status.last_success = Some((now, self.revision));
            self.status.succeeded_pass = self.pass;
        }
        self.end_without_failure(now);
    }

    pub(super) fn fail(&mut self, now: Duration, step: Step, fault: Fault) -> Next {
        self.end_with_failure();
        self.mark_stale(now, step, fault);
        if matches!(step, Step::Load | Step::Render | Step::Check) {
            self.fallback.failure = Some(Failure::Invalid);
        }
        if !self.options.once {
            let delay = self.schedule.count_failure();
            let reads_host = self.reads.as_ref().is_some_and(ReadSet::depends_on_host);
            if matches!(step, Step::Load | Step::Render) && !reads_host {
                // The same keys would fail the same way: wait for a change, a new template or the resync.
                self.schedule.plan_resync(now, &self.options);
            } else {
                self.schedule.retry_at = Some(now + delay);
            }
        }
        match step {
            Step::Check | Step::Replace => Next::Perform(Effect::Discard {
                name: self.name.clone(),
            }),
            _ => Next::Nothing,
        }
    }

    pub(super) fn mark_stale(&mut self, now: Duration, step: Step, fault: Fault) {
        if !self.fallback.is_running() {
            return self.status.mark_stale(now, step, fault);
        }
        self.fallback.is_current = false;
        if fault.absence().is_some() {
            self.fallback.succeed();
        }
        self.fallback.fault = Some(fault);
    }

    /// Ends the pass without an outcome, and repeats it at once.
    pub(super) fn repeat_pass(&mut self, now: Duration) {
        self.status.counts.failed += 1;
        self.settled = None;
        if self.fallback.is_running() {
            self.fallback.failure = Some(Failure::Undecided);
        } else {
            self.schedule.repeat(now, "the previous pass failed");
        }
    }

    pub(super) fn end_without_failure(&mut self, now: Duration) {
        self.isolated = false;
        self.status.file_applied();
        if self.fallback.is_running() {
            // The next ordinary pass must not take the fallback's content for its own success.
            self.settled = None;
            return self.fallback.succeed();
        }
        self.fallback.end();
        self.hold.succeed();
        self.status.stale = None;
        self.culprits.accepted();
        self.schedule.reset_backoff();
        self.schedule.plan_resync(now, &self.options);
    }

    pub(super) fn end_with_failure(&mut self) {
        self.isolated = false;
        // The next pass must look at the disk again.
        self.settled = None;
        self.status.counts.failed += 1;
        self.status.outcome = Some(Outcome::Failed);
    }
}
