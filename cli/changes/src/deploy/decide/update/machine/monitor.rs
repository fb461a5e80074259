//! [pure] The monitoring period of an update, and the drain of the old version. The same checks run in all phases.

use std::time::Duration;

use agent::Failure;
use catalog::drain::Wait;

use catalog::traffic::Tally;

use super::{Decision, Phase, STEADY, Update};
use crate::deploy::decide::update::drain::{Drain, Progress};
use crate::deploy::decide::update::effect::Effect;
use crate::deploy::decide::update::observation::{
    ContainerState, Observation, regression, responses, sum,
};
use crate::deploy::decide::update::readiness::{ACCEPT_4XX, is_own_answer};
use crate::errors::{SETTLE, difference, is_shared};
use crate::probe::Probe;

/// The callers' errors do not count for this long after the old version's stop, because the stop may have cut off some requests.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// A version that has answered neither a client nor a test request for this long may have begun to hang.
const SILENCE_MAX: Duration = Duration::from_secs(7);

const STALL_HINT: &str =
    "if its requests take that long, raise deploy.update_config.monitor; 1ms accepts it unwatched";

impl Update {
    pub(super) fn advance(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        if self.options.may_complete && observation.new.iter().all(|one| one.has_completed) {
            return Ok(Some(Decision::Passed));
        }
        let probes = Vec::from_iter(self.own_probes(observation));
        self.startup.follow(now, observation, &probes);
        self.has_started |= self.is_serving()
            && observation
                .probes
                .iter()
                .all(|probe| probe.status.is_some_and(is_own_answer) || probe.unready().is_none());
        if let Some(reason) = self.allowed_restart(observation) {
            (self.phase, self.since) = (Phase::Starting, Duration::ZERO);
            return self.await_ready(now, observation, reason);
        }
        if self.phase == Phase::Starting {
            self.unready = sum(&observation.new);
            self.earlier = self.unready;
        }
        if sum(&observation.new) == self.unready {
            self.siblings = observation.siblings.total;
        }
        self.evaluate(now, observation, false)?;
        if let Some(decision) = self.evaluate_callers(now, observation)? {
            return Ok(Some(decision));
        }
        let refusal = self.suspect_refusal(now, observation)?;
        match (self.phase, refusal) {
            (Phase::Starting, _) => self.await_start(now, observation),
            (Phase::Joining, _) => self.join(now, observation),
            _ if now - self.since < self.span => Ok(None),
            (_, Some(reason)) => {
                self.wait(now, reason);
                Ok(None)
            }
            (Phase::Monitoring, None) => self.end_monitoring(now, observation),
            (Phase::DrainingOld, None) => self.end_drain(now, observation),
            _ => self.conclude(now, observation),
        }
    }

