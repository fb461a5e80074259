//! One grant's socket for the store. It tells the fleet who has connected, and bounds the connections.
//! The rights are judged where the store runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use fleet::{GrantCaller, GrantPort};
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use transport::{Listener, ShortPath};

use crate::rights::DNS_GRANT;

/// An agent has up to three. Further connections wait in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// After each connection, since it may cost a TLS handshake with a voter.
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);

/// Dropping it closes the socket and its connections.
pub(crate) struct StoreSocket {
    path: PathBuf,
    free: Arc<Semaphore>,
    task: JoinHandle<()>,
}

impl StoreSocket {
    pub(crate) fn bind(
        path: &Path,
        port: GrantPort,
        grant: String,
        host: String,
    ) -> io::Result<Self> {
        // Left by the last run, if it exists. Any other failure recurs in the next step.
        let _ = fs::remove_file(path);
        let listener = UnixListener::bind(ShortPath::to(path)?)?;
        let free = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let permits = Arc::clone(&free);
        let task =
            tokio::spawn(async move { serve(&listener, permits, port, &grant, &host).await });
        Ok(Self {
            path: path.to_owned(),
            free,
            task,
        })
    }

    pub(crate) fn open(&self) -> usize {
        CONNECTIONS_MAX - self.free.available_permits()
    }

    /// Whether its file has been deleted, as with the whole folder.
    pub(crate) fn is_lost(&self) -> bool {
        !self.path.exists()
    }
}

impl Drop for StoreSocket {
    fn drop(&mut self) {
        self.task.abort();
        // A file that stays refuses connections too.
        let _ = fs::remove_file(&self.path);
    }
}

/// Serves the socket of the DNS server's built-in grant until the future is dropped.
pub async fn serve_dns(listener: Listener, port: GrantPort, host: String) {
    if let Listener::Unix(listener, _) = &listener {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        serve(listener, permits, port, DNS_GRANT, &host).await;
    }
}

async fn serve(
    listener: &UnixListener,
    permits: Arc<Semaphore>,
    port: GrantPort,
    grant: &str,
    host: &str,
) {
    let mut connections = JoinSet::new();
    loop {
        if let Ok((socket, _)) = listener.accept().await
            && let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        {
            let pid = socket.peer_cred().ok().and_then(|peer| peer.pid());
            let caller = GrantCaller {
                grant: grant.to_owned(),
                addresses: pid.map(place::grant::addresses_of).unwrap_or_default(),
            };
            let (port, host) = (port.clone(), host.to_owned());
            connections.spawn(async move {
                Box::pin(port.serve(socket, caller, &host)).await;
                drop(permit);
            });
        }
        while connections.try_join_next().is_some() {}
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
