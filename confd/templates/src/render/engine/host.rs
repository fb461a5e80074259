//! Pure: The queries that templates can make about the host: files, DNS, interfaces and the keyring. A trait keeps the
//! engines pure; `system/host.rs` has the real implementation.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use catalog::reach::{Network, Place};

use crate::render::relayed::Unbound;

/// Queries about the host. Results may differ between renders and are not recorded in the read set.
pub trait Host: Send + Sync + std::fmt::Debug {
    /// Returns false only if the path certainly does not exist.
    fn file_exists(&self, path: &str) -> bool;

    /// Resolves a host name.
    fn addresses(&self, _host: &str) -> Lookup<IpAddr> {
        Lookup::Answered(Vec::new())
    }

    /// Resolves SRV records (RFC 2782).
    fn services(&self, _record: &str) -> Lookup<SrvRecord> {
        Lookup::Answered(Vec::new())
    }

    /// Decrypts a sealed value with the host's keyring.
    fn open(&self, _sealed: &str) -> Result<String, String> {
        Err("cannot decrypt the value: no keyring is configured".to_owned())
    }

    /// Whether the registry `name` has keys now or had some earlier in this process. Fixtures may always be empty.
    fn has_seen_registry(&self, _name: &str, _has_keys: bool) -> bool {
        true
    }

    /// The certificates that a proxy on this host can get.
    fn certificates(&self) -> Option<&certs::Supply> {
        None
    }

    /// Tells this host from those of other hosts' records.
    fn place(&self) -> Place {
        Place::default()
    }

    /// The name of this host, if it may be in a fleet.
    fn fleet_node(&self) -> Option<&str> {
        None
    }

    /// Whether the table of a fleet's hosts applies to all resources. Otherwise it serves only `reach: fleet`.
    fn follows_fleet(&self) -> bool {
        true
    }

    /// Why this process cannot use the relay of its host.
    fn relay_problem(&self) -> Option<String> {
        None
    }

    /// What the relay reported last.
    fn unbound(&self) -> Arc<Unbound> {
        Arc::default()
    }

    /// This host's certificate and key in a fleet, in PEM.
    fn fleet_files(&self) -> Option<(String, String)> {
        None
    }

    /// Notes the names in the table of hosts at a revision. Returns the names that it had earlier in this process, each
    /// with the first revision at which it was seen to be missing.
    fn former_hosts(&self, _names: &[&str], _revision: i64) -> BTreeMap<String, i64> {
        BTreeMap::new()
    }

    /// The networks that reach only this host's containers.
    fn networks(&self) -> Vec<Network> {
        Vec::new()
    }

    /// The addresses of a local network interface, in the system's order.
    fn interface(&self, _name: &str) -> Vec<IpAddr> {
        Vec::new()
    }
}

/// The result of a DNS lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup<T> {
    /// Empty if the name does not exist.
    Answered(Vec<T>),
    /// The lookup has failed, and this is the name's last answer.
    Stale(Vec<T>),
    /// The lookup has failed with this message, and the name has had no answer.
    Failed(String),
}

/// An SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvRecord {
    /// The host name, with a trailing dot.
    pub target: String,
    pub port: u16,
    /// Lower values are preferred.
    pub priority: u16,
    /// Relative weight among records of the same priority.
    pub weight: u16,
}

/// Builds the query name like Go's `net.LookupSRV`: just `name` if both service and protocol are empty.
pub(super) fn srv_name(service: &str, proto: &str, name: &str) -> String {
    match (service, proto) {
        ("", "") => name.to_owned(),
        (service, proto) => format!("_{service}._{proto}.{name}"),
    }
}

/// Sorts by the concatenation of target, port, priority and weight, as confd does.
pub(super) fn sorted_services(mut services: Vec<SrvRecord>) -> Vec<SrvRecord> {
    services.sort_by_cached_key(|one| {
        let SrvRecord {
            target,
            port,
            priority,
            weight,
        } = one;
        format!("{target}{port}{priority}{weight}")
    });
    services
}

/// A host on which no file exists and no name resolves.
#[derive(Debug, Clone, Copy)]
pub struct EmptyHost;

impl Host for EmptyHost {
    fn file_exists(&self, _: &str) -> bool {
        false
    }
}
