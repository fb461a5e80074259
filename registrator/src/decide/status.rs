//! [pure] The agent's status. Built by `agent::Agent::status`,
//! shown by `muster up`, and served as JSON by the HTTP API.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use catalog::agent::{Unrouted, Withheld};
use catalog::expected::Expected;
use catalog::names::{self, Entry};
use catalog::prometheus::targets;
use catalog::record::{Record, State};
use catalog::report::Report;
pub use catalog::route::{ANY_HOST, Route};
use catalog::table::{Claim, Table};
use serde::Serialize;

use crate::decide::latency::{Latency, LatencySummary};
use crate::decide::succession::Tenure;
use crate::decide::work::Work;
use crate::rules::desired::Demand;
use crate::rules::first_copy::Applicant;
use crate::rules::routes::ownership::Claimant;

/// A snapshot of the agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Status {
    /// Name of this host in the registry.
    pub node: String,
    /// Addresses of this host, those that published ports are registered with.
    pub addresses: Vec<IpAddr>,
    /// See [`catalog::agent::Registrator::unpublished`].
    #[serde(skip)]
    pub unpublished: bool,
    /// See [`catalog::agent::Registrator::on_demand`].
    #[serde(skip)]
    pub on_demand: bool,
    /// The demand that the instances reflect. Not merged.
    #[serde(skip)]
    pub demand: Option<Demand>,
    /// See [`catalog::agent::Registrator::stand_ins`].
    #[serde(skip)]
    pub has_stand_ins: bool,
    /// See [`catalog::overrides::Overrides::has_update`].
    #[serde(skip)]
    pub is_updating: bool,
    pub engine: Link,
    pub store: Link,
    /// Whether the first engine's agent fails to open a session, although no other agent has its node.
    #[serde(skip)]
    pub is_cut_off: bool,
    /// Whether every container that was running at startup has been inspected.
    pub synced: bool,
    /// Number of tracked containers.
    pub containers: usize,
    /// The start time of each of those that has no instance; `None` until it is inspected.
    #[serde(skip)]
    pub unregistered_since_nanos: Vec<Option<i64>>,
    /// The ids of the drained containers that do not run, by the key of their override. Not merged.
    #[serde(skip)]
    pub idle_drains: BTreeMap<String, String>,
    /// Number of containers with pending writes.
    pub pending: usize,
    /// Registered and pending instances, by service name.
    pub services: BTreeMap<String, Vec<Instance>>,
    /// The records of those instances as JSON, in any order.
    #[serde(skip)]
    pub records: Vec<Arc<[u8]>>,
    /// The routes that its containers claim, oldest container first.
    #[serde(skip)]
    pub claimants: Vec<Claimant>,
    /// For this engine's lock keeper; not merged.
    #[serde(skip)]
    pub tenure: Tenure,
    /// The ids of the stopped containers that hold protected routes or names; not merged.
    #[serde(skip)]
    pub stopped_holders: Vec<Arc<str>>,
    /// Whether an instance has a route that is closed, or takes no traffic for its routes.
    #[serde(skip)]
    pub has_idle_route: bool,
    /// How many of these belong to another service.
    pub routes_refused: usize,
    /// Containers and ports that run but are not registered, with the reason.
    pub skipped: Vec<Skipped>,
    /// The instances that a check or a failed write keeps out of the registry.
    #[serde(skip)]
    pub withheld: Vec<Withheld>,
    #[serde(skip)]
    pub unrouted: Vec<Unrouted>,
    /// Of the first engine.
    #[serde(skip)]
    pub report: Report,
    /// The single services without a holder, each with its container; not merged.
    #[serde(skip)]
    pub unclaimed: BTreeMap<String, Applicant>,
    /// For the file that the next agent reads; not merged.
    #[serde(skip)]
    pub claims: Arc<SavedClaims>,
    /// What the agent saves for its next start; `None` until it has read what the last agent has saved. Not merged.
    #[serde(skip)]
    pub expected: Option<Vec<Arc<Expected>>>,
    /// Saved together with `expected`. Not merged.
    #[serde(skip)]
    pub own_logins: Arc<catalog::expected::OwnLogins>,
    /// Whether a container was stopped, and that may be part of the engine's shutdown; not merged.
    #[serde(skip)]
    pub has_unconfirmed_stop: bool,
    pub faults: Vec<Fault>,
    /// Settings that work but are probably unintended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// From the engine's start event to the store's acknowledgement.
    pub start_to_key: LatencySummary,
    /// The same with all buckets, for metrics.
    #[serde(skip)]
    pub latency: Latency,
    pub counts: Counts,
    /// Event counts by action.
    pub actions: BTreeMap<String, u64>,
    pub work: Work,
}

