//! For `muster explain`: finds the containers that claim an address and have no record, and the reason for each.
//! The registrators' statuses name those that a check withholds, that have ended or that lack a route. This host's engine
//! may know more.

use agent::clock::unix_nanos;
use catalog::agent::{MISSING_ROUTES_MAX, Withheld};
use catalog::report::Ending;
use catalog::route::Route;
use catalog::table::Table;
use verdict::trace::Trace;
use verdict::{Condition, Finding, Keys, Verdict};

use super::inspector::Inspector;
use crate::rules::container::{Container, Run};
use crate::rules::routes::Claims;

/// Each costs a request to the engine, and a host may keep thousands.
const STOPPED_MAX: usize = 50;

/// Most of them concern other addresses. `muster routes` lists all.
const UNROUTED_MAX: usize = 5;

/// The worst come first.
const ENDED_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Absent {
    /// With the name of the host.
    withheld: Vec<(String, Withheld)>,
    /// The names of those in `unable` whose health check has no result in the engine.
    starting: Vec<String>,
    /// The containers that lack a route, which may be for another address.
    unrouted: Vec<Finding>,
    /// Containers of this host that the engine shows as unable to serve: name, reason and hint.
    unable: Vec<(String, String, String)>,
    /// Containers of this host that should have a record.
    able: Vec<String>,
    /// What has happened to the route's containers on any host.
    ended: Vec<Finding>,
    /// Whether the narrowest route is dead, even if a wider one takes its requests.
    is_failing: bool,
    /// The hosts that cannot report their containers.
    silent: Vec<String>,
}

/// Whether a container with these missing routes may lack the route for a request. The list may be unknown or incomplete.
pub(super) fn may_lack(missing: &[Route], requested: &Route) -> bool {
    let is_match = |route: &Route| route.matches(&requested.host, &requested.path);
    missing.is_empty() || missing.len() == MISSING_ROUTES_MAX || missing.iter().any(is_match)
}

impl Absent {
    /// Finds none without the permission to read statuses.
    pub(super) fn new(keys: &Keys, verdict: &Verdict<'_>, requested: &Route) -> Self {
        let mut absent = Self::default();
        absent.silent.extend(keys.places.silent.iter().cloned());
        let is_match = |route: &Route| route.matches(&requested.host, &requested.path);
        for &(node, one) in verdict
            .withheld
            .iter()
            .filter(|(_, one)| one.routes.iter().any(is_match))
        {
            absent.withheld.push((node.to_owned(), one.clone()));
        }
        let mut unrouted: Vec<_> = verdict.unrouted().collect();
        unrouted.retain(|(unrouted, _)| may_lack(&unrouted.routes, requested));
        unrouted.sort_by_key(|(unrouted, _)| !unrouted.routes.iter().any(is_match));
        absent.unrouted = unrouted.into_iter().map(|(_, finding)| finding).collect();
        if let Some(route) = verdict.route_for(requested) {
            let is_named =
                |name: &str| absent.withheld.iter().any(|(_, one)| one.container == name);
            let outages = route.outages.iter().filter(|(_, one)| {
                !is_named(&one.container) && (!route.serves || one.ending == Ending::Failed)
            });
            absent.ended = outages
                .take(ENDED_MAX)
                .map(|(host, one)| verdict.describe(host, one))
                .collect();
            absent.is_failing = route.condition == Condition::Failing && !route.serves;
        }
        absent
    }

