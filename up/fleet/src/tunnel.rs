//! Carries the connections between the store's members over the fleet's port. The store of a single host has a
//! tunnel too, so that it can get peers without a restart.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use futures::future::BoxFuture;
use store_server::process::manager::Manager;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc, watch};
use transport::{Remote, Socket, Stream};

use crate::message::{Reply, Request};
use crate::node::Node;
use crate::table::id_in;

/// Connections that wait for the store's peer thread. Further ones are closed, and their members dial again.
const WAITING_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Tunnel {
    node: OnceLock<Weak<Node>>,
    sender: mpsc::Sender<(Stream, Remote)>,
    waiting: Mutex<mpsc::Receiver<(Stream, Remote)>>,
    /// Why the running member has ended.
    pub(crate) dismissed: watch::Sender<Option<String>>,
}

impl Tunnel {
    pub(crate) fn new() -> Self {
        let (sender, waiting) = mpsc::channel(WAITING_MAX);
        Self {
            node: OnceLock::new(),
            sender,
            waiting: Mutex::new(waiting),
            dismissed: watch::Sender::default(),
        }
    }

    pub(crate) fn attach(&self, node: &Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    /// Passes a member's connection to the store. The bytes are copied, so that dropping the future closes it.
    pub(crate) async fn carry(&self, mut stream: Stream, remote: Remote) -> io::Result<()> {
        let (mut near, far) = UnixStream::pair()?;
        if self
            .sender
            .try_send((Socket::Unix(far).into(), remote))
            .is_ok()
        {
            crate::relay::pipe(&mut stream, &mut near).await?;
        }
        Ok(())
    }
}

impl Manager for Tunnel {
    fn dial(&self, host: String) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let node = self.node.get().and_then(Weak::upgrade);
            let node =
                node.filter(|node| node.copy.state().generation == node.version().generation);
            let node = node.ok_or_else(|| io::Error::other("this store is not part of a fleet"))?;
            let host = node
                .host(id_in(&host))
                .ok_or_else(|| io::Error::other("its host is not in the fleet"))?;
            match node.call(&host, Request::Peer).await? {
                (Reply::Open { .. }, stream, _) => Ok(stream),
                _ => Err(io::Error::other(format!("{} runs no store yet", host.name))),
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