/// The claims to names that an agent knows. Fields are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(default)]
pub struct SavedClaims {
    /// This host's, by service. They may be newer than those in `stored`.
    pub own: BTreeMap<String, Entry>,
    /// Those of all hosts, as the store last had them; `None` if they were never read.
    pub stored: Option<names::Table>,
}

impl SavedClaims {
    pub(crate) fn stored_entry(&self, service: &str, host: &str) -> Option<&Entry> {
        self.stored.as_ref()?.get(service)?.get(host)
    }
}

impl Status {
    /// Merges the statuses of several engines' agents. Counters are summed; a flag is set only if it is set in all.
    #[must_use]
    pub fn merge(all: Vec<Self>) -> Self {
        let mut all = all.into_iter();
        let mut merged = all.next().unwrap_or_default();
        for part in all {
            merged.node = format!("{} {}", merged.node, part.node);
            merged.engine = merged.engine.merge(part.engine);
            merged.store = merged.store.merge(part.store);
            merged.synced &= part.synced;
            merged.has_idle_route |= part.has_idle_route;
            merged.containers += part.containers;
            merged
                .unregistered_since_nanos
                .extend(part.unregistered_since_nanos);
            merged.pending += part.pending;
            for (name, instances) in part.services {
                merged.services.entry(name).or_default().extend(instances);
            }
            merged.records.extend(part.records);
            merged.claimants.extend(part.claimants);
            merged.routes_refused += part.routes_refused;
            merged.skipped.extend(part.skipped);
            merged.withheld.extend(part.withheld);
            merged.unrouted.extend(part.unrouted);
            merged.notes.extend(part.notes);
            merged.faults.extend(part.faults);
            merged.latency.add(&part.latency);
            merged.counts = merged.counts.merge(part.counts);
            for (action, count) in part.actions {
                *merged.actions.entry(action).or_default() += count;
            }
            merged.work.add(&part.work);
            merged.start_to_key = merged.latency.summary();
        }
        merged
    }

    /// Returns the Prometheus scrape targets as JSON. Anybody may read them, so they lack secret attributes.
    pub(crate) fn targets(&self) -> String {
        let records = self.records.iter();
        let mut records: Vec<Record> = records
            .filter_map(|json| Record::from_json(json).ok())
            .collect();
        for record in &mut records {
            record
                .meta
                .retain(|name, value| !syntax::secret::has_secret(name, value));
        }
        targets(&records)
    }

    /// Routes that its containers claim, each with the service that owns it among them.
    #[must_use]
    pub fn routes(&self) -> Vec<(Route, String)> {
        let records = self.records.iter();
        let records: Vec<Record> = records
            .filter_map(|json| Record::from_json(json).ok())
            .collect();
        let claims = records.iter().map(|record| Claim { since: 0, record });
        let table = Table::new(claims);
        let routes = table.routes.into_iter();
        routes
            .map(|served| (served.route.clone(), served.service.to_owned()))
            .collect()
    }

    /// Whether the registry holds what this agent would write, as far as the agent can know.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.engine.up && self.store.up && self.synced && self.pending == 0
    }
}

/// The state of the connection to the engine or the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Link {
    pub up: bool,
    /// Whether it is down after an attempt to connect, and not only before the first.
    #[serde(skip)]
    pub has_failed: bool,
    /// A description of the connection, or the error.
    pub detail: String,
}

impl Link {
    /// The detail before the first attempt has ended.
    pub(crate) const UNTRIED: &str = "not connected yet";

