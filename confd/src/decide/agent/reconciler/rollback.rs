//! Rolls back content that the service rejected.
//!
//! If the old content reloads and verifies, the new content is marked bad and is not applied again. If both fail, the service
//! itself is failing or does not run. The new content then returns at once, and stays for as long as the error is the same.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::fallback::Failure;
use super::{Next, PassState, Peers, Reconciler};
use crate::decide::agent::{Absence, Effect, Fault, FaultKind, Step};
use crate::decide::plan::{Generation, Manifest, Record};
use crate::render::hash::ContentHash;

/// A rollback in progress: `good` replaces `bad`.
#[derive(Debug)]
pub(super) struct Rollback {
    pub(super) bad: ContentHash,
    pub(super) good: Generation,
    pub(super) cause: Cause,
}

#[derive(Debug)]
pub(super) enum Cause {
    /// The service rejected the new content at `step`; `peers` describes the group at that time.
    Rejected {
        step: Step,
        fault: Fault,
        peers: Peers,
    },
    /// An operator requested the rollback.
    Manual,
    /// An earlier pass rolled back. This one makes sure that the old content is still on disk and loaded.
    Recheck,
}

/// Whether the next rejection leads to a rollback. A settled pass resets it to `Allowed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RollbackPolicy {
    Allowed,
    /// The last rollback did not help. Only one is skipped, so bad content is still rolled back after the service recovers.
    SkipOnce,
    /// The `--exec` service has just started and may not respond yet.
    Suspended,
}

impl RollbackPolicy {
    /// Changes the policy unless rollbacks are suspended.
    pub(super) fn update(&mut self, policy: Self) {
        if *self != Self::Suspended {
            *self = policy;
        }
    }
}

impl Reconciler {
    /// Starts a manual rollback as a separate pass.
    pub(in crate::decide::agent) fn start_rollback(
        &mut self,
        pass: u64,
        to: Option<u64>,
        manifest: &Manifest,
    ) -> Result<(Generation, Effect), String> {
        if self.is_busy() {
            return Err("a pass is in progress; try again when it has finished".to_owned());
        }
        let (bad, good) = manifest.plan_rollback(&self.resource().dest, to)?;
        self.pass = pass;
        self.trial = None;
        self.fallback.abandon();
        self.schedule.retry_at = None;
        self.status.trigger = "a rollback was requested".to_owned();
        self.status.stale = None;
        Ok((good, self.restore(bad, good, Cause::Manual, manifest)))
    }

    /// Handles a failed reload or verification: rolls back if that is allowed and a good generation exists.
    pub(super) fn on_rejected(
        &mut self,
        now: Duration,
        bad: ContentHash,
        step: Step,
        mut fault: Fault,
        peers: Peers,
        manifest: &mut Manifest,
    ) -> Next {
        if fault.is_unheard() {
            return self.on_unheard(now, bad, fault, manifest);
        }
        let is_skipped = self.rollback_policy == RollbackPolicy::SkipOnce;
        if let Some(old_error) = &self.old_content_error
            && (is_skipped || is_same_error(old_error, &fault.message))
        {
            fault.message += &format!("; with the old content: {old_error}");
            self.rollback_policy.update(RollbackPolicy::Allowed);
            return self.fail(now, step, fault);
        }
        if fault.kind == FaultKind::Exit && self.rollback_policy == RollbackPolicy::Suspended {
            self.rollback_policy = RollbackPolicy::Allowed;
        }
        let is_allowed = self.rollback_policy == RollbackPolicy::Allowed
            && self.resource().rollback
            && self.has_service();
        self.rollback_policy.update(RollbackPolicy::Allowed);
        match manifest.last_good(&self.resource().dest, bad) {
            Some(good) if is_allowed => {
                let cause = Cause::Rejected { step, fault, peers };
                Next::Perform(self.restore(bad, good, cause, manifest))
            }
            None if is_allowed && self.may_withdraw(step, &fault) => {
                Next::Perform(self.withdraw(bad, fault, peers))
            }
            _ => self.fail(now, step, fault),
        }
    }

    /// Handles a render that produced the bad content again. A resync restores the old content, in case it was edited.
    pub(super) fn keep_rolled_back(
        &mut self,
        now: Duration,
        bad: ContentHash,
        manifest: &Manifest,
    ) -> Next {
        let recheck = mem::take(&mut self.force_compare) || self.running(manifest).is_none();
        let dest = &self.resource().dest;
        let is_left_to_fallback = self.has_newer_file(manifest) && self.can_fall_back(manifest);
        match manifest.last_good(dest, bad) {
            Some(good) if recheck && !is_left_to_fallback => {
                Next::Perform(self.restore(bad, good, Cause::Recheck, manifest))
            }
            None if manifest.record(dest).is_some_and(Record::awaits_removal) => {
                self.withdraw_again(bad)
            }
            _ => {
                self.end_rolled_back(now);
                Next::Nothing
            }
        }
    }

