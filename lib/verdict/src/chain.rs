//! The services behind one service, breadth first, and the causes among their calls with the deepest first.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Serialize;

use super::{Cause, Evidence, Finding, Graph, listed, word};
use catalog::agent::line;
use catalog::grant::service::Service;
use catalog::record::Record;
use catalog::report::Caller;

/// Services that are followed. More would fit no report of the page.
const NODES_MAX: usize = 256;
/// Services that are shown. Those on the way to a cause come first.
const SHOWN_MAX: usize = 24;
/// Causes that are shown.
const CAUSES_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// The first is the service that was asked for.
    pub nodes: Vec<Node>,
    pub calls: Vec<Call>,
    /// The most likely first, and among equals the deepest.
    pub causes: Vec<Cause>,
    /// What the chain may lack, in sentences.
    pub unseen: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Node {
    pub service: String,
    /// The number of calls from the first service.
    pub depth: usize,
    /// The service through which it was found.
    pub parent: Option<String>,
    /// Those of its instances, as a short list.
    pub hosts: String,
    pub images: String,
    /// The instances that take traffic.
    pub up: usize,
    /// The last start of one of its containers, in the engine's format.
    pub started_at: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Call {
    pub from: String,
    pub to: String,
    /// Whether a caller has a cause that is more than [`Evidence::Possible`].
    pub fails: bool,
}

impl Node {
    fn new<'a>(
        service: &str,
        records: impl Iterator<Item = &'a Record> + Clone,
        up: usize,
    ) -> Self {
        let containers = records.clone().filter_map(|one| one.container.as_ref());
        Self {
            service: service.to_owned(),
            hosts: listed(BTreeSet::from_iter(records.map(|one| &one.node))),
            images: listed(BTreeSet::from_iter(
                containers.clone().map(|one| &one.image),
            )),
            started_at: containers.map(|one| &one.started_at).max().cloned(),
            up,
            ..Self::default()
        }
    }
}

impl Chain {
    fn node(&self, service: &str) -> Option<&Node> {
        self.nodes.iter().find(|one| one.service == service)
    }

    /// The services from the first one to this one.
    #[must_use]
    pub fn path(&self, service: &str) -> Vec<&str> {
        let up = std::iter::successors(self.node(service), |one| self.node(one.parent.as_ref()?));
        let mut path = Vec::from_iter(up.map(|one| one.service.as_str()));
        path.reverse();
        path
    }

    fn add_call(&mut self, from: &str, to: &str, fails: bool) {
        let mut calls = self
            .calls
            .iter_mut()
            .rev()
            .take_while(|one| one.from == from);
        match calls.find(|one| one.to == to) {
            Some(call) => call.fails |= fails,
            None => self.calls.push(Call {
                from: from.to_owned(),
                to: to.to_owned(),
                fails,
            }),
        }
    }

    /// Keeps [`SHOWN_MAX`] services, and all that lead to a cause.
    fn shorten(&mut self, skipped: usize) {
        let paths = self.causes.iter().flat_map(|one| self.path(&one.service));
        let mut kept = BTreeSet::from_iter(paths.map(str::to_owned));
        for node in &self.nodes {
            if kept.len() < SHOWN_MAX {
                kept.insert(node.service.clone());
            }
        }
        let hidden = self.nodes.len() - kept.len();
        self.nodes.retain(|one| kept.contains(&one.service));
        (self.calls).retain(|one| kept.contains(&one.from) && kept.contains(&one.to));
        if hidden > 0 {
            self.unseen.push(format!(
                "{hidden} more services were checked, and are not shown"
            ));
        }
        if skipped > 0 {
            self.unseen.push(format!(
                "{skipped} more services were not followed: the limit is {NODES_MAX}"
            ));
        }
    }
}

