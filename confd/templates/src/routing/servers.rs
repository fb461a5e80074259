//! Pure: The servers of a route: which instances a proxy lists, which of them are backups, and their names, weights and
//! cookies. An instance on another host is a server like any other, with a Unix socket as its address.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use catalog::hash::fnv_1a;
use catalog::record::{Proto, State};
use serde::Serialize;

use super::output::digest;
use super::{Registration, Registry, Route};

/// haproxy's maximum.
const SCALED_WEIGHT_MAX: u64 = 256;
const STICKY_ID_BYTES: usize = 8;
/// A request has three tries.
const FALLBACKS_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Server {
    /// Unique within its route, also across hosts.
    pub name: String,
    /// Like `name`, which an instance gets with a reused address. This one passes to no other instance or address, because haproxy
    /// keeps a server's connections, health and saved state under its name.
    pub(super) haproxy_name: String,
    /// `10.0.0.1:80`, `[::1]:80` or `unix:PATH`.
    pub(super) hostport: String,
    /// Like `hostport`, with `unix@PATH` for a socket.
    haproxy_address: String,
    weight: u64,
    /// At most [`SCALED_WEIGHT_MAX`], and 0 while it drains.
    scaled_weight: u64,
    /// Whether it takes new requests.
    pub(super) serves: bool,
    /// Whether servers of another priority are preferred.
    backup: bool,
    /// Whether a proxy that lists it must send it no request, not even for its cookie.
    disabled: bool,
    /// The value of its cookie, on a sticky route.
    sticky_id: Option<String>,
    /// On a sticky route: the `hostport` of the servers that get its clients if it fails.
    fallbacks: Vec<String>,
    /// `HOST:CONTAINER`, only for the built-in proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_name: Option<String>,
    /// The address in its record, if a local one stands for it. Only for the built-in proxy, like the next field.
    #[serde(skip)]
    pub(super) log_address: Option<String>,
    /// What follows `haproxy_name`, so that the whole ends with the address in its record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_suffix: Option<String>,
    /// See [`Endpoint::address`].
    #[serde(skip)]
    pub(super) address: SocketAddr,
}

/// An address at which a proxy reaches instances.
#[derive(Debug, Clone)]
pub(super) struct Endpoint {
    pub name: String,
    pub(crate) haproxy_name: String,
    /// The Unix socket that stands for `address`.
    pub socket: Option<String>,
    /// The instance's host, and its address there.
    pub node: String,
    pub address: SocketAddr,
    pub state: State,
    pub weight: u64,
    pub priority: u32,
}

/// What the servers of a route need beyond a template's usual settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Tuning {
    /// The tries of a request, if there are too few servers for three.
    pub tries: Option<u32>,
    /// Whether only a [`catalog::stand_in`] takes its requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    waits: bool,
}

impl Endpoint {
    pub(super) fn of(instance: &Registration) -> Self {
        let record = &instance.record;
        let (name, haproxy_name) = if let Some(path) = &instance.socket {
            // The socket's file has the instance's id as its name.
            let id = path.rsplit('/').next().unwrap_or_default();
            (id.to_owned(), id.to_owned())
        } else {
            let address = format!("{}:{}", record.address, record.port);
            // A hash, because a record's text may be anything.
            let own = format!("{address}_{:016x}", fnv_1a(record.instance.bytes()));
            (address, own)
        };
        Self {
            name,
            haproxy_name,
            socket: instance.socket.clone(),
            node: record.node.clone(),
            address: SocketAddr::new(record.address, record.port),
            state: record.state,
            weight: record.weight.into(),
            priority: record.priority,
        }
    }

    fn serves(&self) -> bool {
        self.state == State::Up && self.weight > 0
    }

    fn spelling(&self, socket_prefix: &str) -> String {
        match &self.socket {
            Some(path) => [socket_prefix, path].concat(),
            None => self.address.to_string(),
        }
    }

    /// Every front end must derive the same cookie, whichever way it reaches the instance. So must every version.
    fn sticky_id(&self, spans_hosts: bool) -> String {
        let name = match spans_hosts || self.socket.is_some() {
            true => format!("{} {}", self.node, self.address),
            false => self.address.to_string(),
        };
        digest(&name, STICKY_ID_BYTES)
    }
}

