//! Pure: answers the page's `POST /ui/report`. The page sends the keys that its viewer may read, and gets the verdicts
//! of `muster routes`, `explain`, `hosts` and `certs` about them. Nothing here reads the store or connects anywhere.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{self, Agent, FrontEnd, Unrouted, Withheld};
use catalog::certificate;
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use catalog::route::{Route, lock};
use catalog::table::{Claim, Table};
use serde::Deserialize;
use serde_json::{Value, json};
use store_proto::mvccpb::KeyValue;
use verdict::Graph;

use super::routes::Routes;
use crate::certificates::rows::Row;
use crate::certificates::survey::Survey;
use crate::overview::hosts;
use crate::overview::table::Tone;

/// 10,000 claims: two for each of the 5,000 instances that the page loads.
const CLAIMS_MAX: usize = 10_000;
/// Each route is checked on each front end. 500,000 checks take less than a second.
const CHECKS_MAX: usize = 500_000;
/// A report repeats names and certificates for each route. Values with longer ones, which no agent writes, are ignored.
const NAME_BYTES_MAX: usize = 1024;
const CERTIFICATE_BYTES_MAX: usize = 32 * 1024;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("The request is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error(
        "{0} claims on {1} front ends are too many for this page; use `muster routes` and `muster explain`"
    )]
    TooLarge(usize, usize),
}

#[derive(Debug, Deserialize)]
struct Question {
    /// Prefix of the records, with a slash at the end.
    registry: String,
    /// Key, value and create revision.
    keys: Vec<(String, String, i64)>,
    /// The prefixes that the viewer may not read.
    #[serde(default)]
    denied: Vec<String>,
    /// The route to describe in full, by its lock's name or as `muster routes` prints it.
    route: Option<String>,
}

impl Question {
    fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let keys = self.keys.iter();
        keys.map(|(key, value, _)| (key.as_bytes(), value.as_bytes()))
    }
}

/// The parsed keys of a [`Question`].
#[derive(Debug, Default)]
pub(super) struct Keys {
    pub(super) registry: String,
    pub(super) records: Vec<(i64, Record)>,
    locks: Vec<(Route, String)>,
    /// Includes those of workers, which serve only other hosts.
    pub(super) proxies: Vec<FrontEnd>,
    pub(super) front_ends: Vec<FrontEnd>,
    /// The fleet's hosts by name.
    pub(super) hosts: BTreeMap<String, hosts::Row>,
    /// The same for a trace.
    pub(super) fleet: verdict::trace::relays::Fleet,
    /// With the name of the host.
    pub(super) withheld: Vec<(String, Withheld)>,
    /// With the name of the host.
    unrouted: Vec<(String, Unrouted)>,
    /// The names of the services, in any layout.
    services: BTreeSet<String>,
    /// The domains of the DNS servers.
    domains: BTreeSet<String>,
    certificates: Vec<KeyValue>,
    denied: Vec<String>,
    pub(super) diagnosis: verdict::Keys,
}

