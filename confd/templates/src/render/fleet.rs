//! Pure: The table of hosts as one render sees it, and the way from this host to each record.
//! `reach.rs` marks the records without a way.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use catalog::fleet::{self, HOSTS_PREFIX, Role};
use catalog::reach::{Network, Place, Source, Standing};
use catalog::record::Record;
use certs::Leaf;
use store_client::mirror::Snapshot;

use crate::render::engine::Host;

pub struct Fleet {
    /// By name; `None` for a damaged entry. Each certificate is one well-formed PEM block.
    hosts: BTreeMap<String, Option<fleet::Host>>,
    /// The name of this host.
    node: String,
    /// This host's certificate and key, if the table lists it.
    pub(crate) secret_pem: Option<String>,
    /// This host's key alone; empty if it cannot be read.
    key: String,
    /// See [`Host::former_hosts`].
    former: BTreeMap<String, i64>,
    machine: Arc<dyn Host>,
    /// Read on demand, because listing interfaces is slow on a host with many containers.
    networks: OnceLock<Vec<Network>>,
    /// Read once, because that takes system calls.
    place: OnceLock<Place>,
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.hosts.keys()).finish()
    }
}

impl Fleet {
    /// `None` outside a fleet. Adds a note for each damaged entry.
    pub(crate) fn read(
        snapshot: &Snapshot,
        machine: &Arc<dyn Host>,
        notes: &mut Vec<String>,
    ) -> Option<Self> {
        let node = machine.fleet_node()?;
        let mut hosts = BTreeMap::new();
        for (key, entry) in snapshot.prefix(HOSTS_PREFIX.as_bytes()) {
            let name = String::from_utf8_lossy(&key[HOSTS_PREFIX.len()..]).into_owned();
            let host = parse(&entry.value).filter(|host| host.name == name);
            if host.is_none() {
                notes.push(format!(
                    "the instances of host {name:?} are left out: its entry in {HOSTS_PREFIX} is damaged"
                ));
            }
            hosts.insert(name, host);
        }
        let names = Vec::from_iter(hosts.keys().map(String::as_str));
        let former = machine.former_hosts(&names, snapshot.revision());
        if hosts.is_empty() && former.is_empty() {
            return None;
        }
        let (certificate, key) = machine.fleet_files().unwrap_or_default();
        let own = Leaf::from_pem(&certificate).and_then(|certificate| {
            let certificate = certificate.to_pem();
            let mut all = hosts.values().flatten();
            let own = all.find(|host| host.certificate == certificate)?;
            Some((own.name.clone(), certificate + &key))
        });
        let (own_name, secret_pem) = own.unzip();
        Some(Self {
            hosts,
            node: own_name.unwrap_or_else(|| node.to_owned()),
            secret_pem,
            key,
            former,
            machine: machine.clone(),
            networks: OnceLock::new(),
            place: OnceLock::new(),
        })
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &fleet::Host> {
        self.hosts.values().flatten()
    }

    pub(crate) fn host(&self, node: &str) -> Option<&fleet::Host> {
        self.hosts.get(node)?.as_ref()
    }

    /// This host's entry.
    pub(crate) fn own(&self) -> Option<&fleet::Host> {
        self.host(&self.node).filter(|_| self.secret_pem.is_some())
    }

    /// See [`catalog::relay::Target::loopback`].
    pub(crate) fn own_key(&self) -> &str {
        &self.key
    }

    /// The other host to whose relay this host's connects for a record.
    pub(crate) fn relay(&self, record: &Record) -> Option<&fleet::Host> {
        let host = self.host(&record.node)?;
        (host.name != self.node).then_some(host)
    }

    /// Whether `node` is another host of the fleet, or was one when a record was `created`.
    pub(crate) fn is_other(&self, node: &str, created: i64) -> bool {
        let was_host = self.former.get(node).is_some_and(|end| created <= *end);
        node != self.node && (was_host || self.hosts.contains_key(node))
    }

    /// The standing of a record that was `created` at this revision.
    pub(crate) fn standing(&self, node: &str, created: i64) -> Standing<'_> {
        match self.is_other(node, created) {
            true => Standing::Peer(self.host(node)),
            false if node != self.node && self.hosts.len() > 1 => Standing::Stranger,
            false => Standing::Alone,
        }
    }

    /// Whether the record's host may speak only for itself.
    pub(crate) fn is_confined(&self, record: &Record) -> bool {
        let is_member = |host: &fleet::Host| host.role == Role::Member;
        self.is_other(&record.node, 0) && !self.host(&record.node).is_some_and(is_member)
    }

    /// Whether this host may connect to an address in another host's record.
    pub(crate) fn is_direct(&self, record: &Record, address: IpAddr) -> bool {
        let networks = || &self.networks.get_or_init(|| self.machine.networks())[..];
        let (place, standing) = (
            self.place.get_or_init(|| self.machine.place()),
            Standing::Peer(self.host(&record.node)),
        );
        let refusal = place.refusal(Source::of(record), standing, address, networks);
        refusal.is_none()
    }
}

/// An entry whose id and certificate are safe in a proxy's configuration.
fn parse(value: &[u8]) -> Option<fleet::Host> {
    let mut host = fleet::Host::from_json(value)?;
    host.certificate = Leaf::from_pem(&host.certificate)?.to_pem();
    let is_id = host.id.len() == 32 && host.id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(host)
}
