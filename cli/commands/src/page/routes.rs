//! Pure: the routes of the page's report. Each route takes the steps of `muster explain` that need no connection, and
//! its worst step is its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use catalog::agent::{self, FrontEnd, Withheld};
use catalog::certificate::{self, names_for};
use catalog::record::{Record, State};
use catalog::route::{ANY_HOST, Route, lock};
use catalog::table::{RejectedClaim, ServedRoute, Table};
use serde_json::{Value, json};
use verdict::trace::{Trace, Verdict};
use verdict::{Chain, Graph};

use super::options::options;
use super::report::{Keys, certificate, withheld};
use crate::certificates::rows::Row;
use crate::overview::table::Tone;

/// The notes of these steps are warnings; other notes only inform.
const WARNING_STEPS: [&str; 5] = ["cause", "owner", "container", "reach", "front end"];

/// 3 steps for withheld instances; the list of instances has all.
const WITHHELD_STEPS_MAX: usize = 3;

/// Everything that names one route.
#[derive(Debug)]
struct Claims<'a> {
    route: &'a Route,
    served: Option<&'a ServedRoute<'a>>,
    rejected: Vec<&'a RejectedClaim<'a>>,
    withheld: Vec<&'a (String, Withheld)>,
}

#[derive(Debug)]
pub(super) struct Routes<'a> {
    keys: &'a Keys,
    table: &'a Table<'a>,
    records: Vec<&'a Record>,
    /// By the name of the route's lock.
    claims: BTreeMap<String, Claims<'a>>,
    /// The certificates that routes use or lack, by each of their names.
    certificates: BTreeMap<&'a str, &'a Row>,
    /// By service.
    chains: BTreeMap<&'a str, Chain>,
    now: i64,
}

impl<'a> Claims<'a> {
    fn of<'m>(all: &'m mut BTreeMap<String, Self>, route: &'a Route) -> &'m mut Self {
        all.entry(lock::name(route)).or_insert_with(|| Self {
            route,
            served: None,
            rejected: Vec::new(),
            withheld: Vec::new(),
        })
    }

    fn instances(&self) -> &[&'a Record] {
        self.served.map_or(&[], |served| &served.instances)
    }

    /// The owner, or else the first service that wants the route.
    fn service(&self) -> &'a str {
        let owner = self.served.map(|served| served.service);
        let rejected = || self.rejected.first().map(|one| &*one.record.name);
        let withheld = || self.withheld.first().map(|(_, one)| &*one.service);
        owner
            .or_else(rejected)
            .or_else(withheld)
            .unwrap_or_default()
    }

    /// The withheld instances that will serve the route once their checks pass.
    fn awaited(&self) -> impl Iterator<Item = &'a (String, Withheld)> {
        let all = self.withheld.iter().copied();
        all.filter(|(_, one)| one.service == self.service())
    }
}

impl<'a> Routes<'a> {
    pub(super) fn new(
        (keys, graph): (&'a Keys, &Graph<'_>),
        table: &'a Table<'a>,
        rows: &'a [Row],
        now: i64,
    ) -> Self {
        let mut claims = BTreeMap::new();
        for served in &table.routes {
            Claims::of(&mut claims, served.route).served = Some(served);
        }
        for one in &table.rejected {
            Claims::of(&mut claims, one.route).rejected.push(one);
        }
        for one in &keys.withheld {
            for route in &one.1.routes {
                Claims::of(&mut claims, route).withheld.push(one);
            }
        }
        let mut rows = Vec::from_iter(rows.iter().filter(|row| row.is_routed));
        // A later row replaces an earlier one.
        rows.sort_by_key(|row| row.problem.is_some());
        let named = |row: &'a Row| row.names().map(move |name| (name, row));
        let services = BTreeSet::from_iter(claims.values().map(Claims::service));
        Self {
            chains: services
                .into_iter()
                .map(|name| (name, graph.chain(name)))
                .collect(),
            keys,
            table,
            records: keys.records.iter().map(|(_, record)| record).collect(),
            claims,
            certificates: rows.into_iter().flat_map(named).collect(),
            now,
        }
    }

