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
use self::node::{Held, Node};
use super::complete::Part;
use super::diff::Keys;
use super::follow::{Reader, Trouble, follow};
use super::trouble::Reason;
use super::{Backend, Source, prefix};

/// Interval of full reads, which make up for notifications lost on a dead connection.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Interval of the check for keys deleted without a notification. It costs one short request.
const PROBE: Duration = Duration::from_secs(1);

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
            beginnings: ranges
                .iter()
                .map(|range| names.beginning(&prefix::beginning(range)))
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
    beginnings: Vec<String>,
    next: usize,
    open: Option<Open>,
}

/// An item from a server's subscription.
enum Notice {
    /// This key may have changed.
    Key(Vec<u8>),
    Nothing,
    /// The connection has ended.
    End,
}

/// The open connections and the cached keys.
struct Open {
    /// One, or all primaries of a cluster.
    nodes: Vec<Node>,
    told: SelectAll<BoxStream<'static, (usize, Notice)>>,
    /// Whether every server has notifications enabled for all changes.
    tells: bool,
    /// For each key: the index of its node, and its value.
    held: BTreeMap<Vec<u8>, (usize, Held)>,
    /// Keys to be read again.
    dirty: BTreeMap<Vec<u8>, usize>,
    /// Time of the last full read; `None` if one is due.
    complete: Option<Instant>,
}

/// A server's name and its error.
type Failed = (String, RedisError);

impl RedisReader {
    fn trouble(&self, (server, error): &Failed) -> Trouble {
        let message = format!("Redis at {server}: {error}");
        match error.code() {
            Some("NOAUTH" | "WRONGPASS") => Trouble::hinted(
                message,
                "set the password with --password, or with -client-key as in the original confd",
            )
            .because(Reason::Refused),
            Some("NOPERM") => {
                let database = self.options.servers[0].get_connection_info();
                let database = database.redis_settings().db();
                let rights = self.beginnings.iter().map(|beginning| {
                    let channel = names::notices(database, beginning);
                    format!(" ~{} &{channel}", names::pattern(beginning))
                });
                let hint = format!(
                    "the user needs SCAN, TYPE, GET, HGETALL, MULTI and PSUBSCRIBE, in a cluster CLUSTER NODES, and{}",
                    rights.collect::<String>()
                );
                Trouble::hinted(message, hint).because(Reason::Refused)
            }
            _ if error.is_io_error() || error.is_timeout() => Trouble::hinted(
                message,
                "check that Redis is running there, or set other addresses with --node",
            ),
            // The server is loading, has lost its primary, or is migrating keys.
            Some(
                "LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "MOVED" | "ASK" | "TRYAGAIN" | "BUSY",
            ) => Trouble::new(message).because(Reason::Busy),
            _ => Trouble::new(message).because(Reason::Invalid),
        }
    }

