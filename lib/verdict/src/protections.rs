//! The routes that refuse every request for the sake of a protection: one that a container's settings close, one that a container
//! without an instance holds, and a fixed route that a proxy has closed.

use catalog::agent::{ClosedRoute, LEFT_OUT_MAX, line};
use catalog::record::Record;
use catalog::report::ContainerState;
use catalog::route::{Route, lock};
use catalog::table::RejectedClaim;

use crate::routes::RouteVerdict;
use crate::services::name_of;
use crate::{ContainerName, Finding, Kind, Severity, Verdict, listed, word};

/// Names those of `records` whose settings close the route. Their correct replicas are not at fault.
pub(crate) fn closure(route: &Route, records: &[&Record]) -> Option<Finding> {
    let reason = route.closed_reason()?;
    let is_cause =
        |claimed: &Route| claimed == route || claimed.options.closed_parts.contains(route);
    let containers: Vec<ContainerName> = records
        .iter()
        .filter(|record| record.routes.iter().any(is_cause))
        .map(|record| ContainerName::new(&record.node, name_of(record)))
        .collect();
    let first = containers.first()?;
    Some(Finding {
        text: format!(
            "the route is closed by {}: {reason}",
            listed(containers.iter().map(ToString::to_string))
        ),
        hint: format!(
            "on {}, correct that label, policy or flag; `muster registrator lint {}` there lists all",
            line(&first.host),
            word(&first.name)
        ),
        containers,
        ..Finding::of(Kind::Route, &route.to_string())
    })
}

/// Warns of the first instance whose settings close a route that the other instances serve.
pub(crate) fn closed_replica(route: &RouteVerdict<'_>) -> Option<Finding> {
    let mut own = route
        .rejected
        .iter()
        .filter(|claim| claim.route.owned_by.is_none() && claim.record.name == route.service);
    let finding = own.find_map(|claim| closure(claim.route, &[claim.record]))?;
    Some(Finding {
        service: route.service.to_owned(),
        text: line(&format!(
            "{} is served only by the other instances: {}",
            route.route, finding.text
        )),
        severity: Severity::Warning,
        ..finding
    })
}

/// Why a claim does not count. Names the container if its own settings close the route.
#[must_use]
pub fn rejection(claim: &RejectedClaim<'_>) -> String {
    match closure(claim.route, &[claim.record]) {
        Some(finding) if claim.route.owned_by.is_none() => finding.text,
        _ => claim.reason.clone(),
    }
}

impl Verdict<'_> {
    /// Whether a route has a protection. Without an instance, only its lock tells that.
    #[must_use]
    pub fn is_protected(&self, route: &RouteVerdict<'_>) -> bool {
        route.route.options.access.is_protected()
            || self.keys.held_by.contains_key(&lock::name(route.route))
    }

    /// Names the container that holds a protected route without an instance, and says how to release the route.
    #[must_use]
    pub fn hold(&self, route: &RouteVerdict<'_>) -> Option<Finding> {
        let name = lock::name(route.route);
        let is_down = route.instances().is_empty() && route.withheld.is_empty();
        let held = self.keys.held_by.get(&name).filter(|_| is_down)?;
        let (container, host) = (word(&held.container), line(&held.host));
        let is_removed = route.outages.iter().any(|(_, outage)| {
            outage.container == held.container && outage.state == ContainerState::Gone
        });
        let (until, release) = if is_removed {
            let until =
                format!("until the crash of the container {container} on {host} is dismissed");
            (until, "muster drain")
        } else {
            let until = format!("as long as the container {container} exists on {host}");
            (until, "docker rm --force")
        };
        Some(Finding {
            service: route.service.to_owned(),
            text: format!("{} is protected, so it answers 503 {until}", route.route),
            hint: format!(
                "to release the route, run `{release} {container}` on {host} unless that host is gone, \
                 then wait for --route-hold or run `muster ctl del '{}{name}'`",
                self.keys.lock_prefix()
            ),
            severity: Severity::Note,
            ..Finding::of(Kind::Container, &format!("{host}/{}", held.container))
        })
    }

    /// The fixed routes that the proxies have closed, each with its finding.
    pub fn closed_routes(&self) -> impl Iterator<Item = (&ClosedRoute, Finding)> {
        self.front_ends.iter().flat_map(|proxy| {
            proxy.proxy.closed.iter().take(LEFT_OUT_MAX).map(|closed| {
                let finding = Finding {
                    service: line(&closed.service),
                    text: line(&format!("{}: {closed}", proxy.name)),
                    hint: closed.hint().to_owned(),
                    severity: if closed.is_part {
                        Severity::Note
                    } else {
                        Severity::Warning
                    },
                    ..Finding::of(Kind::Route, &format!("{}{}", closed.host, closed.path))
                };
                (closed, finding)
            })
        })
    }
}