    /// Describes a new version that seems to answer the old version's clients with 4xx. Returns an error once that is certain.
    fn suspect_refusal(
        &self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<String>, Failure> {
        if !self.is_serving() || self.options.monitor.is_zero() {
            return Ok(None);
        }
        let (new, old, elapsed) = (
            responses(&observation.new),
            self.before.clients,
            now - self.serves_since,
        );
        let Some(certain_after) = new.refuses_clients(old, elapsed) else {
            return Ok(None);
        };
        let text = format!(
            "the new version answered {} of {} requests with 4xx, the old one {} of {} in its last minute",
            new.refused,
            new.requests(),
            old.refused,
            old.requests()
        );
        if elapsed < certain_after {
            return Ok(Some(text));
        }
        Err(Failure::new(text).hint(format!("correct the image or the file; {ACCEPT_4XX}")))
    }

    /// Whether the new version of a stop-first update seems to leave clients waiting. Returns an error once that is certain.
    fn suspect_hang(&self, now: Duration, observation: &Observation) -> Result<bool, Failure> {
        let is_checked = self.options.is_stop_first && !self.options.monitor.is_zero();
        let pause = self.before.clients.longest_pause().filter(|_| is_checked);
        match observation.unserved().zip(pause) {
            // Wait beyond the phase's span, because a single observation may show only the connection of a test request.
            Some((text, pause)) if now - self.since >= pause.max(self.span + STEADY) => {
                Err(Failure::new(text).hint(STALL_HINT))
            }
            suspicion => Ok(suspicion.is_some()),
        }
    }

    /// Looks for a failure of the new containers.
    fn evaluate(
        &self,
        now: Duration,
        observation: &Observation,
        is_last: bool,
    ) -> Result<(), Failure> {
        let new = &observation.new;
        let may_be_unhealthy =
            self.options.has_data && !self.is_serving() && self.startup.may_be_working(now);
        let mut running = new
            .iter()
            .filter(|one| !(self.options.may_complete && one.has_completed))
            .filter(|one| one.end.is_some() || !may_be_unhealthy);
        let has_restarted = new.iter().map(|one| one.restarts).sum::<u64>() > self.options.restarts;
        let restarted = new.iter().find(|one| has_restarted && one.restarts > 0);
        let latest = difference(sum(new), self.earlier);
        let all = difference(sum(new), self.unready);
        let siblings = [
            observation.siblings.recent,
            difference(observation.siblings.total, self.siblings),
        ];
        let is_usual = siblings.into_iter().any(|theirs| is_shared(all, theirs));
        // A first version may answer with errors until the run has started a later service. The run's final check evaluates these
        // errors.
        let worse = |tally, is_last| {
            regression(tally, &self.before.recent, is_last)
                .filter(|_| !self.options.is_first && !is_usual)
        };
        let is_serving = self.is_serving();
        let failure = |probe: &Probe| probe.failure_within(now - self.since);
        let fault = running
            .find_map(ContainerState::crash)
            .or_else(|| restarted.map(|one| format!("{} exited and was restarted", one.name)))
            .or_else(|| {
                new.iter()
                    .find_map(ContainerState::unregistered)
                    .filter(|_| is_serving)
            })
            .or_else(|| observation.rejection(&self.before))
            .or_else(|| observation.hold())
            .or_else(|| worse(&all, is_last))
            .or_else(|| worse(&latest, false))
            .or_else(|| {
                self.own_probes(observation)
                    .find_map(failure)
                    .filter(|_| is_serving)
            });
        fault.map_or(Ok(()), |text| Err(Failure::new(text)))
    }

    fn end_monitoring(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        self.evaluate(now, observation, true)?;
        match observation
            .stall(&self.before)
            .filter(|_| !self.options.monitor.is_zero())
        {
            Some(_) if now - self.since < STEADY => return Ok(None),
            Some(text) => return Err(Failure::new(text).hint(STALL_HINT)),
            None => {}
        }
        // If the new version drops connections, the old version on standby answers instead and hides the failure.
        let was_hidden = sum(&observation.new).requests == 0
            && sum(&observation.old).requests > self.old_requests;
        let span = if was_hidden {
            self.options.monitor
        } else {
            SETTLE
        };
        self.say("draining the old version");
        self.drain = Drain::new(self.options.drain);
        self.enter(
            Phase::DrainingOld,
            span.max(SETTLE + observation.drain_delay()),
            now,
            observation,
        );
        Ok(None)
    }

    fn end_drain(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        match self.drain.evaluate(observation, now - self.since) {
            Progress::Waiting(reason) => {
                self.wait(now, reason);
                return Ok(None);
            }
            Progress::Unconfirmed(reason) => {
                return Err(Failure::new(reason).hint("`muster agents` shows its state"));
            }
            Progress::Overdue(reason) => self.say(format!("going on, although {reason}")),
            Progress::Ended => {}
        }
        for caveat in &observation.caveats {
            self.say(caveat.to_string());
        }
        let hosts = Vec::from_iter(observation.waits.iter().filter_map(|wait| match wait {
            Wait::Connections { host, .. } => Some(host.as_str()),
            _ => None,
        }));
        // Links count only the connections to a drained record, and an unhealthy container has no record.
        let is_uncounted = |one: &ContainerState| one.is_linked && one.unregistered().is_some();
        let has_callers = !hosts.is_empty()
            || observation.old.iter().any(is_uncounted)
            || self.options.peers.iter().any(|peer| peer.is_direct_caller);
        if !has_callers || self.options.monitor.is_zero() {
            return self.conclude(now, observation);
        }
        let place = if hosts.is_empty() {
            String::new()
        } else {
            format!(" on {}", hosts.join(", "))
        };
        let span = self.options.monitor_alone;
        self.say(format!(
            "stopping the old version, so that its callers{place} connect to the new one"
        ));
        self.enter(Phase::MonitoringAlone, STOP_GRACE + span, now, observation);
        self.grace = STOP_GRACE;
        self.effects
            .extend([Effect::StopOld, Effect::ReloadCallers]);
        self.say("monitoring the new version alone");
        Ok(None)
    }

    fn conclude(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        self.evaluate(now, observation, true)?;
        let (elapsed, mut probes) = (now - self.since, observation.probes.iter());
        let is_unclear = probes.any(|probe| match self.peer_of(&probe.target) {
            None => !probe.has_passed_within(elapsed.min(SILENCE_MAX)),
            // Until the old version has stopped, the failures of a pending peer do not count.
            Some(peer) if peer.is_pending && self.phase != Phase::MonitoringAlone => false,
            Some(_) => !probe.has_passed_within(elapsed.saturating_sub(self.grace)),
        });
        if is_unclear || self.suspect_hang(now, observation)? {
            return Ok(None);
        }
        let uncounted = (observation.uncounted.as_ref())
            .map(|reason| format!("5xx responses may have gone unseen: {reason}"));
        let is_proxied = observation
            .new
            .iter()
            .any(|state| !state.proxied.is_empty());
        let is_refused =
            |probe: &Probe| probe.status == Some(400) && probe.target.has_invented_host;
        let checked = if observation.probes.iter().all(is_refused) {
            "that the new version kept running and failed no health check"
        } else {
            "that the new version kept running and passed the test requests"
        };
        let Tally { requests, errors } = difference(sum(&observation.new), self.unready);
        let requests = requests
            + observation
                .new
                .iter()
                .map(|state| state.queued)
                .sum::<u64>();
        let refused = match responses(&observation.new).refused {
            0 => String::new(),
            count => format!(" and {count} with 4xx"),
        };
        let has_route = observation.new_routes().next().is_some();
        let harm = self
            .harm_to_callers(observation)
            .filter(|_| self.options.is_stop_first || !has_route);
        let line = match (has_route, requests, self.was_called) {
            (_, 0, false) if is_proxied && !self.options.is_first => Some(format!("muster checked {checked}; it cannot count the errors that clients of your own proxy got")),
            (true, 0, _) if uncounted.is_some() => None,
            (true, 0, _) => Some(format!("no request came during the monitoring period, so muster checked only {checked}")),
            (true, ..) => Some(format!("the new version answered {requests} requests, {errors} of them with 5xx{refused}")),
            _ if self.options.is_first => None,
            (false, _, true) if !self.restarted.is_empty() => Some("warning: its callers failed requests until they were restarted".to_owned()),
            _ if harm.is_some() => None,
            (false, _, true) => Some("it has no route, so muster monitored those of its callers; their share of 5xx did not rise during the monitoring period".to_owned()),
            (false, _, false) => Some(format!("muster saw no request of a client, and checked only {checked}")),
        };
        let uncounted =
            uncounted.filter(|_| (has_route && !is_proxied) || requests > 0 || self.was_called);
        self.effects.extend(
            [line, harm, uncounted]
                .into_iter()
                .flatten()
                .map(Effect::Say),
        );
        Ok(Some(Decision::Passed))
    }
}
