//! Removes a rejected file that has no earlier content, because it would fail every later reload of the service.
//!
//! The reload is then repeated. If it fails without the file too, the service is not running or needs the file, so the
//! file is put back at once and stays.

use std::time::Duration;

use super::{Next, PassState, Peers, Reconciler};
use crate::decide::agent::{Effect, Fault, FaultKind, Step};
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;

/// Whether confd has created the file, and the service has not accepted any content of it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstFile {
    No,
    Created,
    /// Removing it did not help.
    Kept,
}

impl FirstFile {
    pub(super) fn replaced(&mut self, is_created: bool) {
        if is_created && *self == Self::No {
            *self = Self::Created;
        }
    }
}

/// A removal in progress.
#[derive(Debug)]
pub(super) struct Withdrawal {
    pub(super) content: ContentHash,
    pub(super) fault: Fault,
    /// The group at the time of the rejection.
    pub(super) peers: Peers,
}

impl Reconciler {
    /// A failed verification is no reason: it would fail without the file too.
    pub(super) fn may_withdraw(&self, step: Step, fault: &Fault) -> bool {
        let is_rejected = step == Step::Reload
            && fault.kind != FaultKind::Shared
            && fault.kind != FaultKind::Inconclusive;
        self.first_file == FirstFile::Created
            && !self.exec.read_at_start
            && (is_rejected || fault.kind == FaultKind::Exit)
    }

    pub(super) fn withdraw(&mut self, content: ContentHash, fault: Fault, peers: Peers) -> Effect {
        let withdrawal = Withdrawal {
            content,
            fault,
            peers,
        };
        let (name, pass) = self.enter(PassState::Withdrawing(withdrawal));
        Effect::Withdraw { name, pass }
    }

    /// Removes a file whose content is marked bad. A removed file keeps that mark only after an exit.
    pub(super) fn withdraw_again(&mut self, content: ContentHash) -> Next {
        let fault =
            Fault::new("the service has rejected this content earlier").with_kind(FaultKind::Exit);
        Next::Perform(self.withdraw(content, fault, Peers::Uninvolved))
    }

    pub(super) fn on_withdrawn(
        &mut self,
        now: Duration,
        withdrawal: Withdrawal,
        result: Result<(), Fault>,
        manifest: &mut Manifest,
    ) -> Next {
        if let Err(fault) = result {
            return self.fail(now, Step::Restore, fault);
        }
        if self.exec.state.is_pending() {
            return self.on_reloaded_without(now, withdrawal, None, manifest);
        }
        self.state = PassState::ReloadingWithout(withdrawal);
        self.reload_restored(now)
    }

    /// Ends the pass; `second` is the error of the reload without the file.
    pub(super) fn on_reloaded_without(
        &mut self,
        now: Duration,
        Withdrawal {
            content,
            mut fault,
            peers,
        }: Withdrawal,
        second: Option<&Fault>,
        manifest: &mut Manifest,
    ) -> Next {
        // A driver that now finds no service has got past the check that failed before.
        let has_helped =
            second.is_none_or(|second| second.is_unheard() || second.kind == FaultKind::Shared);
        let is_proven = has_helped && (peers == Peers::Uninvolved || self.isolated);
        let dest = &self.resource().dest;
        manifest.withdraw(dest, content, is_proven && fault.kind == FaultKind::Exit);
        if !is_proven {
            if !has_helped {
                self.first_file = FirstFile::Kept;
            }
            // That pass puts the file back, and reports the result.
            self.retry_isolated(now);
            return Next::Save;
        }
        fault.message += "; removed the new file";
        self.status.counts.rolled_back += 1;
        if fault.kind == FaultKind::Exit {
            // Each further attempt would interrupt the service.
            manifest.set_bad_version(&self.resource().dest, self.versions.active.version);
            self.mark_stale(now, Step::Reload, fault);
            self.end_rolled_back(now);
            return Next::Save;
        }
        // The cause is often in a file that confd does not watch, so it goes on trying. A command may also have failed
        // by chance, and gets one quick retry.
        self.fail(now, Step::Reload, fault);
        if self.resource().reload.is_some() || self.schedule.failures().failed > 1 {
            self.schedule.retry_slowly(now);
        }
        Next::Save
    }
}