    /// One row for each route, the worst first.
    pub(super) fn rows(&self) -> Vec<Value> {
        let row = |claims| self.row(claims, &self.trace(claims, &[]));
        let mut rows = Vec::from_iter(self.claims.values().map(row));
        rows.sort_by_key(|(tone, _)| std::cmp::Reverse(*tone));
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// The row of one route, with its steps, instances, front ends, certificate and options.
    pub(super) fn describe(&self, name: &str) -> Option<Value> {
        let printed = || {
            self.claims
                .values()
                .find(|one| one.route.to_string() == name)
        };
        let claims = self.claims.get(name).or_else(printed)?;
        let route = claims.route;
        let mut trace = self.trace(claims, &self.table.routes);
        if !trace.has_failed {
            trace.note("response", "not checked: this page sends no request");
        }
        let (_, mut value) = self.row(claims, &trace);
        let served = claims.instances().iter().map(|one| instance(one, None));
        let rejected = claims.rejected.iter();
        let rejected = rejected.map(|one| instance(one.record, Some(&one.reason)));
        let withheld = claims.withheld.iter().copied().map(withheld);
        let front_end = |one: &FrontEnd| {
            let mut trace = Trace::default();
            Self::front_end(&mut trace, claims, one);
            let failure = trace
                .steps
                .iter()
                .find(|step| step.verdict == Verdict::Failed);
            let (tone, state) = failure.map_or((Tone::Good, "ok"), |_| (Tone::Bad, "failing"));
            json!({"name": one.name, "node": one.name.split('/').next(), "http": one.proxy.http, "https": one.proxy.https,
                "tone": tone, "state": state, "problem": failure.map(|step| &step.text)})
        };
        let host = if route.host == ANY_HOST {
            ""
        } else {
            &route.host
        };
        // An invalid route may contain a quote.
        let command = route
            .check()
            .ok()
            .map(|()| format!("muster explain '{host}{}'", route.path));
        value["command"] = command.into();
        value["chain"] = json!(self.chains.get(claims.service()));
        value["steps"] = json!(trace.steps);
        value["instances"] = withheld.chain(served).chain(rejected).collect();
        value["front_ends"] = self.keys.front_ends.iter().map(front_end).collect();
        value["certificate"] = json!(
            self.certificate(route)
                .map(|row| certificate(row, self.now))
        );
        value["options"] = json!(options(route));
        Some(value)
    }

    fn row(&self, claims: &Claims<'_>, trace: &Trace) -> (Tone, Value) {
        let (route, instances) = (claims.route, claims.instances());
        let mut steps = trace.steps.iter();
        let failure = steps.clone().find(|step| step.verdict == Verdict::Failed);
        let warning = steps
            .find(|step| step.verdict == Verdict::Note && WARNING_STEPS.contains(&&*step.name));
        let states = instances.iter().map(|one| one.state);
        let states = Vec::from_iter(states.chain(claims.awaited().map(|(_, one)| one.state)));
        let count = |state| states.iter().filter(|one| **one == state).count();
        let is_starting = !states.is_empty() && count(State::Starting) == states.len();
        let (tone, state) = match (failure, warning) {
            (Some(_), _) if is_starting => (Tone::Warn, "starting"),
            (Some(_), _) => (Tone::Bad, "failing"),
            // Not "ok": the instances may still refuse the requests.
            (None, None) if count(State::Down) == 0 => (Tone::Good, "routed"),
            (None, _) => (Tone::Warn, "warning"),
        };
        let rivals = claims.rejected.iter();
        let rivals: BTreeMap<&str, &str> = rivals
            .filter(|one| claims.served.is_none() || one.record.name != claims.service())
            .map(|one| (&*one.record.name, &*one.reason))
            .collect();
        let cause = self
            .chains
            .get(claims.service())
            .and_then(|chain| chain.causes.first());
        let value = json!({
            "cause": cause.map(verdict::Cause::sentence),
            "name": lock::name(route), "text": route.to_string(), "notes": route.notes(), "url": self.url(route),
            "service": claims.service(), "rivals": rivals, "up": count(State::Up), "total": states.len(),
            "https": self.certificate(route).map(|row| row.source),
            "tone": tone, "state": state, "problem": failure.or(warning).map(|step| agent::line(&step.text)),
        });
        (tone, value)
    }

    /// `others` are searched for routes that lose despite their priority.
    fn trace(&self, claims: &Claims<'a>, others: &[ServedRoute<'a>]) -> Trace {
        let mut trace = Trace::default();
        self.follow(&mut trace, claims, others);
        if let Some(chain) = self.chains.get(claims.service()) {
            trace.calls(chain, self.now.saturating_mul(1_000_000_000));
        }
        trace
    }