impl<'a> Graph<'a> {
    /// Follows the calls of a service.
    #[must_use]
    pub fn chain(&self, service: &str) -> Chain {
        let own = self.records.get(service).into_iter().flatten().copied();
        let is_up =
            |one: &&Record| one.takes_traffic() && !self.keys.places.silent.contains(&one.node);
        let mut chain = Chain {
            nodes: vec![Node::new(
                service,
                own.clone(),
                own.clone().filter(is_up).count(),
            )],
            ..Chain::default()
        };
        let mut hosts = BTreeSet::from_iter(own.map(|one| one.node.as_str()));
        let (mut causes, mut skipped, mut at) = (Vec::new(), BTreeSet::new(), 0);
        while let Some(from) = chain.nodes.get(at).cloned() {
            at += 1;
            let mut add = |cause: Cause| {
                // A service that is down refuses nothing itself, and may be down for this very cause.
                let explains = from.up == 0 && cause.evidence == Evidence::Broken;
                let rank = if explains {
                    Evidence::Refusing
                } else {
                    cause.evidence
                };
                causes.push((Reverse((rank, from.depth, cause.evidence)), cause));
            };
            for copy in self
                .holderless()
                .filter(|one| from.up == 0 && !one.serves && one.service == from.service)
            {
                let found = Finding::from(copy);
                add(Cause {
                    service: found.service,
                    text: found.text,
                    hint: found.hint,
                    evidence: Evidence::Broken,
                });
            }
            for (host, caller) in self.callers_of(&from.service) {
                let called = self.called_by(caller);
                if called.is_empty() {
                    self.refusal(host, caller).into_iter().for_each(&mut add);
                }
                for to in called.into_iter().filter(|to| to.name != from.service) {
                    let cause = self.cause(host, caller, to);
                    if chain.node(&to.name).is_none() {
                        if chain.nodes.len() == NODES_MAX {
                            skipped.insert(&to.name);
                            cause.into_iter().for_each(&mut add);
                            continue;
                        }
                        chain.nodes.push(self.node(to, &from, &mut hosts));
                    }
                    let fails = cause
                        .as_ref()
                        .is_some_and(|one| one.evidence > Evidence::Possible);
                    chain.add_call(&from.service, &to.name, fails);
                    cause.into_iter().for_each(&mut add);
                }
            }
        }
        let named = BTreeSet::from_iter(causes.iter().map(|(_, one)| one.service.clone()));
        for node in &chain.nodes {
            let rank = Reverse((Evidence::Possible, node.depth, Evidence::Possible));
            causes.extend(
                self.outages_beside(&node.service, &named)
                    .map(|one| (rank, one)),
            );
        }
        causes.sort_by_key(|(rank, _)| *rank);
        let mut texts = BTreeSet::new();
        causes.retain(|(_, cause)| texts.insert(cause.text.clone()));
        chain.unseen = self.unseen(&hosts);
        if causes.len() > CAUSES_MAX {
            let more = causes.len() - CAUSES_MAX;
            chain.unseen.push(format!(
                "{more} more calls may fail; `muster doctor` lists the problems"
            ));
        }
        chain.causes = causes
            .into_iter()
            .take(CAUSES_MAX)
            .map(|(_, cause)| cause)
            .collect();
        chain.shorten(skipped.len());
        chain
    }

    /// Those of a service that has several ports are known under the names with a port.
    fn callers_of(&self, service: &str) -> Vec<(&'a str, &'a Caller)> {
        let later = self.callers.range(service..);
        let alike = later.take_while(|(name, _)| name.starts_with(service));
        let is_same = |name: &str| {
            let port = name[service.len()..].strip_prefix('-');
            name == service
                || (!self.records.contains_key(service)
                    && port.is_some_and(|port| port.parse::<u16>().is_ok()))
        };
        let own = alike.filter(|(name, _)| is_same(name));
        own.flat_map(|(_, callers)| callers.iter().copied())
            .collect()
    }

    /// Adds the hosts of its instances to `hosts`.
    fn node(&self, service: &Service, parent: &Node, hosts: &mut BTreeSet<&'a str>) -> Node {
        let verdicts = self.verdicts(service);
        hosts.extend(verdicts.iter().map(|(record, _)| record.node.as_str()));
        let up = verdicts.iter().filter(|(_, exclusion)| exclusion.is_none());
        Node {
            depth: parent.depth + 1,
            parent: Some(parent.service.clone()),
            ..Node::new(
                &service.name,
                verdicts.iter().map(|(record, _)| *record),
                up.count(),
            )
        }
    }

    /// The containers of a service's Compose project that serve nothing. It may call them by their names.
    /// Leaves out those of the services that a cause has `named`, and of single services that have moved away.
    fn outages_beside(
        &self,
        service: &str,
        named: &BTreeSet<String>,
    ) -> impl Iterator<Item = Cause> {
        let all = self.outages.get(service).into_iter().flatten();
        let has_moved = |host: &str, name: &String| {
            (self.keys.places.holders.get(name)).is_some_and(|one| one.host != host)
        };
        let all = all.filter(move |(host, outage)| {
            outage
                .services
                .iter()
                .all(|name| !named.contains(name) && !has_moved(host, name))
        });
        all.map(move |(host, outage)| {
            let container = line(&outage.container);
            Cause {
                service: String::new(),
                text: format!(
                    "{container} on {host} {}, and is in the Compose project of {service}",
                    line(&outage.reason)
                ),
                hint: format!("on {host}, see `docker logs {}`", word(&container)),
                evidence: Evidence::Possible,
            }
        })
    }

    /// Without a grant there are no calls to miss.
    fn unseen(&self, hosts: &BTreeSet<&str>) -> Vec<String> {
        if self
            .keys
            .grants
            .values()
            .flatten()
            .all(|grant| grant.connect.is_empty())
        {
            return Vec::new();
        }
        let unread = self.keys.missing_prefixes();
        let mut all = Vec::from_iter(unread.map(|prefix| format!("{prefix} could not be read")));
        let gap = |host: &str| {
            let status = self.keys.registrators.iter().find(|one| one.node == host);
            match status.and_then(|status| status.report.as_ref()) {
                _ if self.keys.places.silent.contains(host) => Some("silent"),
                None => Some("no registrator reports there"),
                Some(report) => report.partial.then_some("too many to report"),
            }
        };
        for reason in BTreeSet::from_iter(hosts.iter().filter_map(|host| gap(host))) {
            let hosts = listed(hosts.iter().filter(|host| gap(host) == Some(reason)));
            all.push(format!("calls from {hosts} may be missing: {reason}"));
        }
        all
    }
}
