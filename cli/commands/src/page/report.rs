//! Pure: answers the page's `POST /ui/report`. The page sends the keys that its viewer may read, and gets the verdicts
//! of `muster doctor`, `routes`, `services`, `explain`, `hosts` and `certs` about them. It can also ask for the rows of the log
//! of changes, and for a value without its secrets. Nothing here reads the store or connects anywhere.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{self, Agent};
use catalog::certificate;
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::layout::{self, Layout, ParsedInstance};
use catalog::record::Record;
use catalog::report::Outage;
use catalog::route::Route;
use catalog::traffic::Summary;
use serde::Deserialize;
use serde_json::{Value, json};
use store_proto::mvccpb::KeyValue;
use verdict::{Kind, Verdict};

use super::changes::Log;
use super::grants::Grants;
use super::problem::Problem;
use super::routes::Routes;
use super::{agents, hosts, secrets, services};
use crate::certificates::rows::Row;
use crate::certificates::survey::Survey;
use crate::overview::table::Tone;

/// 10,000 claims: two for each of the 5,000 instances that the page loads.
const CLAIMS_MAX: usize = 10_000;
/// Each route is checked on each front end. 500,000 checks take less than a second.
const CHECKS_MAX: usize = 500_000;
/// A report repeats names and certificates for each route. Values with longer ones, which no agent writes, are ignored.
const NAME_BYTES_MAX: usize = 1024;
const CERTIFICATE_BYTES_MAX: usize = 32 * 1024;

pub(super) const CERTIFICATE_HINT: &str =
    "`muster certs` shows where it comes from, and what each proxy serves";

#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("The request is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error(
        "{0} claims on {1} proxies are too many for the web UI; use `muster routes` and `muster explain`"
    )]
    TooLarge(usize, usize),
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Question {
    /// Prefix of the records, with a slash at the end.
    registry: String,
    /// Key, value and create revision.
    keys: Vec<(String, String, i64)>,
    /// The prefixes that the viewer may not read.
    denied: Vec<String>,
    /// The route to describe in full, by its lock's name or as `muster routes` prints it.
    route: Option<String>,
    /// The routes and instances whose requests fail, if the viewer may read them.
    traffic: Summary,
    /// Whether to list each agent with its files.
    with_agents: bool,
    /// Asks only for the rows of this log.
    log: Option<Log>,
    /// Asks only for the value of this key without its secrets.
    value: Option<(String, String)>,
}

impl Question {
    fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let keys = self.keys.iter();
        keys.map(|(key, value, _)| (key.as_bytes(), value.as_bytes()))
    }
}

/// The parsed keys of a [`Question`].
#[derive(Debug, Default)]
struct Keys {
    judged: verdict::Keys,
    /// The names of the services, in any layout.
    services: BTreeSet<String>,
    /// The domains of the DNS servers.
    domains: BTreeSet<String>,
    certificates: Vec<KeyValue>,
    /// The instances of the layout `registrator`, by key.
    entries: BTreeMap<String, ParsedInstance>,
    /// The grants, their uses and the hosts.
    grants: Vec<KeyValue>,
}

