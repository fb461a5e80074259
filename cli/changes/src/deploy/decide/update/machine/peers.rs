//! [pure] The part of an update that checks the other routed services, which may call the new version.

use std::time::Duration;

use agent::Failure;
use catalog::text::plural;
use catalog::traffic::Tally;

use super::{Decision, Phase, Update};
use crate::deploy::decide::update::observation::Observation;
use crate::deploy::decide::update::options::Peer;
use crate::errors::{InstanceKey, SETTLE, is_worse};
use crate::probe::{Probe, Target};

const CALLER_HINT: &str = "if that has another cause, deploy again; deploy.update_config.monitor: 1ms accepts a version unwatched";

impl Update {
    /// Looks for failures of the routed instances that may call the service. Only failures since the new version began to get
    /// calls count.
    pub(super) fn evaluate_callers(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Result<Option<Decision>, Failure> {
        let (elapsed, callers) = (now - self.since, &observation.callers);
        let is_monitored = self.is_serving() && !self.options.monitor.is_zero();
        if !is_monitored || elapsed < self.grace {
            self.callers = [callers.clone(), callers.clone()];
            return Ok(None);
        }
        let usual = |name: &InstanceKey| self.before.callers.get(name).copied().unwrap_or_default();
        let (peers, mut faults) = (&self.options.peers, Vec::new());
        for earlier in &mut self.callers {
            earlier.skip_gap(callers);
            self.was_called |= callers.since(earlier).any(|(_, calls)| calls.requests > 0);
            for (name, text) in callers.all_failing(earlier, usual) {
                faults.push((
                    peers.iter().find(|peer| peer.instances.contains(name)),
                    text,
                ));
            }
        }
        if now >= self.callers_at + 2 * SETTLE {
            (self.callers[1], self.callers_at) = (callers.clone(), now);
        }
        for probe in &observation.probes {
            if let Some(peer) = peers
                .iter()
                .find(|peer| peer.service == probe.target.service)
            {
                faults.extend(
                    probe
                        .failure_within(elapsed - self.grace)
                        .map(|text| (Some(peer), text)),
                );
            }
        }
        let (is_alone, mut pending) = (self.phase == Phase::MonitoringAlone, None);
        for (peer, text) in faults {
            match peer {
                Some(peer)
                    if is_alone
                        && peer.is_direct_caller
                        && self.restarted.insert(peer.service.clone()) =>
                {
                    let service = peer.service.clone();
                    self.say(format!("restarting {service}, because {text}"));
                    self.enter(
                        Phase::MonitoringAlone,
                        self.options.monitor_alone,
                        now,
                        observation,
                    );
                    self.excuse_callers(now);
                    return Ok(Some(Decision::Restart(service)));
                }
                // The new version may still be starting. No port shows that for a program that listens on a Unix socket, or that
                // listens before upgrading its data.
                _ if is_alone && !self.has_started && self.startup.is_working(now) => {
                    self.excuse_callers(now);
                    return self.await_ready(now, observation, text);
                }
                Some(peer) if peer.is_pending => pending = Some(text),
                _ => {
                    return Err(Failure::new(format!("{text}; it may call the new version"))
                        .hint(CALLER_HINT));
                }
            }
        }
        Ok(pending.filter(|_| is_alone).map(Decision::Provisional))
    }

    /// Returns a warning about the callers' errors during the whole update. Errors from before the new version served are
    /// included here, but do not cause a rollback.
    pub(super) fn harm_to_callers(&self, observation: &Observation) -> Option<String> {
        let (earlier, callers) = (&self.before.caller_totals, &observation.callers);
        let is_unusual = |(key, tally): &(&InstanceKey, Tally)| {
            let usual = self.before.callers.get(key).copied().unwrap_or_default();
            tally.errors > 0 && (usual.errors == 0 || is_worse(tally, &usual, true))
        };
        let harmed: Vec<_> = callers.since(earlier).filter(is_unusual).collect();
        if harmed.is_empty() || earlier.front_ends != callers.front_ends {
            return None;
        }
        let errors: u64 = harmed.iter().map(|(_, tally)| tally.errors).sum();
        let mut text = format!(
            "warning: services that may call it answered {} with 5xx during the update",
            plural(errors, "request")
        );
        let is_undeclared = |peer: &&Peer| {
            !peer.is_dependent && harmed.iter().any(|(key, _)| peer.instances.contains(key))
        };
        if self.options.is_stop_first
            && let Some(peer) = self.options.peers.iter().find(is_undeclared)
        {
            text += &format!(
                "; the requests of {} wait instead if its depends_on names {}",
                peer.service, self.options.service
            );
        }
        Some(text)
    }

    /// Whether the new containers serve, and the services that depend on the updated service answer the test requests.
    pub(super) fn is_reached(&self, observation: &Observation) -> bool {
        let is_awaited = |probe: &Probe| {
            self.peer_of(&probe.target)
                .is_some_and(|peer| peer.is_dependent)
                && probe.unready().is_some()
        };
        self.is_serving() && !observation.probes.iter().any(is_awaited)
    }

    /// Whether the command should send test requests to `target` now. A caller gets none while the new version starts, because
    /// those requests would only fail during the downtime.
    pub(crate) fn wants(&self, target: &Target, observation: &Observation) -> bool {
        let (is_expected, is_starting) = (
            self.before.answers.expects(target),
            self.phase == Phase::Starting,
        );
        match self.peer_of(target) {
            Some(peer) => is_expected && !is_starting && (peer.is_dependent || self.is_serving()),
            None => is_expected || (self.options.is_first && is_starting && observation.has_others),
        }
    }

    /// Forgets the callers' errors so far, as after the restart of a caller, and gives the callers time to recover.
    pub(super) fn excuse_callers(&mut self, now: Duration) {
        if self.is_serving() {
            self.grace = now - self.since + self.recovery();
            self.span = self.span.max(self.grace + self.options.monitor_alone);
        }
    }

    pub(super) fn peer_of(&self, target: &Target) -> Option<&Peer> {
        let mut peers = self.options.peers.iter();
        peers.find(|peer| peer.service == target.service)
    }

    pub(super) fn own_probes<'a>(
        &self,
        observation: &'a Observation,
    ) -> impl Iterator<Item = &'a Probe> {
        let probes = observation.probes.iter();
        probes.filter(|probe| self.peer_of(&probe.target).is_none())
    }

    /// How long the callers may take to connect again after downtime: half of the monitoring period, and at least [`SETTLE`].
    pub(super) fn recovery(&self) -> Duration {
        SETTLE.max(self.options.monitor / 2)
    }
}
