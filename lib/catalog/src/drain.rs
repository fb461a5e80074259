//! Decides whether a drain has ended, from what the front ends and the links report.
//! `muster drain`, `muster deploy` and `muster config` all ask here, and differ only in how long they wait.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use crate::agent::{Agent, Confd, FrontEnd, Listing};
use crate::fleet::{Host, HostStatus, Role};
use crate::grant::USAGE_PREFIX;
use crate::record::{Record, State};
use crate::text::plural;
use crate::usage::Usage;

/// The port of a proxy, if no front end announces one.
const HTTP_PORT: u16 = 80;

/// A reason why drained instances may still be in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A front end, by name, has not confirmed the drain.
    FrontEnd(String),
    /// The same for the links of a host.
    Links(String),
    /// A host's proxy runs on without its muster, and so knows nothing of the drain.
    StrandedProxy(String),
    Requests {
        front_end: String,
        count: usize,
    },
    /// `idle` of the `open` connections carry no call.
    Connections {
        host: String,
        open: usize,
        idle: usize,
    },
}

/// A limit of a drain that waiting does not remove. Each has the name of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caveat {
    Offered(String),
    Uncounted(String),
    Stale(String),
}

/// Values from the store, by key.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    /// The prefix of the records that the front ends serve.
    pub registry: String,
    /// Those below [`crate::agent::CONFD_PREFIX`].
    pub statuses: BTreeMap<String, Vec<u8>>,
    /// Those below [`USAGE_PREFIX`].
    pub usages: BTreeMap<String, Vec<u8>>,
}

impl Reports {
    pub fn front_ends(&self) -> impl Iterator<Item = FrontEnd> {
        let statuses = self.statuses.values();
        statuses.flat_map(|status| FrontEnd::from_status(status, &self.registry))
    }

    fn confds(&self) -> impl Iterator<Item = Confd> {
        let statuses = self.statuses.values();
        statuses.filter_map(|status| match Agent::from_json(status)? {
            Agent::Confd(confd) => Some(confd),
            _ => None,
        })
    }