    fn follow(
        &self,
        trace: &mut Trace,
        claims: &Claims<'a>,
        others: &[ServedRoute<'a>],
    ) -> Option<()> {
        let is_served = !claims.instances().is_empty();
        let mut awaited = Vec::from_iter(claims.awaited());
        // Every update starts a container next to those that serve.
        awaited.retain(|(_, one)| !is_served || one.state == State::Down);
        awaited.sort_by_key(|(_, one)| one.state != State::Down);
        for (node, one) in awaited.into_iter().take(WITHHELD_STEPS_MAX) {
            trace.withheld(node, one, is_served);
        }
        if trace.has_failed {
            return None;
        }
        // With the route in front, another one that matches the same address does not take its place.
        let table = Table {
            routes: claims
                .served
                .into_iter()
                .chain(claims.served.map_or(&[][..], |_| others))
                .cloned()
                .collect(),
            rejected: claims.rejected.iter().copied().cloned().collect(),
        };
        let locks = lock::registry_prefix(&self.keys.registry);
        let served = trace.route(&table, claims.route, None, &locks)?;
        trace.login(served, self.table, &self.records)?;
        let nodes = BTreeSet::from_iter(served.instances.iter().map(|one| &one.node));
        for row in nodes
            .into_iter()
            .filter_map(|node| self.keys.hosts.get(node))
        {
            let fault = row
                .silent_since()
                .map(|_| "it does not answer the leader".to_owned());
            trace.hop(&self.keys.fleet, &row.host, fault);
        }
        if !self.keys.may_read(agent::PREFIX) {
            let text = format!("not checked: this user may not read {}", agent::PREFIX);
            trace.note("access", text);
        } else if self.keys.front_ends.is_empty() {
            let text = "no confd announces that it serves routes; `muster up --proxy` starts one";
            trace.note("front end", text);
        }
        for front_end in &self.keys.front_ends {
            Self::front_end(trace, claims, front_end);
        }
        trace.different_additions(&self.keys.front_ends, claims.route);
        self.certificate_step(trace, claims.route)
    }

    fn front_end(trace: &mut Trace, claims: &Claims<'_>, one: &FrontEnd) -> Option<()> {
        trace.configuration(one, claims.route)?;
        trace.reach(one, claims.served?)?;
        trace.enforces(one, claims.route)
    }

    fn certificate_step(&self, trace: &mut Trace, route: &Route) -> Option<()> {
        let Some(row) = self.certificate(route) else {
            let text = match self.keys.may_read(certificate::PREFIX) {
                true => "none is known for this host".to_owned(),
                false => format!(
                    "not checked: this user may not read {}",
                    certificate::PREFIX
                ),
            };
            trace.note("certificate", text);
            return Some(());
        };
        let state = row.state(self.now);
        match (state.tone, row.issuer()) {
            (Tone::Bad, _) => {
                let hint =
                    "`muster certs` shows where it comes from, and what each front end serves";
                trace.fail("certificate", state.text, hint)?;
            }
            (_, Some(issuer)) => trace.pass("certificate", format!("from {issuer}")),
            (_, None) => trace.note("certificate", state.text),
        }
        Some(())
    }

    fn certificate(&self, route: &Route) -> Option<&'a Row> {
        let mut names = names_for(&route.host).into_iter();
        names.find_map(|name| self.certificates.get(&*name).copied())
    }

    /// The address for a browser; `None` for a wildcard or an invalid route.
    fn url(&self, route: &Route) -> Option<String> {
        if route.check().is_err() || route.host == ANY_HOST || route.host.starts_with('*') {
            return None;
        }
        let mut proxies = self.keys.front_ends.iter().map(|one| &one.proxy);
        let is_secure = self.certificate(route).and_then(Row::issuer).is_some();
        let secure = proxies
            .clone()
            .find_map(|one| one.https.filter(|_| is_secure));
        let (scheme, address, default) = match secure {
            Some(address) => ("https", Some(address), 443),
            None => ("http", proxies.find_map(|one| one.http), 80),
        };
        let port = address
            .map(|one| one.port())
            .filter(|port| *port != default);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        Some(format!("{scheme}://{}{port}{}", route.host, route.path))
    }
}

/// `reason` says why it gets no requests of this route.
fn instance(record: &Record, reason: Option<&str>) -> Value {
    let container = record.container.as_ref();
    json!({"service": record.name, "container": container.map_or(&record.id, |one| &one.name), "node": record.node,
        "address": SocketAddr::new(record.address, record.port), "state": record.state, "reason": reason})
}
