//! The verdict on each route. A route takes the steps of `muster explain` that need no connection. Its first failing step is the
//! reason, and the state of its containers tells a fault from an operator's act.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{self, CONFD_PREFIX, Withheld};
use catalog::expected;
use catalog::record::{Record, State};
use catalog::report::{Ending, Outage};
use catalog::route::{Route, lock};
use catalog::table::{RejectedClaim, ServedRoute, Table, order};
use serde::Serialize;

use crate::outages::{is_crashing, is_deaf};
use crate::protections::closure;
use crate::trace::Trace;
use crate::traffic::has_failing_clients;
use crate::{Cause, Chain, Finding, Kind, Severity, Verdict};

/// Steps for the containers without a record, of each sort.
const ABSENT_STEPS_MAX: usize = 3;

/// Only `Failing` is a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// Not "ok": the instances may still refuse the requests.
    Routed,
    /// It serves, but has a rival or has lost an instance, for example.
    #[serde(rename = "warning")]
    Impaired,
    Starting,
    /// Its instances are drained or in maintenance, or have the weight 0.
    Drained,
    /// An operator has stopped its containers.
    Stopped,
    /// It has no container, and no host expects one.
    Held,
    Failing,
}

/// Each `&str` beside a container is its host.
#[derive(Debug)]
pub struct RouteVerdict<'a> {
    pub route: &'a Route,
    /// The owner, or else the first service that wants the route.
    pub service: &'a str,
    pub served: Option<ServedRoute<'a>>,
    pub rejected: Vec<RejectedClaim<'a>>,
    pub withheld: Vec<(&'a str, &'a Withheld)>,
    /// Its containers that exist and do not work, the worst first.
    pub outages: Vec<(&'a str, &'a Outage)>,
    pub condition: Condition,
    /// Whether requests can reach an instance. A failing route may still serve some.
    pub serves: bool,
    /// The instances that take traffic, on hosts that answer.
    pub up: usize,
    /// The text of its worst step.
    pub reason: Option<String>,
    /// What most likely makes its service's calls fail.
    pub cause: Option<Cause>,
    pub finding: Option<Finding>,
    /// The names of its containers that were removed.
    removed: Vec<(&'a str, &'a str)>,
}

/// How far requests get once a route has an instance.
#[derive(Default)]
struct Way {
    is_open: bool,
    /// The first host or front end that fails. All its routes have one incident.
    culprit: Option<(Kind, String)>,
}

impl<'a> RouteVerdict<'a> {
    fn of<'m>(
        all: &'m mut BTreeMap<String, Self>,
        route: &'a Route,
        service: &'a str,
    ) -> &'m mut Self {
        all.entry(lock::name(route)).or_insert_with(|| Self {
            route,
            service,
            served: None,
            rejected: Vec::new(),
            withheld: Vec::new(),
            outages: Vec::new(),
            condition: Condition::Routed,
            serves: false,
            up: 0,
            reason: None,
            cause: None,
            finding: None,
            removed: Vec::new(),
        })
    }

    #[must_use]
    pub fn instances(&self) -> &[&'a Record] {
        self.served.as_ref().map_or(&[], |served| &served.instances)
    }

    /// The states of its service's instances, registered or withheld.
    pub fn states(&self) -> impl Iterator<Item = State> {
        let registered = self.instances().iter().map(|one| one.state);
        registered.chain(self.awaited().map(|(_, one)| one.state))
    }

    /// The hosts of its containers.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        let registered = self.instances().iter().map(|one| &*one.node);
        let withheld = self.withheld.iter().map(|one| one.0);
        registered
            .chain(withheld)
            .chain(self.outages.iter().map(|one| one.0))
    }

    /// Lists of routes leave out one that an operator has ended, once its hold is over.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.served.is_some() || !self.is_intended()
    }

    /// Whether it serves nothing because an operator wants that. Its clients' errors are no fault then.
    #[must_use]
    pub fn is_intended(&self) -> bool {
        matches!(
            self.condition,
            Condition::Drained | Condition::Stopped | Condition::Held
        )
    }

    pub(crate) fn has_no_sound_instance(&self) -> bool {
        let mut usable = self.instances().iter().filter(|one| one.takes_traffic());
        usable.all(|record| self.outages.iter().any(|one| is_crashing(record, *one)))
    }

    /// The withheld instances that will serve the route once their checks pass.
    fn awaited(&self) -> impl Iterator<Item = (&'a str, &'a Withheld)> {
        let all = self.withheld.iter().copied();
        all.filter(|(_, one)| one.service == self.service)
    }

    /// The condition of a route with a failed step.
    fn failed_condition(&self) -> Condition {
        let has_ending = |ending| self.outages.iter().any(|(_, one)| one.ending == ending);
        let has_state = |state| self.states().any(|one| one == state);
        let is_broken = self.route.options.access.is_closed()
            || self.instances().iter().any(|one| one.takes_traffic());
        if is_broken || has_state(State::Down) || has_ending(Ending::Failed) {
            Condition::Failing
        } else if has_state(State::Starting) {
            Condition::Starting
        } else if !self.instances().is_empty() {
            Condition::Drained
        } else if self.rejected.is_empty() && has_ending(Ending::Stopped) {
            Condition::Stopped
        } else if self.rejected.is_empty() && self.outages.is_empty() {
            Condition::Held
        } else {
            Condition::Failing
        }
    }
}

