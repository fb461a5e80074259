//! The Redis backend. Strings are keys, and hashes are folders of their fields. Changes arrive as keyspace
//! notifications (<https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>); if those are disabled, all
//! keys are polled. In a cluster all primaries are read; see `cluster.rs`.

mod certificates;
mod cluster;
mod names;
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt as _, StreamExt as _};
use redis::{Client, RedisError};
use store_client::mirror::KeyRange;
use tokio::time::Instant;

pub(crate) use self::certificates::Certificates;
use self::names::Names;
use self::node::{Node, StoredValue};
use super::complete::Part;
use super::diff::Keys;
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source, prefix};

/// Interval of full reads, which make up for notifications lost on a dead connection.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of the check for keys deleted without a notification. It costs one short request.
const FLUSH_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Connection settings for Redis.
#[derive(Clone)]
pub struct Redis {
    /// Tried in turn. Never empty.
    pub servers: Vec<Client>,
    /// Used for TLS connections.
    pub certificates: Certificates,
    /// The path separator in Redis keys.
    pub separator: String,
    /// Poll interval if the server sends no notifications.
    pub poll: Duration,
}

impl std::fmt::Debug for Redis {
    /// Never prints the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redis")
            .field(
                "servers",
                &self.servers.iter().map(node::shown).collect::<Vec<_>>(),
            )
            .field("separator", &self.separator)
            .field("poll", &self.poll)
            .finish()
    }
}

impl Backend for Redis {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let names = Names::new(&self.separator);
        let reader = RedisReader {
            key_prefixes: ranges
                .iter()
                .map(|range| names.key_prefix(&prefix::key_prefix(range)))
                .collect(),
            names,
            options: self.clone(),
            next: 0,
            open: None,
        };
        follow(reader, ranges, seed)
    }
}

struct RedisReader {
    options: Redis,
    names: Names,
    /// The prefixes of the ranges, as Redis keys.
    key_prefixes: Vec<String>,
    next: usize,
    open: Option<Session>,
}

/// An item from a server's subscription.
enum Notification {
    /// This key may have changed.
    Key(Vec<u8>),
    Nothing,
    /// The connection has ended.
    End,
}

/// The open connections and the cached keys.
struct Session {
    /// One, or all primaries of a cluster.
    nodes: Vec<Node>,
    notifications: SelectAll<BoxStream<'static, (usize, Notification)>>,
    /// Whether every server has notifications enabled for all changes.
    notifies: bool,
    /// For each key: the index of its node, and its value.
    held: BTreeMap<Vec<u8>, (usize, StoredValue)>,
    /// Keys to be read again.
    dirty: BTreeMap<Vec<u8>, usize>,
    /// Time of the last full read; `None` if one is due.
    complete: Option<Instant>,
}

/// A server's name and its error.
type NodeError = (String, RedisError);

impl RedisReader {
    fn trouble(&self, (server, error): &NodeError) -> SourceError {
        let message = format!("Redis at {server}: {error}");
        match error.code() {
            Some("NOAUTH" | "WRONGPASS") => SourceError::hinted(
                message,
                "set the password with --password, or with -client-key as in the original confd",
            )
            .because(Reason::Refused),
            Some("NOPERM") => {
                let database = self.options.servers[0].get_connection_info();
                let database = database.redis_settings().db();
                let rights = self.key_prefixes.iter().map(|key_prefix| {
                    let channel = names::channel_pattern(database, key_prefix);
                    format!(" ~{} &{channel}", names::pattern(key_prefix))
                });
                let hint = format!(
                    "the user needs SCAN, TYPE, GET, HGETALL, MULTI and PSUBSCRIBE, in a cluster CLUSTER NODES, and{}",
                    rights.collect::<String>()
                );
                SourceError::hinted(message, hint).because(Reason::Refused)
            }
            _ if error.is_io_error() || error.is_timeout() => SourceError::hinted(
                message,
                "check that Redis is running there, or set other addresses with --node",
            ),
            // The server is loading, has lost its primary, or is migrating keys.
            Some(
                "LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "MOVED" | "ASK" | "TRYAGAIN" | "BUSY",
            ) => SourceError::new(message).because(Reason::Busy),
            _ => SourceError::new(message).because(Reason::Invalid),
        }
    }

