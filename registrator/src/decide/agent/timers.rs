//! The agent's named timers, ordered by deadline, and what each one starts.
//! Each timer has at most one deadline.

use std::collections::{BTreeMap, BTreeSet};

use super::Agent;
use super::effect::Effect;
use super::input::Now;
use super::inspection::Change;
use super::tracked::Inspection;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// List all containers again.
    List,
    /// Read the lease's keys again.
    Recheck,
    /// Retry this container's failed inspection or write.
    Retry(String),
    /// Evaluate this container again, because a waiting period has ended.
    Reevaluate(String),
    /// Run this instance's health check.
    Probe(String),
    /// Run this container's `HEALTHCHECK`.
    CheckEarly(String),
    /// Inspect this container again to see whether it listens by now.
    Reinspect(String),
    /// This container's stop timeout has expired.
    Drained(String),
    /// This container has run long enough to count as working.
    Settled(String),
    /// Look for listeners on this container's ports.
    CheckPorts(String),
    /// Look again whether this container, which claims a name, listens.
    FindListener(String),
    /// The hold of this name has ended.
    NameHold(String),
    /// The claims to this name may be written again.
    StoreClaims(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    by_name: BTreeMap<Timer, u64>,
    /// The same, by time. Invariant: holds exactly the pairs of `by_name`.
    by_time: BTreeSet<(u64, Timer)>,
}

impl Timers {
    /// Sets or moves the deadline of `timer` to `at_ms`.
    pub(super) fn set(&mut self, timer: Timer, at_ms: u64) {
        self.clear(&timer);
        self.by_time.insert((at_ms, timer.clone()));
        self.by_name.insert(timer, at_ms);
    }

    pub(super) fn clear(&mut self, timer: &Timer) {
        if let Some(at_ms) = self.by_name.remove(timer) {
            self.by_time.remove(&(at_ms, timer.clone()));
        }
    }

    /// The earliest deadline.
    pub(super) fn next(&self) -> Option<u64> {
        self.by_time.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes and returns one timer that is due.
    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<Timer> {
        let (at_ms, _) = self.by_time.first()?;
        if *at_ms > now_ms {
            return None;
        }
        let (_, timer) = self.by_time.pop_first()?;
        self.by_name.remove(&timer);
        Some(timer)
    }
}

impl Agent {
    pub(super) fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while let Some(timer) = self.timers.pop_due(now.mono_ms) {
            match timer {
                Timer::List if self.engine_down.is_none() => {
                    let full = self.listing.is_some_and(|(_, full)| full);
                    self.list(full, effects);
                    self.check_lease(effects);
                }
                Timer::List => {}
                Timer::Recheck => self.reload_due = true,
                Timer::Retry(id) => {
                    if let Some(tracked) = self.containers.get_mut(id.as_str()) {
                        if tracked.inspection == Inspection::Waiting {
                            tracked.inspection = Inspection::Idle;
                            self.queue_inspection(&id, Change::Content);
                        }
                        self.queue_write(&id);
                    }
                }
                Timer::Reevaluate(id) => {
                    self.evaluate(now, &id, effects);
                    if self
                        .containers
                        .get(id.as_str())
                        .is_some_and(|t| t.kept_until_ms.is_none() && !t.is_running())
                    {
                        self.queue_inspection(&id, Change::Content);
                    }
                }
                Timer::Probe(instance) => self.probe(now, &instance, effects),
                Timer::CheckEarly(id) => self.check_early(&id, effects),
                Timer::Reinspect(id) => self.queue_inspection(&id, Change::Content),
                Timer::CheckPorts(id) => self.check_ports(now, id, effects),
                Timer::FindListener(id) => self.find_listener(id, effects),
                Timer::NameHold(service) => drop(self.names.dirty.insert(service)),
                Timer::StoreClaims(service) => self.resume_claims(service),
                Timer::Settled(id) => {
                    if let Some(expectation) = self.expectations.by_id.get_mut(id.as_str()) {
                        expectation.settle();
                    }
                }
                Timer::Drained(id) => {
                    if let Some(tracked) = self.containers.get_mut(id.as_str()) {
                        // The container outlived its stop timeout. It is registered again if it still runs.
                        tracked.last_signal = None;
                        self.queue_inspection(&id, Change::Content);
                    }
                }
            }
        }
    }

    pub(super) fn retry_in(&mut self, now: Now, id: &str, wait_ms: u64) {
        let at_ms = now.mono_ms.saturating_add(wait_ms);
        self.timers.set(Timer::Retry(id.to_owned()), at_ms);
    }
}
