//! Evaluates a container again after every change. Combines the rules, the health gate, crash-loop damping, a stop in
//! progress and shared networks.

use std::sync::Arc;

use catalog::record::State;
use catalog::route::lock::Owners;

use super::Agent;
use super::compact_evaluation::CompactEvaluation;
use super::damping::{Damping, DampingState};
use super::definitions::evaluate_in_doubt;
use super::effect::{Effect, Level};
use super::input::Now;
use super::notes::{log_changes, note};
use super::restarting;
use super::timers::Timer;
use super::tracked::Halted;
use crate::rules::container::{Container, NetworkMode, Run};
use crate::rules::desired::{Conditions, Outcome, SkipReason, labelled_ports};

/// 1 s, during the first minute: most servers listen within a second of their start.
const LISTENER_POLL_MS: u64 = 1_000;
const STARTUP_NANOS: i64 = 60_000_000_000;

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
        self.ledger.owners_changed(&before, &self.rules.owners);
        let differs = |lock: &str| before.get(lock) != self.rules.owners.get(lock);
        let all = self.containers.iter();
        let affected = all.filter(|(_, tracked)| tracked.evaluation.claimed_locks().any(differs));
        for id in affected.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.evaluate(now, &id, effects);
        }
    }

    /// Evaluates a container and the containers that share its network.
    pub(super) fn evaluate(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        self.evaluate_one(now, id, effects);
        if self.adopt_early_pass(id) {
            self.evaluate_one(now, id, effects);
        }
        let checks = self
            .containers
            .get(id)
            .map(|tracked| tracked.evaluation.checks.clone());
        if self.monitor(now, id, &checks.unwrap_or_default()) {
            // A check took over its result from an earlier agent process.
            self.evaluate_one(now, id, effects);
        }
        if self.adopt_serving_copy(id) {
            self.evaluate_one(now, id, effects);
        }
        let Some(tracked) = self.containers.get(id) else {
            return;
        };
        let followers: Vec<String> = self
            .network_dependents
            .iter()
            .filter(|(follower, owner)| {
                follower.as_str() != id && (tracked.matches_name(owner) || owner.as_str() == id)
            })
            .map(|(follower, _)| follower.clone())
            .collect();
        for follower in followers {
            self.evaluate(now, &follower, effects);
        }
    }

    /// Returns the container with the network of `owner`, or unchanged if the owner is not running. Returns `None` if
    /// the owner is unknown and the first sync is incomplete.
    fn with_shared_network(&self, inspected: &Container, owner: &str) -> Option<Container> {
        let mut all = self.containers.values();
        let owner = all.find(|other| other.is_running() && other.matches_name(owner));
        let owner = owner.and_then(|owner| owner.inspected.as_ref()?.container());
        match owner {
            Some(owner) => Some(inspected.on_network_of(&owner, &labelled_ports(inspected))),
            None => self.synced.then(|| inspected.clone()),
        }
    }

    /// Evaluates one container and queues its writes.
    fn evaluate_one(&mut self, now: Now, id: &str, effects: &mut Vec<Effect>) {
        let inspected = self.containers.get(id);
        let mut inspected = inspected.and_then(|tracked| tracked.inspected.as_ref()?.container());
        self.share_definitions(id, inspected.as_ref());
        match inspected
            .as_ref()
            .map(|inspected| (inspected, &inspected.network_mode))
        {
            Some((own, NetworkMode::Container(owner))) => {
                self.network_dependents.insert(id.to_owned(), owner.clone());
                inspected = self.with_shared_network(own, owner);
            }
            _ => drop(self.network_dependents.remove(id)),
        }
        let check_results = self.check_results(id);
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        tracked.apply_early_check(inspected.as_mut());
        let reevaluate = Timer::Reevaluate(id.to_owned());
        if let Some(until_ms) = tracked.kept_until_ms {
            if until_ms > now.mono_ms {
                self.timers.set(reevaluate, until_ms);
                return;
            }
            tracked.kept_until_ms = None;
            tracked.halted = Some(Halted::Failed);
        }
        let mut again_ms = None;
        let mut waits = false;
        let compact = match (&inspected, tracked.halted) {
            (_, Some(reason)) => CompactEvaluation::skipped(&reason.to_string()),
            (None, None) => return,
            (Some(_), None)
                if tracked
                    .exit_deadline_ms()
                    .is_some_and(|deadline| deadline > now.mono_ms) =>
            {
                CompactEvaluation::skipped("it was told to stop")
            }
            (Some(inspected), None) => {
                let wall_ms = u64::try_from(now.wall_nanos / 1_000_000).unwrap_or(0);
                let stamp = catalog::timestamp::format_millis(wall_ms);
                let mut gate = self
                    .rules
                    .gate
                    .evaluate(inspected, now.wall_nanos)
                    .during_update(inspected, &self.rules.node, &self.rules.overrides);
                again_ms = gate.reevaluate_ms;
                let conditions = Conditions {
                    state: gate.state,
                    check_results: &check_results,
                    updated_at: &stamp,
                };
                let evaluation =
                    match evaluate_in_doubt(inspected, &self.rules, conditions, &self.stored) {
                        Ok(evaluation) => evaluation,
                        Err(references) => {
                            tracked.evaluation.references = Some(references);
                            return;
                        }
                    };
                waits = tracked.plan_early_check(
                    now,
                    (inspected, &evaluation),
                    &mut gate,
                    &mut self.timers,
                );
                (self.warnings).log(tracked, (inspected, &self.rules, &evaluation), effects);
                // Before the gate: a container that is still starting counts too.
                for verdict in &evaluation.verdicts {
                    if let Outcome::Registered(record) = &verdict.outcome {
                        self.ledger.claimed(now.mono_ms, &tracked.id, record);
                    }
                }
                if inspected.run == Run::Running {
                    self.protected.claimed(inspected, &evaluation, true);
                    self.logins.evaluated(inspected, &evaluation);
                    let (names, evaluated) = (&mut self.names, (inspected, &evaluation));
                    if self.rules.names.registry.is_some()
                        && names
                            .bearers
                            .evaluated(tracked, evaluated, &mut names.dirty)
                    {
                        self.timers
                            .set(Timer::FindListener(id.to_owned()), now.mono_ms);
                    }
                }
                let damping_state = match inspected.run {
                    Run::Running => tracked.damping.update(inspected, now.wall_nanos),
                    _ => DampingState::Stable,
                };
                if damping_state == DampingState::Released {
                    let text = "has run long enough, no longer held back".to_owned();
                    note(effects, Level::Info, &tracked.name, text);
                }
                let mut warnings = gate.warnings;
                let mut compact = match (damping_state, gate.blocked_reason) {
                    _ if evaluation.skipped.is_some() => evaluation.into(),
                    (DampingState::Suppressed(left_ms), _) => {
                        again_ms = Some(left_ms);
                        evaluation
                            .withhold(State::Down, Damping::reason().into())
                            .into()
                    }
                    (_, Some(reason)) if gate.state == State::Down => {
                        let reason = SkipReason::Unhealthy(reason);
                        evaluation.withhold(State::Down, reason).into()
                    }
                    (_, Some(reason)) => evaluation.withhold(gate.state, reason.into()).into(),
                    (_, None) => {
                        // No event tells of a new listener, or of a new network.
                        waits = evaluation.waits_for_listener()
                            || inspected.setup.unknown_network.is_some();
                        CompactEvaluation::from(evaluation)
                    }
                };
                warnings.extend(compact.warnings);
                compact.warnings = warnings.into();
                compact
            }
        };
        let compact = restarting::note(compact, tracked, inspected.as_ref(), &self.rules);
        let loop_ms = tracked
            .runs
            .loop_ms(now.wall_nanos)
            .filter(|_| tracked.is_running());
        match again_ms.into_iter().chain(loop_ms).min() {
            Some(wait_ms) => self
                .timers
                .set(reevaluate, now.mono_ms.saturating_add(wait_ms)),
            None => self.timers.clear(&reevaluate),
        }
        let reinspect = Timer::Reinspect(id.to_owned());
        if waits {
            let started_nanos = tracked
                .inspected
                .as_ref()
                .and_then(|inspected| inspected.started_nanos);
            let ran_nanos = now.wall_nanos.saturating_sub(started_nanos.unwrap_or(0));
            let wait_ms = if ran_nanos < STARTUP_NANOS {
                LISTENER_POLL_MS
            } else {
                self.settings.resync_ms
            };
            self.timers
                .set(reinspect, now.mono_ms.saturating_add(wait_ms));
        } else {
            self.timers.clear(&reinspect);
        }
        if tracked.is_running() {
            log_changes(&tracked.name, &tracked.evaluation, &compact, effects);
        } else {
            self.names.bearers.stopped(id, &mut self.names.dirty);
        }
        match &inspected {
            Some(container) => {
                self.expectations
                    .follow(now, tracked, (container, &compact), &self.rules);
                if let Some(own) = self.expectations.by_id.get_mut(id)
                    && tracked.is_running()
                {
                    own.update(|saved| saved.holds = self.protected.holds(id));
                }
            }
            None if tracked.halted == Some(Halted::Removed) => {
                self.expectations.removed(now, id, &self.rules);
                self.timers.clear(&Timer::Settled(id.to_owned()));
                self.timers.clear(&Timer::CheckPorts(id.to_owned()));
            }
            None => {}
        }
        let was_invalid = tracked.evaluation.is_invalid();
        let is_invalid = compact.is_invalid();
        let is_unrouted = compact.unrouted.is_some();
        tracked.evaluation = compact;
        if let Some(container) = &inspected {
            if is_unrouted {
                self.hold_routes(now, container);
            }
            self.follow_ports(now, container);
        }
        self.claim(id);
        self.queue_write(id);
        if was_invalid && !is_invalid && self.synced {
            // Keys that were kept because they might belong to this container can be cleaned up now.
            self.claim_leftovers();
        }
    }
}
