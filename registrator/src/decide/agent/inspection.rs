//! Queues inspections, limits their concurrency and filters their results. A result requested before the process
//! changed is dropped. So is one that shows an ended process as running, unless it keeps repeating. A pause or start
//! from before the request is already part of the result and only triggers another inspection.

use std::sync::Arc;

use super::compact_container::CompactContainer;
use super::compact_evaluation::CompactEvaluation;
use super::effect::{Effect, Level};
use super::input::{Inspected, Now, Token};
use super::timers::Timer;
use super::tracked::{Halted, Inspection, Tracked};
use super::{Agent, millis, note};
use crate::rules::container::Run;

/// 16: an inspection takes the engine about a millisecond of one core; more at once only queue there.
const INSPECTS_MAX: usize = 16;
/// 3: an engine whose clock stepped back may contradict its own events. After three contradicting results, the next one
/// is accepted.
const CONTRADICTIONS_MAX: u8 = 3;

/// The aspect of a container that may have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The process state: results of earlier requests are stale.
    Process,
    /// Anything else.
    Content,
}

impl Agent {
    pub(super) fn on_inspected(
        &mut self,
        now: Now,
        token: Token,
        id: &str,
        result: Inspected,
        effects: &mut Vec<Effect>,
    ) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        let (nanos, stale, repeat) = match tracked.inspection {
            Inspection::InFlight {
                token: pending,
                nanos,
                stale,
                repeat,
            } if pending == token => (nanos, stale, repeat),
            _ => return,
        };
        self.inspections_in_flight -= 1;
        tracked.inspection = Inspection::Idle;
        match result {
            Inspected::Failed(reason) => {
                tracked.inspection = Inspection::Waiting;
                let wait = millis(tracked.backoff.delay());
                if tracked.fault.as_ref() != Some(&reason) {
                    note(
                        effects,
                        Level::Warn,
                        &tracked.name,
                        format!("inspect: {reason}"),
                    );
                    tracked.fault = Some(reason);
                }
                self.retry_in(now, id, wait);
            }
            Inspected::NotFound => {
                tracked.kept_until_ms = None;
                tracked.halted = Some(Halted::Removed);
                tracked.inspected = None;
                self.forget_routes(now, id);
                self.evaluate(now, id, effects);
                self.mark_inspected(id);
            }
            Inspected::Found(_) if stale => self.queue_inspection(id, Change::Content),
            Inspected::Found(mut container) => {
                self.logins.complete(&mut container);
                let contradicts = container.run == Run::Running && tracked.has_ended(&container);
                if contradicts && tracked.contradictions < CONTRADICTIONS_MAX {
                    // The result predates the exit.
                    tracked.contradictions += 1;
                    tracked.inspection = Inspection::Waiting;
                    let wait = millis(tracked.backoff.delay());
                    self.retry_in(now, id, wait);
                    return;
                }
                // An event does not tell death by a signal, such as for lack of memory, from success.
                if let Some(exit) = container.setup.exit.as_ref().filter(|one| one.status != 0) {
                    tracked.runs.fail(exit.at_nanos.unwrap_or(now.wall_nanos));
                }
                tracked.contradictions = 0;
                tracked.backoff.reset();
                tracked.fault = None;
                tracked.halted = None;
                tracked.name.clone_from(&container.name);
                tracked.inspected = Some(CompactContainer::new(&container));
                tracked.inspected_nanos = nanos;
                if let Some(deadline_ms) = tracked.exit_deadline_ms() {
                    self.timers.set(Timer::Drained(id.to_owned()), deadline_ms);
                }
                if container.run == Run::Running {
                    self.reinspect_askers(&container);
                } else {
                    self.hold_routes(now, &container);
                }
                self.evaluate(now, id, effects);
                self.mark_inspected(id);
                if repeat {
                    self.queue_inspection(id, Change::Content);
                }
            }
        }
    }

    pub(super) fn track(&mut self, id: &str) -> &mut Tracked {
        let seed = self.settings.seed;
        let count = self.containers.len() as u64;
        self.containers
            .entry(id.into())
            .or_insert_with_key(|id| Box::new(Tracked::new(id, seed.wrapping_add(count))))
    }

    /// Marks a container dirty.
    pub(super) fn queue_inspection(&mut self, id: &str, change: Change) {
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        match &mut tracked.inspection {
            Inspection::Queued => {}
            Inspection::InFlight { stale, repeat, .. } => {
                *repeat = true;
                *stale |= change == Change::Process;
            }
            Inspection::Idle | Inspection::Waiting => {
                tracked.inspection = Inspection::Queued;
                self.to_inspect.push_back(Arc::clone(&tracked.id));
            }
        }
    }

    pub(super) fn start_inspections(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while self.engine_down.is_none() && self.inspections_in_flight < INSPECTS_MAX {
            let Some(id) = self.to_inspect.pop_front() else {
                return;
            };
            let token = self.token();
            let Some(tracked) = self.containers.get_mut(&id) else {
                continue;
            };
            tracked.inspection = Inspection::InFlight {
                token,
                nanos: now.wall_nanos,
                stale: false,
                repeat: false,
            };
            self.inspections_in_flight += 1;
            self.counts.inspects += 1;
            let id = id.to_string();
            effects.push(Effect::Inspect { token, id });
        }
    }

    /// Marks a container of the first listing as inspected. The agent is in sync after the last one.
    pub(super) fn mark_inspected(&mut self, id: &str) {
        let Some(unseen) = &mut self.uninspected else {
            return;
        };
        unseen.remove(id);
        if unseen.is_empty() && !self.synced {
            self.synced = true;
            // Revisit containers whose network owner was not listed: only now is it certain that the owner is not
            // running.
            let undecided = |id: &&String| {
                let tracked = self.containers.get(id.as_str());
                tracked.is_some_and(|tracked| tracked.evaluation == CompactEvaluation::default())
            };
            let followers: Vec<String> = self
                .network_dependents
                .keys()
                .filter(undecided)
                .cloned()
                .collect();
            for follower in followers {
                self.queue_inspection(&follower, Change::Content);
            }
            self.claim_leftovers();
        }
    }
}