impl Keys {
    fn parse(question: &Question) -> Self {
        let registry = &question.registry;
        let mut keys = Self {
            registry: registry.clone(),
            denied: question.denied.clone(),
            ..Self::default()
        };
        let locks = lock::registry_prefix(registry);
        let plain = Layout::new(Kind::Registrator, registry);
        for (key, text, created) in &question.keys {
            let value = text.as_bytes();
            if verdict::PREFIXES
                .iter()
                .any(|prefix| key.starts_with(prefix))
                && registry == catalog::grant::RECORDS
            {
                keys.diagnosis.add(key, value);
            }
            if let Some(name) = key.strip_prefix(&locks) {
                keys.locks.extend(lock::held(name, value));
            } else if key.starts_with(agent::PREFIX) {
                keys.add_agent(value);
            } else if key.starts_with(certificate::PREFIX) && value.len() <= CERTIFICATE_BYTES_MAX {
                keys.certificates.push(KeyValue {
                    key: key.clone().into(),
                    value: text.clone().into(),
                    create_revision: *created,
                    ..KeyValue::default()
                });
            } else if let Ok(record) = Record::from_json(value)
                && are_short([&record.name, &record.node], &record.routes)
            {
                keys.services.insert(record.name.clone());
                keys.records.push((*created, record));
            } else if let Ok(found) = plain.read(key, value) {
                keys.services.insert(found.name);
            }
        }
        keys.diagnosis.records = keys
            .records
            .iter()
            .map(|(_, record)| record.clone())
            .collect();
        let is_denied = |prefix: &&str| {
            question
                .denied
                .iter()
                .any(|denied| prefix.starts_with(denied))
        };
        keys.diagnosis.unread = verdict::PREFIXES
            .into_iter()
            .filter(is_denied)
            .map(str::to_owned)
            .collect();
        let hosts = hosts::rows(question.pairs());
        let table = Vec::from_iter(hosts.iter().map(|row| row.host.clone()));
        keys.front_ends = FrontEnd::in_fleet(&table, keys.proxies.clone());
        let status = |row: &hosts::Row| Some((row.host.name.clone(), row.status.clone()?));
        keys.fleet.statuses = hosts.iter().filter_map(status).collect();
        keys.fleet.hosts = table;
        keys.hosts = hosts
            .into_iter()
            .map(|row| (row.host.name.clone(), row))
            .collect();
        keys
    }

    fn add_agent(&mut self, status: &[u8]) {
        match Agent::from_json(status) {
            Some(Agent::Registrator(agent)) => {
                let all = agent.withheld.into_iter().take(agent::WITHHELD_MAX);
                let all = all.filter(|one| are_short([&agent.node, &one.service], &one.routes));
                self.withheld
                    .extend(all.map(|one| (agent.node.clone(), one)));
                let all = agent.unrouted.into_iter().take(agent::WITHHELD_MAX);
                let all = all.filter(|one| are_short([&agent.node, &one.container], &[]));
                self.unrouted
                    .extend(all.map(|one| (agent.node.clone(), one)));
            }
            Some(Agent::Dns(agent)) => {
                let domains = agent.domains.into_iter();
                self.domains
                    .extend(domains.filter(|domain| are_short([domain], &[])));
            }
            Some(Agent::Confd(agent)) if are_short([&agent.node], &[]) => {
                let is_small = |one: &FrontEnd| {
                    let mut pems = one.proxy.files.iter().chain(&one.proxy.authority);
                    pems.all(|pem| pem.len() <= CERTIFICATE_BYTES_MAX)
                };
                let proxies = FrontEnd::from_status(status, &self.registry);
                self.proxies.extend(proxies.into_iter().filter(is_small));
            }
            Some(Agent::Confd(_)) | None => {}
        }
    }

    /// Drops the withheld instances that have a record by now: a status is up to 3 s older than the records.
    fn drop_registered(&mut self) {
        let records = self.records.iter().map(|(_, record)| record);
        let registered: BTreeSet<_> = records
            .map(|one| (&one.node, &one.name, one.address, one.port))
            .collect();
        self.withheld.retain(|(node, one)| {
            !registered.contains(&(node, &one.service, one.address.ip(), one.address.port()))
        });
    }

    pub(super) fn may_read(&self, prefix: &str) -> bool {
        !self.denied.iter().any(|denied| denied == prefix)
    }

    fn check_size(&self) -> Result<(), ReportError> {
        let routes = self.records.iter().flat_map(|(_, record)| &record.routes);
        let routes = routes.chain(self.withheld.iter().flat_map(|(_, one)| &one.routes));
        let claims: usize = routes.map(|one| 1 + one.options.closed_parts.len()).sum();
        let (claims, front_ends) = (claims.max(self.locks.len()), self.proxies.len());
        match claims <= CLAIMS_MAX && claims.saturating_mul(front_ends) <= CHECKS_MAX {
            true => Ok(()),
            false => Err(ReportError::TooLarge(claims, front_ends)),
        }
    }

