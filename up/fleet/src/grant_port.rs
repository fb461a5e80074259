//! Leads a client of a grant's socket to a voter, on this host or another. There, the crate `grants` serves it.

use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use catalog::fleet::{Host, Limits, Role, VERSION};
use futures::future::BoxFuture;
use store_server::clients::entrance::Entrance;
use store_server::replica::handle::Handle;
use tokio::net::UnixStream;
use tokio::sync::watch;
use transport::{Socket, Stream};

use crate::client_port;
use crate::local_store::LocalStore;
use crate::message::{GrantCaller, Request};
use crate::node::Node;
use crate::wire;

/// A client of a grant's socket that has reached this host's voter.
pub struct GrantConnection {
    pub stream: Stream,
    pub caller: GrantCaller,
    /// The client's host.
    pub host: Host,
    /// The table of hosts; `None` outside a fleet.
    pub hosts: Option<watch::Receiver<Arc<Vec<Host>>>>,
    pub store: Handle,
    pub entrance: Entrance,
}

/// Serves the store within a grant's rights.
pub trait GrantServer: Send + Sync {
    /// Completes when the connection ends. Dropping the future closes it.
    fn serve(&self, connection: GrantConnection) -> BoxFuture<'_, ()>;
}

/// Leads this host's grants to the store.
#[derive(Clone)]
pub struct GrantPort {
    pub(crate) server: Arc<dyn GrantServer>,
    pub(crate) store: Arc<LocalStore>,
    pub(crate) node: Arc<OnceLock<Arc<Node>>>,
}

impl GrantPort {
    /// This host's name and role; `None` outside a fleet.
    #[must_use]
    pub fn host(&self) -> Option<(String, Role)> {
        let state = self.node.get()?.state();
        Some((state.name.clone(), state.role))
    }

    /// Serves a connection until it ends. `own` is this host's name, which counts outside a fleet.
    pub async fn serve(&self, mut socket: UnixStream, caller: GrantCaller, own: &str) {
        let node = self.node.get();
        if let Some(store) = self.store.usable_voter().await {
            let host = node
                .and_then(|node| node.host(&node.identity.id))
                .unwrap_or_else(|| single_host(own));
            let connection = GrantConnection {
                stream: Socket::Unix(socket).into(),
                caller,
                host,
                hosts: node.map(|node| node.hosts.subscribe()),
                store: store.handle,
                entrance: store.entrance,
            };
            tokio::select! {
                // Cancelling it closes the connection, and the client comes again.
                () = self.server.serve(connection) => {}
                () = self.store.bypassed() => {}
            }
        } else if let Some(node) = node
            && let Some((mut voter, _)) =
                Box::pin(client_port::find_voter(node, &Request::Grant(caller))).await
        {
            // The client notices a broken connection, and connects again.
            let _ = wire::pipe(&mut socket, &mut voter).await;
        }
    }
}

/// Stands for a host that is in no fleet.
fn single_host(name: &str) -> Host {
    Host {
        version: VERSION,
        id: String::new(),
        name: name.to_owned(),
        role: Role::Member,
        address: Ipv4Addr::UNSPECIFIED.into(),
        port: 0,
        certificate: String::new(),
        limits: Limits::default(),
        leaving: false,
        joined_at: String::new(),
    }
}
