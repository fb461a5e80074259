//! [pure] The final check of a run, as a state machine. An update only asks whether a version is worse than the one before;
//! this asks whether the project works. The shell answers the last effect of each step with the next input.
//!
//! 1. Every route that answered before must answer now. If one does not, the pending updates are rolled back.
//! 2. No other route may be broken.
//! 3. No container may keep failing its clients. The command's own requests try only one path.
//! 4. No route may be closed, lost or rejected. The command's own requests go straight to the containers, and would not show that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::traffic::Tally;

use crate::errors::{InstanceKey, SETTLE, is_failing, is_shared};
use crate::probe::Response;
use crate::store::POLL_INTERVAL;

/// For a renamed service to get its routes, and for the proxies to report again.
const ROUTES_LIMIT: Duration = Duration::from_secs(10);

pub(crate) enum Input {
    Start,
    /// The services whose routes answered before the run and fail now, each with a description.
    Failing(BTreeMap<String, String>),
    /// Each response from 400 on, with its container's requests of the last minute and whether that container is healthy.
    Responses(Vec<(Response, Tally, bool)>),
    /// Each instance with its service, its present requests, and those of its routes on other hosts.
    Clients(Vec<(String, InstanceKey, Tally, Tally)>),
    /// Each route that is not served, after its service.
    Unserved(BTreeSet<(String, String)>),
    /// Ctrl-C. This input has no effects.
    Interrupted,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Restarts the callers that have lost a service. Answers with [`Input::Failing`].
    RepairRoutes,
    /// Rolls the pending updates back for this reason, and goes on like [`Self::RepairRoutes`].
    RollBackPending(String),
    FinishPending,
    RequestRoutes,
    MeasureClients,
    ReadUnserved,
    Sleep(Duration),
    Say(String, String),
    /// Fails the run, and keeps its updates.
    Fail(String, Failure),
    End,
}

#[derive(Default)]
pub(crate) struct Facts {
    /// Whether the run has started or replaced any container. Only that can explain a route that is broken for a while.
    pub(crate) has_moved: bool,
    pub(crate) has_pending: bool,
    /// Whether a container was left to its upgrade. That explains a failing route, and may need the pending versions.
    pub(crate) has_left: bool,
    pub(crate) has_failed: bool,
    /// How long a broken route may take to recover.
    pub(crate) limit: Duration,
    /// The routes of the project before the first step.
    pub(crate) before: Vec<Response>,
}

#[derive(Default)]
pub(crate) struct FinalCheck {
    facts: Facts,
    /// The services that step 1 has reported.
    reported: BTreeSet<String>,
    /// When the current step began.
    since: Duration,
    has_announced_wait: bool,
    is_interrupted: bool,
}

impl FinalCheck {
    pub(crate) fn new(facts: Facts) -> Self {
        Self {
            facts,
            ..Self::default()
        }
    }

