//! The ZooKeeper backend. As in the original confd, only leaf nodes are keys. One recursive watch per tree reports
//! which nodes to reread. Servers before 3.6 lack such watches and are polled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use store_client::mirror::KeyRange;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use zookeeper::{Client, Error, Watch};

use super::complete::PrefixRead;
use super::diff::Keys;
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source, prefix};

/// Session timeout. Only watches depend on our session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Servers with a leader respond within milliseconds, and an election takes seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of full reads, even without watch events.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum requests in flight.
const IN_FLIGHT_MAX: usize = 64;

/// Connection settings for `ZooKeeper`.
#[derive(Clone)]
pub struct ZooKeeper {
    /// Comma-separated `host:port` pairs, optionally followed by a chroot path.
    pub servers: String,
    /// User and password for the `digest` auth scheme.
    pub user: Option<(String, String)>,
    /// Poll interval if the server has no recursive watches.
    pub poll_interval: Duration,
}

impl std::fmt::Debug for ZooKeeper {
    /// Never prints the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ZooKeeper")
            .field("servers", &self.servers)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .field("poll", &self.poll_interval)
            .finish()
    }
}

impl Backend for ZooKeeper {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let roots: BTreeSet<String> = ranges.iter().map(prefix::root).collect();
        let reader = ZooKeeperReader {
            options: self.clone(),
            roots: roots.into_iter().collect(),
            session: None,
        };
        follow(reader, ranges, seed)
    }
}

struct ZooKeeperReader {
    options: ZooKeeper,
    /// Nodes at and below which everything is read.
    roots: Vec<String>,
    session: Option<Session>,
}

/// 1,024 events make one change. Further ones wait in the client's own queue.
const EVENTS_MAX: usize = 1_024;

/// A session and its cached nodes.
struct Session {
    client: Client,
    events: mpsc::Receiver<WatchEvent>,
    /// The tasks that forward watch events; aborted with the session.
    _watches: JoinSet<()>,
    /// Whether the server supports recursive watches.
    has_watches: bool,
    nodes: BTreeMap<String, Vec<u8>>,
    /// Nodes to be read again.
    dirty: BTreeSet<String>,
    /// Time of the last full read; `None` if one is due.
    last_full_read: Option<Instant>,
}

#[derive(Debug)]
enum WatchEvent {
    /// This node may have changed.
    Node(String),
    /// The connection is lost, and the watch with it: everything is read again in a new session.
    Disconnected,
}

fn source_error(error: &Error) -> SourceError {
    let message = format!("ZooKeeper: {error}");
    match error {
        Error::NoAuth => SourceError::hinted(
            message,
            "set --username and --password of a user that may read these nodes",
        )
        .with_reason(Reason::Refused),
        Error::ConnectionLoss | Error::SessionExpired | Error::Unreachable(_) => {
            SourceError::hinted(
                message,
                "check that ZooKeeper is running, or set other addresses with --node",
            )
        }
        _ => SourceError::new(message),
    }
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match timeout(CALL_TIMEOUT, call).await {
        Ok(response) => response,
        Err(_) => Err(Error::Unreachable(format!(
            "no response within {CALL_TIMEOUT:?}"
        ))),
    }
}

