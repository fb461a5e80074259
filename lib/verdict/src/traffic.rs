//! The routes whose clients get errors or no response. `catalog::traffic` decides which instances fail.

use std::collections::BTreeMap;

use catalog::stand_in;
use catalog::traffic::{Instance, InstanceSummary, RouteSummary};

use crate::outages::dismissed_by;
use crate::{Cause, Condition, Evidence, Finding, Kind, RouteVerdict, Severity, Verdict, word};

/// The requests of one route to one instance, or those that reach none.
#[derive(Debug)]
pub struct FailingRequests<'a> {
    pub instance: &'a InstanceSummary,
    /// Whether a failing call of the service is the likely cause. The hint names it then.
    pub has_cause: bool,
    /// Its text has the current figures.
    pub finding: Finding,
}

impl Verdict<'_> {
    /// Marks the routes with failing requests as failing. Returns a finding for each of their failing instances, unless the
    /// route is known not to serve.
    pub(crate) fn add_failing_requests(&mut self) -> Vec<Finding> {
        let mut found = Vec::new();
        if self.keys.traffic.routes.is_empty() {
            return found;
        }
        let lacks_routes = self.unrouted().next().is_some();
        let routes = self.routes.values_mut();
        let mut routes: BTreeMap<_, _> = routes
            .map(|route| (route.route.to_string(), route))
            .collect();
        for traffic in &self.keys.traffic.routes {
            let route = routes.get_mut(&traffic.route);
            if let Some(route) = route.as_ref().filter(|route| route.is_intended()) {
                if route.condition == Condition::Held {
                    found.extend(note_on_held_route(traffic, lacks_routes));
                }
                continue;
            }
            let cause = route.as_ref().and_then(|route| route.cause.as_ref());
            let is_effect = cause.is_some_and(|cause| cause.evidence != Evidence::Possible);
            let cause = cause.map(Cause::sentence);
            let is_down = route
                .as_ref()
                .is_some_and(|route| route.condition == Condition::Failing && !route.serves);
            let mut problems = Vec::new();
            for (instance, problem) in traffic.problems() {
                let finding = Finding {
                    service: traffic.service.clone(),
                    text: format!("{}: {problem}", traffic.route),
                    hint: cause
                        .clone()
                        .unwrap_or_else(|| hint(&traffic.route, instance)),
                    is_effect,
                    ..Finding::of(Kind::Traffic, &traffic.route)
                };
                if !is_down {
                    found.push(finding.clone());
                    problems.push(problem);
                }
                self.failing_requests.push(FailingRequests {
                    instance,
                    has_cause: cause.is_some(),
                    finding,
                });
            }
            if !is_down {
                found.extend(notes_on_brief_errors(traffic));
            }
            if let Some(route) = route {
                route.fail_with(cause, &problems);
            }
        }
        found
    }
}

/// Whether a route's requests fail, and some have done so within the last minute.
pub(crate) fn has_failing_clients(traffic: &RouteSummary) -> bool {
    traffic.figures.status_5xx > 0 && traffic.problems().next().is_some()
}

/// Only notes: one client may have reloaded a broken page, or the whole site may be down.
fn notes_on_brief_errors(traffic: &RouteSummary) -> impl Iterator<Item = Finding> {
    let route = &traffic.route;
    traffic.instances.iter().filter_map(move |instance| {
        Some(Finding {
            service: traffic.service.clone(),
            text: format!("{route}: {}", instance.note.as_ref()?),
            hint: format!(
                "{}; `muster explain {}` tests the route",
                instance.hint(),
                word(route)
            ),
            severity: Severity::Note,
            ..Finding::of(Kind::Traffic, route)
        })
    })
}

/// Only a note: the replacement of a removed container may have failed, or bots may still visit a retired site.
fn note_on_held_route(traffic: &RouteSummary, lacks_routes: bool) -> Option<Finding> {
    let route = &traffic.route;
    let hint = if lacks_routes {
        "its container may be one of those that lack a route; `muster routes` lists them with the fix"
    } else {
        "start its service again, unless you have retired it"
    };
    has_failing_clients(traffic).then(|| Finding {
        service: traffic.service.clone(),
        text: format!("{route} has no instance any more, but its clients keep coming, and get 503"),
        hint: hint.to_owned(),
        severity: Severity::Note,
        ..Finding::of(Kind::Route, route)
    })
}

fn hint(route: &str, summary: &InstanceSummary) -> String {
    // The request queue of `muster deploy` is no container.
    let is_container =
        |instance: &&Instance| !instance.container_id.starts_with(stand_in::ID_PREFIX);
    match summary.instance.as_ref().filter(is_container) {
        None => format!(
            "`muster explain {}` says why no instance takes them",
            word(route)
        ),
        Some(instance) if instance.container_id.is_empty() => summary.hint(),
        Some(instance) => {
            let command = format!("docker stop {}", word(&instance.container));
            let test = format!(
                "after a fix, `muster explain {}` sends a request that ends this warning",
                word(route)
            );
            let polls = if summary.hangs {
                "; if these are long polls, answer them before their clients give up"
            } else {
                ""
            };
            format!(
                "{}{polls}; {test}; {}",
                summary.hint(),
                dismissed_by(&command)
            )
        }
    }
}

impl RouteVerdict<'_> {
    /// The reason begins with the known failure, or else with the `cause`.
    fn fail_with(&mut self, cause: Option<String>, problems: &[&str]) {
        let Some((first, others)) = problems.split_first() else {
            return;
        };
        let known = self
            .reason
            .take()
            .filter(|_| self.condition == Condition::Failing);
        let mut parts: Vec<String> = known.or(cause).into_iter().collect();
        parts.push((*first).to_owned());
        if !others.is_empty() {
            parts.push(format!("and {} more", others.len()));
        }
        (self.condition, self.reason) = (Condition::Failing, Some(parts.join("; ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_a_held_route_points_to_the_containers_that_lack_a_route() {
        let mut traffic = RouteSummary::default();
        traffic.figures.status_5xx = 1;
        traffic.instances.push(InstanceSummary {
            problem: Some("503".to_owned()),
            ..InstanceSummary::default()
        });
        let hint = |lacks_routes| note_on_held_route(&traffic, lacks_routes).unwrap().hint;
        assert!(hint(false).starts_with("start its service"));
        assert!(hint(true).contains("`muster routes`"));
    }
}