    pub(super) fn restore(
        &mut self,
        bad: ContentHash,
        good: Generation,
        cause: Cause,
        manifest: &Manifest,
    ) -> Effect {
        let manifest = match cause {
            // The saved manifest already marks the reload as unconfirmed.
            Cause::Rejected { .. } => None,
            Cause::Manual | Cause::Recheck => {
                let mut manifest = manifest.clone();
                manifest.mark_unconfirmed(&self.resource().dest);
                Some(Arc::new(manifest))
            }
        };
        self.exec.read_at_start = false;
        let (name, pass) = self.enter(PassState::Restoring(Rollback { bad, good, cause }));
        Effect::Restore {
            name,
            pass,
            content: good.hash,
            manifest,
        }
    }

    /// Continues once the old content is on disk; `same` means that it already was.
    pub(super) fn on_restored(
        &mut self,
        now: Duration,
        rollback: Rollback,
        same: bool,
        manifest: &mut Manifest,
    ) -> Next {
        let dest = &self.resource().dest;
        let is_recorded = manifest.is_bad(dest, rollback.bad)
            && self.running(manifest) == Some(rollback.good.hash);
        if same && is_recorded && matches!(rollback.cause, Cause::Recheck) {
            self.end_rolled_back(now);
            return Next::Nothing;
        }
        if !self.has_reload() || self.exec.state.is_pending() {
            return self.verify_restored(now, rollback, manifest);
        }
        manifest.mark_unconfirmed(dest);
        self.state = PassState::ReloadingRestored(rollback);
        self.reload_restored(now)
    }

    /// Handles a failed reload of the old content. A driver that now finds no service has got past the step that failed
    /// before, so the rejection stands, and only this reload stays due.
    pub(super) fn on_restored_unloaded(
        &mut self,
        now: Duration,
        rollback: Rollback,
        second: Fault,
        peers: Peers,
        manifest: &mut Manifest,
    ) -> Next {
        let is_decided = match &rollback.cause {
            _ if second.absence() == Some(Absence::Accepted) => true,
            Cause::Rejected { fault, .. } => second.is_unheard() && fault.kind != FaultKind::Exit,
            Cause::Recheck => second.is_unheard(),
            Cause::Manual => false,
        };
        if !is_decided {
            self.keep_fatal_out(&rollback, manifest);
            return self.rollback_failed(now, rollback, second, peers, manifest);
        }
        let next = self.rollback_succeeded(now, rollback, manifest);
        manifest.mark_unconfirmed(&self.resource().dest);
        if second.absence().is_none() && !self.options.once {
            self.schedule.retry_at = Some(now + self.schedule.count_failure());
        }
        next
    }

    /// Verifies the old content too. Otherwise a temporarily broken `verify_cmd` would mark the new content bad permanently.
    pub(super) fn verify_restored(
        &mut self,
        now: Duration,
        rollback: Rollback,
        manifest: &mut Manifest,
    ) -> Next {
        if !self.resource().is_verified() || self.exec.state.is_pending() {
            return self.rollback_succeeded(now, rollback, manifest);
        }
        let (name, pass) = self.enter(PassState::VerifyingRestored(rollback));
        Next::Perform(Effect::Verify { name, pass })
    }

    /// Ends the pass after the service has accepted the old content.
    pub(super) fn rollback_succeeded(
        &mut self,
        now: Duration,
        Rollback { bad, good, cause }: Rollback,
        manifest: &mut Manifest,
    ) -> Next {
        self.old_content_error = None;
        match cause {
            // Any file of the service may have caused the failure, so this one is not marked bad.
            Cause::Rejected { step, fault, peers }
                if fault.kind == FaultKind::Shared
                    || (peers != Peers::Uninvolved && !self.isolated) =>
            {
                let dest = &self.resource().dest;
                manifest.roll_back(dest, bad, good, true);
                manifest.clear_bad(dest);
                if fault.kind == FaultKind::Shared {
                    self.fail(now, step, fault);
                } else {
                    self.mark_stale(now, step, fault);
                    self.retry_isolated(now);
                }
                return Next::Save;
            }
            Cause::Rejected { step, fault, .. } => {
                self.mark_bad(bad, good, false, manifest);
                self.report_rollback(now, step, fault, good);
            }
            Cause::Manual => {
                self.mark_bad(bad, good, true, manifest);
                self.report_rollback(now, Step::Restore, manual_fault(), good);
            }
            Cause::Recheck => self.mark_bad(bad, good, true, manifest),
        }
        self.end_rolled_back(now);
        Next::Save
    }

