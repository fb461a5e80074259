//! Pure: The hop of 0.2 between the built-in proxies of a fleet. A front end chooses a pool: the instances of one route on
//! one host. That host's proxy chooses the instance. Both derive a pool's id from the same records, so the ids and the
//! requests on the wire must not change.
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
//! While the hop is open ([`catalog::fleet::hop`]), the pools of a host with a relay keep their sockets. No route leads
//! there, but workers with an earlier file connect to them.
//!
//! HTTP/2 routes use [`tunnels`] instead. Routes see pools as ordinary servers, and [`templates`] has the proxies' text.

mod tunnels;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use catalog::fleet::{Host, hop};
use catalog::record::{Proto, Record, State};
use catalog::route::ServedRoute;
use serde_json::{Value, json};

use self::tunnels::Tunnels;
use crate::render::engine::Sources;
use crate::render::fleet::Fleet;
use crate::routing::{Detour, Endpoint, Login, Output, Registry, SideFileKind, Tuning, id_of};

/// The folder for the hosts' certificates, next to the destination.
const FOLDER: &str = "muster-hosts";
/// A socket's path has at most 107 bytes. Its name takes 21 of them, and haproxy's temporary suffix 12.
const SOCKETS_BYTES_MAX: usize = 74;

/// A host also fails when it is a moment behind with a new instance, so nginx avoids it only briefly.
const AVOID_SECONDS: u32 = 1;

/// The main template of the built-in `proxy`, and its sources. It extends the shipped one, and adds text only if there is a hop.
#[must_use]
pub fn templates(proxy: &str) -> (String, Sources) {
    let all = [
        ("hop/nginx.tera", include_str!("hop/nginx.tera")),
        ("hop/nginx-http.tera", include_str!("hop/nginx-http.tera")),
        (
            "hop/nginx-stream.tera",
            include_str!("hop/nginx-stream.tera"),
        ),
        ("hop/haproxy.tera", include_str!("hop/haproxy.tera")),
    ];
    let sources = all.map(|(name, text)| (name.to_owned(), text.into()));
    (format!("hop/{proxy}.tera"), sources.into())
}

/// How the instances of a pool are spoken to.
#[derive(Debug, Clone, Copy)]
struct Protocol {
    https: bool,
    http2: bool,
}

