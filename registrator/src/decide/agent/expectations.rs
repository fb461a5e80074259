//! The agent's [`Expectation`] of each container, running or not. A new container inherits the expectations of the containers
//! that it replaces, and a new agent continues with the list that the previous agent has saved. `calls.rs` reports the containers
//! that do not work.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use catalog::expected::Expected;
use catalog::record::State;
use catalog::report::{ContainerState, ENTRIES_MAX, Ending};

use super::compact_evaluation::{CompactEvaluation, CompactOutcome};
use super::evidence::Fact;
use super::expectation::{Expectation, Kind, millis, stopped_with};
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
/// An attach event precedes the start of its container. The agent remembers this many, and forgets the oldest.
const ATTACHED_MAX: usize = 256;
/// A prune names no container. Its event follows the last removal within microseconds, and that of another `docker` command only
/// after several milliseconds.
const PRUNE_DELAY_NANOS: i64 = 3_000_000;
/// The longest pause between two removals of one prune. Also, `docker rm --force` removes a container within this time of its end.
const PRUNE_PAUSE_MS: u64 = 1000;
/// A removal at most this long before the end of a prune can be part of that prune.
const PRUNE_NANOS_MAX: i64 = 60_000_000_000;

/// The expectations by container id. At most [`ENTRIES_MAX`] of the containers are down.
#[derive(Debug, Default)]
pub(super) struct Expectations {
    pub(super) by_id: BTreeMap<Arc<str>, Box<Expectation>>,
    is_recalled: bool,
    /// The ids of the latest attach events that no run has been matched with, the oldest first.
    attached: VecDeque<String>,
    /// The engine's times of the latest series of removals that may be one prune.
    removals: Option<RangeInclusive<i64>>,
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
        let (started_nanos, attached) = (tracked.runs.started_nanos, &mut self.attached);
        let is_attached = || {
            let count = attached.len();
            attached.retain(|id| **id != *tracked.id);
            attached.len() < count
        };
        if let Some(known) = self.by_id.get_mut(&tracked.id) {
            known.follow_terminal(started_nanos, is_attached);
            known.set_instances(&container.name, instances(next));
        } else {
            let mut new = Expectation::new(container, rules);
            new.follow_terminal(started_nanos, is_attached);
            let mut known = instances(next);
            if known.is_empty() && new.kind != Kind::Unwatched && !tracked.is_running() {
                known = never_seen_running(container, rules);
            }
            new.set_instances(&container.name, known);
            if !tracked.is_running() {
                new.evidence.record(Fact::Exited);
            }
            self.take_over(now, &mut new);
            self.by_id.insert(Arc::clone(&tracked.id), Box::new(new));
        }
        let Some(own) = self.by_id.get_mut(&tracked.id) else {
            return;
        };
        let has_run = container.run != Run::Stopped || started_nanos > 0;
        // A running site whose process is not visible counts as having worked, because the agent cannot check the ports.
        if (container.setup.restart != Restart::Never && has_run)
            || (own.saved.is_site && tracked.is_running() && container.process.is_none())
        {
            own.evidence.record(Fact::Worked);
        }
        if !own.saved.was_healthy && tracked.is_running() && is_healthy(container, next) {
            own.evidence.record(Fact::Worked);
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
            let was_replaced =
                old.evidence.has_worked() && !down.is_finished && down.since_ms >= recent_ms;
            let is_inherited = was_replaced || old.is_expected();
            let was_healthy = old.saved.was_healthy;
            if old.yield_to(&new.saved) && is_inherited {
                new.evidence.record(Fact::Worked);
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
                known.evidence.record(Fact::Worked);
                // The previous agent has watched the container, so no terminal was attached.
                if known.terminal.is_some() && known.kind == Kind::Unwatched {
                    known.set_attached(false);
                    known.update(|own| own.routes.clone_from(&saved.routes));
                }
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
            // A container that the engine removes on exit has no restart policy.
            let may_be_job = found.is_none() && saved.is_auto_removed && !saved.is_site;
            if may_be_job {
                own.kind = Kind::ServiceOrJob;
            }
            // Version 0.6 has kept each successful job with a published port in its list.
            if may_be_job && saved.end == Some(stopped_with(0)) {
                own.notice_exit(Some(0));
            }
            own.set_attached(false);
            own.evidence.record(Fact::Worked);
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
            if own.evidence.is_stopped() {
                own.evidence.record(Fact::StoppedByOperator);
            }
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
        match (event.action, self.by_id.get_mut(event.id.as_str())) {
            (Action::Destroy, _) => self.notice_removal(now, event, rules),
            (Action::Prune, _) => self.pruned(event.time_nanos),
            (Action::Attach, own) => {
                if let Some(running) = own.filter(|own| own.down.is_none()) {
                    running.set_attached(true);
                }
                if self.attached.len() == ATTACHED_MAX {
                    self.attached.pop_front();
                }
                self.attached.push_back(event.id.clone());
            }
            (_, Some(own)) => own.notice(now, event),
            (_, None) => {}
        }
    }

    /// Removes the container's expectation, and remembers what a prune event would need to bring it back.
    fn notice_removal(&mut self, now: Now, event: &Event, rules: &Rules) {
        let at_nanos = event.time_nanos;
        let is_continued = |series: &RangeInclusive<i64>| {
            millis(at_nanos.saturating_sub(*series.end())).is_some_and(|ms| ms <= PRUNE_PAUSE_MS)
        };
        let series = self.removals.take().filter(is_continued);
        self.removals = Some(series.map_or(at_nanos, |series| *series.start())..=at_nanos);
        let earlier_ms = millis(now.wall_nanos).map(|ms| ms.saturating_sub(PRUNE_PAUSE_MS));
        if let Some(own) = self.by_id.get_mut(event.id.as_str())
            && own.ending() == Some(Ending::Failed)
            && own.kind != Kind::Exposed
            && let Some(down) = &mut own.down
            && down.state == ContainerState::Exited
            && down.since_ms <= earlier_ms
        {
            down.dismissed_nanos = Some(at_nanos);
        }
        self.removed(now, &event.id, rules);
    }

    /// A prune removes failed containers without naming them, so it dismisses no warning. Like `--rm`, it counts as automatic.
    fn pruned(&mut self, at_nanos: i64) {
        let is_just_over = |series: &RangeInclusive<i64>| {
            (0..=PRUNE_DELAY_NANOS).contains(&at_nanos.saturating_sub(*series.end()))
        };
        let Some(series) = self.removals.take().filter(is_just_over) else {
            return;
        };
        let first_nanos = at_nanos
            .saturating_sub(PRUNE_NANOS_MAX)
            .max(*series.start());
        let pruned = self.by_id.iter().filter(|(_, own)| {
            let dismissed_nanos = own.down.as_ref().and_then(|down| down.dismissed_nanos);
            dismissed_nanos >= Some(first_nanos)
        });
        for id in pruned.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            if let Some(mut own) = self.by_id.remove(&id) {
                own.update(|saved| saved.is_auto_removed = true);
                self.yield_to_replicas(&mut own);
                self.by_id.insert(id, own);
            }
        }
    }

