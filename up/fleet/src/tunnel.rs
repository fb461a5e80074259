//! Carries the connections between the store's members over the fleet's port. The store of a single host has a
//! tunnel too, so that it can get peers without a restart.

use std::io;
use std::sync::{OnceLock, Weak};

use futures::future::BoxFuture;
use store_server::process::manager::Manager;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc, watch};
use transport::{Remote, Socket, Stream};

use crate::wire;

/// Connections that wait for the store's peer thread. Further ones are closed, and their members dial again.
const WAITING_MAX: usize = 16;
pub(crate) const NO_FLEET: &str = "this store is not part of a fleet";

/// Connects to the store member of another host.
pub(crate) trait Dialer: Send + Sync {
    fn dial(&self, peer_url: String) -> BoxFuture<'_, io::Result<Stream>>;
}

#[derive(Debug)]
pub(crate) struct Tunnel {
    /// Set once the host is in a fleet. Weak, because it owns the store that owns this.
    dialer: OnceLock<Weak<dyn Dialer>>,
    sender: mpsc::Sender<(Stream, Remote)>,
    waiting: Mutex<mpsc::Receiver<(Stream, Remote)>>,
    /// Why the running member has ended.
    pub(crate) dismissed: watch::Sender<Option<String>>,
}

impl Tunnel {
    pub(crate) fn new() -> Self {
        let (sender, waiting) = mpsc::channel(WAITING_MAX);
        Self {
            dialer: OnceLock::new(),
            sender,
            waiting: Mutex::new(waiting),
            dismissed: watch::Sender::default(),
        }
    }

    pub(crate) fn attach(&self, dialer: Weak<dyn Dialer>) {
        self.dialer.get_or_init(|| dialer);
    }

    /// Passes a member's connection to the store. The bytes are copied, so that dropping the future closes it.
    pub(crate) async fn carry(&self, mut stream: Stream, remote: Remote) -> io::Result<()> {
        let (mut near, far) = UnixStream::pair()?;
        if self
            .sender
            .try_send((Socket::Unix(far).into(), remote))
            .is_ok()
        {
            wire::pipe(&mut stream, &mut near).await?;
        }
        Ok(())
    }
}

impl Manager for Tunnel {
    fn dial(&self, host: String) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            match self.dialer.get().and_then(Weak::upgrade) {
                Some(dialer) => dialer.dial(host).await,
                None => Err(io::Error::other(NO_FLEET)),
            }
        })
    }

    fn accept(&self) -> BoxFuture<'_, (Stream, Remote)> {
        Box::pin(async {
            match self.waiting.lock().await.recv().await {
                Some(accepted) => accepted,
                // This holds the sender.
                None => std::future::pending().await,
            }
        })
    }

    fn dismissed(&self, reason: String) {
        self.dismissed.send_replace(Some(reason));
    }
}
