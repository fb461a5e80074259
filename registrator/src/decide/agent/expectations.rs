//! The agent's [`Expectation`] of each container, running or not. A new container inherits the expectations of the containers
//! that it replaces, and a new agent continues with the list that the previous agent has saved. `calls.rs` reports the containers
//! that do not work.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::expected::Expected;
use catalog::record::State;
use catalog::report::{ContainerState, ENTRIES_MAX, Ending};

use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
use super::expectation::{Expectation, Kind, Stop, millis};
use super::input::{Action, Event, Now, Recalled};
use super::profile::Profile;
use super::restarting::{instances, never_seen_running};
use super::tracked::{Halted, Tracked};
use crate::rules::container::{Container, Health, Run};
use crate::rules::desired::Rules;
use crate::rules::setup::Restart;
use crate::rules::signal;

/// If more containers than this are down, the agent forgets the oldest removed containers and finished jobs. A container whose
/// routes may still be held is kept.
const RECENT_MAX: usize = 32;
/// How long after a container went down its routes may still be held (reserved). This is twice the default hold of a route.
const HELD_MS: u64 = 600_000;
/// A new container counts as the replacement of a container that an operator stopped at most this long ago.
const REPLACEMENT_MS: u64 = 300_000;

/// The expectations by container id. At most [`ENTRIES_MAX`] of the containers are down.
#[derive(Debug, Default)]
pub(super) struct Expectations {
    pub(super) by_id: BTreeMap<Arc<str>, Box<Expectation>>,
    is_recalled: bool,
}

impl Expectations {
    /// Creates or updates the expectation of an inspected container. `next` is the container's new evaluation.
    pub(super) fn follow(
        &mut self,
        now: Now,
        tracked: &Tracked,
        (container, next): (&Container, &CompactEvaluation),
        rules: &Rules,
    ) {
        if !self.by_id.contains_key(&tracked.id) {
            let mut new = Expectation::new(container, rules);
            let mut known = instances(next);
            if known.is_empty() && new.kind != Kind::Unwatched && !tracked.is_running() {
                known = never_seen_running(container, rules);
            }
            new.set_instances(&container.name, known);
            new.was_seen_exiting = !tracked.is_running();
            self.take_over(now, &mut new);
            self.by_id.insert(Arc::clone(&tracked.id), Box::new(new));
        } else if let Some(known) = self.by_id.get_mut(&tracked.id) {
            known.set_instances(&container.name, instances(next));
        }
        let Some(own) = self.by_id.get_mut(&tracked.id) else {
            return;
        };
        let has_run = container.run != Run::Stopped || tracked.runs.started_nanos > 0;
        // A running site whose process is not visible counts as having worked, because the agent cannot check the ports.
        own.has_worked |= (container.setup.restart != Restart::Never && has_run)
            || (own.saved.is_site && tracked.is_running() && container.process.is_none());
        if !own.saved.was_healthy && tracked.is_running() && is_healthy(container, next) {
            own.has_worked = true;
            own.update(|saved| saved.was_healthy = true);
        }
        own.follow_drains(rules);
        follow_run(own, now, tracked, container);
        if let Some(down) = &mut own.down {
            down.profile = Some(Box::new(Profile::new(container)));
            self.make_room(now);
        }
    }

    /// Lets the `new` container inherit the expectation of each container that is down and has the same service or the same routes.
    fn take_over(&mut self, now: Now, new: &mut Expectation) {
        let recent_ms = millis(now.wall_nanos).map(|ms| ms.saturating_sub(REPLACEMENT_MS));
        let others = self.by_id.values_mut();
        for old in others.filter(|_| new.kind != Kind::Unwatched) {
            let Some(down) = &old.down else { continue };
            let was_replaced = old.has_worked && !down.is_finished && down.since_ms >= recent_ms;
            let is_inherited = was_replaced || old.is_expected();
            let was_healthy = old.saved.was_healthy;
            if old.yield_to(&new.saved) && is_inherited {
                new.has_worked = true;
                Arc::make_mut(&mut new.saved).was_healthy |= was_healthy;
            }
        }
    }

    /// Adds a container that does not run, and that no event has named. Such a container is expected to work only if it replaces
    /// a removed container.
    pub(super) fn add_stopped(&mut self, now: Now, container: &Container, rules: &Rules) {
        if container.run != Run::Stopped || self.by_id.contains_key(container.id.as_str()) {
            return;
        }
        let mut new = stopped(now, Expectation::new(container, rules), container, rules);
        let is_related = |other: &&Expectation| {
            let has_route = |route| other.saved.is_site && other.saved.has_route(route);
            other.saved.is_same_service(&new.saved) || new.saved.routes.iter().any(has_route)
        };
        if self
            .by_id
            .values()
            .map(Box::as_ref)
            .filter(is_related)
            .all(Expectation::is_gone)
        {
            self.take_over(now, &mut new);
        }
        if new.is_expected()
            || new.is_link()
            || (new.saved.is_site && container.setup.exit.is_some())
        {
            self.by_id
                .insert(container.id.as_str().into(), Box::new(new));
            self.make_room(now);
        }
    }