    pub(crate) fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Interrupted => self.is_interrupted = true,
            Input::Start if self.facts.has_moved => effects.push(Effect::RepairRoutes),
            Input::Start => effects.push(Effect::RequestRoutes),
            Input::Failing(failing) => self.check_earlier_routes(now, failing, effects),
            Input::Responses(responses) => self.check_responses(now, &responses, effects),
            Input::Clients(instances) => {
                for (service, instance, own, siblings) in instances {
                    effects.extend(
                        of_clients(&instance, own, siblings)
                            .map(|remark| self.report(service, remark)),
                    );
                }
                self.go_on(now, Effect::ReadUnserved, effects);
            }
            Input::Unserved(routes)
                if !routes.is_empty() && self.may_recover(now, ROUTES_LIMIT) =>
            {
                effects.extend([Effect::Sleep(POLL_INTERVAL), Effect::ReadUnserved]);
            }
            Input::Unserved(routes) => {
                for (service, route) in routes {
                    let failure = Failure::new(format!("it does not serve {route}"));
                    effects.push(Effect::Fail(
                        service,
                        failure.hint("`muster explain ROUTE` has the details"),
                    ));
                }
                effects.push(Effect::End);
            }
        }
    }

    fn check_earlier_routes(
        &mut self,
        now: Duration,
        failing: BTreeMap<String, String>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(text) = failing.values().next()
            && self.facts.has_pending
            && !self.facts.has_left
        {
            (self.facts.has_pending, self.facts.has_failed) = (false, true);
            return effects.push(Effect::RollBackPending(text.clone()));
        }
        effects.push(Effect::FinishPending);
        for (service, text) in failing {
            let remark = if self.facts.has_left {
                Remark::Note(text)
            } else {
                Remark::Fault(format!("{text}, although it answered before this run"))
            };
            self.reported.insert(service.clone());
            effects.push(self.report(service, remark));
        }
        self.since = now;
        effects.push(Effect::RequestRoutes);
    }

    fn check_responses(
        &mut self,
        now: Duration,
        responses: &[(Response, Tally, bool)],
        effects: &mut Vec<Effect>,
    ) {
        let mut remarks = Vec::new();
        for (response @ (target, _), clients, is_healthy) in responses {
            let remark = of_route(response, &self.facts.before, *clients, *is_healthy);
            if !self.reported.contains(&target.service) {
                remarks.extend(remark.map(|remark| (target.service.clone(), remark)));
            }
        }
        let broken = remarks
            .iter()
            .find(|(_, remark)| matches!(remark, Remark::Fault(_)));
        if let Some((service, Remark::Fault(text))) = broken
            && self.may_recover(now, self.facts.limit)
        {
            if !std::mem::replace(&mut self.has_announced_wait, true) {
                effects.push(Effect::Say(service.clone(), format!("waiting: {text}")));
            }
            return effects.extend([Effect::Sleep(SETTLE), Effect::RequestRoutes]);
        }
        for (service, remark) in remarks {
            effects.push(self.report(service, remark));
        }
        self.go_on(now, Effect::MeasureClients, effects);
    }

    fn may_recover(&self, now: Duration, limit: Duration) -> bool {
        self.facts.has_moved
            && !self.facts.has_failed
            && !self.is_interrupted
            && now - self.since < limit
    }

    fn go_on(&mut self, now: Duration, next: Effect, effects: &mut Vec<Effect>) {
        self.since = now;
        effects.push(if self.facts.has_failed {
            Effect::End
        } else {
            next
        });
    }

    fn report(&mut self, service: String, remark: Remark) -> Effect {
        match remark {
            Remark::Note(text) => Effect::Say(service, format!("note: {text}")),
            Remark::Warning(text) => Effect::Say(service, format!("warning: {text}")),
            Remark::Fault(text) => {
                self.facts.has_failed = true;
                let hint = format!(
                    "see `docker compose logs {service}`; to roll back, deploy the earlier version"
                );
                Effect::Fail(service, Failure::new(text).hint(hint))
            }
        }
    }
}

#[derive(Debug)]
enum Remark {
    Note(String),
    Warning(String),
    /// Fails the run.
    Fault(String),
}

/// Evaluates the response to the command's request. `clients` are the container's requests of the last minute: some services
/// fail only for the path that the command knows.
fn of_route(
    (target, result): &Response,
    before: &[Response],
    clients: Tally,
    is_healthy: bool,
) -> Option<Remark> {
    let status = *result.as_ref().ok().filter(|_| !target.is_check)?;
    let text = target.describe(&format!("answers {status}"));
    let is_outage = match status {
        ..400 => return None,
        400 if target.has_invented_host => return None,
        400..500 => {
            let (_, earlier) = before
                .iter()
                .find(|(one, _)| one.service == target.service && one.name == target.name)?;
            let earlier = earlier.as_ref().ok().filter(|status| **status < 400)?;
            return Some(Remark::Warning(format!(
                "{text}, which answered {earlier} before this run"
            )));
        }
        502 | 504 => true,
        500 | 503 if clients.requests > 0 => clients.errors * 2 > clients.requests,
        500 | 503 => !is_healthy,
        _ => false,
    };
    Some(if is_outage {
        Remark::Fault(text)
    } else {
        Remark::Note(text)
    })
}

