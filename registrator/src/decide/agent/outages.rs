//! Remembers the last containers that have stopped serving, which the agent would otherwise forget.
//! `calls.rs` reports them, so that other hosts can say why a service is missing.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::input::Now;
use super::profile::Profile;
use super::tracked::{Halted, Tracked};
use crate::rules::container::{Container, Run};

/// Beyond this, those that are over go first, and then the oldest.
const OUTAGES_MAX: usize = 32;

/// The newest first.
#[derive(Debug, Default)]
pub(super) struct Outages(pub(super) VecDeque<Outage>);

#[derive(Debug)]
pub(super) struct Outage {
    pub(super) id: Arc<str>,
    pub(super) name: String,
    pub(super) profile: Profile,
    pub(super) services: BTreeSet<String>,
    pub(super) reason: &'static str,
    /// `None` if it had stopped before the agent started.
    pub(super) since_ms: Option<u64>,
    /// It was removed, or has done its job.
    pub(super) is_over: bool,
    was_signalled: bool,
}

impl Outages {
    /// Call this before a container gets its new evaluation.
    pub(super) fn follow(&mut self, now: Now, tracked: &Tracked) {
        let at = self.0.iter().position(|one| one.id == tracked.id);
        let Some(inspected) = &tracked.inspected else {
            return self.removed(&tracked.id);
        };
        let reason = match (inspected.run, tracked.halted) {
            (Run::Restarting, _) => "has exited and waits for its restart",
            (Run::Paused, _) | (_, Some(Halted::Paused)) => catalog::report::PAUSED,
            (Run::Stopped, _) | (_, Some(_)) => "has stopped",
            _ if tracked.exit_deadline_ms().is_some() => "is stopping",
            _ => return drop(at.and_then(|at| self.0.remove(at))),
        };
        if let Some(known) = at.and_then(|at| self.0.get_mut(at)) {
            known.reason = reason;
            known.is_over |= inspected.profile.has_succeeded
                && !known.was_signalled
                && known.profile.link().is_none();
            return;
        }
        let services = BTreeSet::from_iter(tracked.services().map(str::to_owned));
        if !services.is_empty() || inspected.profile.link().is_some() {
            self.add(Outage {
                id: Arc::clone(&tracked.id),
                name: tracked.name.clone(),
                profile: inspected.profile.clone(),
                services,
                reason,
                since_ms: u64::try_from(now.wall_nanos / 1_000_000).ok(),
                is_over: false,
                was_signalled: tracked.last_signal.is_some(),
            });
        }
    }

    /// Takes a link that had stopped before the agent started.
    pub(super) fn add_stopped(&mut self, container: &Container) {
        if self.0.iter().all(|one| *one.id != container.id) {
            self.add(Outage {
                id: container.id.as_str().into(),
                name: container.name.clone(),
                profile: Profile::new(container),
                services: BTreeSet::new(),
                reason: "has stopped",
                since_ms: None,
                is_over: false,
                was_signalled: false,
            });
        }
    }

    pub(super) fn removed(&mut self, id: &str) {
        for one in self.0.iter_mut().filter(|one| *one.id == *id) {
            (one.reason, one.is_over) = ("was removed", true);
        }
    }

    fn add(&mut self, outage: Outage) {
        if self.0.len() == OUTAGES_MAX {
            let over = self.0.iter().rposition(|one| one.is_over);
            self.0.remove(over.unwrap_or(OUTAGES_MAX - 1));
        }
        self.0.push_front(outage);
    }
}
