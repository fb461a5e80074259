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

pub use self::certificates::Certificates;
use self::names::Names;
use self::node::{Node, StoredValue};
use super::complete::PrefixRead;
use super::diff::Keys;
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source, prefix};

/// Interval of full reads, which make up for notifications lost on a dead connection.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of the check for changes without a notification. It costs three short requests.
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
    pub poll_interval: Duration,
}

impl std::fmt::Debug for Redis {
    /// Never prints the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redis")
            .field(
                "servers",
                &self
                    .servers
                    .iter()
                    .map(node::display_address)
                    .collect::<Vec<_>>(),
            )
            .field("separator", &self.separator)
            .field("poll", &self.poll_interval)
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
            session: None,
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
    session: Option<Session>,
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
    /// Whether that was so at the start of the session. Only then is the setting read again: it may not be readable.
    has_notified: bool,
    /// When the next check for changes without a notification is due.
    probe_at: Instant,
    /// For each key: the index of its node, and its value.
    values: BTreeMap<Vec<u8>, (usize, StoredValue)>,
    /// Keys to be read again.
    dirty: BTreeMap<Vec<u8>, usize>,
    /// Time of the last full read; `None` if one is due.
    last_full_read: Option<Instant>,
}

/// A server's name and its error.
type NodeError = (String, RedisError);

impl RedisReader {
    fn source_error(&self, (server, error): &NodeError) -> SourceError {
        let message = format!("Redis at {server}: {error}");
        match error.code() {
            Some("NOAUTH" | "WRONGPASS") => SourceError::hinted(
                message,
                "set the password with --password, or with -client-key as in the original confd",
            )
            .with_reason(Reason::Refused),
            Some("NOPERM") => {
                let database = self.options.servers[0].get_connection_info();
                let database = database.redis_settings().db();
                let permissions = self.key_prefixes.iter().map(|key_prefix| {
                    let channel = names::channel_pattern(database, key_prefix);
                    format!(" ~{} &{channel}", names::pattern(key_prefix))
                });
                let hint = format!(
                    "the user needs SCAN, TYPE, GET, HGETALL, MULTI and PSUBSCRIBE, in a cluster CLUSTER NODES, and{}",
                    permissions.collect::<String>()
                );
                SourceError::hinted(message, hint).with_reason(Reason::Refused)
            }
            _ if error.is_io_error() || error.is_timeout() => SourceError::hinted(
                message,
                "check that Redis is running there, or set other addresses with --node",
            ),
            // The server is loading, has lost its primary, or is migrating keys.
            Some(
                "LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "MOVED" | "ASK" | "TRYAGAIN" | "BUSY",
            ) => SourceError::new(message).with_reason(Reason::Busy),
            _ => SourceError::new(message).with_reason(Reason::Invalid),
        }
    }

    async fn connect(&mut self) -> Result<Session, SourceError> {
        let servers = &self.options.servers;
        let server = &servers[self.next % servers.len()];
        self.next += 1;
        let name = node::display_address(server);
        let server = server.get_connection_info().clone();
        let open = match self.options.certificates.client(server) {
            Ok(server) => Self::open_all(server, &self.key_prefixes).await,
            Err(error) => Err(error),
        };
        let open = open.map_err(|error| self.source_error(&(name.clone(), error)))?;
        if !open.notifies {
            warn_of_polling(&name, self.options.poll_interval);
        }
        Ok(open)
    }

    /// Connects to the server, or to all primaries of its cluster.
    async fn open_all(server: Client, key_prefixes: &[String]) -> Result<Session, RedisError> {
        let mut first = Node::connect(server, key_prefixes).await?;
        let mut nodes = Vec::new();
        if first.in_cluster {
            for (host, port) in cluster::primaries(&first.nodes().await?) {
                let neighbour = first.peer_client(&host, port)?;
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
            has_notified: notifies,
            probe_at: Instant::now() + FLUSH_PROBE_INTERVAL,
            values: BTreeMap::new(),
            dirty: BTreeMap::new(),
            last_full_read: None,
        })
    }

