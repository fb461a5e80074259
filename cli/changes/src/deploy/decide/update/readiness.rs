//! [pure] When containers are ready, and how long the command waits for readiness. The same rules apply to start-first and
//! stop-first updates, to a first start and to a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use syntax::duration::format;

use super::activity::Activity;
use super::baseline::Baseline;
use super::observation::{ContainerState, Observation};
use super::options::Options;
use crate::probe::Probe;

/// The limit for an error that waiting rarely fixes. With 15 s, the old version is back before the queued requests time out.
const FAULT_LIMIT: Duration = Duration::from_secs(15);
/// A container that has shown no sign of work for this long counts as no longer working.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The limit for a container that keeps working, because a script that runs the command must get a result eventually. At the
/// limit, the container is left running.
const WORK_LIMIT: Duration = Duration::from_secs(1800);
/// Activity during this time after the start proves nothing, because every program is busy in its first seconds.
const LAUNCH: Duration = Duration::from_secs(5);

pub(crate) const ACCEPT_4XX: &str = "if the 4xx is intended, as with a new login, deploy once with deploy.update_config.monitor: 1ms";

/// Why containers are not ready.
#[derive(Debug)]
pub(crate) struct Obstacle(pub(crate) Kind, pub(crate) String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Slow,
    /// The container does not listen on a routed port, and no earlier version listened on a registered port.
    NewPort,
    /// The container does not listen on an unregistered port of the old version. The new version may have dropped that port on
    /// purpose.
    FormerPort,
    NoRoute,
    /// A proxy's file lacks the new version.
    Unlisted,
    /// The application runs, and itself answers with an error. Some applications do so while starting.
    Error,
    /// The new version answers 400 where the old version succeeded.
    BadRequest,
}

#[derive(Debug)]
pub(crate) enum Patience {
    Wait(String),
    GoOn(String),
    GiveUp(Failure),
    /// The time limit has passed, but stopping the container might damage data.
    Leave(Failure),
}

/// The progress of the containers' start. All times count from the beginning of the start.
#[derive(Default)]
pub(crate) struct Startup {
    /// The last activity sample of each container and the time of that sample, by the container's name.
    samples: BTreeMap<String, (Duration, Activity)>,
    worked_at: Option<Duration>,
    /// Whether a container has replaced a worker process that hung. From then on, only disk writes count as work.
    has_lost_worker: bool,
    /// Whether the application itself has answered all test requests. Such an application has opened its data, and is no longer
    /// upgrading that data.
    has_answered: bool,
    /// Whether the containers' work has extended the wait beyond the usual limit.
    was_extended: bool,
    /// The kind of the current obstacle, and when that kind first appeared.
    obstacle: Option<(Kind, Duration)>,
}

impl Obstacle {
    /// Finds the first reason why the new containers are not ready. `probes` are the test requests to these containers.
    pub(crate) fn of(
        observation: &Observation,
        before: &Baseline,
        probes: &[&Probe],
    ) -> Option<Self> {
        let running = || observation.new.iter().filter(|one| !one.has_completed);
        let held =
            || running().find_map(|one| Some(Self(Kind::Slow, one.held_route(&before.routes)?)));
        let unanswered = |probe: &&Probe| {
            let kind = match probe.status {
                Some(400) if !probe.target.is_check => Kind::BadRequest,
                Some(status) if is_own_answer(status) => Kind::Error,
                _ => Kind::Slow,
            };
            Some(Self(kind, probe.unready()?))
        };
        Self::of_containers(observation, before)
            .or_else(held)
            .or_else(|| probes.iter().find_map(unanswered))
            .or_else(|| Self::of_former_port(observation, before))
    }

    /// Finds an obstacle in the containers' own state: a missing route, a closed port or a health check that has not passed. The
    /// containers' routes may still change while there is such an obstacle.
    pub(crate) fn of_containers(observation: &Observation, before: &Baseline) -> Option<Self> {
        let of = |one: &ContainerState| {
            if let Some(text) = one.missing_route() {
                return Some(Self(
                    if one.is_on_host_network {
                        Kind::Slow
                    } else {
                        Kind::NoRoute
                    },
                    text,
                ));
            }
            let is_new =
                before.open_ports.is_empty() && one.closed_port(&before.open_ports).is_some();
            Some(Self(
                if is_new { Kind::NewPort } else { Kind::Slow },
                one.unready(&before.open_ports)?,
            ))
        };
        observation
            .new
            .iter()
            .filter(|one| !one.has_completed)
            .find_map(of)
    }

