//! The table of a host's relay, which carries TCP connections between the hosts of a fleet. The table is a folder of JSON
//! files, one for each writer. A relay of an earlier version may still read them, so fields are only ever added.
//!
//! | file | writer | content |
//! |---|---|---|
//! | [`HOSTS_FILE`] | `muster up` | [`Hosts`]: who may call, and where the others listen |
//! | [`INSTANCES_PREFIX`]… | `muster up`, for its registrator and for the store | [`Instances`]: where this host delivers |
//! | [`listeners_file`] | confd, for each resource | [`Listeners`]: the local addresses of other hosts' instances |
//! | [`services::FILE`] | `muster up`, for the grants | [`services::Services`]: the sockets of whole services |
//! | [`STAND_INS_FILE`] | `muster up`, for `muster deploy` | the sockets of [`crate::stand_in`] |
//!
//! A writer replaces its file in one step, and sends [`SYNC`] to [`CONTROL_SOCKET`] to have it read at once.
//!
//! With files, a relay that was killed or is being replaced can start without muster.

pub mod services;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ring::digest::{SHA256, digest};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::fleet::Role;
use crate::record::Record;

/// Below the data folder of `muster up`. Only its owner may enter it.
pub const FOLDER: &str = "relay";
pub const HOSTS_FILE: &str = "hosts.json";
pub const STAND_INS_FILE: &str = "stand-ins.json";
/// The start of the name of each file with [`Instances`]. If two name an instance, the later name wins.
pub const INSTANCES_PREFIX: &str = "instances-";
/// The start of the name of each [`listeners_file`].
pub const LISTENERS_PREFIX: &str = "listeners-";
/// An empty file, which says that a confd without a status has a resource with `reach: fleet`.
pub const TEMPLATE_FILE: &str = "template";
/// The Unix socket of the current relay.
pub const CONTROL_SOCKET: &str = "control.sock";
/// The byte that makes the relay read its table, answer with its [`State`] in JSON, and close the connection.
pub const SYNC: u8 = b's';

/// The first bytes of a relay's connection to another host's fleet port. Every other caller begins with TLS.
pub const GREETING: &[u8; 4] = b"MRL1";

/// 80 bits: no record can be made to give another's id.
const ID_BYTES: usize = 10;
/// Loopback ports lie above Linux's ephemeral range, from which Docker also takes published ports.
const LOOPBACK_PORT_MIN: u16 = 61440;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hosts {
    /// The name of this host.
    pub own: String,
    /// The other hosts, by name. One that is leaving is not listed.
    pub others: BTreeMap<String, Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// See [`crate::fleet::Host::id`].
    pub id: String,
    pub role: Role,
    /// Its fleet port.
    pub socket: SocketAddr,
}

/// This host's instances, by [`instance_id`].
pub type Instances = BTreeMap<String, Instance>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub address: SocketAddr,
    /// See [`crate::record::Container::process`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listeners {
    pub listeners: Vec<Listener>,
    /// Instances that take traffic and may stand in for each other, on any host and in order of preference.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Vec<Target>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    pub address: Address,
    #[serde(rename = "target")]
    pub destination: Destination,
    /// The group that gets a connection which the target has not taken. Without one, such a connection is reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Whether the service has an instance on another host than the target's. The proxy can then go elsewhere, so the
    /// connections to a silent host end early.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_alternative: bool,
}