impl Route {
    /// Derives the servers from `instances`.
    pub(super) fn set_servers(&mut self, registry: &Registry<'_>, spans_hosts: bool) {
        let own = self.instances.iter().map(|at| &registry.registrations[*at]);
        let own = own.filter(|one| one.record.proto == Proto::Tcp);
        let mut up = own.clone().filter(|one| one.record.state == State::Up);
        self.tuning.waits = up.clone().next().is_some() && up.all(|one| one.record.is_stand_in());
        let endpoints = Vec::from_iter(own.map(Endpoint::of));
        self.serving = endpoints.iter().filter(|one| one.serves()).count();
        self.tuning.tries = (self.serving == 2).then_some(2);
        self.servers = servers(endpoints, self.sticky.is_some(), spans_hosts);
        let mut serving = self.servers.iter().filter(|one| one.serves);
        self.avoids_failed = serving.clone().count() > 1
            && !serving.any(|one| one.backup)
            && self.timeout_seconds.is_none();
    }
}

/// Instances that drain or are in maintenance stay listed, so that haproxy needs no reload when their state changes.
pub(super) fn servers(endpoints: Vec<Endpoint>, is_sticky: bool, spans_hosts: bool) -> Vec<Server> {
    let listed = distinct(endpoints);
    // If none takes requests, all count, so that the backups stay the same.
    let is_any_serving = listed.iter().any(Endpoint::serves);
    let ranked = listed.iter().filter(|one| one.serves() || !is_any_serving);
    let best = ranked.map(|one| one.priority).min();
    let weight_max = listed.iter().map(|one| one.weight).max().unwrap_or(0);
    let servers = listed.into_iter().map(|one| Server {
        hostport: one.spelling("unix:"),
        haproxy_address: one.spelling("unix@"),
        weight: one.weight,
        scaled_weight: match one.state {
            State::Draining => 0,
            // Rounded up, so that none becomes 0.
            _ => (one.weight * SCALED_WEIGHT_MAX).div_ceil(weight_max.max(SCALED_WEIGHT_MAX)),
        },
        serves: one.serves(),
        backup: Some(one.priority) != best,
        disabled: one.state == State::Maintenance || (one.state == State::Draining && is_sticky),
        sticky_id: is_sticky.then(|| one.sticky_id(spans_hosts)),
        fallbacks: Vec::new(),
        name: one.name,
        haproxy_name: one.haproxy_name,
        log_name: None,
        log_address: None,
        log_suffix: None,
        address: one.address,
    });
    let mut servers = Vec::from_iter(servers);
    if is_sticky {
        add_fallbacks(&mut servers);
    }
    servers
}

/// One endpoint for each address: the first that takes requests, or else the first.
fn distinct(endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
    let (mut listed, mut positions) = (Vec::<Endpoint>::new(), BTreeMap::new());
    let is_listed = |one: &Endpoint| !matches!(one.state, State::Starting | State::Down);
    for one in endpoints.into_iter().filter(is_listed) {
        match positions.entry(one.socket.clone().ok_or(one.address)) {
            Entry::Vacant(place) => {
                place.insert(listed.len());
                listed.push(one);
            }
            Entry::Occupied(at) if one.serves() && !listed[*at.get()].serves() => {
                listed[*at.get()] = one;
            }
            Entry::Occupied(_) => {}
        }
    }
    listed
}

/// The servers that follow each one, so that the clients of failed servers do not all meet on the first.
fn add_fallbacks(servers: &mut [Server]) {
    let serving = servers.iter().filter(|one| one.serves);
    let serving = Vec::from_iter(serving.map(|one| one.hostport.clone()));
    for (at, server) in servers.iter_mut().filter(|one| one.serves).enumerate() {
        let following = serving[at + 1..].iter().chain(&serving[..at]);
        server.fallbacks = following.take(FALLBACKS_MAX).cloned().collect();
    }
}

#[cfg(test)]
#[path = "servers_tests.rs"]
mod tests;
