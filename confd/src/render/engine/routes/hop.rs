//! Pure: The hop between the built-in proxies of a fleet. A front end chooses a pool: the instances of one route on one
//! host. That host's proxy chooses the instance. Both derive a pool's id from the same records.
//!
//! ```text
//!   route ─► Unix socket of the pool ─► relay ══ mutual TLS, header Musterhop: ID ══► hop listener ─► instance
//!   └─────────────────── front end ─────────┘                                         └─── the instance's host ───┘
//! ```
//! The socket carries the id, because a header that a route sets would also reach its local instances.
//!
//! A front end may learn of a pool before its host does. The hop listener then pauses and hands the request to itself over
//! the socket `again`, where the workers of the next configuration accept it. Each round adds a dash to the id.
//!
//! HTTP/2 routes use [`tunnels`] instead.

mod tunnels;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use catalog::fleet::{Host, Role};
use catalog::record::{Proto, Record, State};
use catalog::route::{ServedRoute, Table};
use serde_json::{Value, json};

use self::tunnels::Tunnels;
use super::protection::Login;
use super::{add_side_file, id_of};
use crate::render::fleet::Fleet;
use crate::render::interest::Interest;
use crate::render::reads::SideFileKind;
use crate::render::tree::Reader;

/// The folder for the hosts' certificates, next to the destination.
pub(super) const FOLDER: &str = "muster-hosts";
/// A socket's path has at most 107 bytes. Its name takes 21 of them, and haproxy's temporary suffix 12.
const SOCKETS_BYTES_MAX: usize = 74;

/// How the instances of a pool are spoken to.
#[derive(Debug, Clone, Copy)]
struct Protocol {
    https: bool,
    http2: bool,
}

/// Instances, and how they divide into pools.
pub(super) struct Group<'a> {
    /// Differs between routes, and between the owners of one.
    name: String,
    records: Vec<&'a Record>,
    protocol: Protocol,
    /// Whether each instance is a pool of its own, so that a cookie can name it.
    is_sticky: bool,
    /// Whether the route has a timeout.
    is_timed: bool,
}

impl<'a> Group<'a> {
    pub(super) fn of_route(served: &ServedRoute<'a>) -> Self {
        let options = &served.route.options;
        Self {
            name: format!("{} {:?}", served.route.upstream(), served.service),
            records: served.instances.clone(),
            protocol: Protocol {
                https: options.https,
                http2: options.http2,
            },
            is_sticky: options.sticky.is_some(),
            is_timed: served.route.timeout_seconds.is_some(),
        }
    }

    pub(super) fn of_login(served: &ServedRoute<'_>, login: &'a Login) -> Self {
        Self {
            name: format!("login {} {:?}", served.route.upstream(), login.address),
            records: login.records.iter().collect(),
            protocol: Protocol {
                https: login.https,
                http2: false,
            },
            is_sticky: false,
            is_timed: true,
        }
    }

    /// The pools of the records that `is_wanted` selects, by id.
    fn pools(&self, is_wanted: impl Fn(&Record) -> bool) -> BTreeMap<String, Vec<&'a Record>> {
        let mut pools = BTreeMap::<_, Vec<_>>::new();
        let Protocol { https, http2 } = self.protocol;
        for &record in &self.records {
            if record.proto == Proto::Tcp && is_wanted(record) {
                let part = match self.is_sticky {
                    true => hostport(record).to_string(),
                    false => record.priority.to_string(),
                };
                let text = format!("{} {https} {http2} {:?} {part}", self.name, record.node);
                pools.entry(id_of(&text)).or_default().push(record);
            }
        }
        for records in pools.values_mut() {
            records.sort_by_key(|record| (hostport(record), !takes_requests(record)));
            records.dedup_by_key(|record| hostport(record));
        }
        pools
    }
}

/// Collects the relays that a render's routes use.
pub(super) struct Hop<'a> {
    fleet: Arc<Fleet>,
    /// The folder of the Unix sockets.
    sockets: &'a str,
    /// By the host's name: whether each pool's instances speak HTTPS, by its id.
    relays: BTreeMap<String, BTreeMap<String, bool>>,
    tunnels: Tunnels,
}

impl<'a> Hop<'a> {
    /// `None` unless the table lists this host.
    pub(super) fn new(reader: &mut Reader, sockets: &'a str) -> Option<Self> {
        let fleet = reader.fleet().filter(|fleet| fleet.own().is_some())?;
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "/._-".contains(char);
        if sockets.len() > SOCKETS_BYTES_MAX || !sockets.chars().all(is_plain) {
            reader.note(format!(
                "no requests pass between this proxy and other hosts: the path {sockets} must be at most \
                 {SOCKETS_BYTES_MAX} letters, digits and /._-; choose another --data-dir"
            ));
            return None;
        }
        Some(Self {
            fleet,
            sockets,
            relays: BTreeMap::new(),
            tunnels: Tunnels::default(),
        })
    }

    /// Whether this host's proxy serves only other hosts' front ends.
    pub(super) fn is_worker(&self) -> bool {
        self.fleet.own().is_some_and(|own| own.role == Role::Worker)
    }

    /// Whether the record is reached through its host's proxy.
    pub(super) fn carries(&self, record: &Record) -> bool {
        self.fleet.hop(record).is_some()
    }