    async fn connect(&mut self) -> Result<Session, SourceError> {
        let servers = &self.options.servers;
        let server = &servers[self.next % servers.len()];
        self.next += 1;
        let name = node::shown(server);
        let server = server.get_connection_info().clone();
        let open = match self.options.certificates.client(server) {
            Ok(server) => Self::open_all(server, &self.key_prefixes).await,
            Err(error) => Err(error),
        };
        let open = open.map_err(|error| self.trouble(&(name.clone(), error)))?;
        if !open.notifies {
            tracing::warn!(
                server = name,
                hint = "enable them with CONFIG SET notify-keyspace-events KA",
                "cannot confirm that Redis sends keyspace notifications; reading all keys every {:?}",
                self.options.poll
            );
        }
        Ok(open)
    }

    /// Connects to the server, or to all primaries of its cluster.
    async fn open_all(server: Client, key_prefixes: &[String]) -> Result<Session, RedisError> {
        let mut first = Node::connect(server, key_prefixes).await?;
        let mut nodes = Vec::new();
        if first.in_cluster {
            for (host, port) in cluster::primaries(&first.nodes().await?) {
                let neighbour = first.neighbour(&host, port)?;
                nodes.push(Node::connect(neighbour, key_prefixes).await?);
            }
        } else {
            first.try_transaction().await?;
            nodes.push(first);
        }
        let (mut notifications, mut notifies) = (SelectAll::new(), true);
        for (at, node) in nodes.iter_mut().enumerate() {
            let keys = node.listen(key_prefixes).await?;
            let items = keys.map(|key| key.map_or(Notification::Nothing, Notification::Key));
            let items = items.chain(stream::once(async { Notification::End }));
            notifications.push(items.map(move |notification| (at, notification)).boxed());
            notifies &= node.notifies().await;
        }
        Ok(Session {
            nodes,
            notifications,
            notifies,
            held: BTreeMap::new(),
            dirty: BTreeMap::new(),
            complete: None,
        })
    }

    async fn all(&mut self) -> Result<Keys, SourceError> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        let read = open.refresh(&self.key_prefixes).await;
        read.map_err(|why| match why {
            RefreshError::NodeError(failed) => self.trouble(&failed),
            RefreshError::Detached => {
                let hint = "check its link to the primary, and that the user may run INFO; the last known keys stay in use";
                let message = format!("Redis at {}: the replica has no keys and is not known to follow its primary", open.name());
                SourceError::hinted(message, hint).because(Reason::Unconfirmed)
            }
            RefreshError::Partly(why) => {
                let hint = "the last known keys stay in use until all slots are readable";
                let message = format!("Redis Cluster at {}: {why}", open.name());
                SourceError::hinted(message, hint).because(Reason::Busy)
            }
        })?;
        let mut keys = Keys::new();
        for (key, (_, held)) in &open.held {
            match held {
                StoredValue::Hash(fields) => {
                    for (field, value) in fields {
                        let path = self.names.path_of_field(key, field);
                        keys.insert(Bytes::from(path), Bytes::copy_from_slice(value));
                    }
                }
                StoredValue::Text(value) => {
                    let path = self.names.path(key);
                    keys.insert(Bytes::from(path), Bytes::copy_from_slice(value));
                }
            }
        }
        self.open = Some(open);
        Ok(keys)
    }

    async fn change(&mut self) -> Result<(), SourceError> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let wait = match open.notifies {
            true => FULL_READ_INTERVAL,
            false => self.options.poll.min(FULL_READ_INTERVAL),
        };
        let end = open.complete.unwrap_or_else(Instant::now) + wait;
        loop {
            let probe = end.min(Instant::now() + FLUSH_PROBE_INTERVAL);
            match tokio::time::timeout_at(probe, open.notifications.next()).await {
                Ok(first) => {
                    let mut next = first;
                    // Batch all queued notifications into one change.
                    while let Some((at, notification)) = next {
                        match notification {
                            Notification::Key(key) => drop(open.dirty.insert(key, at)),
                            Notification::Nothing => {}
                            Notification::End => {
                                let name = &open.nodes[at].name;
                                return Err(SourceError::new(format!(
                                    "Redis at {name}: the connection ended"
                                )));
                            }
                        }
                        next = open.notifications.next().now_or_never().flatten();
                    }
                    return Ok(());
                }
                Err(_) => {
                    let is_flushed = open.is_flushed().await;
                    let is_flushed = match is_flushed {
                        Ok(is_flushed) => is_flushed,
                        Err(failed) => return Err(self.trouble(&failed)),
                    };
                    if is_flushed || Instant::now() >= end {
                        open.complete = None;
                        return Ok(());
                    }
                }
            }
        }
    }
}

