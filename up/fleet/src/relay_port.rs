//! What the fleet and this host's relay exchange. The relay shares the fleet's port, so a fleet needs no other.
//!
//! `up` passes each connection to the relay as a file descriptor.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use agent::Failure;
use catalog::fleet::Host;
use catalog::relay::{CONTROL_SOCKET, FOLDER, GREETING, Hosts, Peer};
use tokio::sync::{mpsc, watch};
use transport::{Listener, Socket};

use crate::folder::Folder;
use crate::wire;

/// Connections that wait to be passed to the relay. Further ones are closed, and their hosts dial again.
const WAITING_MAX: usize = 256;
/// A new relay has the port for up to 5 s before its handover, and for 3 s after it.
const RELEASE_WAIT: Duration = Duration::from_secs(10);
const RELEASE_PAUSE: Duration = Duration::from_millis(250);

/// The hosts that the relay does not reach, each with the reason; or why the relay does not run.
pub type RelayReport = Result<BTreeMap<String, String>, String>;

/// Connections from other hosts' relays. Nothing has been read from them.
pub type RelayCallers = mpsc::Receiver<TcpStream>;

/// The relay's other ends.
pub struct RelayPort {
    /// This host's id, and the table; `None` until the host is in a fleet.
    pub hosts: watch::Receiver<Option<(String, Hosts)>>,
    /// The listener of the fleet's port. It is set before `hosts`.
    pub listener: watch::Receiver<Weak<OwnedFd>>,
    /// For the other hosts to see.
    pub report: watch::Sender<RelayReport>,
}

/// The fleet's ends.
pub(crate) struct RelayEnds {
    hosts: watch::Sender<Option<(String, Hosts)>>,
    listener: watch::Sender<Weak<OwnedFd>>,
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
        listener: watch::Sender::default(),
        callers: callers.0,
        report: report.1,
    };
    let port = RelayPort {
        hosts: hosts.1,
        listener: ends.listener.subscribe(),
        report: report.0,
    };
    (ends, (port, callers.1))
}

/// Opens the fleet's port. A relay that the last muster has just started may still have it.
pub(crate) async fn listen(folder: &Folder, announced: SocketAddr) -> Result<Listener, Failure> {
    let began = Instant::now();
    loop {
        match wire::listen(announced) {
            Err(_) if may_be_shared(folder, began) => {
                tokio::time::sleep(RELEASE_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// Delays the exit while a new relay has the fleet's port, because a muster of version 0.3 would not wait for it.
pub fn await_free_port(folder: &Folder) {
    let (Ok(Some(state)), began) = (folder.state(), Instant::now()) else {
        return;
    };
    let address = wire::bound_address(state.socket);
    while may_be_shared(folder, began) && TcpListener::bind(address).is_err() {
        std::thread::sleep(RELEASE_PAUSE);
    }
}

fn may_be_shared(folder: &Folder, waiting_since: Instant) -> bool {
    waiting_since.elapsed() < RELEASE_WAIT && folder.path(FOLDER).join(CONTROL_SOCKET).exists()
}

impl RelayEnds {
    /// Offers new relays a copy of the listener, until the result is dropped.
    pub(crate) fn share(&self, listener: &Listener) -> Option<Arc<OwnedFd>> {
        let Listener::Tcp(listener) = listener else {
            return None;
        };
        let copy = Arc::new(listener.as_fd().try_clone_to_owned().ok()?);
        self.listener.send_replace(Arc::downgrade(&copy));
        Some(copy)
    }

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