    /// The keys of the instances that a proxy's file lacks until an error is fixed, each with the name of that resource.
    #[must_use]
    pub fn held_back(&self) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for confd in self.confds() {
            for (resource, listing) in confd.listings {
                let name = format!("{}/{resource}", confd.node);
                found.extend(listing.waiting.into_iter().map(|key| (key, name.clone())));
            }
        }
        found
    }

    /// What is left of the drain of these records, which are given by key.
    #[must_use]
    pub fn waits(&self, drained: &BTreeMap<String, Record>) -> Vec<Wait> {
        let statuses = self.statuses.values();
        let requests = statuses.flat_map(|status| self.requests(status, drained));
        let front_ends = requests.filter_map(|(front_end, count)| match count {
            Some(0) => None,
            Some(count) => Some(Wait::Requests { front_end, count }),
            None => Some(Wait::FrontEnd(front_end)),
        });
        let usages = self.usages.iter();
        let links = usages.filter_map(|(key, usage)| connections(key, usage, drained));
        front_ends.chain(links).collect()
    }

    /// The services among these records on which no front end, resource or link reports. A confd that has stopped leaves no report.
    #[must_use]
    pub fn unread<'a>(&self, drained: &'a BTreeMap<String, Record>) -> BTreeSet<&'a str> {
        if self.front_ends().next().is_some() {
            return BTreeSet::new();
        }
        let files = self.confds().flat_map(|confd| {
            let listed = confd.listings.into_values().map(|one| one.drains);
            listed.chain(confd.drains.into_values())
        });
        let usages = self
            .usages
            .values()
            .flat_map(|json| serde_json::from_slice::<Usage>(json));
        let readers = Vec::from_iter(files.chain(usages.map(|usage| usage.drains)));
        let unread = drained
            .iter()
            .filter(|(key, _)| !readers.iter().any(|one| one.covers(key)));
        unread.map(|(_, record)| record.name.as_str()).collect()
    }

    /// What the end of [`Self::waits`] does not prove.
    #[must_use]
    pub fn caveats(&self, drained: &BTreeMap<String, Record>) -> Vec<Caveat> {
        let mut caveats = Vec::new();
        for confd in self.confds() {
            for (resource, one) in &confd.listings {
                let name = format!("{}/{resource}", confd.node);
                let keys = || covered(one, drained);
                if keys().any(|key| one.offered.contains(key)) {
                    caveats.push(Caveat::Offered(name));
                } else if keys().any(|key| one.listed.contains(key) || one.uncounted.contains(key))
                {
                    caveats.push(Caveat::Uncounted(name));
                } else if one.stuck.is_some()
                    && keys().any(|key| !one.drains.open.contains_key(key))
                {
                    caveats.push(Caveat::Stale(name));
                }
            }
        }
        caveats
    }

    /// The members that may have a proxy and have no front end in the store, each with the address that such a proxy has.
    /// One that accepts a connection there is a [`Wait::StrandedProxy`]. `statuses` are by name.
    #[must_use]
    pub fn unannounced(
        &self,
        hosts: Vec<Host>,
        statuses: &BTreeMap<String, HostStatus>,
    ) -> Vec<(String, SocketAddr)> {
        let front_ends = Vec::from_iter(self.front_ends());
        let ports = front_ends.iter().filter_map(|one| one.proxy.http);
        let port = ports.map(|at| at.port()).min().unwrap_or(HTTP_PORT);
        let is_unannounced = |host: &Host| {
            let is_own = |one: &FrontEnd| one.name.split('/').next() == Some(&host.name);
            host.role == Role::Member
                && statuses
                    .get(&host.name)
                    .is_none_or(HostStatus::may_have_proxy)
                && !front_ends.iter().any(is_own)
        };
        let found = hosts.into_iter().filter(is_unannounced);
        found
            .map(|host| (host.name, (host.address, port).into()))
            .collect()
    }

    /// The requests in flight for each resource in a confd's status. `None` if it has not confirmed the drain.
    fn requests(
        &self,
        status: &[u8],
        drained: &BTreeMap<String, Record>,
    ) -> BTreeMap<String, Option<usize>> {
        let mut counts = BTreeMap::new();
        let Some(Agent::Confd(confd)) = Agent::from_json(status) else {
            return counts;
        };
        for FrontEnd { name, proxy, .. } in FrontEnd::from_status(status, &self.registry) {
            let open = |one: &Record| proxy.drained.get(&(one.address, one.port).into());
            counts.insert(name, drained.values().map(open).sum());
        }
        // These replace the counts by address, which cannot tell the containers of two hosts apart.
        for (resource, drains) in &confd.drains {
            let listing = confd.listings.get(resource);
            let is_listed = |key: &String| listing.is_some_and(|one| one.listed.contains(key));
            let keys = drained
                .keys()
                .filter(|key| drains.covers(key) && !is_listed(key));
            let open = keys.map(|key| drains.open.get(key));
            counts.insert(format!("{}/{resource}", confd.node), open.sum());
        }
        for (resource, listing) in &confd.listings {
            let open = |key: &String| match (listing.drains.open.get(key), &listing.stuck) {
                // A broken file delays only the drains of the servers in it.
                (None, Some(servers)) if !servers.contains(key) => Some(0),
                (count, _) => count.copied(),
            };
            let open = covered(listing, drained)
                .try_fold(0_usize, |sum, key| Some(sum.saturating_add(open(key)?)));
            let count = counts
                .entry(format!("{}/{resource}", confd.node))
                .or_insert(Some(0));
            *count = count.zip(open).map(|(count, open)| count.max(open));
        }
        counts
    }
}

/// The keys of the drained records that the resource reads.
fn covered<'a>(
    listing: &'a Listing,
    drained: &'a BTreeMap<String, Record>,
) -> impl Iterator<Item = &'a String> {
    let started = drained
        .iter()
        .filter(|(_, one)| one.state != State::Starting);
    started
        .map(|(key, _)| key)
        .filter(|key| listing.drains.covers(key))
}