impl<'a> Verdict<'a> {
    /// The narrowest route for an address, whether or not it serves.
    #[must_use]
    pub fn route_for(&self, requested: &Route) -> Option<&RouteVerdict<'a>> {
        let known = self
            .routes
            .values()
            .filter(|one| one.is_listed() || !one.outages.is_empty());
        let matching = known.filter(|one| one.route.matches(&requested.host, &requested.path));
        matching.min_by_key(|one| order(one.route))
    }

    /// The routes that these records claim and cannot serve, as `ROUTE: reason`. An instance that is merely out of traffic has none.
    pub fn unserved(&self, is_wanted: impl Fn(&Record) -> bool) -> Vec<(&'a Record, String)> {
        let refusal = |record: &'a Record, route: &Route| {
            let name = lock::name(route);
            let one = self.routes.get(&name)?;
            let lost = one.rejected.iter().find(|one| one.record == record);
            let left_out = self
                .front_ends
                .iter()
                .find_map(|one| one.proxy.left_out.get(&name));
            let blocked = one.reason.as_ref().filter(|_| one.up > 0 && !one.serves);
            let other = lost.map(|one| &one.reason).or(left_out).or(blocked);
            let closed = closure(route, &[record]).map(|finding| finding.text);
            let reason = closed.as_ref().or(other)?;
            Some((record, format!("{route}: {reason}")))
        };
        let wanted = self.keys.records.iter().filter(|one| is_wanted(one));
        let claims =
            wanted.flat_map(|record| record.routes.iter().map(move |route| (record, route)));
        claims
            .filter_map(|(record, route)| refusal(record, route))
            .collect()
    }

    /// A route's steps, without those for the calls of its service.
    #[must_use]
    pub fn trace(&self, one: &RouteVerdict<'a>) -> Trace {
        let mut trace = Trace::default();
        if one.condition == Condition::Held
            && let Some(label) = self
                .unrouted_for(one.route)
                .or_else(|| self.lost_label(one))
        {
            trace.report("label", &label, false);
        } else {
            self.follow(&mut trace, one, &self.table.routes);
        }
        trace
    }

    /// The finding for a running container that has replaced one of the route's, and gets no route.
    fn lost_label(&self, route: &RouteVerdict<'a>) -> Option<Finding> {
        let mut labels = self.unrouted().map(|(_, label)| label);
        labels.find(|label| {
            route
                .removed
                .iter()
                .any(|(host, name)| label.names(host, name))
        })
    }

    /// The finding for the running container that would get a request, if it had the route that it asks for.
    #[must_use]
    pub fn unrouted_for(&self, requested: &Route) -> Option<Finding> {
        let matching = self.unrouted().filter_map(|(unrouted, finding)| {
            let routes = unrouted.routes.iter();
            let routes = routes.filter(|route| route.matches(&requested.host, &requested.path));
            Some((routes.min_by_key(|route| order(route))?, finding))
        });
        let (missing, finding) = matching.min_by_key(|(route, _)| order(route))?;
        let takes_request =
            |present: &RouteVerdict<'a>| match order(present.route).cmp(&order(missing)) {
                Ordering::Less => true,
                Ordering::Equal => present.states().next().is_some(),
                Ordering::Greater => false,
            };
        let is_taken = self.route_for(requested).is_some_and(takes_request);
        (!is_taken).then_some(finding)
    }

    pub(crate) fn judge_routes(&self) -> BTreeMap<String, RouteVerdict<'a>> {
        let mut all = BTreeMap::new();
        for served in &self.table.routes {
            RouteVerdict::of(&mut all, served.route, served.service).served = Some(served.clone());
        }
        for one in &self.table.rejected {
            RouteVerdict::of(&mut all, one.route, &one.record.name)
                .rejected
                .push(one.clone());
        }
        for &(host, one) in &self.withheld {
            for route in &one.routes {
                RouteVerdict::of(&mut all, route, &one.service)
                    .withheld
                    .push((host, one));
            }
        }
        for (host, outage) in self.outages() {
            for route in &outage.routes {
                let one = RouteVerdict::of(
                    &mut all,
                    route,
                    outage.services.first().map_or("", |name| name),
                );
                match outage.ending {
                    Ending::Removed => one.removed.push((host, &outage.container)),
                    _ => one.outages.push((host, outage)),
                }
            }
        }
        let mut chains = BTreeMap::new();
        for one in all.values_mut() {
            one.outages.sort_by_key(|(_, outage)| outage.ending);
            let chain = chains
                .entry(one.service)
                .or_insert_with(|| self.graph.chain(one.service));
            self.judge_route(one, chain);
        }
        all
    }

    fn judge_route(&self, one: &mut RouteVerdict<'a>, chain: &Chain) {
        let mut trace = Trace::default();
        let way = self.follow(&mut trace, one, &[]).unwrap_or_default();
        let silent = &self.keys.places.silent;
        let usable = one.instances().iter().filter(|one| one.takes_traffic());
        let is_listening =
            |record: &Record| !one.outages.iter().any(|outage| is_deaf(record, *outage));
        one.up = usable
            .filter(|record| !silent.contains(&record.node) && is_listening(record))
            .count();
        one.serves = way.is_open && one.up > 0;
        one.cause = chain.causes.first().cloned();
        let mut culprit = way.culprit;
        if trace.has_failed {
            one.condition = one.failed_condition();
        }
        if one.condition == Condition::Stopped && self.is_missed(one) {
            one.condition = Condition::Failing;
        }
        if one.condition == Condition::Held && one.removed.is_empty() {
            // Its container is not known, and may be on a host that cannot report it.
            culprit = silent.first().map(|host| (Kind::Host, host.clone()));
            if culprit.is_some() || self.graph.reports().next().is_none() {
                one.condition = Condition::Failing;
            }
        } else if let Some((host, _)) = one.outages.first().filter(|_| one.up == 0)
            && self.graph.engine_fault(host).is_some()
        {
            (one.condition, culprit) =
                (Condition::Failing, Some((Kind::Engine, (*host).to_owned())));
        }
        if !one.is_intended() {
            trace.calls(chain, 0);
        }
        let worst = trace.worst();
        if !trace.has_failed && (worst.is_some() || one.states().any(|state| state == State::Down))
        {
            one.condition = Condition::Impaired;
        }
        one.reason = worst.map(|(text, _)| agent::line(text));
        let severity = match one.condition {
            Condition::Routed | Condition::Impaired => {
                one.finding = crate::protections::closed_replica(one);
                return;
            }
            Condition::Held => return,
            Condition::Starting | Condition::Drained | Condition::Stopped => Severity::Note,
            Condition::Failing => Severity::Warning,
        };
        let (kind, subject) = culprit.unwrap_or_else(|| (Kind::Route, one.route.to_string()));
        let effect = if one.serves {
            "may fail"
        } else {
            "is not served"
        };
        one.finding = worst.map(|(text, hint)| Finding {
            service: one.service.to_owned(),
            text: format!("{} {effect}: {}", one.route, agent::line(text)),
            hint: match kind {
                Kind::Host => format!("`muster hosts` says what is wrong with {subject}"),
                _ => hint.to_owned(),
            },
            severity,
            containers: trace.containers.clone(),
            // The hint for a host is not that of the cause.
            is_effect: trace.has_cause && kind != Kind::Host,
            ..Finding::of(kind, &subject)
        });
    }

    /// Whether the start of the route's container has failed, and clients keep coming. Without them, it may be an experiment.
    fn is_missed(&self, route: &RouteVerdict<'a>) -> bool {
        let mut all = self.keys.traffic.routes.iter();
        route.outages.iter().any(|(_, outage)| outage.is_suspect)
            && all.any(|traffic| {
                has_failing_clients(traffic) && traffic.route == route.route.to_string()
            })
    }

    /// The steps for the containers that claim a route and do not work.
    fn follow_absent(&self, trace: &mut Trace, one: &RouteVerdict<'a>) {
        let is_served = !one.instances().is_empty();
        let mut awaited = Vec::from_iter(one.awaited());
        // Every update starts a container next to those that serve, and stops another.
        awaited.retain(|(_, one)| !is_served || one.state == State::Down);
        awaited.sort_by_key(|(_, one)| one.state != State::Down);
        for (node, one) in awaited.iter().take(ABSENT_STEPS_MAX) {
            trace.report("container", &Finding::withheld(node, one), is_served);
        }
        for (host, outage) in one.outages.iter().take(ABSENT_STEPS_MAX) {
            let is_named = awaited
                .iter()
                .any(|(node, one)| node == host && one.container == outage.container);
            if !is_named && (!is_served || outage.ending == Ending::Failed) {
                let finding = self.describe(host, outage);
                trace.report("container", &finding, !one.has_no_sound_instance());
            }
        }
    }

    /// `others` are searched for routes that lose despite their priority.
    fn follow(
        &self,
        trace: &mut Trace,
        one: &RouteVerdict<'a>,
        others: &[ServedRoute<'a>],
    ) -> Option<Way> {
        self.follow_absent(trace, one);
        if trace.has_failed && one.instances().is_empty() {
            return None;
        }
        // With the route in front, another one that matches the same address does not take its place.
        let routes = one
            .served
            .iter()
            .flat_map(|own| std::iter::once(own).chain(others));
        let table = Table {
            routes: routes.cloned().collect(),
            rejected: one.rejected.clone(),
        };
        let served = trace.route(&table, one.route, None, self)?;
        trace.login(served, &self.table, &self.records)?;
        let mut way = Way {
            is_open: self.front_ends.is_empty(),
            culprit: None,
        };
        let nodes = BTreeSet::from_iter(served.instances.iter().map(|one| &one.node));
        for host in self
            .fleet
            .hosts
            .iter()
            .filter(|host| nodes.contains(&host.name))
        {
            let is_silent = self.keys.places.silent.contains(&host.name);
            let fault = is_silent.then(|| "it does not answer the leader".to_owned());
            if trace.hop(&self.fleet, host, fault).is_none() {
                way.culprit.get_or_insert((Kind::Host, host.name.clone()));
            }
        }
        if !self.keys.may_read(CONFD_PREFIX) {
            let text = format!("not checked: this user may not read {}", agent::PREFIX);
            trace.note("access", text);
        } else if self.front_ends.is_empty() && self.keys.expects_proxy {
            let key = expected::proxy_key(self.keys.registry());
            let hint = format!(
                "start muster's proxy again; if another proxy has replaced it, `muster ctl del {key}` dismisses this warning"
            );
            trace.fail::<()>("proxy", "no proxy reports any more", hint);
            (way.is_open, way.culprit) = (false, Some((Kind::FrontEnd, "proxy".to_owned())));
        } else if self.front_ends.is_empty() {
            let text = "no confd announces that it serves routes; `muster up --proxy` starts one";
            trace.warn("proxy", text);
        }
        for front_end in trace.proxies_for(&self.front_ends, one.route) {
            // It serves on with its last good file.
            let is_stale =
                front_end.failure.is_some() && front_end.proxy.omission(one.route).is_none();
            if is_stale && !trace.has_failed {
                way.culprit = Some((Kind::FrontEnd, front_end.name.clone()));
            }
            way.is_open |= trace.front_end(front_end, served).is_some() || is_stale;
        }
        trace.different_additions(&self.front_ends, one.route);
        Some(way)
    }
}
