//! A resource among the others: what its pass is doing, whether a shared reload should wait for it (see `groups.rs`), and
//! whether its file may have caused a shared reload to fail.

use std::sync::Arc;
use std::time::Duration;

use super::PassStep::{
    AwaitPeers, Check, Reload, Render, Replace, Search, SendServers, Stage, Verify,
};
use super::schedule::RETRY_MAX;
use super::{Occasion, Reconciler, State};
use crate::decide::plan::Manifest;

/// After 1 s a render no longer counts among the concurrent passes. It forks nothing, and others must not wait for it.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Each bad file costs a shared and an isolated rejection. With a pause of three, the group is free for most of the time.
const PAUSE_FACTOR: u32 = 3;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::decide::agent) enum Activity {
    Idle,
    /// It renders or writes, and takes a place among the concurrent passes until this time.
    Working(Duration),
    /// It waits for a command of its own.
    Waiting,
    /// It waits for the reload of its group.
    Sharing,
}

impl Reconciler {
    /// The reload that it shares. That of the `--exec` service has an empty name.
    pub(in crate::decide::agent) fn group(&self) -> Option<Arc<str>> {
        let uses_exec = self.exec.state.is_enabled() && !self.resource().has_reload();
        let group = self.versions.group.clone();
        group.or_else(|| uses_exec.then(Arc::default))
    }

    pub(in crate::decide::agent) fn activity(&self) -> Activity {
        match &self.state {
            State::Idle if self.abandoned.is_some() => Activity::Waiting,
            State::Idle => Activity::Idle,
            State::Trying { step, since, .. } => match step {
                Render { .. } => Activity::Working(*since + SLOW_AFTER),
                Stage(_) | Replace { .. } => Activity::Working(Duration::MAX),
                Reload(_) if self.group().is_some() => Activity::Sharing,
                AwaitPeers | SendServers(..) | Check(_) | Search(..) | Reload(_) | Verify => {
                    Activity::Waiting
                }
            },
        }
    }

    pub(in crate::decide::agent) fn is_isolated(&self) -> bool {
        self.pass.is_isolated
    }

    /// If the pass has just ended with a slow rejection of its inputs: until when no other file of the group should risk one.
    pub(in crate::decide::agent) fn pause_after(
        &self,
        now: Duration,
        manifest: &Manifest,
    ) -> Option<Duration> {
        let took = now.saturating_sub(self.pass.started);
        let is_rejected = !self.is_busy()
            && self.pass.rejection().is_some()
            && self.has_proven_rejection(manifest);
        (is_rejected && took >= SLOW_AFTER && !self.options.once)
            .then(|| now + RETRY_MAX.min(took * PAUSE_FACTOR))
    }

    /// Counts the inputs of a failed shared reload as failing until then, if the accepted ones can take the instances.
    pub(in crate::decide::agent) fn postpone_isolation(&mut self, until: Duration) {
        let rejection = self.pass.rejection();
        let has_failed = rejection.is_some_and(|(first, _)| first.candidate.has_current_settings());
        if has_failed && !self.pass.suspects.is_empty() && self.history.has_instances() {
            self.pass.is_isolated = false;
            self.note_known_failure(Some(until), false);
        }
    }

    pub(in crate::decide::agent) fn set_queued(&mut self, is_queued: bool) {
        self.pass.is_queued = is_queued;
    }

    /// Whether the running reload takes back rejected content.
    pub(in crate::decide::agent) fn is_reloading_restored(&self) -> bool {
        matches!(self.trying(), Some((candidate, Reload(_))) if !candidate.is_rendered() || self.pass.follows_exit())
    }

    /// Whether the service may be running on a file that the pass has given up.
    pub(in crate::decide::agent) fn is_rolling_back(&self) -> bool {
        self.trying().is_some_and(|(candidate, _)| {
            !candidate.is_rendered() || self.pass.unwanted().is_some()
        })
    }

    /// From when a pass is due or running that has not reached its reload yet.
    pub(in crate::decide::agent) fn may_reload_from(&self) -> Option<Duration> {
        match self.trying() {
            None => self.due().filter(|_| !self.pass.is_isolated),
            Some((
                _,
                AwaitPeers | Render { .. } | SendServers(..) | Stage(_) | Check(_) | Replace { .. },
            )) => Some(Duration::ZERO),
            // Its rejected file is still in place, and another member's rollback must not load that.
            Some((_, Search(_, Occasion::ReloadFailed(..)))) => Some(Duration::ZERO),
            Some((_, Search(..) | Reload(_) | Verify)) => None,
        }
    }

    /// This resource's part in a failure of another member of its group.
    pub(in crate::decide::agent) fn involvement(&self) -> Peers {
        match self.trying() {
            Some((
                candidate,
                Replace { .. } | Reload(_) | Verify | Search(_, Occasion::ReloadFailed(..)),
            )) if candidate.is_rendered() => Peers::Applying,
            _ if self.is_rolling_back() || self.pass.is_isolated => Peers::Involved,
            _ => Peers::Uninvolved,
        }
    }

    /// The reads of a running render are unknown, so any change among the resource's keys counts.
    pub(in crate::decide::agent) fn is_render_outdated(&self) -> bool {
        let Some((candidate, Render { buffered, .. })) = self.trying() else {
            return false;
        };
        let is_outdated =
            !buffered.is_empty() || self.schedule.is_debouncing() || self.schedule.is_urgent();
        // Under steady change, a slow render of the accepted inputs would never finish.
        (is_outdated && candidate.has_current_settings()) || self.versions.removed
    }
}