    async fn read_all(&mut self) -> Result<Keys, SourceError> {
        let mut open = match self.session.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        let read = open.refresh(&self.key_prefixes).await;
        read.map_err(|reason| match reason {
            RefreshError::NodeError(failed) => self.source_error(&failed),
            RefreshError::Detached => {
                let hint = "check its link to the primary, and that the user may run INFO; the last known keys stay in use";
                let message = format!("Redis at {}: the replica has no keys and is not known to follow its primary", open.name());
                SourceError::hinted(message, hint).with_reason(Reason::Unconfirmed)
            }
            RefreshError::Incomplete(reason) => {
                let hint = "the last known keys stay in use until all slots are readable";
                let message = format!("Redis Cluster at {}: {reason}", open.name());
                SourceError::hinted(message, hint).with_reason(Reason::Busy)
            }
        })?;
        let mut keys = Keys::new();
        for (key, (_, stored)) in &open.values {
            match stored {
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
        self.session = Some(open);
        Ok(keys)
    }

    async fn next_change(&mut self) -> Result<(), SourceError> {
        let Some(open) = &mut self.session else {
            return Ok(());
        };
        let wait = match open.notifies {
            true => FULL_READ_INTERVAL,
            false => self.options.poll_interval.min(FULL_READ_INTERVAL),
        };
        let end = open.last_full_read.unwrap_or_else(Instant::now) + wait;
        loop {
            let probe = end.min(open.probe_at);
            // Under steady notifications the timeout alone would never pass.
            let next = match Instant::now() < probe {
                true => tokio::time::timeout_at(probe, open.notifications.next())
                    .await
                    .ok(),
                false => None,
            };
            match next {
                Some(first) => {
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
                None => {
                    open.probe_at = Instant::now() + FLUSH_PROBE_INTERVAL;
                    let is_switched = open.reread_setting().await;
                    if is_switched && !open.notifies {
                        warn_of_polling(&open.name(), self.options.poll_interval);
                    }
                    let is_flushed = open.is_flushed().await;
                    let is_flushed = match is_flushed {
                        Ok(is_flushed) => is_flushed,
                        Err(failed) => return Err(self.source_error(&failed)),
                    };
                    if is_flushed || is_switched || Instant::now() >= end {
                        open.last_full_read = None;
                        return Ok(());
                    }
                }
            }
        }
    }
}

fn warn_of_polling(server: &str, interval: Duration) {
    tracing::warn!(
        server,
        hint = "enable them with CONFIG SET notify-keyspace-events KA",
        "cannot confirm that Redis sends keyspace notifications; reading all keys every {interval:?}"
    );
}

/// Why keys were not read.
enum RefreshError {
    NodeError(NodeError),
    /// The cluster cannot provide all keys at the moment.
    Incomplete(String),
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
            all.push(slots.map_err(RefreshError::Incomplete)?);
        }
        let is_cluster = !all.is_empty() || self.nodes.is_empty();
        if is_cluster {
            cluster::check_coverage(all.iter().flatten()).map_err(RefreshError::Incomplete)?;
        }
        Ok(all)
    }

    /// Reads the changed keys, or all keys if a full read is due. A full read fails if cluster slots moved meanwhile,
    /// because it may have missed keys.
    async fn refresh(&mut self, key_prefixes: &[String]) -> Result<(), RefreshError> {
        let now = Instant::now();
        let is_full_read = self.last_full_read.is_none();
        let mut keys = std::mem::take(&mut self.dirty);
        let slots = match is_full_read {
            true => self.slots().await?,
            false => Vec::new(),
        };
        let mut found = BTreeMap::new();
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let name = node.name.clone();
            let failed = |error| RefreshError::NodeError((name.clone(), error));
            let mut own: BTreeSet<Vec<u8>> = keys
                .extract_if(.., |_, node_index| *node_index == at)
                .map(|(key, _)| key)
                .collect();
            if is_full_read {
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
                    .zip(values.into_iter().map(|stored| (at, stored))),
            );
        }
        if is_full_read {
            if self.slots().await? != slots {
                return Err(RefreshError::Incomplete(
                    "slots have moved between its nodes".to_owned(),
                ));
            }
            self.values.clear();
            self.last_full_read = Some(now);
        }
        for (key, (at, stored)) in found {
            match stored {
                Some(stored) => self.values.insert(key, (at, stored)),
                None => self.values.remove(&key),
            };
        }
        Ok(())
    }

    /// Returns whether notifications were switched on or off.
    async fn reread_setting(&mut self) -> bool {
        let mut notifies = self.has_notified;
        for node in &mut self.nodes {
            notifies = notifies && node.notifies().await;
        }
        std::mem::replace(&mut self.notifies, notifies) != notifies
    }

    /// Whether keys were deleted or swapped without a notification.
    async fn is_flushed(&mut self) -> Result<bool, NodeError> {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let ran = node.ran_silent_command().await;
            if ran.map_err(|error| (node.name.clone(), error))? {
                return Ok(true);
            }
            let own = self
                .values
                .iter()
                .filter(|(_, (node_index, _))| *node_index == at);
            let own: Vec<&Vec<u8>> = own.map(|(key, _)| key).collect();
            let lost = node.any_missing(&own).await;
            if lost.map_err(|error| (node.name.clone(), error))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Reader for RedisReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>> {
        // After an error the connections are dropped.
        async { self.read_all().await.map(PrefixRead::complete) }.boxed()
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
        self.session.as_ref().map(Session::name).unwrap_or_default()
    }
}
