//! Remembers the containers that have ceased to work and how, which the agent would otherwise forget.
//! `calls.rs` reports them. A failed one stays until it works or is removed, so that its alarm lasts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use catalog::agent::{Withheld, line};
use catalog::report::{ENTRIES_MAX, Ending, PAUSED};
use catalog::route::Route;

use super::input::{Action, Event, Now};
use super::profile::Profile;
use super::restarting::{instances, never_seen_running};
use super::tracked::{Halted, Tracked};
use crate::rules::container::{Container, Run};
use crate::rules::desired::Rules;
use crate::rules::routes::Claims;
use crate::rules::setup::Restart;

/// Beyond this many outages, those that are over go, unless their routes may still be held: twice the default hold.
const RECENT_MAX: usize = 32;
const HELD_MS: u64 = 600_000;
/// An engine that shuts down stops its containers as an operator would, and takes up to 15 s for that.
const SHUTDOWN_MS: u64 = 20_000;
const KILL: i32 = 9;
/// The usual statuses after `docker stop`: success, or death by SIGINT, SIGKILL or SIGTERM.
const STOP_STATUSES: [i64; 4] = [0, 130, 137, 143];

/// The newest first, at most [`ENTRIES_MAX`].
#[derive(Debug, Default)]
pub(super) struct Outages(pub(super) VecDeque<Outage>);

#[derive(Debug)]
pub(super) struct Outage {
    pub(super) id: Arc<str>,
    pub(super) name: String,
    pub(super) profile: Profile,
    pub(super) services: BTreeSet<String>,
    routes: Vec<Route>,
    pub(super) reason: String,
    /// `None` in a crash loop.
    pub(super) since_ms: Option<u64>,
    pub(super) ending: Ending,
    /// Whether it is meant to keep running, unlike a build step or a command that was tried by hand.
    is_watched: bool,
    /// Whether its own labels ask for its routes.
    is_site: bool,
    /// What has stopped its last run, if not the process itself.
    stopper: Option<Stopper>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopper {
    Operator,
    Engine,
}

impl Outage {
    /// `known` has the instances of its last evaluation. `None` for a container of no interest.
    fn new(container: &Container, mut known: Vec<Withheld>, rules: &Rules) -> Option<Self> {
        let one_off = container
            .labels
            .get("com.docker.compose.oneoff")
            .map(String::as_str);
        let is_site = Claims::from_container(container, &rules.context).wants_route;
        let is_service = is_site
            || one_off.is_some()
            || container.setup.restart != Restart::Never
            || !container.published.is_empty()
            || container
                .labels
                .keys()
                .any(|name| name.starts_with("muster."))
            || known.iter().any(|one| !one.routes.is_empty());
        let is_watched =
            is_service && one_off != Some("True") && rules.admission.admits(container, &rules.node);
        if is_watched && known.is_empty() {
            known = never_seen_running(container, rules);
        }
        (is_watched || !known.is_empty() || container.setup.link.is_some()).then(|| Self {
            id: container.id.as_str().into(),
            name: container.name.clone(),
            profile: Profile::new(container),
            services: known.iter().map(|one| one.service.clone()).collect(),
            routes: known
                .into_iter()
                .filter(|_| is_watched)
                .flat_map(|one| one.routes)
                .collect(),
            reason: String::new(),
            since_ms: None,
            ending: Ending::Unknown,
            is_watched,
            is_site,
            stopper: None,
        })
    }

    /// A site must not end, but a job may have got a route only because its image has a port.
    pub(super) fn routes(&self) -> &[Route] {
        match self.ending == Ending::Finished && !self.is_site {
            true => &[],
            false => &self.routes,
        }
    }

    /// Whether it was removed, or has done its job.
    pub(super) fn is_over(&self) -> bool {
        self.ending == Ending::Removed
            || (self.ending == Ending::Finished && !self.is_site && self.profile.link().is_none())
    }

    fn set(&mut self, ending: Ending, reason: &str) {
        self.reason = line(reason);
        self.ending = match ending {
            Ending::Failed if !self.is_watched => Ending::Unknown,
            other => other,
        };
    }

    fn stop(&mut self, stopper: Stopper) {
        self.stopper = Some(stopper);
        match stopper {
            Stopper::Operator => self.set(Ending::Stopped, "has stopped"),
            Stopper::Engine => self.set(Ending::Failed, "has stopped with its engine"),
        }
    }