    /// Merges two links. If only one is down, its detail wins.
    fn merge(self, other: Self) -> Self {
        let detail = match (self.up, other.up) {
            (true, false) => other.detail,
            (false, true) => self.detail,
            _ if self.detail == other.detail => self.detail,
            _ => format!("{}; {}", self.detail, other.detail),
        };
        Self {
            up: self.up && other.up,
            has_failed: self.has_failed || other.has_failed,
            detail,
        }
    }
}

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Instance {
    /// Name of the container.
    pub container: String,
    /// DNS-safe name, unique in the registry.
    pub instance: String,
    pub address: IpAddr,
    pub port: u16,
    /// Whether traffic should go to it.
    pub state: State,
    /// Whether the store has acknowledged it.
    pub stored: bool,
}

/// A running container, or one of its ports, that is not registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Skipped {
    /// Name of the container.
    pub container: String,
    /// `None` if the whole container is skipped.
    pub port: Option<String>,
    pub why: String,
    /// Whether a [`Fault`] reports it too.
    #[serde(skip)]
    pub is_fault: bool,
}

/// A problem that needs the operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    /// `engine`, `store` or the name of a container.
    pub subject: String,
    /// A one-line description.
    pub text: String,
    /// How to fix it.
    pub hint: Option<String>,
    /// Whether it is about the settings for which its container is among [`Status::unrouted`].
    #[serde(skip)]
    pub costs_route: bool,
}

impl Fault {
    pub fn new(subject: &str, text: impl Into<String>, hint: Option<&str>) -> Self {
        Self {
            subject: subject.to_owned(),
            text: text.into(),
            hint: hint.map(str::to_owned),
            costs_route: false,
        }
    }
}

/// Counters since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Events received from the engine.
    pub events: u64,
    /// Containers inspected.
    pub inspects: u64,
    /// Lists of all containers.
    pub lists: u64,
    /// Times the event stream was opened.
    pub streams: u64,
    /// Interruptions of the event stream.
    pub gaps: u64,
    /// Total duration of those interruptions.
    pub gap_ms: u64,
    /// Reconnects at which the engine could not replay all missed events. The listing after each gap makes up for them.
    pub overflows: u64,
    /// Transactions the store accepted.
    pub commits: u64,
    /// Keys put.
    pub puts: u64,
    /// Keys deleted.
    pub deletes: u64,
    /// Transactions refused because a key was not as expected.
    pub conflicts: u64,
    /// Transactions that failed.
    pub failures: u64,
    /// Sessions with the store, each with the lease granted or adopted.
    pub sessions: u64,
}

impl Counts {
    fn merge(self, other: Self) -> Self {
        Self {
            events: self.events + other.events,
            inspects: self.inspects + other.inspects,
            lists: self.lists + other.lists,
            streams: self.streams + other.streams,
            gaps: self.gaps + other.gaps,
            gap_ms: self.gap_ms + other.gap_ms,
            overflows: self.overflows + other.overflows,
            commits: self.commits + other.commits,
            puts: self.puts + other.puts,
            deletes: self.deletes + other.deletes,
            conflicts: self.conflicts + other.conflicts,
            failures: self.failures + other.failures,
            sessions: self.sessions + other.sessions,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_engines_are_ready_when_all_are() {
        let part = |node: &str, up: bool| Status {
            node: node.to_owned(),
            engine: Link {
                up,
                has_failed: !up,
                detail: format!("engine of {node}"),
            },
            store: Link {
                up: true,
                has_failed: false,
                detail: "the store".to_owned(),
            },
            synced: true,
            containers: 3,
            counts: Counts {
                events: 2,
                gap_ms: 5,
                ..Counts::default()
            },
            actions: BTreeMap::from([("die".to_owned(), 1)]),
            ..Status::default()
        };
        let alone = Status::merge(vec![part("a", true)]);
        assert_eq!(alone, part("a", true));
        let both = Status::merge(vec![part("a", true), part("b", true)]);
        assert!(both.is_ready());
        assert_eq!((both.containers, both.pending), (6, 0));
        assert_eq!(both.engine.detail, "engine of a; engine of b");
        assert_eq!(
            (both.counts.events, both.counts.gap_ms, both.actions["die"]),
            (4, 10, 2)
        );
        let half = Status::merge(vec![part("a", true), part("b", false), part("c", true)]);
        assert!(!half.is_ready());
        assert_eq!(
            (half.node.as_str(), half.engine.detail.as_str()),
            ("a b c", "engine of b")
        );
        assert_eq!(half.store.detail, "the store");
    }
}
