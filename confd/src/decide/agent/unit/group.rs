//! A resource among the others whose service is told in the same way, see `groups.rs`: whether it is on its way, whether its
//! file may be to blame, and how it comes again by itself.

use std::time::Duration;

use super::{At, Next, Unit};
use crate::decide::agent::{Fault, Step};
use crate::decide::plan::{Book, Generation};
use crate::render::hash::ContentHash;

impl Unit {
    pub(in crate::decide::agent) fn group(&self) -> Option<&str> {
        let is_kept = self.kept.is_any() && !self.resource.is_told();
        self.group.as_deref().or(is_kept.then_some("--exec"))
    }

    /// Shortest time between two reloads.
    pub(in crate::decide::agent) fn reload_interval(&self) -> Duration {
        self.resource.min_reload_interval
    }

    /// Whether its service is to be told of older content again.
    pub(in crate::decide::agent) fn goes_back(&self) -> bool {
        matches!(self.at, At::ReloadRestored(..))
    }

    /// Whether it is on the way to a reload, as far as anybody can tell.
    pub(in crate::decide::agent) fn is_coming(&self, now: Duration) -> bool {
        match self.at {
            At::Idle => !self.is_alone && self.due().is_some_and(|due| due <= now),
            At::Render
            | At::Stage(_)
            | At::Check(_)
            | At::Replace(_)
            | At::Restore(..)
            | At::Compare => true,
            At::Reload(_) | At::ReloadRestored(..) | At::Verify(_) | At::VerifyRestored(..) => {
                false
            }
        }
    }

    /// Whether its file is one that the service has not been told of before.
    pub(in crate::decide::agent) fn is_new(&self) -> bool {
        matches!(self.at, At::Replace(_) | At::Reload(_) | At::Verify(_))
    }

    /// Whether its file may be one that the service does not take.
    pub(in crate::decide::agent) fn is_unproven(&self) -> bool {
        match self.at {
            At::Idle | At::Render | At::Stage(_) | At::Check(_) | At::Compare => false,
            At::Replace(_)
            | At::Reload(_)
            | At::Verify(_)
            | At::Restore(..)
            | At::ReloadRestored(..)
            | At::VerifyRestored(..) => true,
        }
    }

    /// The service took neither this file nor those of others that came with it: again at once, without them.
    pub(super) fn comes_alone(
        &mut self,
        now: Duration,
        (bad, good): (ContentHash, Generation),
        (step, fault): (Step, Fault),
        book: &mut Book,
    ) -> Next {
        let dest = &self.resource.dest;
        book.roll_back(dest, bad, good, true);
        book.forgive(dest);
        self.end();
        self.counts.failed += 1;
        self.settled = None;
        let since = self.stale.as_ref().map_or(now, |(_, _, since)| *since);
        self.stale = Some((step, fault, since));
        self.is_alone = true;
        self.urgent = Some(now);
        Next::Save
    }
}
