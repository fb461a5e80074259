//! Pure: the hosts of the page's report: those of `muster hosts`, and those that only their agents name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use catalog::agent::{self, Agent};
use catalog::fleet::Vote;
use serde::Serialize;
use verdict::hosts::findings::{self, quorum, relay_errors, versions};
use verdict::hosts::{Fleet, Row};
use verdict::{Finding, Kind, Verdict};

use super::problem::Problem;
use crate::overview::hosts::rows;
use crate::overview::table::Tone;

#[derive(Debug, Default, Serialize)]
pub(super) struct Host {
    name: String,
    address: Option<IpAddr>,
    /// Such as `member, leader`; `None` outside a fleet.
    role: Option<String>,
    parts: Vec<String>,
    /// `None` without a registrator.
    instances: Option<usize>,
    version: String,
    pub(super) tone: Tone,
    state: &'static str,
    /// Its own, and those of its containers.
    problems: Vec<Problem>,
    /// What the search also finds: its containers, with their services and addresses.
    words: BTreeSet<String>,
    /// Whether confd cannot update one of its files. `doctor` has only a note for that, unless a proxy reads the file.
    #[serde(skip)]
    pub(super) has_stale_file: bool,
}

impl Host {
    /// Keeps the first of the worst states.
    fn mark(&mut self, tone: Tone, state: &'static str) {
        if tone > self.tone {
            (self.tone, self.state) = (tone, state);
        }
    }

    /// A host whose containers fail works itself, so it is not red.
    fn add_finding(&mut self, finding: &Finding) {
        let is_of_container = matches!(
            finding.kind,
            Kind::Container | Kind::Label | Kind::Update | Kind::Route | Kind::Traffic
        );
        match (finding.is_warning(), is_of_container) {
            (true, false) => self.mark(Tone::Bad, "problem"),
            (false, true) => {}
            _ => self.mark(Tone::Warn, "warning"),
        }
        // A file that an operator has rolled back needs no fix.
        self.has_stale_file |= finding.kind == Kind::Agent && !finding.hint.is_empty();
        self.problems.push(finding.into());
    }

    fn add_row(&mut self, fleet: &Fleet, row: &Row, now_nanos: i64) {
        let vote = match row.vote() {
            Vote::Leader => ", leader",
            Vote::Voter => ", voter",
            Vote::Learner => ", copy",
            Vote::None => "",
        };
        self.address = Some(row.host.address);
        self.role = Some(format!("{}{vote}", row.host.role));
        row.program().clone_into(&mut self.version);
        self.parts = row
            .status
            .iter()
            .flat_map(|one| one.parts.clone())
            .collect();
        if let Some(finding) = findings::host(fleet, row, now_nanos) {
            let state = if fleet.answers(row) {
                "problem"
            } else {
                "silent"
            };
            self.mark(Tone::Bad, state);
            self.problems.push((&finding).into());
        } else if row.host.leaving {
            self.mark(Tone::Warn, "leaving");
        } else if row.status.is_none() {
            self.mark(Tone::Warn, "joining");
        }
    }

    fn add_agent(&mut self, agent: Agent) {
        let (part, program) = match agent {
            Agent::Registrator(one) => {
                self.address = self.address.or(one.addresses.first().copied());
                self.instances = Some(one.instances.saturating_add(self.instances.unwrap_or(0)));
                ("registrator", one.program)
            }
            Agent::Dns(one) => ("dns", one.program),
            Agent::Confd(one) => {
                if one.resources.iter().any(|file| file.proxy.is_some()) {
                    self.add_part("proxy");
                }
                ("confd", one.program)
            }
        };
        self.add_part(part);
        if self.version.is_empty() {
            self.version = program;
        }
    }

    fn add_part(&mut self, part: &str) {
        if !self.parts.iter().any(|known| known == part) {
            self.parts.push(part.to_owned());
        }
    }
}