/// Evaluates what the clients of an instance get `now`. `siblings` are the requests of its routes on other hosts.
fn of_clients(instance: &InstanceKey, now: Tally, siblings: Tally) -> Option<Remark> {
    let text = format!(
        "answered {} of {} requests with 5xx",
        now.errors, now.requests
    );
    (now.errors > 0).then(|| match is_failing(now) {
        true if is_shared(now, siblings) => Remark::Warning(format!(
            "{instance} {text}, like the instances on other hosts"
        )),
        true => Remark::Fault(format!("{instance} keeps failing: it {text}")),
        false => Remark::Note(format!("{instance} {text}, too few to fail this run")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::decide::update::tests::probe;

    fn tally((errors, requests): (u64, u64)) -> Tally {
        Tally { requests, errors }
    }

    #[test]
    fn an_error_for_the_root_is_excused_by_served_clients_or_a_health_check() {
        let response = |status| (probe("web", 0, &(0..0)).target, Ok(status));
        for (before, status, clients, is_healthy, expected) in [
            (None, 500, (0, 0), false, "Fault"),
            (Some(500), 500, (0, 0), false, "Fault"),
            (None, 503, (0, 0), true, "Note"),
            (None, 500, (9, 9), true, "Fault"),
            (None, 500, (1, 9), false, "Note"),
            (None, 502, (0, 9), true, "Fault"),
            (None, 501, (0, 0), false, "Note"),
            (Some(200), 403, (0, 0), true, "Warning"),
            (Some(302), 404, (0, 0), true, "Warning"),
            (Some(401), 403, (0, 0), true, "None"),
            (None, 404, (0, 0), true, "None"),
            (Some(200), 302, (0, 0), true, "None"),
        ] {
            let found = of_route(
                &response(status),
                before.map(response).as_slice(),
                tally(clients),
                is_healthy,
            );
            assert!(
                format!("{found:?}").contains(expected),
                "{status} {found:?}"
            );
        }
    }

    /// The route answers 502 for `broken_seconds`. Returns the effects other than observations, and the time of the end.
    fn transcript(facts: Facts, is_earlier_route: bool, broken_seconds: u64) -> String {
        let (mut check, mut input, mut now) =
            (FinalCheck::new(facts), Input::Start, Duration::ZERO);
        let mut text = String::new();
        loop {
            let mut effects = Vec::new();
            check.step(
                now,
                std::mem::replace(&mut input, Input::Start),
                &mut effects,
            );
            for effect in effects {
                let is_broken = now.as_secs() < broken_seconds;
                match effect {
                    Effect::RepairRoutes => {
                        let failing = (is_broken && is_earlier_route)
                            .then(|| ("web".to_owned(), "502".to_owned()));
                        input = Input::Failing(failing.into_iter().collect());
                    }
                    Effect::RollBackPending(_) => {
                        (input, now) = (
                            Input::Failing(BTreeMap::new()),
                            Duration::from_secs(broken_seconds),
                        );
                        text += "rollback, ";
                    }
                    Effect::RequestRoutes => {
                        let response = (
                            (probe("web", 0, &(0..0)).target, Ok(502)),
                            Tally::default(),
                            false,
                        );
                        input =
                            Input::Responses(is_broken.then_some(response).into_iter().collect());
                    }
                    Effect::MeasureClients => input = Input::Clients(Vec::new()),
                    Effect::ReadUnserved => input = Input::Unserved(BTreeSet::new()),
                    Effect::Sleep(span) => now += span,
                    Effect::FinishPending => {}
                    Effect::Say(..) => text += "note, ",
                    Effect::Fail(..) => text += "failure, ",
                    Effect::End => return format!("{text}{}", now.as_secs()),
                }
            }
        }
    }

    #[test]
    fn a_broken_route_may_recover_only_after_a_change() {
        for (words, broken_seconds, expected) in [
            ("moved", 0, "0"),
            ("moved", 20, "note, 20"),
            ("moved", 99, "note, failure, 60"),
            ("", 20, "failure, 0"),
            ("moved earlier", 99, "failure, 0"),
            ("moved earlier pending", 9, "rollback, 9"),
            ("moved pending", 0, "0"),
            ("moved earlier pending left", 99, "note, 0"),
        ] {
            let facts = Facts {
                has_moved: words.contains("moved"),
                has_pending: words.contains("pending"),
                has_left: words.contains("left"),
                limit: Duration::from_secs(60),
                ..Facts::default()
            };
            assert_eq!(
                transcript(facts, words.contains("earlier"), broken_seconds),
                expected,
                "{words}"
            );
        }
    }

    #[test]
    fn lasting_errors_of_clients_fail_a_run() {
        for (now, siblings, expected) in [
            ((0, 100), (0, 0), "None"),
            ((3, 100), (0, 0), "Note"),
            ((3, 3), (0, 3), "Fault"),
            ((3, 3), (3, 3), "Warning"),
            ((90, 90), (90, 90), "Fault"),
        ] {
            let found = of_clients(&InstanceKey::new("web", "h"), tally(now), tally(siblings));
            assert!(format!("{found:?}").contains(expected), "{now:?} {found:?}");
        }
    }
}
