//! [pure] The phases of an update until the new containers get traffic.

use std::time::Duration;

use agent::Failure;
use catalog::record::State;
use syntax::duration::format;

use super::{Decision, Phase, STEADY, Update};
use crate::deploy::decide::update::effect::{Effect, Outcome};
use crate::deploy::decide::update::observation::{ContainerState, Observation, responses, sum};
use crate::deploy::decide::update::readiness::{Kind, Obstacle, Patience};
use crate::probe::Probe;

/// Time for a quiet period, a reload and confd's status. A template that lists only one instance takes the new one at the drain.
const LISTING_WAIT: Duration = Duration::from_secs(10);

impl Update {
    pub(super) fn start(&mut self) {
        if !self.options.is_stop_first {
            self.effects.push(Effect::StartBeside);
        } else if self.options.is_resumed {
            self.say("resuming an unfinished update");
            self.queue_requests(true);
        } else if self.options.rolls_back {
            self.phase = Phase::Saving;
            self.effects.push(Effect::SaveRestorePoint);
        } else {
            self.queue_requests(false);
        }
    }

    pub(super) fn refuse_unsaved(&mut self, cause: &Failure) {
        let text = format!(
            "not updated: the old version cannot be saved: {}",
            cause.message
        );
        let hint = "deploy.update_config.failure_action: pause updates it without a rollback";
        self.cancel(Failure::new(text).hint(hint));
    }

    pub(super) fn queue_requests(&mut self, has_restore_point: bool) {
        (self.phase, self.options.has_restore_point) = (Phase::Queueing, has_restore_point);
        self.effects.push(Effect::QueueRequests);
    }

    pub(super) fn replace(&mut self) {
        if self.is_interrupted {
            return self.cancel(Failure::new(
                "the command was interrupted before any container was replaced",
            ));
        }
        // If the restore point stayed, the watchdog of an earlier run would restore the old version.
        if !self.options.rolls_back {
            self.effects.push(Effect::DiscardRestorePoint);
        }
        self.phase = Phase::Creating;
        self.effects.push(Effect::Replace);
    }

    /// Ends an update that has changed no container.
    fn cancel(&mut self, failure: Failure) {
        if !self.options.is_resumed {
            self.effects.push(Effect::DiscardRestorePoint);
        }
        self.end(Outcome::RolledBack(failure));
    }

    /// Describes a restart during a first start. Such a restart is allowed, because the service's database may be late, for example.
    pub(super) fn allowed_restart(&mut self, observation: &Observation) -> Option<String> {
        if !self.options.is_first {
            return None;
        }
        let restarts = observation.new.iter().map(|one| one.restarts).sum();
        let is_new = restarts > std::mem::replace(&mut self.options.restarts, restarts);
        let found = observation.new.iter().find(|one| {
            // The engine reports a container as unhealthy between an exit and the restart.
            one.is_restarting || (one.restarts > 0 && (is_new || one.health == Some(State::Down)))
        })?;
        self.has_crashed = true;
        Some(
            found
                .crash()
                .unwrap_or_else(|| format!("{} exited and was restarted", found.name)),
        )
    }

    pub(super) fn await_start(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        if Obstacle::of_containers(observation, &self.before).is_none()
            && let Some(fault) = observation.loss(&self.before, self.options.may_drop_routes)
        {
            return Err(fault);
        }
        if let Some(hold) = observation.hold() {
            return Err(Failure::new(hold).hint("fix that error, and deploy again"));
        }
        // A first version has no earlier responses to compare with, so only a missing backend (502 or 504) counts.
        let counts = |probe: &&Probe| {
            !self.options.is_first
                || probe.failures.is_empty()
                || matches!(probe.status, Some(502 | 504))
        };
        let probes = Vec::from_iter(self.own_probes(observation).filter(counts));
        if let Some(obstacle) = Obstacle::of(observation, &self.before, &probes) {
            return self.await_end_of(now, observation, obstacle);
        }
        if observation.old.is_empty() || now >= STEADY.min(self.options.monitor) {
            self.enter(Phase::Joining, Duration::ZERO, now, observation);
        }
        Ok(None)
    }

    pub(super) fn join(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        if let Some(reason) = observation
            .new
            .iter()
            .find_map(ContainerState::unregistered)
        {
            return self.await_ready(now, observation, reason);
        }
        if let Some((reason, is_alike)) = observation.unlisted(&self.before)
            && (now - self.since < LISTING_WAIT || !(is_alike || self.options.may_drop_routes))
        {
            return self.await_end_of(now, observation, Obstacle(Kind::Unlisted, reason));
        }
        (self.serves_since, self.old_requests) = (now, sum(&observation.old).requests);
        if observation.has_clients(&self.before) {
            self.before.clients = responses(&observation.old);
        }
        let monitor = if self.has_crashed {
            STEADY
        } else {
            self.options.monitor
        };
        if monitor.is_zero() && observation.old.is_empty() {
            return Ok(Some(Decision::Passed));
        }
        self.say(format!(
            "monitoring the new version for {}",
            format(monitor)
        ));
        if observation.old.is_empty() {
            self.enter(Phase::MonitoringAlone, monitor, now, observation);
            self.grace = self.recovery();
        } else {
            // With direct callers, the monitoring continues after the old version's stop. By default, each of the two parts takes
            // half of the monitoring period.
            let has_callers = self.options.peers.iter().any(|peer| peer.is_direct_caller);
            let span = if has_callers {
                self.options.monitor_alone
            } else {
                monitor
            };
            self.enter(Phase::Monitoring, span, now, observation);
            self.effects.push(Effect::ReloadCallers);
        }
        Ok(None)
    }

    pub(super) fn await_ready(
        &mut self,
        now: Duration,
        observation: &Observation,
        reason: String,
    ) -> Result<Option<Decision>, Failure> {
        self.await_end_of(now, observation, Obstacle(Kind::Slow, reason))
    }

    fn await_end_of(
        &mut self,
        now: Duration,
        observation: &Observation,
        obstacle: Obstacle,
    ) -> Result<Option<Decision>, Failure> {
        match self
            .startup
            .evaluate((self.since, now), obstacle, observation, &self.options)
        {
            Patience::Wait(reason) => self.wait(now, reason),
            Patience::GoOn(reason) => {
                self.say(format!("going on, although {reason}"));
                self.enter(Phase::Joining, Duration::ZERO, now, observation);
            }
            Patience::GiveUp(failure) => return Err(failure),
            Patience::Leave(failure) => return Ok(Some(Decision::Leave(failure))),
        }
        Ok(None)
    }
}
