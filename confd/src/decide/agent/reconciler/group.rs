//! A resource as a member of a reload group (see `groups.rs`): whether a shared reload should wait for it, and whether
//! its file may have caused a shared reload to fail.

use std::time::Duration;

use super::PassState::*;
use super::{Occasion, Reconciler};

/// The part that the other members of the group had in a failed reload or verification, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::decide::agent) enum Peers {
    /// No other file can have caused the failure.
    Uninvolved,
    /// Another member shared the reload, is rolling back, or is being retried in isolation.
    Involved,
    /// Another member is applying new content, which can make this resource's rollback fail too.
    Applying,
}

impl Reconciler {
    pub(in crate::decide::agent) fn group(&self) -> Option<&str> {
        let uses_exec = self.exec.state.is_enabled() && !self.resource().has_reload();
        let group = self.reader().reload.as_deref();
        group.or(uses_exec.then_some("--exec"))
    }

    pub(in crate::decide::agent) fn is_isolated(&self) -> bool {
        self.isolated
    }

    pub(in crate::decide::agent) fn is_reloading_restored(&self) -> bool {
        matches!(self.state, ReloadingRestored(_) | ReloadingWithout(_))
    }

    /// Whether a pass is due or running that has not reached its reload yet.
    pub(in crate::decide::agent) fn may_reload_soon(&self, now: Duration) -> bool {
        match self.state {
            Idle => !self.isolated && self.due().is_some_and(|due| due <= now),
            Rendering { .. }
            | Comparing
            | Staging(_)
            | Checking(_)
            | Replacing { .. }
            | Restoring(_)
            | Withdrawing(_)
            // Its rejected file is still in place, and another member's rollback must not load that.
            | Searching(_, Occasion::ReloadFailed(..)) => true,
            Searching(..) | Reloading(_) | Verifying(_) | ReloadingRestored(_)
            | VerifyingRestored(_) | ReloadingWithout(_) => false,
        }
    }

    /// This resource's part in a failure of another member of its group.
    pub(in crate::decide::agent) fn involvement(&self) -> Peers {
        match self.state {
            Replacing { .. }
            | Reloading(_)
            | Verifying(_)
            | Searching(_, Occasion::ReloadFailed(..)) => Peers::Applying,
            Restoring(_) | ReloadingRestored(_) | VerifyingRestored(_) | Withdrawing(_)
            | ReloadingWithout(_) => Peers::Involved,
            _ if self.isolated => Peers::Involved,
            Idle | Rendering { .. } | Comparing | Staging(_) | Checking(_) | Searching(..) => {
                Peers::Uninvolved
            }
        }
    }

    /// Ends the pass without an outcome and repeats it at once, apart from the rest of the group.
    pub(super) fn retry_isolated(&mut self, now: Duration) {
        self.isolated = true;
        self.repeat_pass(now);
    }
}
