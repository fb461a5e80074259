//! Runs a container's `HEALTHCHECK` until it first passes, because the engine runs its own first check only after a whole interval.
//!
//! A pass belongs to one run of the container, and counts only until the engine reports it as healthy or unhealthy. A failure
//! never counts. A container that `muster deploy` holds back is checked by that command.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use catalog::record::Proto;

use super::effect::{EarlyRequest, Effect};
use super::input::{EarlyResult, Now, Token};
use super::timers::{Timer, Timers};
use super::tracked::Tracked;
use super::{Agent, millis};
use crate::rules::container::{Container, Health};
use crate::rules::desired::{Evaluation, Outcome};
use crate::rules::gate::GateDecision;

/// Looking for a listener starts no process.
const LISTENER_PAUSE_MIN: Duration = Duration::from_millis(250);
/// After a failure. An engine with this interval needs no help.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The backoff: a pause is a twentieth of the time for which the container has run, so a start of a minute takes 3 s longer.
const PAUSE_SHARE: u32 = 20;

#[derive(Clone, Debug)]
pub(super) struct EarlyCheck {
    /// Identifies the run.
    started_nanos: Option<i64>,
    /// See [`EarlyRequest::ports`].
    ports: Vec<(u16, SocketAddr)>,
    /// The name and the id of each instance that an earlier agent process may have registered. Empty after the first result.
    adoptable: Vec<(String, String)>,
    in_flight: Option<Token>,
    last: Option<EarlyResult>,
}

impl Tracked {
    /// Makes the container healthy if this run has passed, and forgets the check of another run.
    pub(super) fn apply_early_check(&mut self, container: Option<&mut Container>) {
        let Some(container) = container else {
            return;
        };
        self.early_check.take_if(|early| {
            early.started_nanos != container.started_nanos
                || container.health != Some(Health::Starting)
        });
        if (self.early_check.as_ref()).is_some_and(|early| early.last == Some(EarlyResult::Passed))
        {
            container.health = Some(Health::Healthy);
        }
    }

    /// Schedules the first check of a container that would otherwise get a record, and adds a refusal to the gate's reason. Returns
    /// whether the container must be inspected again, because it gets its ports only once it listens.
    pub(super) fn plan_early_check(
        &mut self,
        now: Now,
        (container, evaluation): (&Container, &Evaluation),
        gate: &mut GateDecision,
        timers: &mut Timers,
    ) -> bool {
        let check = container.setup.pending_check.as_ref();
        if !gate.awaits_check || check.is_none_or(|check| check.interval <= PAUSE_MIN) {
            return false;
        }
        if let Some(early) = &self.early_check {
            if let (Some(EarlyResult::Refused(cause)), Some(reason)) =
                (&early.last, &mut gate.blocked_reason)
            {
                *reason = format!(
                    "{reason}, and has not run it earlier for muster ({cause}); the label muster.gate.timeout limits this wait"
                );
            }
            return false;
        }
        let checks = evaluation.checks.iter();
        let mut instances: Vec<_> = checks
            .map(|check| (check.instance.clone(), check.id.clone()))
            .collect();
        let mut ports = Vec::new();
        for verdict in &evaluation.verdicts {
            if let Outcome::Registered(record) = &verdict.outcome {
                instances.push((record.instance.clone(), record.id.clone()));
                if record.proto == Proto::Tcp {
                    ports.push((verdict.port.number, (record.address, record.port).into()));
                }
            }
        }
        if instances.is_empty() {
            return evaluation.waits_for_listener();
        }
        self.early_check = Some(Box::new(EarlyCheck {
            started_nanos: container.started_nanos,
            ports,
            adoptable: instances,
            in_flight: None,
            last: None,
        }));
        timers.set(Timer::CheckEarly(container.id.clone()), now.mono_ms);
        false
    }
}

impl Agent {
    /// Keeps a container in traffic that an earlier agent process has registered, until the first result. Returns whether the
    /// container must be evaluated again.
    pub(super) fn adopt_early_pass(&mut self, id: &str) -> bool {
        // The keys of a container that has started since the event stream opened are those of an earlier run.
        let tracked = self
            .containers
            .get(id)
            .filter(|tracked| tracked.runs.started_nanos <= self.stream_nanos);
        let early = tracked.and_then(|tracked| tracked.early_check.as_ref());
        let mut instances = early.into_iter().flat_map(|early| &early.adoptable);
        if !instances.any(|(instance, id)| self.registered_since(instance, id).is_some()) {
            return false;
        }
        if let Some(early) = self.early_check_of(id) {
            (early.adoptable, early.last) = (Vec::new(), Some(EarlyResult::Passed));
        }
        true
    }

    /// The same for the containers that were inspected before the store was read.
    pub(super) fn adopt_early_passes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let checked = (self.containers.iter()).filter(|(_, tracked)| tracked.early_check.is_some());
        for id in checked.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            if self.adopt_early_pass(&id) {
                self.evaluate(now, &id, effects);
            }
        }
    }

    pub(super) fn check_early(&mut self, id: &str, effects: &mut Vec<Effect>) {
        let token = self.token();
        let Some(tracked) = self.containers.get_mut(id) else {
            return;
        };
        let container = tracked
            .inspected
            .as_ref()
            .and_then(|inspected| inspected.container());
        let container = container.filter(|_| tracked.is_running());
        let check = container
            .as_ref()
            .and_then(|container| container.setup.pending_check.clone());
        let (Some(container), Some(check), Some(early)) =
            (container, check, &mut tracked.early_check)
        else {
            // After a pause, the next evaluation begins again.
            tracked.early_check = None;
            return;
        };
        early.in_flight = Some(token);
        let ports = early.ports.clone();
        let request = Box::new(EarlyRequest {
            container,
            check,
            ports,
        });
        effects.push(Effect::CheckEarly { token, request });
    }

    pub(super) fn on_checked_early(
        &mut self,
        now: Now,
        token: Token,
        id: &str,
        result: EarlyResult,
        effects: &mut Vec<Effect>,
    ) {
        let Some(early) = self
            .early_check_of(id)
            .filter(|early| early.in_flight == Some(token))
        else {
            return;
        };
        let ran_nanos = now
            .wall_nanos
            .saturating_sub(early.started_nanos.unwrap_or(0));
        let backoff = Duration::from_nanos(ran_nanos.max(0).unsigned_abs()) / PAUSE_SHARE;
        let pause = match result {
            EarlyResult::Passed | EarlyResult::Refused(_) => None,
            EarlyResult::NotListening => Some(backoff.max(LISTENER_PAUSE_MIN)),
            EarlyResult::Failed => Some(backoff.max(PAUSE_MIN)),
        };
        let has_changed = early.last.as_ref() != Some(&result);
        (early.in_flight, early.adoptable, early.last) = (None, Vec::new(), Some(result));
        if let Some(pause) = pause {
            let at_ms = now.mono_ms.saturating_add(millis(pause));
            self.timers.set(Timer::CheckEarly(id.to_owned()), at_ms);
        }
        if has_changed {
            self.evaluate(now, id, effects);
        }
    }

    fn early_check_of(&mut self, id: &str) -> Option<&mut EarlyCheck> {
        self.containers.get_mut(id)?.early_check.as_deref_mut()
    }
}