/// In JSON, a whole service is a target with empty fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Target", into = "Target")]
pub enum Destination {
    Instance(Target),
    /// Any instance of the service that [`services::Services::sockets`] has for the listener's address.
    Service,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Address {
    /// Anybody who may enter the folder can connect. The folder must exist.
    Unix(PathBuf),
    Tcp(SocketAddr),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Target {
    /// The name of the instance's host.
    pub host: String,
    /// See [`instance_id`].
    pub instance: String,
}

/// What the current relay reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub pid: i32,
    /// The build of the program.
    pub build: String,
    /// The addresses on which it cannot listen, each with the reason. Another program may answer there.
    pub unbound: Vec<(Address, String)>,
    /// Changes whenever it opens or closes a listener.
    pub sockets: u64,
    /// The hosts that it needs and does not reach, by name, each with the reason.
    pub unreached: BTreeMap<String, String>,
    /// By the key of the record.
    pub stand_ins: BTreeMap<String, StandInState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandInState {
    /// On 127.0.0.1.
    pub port: u16,
    /// Whether a connection has waited up to the limit.
    pub is_overdue: bool,
}

impl Listener {
    /// `None` for the socket of a whole service.
    #[must_use]
    pub const fn target(&self) -> Option<&Target> {
        match &self.destination {
            Destination::Instance(target) => Some(target),
            Destination::Service => None,
        }
    }
}

impl From<Target> for Destination {
    fn from(target: Target) -> Self {
        match target.host.is_empty() {
            true => Self::Service,
            false => Self::Instance(target),
        }
    }
}

impl From<Destination> for Target {
    fn from(destination: Destination) -> Self {
        match destination {
            Destination::Instance(target) => target,
            Destination::Service => Self::default(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
            Self::Tcp(address) => address.fmt(f),
        }
    }
}

impl Target {
    #[must_use]
    pub fn of(record: &Record) -> Self {
        Self {
            host: record.node.clone(),
            instance: instance_id(record),
        }
    }

    /// The loopback address that stands for the instance on the host with this private key. It is derived, so a file from
    /// before a reboot cannot lead to another instance. The key keeps other hosts from making two addresses equal.
    #[must_use]
    pub fn loopback(&self, host_key: &str) -> SocketAddr {
        let key = hmac::Key::new(hmac::HMAC_SHA256, host_key.as_bytes());
        let tag = hmac::sign(&key, self.instance.as_bytes());
        let bytes = tag.as_ref();
        // 127.128.0.0/9, without the endings that some programs take for a network or a broadcast.
        let address = Ipv4Addr::new(127, bytes[0] | 128, bytes[1], bytes[2].clamp(1, 254));
        let port = LOOPBACK_PORT_MIN | u16::from_be_bytes([bytes[3], bytes[4]]);
        (address, port).into()
    }
}

/// Whether [`Target::loopback`] may have given this address.
#[must_use]
pub fn is_loopback(address: SocketAddr) -> bool {
    let is_in_range =
        matches!(address, SocketAddr::V4(v4) if matches!(v4.ip().octets(), [127, 128..=255, ..]));
    is_in_range && address.port() >= LOOPBACK_PORT_MIN
}

/// The name by which a relay asks for an instance. A container keeps it over a restart, which may change its address.
/// A new container of the same name gets another.
#[must_use]
pub fn instance_id(record: &Record) -> String {
    let place = match &record.container {
        Some(container) => format!("{:?} {}", container.id, container.port),
        None => SocketAddr::new(record.address, record.port).to_string(),
    };
    short_hash(&format!("{:?} {:?} {place}", record.node, record.name))
}

/// The login services that a record's routes name by address. Each is an instance of the record's host, because the
/// address means what it does there.
pub fn logins_of(record: &Record) -> impl Iterator<Item = Record> {
    let logins = record
        .routes
        .iter()
        .filter_map(|route| route.options.access.login());
    logins.filter_map(|login| {
        let address = login.literal()?;
        Some(Record {
            address,
            addresses: vec![address.into()],
            port: login.port,
            routes: Vec::new(),
            container: None,
            origin: None,
            ..record.clone()
        })
    })
}

/// The name of the file with the [`Listeners`] of one `resource` of the confd that `agent` names.
#[must_use]
pub fn listeners_file(agent: &str, resource: &str) -> String {
    format!("{}{}.json", listeners_of(agent), short_hash(resource))
}

/// The start of the name of each [`listeners_file`] of one confd.
#[must_use]
pub fn listeners_of(agent: &str) -> String {
    format!("{LISTENERS_PREFIX}{}-", short_hash(agent))
}

fn short_hash(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    crate::hash::hex(&hash.as_ref()[..ID_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::example;

    #[test]
    fn an_id_follows_the_container_and_not_its_address() {
        let changed = |change: fn(&mut Record)| {
            let mut record = example();
            change(&mut record);
            instance_id(&record) != instance_id(&example())
        };
        assert!(!changed(|one| one.address = [10, 9, 9, 9].into()));
        assert!(!changed(|one| one.port += 1));
        assert!(changed(|one| one.node.push('x')));
        assert!(changed(|one| one.name.push('x')));
        assert!(changed(|one| one.container.as_mut().unwrap().id.push('x')));
        assert!(changed(|one| one.container.as_mut().unwrap().port += 1));
    }

    #[test]
    fn loopback_addresses_differ_by_instance_and_by_host() {
        let address = |number: u32, key| {
            let (host, instance) = (String::new(), number.to_string());
            Target { host, instance }.loopback(key)
        };
        let all = (0..5000).flat_map(|number| [address(number, "a"), address(number, "b")]);
        let all = std::collections::BTreeSet::from_iter(all);
        assert_eq!(all.len(), 10_000);
        let is_usable = |one: &SocketAddr| one.ip().is_loopback() && one.port() > 60999;
        assert!(all.iter().all(is_usable));
    }
}