    async fn connect(&mut self) -> Result<Open, Trouble> {
        let servers = &self.options.servers;
        let server = &servers[self.next % servers.len()];
        self.next += 1;
        let name = node::shown(server);
        let server = server.get_connection_info().clone();
        let open = match self.options.certificates.client(server) {
            Ok(server) => Self::open_all(server, &self.beginnings).await,
            Err(error) => Err(error),
        };
        let open = open.map_err(|error| self.trouble(&(name.clone(), error)))?;
        if !open.tells {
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
    async fn open_all(server: Client, beginnings: &[String]) -> Result<Open, RedisError> {
        let mut first = Node::connect(server, beginnings).await?;
        let mut nodes = Vec::new();
        if first.is_part {
            for (host, port) in cluster::primaries(&first.nodes().await?) {
                let neighbour = first.neighbour(&host, port)?;
                nodes.push(Node::connect(neighbour, beginnings).await?);
            }
        } else {
            first.try_transaction().await?;
            nodes.push(first);
        }
        let (mut told, mut tells) = (SelectAll::new(), true);
        for (at, node) in nodes.iter_mut().enumerate() {
            let keys = node.listen(beginnings).await?;
            let notices = keys.map(|key| key.map_or(Notice::Nothing, Notice::Key));
            let notices = notices.chain(stream::once(async { Notice::End }));
            told.push(notices.map(move |notice| (at, notice)).boxed());
            tells &= node.tells().await;
        }
        Ok(Open {
            nodes,
            told,
            tells,
            held: BTreeMap::new(),
            dirty: BTreeMap::new(),
            complete: None,
        })
    }

    async fn all(&mut self) -> Result<Keys, Trouble> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        let read = open.refresh(&self.beginnings).await;
        read.map_err(|why| match why {
            Unread::Failed(failed) => self.trouble(&failed),
            Unread::Detached => {
                let hint = "check its link to the primary, and that the user may run INFO; the last known keys stay in use";
                let message = format!("Redis at {}: the replica has no keys and is not known to follow its primary", open.name());
                Trouble::hinted(message, hint).because(Reason::Unconfirmed)
            }
            Unread::Partly(why) => {
                let hint = "the last known keys stay in use until all slots are readable";
                let message = format!("Redis Cluster at {}: {why}", open.name());
                Trouble::hinted(message, hint).because(Reason::Busy)
            }
        })?;
        let mut keys = Keys::new();
        for (key, (_, held)) in &open.held {
            match held {
                Held::Hash(fields) => {
                    for (field, value) in fields {
                        let path = self.names.path_of_field(key, field);
                        keys.insert(Bytes::from(path), Bytes::copy_from_slice(value));
                    }
                }
                Held::Text(value) => {
                    let path = self.names.path(key);
                    keys.insert(Bytes::from(path), Bytes::copy_from_slice(value));
                }
            }
        }
        self.open = Some(open);
        Ok(keys)
    }

    async fn change(&mut self) -> Result<(), Trouble> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let wait = match open.tells {
            true => LOOK_AGAIN,
            false => self.options.poll.min(LOOK_AGAIN),
        };
        let end = open.complete.unwrap_or_else(Instant::now) + wait;
        loop {
            let probe = end.min(Instant::now() + PROBE);
            match tokio::time::timeout_at(probe, open.told.next()).await {
                Ok(first) => {
                    let mut next = first;
                    // Batch all queued notifications into one change.
                    while let Some((at, notice)) = next {
                        match notice {
                            Notice::Key(key) => drop(open.dirty.insert(key, at)),
                            Notice::Nothing => {}
                            Notice::End => {
                                let name = &open.nodes[at].name;
                                return Err(Trouble::new(format!(
                                    "Redis at {name}: the connection ended"
                                )));
                            }
                        }
                        next = open.told.next().now_or_never().flatten();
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
enum Unread {
    Failed(Failed),
    /// The cluster cannot provide all keys at the moment.
    Partly(String),
    /// A replica has no keys and may never have synchronized.
    Detached,
}

impl Open {
    fn name(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| &*node.name).collect();
        names.join(",")
    }

    /// Returns the slots of each cluster node. Fails unless they cover all slots.
    async fn slots(&mut self) -> Result<Vec<Vec<String>>, Unread> {
        let mut all = Vec::new();
        for node in self.nodes.iter_mut().filter(|node| node.is_part) {
            let slots = node.slots().await;
            let slots = slots.map_err(|error| Unread::Failed((node.name.clone(), error)))?;
            all.push(slots.map_err(Unread::Partly)?);
        }
        let is_cluster = !all.is_empty() || self.nodes.is_empty();
        if is_cluster {
            cluster::are_all(all.iter().flatten()).map_err(Unread::Partly)?;
        }
        Ok(all)
    }

    /// Reads the changed keys, or all keys if a full read is due. A full read fails if cluster slots moved meanwhile,
    /// because it may have missed keys.
    async fn refresh(&mut self, beginnings: &[String]) -> Result<(), Unread> {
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
            let failed = |error| Unread::Failed((name.clone(), error));
            let mut own: BTreeSet<Vec<u8>> = keys
                .extract_if(.., |_, place| *place == at)
                .map(|(key, _)| key)
                .collect();
            if is_whole {
                // Check before the scan, because the synchronization may finish during it.
                let is_detached = node.is_detached_replica().await.map_err(failed)?;
                for beginning in beginnings {
                    own.extend(node.scan(beginning).await.map_err(failed)?);
                }
                if is_detached && own.is_empty() {
                    return Err(Unread::Detached);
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
                return Err(Unread::Partly(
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
    async fn is_flushed(&mut self) -> Result<bool, Failed> {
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
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, Trouble>> {
        // After an error the connections are dropped.
        async { self.all().await.map(Part::everything) }.boxed()
    }

    fn moved(&mut self) -> BoxFuture<'_, Result<(), Trouble>> {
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
        self.open.as_ref().map(Open::name).unwrap_or_default()
    }
}