    /// The other hosts' pools, or the tunnels to their instances; see [`server`].
    pub(super) fn relays(&mut self, group: &Group<'_>) -> Vec<Value> {
        if group.protocol.http2 {
            return self.tunnels.add(&self.fleet, self.sockets, group);
        }
        let (mut found, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
        for (id, records) in group.pools(|one| takes_requests(one) && self.carries(one)) {
            let first = records[0];
            let Some(host) = self.fleet.hop(first) else {
                continue;
            };
            let path = format!("{}/{id}", self.sockets);
            let fields = server(group, &records, &id, &path, &relay_name(host));
            let count = counts.entry(&first.node).or_default();
            *count += 1;
            found.push(((*count, &first.node), fields));
            let relay = self.relays.entry(first.node.clone());
            relay.or_default().insert(id, group.protocol.https);
        }
        // The hosts alternate, because a retry goes to the next entry.
        found.sort_by_key(|(place, _)| *place);
        found.into_iter().map(|(_, fields)| fields).collect()
    }

    /// The value of `route_hop()`. Has the certificates written.
    pub(super) fn finish<'r>(
        self,
        reader: &mut Reader,
        table: &Table<'r>,
        records: &[&'r Record],
    ) -> Option<Value> {
        let (fleet, own) = (&self.fleet, self.fleet.own()?);
        if self.is_worker() {
            reader.record_interest(Interest::new(&own.name, records));
        }
        self.tunnels.notes().for_each(|note| reader.note(note));
        let mut file = |text| add_side_file(reader, FOLDER, SideFileKind::Certificate, text);
        let mut relays = Vec::new();
        for (node, pools) in &self.relays {
            let host = fleet.hosts().find(|host| host.name == *node)?;
            let sockets = pools.iter().map(|(id, https)| {
                json!({"pool": id, "path": format!("{}/{id}", self.sockets), "https": https})
            });
            relays.push(json!({"name": relay_name(host), "sockets": sockets.collect::<Value>(),
                "hostport": SocketAddr::new(host.address, host.hop_port?), "server_name": host.server_name(),
                "certificate": file(host.certificate.clone())}));
        }
        let front_ends = fleet.hosts().filter(|host| host.is_front_end());
        let mut front_ends = String::from_iter(front_ends.map(|host| &*host.certificate));
        if front_ends.is_empty() {
            // The port stays open for the checks of other hosts, and a proxy refuses an empty list.
            front_ends.clone_from(&own.certificate);
        }
        let (mut pools, mut tunnelled) = (Vec::new(), Vec::new());
        for served in &table.routes {
            let login = Login::find(served, records, table, Some(fleet));
            let login = login.as_ref().map(|login| Group::of_login(served, login));
            for group in [Group::of_route(served)].iter().chain(&login) {
                let found = group.pools(|one| one.node == own.name && one.state != State::Down);
                let found = found.iter().map(|(id, all)| pool(id, all, group));
                match group.protocol.http2 {
                    true => tunnelled.extend(found),
                    false => pools.extend(found),
                }
            }
        }
        let listen = |port| SocketAddr::new(listen_address(own.address), port);
        let mut tunnels = self.tunnels.fields(&mut file);
        tunnels["pools"] = tunnelled.into();
        tunnels["listen"] = json!(own.tunnel_port.map(listen));
        Some(
            json!({"certificate": file(fleet.secret_pem.clone()?), "front_ends": own.hop_port.map(|_| file(front_ends)),
            "sockets": self.sockets, "relays": relays, "pools": pools, "listen": own.hop_port.map(listen),
            "tunnels": tunnels}),
        )
    }
}

/// A socket that stands for instances on another host, with the fields of an instance that templates use.
fn server(group: &Group<'_>, records: &[&Record], name: &str, path: &str, relay: &str) -> Value {
    let first = records[0];
    let weight: u64 = records.iter().map(|one| u64::from(one.weight)).sum();
    json!({"state": State::Up, "proto": Proto::Tcp, "weight": weight, "priority": first.priority, "node": first.node,
        "hostport": format!("unix:{path}"), "socket": path, "pool": name,
        "target": group.is_sticky.then(|| hostport(first)), "relay": relay})
}

/// One of this host's pools. If no instance takes requests, the starting and draining ones get them: a front end that
/// sends one has seen a later or an earlier state.
fn pool(id: &str, records: &[&Record], group: &Group<'_>) -> Value {
    let Protocol { https, http2 } = group.protocol;
    let is_any_up = records.iter().any(|one| takes_requests(one));
    let used = records
        .iter()
        .filter(|one| !is_any_up || takes_requests(one));
    let servers = used.map(|one| {
        json!({"hostport": hostport(one), "weight": one.weight.max(1), "tunnel": http2.then(|| tunnels::label(id, one))})
    });
    json!({"id": id, "https": https, "timed": group.is_timed, "servers": servers.collect::<Value>()})
}

fn takes_requests(record: &Record) -> bool {
    record.state == State::Up && record.weight > 0
}

fn hostport(record: &Record) -> SocketAddr {
    SocketAddr::new(record.address, record.port)
}

fn relay_name(host: &Host) -> String {
    format!("relay_{}", host.id)
}

/// All interfaces, because the announced address may be that of a NAT.
fn listen_address(announced: IpAddr) -> IpAddr {
    match announced {
        address if address.is_loopback() => address,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}