    /// Notes a container that claims the address but is paused, restarting or unhealthy. Returns the claimed route.
    pub(super) fn add_if_unable(
        &mut self,
        inspector: &Inspector,
        container: &Container,
        requested: &Route,
    ) -> Option<Route> {
        let name = &container.name;
        let gate = inspector.rules.gate.evaluate(container, unix_nanos());
        let (reason, hint) = match (container.run, gate.blocked_reason) {
            (Run::Paused, _) => (
                "it is paused".to_owned(),
                format!("run `docker unpause {name}`"),
            ),
            (Run::Restarting, _) => (
                "it has exited and waits for its restart".to_owned(),
                format!("see `docker logs {name}`"),
            ),
            (Run::Stopped, _) => (
                "it does not run".to_owned(),
                format!("see `docker logs {name}`, and run `docker start {name}`"),
            ),
            (Run::Running, reason) => (
                reason?,
                format!("`docker inspect {name}` shows the check's output under Health"),
            ),
        };
        let claims = Claims::from_container(container, &inspector.rules.context);
        let route = claims.matching(requested)?.clone();
        let is_it = |(node, one): &(String, Withheld)| {
            *node == inspector.rules.node && one.container == *name
        };
        if !self.withheld.iter().any(is_it) {
            self.unable.push((name.clone(), reason, hint));
            if gate.awaits_check && container.run == Run::Running {
                self.starting.push(name.clone());
            }
        }
        Some(route)
    }

    pub(super) fn add_able(&mut self, container: &Container) {
        self.able.push(container.name.clone());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.withheld.is_empty() && self.unable.is_empty()
    }

    /// Returns `None` if the containers are the whole explanation.
    pub(super) async fn report(
        mut self,
        trace: &mut Trace,
        table: &Table<'_>,
        requested: &Route,
        inspector: Option<&Inspector>,
    ) -> Option<()> {
        let is_match = |route: &Route| route.matches(&requested.host, &requested.path);
        let route = table.routes.iter().find(|served| is_match(served.route));
        let has_records = route.is_some_and(|served| !served.instances.is_empty())
            || table.rejected.iter().any(|refused| is_match(refused.route));
        // A container with a wider route matches too, and has its record.
        let records = || table.routes.iter().flat_map(|served| &served.instances);
        let registered = || records().filter_map(|record| record.container.as_ref());
        self.able
            .retain(|name| registered().all(|container| container.name != *name));
        // The registrator runs the first health check before the engine does.
        self.unable.retain(|(name, ..)| {
            !self.starting.contains(name) || registered().all(|container| container.name != *name)
        });
        let is_running = !self.is_empty() || !self.able.is_empty();
        if !has_records && !is_running {
            self.add_newest_stopped(inspector, requested).await;
            self.note_unrouted(trace);
        }
        for finding in &self.ended {
            trace.report("container", finding, has_records && !self.is_failing);
        }
        for (node, one) in &self.withheld {
            trace.report("container", &Finding::withheld(node, one), has_records);
        }
        for (name, reason, hint) in &self.unable {
            trace.absent(
                format!("{name} gets no requests: {reason}"),
                hint,
                has_records,
            );
        }
        if let Some(name) = self
            .able
            .first()
            .filter(|_| !has_records && self.is_empty())
        {
            let hint = format!(
                "`muster agents` must list a registrator on this host; `muster explain {name}` shows what it would write"
            );
            trace.absent(format!("{name} runs, but has no record"), hint, false);
        }
        // The holder of a route without instances is worth naming only if nothing runs.
        let is_complete = is_running || (route.is_none() && trace.has_failed);
        (has_records || !is_complete).then_some(())
    }

    fn note_unrouted(&self, trace: &mut Trace) {
        if !self.silent.is_empty() {
            let hosts = verdict::listed(&self.silent);
            trace.note("container", format!("it may be on a silent host: {hosts}"));
        }
        for finding in self.unrouted.iter().take(UNROUTED_MAX) {
            trace.note("container", format!("perhaps: {}", finding.text));
        }
        if self.unrouted.len() > UNROUTED_MAX {
            trace.note("container", "`muster routes` lists more that lack a route");
        }
    }

    async fn add_newest_stopped(
        &mut self,
        inspector: Option<&Inspector>,
        requested: &Route,
    ) -> Option<Route> {
        let inspector = inspector?;
        for id in inspector.engine.stopped_now(STOPPED_MAX).await {
            if let Ok(Some(container)) = inspector.engine.inspect_now(&id).await
                && let Some(route) = self.add_if_unable(inspector, &container, requested)
            {
                return Some(route);
            }
        }
        None
    }
}
