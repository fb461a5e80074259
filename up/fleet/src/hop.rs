//! A host's part in the hop of version 0.2: the ports that its proxy can have for it, and whether the proxy still uses it.
//! [`catalog::fleet::hop`] has the rules.

use std::net::SocketAddr;
use std::sync::Mutex;

use catalog::fleet::{Host, hop, proxy_ports};

use crate::node::lock;
use crate::wire;

#[derive(Debug, Default)]
pub struct Hop {
    has_proxy: bool,
    has_tunnels: bool,
    /// The ports that another program had at the start. Each would make the proxy reject its configuration.
    taken: Mutex<Vec<u16>>,
    is_used: Mutex<Option<bool>>,
}

impl Hop {
    /// `has_tunnels` says whether the proxy can take and open tunnels.
    #[must_use]
    pub fn new(has_proxy: bool, has_tunnels: bool) -> Self {
        Self {
            has_proxy,
            has_tunnels,
            ..Self::default()
        }
    }

    /// Notes whether a process of the proxy may send by the hop; `None` if that is not known.
    pub fn set_used(&self, is_used: Option<bool>) {
        *lock(&self.is_used) = is_used;
    }

    pub(crate) fn is_used(&self) -> Option<bool> {
        *lock(&self.is_used)
    }

    /// [`Host::hop_port`] of this host at `socket`.
    pub(crate) fn port(&self, socket: SocketAddr) -> Option<u16> {
        let [port, _] = proxy_ports(socket.port());
        port.filter(|port| self.has_proxy && !lock(&self.taken).contains(port))
    }

    pub(crate) fn tunnel_port(&self, socket: SocketAddr) -> Option<u16> {
        let [_, port] = proxy_ports(socket.port());
        let has_tunnels = self.has_tunnels && self.port(socket).is_some();
        port.filter(|port| has_tunnels && !lock(&self.taken).contains(port))
    }

    /// Finds out which ports are taken. A proxy that kept running has those of this host's entry, if the hop is open.
    pub(crate) fn check_ports(&self, socket: SocketAddr, hosts: &[Host], id: &str) {
        let own = hosts
            .iter()
            .find(|host| host.id == id && hop::is_open(hosts));
        let is_taken = |port: &u16| {
            let is_own = own.is_some_and(|own| own.ports().any(|one| one == *port));
            self.has_proxy && !is_own && wire::listen((socket.ip(), *port).into()).is_err()
        };
        let ports = proxy_ports(socket.port()).into_iter().flatten();
        *lock(&self.taken) = ports.filter(is_taken).collect();
    }

    /// Names a taken port that the fleet needs.
    pub(crate) fn problem(&self, hosts: &[Host]) -> Option<String> {
        let port = *lock(&self.taken)
            .first()
            .filter(|_| hop::has_earlier(hosts))?;
        Some(format!(
            "port {port} is taken, and hosts of version 0.2 need it; free it and restart muster, or upgrade those hosts"
        ))
    }
}