    /// Restores the expectations that the previous agent has saved. Call this once the running containers are known.
    pub(super) fn recall(&mut self, now: Now, recalled: Recalled, rules: &Rules) {
        let mut current = std::mem::take(&mut self.by_id);
        for saved in recalled.expected {
            let id: Arc<str> = saved.id.as_str().into();
            if let Some(mut known) = current.remove(&id) {
                known.has_worked = true;
                known.update(|own| {
                    own.was_healthy |= saved.was_healthy;
                    own.ports.extend(saved.ports);
                });
                self.by_id.insert(id, known);
                continue;
            }
            let found = recalled
                .stopped
                .iter()
                .find(|container| container.id == saved.id);
            let mut own = found.map_or_else(Expectation::default, |container| {
                Expectation::new(container, rules)
            });
            own.has_worked = true;
            // The list that version 0.5 saved has only ids.
            if !saved.name.is_empty() {
                own.saved = Arc::new(saved);
            }
            if recalled.has_rebooted && own.saved.end.is_none() {
                own.set_end("has not come back after a reboot");
            }
            for event in recalled.events.iter().filter(|event| *event.id == *id) {
                own.notice(now, event);
            }
            // The engine that sent these events is still running, so a stop among the events was not a shutdown.
            own.stop = own.stop.map(|_| Stop::ByOperator);
            if let Some(container) = found {
                own = stopped(now, own, container, rules);
            } else {
                own.removed(now);
                if let Some(end) = own.saved.end.clone() {
                    own.set_end(&end);
                }
            }
            own.follow_drains(rules);
            self.by_id.insert(id, Box::new(own));
        }
        for (id, mut new) in current {
            self.take_over(now, &mut new);
            self.by_id.insert(id, new);
        }
        for container in &recalled.stopped {
            self.add_stopped(now, container, rules);
        }
        self.make_room(now);
        self.is_recalled = true;
    }

    /// Applies an event to the expectation of the event's container. The agent may have forgotten that container already.
    pub(super) fn notice(&mut self, now: Now, event: &Event, rules: &Rules) {
        if event.action == Action::Destroy {
            self.removed(now, &event.id, rules);
        } else if let Some(own) = self.by_id.get_mut(event.id.as_str()) {
            own.notice(now, event);
        }
    }

    pub(super) fn removed(&mut self, now: Now, id: &str, rules: &Rules) {
        let Some((id, mut own)) = self.by_id.remove_entry(id) else {
            return;
        };
        own.removed(now);
        own.follow_drains(rules);
        // A removed container cannot be started again, so a running replica takes over the expectation.
        if own.ending() == Some(Ending::Failed) {
            let others = self.by_id.values_mut();
            for other in
                others.filter(|other| other.down.is_none() && other.kind != Kind::Unwatched)
            {
                other.has_worked |= own.yield_to(&other.saved);
            }
        }
        self.by_id.insert(id, own);
        self.make_room(now);
    }

    /// Confirms the stops that were seen before the connection attempt at `attempt_nanos`. The engine has accepted that
    /// connection, so these stops came from an operator and not from a shutdown.
    pub(super) fn engine_accepted(&mut self, attempt_nanos: i64) {
        for own in self.by_id.values_mut() {
            if matches!(own.stop, Some(Stop::Unconfirmed { at_nanos }) if at_nanos <= attempt_nanos)
            {
                own.stop = Some(Stop::ByOperator);
            }
        }
    }

    /// Treats all unconfirmed stops as part of the engine's shutdown. These containers are expected to run again when the engine
    /// is back.
    pub(super) fn engine_ended(&mut self) {
        for own in self
            .by_id
            .values_mut()
            .filter(|own| own.is_stop_unconfirmed())
        {
            (own.stop, own.was_seen_exiting) = (None, false);
            own.set_end("has stopped with its engine");
        }
    }

    pub(super) fn follow_drains(&mut self, rules: &Rules) {
        self.by_id
            .values_mut()
            .for_each(|own| own.follow_drains(rules));
    }

    /// The containers that are down. Failed containers come first, and each group begins with the container that went down last.
    pub(super) fn down(&self) -> Vec<&Expectation> {
        let mut all: Vec<_> = self
            .by_id
            .values()
            .map(Box::as_ref)
            .filter(|own| own.down.is_some())
            .collect();
        all.sort_by_key(|own| {
            let since_ms = own.down.as_ref().and_then(|down| down.since_ms);
            (
                own.ending() != Some(Ending::Failed),
                Reverse(since_ms.unwrap_or(u64::MAX)),
            )
        });
        all
    }

    /// The expectations to save for the next agent. `None` until this agent has read the list that the previous agent saved.
    pub(super) fn to_save(&self) -> Option<Vec<Arc<Expected>>> {
        let expected = self.by_id.values().filter(|own| own.is_expected());
        let saved = expected.map(|own| match &own.down {
            // Save the reason too, because the engine may forget how the container ended.
            Some(down)
                if own.stop.is_none()
                    && matches!(down.state, ContainerState::Exited | ContainerState::Gone) =>
            {
                Arc::new(Expected {
                    end: Some(down.reason.clone()),
                    ..Expected::clone(&own.saved)
                })
            }
            _ => Arc::clone(&own.saved),
        });
        self.is_recalled.then(|| saved.collect())
    }

