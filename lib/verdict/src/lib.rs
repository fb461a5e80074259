//! Says whether each route and service serves, and why not. Every view reads the same [`Keys`], and shows what [`judge`] finds.
//!
//! `routes.rs` judges a route by the steps of its `trace`, and `outages.rs` the containers and engines that do not work.
//! `graph.rs` judges one call between services, `chain.rs` follows the calls of one service, and `services.rs` lists their faults.
//! `traffic.rs` adds the clients' errors, `forwarders.rs` the callers that a private name refuses,
//! `hosts.rs` the hosts and `agents.rs` the files. Each result is a [`Finding`].
//! `names.rs` has the projects that wait for a name. `instances.rs` sums them up as the health of each instance and service.
//! Only `muster doctor` asks for the notes of `guessed_ports.rs`.

pub mod agents;
mod chain;
mod finding;
mod forwarders;
mod graph;
mod guessed_ports;
pub mod hosts;
mod instances;
mod keys;
mod lost_hosts;
mod names;
mod outages;
mod own_proxies;
mod protections;
mod routes;
mod services;
#[cfg(test)]
mod tests;
pub mod trace;
mod traffic;

use std::collections::BTreeMap;

use catalog::agent::{FrontEnd, Withheld};
use catalog::record::Record;
use catalog::report::{ContainerState, Outage};
use catalog::table::Table;
use serde::Serialize;

pub use self::chain::{Call, Chain, Node};
pub use self::finding::{ContainerName, Finding, Kind, Severity};
pub use self::graph::Graph;
pub use self::instances::{Health, InstanceVerdict, ServiceVerdict};
pub use self::keys::{Keys, PREFIXES};
pub use self::protections::rejection;
pub use self::routes::{Condition, RouteVerdict};
use self::trace::relays::Fleet;
pub use self::traffic::FailingRequests;

#[derive(Debug)]
pub struct Verdict<'a> {
    /// The warnings first, and among them causes before their effects.
    pub findings: Vec<Finding>,
    /// By the name of the route's lock.
    pub routes: BTreeMap<String, RouteVerdict<'a>>,
    /// Leaves out the routes that an operator has taken out of service.
    pub failing_requests: Vec<FailingRequests<'a>>,
    pub graph: Graph<'a>,
    pub table: Table<'a>,
    pub records: Vec<&'a Record>,
    /// Each with its host.
    pub withheld: Vec<(&'a str, &'a Withheld)>,
    pub front_ends: Vec<FrontEnd>,
    pub fleet: Fleet,
    /// The containers that have a port without a listener, each with its host.
    not_listening: Vec<(&'a str, &'a Outage)>,
    keys: &'a Keys,
}

#[must_use]
pub fn judge(keys: &Keys) -> Verdict<'_> {
    let mut verdict = Verdict {
        findings: Vec::new(),
        routes: BTreeMap::new(),
        failing_requests: Vec::new(),
        graph: Graph::new(keys),
        table: keys.table(),
        records: keys.records.iter().collect(),
        withheld: keys.withheld(),
        front_ends: FrontEnd::in_fleet(&keys.places.hosts, keys.proxies.clone()),
        fleet: Fleet {
            hosts: keys.places.hosts.clone(),
            statuses: keys.statuses.clone(),
        },
        not_listening: Vec::new(),
        keys,
    };
    verdict.not_listening = verdict
        .outages()
        .filter(|(_, outage)| outage.state == ContainerState::NotListening)
        .collect();
    verdict.routes = verdict.judge_routes();
    let mut all = Vec::from_iter(verdict.engine_faults());
    all.extend(verdict.lost_hosts());
    let calls = verdict.graph.broken_calls();
    let containers = verdict.failed_containers(&calls);
    all.extend(calls);
    all.extend(verdict.graph.single_problems());
    all.extend(verdict.graph.unfinished_updates());
    all.extend(
        verdict
            .routes
            .values()
            .filter_map(|one| one.finding.clone()),
    );
    all.extend(verdict.silent_hosts(&all));
    all.extend(containers);
    all.extend(verdict.name_findings());
    all.extend(verdict.own_proxy_findings());
    all.extend(verdict.finished_servers());
    all.extend(
        verdict
            .routes
            .values()
            .filter_map(|route| verdict.hold(route)),
    );
    all.extend(verdict.closed_routes().map(|(_, finding)| finding));
    all.extend(verdict.unrouted().map(|(_, finding)| finding));
    all.extend(verdict.add_failing_requests());
    all.extend(verdict.refused_callers(&keys.traffic));
    all.extend(keys.reported.values().flatten().cloned());
    all.extend(verdict.graph.notes());
    all.sort_by_key(|one| !one.is_warning());
    verdict.findings = all;
    verdict
}

/// Why calls fail, or may fail. Its texts hold names that containers and workers have chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The service that is not reached; empty if it is not known.
    pub service: String,
    pub text: String,
    pub hint: String,
    pub evidence: Evidence,
}

/// How well it is known that a cause makes calls fail, from least to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Evidence {
    /// Perhaps nothing needs the service. It is named only for a route that fails.
    Possible,
    /// A link leads nowhere, or has stopped beside containers that run.
    Broken,
    /// Connections are being refused.
    Refusing,
}

impl Cause {
    /// For the line after a failure that it explains.
    #[must_use]
    pub fn sentence(&self) -> String {
        match self.evidence {
            Evidence::Possible => format!("a possible cause: {}", self.text),
            _ => format!("the cause: {}", self.text),
        }
    }
}

/// Such as `h1, h2, h3 and 4 more`.
#[must_use]
pub fn listed<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    const SHOWN_MAX: usize = 3;
    let mut names = names.into_iter();
    let first = Vec::from_iter(
        names
            .by_ref()
            .take(SHOWN_MAX)
            .map(|name| catalog::agent::line(name.as_ref())),
    );
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A reported name for a command that the operator may paste. No engine accepts the characters that are replaced.
fn word(name: &str) -> String {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || "_.-/".contains(one);
    catalog::agent::line(name).replace(|one| !is_plain(one), "_")
}
