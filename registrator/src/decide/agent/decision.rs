//! Evaluates a container again after every change. Combines the rules, the health gate, crash-loop damping, a stop in
//! progress and shared networks.

use std::sync::Arc;

use registrator_catalog::record::State;
use registrator_catalog::route::lock::Owners;

use super::Agent;
use super::damping::{Damping, DampingState};
use super::decided::CompactEvaluation;
use super::effect::{Effect, Level};
use super::input::Now;
use super::notes::{log_changes, note};
use super::timers::Timer;
use super::tracked::Halted;
use crate::rules::container::{Container, NetworkMode, Run};
use crate::rules::desired::{Conditions, SkipReason, evaluate_at, labelled_ports};

/// 1 s, during the first minute: most servers listen within a second of their start.
const LISTENER_MS: u64 = 1_000;
const YOUNG_NANOS: i64 = 60_000_000_000;

impl Agent {
    pub(super) fn evaluate_all(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let ids: Vec<Arc<str>> = self.containers.keys().cloned().collect();
        for id in ids {
            self.evaluate(now, &id, effects);
        }
    }

    /// Decides again for the containers whose routes have changed their owner.
    pub(super) fn owners_changed(&mut self, now: Now, owners: Owners, effects: &mut Vec<Effect>) {
        let before = std::mem::replace(&mut self.rules.owners, owners);
        let differs = |(lock, _): (&str, &str)| before.get(lock) != self.rules.owners.get(lock);
        let all = self.containers.iter();
        let affected = all.filter(|(_, tracked)| tracked.decided.claimed_locks().any(differs));
        for id in affected.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.evaluate(now, &id, effects);
        }
    }

    /// Evaluates a container and the containers that share its network.
    pub(super) fn evaluate(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        self.evaluate_one(now, id, effects);
        let checks = self
            .containers
            .get(id)
            .map(|tracked| tracked.decided.checks.clone());
        if self.monitor(now, id, &checks.unwrap_or_default()) {
            // A check took over its result from an earlier agent process.
            self.evaluate_one(now, id, effects);
        }
        let Some(tracked) = self.containers.get(id) else {
            return;
        };
        let followers: Vec<String> = self
            .followers
            .iter()
            .filter(|(follower, owner)| {
                follower.as_str() != id && (tracked.is_called(owner) || owner.as_str() == id)
            })
            .map(|(follower, _)| follower.clone())
            .collect();
        for follower in followers {
            self.evaluate(now, &follower, effects);
        }
    }

    /// Returns the container with the network of `owner`, or unchanged if the owner is not running. Returns `None` if
    /// the owner is unknown and the first sync is incomplete.
    fn attached(&self, seen: &Container, owner: &str) -> Option<Container> {
        let mut all = self.containers.values();
        let owner = all.find(|other| other.runs() && other.is_called(owner));
        let owner = owner.and_then(|owner| owner.seen.as_ref()?.container());
        match owner {
            Some(owner) => Some(seen.on_network_of(&owner, &labelled_ports(seen))),
            None => self.synced.then(|| seen.clone()),
        }
    }

    /// Evaluates one container and queues its writes.
    fn evaluate_one(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        let seen = self.containers.get(id);
        let mut seen = seen.and_then(|tracked| tracked.seen.as_ref()?.container());
        match seen.as_ref().map(|seen| (seen, &seen.network_mode)) {
            Some((own, NetworkMode::Container(owner))) => {
                self.followers.insert(id.to_owned(), owner.clone());
                seen = self.attached(own, owner);
            }
            _ => drop(self.followers.remove(id)),
        }
        let check_results = self.check_results(id);
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        let again = Timer::Reevaluate(id.to_owned());
        if let Some(until_ms) = tracked.kept_until_ms {
            if until_ms > now.mono_ms {
                self.timers.set(again, until_ms);
                return;
            }
            tracked.kept_until_ms = None;
            tracked.halted = Some(Halted::Failed);
        }
        let mut again_ms = None;
        let mut waits = false;
        let decided = match (&seen, tracked.halted) {
            (_, Some(why)) => CompactEvaluation::skipped(&why.to_string()),
            (None, None) => return,
            (Some(_), None) if tracked.leaves_by_ms().is_some_and(|by| by > now.mono_ms) => {
                CompactEvaluation::skipped("it was told to stop")
            }
            (Some(seen), None) => {
                let wall_ms = u64::try_from(now.wall_nanos / 1_000_000).unwrap_or(0);
                let stamp = registrator_catalog::timestamp::format_millis(wall_ms);
                let gate = self.rules.gate.evaluate(seen, now.wall_nanos);
                again_ms = gate.again_ms;
                let conditions = Conditions {
                    state: gate.state,
                    check_results: &check_results,
                    updated_at: &stamp,
                };
                let evaluation = evaluate_at(seen, &self.rules, conditions);
                let standing = match seen.run {
                    Run::Running => tracked.damping.standing(seen, now.wall_nanos),
                    _ => DampingState::Free,
                };
                if standing == DampingState::Freed {
                    let text = "has run long enough, no longer held back".to_owned();
                    note(effects, Level::Info, &tracked.name, text);
                }
                let mut warnings = gate.warnings;
                let mut decided = match (standing, gate.closed) {
                    _ if evaluation.skipped.is_some() => evaluation.into(),
                    (DampingState::Held(left_ms), _) => {
                        again_ms = Some(left_ms);
                        CompactEvaluation::skipped(&Damping::reason())
                    }
                    (_, Some(why)) if gate.state == State::Down => {
                        CompactEvaluation::left_out(SkipReason::Unhealthy(why.to_owned()))
                    }
                    (_, Some(why)) => CompactEvaluation::skipped(why),
                    (_, None) => {
                        waits = evaluation.waits_for_listener();
                        CompactEvaluation::from(evaluation)
                    }
                };
                warnings.extend(decided.warnings);
                decided.warnings = warnings.into();
                decided
            }
        };
        match again_ms {
            Some(wait_ms) => self.timers.set(again, now.mono_ms.saturating_add(wait_ms)),
            None => self.timers.clear(&again),
        }
        let relook = Timer::Reinspect(id.to_owned());
        if waits {
            let young = tracked.seen.as_ref().and_then(|seen| seen.started_nanos);
            let ran_nanos = now.wall_nanos.saturating_sub(young.unwrap_or(0));
            let wait_ms = if ran_nanos < YOUNG_NANOS {
                LISTENER_MS
            } else {
                self.settings.resync_ms
            };
            self.timers.set(relook, now.mono_ms.saturating_add(wait_ms));
        } else {
            self.timers.clear(&relook);
        }
        if tracked.runs() {
            log_changes(&tracked.name, &tracked.decided, &decided, effects);
        }
        let was_invalid = tracked.decided.is_invalid();
        let is_invalid = decided.is_invalid();
        tracked.decided = decided;
        self.claim(id);
        self.queue_write(id);
        if was_invalid && !is_invalid && self.synced {
            // Keys that were kept because they might belong to this container can be cleaned up now.
            self.claim_left_over();
        }
    }
}
