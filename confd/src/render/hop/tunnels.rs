//! Pure: The tunnels through which an HTTP/2 route speaks with instances on other hosts. A relay that spoke HTTP/2 would
//! lose calls: a reload closes the connections that a proxy accepted, and a streamed call cannot be sent again.
//!
//! ```text
//!   route ─► Unix socket of the instance ─► relay ══ mutual TLS, name POOL-INSTANCE ══► door ─► TLS ends ─► instance
//! ```
//! A tunnel carries many calls, so the front end chooses the instance, and names it in the handshake. If the host lacks that
//! instance, another one of the pool gets the tunnel. If it lacks the pool, the door lets the handshake fail after a pause.
//! No call has been sent by then, so the relay tries again: at a stand-in, which is another host's pool, if there is one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use catalog::fleet::{Host, TUNNEL_HINT};
use catalog::record::Record;
use serde_json::{Value, json};

use super::{Group, Pool, host_of, hostport, id_of, server, takes_requests};
use crate::render::fleet::Fleet;
use crate::routing::Tuning;

/// A relay gives up after 5 s, and a host that has vanished takes 2 s of them.
const STAND_INS_MAX: usize = 2;

/// haproxy's options for a tunnel's server. A tunnel may have reached another instance than its own, so it does not stay open
/// for ever. An idle one would delay a drain.
pub(super) const CHECK: &str =
    "check inter 3s fastinter 1s downinter 1s fall 2 rise 1 max-reuse 100 pool-purge-delay 500ms";

/// A host takes the tunnel to a dead instance too, so a check waits for the instance's greeting. Without TLS, it sends the
/// client's preface and expects a frame of the type SETTINGS (RFC 9113 3.4).
const CHECK_RULES: [&str; 4] = [
    "timeout check 6s",
    "option tcp-check",
    "tcp-check send-binary 505249202a20485454502f322e300d0a0d0a534d0d0a0d0a000000040000000000",
    "tcp-check expect rbinary ^......04",
];

/// The handshake with an instance waits for the tunnel.
const HANDSHAKE_SECONDS: u32 = 6;

/// Collects the tunnels that a render's routes use.
#[derive(Default)]
pub(super) struct Tunnels {
    /// By the id of the pool.
    relays: BTreeMap<String, Value>,
    /// The address of each host that a relay may contact, and its certificate, by the name of its check.
    doors: BTreeMap<String, (SocketAddr, String)>,
    /// The hosts whose proxy lacks the tunnels that a route needs.
    lacking: BTreeSet<String>,
}

impl Tunnels {
    /// Returns a server for each instance on another host. Its socket is in `folder`.
    pub(super) fn add(&mut self, fleet: &Fleet, folder: &str, group: &Group<'_>) -> Vec<Pool> {
        let Some(own) = fleet.own() else {
            return Vec::new();
        };
        let mut pools = Vec::new();
        for (id, records) in group.pools(takes_requests) {
            let is_own = records[0].node == own.name;
            let Some(host) = host_of(fleet, records[0]).or(is_own.then_some(own)) else {
                continue;
            };
            match [own, host].iter().find(|end| end.tunnel_port.is_none()) {
                Some(_) if is_own || host.relay => {}
                Some(end) => self.lacking.extend([end.name.clone()]),
                None => pools.push((id, records, host, is_own)),
            }
        }
        pools.sort_by_key(|(_, records, _, is_own)| (records[0].priority, !is_own));
        let mut servers = Vec::new();
        for (id, records, host, _) in pools.iter().filter(|(.., is_own)| !is_own) {
            // By address, because a host may have taken that of one that is off, and nginx refuses a duplicate.
            let mut seen = BTreeSet::from([host.socket()]);
            let others = pools
                .iter()
                .filter(|(_, _, one, _)| seen.insert(one.socket()));
            let stand_ins = others.take(STAND_INS_MAX).map(|(id, _, one, is_own)| {
                let mut door = self.door(one, *is_own);
                door["label"] = format!("{id}-0").into();
                door
            });
            let stand_ins: Value = stand_ins.collect();
            let door = self.door(host, false);
            let sockets = records.iter().map(|record| {
                let label = label(id, record);
                let path = format!("{folder}/{}", id_of(&label));
                servers.push(server(
                    group,
                    &[record],
                    (&label, &path),
                    host,
                    check_name(host),
                ));
                json!({"label": label, "path": path})
            });
            let sockets: Value = sockets.collect();
            let relay = json!({"name": format!("relay_{id}"), "sockets": sockets, "door": door, "stand_ins": stand_ins});
            self.relays.insert(id.clone(), relay);
        }
        servers
    }

    /// A host reaches its own door on loopback, because its address may be that of a NAT.
    fn door(&mut self, host: &Host, is_own: bool) -> Value {
        let address = match host.address {
            address if !is_own || address.is_loopback() => address,
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        let at = SocketAddr::new(address, host.tunnel_port.unwrap_or_default());
        let check = check_name(host);
        let door = json!({"hostport": at, "server_name": host.server_name(), "check": check});
        self.doors.insert(check, (at, host.certificate.clone()));
        door
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.lacking.iter().map(|name| {
            format!(
                "HTTP/2 routes lack instances of other hosts, because {name} cannot carry HTTP/2 between hosts: {TUNNEL_HINT}"
            )
        })
    }

    /// `file` has a certificate file written. All relays share one: a join admits only a certificate for its own host's names.
    pub(super) fn fields(&self, file: impl FnOnce(String) -> String) -> Value {
        let trusted = String::from_iter(self.doors.values().map(|(_, text)| &**text));
        let checks = self.doors.iter();
        let checks = checks.map(|(name, (at, _))| json!({"name": name, "hostport": at}));
        json!({"relays": Vec::from_iter(self.relays.values()), "checks": checks.collect::<Value>(),
            "trusted": (!trusted.is_empty()).then(|| file(trusted))})
    }
}

/// What a route with a tunnel needs.
pub(super) fn tuning(https: bool) -> Tuning {
    Tuning {
        connect_seconds: https.then_some(HANDSHAKE_SECONDS),
        check_rules: &CHECK_RULES[..if https { 1 } else { CHECK_RULES.len() }],
        ..Tuning::default()
    }
}

/// The first label of the name in the handshake. It is sent in the clear.
pub(super) fn label(pool: &str, record: &Record) -> String {
    format!("{pool}-{}", id_of(&format!("{pool} {}", hostport(record))))
}

fn check_name(host: &Host) -> String {
    format!("door_{}", host.id)
}