impl Keys {
    fn parse(question: &Question) -> Self {
        let mut keys = Self {
            judged: verdict::Keys::new(&question.registry),
            ..Self::default()
        };
        keys.judged.unread.clone_from(&question.denied);
        keys.judged.traffic.clone_from(&question.traffic);
        let prefixes = keys.judged.prefixes();
        let plain = Layout::new(layout::Kind::Registrator, &question.registry);
        for (key, text, created) in &question.keys {
            let value = text.as_bytes();
            let pair = || KeyValue {
                key: key.clone().into(),
                value: text.clone().into(),
                create_revision: *created,
                ..KeyValue::default()
            };
            if key.starts_with(agent::PREFIX) && !key.starts_with(agent::CONFD_PREFIX) {
                keys.judged.add_status(key, value);
            }
            if prefixes.iter().any(|prefix| key.starts_with(prefix)) {
                if !key.starts_with(agent::PREFIX) {
                    keys.grants.push(pair());
                }
                keys.judged.add(key, value, *created);
            } else if key.starts_with(agent::PREFIX) {
                if let Some(Agent::Dns(agent)) = Agent::from_json(value) {
                    keys.domains.extend(agent.domains);
                }
            } else if key.starts_with(certificate::PREFIX) && value.len() <= CERTIFICATE_BYTES_MAX {
                keys.certificates.push(pair());
            } else if let Ok(record) = Record::from_json(value)
                && are_short([&record.name, &record.node], &record.routes)
            {
                keys.services.insert(record.name.clone());
                keys.judged.add_record(record, *created);
            } else if let Ok(found) = plain.read(key, value) {
                keys.services.insert(found.name.clone());
                keys.entries.insert(key.clone(), found);
            }
        }
        keys.drop_oversized();
        keys
    }

    fn drop_oversized(&mut self) {
        self.domains.retain(|domain| are_short([domain], &[]));
        let mut room = CLAIMS_MAX;
        self.judged.traffic.routes.retain_mut(|route| {
            route.instances.truncate(room);
            room -= route.instances.len();
            are_short([&route.route, &route.service], &[])
        });
        self.judged.proxies.retain(|one| {
            let mut pems = one.proxy.files.iter().chain(&one.proxy.authority);
            are_short([&one.name], &[]) && pems.all(|pem| pem.len() <= CERTIFICATE_BYTES_MAX)
        });
        self.judged.registrators.retain_mut(|agent| {
            agent.withheld.truncate(agent::WITHHELD_MAX);
            agent
                .withheld
                .retain(|one| are_short([&one.service], &one.routes));
            agent.unrouted.truncate(agent::WITHHELD_MAX);
            agent
                .unrouted
                .retain(|unrouted| are_short([&unrouted.container], &unrouted.routes));
            if let Some(report) = &mut agent.report {
                report
                    .outages
                    .retain(|one| are_short(&one.services, &one.routes));
            }
            are_short([&agent.node], &[])
        });
    }