/// Why keys were not read.
enum RefreshError {
    NodeError(NodeError),
    /// The cluster cannot provide all keys at the moment.
    Partly(String),
    /// A replica has no keys and may never have synchronized.
    Detached,
}

impl Session {
    fn name(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| &*node.name).collect();
        names.join(",")
    }

    /// Returns the slots of each cluster node. Fails unless they cover all slots.
    async fn slots(&mut self) -> Result<Vec<Vec<String>>, RefreshError> {
        let mut all = Vec::new();
        for node in self.nodes.iter_mut().filter(|node| node.in_cluster) {
            let slots = node.slots().await;
            let slots =
                slots.map_err(|error| RefreshError::NodeError((node.name.clone(), error)))?;
            all.push(slots.map_err(RefreshError::Partly)?);
        }
        let is_cluster = !all.is_empty() || self.nodes.is_empty();
        if is_cluster {
            cluster::are_all(all.iter().flatten()).map_err(RefreshError::Partly)?;
        }
        Ok(all)
    }

    /// Reads the changed keys, or all keys if a full read is due. A full read fails if cluster slots moved meanwhile,
    /// because it may have missed keys.
    async fn refresh(&mut self, key_prefixes: &[String]) -> Result<(), RefreshError> {
        let now = Instant::now();
        let is_whole = self.complete.is_none();
        let mut keys = std::mem::take(&mut self.dirty);
        let slots = match is_whole {
            true => self.slots().await?,
            false => Vec::new(),
        };
        let mut found = BTreeMap::new();
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let name = node.name.clone();
            let failed = |error| RefreshError::NodeError((name.clone(), error));
            let mut own: BTreeSet<Vec<u8>> = keys
                .extract_if(.., |_, place| *place == at)
                .map(|(key, _)| key)
                .collect();
            if is_whole {
                // Check before the scan, because the synchronization may finish during it.
                let is_detached = node.is_detached_replica().await.map_err(failed)?;
                for key_prefix in key_prefixes {
                    own.extend(node.scan(key_prefix).await.map_err(failed)?);
                }
                if is_detached && own.is_empty() {
                    return Err(RefreshError::Detached);
                }
            }
            let own: Vec<Vec<u8>> = own.into_iter().collect();
            let values = node.values(&own).await.map_err(failed)?;
            found.extend(
                own.into_iter()
                    .zip(values.into_iter().map(|held| (at, held))),
            );
        }
        if is_whole {
            if self.slots().await? != slots {
                return Err(RefreshError::Partly(
                    "slots have moved between its nodes".to_owned(),
                ));
            }
            self.held.clear();
            self.complete = Some(now);
        }
        for (key, (at, held)) in found {
            match held {
                Some(held) => self.held.insert(key, (at, held)),
                None => self.held.remove(&key),
            };
        }
        Ok(())
    }

    /// Whether keys were deleted without a notification.
    async fn is_flushed(&mut self) -> Result<bool, NodeError> {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let own = self.held.iter().filter(|(_, (place, _))| *place == at);
            let own: Vec<&Vec<u8>> = own.map(|(key, _)| key).collect();
            let lost = node.lost(&own).await;
            if lost.map_err(|error| (node.name.clone(), error))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Reader for RedisReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, SourceError>> {
        // After an error the connections are dropped.
        async { self.all().await.map(Part::everything) }.boxed()
    }

    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        async {
            let moved = self.change().await;
            if moved.is_err() {
                self.open = None;
            }
            moved
        }
        .boxed()
    }

    fn endpoint(&self) -> String {
        self.open.as_ref().map(Session::name).unwrap_or_default()
    }
}
