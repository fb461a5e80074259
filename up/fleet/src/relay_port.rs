//! What the fleet and this host's relay exchange. The relay shares the fleet's port, so a fleet needs no other.
//!
//! `up` passes each connection to the relay as a file descriptor.

use std::collections::BTreeMap;
use std::net::TcpStream;

use catalog::fleet::Host;
use catalog::relay::{GREETING, Hosts, Peer};
use tokio::sync::{mpsc, watch};
use transport::Socket;

/// Connections that wait to be passed to the relay. Further ones are closed, and their hosts dial again.
const WAITING_MAX: usize = 256;

/// The hosts that the relay does not reach, each with the reason; or why the relay does not run.
pub type RelayReport = Result<BTreeMap<String, String>, String>;

/// Connections from other hosts' relays. Nothing has been read from them.
pub type RelayCallers = mpsc::Receiver<TcpStream>;

/// The relay's other ends.
pub struct RelayPort {
    /// This host's id, and the table; `None` until the host is in a fleet.
    pub hosts: watch::Receiver<Option<(String, Hosts)>>,
    /// For the other hosts to see.
    pub report: watch::Sender<RelayReport>,
}

/// The fleet's ends.
pub(crate) struct RelayEnds {
    hosts: watch::Sender<Option<(String, Hosts)>>,
    callers: mpsc::Sender<TcpStream>,
    pub(crate) report: watch::Receiver<RelayReport>,
}

pub(crate) fn ends() -> (RelayEnds, (RelayPort, RelayCallers)) {
    let (hosts, callers, report) = (
        watch::channel(None),
        mpsc::channel(WAITING_MAX),
        watch::channel(Ok(BTreeMap::new())),
    );
    let ends = RelayEnds {
        hosts: hosts.0,
        callers: callers.0,
        report: report.1,
    };
    let port = RelayPort {
        hosts: hosts.1,
        report: report.0,
    };
    (ends, (port, callers.1))
}

impl RelayEnds {
    /// Waits for a connection's first byte, and returns the connection unless it is for the relay.
    pub(crate) async fn divert(&self, socket: Socket) -> std::io::Result<Option<Socket>> {
        let mut first = [0];
        socket.peek(&mut first).await?;
        match socket {
            Socket::Tcp(socket) if first[0] == GREETING[0] => {
                drop(self.callers.try_send(socket.into_std()?));
                Ok(None)
            }
            other => Ok(Some(other)),
        }
    }

    /// Gives the relay the table of hosts. `own_id` and `own_name` are this host's.
    pub(crate) fn publish(&self, listed: &[Host], own_id: &str, own_name: String) {
        let others = listed
            .iter()
            .filter(|host| host.id != own_id && !host.leaving);
        let others = others.map(|host| {
            let peer = Peer {
                id: host.id.clone(),
                role: host.role,
                socket: host.socket(),
            };
            (host.name.clone(), peer)
        });
        let hosts = Hosts {
            own: own_name,
            others: others.collect(),
        };
        self.hosts.send_replace(Some((own_id.to_owned(), hosts)));
    }
}