/// Instances, and how they divide into pools.
struct Group<'a> {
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
    fn of_route(served: &ServedRoute<'a>) -> Self {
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

    fn of_login(served: &ServedRoute<'_>, login: &'a Login) -> Self {
        Self {
            name: format!("login {} {:?}", served.route.upstream(), login.address),
            records: login.instances.iter().map(|one| &one.record).collect(),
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
    fleet: &'a Fleet,
    /// The folder of the Unix sockets.
    sockets: &'a str,
    /// By the host's name: whether each pool's instances speak HTTPS, by its id.
    relays: BTreeMap<String, BTreeMap<String, bool>>,
    tunnels: Tunnels,
    /// See [`Outcome::instances`].
    instances: BTreeMap<String, Value>,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// The value of `route_hop()`.
    pub(super) view: Option<Value>,
    /// By the name of a pool's server: the fields of an instance, which the templates of 0.2 use.
    pub(super) instances: BTreeMap<String, Value>,
}

/// A socket that stands for instances on another host.
struct Pool {
    endpoint: Endpoint,
    /// The name of the haproxy section that leads to its host.
    relay: String,
    /// Whether routes lead there.
    is_used: bool,
}

impl<'a> Hop<'a> {
    /// `None` unless the proxy has a folder for `sockets`, the table lists this host, and the hop is open.
    pub(super) fn new(
        fleet: Option<&'a Fleet>,
        sockets: Option<&'a str>,
        output: &mut Output,
    ) -> Option<Self> {
        let sockets = sockets?;
        // The folder is cleaned even when there is no hop any more.
        output.folder(FOLDER);
        let fleet = fleet.filter(|fleet| fleet.own().is_some() && hop::is_open(fleet.hosts()))?;
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "/._-".contains(char);
        if sockets.len() > SOCKETS_BYTES_MAX || !sockets.chars().all(is_plain) {
            output.note(format!(
                "no requests pass between this proxy and hosts of version 0.2: the path {sockets} must be at most \
                 {SOCKETS_BYTES_MAX} letters, digits and /._-; choose another --data-dir"
            ));
            return None;
        }
        Some(Self {
            fleet,
            sockets,
            relays: BTreeMap::new(),
            tunnels: Tunnels::default(),
            instances: BTreeMap::new(),
        })
    }

    /// Whether the record is reached through its host's proxy.
    fn carries(&self, record: &Record) -> bool {
        self.fleet.hop(record).is_some()
    }

    fn endpoints(&mut self, group: &Group<'_>) -> Vec<Endpoint> {
        let mut pools = self.pools(group);
        pools.retain(|pool| pool.is_used);
        let pools = pools.into_iter();
        let endpoints = pools.map(|Pool { endpoint, relay, .. }| {
            let path = endpoint.socket.as_deref().unwrap_or_default();
            let instance = json!({"state": State::Up, "proto": Proto::Tcp, "weight": endpoint.weight,
                "priority": endpoint.priority, "node": endpoint.node, "hostport": format!("unix:{path}"), "socket": path,
                "pool": endpoint.name, "target": group.is_sticky.then_some(endpoint.address), "relay": relay});
            self.instances.insert(endpoint.name.clone(), instance);
            endpoint
        });
        endpoints.collect()
    }

    /// The other hosts' pools, or the tunnels to their instances.
    fn pools(&mut self, group: &Group<'_>) -> Vec<Pool> {
        if group.protocol.http2 {
            return self.tunnels.add(self.fleet, self.sockets, group);
        }
        let (mut found, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
        for (id, records) in
            group.pools(|one| takes_requests(one) && host_of(self.fleet, one).is_some())
        {
            let first = records[0];
            let Some(host) = host_of(self.fleet, first) else {
                continue;
            };
            let path = format!("{}/{id}", self.sockets);
            let pool = server(group, &records, (&id, &path), host, relay_name(host));
            let count = counts.entry(&first.node).or_default();
            *count += 1;
            found.push(((*count, &first.node), pool));
            let relay = self.relays.entry(first.node.clone());
            relay.or_default().insert(id, group.protocol.https);
        }
        // The hosts alternate, because a retry goes to the next entry.
        found.sort_by_key(|(place, _)| *place);
        found.into_iter().map(|(_, pool)| pool).collect()
    }

    /// Has the certificates written.
    pub(super) fn finish(self, registry: &Registry<'_>, output: &mut Output) -> Outcome {
        Outcome {
            view: self.view(registry, output),
            instances: self.instances,
        }
    }

    fn view(&self, registry: &Registry<'_>, output: &mut Output) -> Option<Value> {
        let (fleet, own) = (self.fleet, self.fleet.own()?);
        output.notes.extend(self.tunnels.notes());
        let mut file = |text| output.add_file(FOLDER, SideFileKind::Certificate, text);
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
        for served in &registry.table.routes {
            let login = Login::find(served, registry);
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

impl Detour for Option<Hop<'_>> {
    fn carries(&self, record: &Record) -> bool {
        self.as_ref().is_some_and(|hop| hop.carries(record))
    }

    fn route(&mut self, served: &ServedRoute<'_>) -> (Vec<Endpoint>, Tuning) {
        let Some(hop) = self else {
            return Default::default();
        };
        let group = Group::of_route(served);
        let endpoints = hop.endpoints(&group);
        match group.protocol.http2 && !endpoints.is_empty() {
            true => (endpoints, tunnels::tuning(group.protocol.https)),
            false => (endpoints, Tuning::default()),
        }
    }

    fn login(&mut self, served: &ServedRoute<'_>, login: &Login) -> Vec<Endpoint> {
        let endpoints = |hop: &mut Hop<'_>| hop.endpoints(&Group::of_login(served, login));
        self.as_mut().map(endpoints).unwrap_or_default()
    }
}

/// The record's host, if that is another one and has a hop port.
fn host_of<'a>(fleet: &'a Fleet, record: &Record) -> Option<&'a Host> {
    let host = fleet.host(&record.node)?;
    (host.hop_port.is_some() && host.name != fleet.own()?.name).then_some(host)
}

fn server(
    group: &Group<'_>,
    records: &[&Record],
    (name, path): (&str, &str),
    host: &Host,
    relay: String,
) -> Pool {
    let first = records[0];
    let check = match group.protocol.http2 {
        true => tunnels::CHECK.to_owned(),
        false => format!("track {relay}/host"),
    };
    let endpoint = Endpoint {
        name: name.to_owned(),
        socket: Some(path.to_owned()),
        node: first.node.clone(),
        address: hostport(first),
        state: State::Up,
        weight: records.iter().map(|one| u64::from(one.weight)).sum(),
        priority: first.priority,
        check: Some(check),
        avoid_seconds: Some(AVOID_SECONDS),
    };
    Pool {
        endpoint,
        relay,
        is_used: !host.relay,
    }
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