    /// Finds a port of the old version on which no new container listens. Returns `None` if another port shows that the program
    /// has started.
    fn of_former_port(observation: &Observation, before: &Baseline) -> Option<Self> {
        let new = &observation.new;
        let is_silent = new
            .iter()
            .all(|one| one.open_ports.is_empty() && one.listening.is_subset(&before.listening));
        let port = before
            .listening
            .iter()
            .find(|port| is_silent && new.iter().all(|one| !one.listening.contains(port)))?;
        let text = format!(
            "{} does not listen on port {port}, as the old version did",
            new.first()?.name
        );
        Some(Self(Kind::FormerPort, text))
    }
}

impl Startup {
    pub(crate) fn follow(&mut self, now: Duration, observation: &Observation, probes: &[&Probe]) {
        self.has_answered |= !probes.is_empty()
            && probes
                .iter()
                .all(|one| one.status.is_some_and(is_own_answer));
        for one in &observation.new {
            if let Some(activity) = &one.activity
                && let Some((then, earlier)) = self
                    .samples
                    .insert(one.name.clone(), (now, activity.clone()))
            {
                self.has_lost_worker |= activity.has_lost_worker(&earlier);
                if activity.has_written(&earlier)
                    || (!self.has_lost_worker && activity.shows_work(&earlier, now - then))
                {
                    self.worked_at = Some(now);
                }
            }
        }
    }

    /// Whether a container is working on its data, beyond the activity of a usual launch.
    pub(crate) fn is_working(&self, now: Duration) -> bool {
        self.has_worked_after(LAUNCH, now)
    }

    /// Whether a container is working on its data, or has started too recently to tell. A failing health check is tolerated
    /// meanwhile, because such a check often fails for as long as a data upgrade lasts.
    pub(crate) fn may_be_working(&self, now: Duration) -> bool {
        self.is_working(now) || (!self.has_answered && now < FAULT_LIMIT)
    }

    fn has_worked_after(&self, time: Duration, now: Duration) -> bool {
        !self.has_answered
            && self
                .worked_at
                .is_some_and(|at| at >= time && now - at < PAUSE_MAX)
    }

    /// Evaluates containers that need no monitoring period, because they are unchanged, restarted or restored. Returns the reason
    /// to wait, or `None` once the containers are ready.
    pub(crate) fn evaluate_known(
        &mut self,
        now: Duration,
        observation: &Observation,
        before: &Baseline,
        options: &Options,
    ) -> Result<Option<String>, Failure> {
        let crashed = observation
            .new
            .iter()
            .find_map(|one| Some((one, one.crash()?)));
        let has_ended = crashed
            .as_ref()
            .is_some_and(|(one, _)| one.end.is_some() && !one.is_restarting);
        let suspect = crashed
            .as_ref()
            .map(|(one, _)| *one)
            .or(observation.new.first());
        let obstacle = crashed
            .map(|(_, text)| Obstacle(Kind::Slow, text))
            .or_else(|| Obstacle::of(observation, before, &Vec::from_iter(&observation.probes)));
        let Some((obstacle, one)) = obstacle.zip(suspect) else {
            return Ok(None);
        };
        let advice = match obstacle.0 {
            Kind::NewPort | Kind::NoRoute => {
                "; if it serves no requests, label it with muster.route=none"
            }
            _ => "",
        };
        let failure = Failure::new(obstacle.1.clone())
            .hint(format!("see `docker logs {}`{advice}", one.name));
        match self.evaluate((Duration::ZERO, now), obstacle, observation, options) {
            Patience::Wait(reason) if !has_ended => Ok(Some(reason)),
            Patience::GoOn(_) => Ok(None),
            _ => Err(failure),
        }
    }