    /// Limits the number of remembered containers that are down. Removed containers and finished jobs are forgotten first,
    /// beginning with the oldest.
    fn make_room(&mut self, now: Now) {
        let held_ms = millis(now.wall_nanos).map(|ms| ms.saturating_sub(HELD_MS));
        let mut down = self.down();
        down.sort_by_key(|own| own.is_over());
        let is_surplus = |(at, own): &(usize, &Expectation)| {
            let since_ms = own.down.as_ref().and_then(|down| down.since_ms);
            let is_held = !own.saved.routes.is_empty() && since_ms >= held_ms;
            *at >= ENTRIES_MAX
                || (*at >= RECENT_MAX && own.is_over() && !is_held && !own.is_expected())
                || (own.kind == Kind::Unwatched
                    && own.saved.services.is_empty()
                    && own.is_gone()
                    && !own.is_link())
        };
        let surplus = down.into_iter().enumerate().filter(is_surplus);
        let surplus: Vec<String> = surplus.map(|(_, own)| own.saved.id.clone()).collect();
        for id in surplus {
            self.by_id.remove(id.as_str());
        }
    }
}

impl Expectation {
    pub(super) fn is_stop_unconfirmed(&self) -> bool {
        matches!(self.stop, Some(Stop::Unconfirmed { .. }))
    }
}

fn is_healthy(container: &Container, evaluation: &CompactEvaluation) -> bool {
    let mut outcomes = evaluation.verdicts.iter().map(|verdict| &verdict.outcome);
    let is_up = |outcome: &_| matches!(outcome, CompactOutcome::Registered(record) if record.state == State::Up);
    container.health == Some(Health::Healthy)
        || (!evaluation.checks.is_empty() && outcomes.any(is_up))
}

/// Sets whether the container is down, and why.
fn follow_run(own: &mut Expectation, now: Now, tracked: &Tracked, container: &Container) {
    let is_looping = tracked.runs.loop_ms(now.wall_nanos).is_some();
    let signal = tracked.exit_deadline_ms().and(tracked.last_signal);
    let signal = signal.filter(|signal| signal.time_nanos > tracked.runs.started_nanos);
    if tracked.is_running() && signal.is_none() {
        // The container may have survived a stop signal.
        (own.stop, own.down) = (None, None);
        if own.saved.end.is_some() {
            own.update(|saved| saved.end = None);
        }
        if is_looping {
            own.set_down(now, ContainerState::Running, "keeps crashing")
                .since_ms = None;
        }
        return;
    }
    let is_stop_signal = |signal| signal != signal::KILL || container.stop_signal == signal::KILL;
    // After the engine's shutdown, a stop or a signal is left over from that shutdown, and is not an operator's request.
    if own.saved.end.is_none()
        && (tracked.runs.was_stopped || signal.is_some_and(|sent| is_stop_signal(sent.signal)))
    {
        own.request_stop(now);
    }
    let exit = container.setup.exit.as_ref();
    match (container.run, tracked.halted) {
        (Run::Stopped, _) => own.exited(now, exit),
        (Run::Restarting, _) if is_looping => {
            own.set_down(now, ContainerState::Running, "keeps crashing")
                .since_ms = None;
        }
        (Run::Restarting, _) => {
            // A job can use its restart policy as a timer.
            let is_finished = !own.saved.is_site && exit.is_none_or(|exit| exit.status == 0);
            let reason = "has exited and waits for its restart";
            own.set_down(now, ContainerState::Running, reason)
                .is_finished = is_finished;
        }
        (Run::Paused, _) | (_, Some(Halted::Paused)) => {
            own.set_down(now, ContainerState::Paused, "is paused");
        }
        // Keep the reason that the exit event has set, because that reason includes the exit status.
        (_, Some(_))
            if own
                .down
                .as_ref()
                .is_some_and(|down| !down.reason.is_empty())
                && own.stop.is_none() => {}
        (_, Some(_)) => drop(own.set_down(now, ContainerState::Exited, "has stopped")),
        (_, None) => drop(own.set_down(now, ContainerState::Exited, "is stopping")),
    }
}

/// Completes the expectation of a container that this agent has not seen running.
fn stopped(now: Now, mut own: Expectation, container: &Container, rules: &Rules) -> Expectation {
    let is_unknown = own.kind != Kind::Unwatched && own.saved.services.is_empty();
    let instances = is_unknown.then(|| never_seen_running(container, rules));
    own.set_instances(&container.name, instances.unwrap_or_default());
    let exit = container.setup.exit.as_ref();
    own.exited(now, exit);
    if let Some(down) = &mut own.down {
        down.profile = Some(Box::new(Profile::new(container)));
        down.since_ms = exit
            .and_then(|exit| millis(exit.at_nanos?))
            .or(down.since_ms);
    }
    own
}

#[cfg(test)]
#[path = "expectations_tests.rs"]
mod tests;