    /// A failed reload of the old content does not excuse the content on which the service has exited. Only that reload is
    /// repeated. A resource's own reload can fail only while the service runs.
    fn keep_fatal_out(&self, rollback: &Rollback, manifest: &mut Manifest) {
        let is_fatal = matches!(&rollback.cause, Cause::Rejected { fault, peers: Peers::Uninvolved, .. } if fault.kind == FaultKind::Exit);
        if is_fatal && self.resource().has_reload() {
            self.mark_bad(rollback.bad, rollback.good, false, manifest);
            manifest.mark_unconfirmed(&self.resource().dest);
        }
    }

    /// A `verify_cmd` may run before the restarted service answers. That does not excuse the content on which the service
    /// has exited either; `start_checks.rs` repeats the verification.
    pub(super) fn on_restored_unverified(
        &mut self,
        now: Duration,
        rollback: Rollback,
        second: Fault,
        peers: Peers,
        manifest: &mut Manifest,
    ) -> Next {
        let is_fatal = matches!(&rollback.cause, Cause::Rejected { fault, .. } if fault.kind == FaultKind::Exit);
        match is_fatal && second.kind != FaultKind::Exit && self.resource().verify_cmd.is_some() {
            true => self.rollback_succeeded(now, rollback, manifest),
            false => self.rollback_failed(now, rollback, second, peers, manifest),
        }
    }

    /// Ends the pass after the service has rejected the old content with the error `second`.
    pub(super) fn rollback_failed(
        &mut self,
        now: Duration,
        Rollback { bad, good, cause }: Rollback,
        second: Fault,
        peers: Peers,
        manifest: &mut Manifest,
    ) -> Next {
        // `trial.rs` paces the attempts after an exit, and `muster config` gives up its values.
        let returns_at_once = matches!(&cause, Cause::Rejected { fault, .. } if fault.kind != FaultKind::Exit)
            && second.kind != FaultKind::Exit
            && !self.fallback.is_suspended;
        let (step, mut fault) = match cause {
            Cause::Recheck => return self.fail(now, Step::Reload, second),
            Cause::Rejected { step, fault, .. } => (step, fault),
            Cause::Manual => {
                // The operator's choice remains in effect: retry the old content until it reloads and verifies.
                self.mark_bad(bad, good, true, manifest);
                manifest.mark_unconfirmed(&self.resource().dest);
                (Step::Restore, manual_fault())
            }
        };
        fault.message += &format!("; with the old content: {}", second.message);
        // Another resource's new file may have caused both failures.
        let is_ambiguous = peers == Peers::Applying;
        if !is_ambiguous {
            self.rollback_policy.update(RollbackPolicy::SkipOnce);
        }
        if !returns_at_once {
            return self.fail(now, step, fault);
        }
        self.old_content_error = Some(second.message).filter(|_| !is_ambiguous);
        self.isolated = is_ambiguous;
        self.schedule.not_before = None;
        self.mark_stale(now, step, fault);
        self.repeat_pass(now);
        Next::Nothing
    }

    /// Records the rollback and the resource version that produced `bad`. If `restorable`, `bad` stays in the history.
    fn mark_bad(
        &self,
        bad: ContentHash,
        good: Generation,
        restorable: bool,
        manifest: &mut Manifest,
    ) {
        let dest = &self.resource().dest;
        manifest.roll_back(dest, bad, good, restorable);
        manifest.set_bad_version(dest, self.versions.active.version);
    }

    fn report_rollback(&mut self, now: Duration, step: Step, mut fault: Fault, good: Generation) {
        fault.message += &format!("; rolled back to generation {}", good.number);
        fault.hint.get_or_insert_with(|| {
            "the new content is not retried until the keys, the template or the resource change"
                .to_owned()
        });
        self.status.counts.rolled_back += 1;
        self.mark_stale(now, step, fault);
    }

    /// Ends the pass with the old content in place and no retry scheduled.
    pub(super) fn end_rolled_back(&mut self, now: Duration) {
        self.end_with_failure();
        self.fallback.failure = Some(Failure::RolledBack);
        self.exec.has_rolled_back = true;
        self.exec.file_ready = true;
        self.status.stale.get_or_insert_with(|| {
            let fault = Fault::new(
                "this content was rolled back earlier; the service runs on an older generation",
            )
            .with_hint("change the keys, the template or the resource to apply new content");
            (Step::Reload, fault, now)
        });
        self.schedule.plan_resync(now, &self.options);
    }
}

/// Ignores digits, because a message may have the time or a process ID.
fn is_same_error(first: &str, second: &str) -> bool {
    let letters = |text| str::chars(text).filter(|letter| !letter.is_ascii_digit());
    letters(first).eq(letters(second))
}

/// The reason that the status shows for a manual rollback.
fn manual_fault() -> Fault {
    Fault::new("manual rollback")
}