    /// Judges a container that has exited and is not restarted.
    fn exit(&mut self, container: &Container, was_killed: bool) {
        let exit = container.setup.exit.clone().unwrap_or_default();
        match (exit.fault, self.stopper, exit.status) {
            (Some(fault), ..) => self.set(Ending::Failed, &format!("has stopped: {fault}")),
            (_, Some(stopper), _) => self.stop(stopper),
            // The engine would have restarted it after any other end.
            _ if container.setup.restart == Restart::Always
                && !was_killed
                && self.ending != Ending::Failed =>
            {
                self.set(Ending::Stopped, "has stopped");
            }
            (.., 0) => self.set(Ending::Finished, "has stopped with status 0"),
            (.., status) => self.set(Ending::Failed, &format!("has stopped with status {status}")),
        }
    }
}

impl Outages {
    /// Call this before a container gets its new evaluation.
    pub(super) fn follow(
        &mut self,
        now: Now,
        tracked: &Tracked,
        container: Option<&Container>,
        rules: &Rules,
    ) {
        let Some(container) = container else {
            return self.removed(now, &tracked.id);
        };
        let at = self.0.iter().position(|one| one.id == tracked.id);
        let is_looping = tracked.runs.loop_ms(now.wall_nanos).is_some();
        let signal = tracked.exit_deadline_ms().and(tracked.last_signal);
        let signal = signal
            .filter(|one| one.time_nanos > tracked.runs.started_nanos)
            .map(|one| one.signal);
        if tracked.is_running() && signal.is_none() && !is_looping {
            return drop(at.and_then(|at| self.0.remove(at)));
        }
        if at.is_none() {
            let Some(new) = Outage::new(container, instances(&tracked.evaluation), rules) else {
                return;
            };
            self.make_room(now);
            self.0.push_front(new);
        }
        let one = &mut self.0[at.unwrap_or(0)];
        if tracked.runs.was_stopped
            || signal.is_some_and(|one| one != KILL || container.stop_signal == KILL)
        {
            one.stopper.get_or_insert(Stopper::Operator);
        }
        one.since_ms = one.since_ms.or(millis(now.wall_nanos));
        match (container.run, tracked.halted) {
            (Run::Stopped, _) => one.exit(container, signal == Some(KILL)),
            (Run::Restarting, _) if !is_looping => {
                let has_failed = container
                    .setup
                    .exit
                    .as_ref()
                    .is_some_and(|exit| exit.status != 0);
                one.set(
                    if has_failed {
                        Ending::Failed
                    } else {
                        Ending::Finished
                    },
                    "has exited and waits for its restart",
                );
            }
            (Run::Paused, _) | (_, Some(Halted::Paused)) => one.set(Ending::Stopped, PAUSED),
            _ if is_looping && signal.is_none() => {
                one.since_ms = None;
                one.set(Ending::Failed, "keeps crashing");
            }
            // The next inspection has its status.
            (_, Some(_)) => one.set(Ending::Stopped, "has stopped"),
            (_, None) => one.set(Ending::Stopped, "is stopping"),
        }
    }

    /// Takes a container whose end this agent has not seen. If no earlier agent has `seen` it either, its status decides.
    pub(super) fn add_stopped(
        &mut self,
        now: Now,
        container: &Container,
        seen: Option<Ending>,
        rules: &Rules,
    ) {
        let is_new =
            container.run == Run::Stopped && self.0.iter().all(|one| *one.id != container.id);
        let Some(mut one) = Outage::new(container, Vec::new(), rules).filter(|_| is_new) else {
            return;
        };
        let exit = container.setup.exit.clone().unwrap_or_default();
        one.ending = seen.unwrap_or_default();
        one.stopper = match seen {
            Some(Ending::Failed) if exit.status == 0 => Some(Stopper::Engine),
            None if STOP_STATUSES.contains(&exit.status) => Some(Stopper::Operator),
            _ => None,
        };
        one.since_ms = exit.at_nanos.and_then(millis);
        one.exit(container, false);
        if one.ending == Ending::Failed || one.is_site || one.profile.link().is_some() {
            let at = self
                .0
                .iter()
                .position(|other| other.since_ms < one.since_ms);
            self.0.insert(at.unwrap_or(self.0.len()), one);
            self.make_room(now);
        }
    }

    /// Takes an event that is not a replay. The agent may have forgotten its container already.
    pub(super) fn notice(&mut self, event: &Event) {
        for one in self
            .0
            .iter_mut()
            .filter(|one| *one.id == event.id && one.ending != Ending::Removed)
        {
            match event.action {
                Action::Start => one.stopper = None,
                Action::Stop => one.stop(Stopper::Operator),
                _ => {}
            }
        }
    }

    /// The containers that were stopped just before must come back with the engine.
    pub(super) fn engine_ended(&mut self, now: Now) {
        let began_ms = millis(now.wall_nanos).map(|ms| ms.saturating_sub(SHUTDOWN_MS));
        for one in &mut self.0 {
            if one.ending == Ending::Stopped && one.stopper.is_some() && one.since_ms >= began_ms {
                one.stop(Stopper::Engine);
            }
        }
    }

    pub(super) fn removed(&mut self, now: Now, id: &str) {
        if let Some(one) = self.0.iter_mut().find(|one| *one.id == *id) {
            one.set(Ending::Removed, "was removed");
            one.since_ms = one.since_ms.or(millis(now.wall_nanos));
        }
    }

    /// A full list loses the oldest of its most harmless entries.
    fn make_room(&mut self, now: Now) {
        let (mut count, held_ms) = (
            0,
            millis(now.wall_nanos).map(|ms| ms.saturating_sub(HELD_MS)),
        );
        self.0.retain(|one| {
            count += 1;
            count < RECENT_MAX
                || !one.is_over()
                || (!one.routes().is_empty() && one.since_ms >= held_ms)
        });
        let rank = |at: &usize| (self.0[*at].is_over(), self.0[*at].ending);
        if self.0.len() >= ENTRIES_MAX
            && let Some(at) = (0..self.0.len()).max_by_key(rank)
        {
            self.0.remove(at);
        }
    }
}

fn millis(nanos: i64) -> Option<u64> {
    u64::try_from(nanos / 1_000_000).ok()
}

#[cfg(test)]
#[path = "outages_tests.rs"]
mod tests;