/// `key` and `usage` are those of a host's [`Usage`].
fn connections(key: &str, usage: &[u8], drained: &BTreeMap<String, Record>) -> Option<Wait> {
    let usage = serde_json::from_slice::<Usage>(usage).ok()?;
    let host = key.strip_prefix(USAGE_PREFIX)?.to_owned();
    let (mut open, mut idle) = (0_usize, 0_usize);
    for key in drained.keys().filter(|key| usage.drains.covers(key)) {
        let Some(count) = usage.drains.open.get(key) else {
            return Some(Wait::Links(host));
        };
        open = open.saturating_add(*count);
        idle = idle.saturating_add(usage.idle.get(key).copied().unwrap_or(0));
    }
    (open > 0).then_some(Wait::Connections { host, open, idle })
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FrontEnd(name) => write!(
                f,
                "{name} has not confirmed the drain and may still send requests; see `muster agents`"
            ),
            Self::Links(host) => write!(
                f,
                "{host} has not confirmed the drain for its grants; see `muster grant list`"
            ),
            Self::StrandedProxy(host) => write!(
                f,
                "the proxy on {host}, whose muster does not answer, may still send requests"
            ),
            Self::Requests { front_end, count } => write!(
                f,
                "{front_end} has {} in flight, which the stop cuts unless the container finishes first",
                plural(count, "request")
            ),
            Self::Connections { host, open, .. } => write!(
                f,
                "{host} has {} through grants, which the stop of the container ends",
                plural(open, "open connection")
            ),
        }
    }
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offered(name) => write!(
                f,
                "{name} still sends requests to a drained instance; let its template list only those with state=\"up\""
            ),
            Self::Uncounted(name) => write!(
                f,
                "{name} has an up-to-date file; its requests in flight were not checked"
            ),
            Self::Stale(name) => write!(
                f,
                "{name} has not applied its file, so its requests were not checked; see `muster agents`"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::{Confd, Drains, Proxy, Resource};
    use crate::record::tests::example;

    fn drains(prefix: &str, open: &[(&str, usize)]) -> Drains {
        Drains {
            prefixes: [prefix.to_owned()].into(),
            open: (open.iter().map(|(key, count)| ((*key).to_owned(), *count))).collect(),
        }
    }

    #[test]
    fn a_drain_waits_for_the_resources_that_read_its_instance() {
        let record = example();
        // Another host's container with the same address was drained earlier.
        let proxy = Resource {
            name: "proxy".to_owned(),
            proxy: Some(Proxy {
                registry: "/s/".to_owned(),
                drained: [((record.address, record.port).into(), 0)].into(),
                ..Proxy::default()
            }),
            ..Resource::default()
        };
        let all = [
            ("busy", drains("/s/web/", &[("/s/web/b", 2)])),
            ("done", drains("/s/web/", &[("/s/web/b", 0)])),
            ("other", drains("/s/db/", &[])),
            ("proxy", drains("/s/", &[("/s/web/a", 0)])),
        ];
        let status = Agent::Confd(Confd {
            node: "h1".to_owned(),
            resources: vec![proxy],
            drains: all.map(|(name, one)| (name.to_owned(), one)).into(),
            ..Confd::default()
        });
        let reports = Reports {
            registry: "/s/".to_owned(),
            statuses: [("h1".to_owned(), status.to_json().into_bytes())].into(),
            ..Reports::default()
        };
        let waits = reports.waits(&[("/s/web/b".to_owned(), record)].into());
        let busy = Wait::Requests {
            front_end: "h1/busy".to_owned(),
            count: 2,
        };
        assert_eq!(waits, [busy, Wait::FrontEnd("h1/proxy".to_owned())]);
    }

    #[test]
    fn a_listing_gives_a_wait_or_says_what_is_unknown() {
        for (fields, expected) in [
            (r#""open": {}"#, r#"[FrontEnd("/web")] []"#),
            (
                r#""open": {"/s/a": 2}"#,
                r#"[Requests { front_end: "/web", count: 2 }] []"#,
            ),
            (r#""open": {"/s/a": 0}"#, "[] []"),
            (
                r#""open": {"/s/a": 0}, "offered": ["/s/a"]"#,
                r#"[] [Offered("/web")]"#,
            ),
            (
                r#""open": {"/s/a": 0}, "listed": ["/s/a"]"#,
                r#"[] [Uncounted("/web")]"#,
            ),
            (
                r#""stuck": ["/s/a"]"#,
                r#"[FrontEnd("/web")] [Stale("/web")]"#,
            ),
            (r#""stuck": ["/s/b"]"#, r#"[] [Stale("/web")]"#),
        ] {
            let listings = format!(
                r#"{{"web": {{"prefixes": ["/s/"], {fields}}}, "db": {{"prefixes": ["/t/"]}}}}"#
            );
            let status = Agent::Confd(Confd {
                listings: serde_json::from_str(&listings).unwrap(),
                ..Confd::default()
            });
            let reports = Reports {
                statuses: [(String::new(), status.to_json().into_bytes())].into(),
                ..Reports::default()
            };
            let drained = [("/s/a".to_owned(), example())].into();
            let (waits, caveats) = (reports.waits(&drained), reports.caveats(&drained));
            assert_eq!(format!("{waits:?} {caveats:?}"), expected);
        }
    }

    #[test]
    fn a_connection_is_idle_only_if_its_host_says_so() {
        let open = |idle| Wait::Connections {
            host: "h".to_owned(),
            open: 3,
            idle,
        };
        for (counts, idle, expected) in [
            (&[][..], "{}", Some(Wait::Links("h".to_owned()))),
            (&[("/s/a", 0)], "{}", None),
            (&[("/s/a", 3)], "{}", Some(open(0))),
            (&[("/s/a", 3)], r#"{"/s/a": 2, "/s/b": 1}"#, Some(open(2))),
        ] {
            let drains = serde_json::to_string(&drains("/s/", counts)).unwrap();
            let usage = format!(r#"{{"drains": {drains}, "idle": {idle}}}"#);
            let drained = [("/s/a".to_owned(), example())].into();
            let key = format!("{USAGE_PREFIX}h");
            assert_eq!(connections(&key, usage.as_bytes(), &drained), expected);
        }
    }
}