    /// The DNS names of each service. A name that is spelled like another service's belongs to that one.
    fn dns_names(&self) -> BTreeMap<&str, Vec<String>> {
        let names = self.services.iter().filter_map(|service| {
            let label = label(service, usize::MAX);
            let is_own = label == *service || !self.services.contains(&label);
            let is_valid = (1..=LABEL_BYTES_MAX).contains(&label.len());
            // More domains than this are not worth reading.
            let domains = self.domains.iter().take(8);
            let names = domains.map(|domain| format!("{label}.{}", domain.trim_end_matches('.')));
            (is_own && is_valid && !self.domains.is_empty()).then(|| (&**service, names.collect()))
        });
        names.collect()
    }
}

fn are_short<const N: usize>(names: [&String; N], routes: &[Route]) -> bool {
    let routes = routes.iter().flat_map(|route| [&route.host, &route.path]);
    let mut all = names.into_iter().chain(routes);
    all.all(|name| name.len() <= NAME_BYTES_MAX)
}

/// `now` is in Unix seconds.
pub(super) fn report(body: &[u8], now: i64) -> Result<Value, ReportError> {
    let question: Question = serde_json::from_slice(body)?;
    let mut keys = Keys::parse(&question);
    keys.drop_registered();
    keys.check_size()?;
    let mut table = Table::new(keys.records.iter().map(|(since, record)| Claim {
        since: *since,
        record,
    }));
    table.hold(&keys.locks);
    let mut survey = Survey::new(keys.front_ends.clone(), &keys.certificates, &table);
    let certificates = survey.reported_rows(keys.may_read(certificate::PREFIX), now);
    let graph = Graph::new(&keys.diagnosis);
    let routes = Routes::new((&keys, &graph), &table, &certificates, now);
    let (hosts, notes) = super::hosts::hosts(question.pairs(), now);
    let mut listed = Vec::from_iter(&certificates);
    listed.sort_by_cached_key(|row| Reverse(row.state(now).tone));
    Ok(json!({
        "routes": routes.rows(),
        "route": question.route.as_ref().and_then(|name| routes.describe(name)),
        "withheld": Vec::from_iter(keys.withheld.iter().map(withheld)),
        "unrouted": Vec::from_iter(keys.unrouted.iter().map(unrouted)),
        "dns": keys.dns_names(),
        "missing": graph.missing(),
        "calls": graph.broken_calls(),
        "refusals": graph.refusals(),
        "problems": Vec::from_iter(graph.single_problems().into_iter().chain(graph.unfinished_updates())),
        "doubts": graph.notes(),
        "ended": ended(&keys.diagnosis),
        "hosts": hosts,
        "notes": notes,
        "certificates": Vec::from_iter(listed.iter().map(|row| certificate(row, now))),
    }))
}

/// When each container stopped serving, by the first digits of its id. The store keeps no time for a deletion.
fn ended(keys: &verdict::Keys) -> BTreeMap<&str, &str> {
    let reports = keys
        .registrators
        .iter()
        .filter_map(|one| one.report.as_ref());
    let outages = reports.flat_map(|report| &report.outages);
    outages
        .filter_map(|one| Some((&*one.id, one.since.as_deref()?)))
        .collect()
}

pub(super) fn withheld((node, one): &(String, Withheld)) -> Value {
    json!({"service": one.service, "container": one.container, "node": node, "address": one.address,
        "state": one.state, "reason": one.reason})
}

fn unrouted((node, one): &(String, Unrouted)) -> Value {
    json!({"container": one.container, "node": node, "tone": Tone::Bad, "state": "no route", "problem": agent::line(&one.reason)})
}

/// A row of `muster certs --json`, with the verdict of its table.
pub(super) fn certificate(row: &Row, now: i64) -> Value {
    let (mut value, state) = (row.to_json(), row.state(now));
    value["tone"] = json!(state.tone);
    value["state"] = state.text.into();
    if row.problem.is_some() {
        value["problem"] = std::mem::replace(&mut value["state"], "problem".into());
    }
    value
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
