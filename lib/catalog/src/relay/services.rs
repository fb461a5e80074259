//! The part of the relay's table that grants give: sockets that lead to any instance of a service, and the workers that
//! may call this host. Also the counts that each relay process writes back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Address, Destination, Listener, Listeners, Target, short_hash};
use crate::grant::service::Service;
use crate::single::Holder;

pub const FILE: &str = "services.json";
/// The start of the name of each file with [`Counts`].
pub const COUNTS_PREFIX: &str = "counts-";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Services {
    /// By the path of the socket. The connections of one that leaves the table are ended.
    #[serde(rename = "entrances")]
    pub sockets: BTreeMap<PathBuf, ServiceSocket>,
    /// The instances that get new connections.
    pub choices: BTreeMap<Service, Vec<Choice>>,
    pub callers: BTreeMap<Service, Callers>,
    /// Those of the single services. A service's connections end when it gets another.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub holders: BTreeMap<Service, Holder>,
}

/// One grant's socket for one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSocket {
    /// Empty for the links of the host's operator.
    pub grant: String,
    pub service: Service,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    pub target: Target,
    pub priority: u32,
    pub weight: u32,
}

/// The hosts that a grant lets call a service. Members need no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callers {
    /// A host's connections end when it leaves this list.
    pub hosts: BTreeSet<String>,
    /// The ids of this host's instances. A connection outlasts its instance's entry, as it does an outage of the store.
    pub instances: BTreeSet<String>,
}

/// The open connections through the sockets of one relay process. One that was replaced may still have some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// Names the run of the process.
    pub run: String,
    /// By the text form of the [`ServiceSocket`].
    #[serde(rename = "by_entrance")]
    pub by_socket: BTreeMap<String, usize>,
    pub by_instance: BTreeMap<String, usize>,
    /// Those of `by_instance` that carry no call, for the instances that get no new connections.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub idle: BTreeMap<String, usize>,
    /// Why a socket's last connection reached no instance.
    pub failures: BTreeMap<String, String>,
    /// The connections of each socket that have reached an instance since the process started, and those that have not.
    pub opened: BTreeMap<String, usize>,
    pub refused: BTreeMap<String, usize>,
}

/// The name under which a grant's socket for `purpose` is bound. Its length does not depend on theirs.
#[must_use]
pub fn socket_file(grant: &str, purpose: &str) -> String {
    short_hash(&format!("{grant}/{purpose}"))
}

impl Services {
    /// The sockets as listeners, with the instances that the relay stays connected to.
    #[must_use]
    pub fn listeners(&self) -> Listeners {
        let listener = |path: &PathBuf| Listener {
            address: Address::Unix(path.clone()),
            destination: Destination::Service,
            group: None,
            has_alternative: false,
        };
        let targets = self
            .choices
            .values()
            .flatten()
            .map(|one| one.target.clone());
        Listeners {
            listeners: self.sockets.keys().map(listener).collect(),
            groups: BTreeMap::from([(FILE.to_owned(), targets.collect())]),
        }
    }

    /// The services by which a worker may call an instance of this host.
    pub fn admitting<'a>(
        &'a self,
        host: &'a str,
        instance: &'a str,
    ) -> impl Iterator<Item = &'a Service> {
        let all = self.callers.iter();
        all.filter(move |(_, one)| one.hosts.contains(host) && one.instances.contains(instance))
            .map(|(service, _)| service)
    }
}

impl Counts {
    /// Adds those of another process.
    pub fn add(&mut self, other: Self) {
        for (sums, counts) in [
            (&mut self.by_socket, other.by_socket),
            (&mut self.by_instance, other.by_instance),
            (&mut self.idle, other.idle),
            (&mut self.opened, other.opened),
            (&mut self.refused, other.refused),
        ] {
            for (name, count) in counts {
                *sums.entry(name).or_default() += count;
            }
        }
        self.failures.extend(other.failures);
    }
}

impl fmt::Display for ServiceSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.grant, self.service)
    }
}