    /// Decides whether to keep waiting for the obstacle to end. The time limit counts from `since`.
    pub(crate) fn evaluate(
        &mut self,
        (since, now): (Duration, Duration),
        Obstacle(kind, text): Obstacle,
        observation: &Observation,
        options: &Options,
    ) -> Patience {
        self.obstacle.take_if(|(earlier, _)| *earlier != kind);
        let (_, appeared) = *self.obstacle.get_or_insert((kind, now));
        let limit = observation.ready_limit(options.timeout);
        let is_fault = matches!(kind, Kind::NoRoute | Kind::BadRequest)
            || (kind == Kind::Error && options.is_urgent);
        let is_hopeless = is_fault && options.timeout.is_none() && now - appeared >= FAULT_LIMIT;
        if !is_hopeless && now - since < limit {
            return Patience::Wait(text);
        }
        let after = |span| Failure::new(format!("after {}, {text}", format(span)));
        if self.has_worked_after(limit.min(now) / 2, now) || (is_hopeless && self.is_working(now)) {
            self.was_extended = true;
            return match options
                .timeout
                .or((now >= WORK_LIMIT).then_some(WORK_LIMIT))
            {
                Some(limit) => Patience::Leave(after(limit)),
                None => Patience::Wait(format!(
                    "{text}, but it works on a writable volume; --timeout limits this wait"
                )),
            };
        }
        let failure = after(match () {
            () if self.was_extended => Duration::from_secs(now.as_secs()),
            () if is_hopeless => FAULT_LIMIT,
            () => limit,
        });
        let has_closed_port =
            (observation.new.iter()).any(|one| one.closed_port(&BTreeSet::new()).is_some());
        Patience::GiveUp(match kind {
            Kind::FormerPort => return Patience::GoOn(text),
            Kind::Slow if has_closed_port => failure.hint("--timeout gives a slow start more time; a program must listen on 0.0.0.0, not only on 127.0.0.1"),
            Kind::Slow => failure.hint("--timeout gives a slow start more time"),
            Kind::NewPort => failure.hint("--timeout gives a slow start more time; if it serves no requests, label it with muster.route=none"),
            Kind::NoRoute => failure.hint("correct its labels; if it serves no requests, label it with muster.route=none"),
            Kind::Unlisted => failure.hint("compare its tags and metadata with those that the template selects; if you mean that, pass --drop-routes"),
            Kind::Error if is_hopeless => failure.hint("correct the image or the file; pass --timeout only if it answers so while it starts"),
            Kind::Error => failure,
            Kind::BadRequest => failure.hint(format!("the old version accepted that request, so check the host names that the application allows; {ACCEPT_4XX}")),
        })
    }
}

/// Whether the status comes from the application itself. A server in front of an application that is still starting answers with
/// 502, 503 or 504.
pub(crate) fn is_own_answer(status: u16) -> bool {
    !matches!(status, 502..=504)
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;
    use crate::deploy::decide::update::activity::LOG_LINES;

    #[test]
    fn a_worker_that_is_replaced_again_and_again_does_not_work_on_its_data() {
        for (written_bytes, is_working) in [(0, false), (1 << 20, true)] {
            let (mut startup, mut log) = (Startup::default(), String::new());
            for second in (0..70).step_by(2) {
                match second % 30 {
                    0 if second > 0 => {
                        writeln!(log, "{second} [CRITICAL] WORKER TIMEOUT (pid:7)").unwrap();
                        (0..24).for_each(|line| writeln!(log, "{second} File {line}").unwrap());
                    }
                    2 => writeln!(log, "{second} [INFO] Booting worker with pid: 8").unwrap(),
                    _ => {}
                }
                let lines: Vec<&str> = log.lines().collect();
                let activity = Activity {
                    log: lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"),
                    written_bytes: written_bytes * second,
                    ..Activity::default()
                };
                let observation = Observation {
                    new: vec![ContainerState {
                        activity: Some(activity),
                        ..ContainerState::default()
                    }],
                    ..Observation::default()
                };
                startup.follow(Duration::from_secs(second), &observation, &[]);
            }
            assert_eq!(startup.is_working(Duration::from_secs(70)), is_working);
        }
    }
}
