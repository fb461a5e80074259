//! The listener for client connections, on a TCP port or a Unix socket. Shared by the gateway and the gRPC proxy.
//! TLS is left to the caller.

use std::path::Path;
use std::time::Duration;

use agent::Failure;
use tokio::net::TcpListener;
use transport::{Bound, Listener, Remote, Socket};

use crate::outcome::listen_failure;

/// Pause after a failed accept. The usual cause is "too many open files", which clears as connections close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct ClientListener {
    listener: Listener,
    /// The address for logs, with the port that was actually bound.
    pub(crate) name: String,
}

impl ClientListener {
    /// Listens on `host:port` or a Unix socket such as `unix:///run/proxy.sock`. As in etcd, `unix://localhost:2379` is
    /// a file of that name in the working directory.
    pub(crate) async fn open(address: &str) -> Result<Self, Failure> {
        let failed = |cause| listen_failure(address, &cause);
        if let Some(path) = address.strip_prefix("unix:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            if path.is_empty() {
                return Err(
                    Failure::new(format!("failed to listen on {address}: no path"))
                        .hint("use an address such as unix:///run/proxy.sock"),
                );
            }
            let listener = Bound::unix(Path::new(path)).and_then(Bound::listen);
            return Ok(Self {
                listener: listener.map_err(failed)?,
                name: address.to_owned(),
            });
        }
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let name = listener.local_addr().map_err(failed)?.to_string();
        Ok(Self {
            listener: Listener::Tcp(listener),
            name,
        })
    }

    /// Accepts the next connection, retrying on errors. Safe to cancel: pending connections stay in the backlog.
    pub(crate) async fn next(&self) -> (Socket, Remote) {
        loop {
            match self.listener.accept().await {
                Ok((socket, from)) => {
                    if let Socket::Tcp(stream) = &socket {
                        // A failure only adds latency.
                        let _ = stream.set_nodelay(true);
                    }
                    return (socket, from);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