    fn check_size(&self) -> Result<(), ReportError> {
        let keys = &self.judged;
        let withheld = keys.writers().flat_map(|one| &one.withheld);
        let routes = keys.records.iter().flat_map(|one| &one.routes);
        let routes = routes
            .chain(withheld.flat_map(|one| &one.routes))
            .chain(outages(keys).flat_map(|one| &one.routes));
        let claims: usize = routes.map(|one| 1 + one.options.closed_parts.len()).sum();
        let (claims, front_ends) = (claims.max(keys.locks.len()), keys.proxies.len());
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

fn are_short<'a>(names: impl IntoIterator<Item = &'a String>, routes: &'a [Route]) -> bool {
    let routes = routes.iter().flat_map(|route| [&route.host, &route.path]);
    let mut all = names.into_iter().chain(routes);
    all.all(|name| name.len() <= NAME_BYTES_MAX)
}

/// `now` is in Unix seconds.
pub(super) fn report(body: &[u8], now: i64) -> Result<Value, ReportError> {
    let question: Question = serde_json::from_slice(body)?;
    if let Some(log) = &question.log {
        return Ok(json!({"changes": log.rows()}));
    }
    if let Some((key, value)) = &question.value {
        return Ok(json!({"hidden": secrets::hidden(key, value)}));
    }
    let keys = Keys::parse(&question);
    keys.check_size()?;
    let mut verdict = verdict::judge(&keys.judged);
    let has_records = keys.judged.may_read(&question.registry);
    if !has_records {
        forget_services(&mut verdict);
    }
    let has_certificates = keys.judged.may_read(certificate::PREFIX);
    let mut survey = Survey::new(
        verdict.front_ends.clone(),
        &keys.certificates,
        &verdict.table,
    );
    let certificates = survey.reported_rows(has_certificates, now);
    let routes = Routes::new(
        &verdict,
        &question.registry,
        &certificates,
        has_certificates,
        now,
    );
    let rows = routes.rows();
    let (route_problems, unrouted) = (routes.other_problems(), unrouted(&verdict));
    let services =
        has_records.then(|| services::services(&verdict, &question.registry, &keys.entries));
    let services = services.unwrap_or_default();
    let grants = Grants::new(&crate::grants::Survey::new(&keys.grants), &verdict);
    let statuses = question
        .keys
        .iter()
        .filter(|(key, ..)| question.with_agents && key.starts_with(agent::PREFIX));
    let agents = statuses.filter_map(|(key, value, _)| {
        Some(agents::agent(key, &Agent::from_json(value.as_bytes())?))
    });
    // The store keeps no time for a deletion.
    let ended = outages(&keys.judged).filter_map(|one| Some((&one.id, one.since.as_ref()?)));
    let (hosts, notes) = hosts::hosts(question.pairs(), &verdict, now);
    let mut listed = Vec::from_iter(&certificates);
    listed.sort_by_cached_key(|row| Reverse(row.state(now).tone));
    let has_failing_call = |route: &verdict::RouteVerdict<'_>| {
        route.condition == verdict::Condition::Impaired && route.cause.is_some()
    };
    let marks = json!({
        "routes": unrouted.len() + route_problems.len() > 0
            || rows.iter().any(|row| row["tone"] == json!(Tone::Bad))
            || verdict.routes.values().any(has_failing_call),
        "services": services.has_problem,
        "hosts": hosts.iter().any(|host| host.tone == Tone::Bad || host.has_stale_file) || notes.iter().any(Problem::is_bad),
        "certificates": listed.iter().any(|row| row.state(now).tone == Tone::Bad),
        "grants": grants.has_problem(),
    });
    Ok(json!({
        "marks": marks,
        "routes": rows,
        "route": question.route.as_ref().and_then(|name| routes.describe(name)),
        "route_problems": route_problems,
        "unrouted": unrouted,
        "services": services,
        "dns": keys.dns_names(),
        "grants": grants,
        "agents": agents.collect::<Value>(),
        "ended": BTreeMap::from_iter(ended),
        "hosts": hosts,
        "notes": notes,
        "certificates": Vec::from_iter(listed.iter().map(|row| certificate(row, now))),
    }))
}

fn outages(keys: &verdict::Keys) -> impl Iterator<Item = &Outage> {
    let reports = keys.writers().filter_map(|one| one.report.as_ref());
    reports.flat_map(|report| &report.outages)
}

/// Without the records, every route and service would seem to have lost its instances.
fn forget_services(verdict: &mut Verdict<'_>) {
    let refusals = verdict.graph.refusals();
    verdict.routes.clear();
    verdict.failing_requests.clear();
    verdict.findings.retain(|finding| match finding.kind {
        Kind::Call => refusals.contains(finding),
        Kind::Container => true,
        Kind::LostHost => false,
        _ => finding.service.is_empty(),
    });
}

/// The containers that ask for a route and do not get it.
fn unrouted(verdict: &Verdict<'_>) -> Vec<Value> {
    let labels = verdict
        .findings
        .iter()
        .filter(|finding| finding.kind == Kind::Label);
    let rows = labels.filter_map(|finding| {
        let (node, container) = finding.subject.rsplit_once('/')?;
        Some(json!({"container": container, "node": node, "tone": Tone::Bad, "state": "no route", "problems": [Problem::from(finding)]}))
    });
    rows.collect()
}

/// A row of `muster certs --json`, with the verdict of its table.
pub(super) fn certificate(row: &Row, now: i64) -> Value {
    let (mut value, state) = (row.to_json(), row.state(now));
    value["tone"] = json!(state.tone);
    value["state"] = state.text.as_str().into();
    if row.problem.is_some() {
        value["state"] = "problem".into();
        value["problems"] = json!([Problem::new(state.tone, &state.text, CERTIFICATE_HINT)]);
    }
    value
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