    pub(super) fn removed(&mut self, now: Now, id: &str, rules: &Rules) {
        let Some((id, mut own)) = self.by_id.remove_entry(id) else {
            return;
        };
        own.removed(now);
        own.follow_drains(rules);
        self.yield_to_replicas(&mut own);
        self.by_id.insert(id, own);
        self.make_room(now);
    }

    /// A removed container cannot be started again, so a running replica takes over the expectation.
    fn yield_to_replicas(&mut self, removed: &mut Expectation) {
        if removed.ending() != Some(Ending::Failed) {
            return;
        }
        let others = self.by_id.values_mut();
        for other in others.filter(|other| other.down.is_none() && other.kind != Kind::Unwatched) {
            if removed.yield_to(&other.saved) {
                other.evidence.record(Fact::Worked);
            }
        }
    }

    /// Confirms the stops that were seen before the connection attempt at `attempt_nanos`. The engine has accepted that
    /// connection, so these stops came from an operator and not from a shutdown.
    pub(super) fn engine_accepted(&mut self, attempt_nanos: i64) {
        for own in self.by_id.values_mut() {
            let stop_nanos = own.evidence.unconfirmed_stop_nanos();
            if stop_nanos.is_some_and(|at_nanos| at_nanos <= attempt_nanos) {
                own.evidence.record(Fact::StoppedByOperator);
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
            own.evidence.record(Fact::StoppedWithEngine);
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
                if !own.evidence.is_stopped()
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
            let dismissed_nanos = own.down.as_ref().and_then(|down| down.dismissed_nanos);
            let may_be_pruned =
                dismissed_nanos >= Some(now.wall_nanos.saturating_sub(PRUNE_NANOS_MAX));
            let is_needed = is_held || may_be_pruned || own.is_expected();
            *at >= ENTRIES_MAX
                || (*at >= RECENT_MAX && own.is_over() && !is_needed)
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
        self.evidence.unconfirmed_stop_nanos().is_some()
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
        own.evidence.record(Fact::StopRefuted);
        own.down = None;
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
                && !own.evidence.is_stopped() => {}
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