impl ZooKeeperReader {
    async fn connect(&self) -> Result<Session, Error> {
        let options = zookeeper::Options {
            ttl: SESSION_TIMEOUT,
            user: self.options.user.clone(),
            detached: false,
        };
        let client = with_timeout(Client::connect(&self.options.servers, &options)).await?;
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut watches = JoinSet::new();
        let mut has_watches = true;
        for root in &self.roots {
            match with_timeout(client.watch(root)).await {
                Ok(watcher) => {
                    watches.spawn(forward(watcher, sender.clone()));
                }
                Err(Error::Unimplemented) => {
                    has_watches = false;
                    tracing::warn!(
                        "ZooKeeper before 3.6 has no recursive watches; reading all nodes every {:?}",
                        self.options.poll_interval
                    );
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if !has_watches {
            watches.abort_all();
            // Keep the channel open: the receiver treats a closed one as a lost connection.
            watches.spawn(async move {
                let _kept = sender;
                std::future::pending::<()>().await;
            });
        }
        Ok(Session {
            client,
            events,
            _watches: watches,
            has_watches,
            nodes: BTreeMap::new(),
            dirty: BTreeSet::new(),
            last_full_read: None,
        })
    }

    async fn read_all(&mut self) -> Result<Keys, Error> {
        if self.session.is_none() {
            self.session = Some(self.connect().await?);
        }
        let Some(open) = &mut self.session else {
            return Ok(Keys::new());
        };
        if open.last_full_read.is_none() {
            let now = Instant::now();
            open.dirty.clear();
            open.nodes = walk(&open.client, &self.roots).await?;
            open.last_full_read = Some(now);
        } else {
            open.refresh().await?;
        }
        Ok(leaves(&open.nodes))
    }

    async fn next_change(&mut self) -> Result<(), SourceError> {
        let Some(open) = &mut self.session else {
            return Ok(());
        };
        let wait = if open.has_watches {
            FULL_READ_INTERVAL
        } else {
            self.options.poll_interval.min(FULL_READ_INTERVAL)
        };
        let read = open.last_full_read.unwrap_or_else(Instant::now);
        let mut event = match timeout_at(read + wait, open.events.recv()).await {
            Ok(event) => Some(event.unwrap_or(WatchEvent::Disconnected)),
            Err(_) => {
                open.last_full_read = None;
                None
            }
        };
        // Batch all queued events into one change.
        while let Some(one) = event {
            match one {
                WatchEvent::Node(path) => {
                    open.dirty.insert(path);
                }
                WatchEvent::Disconnected => return Err(source_error(&Error::ConnectionLoss)),
            }
            event = open.events.try_recv().ok();
        }
        Ok(())
    }
}

impl Session {
    /// Rereads the changed nodes.
    async fn refresh(&mut self) -> Result<(), Error> {
        let paths: Vec<String> = std::mem::take(&mut self.dirty).into_iter().collect();
        for batch in paths.chunks(IN_FLIGHT_MAX) {
            let values = batch.iter().map(|path| value(&self.client, path));
            let values = try_join_all(values).await?;
            for (path, value) in batch.iter().zip(values) {
                match value {
                    Some((value, _)) => self.nodes.insert(path.clone(), value),
                    None => self.nodes.remove(path),
                };
            }
        }
        Ok(())
    }
}

/// Forwards watch events until the session ends.
async fn forward(mut watcher: Watch, sender: mpsc::Sender<WatchEvent>) {
    loop {
        let event = watcher
            .changed()
            .await
            .map_or(WatchEvent::Disconnected, WatchEvent::Node);
        let is_disconnected = matches!(event, WatchEvent::Disconnected);
        // Sending fails only if the session was dropped.
        if sender.send(event).await.is_err() || is_disconnected {
            return;
        }
    }
}

/// A node's value and number of children; `None` if the node does not exist.
async fn value(client: &Client, path: &str) -> Result<Option<(Vec<u8>, i32)>, Error> {
    match with_timeout(client.get_data(path)).await {
        Ok((value, stat)) => Ok(Some((value, stat.num_children))),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads all nodes at and below `roots`.
async fn walk(client: &Client, roots: &[String]) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let mut nodes = BTreeMap::new();
    let mut pending: Vec<String> = roots.to_vec();
    while !pending.is_empty() {
        let batch = pending.split_off(pending.len().saturating_sub(IN_FLIGHT_MAX));
        let values = try_join_all(batch.iter().map(|path| value(client, path))).await?;
        let mut folders = Vec::new();
        for (path, value) in batch.into_iter().zip(values) {
            if let Some((value, below)) = value {
                if below > 0 {
                    folders.push(path.clone());
                }
                nodes.insert(path, value);
            }
        }
        let below = folders.iter().map(|path| children(client, path));
        for (path, names) in folders.iter().zip(try_join_all(below).await?) {
            let path = path.trim_end_matches('/');
            pending.extend(names.iter().map(|name| format!("{path}/{name}")));
        }
    }
    Ok(nodes)
}

async fn children(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    match with_timeout(client.list_children(path)).await {
        // The node was deleted meanwhile; the watch reports that.
        Err(Error::NoNode) => Ok(Vec::new()),
        other => other,
    }
}

/// The nodes without children.
fn leaves(nodes: &BTreeMap<String, Vec<u8>>) -> Keys {
    let folders: BTreeSet<&str> = nodes
        .keys()
        .filter(|path| path.as_str() != "/")
        .filter_map(|path| path.rsplit_once('/'))
        .map(|(folder, _)| if folder.is_empty() { "/" } else { folder })
        .collect();
    nodes
        .iter()
        .filter(|(path, _)| !folders.contains(path.as_str()))
        // Skip ZooKeeper's internal nodes.
        .filter(|(path, _)| !path.starts_with("/zookeeper/"))
        .map(|(path, value)| (Bytes::from(path.clone()), Bytes::copy_from_slice(value)))
        .collect()
}

impl Reader for ZooKeeperReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>> {
        async {
            let keys = self.read_all().await.map_err(|error| source_error(&error));
            if keys.is_err() {
                self.session = None;
            }
            // A node that may not be read is an error (ZooKeeper Programmer's Guide, "ZooKeeper access control using ACLs").
            keys.map(PrefixRead::complete)
        }
        .boxed()
    }

    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        async {
            let changed = self.next_change().await;
            if changed.is_err() {
                self.session = None;
            }
            changed
        }
        .boxed()
    }

    fn endpoint(&self) -> String {
        self.options.servers.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leaf_nodes_are_keys() {
        let nodes = [
            "/",
            "/a",
            "/a/b",
            "/a/b/c",
            "/a-b",
            "/d",
            "/zookeeper/config",
        ];
        let nodes = nodes
            .iter()
            .map(|path| ((*path).to_owned(), b"x".to_vec()))
            .collect();
        let keys: Vec<Bytes> = leaves(&nodes).into_keys().collect();
        assert_eq!(keys, ["/a-b", "/a/b/c", "/d"]);
        let alone = BTreeMap::from([("/a/b".to_owned(), Vec::new())]);
        assert_eq!(leaves(&alone).len(), 1);
    }
}