/// Each finding with the host that it concerns. That of a route concerns the hosts of the containers that cause it.
fn by_host<'a>(verdict: &'a Verdict<'_>) -> Vec<(&'a str, &'a Finding)> {
    let findings = verdict.findings.iter();
    let mut all: Vec<_> = findings
        .filter_map(|finding| Some((finding.host()?, finding)))
        .collect();
    for route in verdict.routes.values() {
        let Some(finding) = route
            .finding
            .as_ref()
            .filter(|finding| finding.kind == Kind::Route)
        else {
            continue;
        };
        let is_served = matches!(
            route.condition,
            verdict::Condition::Routed | verdict::Condition::Impaired
        );
        let hosts: BTreeSet<&str> = if is_served || route.route.closed_reason().is_some() {
            let containers = finding.containers.iter();
            containers
                .map(|container| container.host.as_str())
                .collect()
        } else {
            let instances = verdict.instances_of(route).into_iter();
            let idle = instances.filter(|instance| !instance.takes_traffic());
            idle.map(|instance| instance.host).collect()
        };
        all.extend(hosts.into_iter().map(|host| (host, finding)));
    }
    for requests in &verdict.failing_requests {
        if let Some(instance) = requests
            .instance
            .instance
            .as_ref()
            .filter(|_| verdict.findings.contains(&requests.finding))
        {
            all.push((&instance.host, &requests.finding));
        }
    }
    all
}

/// The hosts, the worst first, and the notes on the whole fleet. `now` is in Unix seconds.
pub(super) fn hosts<'a>(
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
    verdict: &Verdict<'_>,
    now: i64,
) -> (Vec<Host>, Vec<Problem>) {
    // The page warns by itself while there is no majority.
    let fleet = Fleet {
        rows: rows(pairs.clone()),
        revision: 0,
        is_current: true,
    };
    let mut hosts: BTreeMap<String, Host> = BTreeMap::new();
    for row in &fleet.rows {
        let host = hosts.entry(row.host.name.clone()).or_default();
        host.add_row(&fleet, row, now.saturating_mul(1_000_000_000));
    }
    let statuses = pairs.filter(|(key, _)| key.starts_with(agent::PREFIX.as_bytes()));
    for agent in statuses.filter_map(|(_, value)| Agent::from_json(value)) {
        let node = match &agent {
            Agent::Registrator(one) => &one.node,
            Agent::Confd(one) => &one.node,
            Agent::Dns(one) => &one.node,
        };
        hosts.entry(node.clone()).or_default().add_agent(agent);
    }
    for (name, finding) in by_host(verdict) {
        // The row of a silent host has a more exact finding.
        if finding.kind != Kind::Host
            || !finding.service.is_empty()
            || fleet.rows.iter().all(|row| row.host.name != name)
        {
            hosts
                .entry(name.to_owned())
                .or_default()
                .add_finding(finding);
        }
    }
    let services = verdict.services(Vec::new());
    for instance in services.values().flat_map(|service| &service.instances) {
        if let Some(host) = hosts.get_mut(instance.host) {
            host.words
                .extend([instance.container, instance.service].map(str::to_owned));
            host.words
                .extend(instance.address.map(|address| address.to_string()));
        }
    }
    let finish = |(name, mut host): (String, Host)| {
        host.mark(Tone::Good, "ok");
        host.parts.sort();
        host.problems.sort_by_key(|problem| !problem.is_bad());
        Host { name, ..host }
    };
    let mut hosts = Vec::from_iter(hosts.into_iter().map(finish));
    hosts.sort_by_key(|host| std::cmp::Reverse(host.tone));
    let notes = [quorum(&fleet), versions(&fleet)].into_iter();
    let notes = notes.chain(relay_errors(&fleet));
    let notes = notes.filter(|note| !fleet.rows.is_empty() && !note.hint.is_empty());
    (hosts, notes.map(|note| Problem::from(&note)).collect())
}
