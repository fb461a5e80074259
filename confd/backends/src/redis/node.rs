//! The connection to one Redis server: scans keys, reads values and subscribes to notifications.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ErrorKind, RedisError, Value, cmd, pipe,
};
use tokio::time::timeout;

use super::{cluster, names};

/// A server on the same network responds within a millisecond.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Keys requested per `SCAN` page.
const SCAN_COUNT: usize = 1000;
/// 100,000 pages: a hundred million keys. A longer scan counts as one that never ends.
const SCAN_PAGES_MAX: usize = 100_000;
/// Number of keys sampled to detect a flush, which sends no notifications.
const FLUSH_SAMPLE_MAX: usize = 16;

/// The lines of `INFO commandstats` for commands that change many keys and send no notification.
const SILENT_COMMANDS: [&str; 3] = ["cmdstat_swapdb:", "cmdstat_flushdb:", "cmdstat_flushall:"];

/// A connected server.
pub(super) struct Node {
    /// Address and database, for display.
    pub(super) name: String,
    client: Client,
    connection: MultiplexedConnection,
    /// Whether the server belongs to a cluster.
    pub(super) in_cluster: bool,
    /// The last counts of [`SILENT_COMMANDS`]; `None` if the user may not read them.
    silent_calls: Option<Vec<String>>,
}

/// The value of a key.
pub(super) enum StoredValue {
    Text(Vec<u8>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
}

/// Formats a server as `address/database`.
pub(super) fn display_address(server: &Client) -> String {
    let info = server.get_connection_info();
    format!("{}/{}", info.addr(), info.redis_settings().db())
}

impl Node {
    pub(super) async fn connect(
        client: Client,
        key_prefixes: &[String],
    ) -> Result<Self, RedisError> {
        let bounds = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CALL_TIMEOUT))
            .set_response_timeout(Some(CALL_TIMEOUT));
        let connection = client
            .get_multiplexed_async_connection_with_config(&bounds)
            .await?;
        let mut node = Self {
            name: display_address(&client),
            client,
            connection,
            in_cluster: false,
            silent_calls: Some(Vec::new()),
        };
        node.in_cluster = node.is_part_of_cluster(key_prefixes).await?;
        node.ran_silent_command().await?;
        Ok(node)
    }

    /// Since Redis 6, `HELLO` reports the mode (<https://redis.io/docs/latest/commands/hello/>). If that is
    /// unavailable, probes keys in different slots: a cluster node rejects keys that belong to other nodes.
    async fn is_part_of_cluster(&mut self, key_prefixes: &[String]) -> Result<bool, RedisError> {
        if let Some(mode) = self.hello("mode").await? {
            return Ok(mode == "cluster");
        }
        let key_prefix = key_prefixes.first().map_or("", String::as_str);
        for number in 0..FLUSH_SAMPLE_MAX {
            let key = format!("{key_prefix}{{{number}}}");
            let mut query = cmd("TYPE");
            query.arg(key);
            let query = query.query_async::<String>(&mut self.connection).await;
            if query.is_err_and(|error| matches!(error.code(), Some("MOVED" | "CLUSTERDOWN"))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the server is a replica without a confirmed link to its primary. Such a replica serves stale data, and
    /// no data before its first synchronization (`redis.conf`, `replica-serve-stale-data`).
    pub(super) async fn is_detached_replica(&mut self) -> Result<bool, RedisError> {
        match cmd("INFO")
            .arg("replication")
            .query_async::<String>(&mut self.connection)
            .await
        {
            Ok(info) => return Ok(info.contains("master_link_status:down")),
            Err(error) if error.is_io_error() || error.is_timeout() => return Err(error),
            Err(_) => {}
        }
        // Unlike `INFO`, `HELLO` is allowed for every user.
        Ok(self.hello("role").await?.as_deref() == Some("replica"))
    }

    /// A field of the `HELLO` response; `None` if the server lacks the command or the field.
    async fn hello(&mut self, field: &str) -> Result<Option<String>, RedisError> {
        match cmd("HELLO").query_async(&mut self.connection).await {
            Ok(response) => {
                let mut fields: HashMap<String, Value> = redis::from_redis_value(response)?;
                Ok(fields
                    .remove(field)
                    .map(redis::from_redis_value)
                    .transpose()?)
            }
            Err(error) if error.is_io_error() || error.is_timeout() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// The output of `CLUSTER NODES`.
    pub(super) async fn nodes(&mut self) -> Result<String, RedisError> {
        let mut query = cmd("CLUSTER");
        query.arg("NODES").query_async(&mut self.connection).await
    }

    /// A client for another cluster node, with the same settings.
    pub(super) fn peer_client(&self, host: &str, port: u16) -> Result<Client, RedisError> {
        let info = self.client.get_connection_info().clone();
        let own = |own: &String| match host {
            "" => own.clone(),
            other => other.to_owned(),
        };
        let address = match info.addr() {
            ConnectionAddr::Tcp(known, _) => ConnectionAddr::Tcp(own(known), port),
            ConnectionAddr::TcpTls {
                host: known,
                insecure,
                tls_params,
                ..
            } => ConnectionAddr::TcpTls {
                host: own(known),
                port,
                insecure: *insecure,
                tls_params: tls_params.clone(),
            },
            _ => ConnectionAddr::Tcp(host.to_owned(), port),
        };
        Client::open(info.set_addr(address))
    }

    /// The node's slots, or the reason why a scan of them may be incomplete.
    pub(super) async fn slots(&mut self) -> Result<Result<Vec<String>, String>, RedisError> {
        self.nodes().await.map(|nodes| cluster::own_slots(&nodes))
    }

    /// Checks that the user may run transactions, which reads need. The library does not report a denied transaction as
    /// a permission error.
    pub(super) async fn try_transaction(&mut self) -> Result<(), RedisError> {
        for command in ["MULTI", "DISCARD"] {
            cmd(command).query_async::<()>(&mut self.connection).await?;
        }
        Ok(())
    }

    /// Subscribes to notifications. The stream yields the changed keys until the connection closes.
    pub(super) async fn listen(
        &self,
        key_prefixes: &[String],
    ) -> Result<BoxStream<'static, Option<Vec<u8>>>, RedisError> {
        let listening = async {
            let mut listening = self.client.get_async_pubsub().await?;
            let database = self.client.get_connection_info().redis_settings().db();
            for key_prefix in key_prefixes {
                listening
                    .psubscribe(names::channel_pattern(database, key_prefix))
                    .await?;
            }
            Ok::<_, RedisError>(listening.into_on_message())
        };
        let notifications = timeout(CALL_TIMEOUT, listening).await;
        let notifications = notifications
            .unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()))?;
        Ok(notifications
            .map(|message| names::key_of_channel(message.get_channel_name()))
            .boxed())
    }

    /// Whether notifications are enabled for every change to single keys.
    pub(super) async fn notifies(&mut self) -> bool {
        let query = cmd("CONFIG")
            .arg("GET")
            .arg("notify-keyspace-events")
            .query_async::<Vec<String>>(&mut self.connection)
            .await;
        // If `CONFIG` fails, notifications may still arrive, but we cannot rely on them.
        query.is_ok_and(|response| {
            response
                .get(1)
                .is_some_and(|classes| names::covers_all_events(classes))
        })
    }

    /// Whether one of [`SILENT_COMMANDS`] has run since the last call. Unlike a sample, this also detects a swap with a
    /// database that has the same keys.
    pub(super) async fn ran_silent_command(&mut self) -> Result<bool, RedisError> {
        let Some(before) = self.silent_calls.take() else {
            return Ok(false);
        };
        let mut query = cmd("INFO");
        match query
            .arg("commandstats")
            .query_async::<String>(&mut self.connection)
            .await
        {
            Ok(info) => {
                let is_silent =
                    |line: &&str| SILENT_COMMANDS.iter().any(|name| line.starts_with(name));
                let lines = info.lines().filter(is_silent).map(str::to_owned);
                Ok(*self.silent_calls.insert(lines.collect()) != before)
            }
            Err(error) if error.is_io_error() || error.is_timeout() => Err(error),
            Err(error) => {
                let is_denied = matches!(error.code(), Some("NOPERM" | "ERR"));
                self.silent_calls = (!is_denied).then_some(before);
                Ok(false)
            }
        }
    }

    /// Whether any key of a sample is gone. `FLUSHALL`, `FLUSHDB` and `SWAPDB` send no notifications
    /// (<https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>).
    pub(super) async fn any_missing(&mut self, stored: &[&Vec<u8>]) -> Result<bool, RedisError> {
        let step = stored.len().div_ceil(FLUSH_SAMPLE_MAX).max(1);
        let mut query = pipe();
        for key in stored.iter().step_by(step) {
            query.cmd("EXISTS").arg(key);
        }
        if stored.is_empty() {
            return Ok(false);
        }
        match query.query_async::<Vec<u64>>(&mut self.connection).await {
            Ok(exists) => Ok(exists.contains(&0)),
            Err(error) if error.is_io_error() || error.is_timeout() => Err(error),
            // Without permission for `EXISTS`, the next full read detects the flush.
            Err(_) => Ok(false),
        }
    }

    /// Lists the keys with this prefix, regardless of the user's read permissions. A finished scan returns every key
    /// that existed throughout (<https://redis.io/docs/latest/commands/scan/>, "Scan guarantees").
    pub(super) async fn scan(&mut self, key_prefix: &str) -> Result<Vec<Vec<u8>>, RedisError> {
        let mut found = Vec::new();
        let mut cursor = 0_u64;
        let mut cursors = BTreeSet::new();
        while cursors.insert(cursor) && cursors.len() <= SCAN_PAGES_MAX {
            let (next, names): (u64, Vec<Vec<u8>>) = cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(names::pattern(key_prefix))
                .arg("COUNT")
                .arg(SCAN_COUNT)
                .query_async(&mut self.connection)
                .await?;
            found.extend(names);
            if next == 0 {
                return Ok(found);
            }
            cursor = next;
        }
        Err((ErrorKind::UnexpectedReturnType, "SCAN does not terminate").into())
    }

    /// Reads the values in one transaction, except in a cluster, where transactions cannot span slots. Yields `None`
    /// for a missing key or a type other than string and hash. Fails if the user may not read a key, or if its type
    /// changes after `TYPE`; the caller retries.
    pub(super) async fn values(
        &mut self,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<StoredValue>>, RedisError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut kinds = pipe();
        for key in keys {
            kinds.cmd("TYPE").arg(key);
        }
        let kinds: Vec<String> = kinds.query_async(&mut self.connection).await?;
        let mut values = pipe();
        if !self.in_cluster {
            values.atomic();
        }
        let mut queried = 0;
        for (key, kind) in keys.iter().zip(&kinds) {
            match kind.as_str() {
                "string" => values.cmd("GET").arg(key),
                "hash" => values.cmd("HGETALL").arg(key),
                _ => continue,
            };
            queried += 1;
        }
        let values: Vec<Value> = match queried {
            0 => Vec::new(),
            _ => values.query_async(&mut self.connection).await?,
        };
        let mut values = values.into_iter();
        let mut found = Vec::with_capacity(keys.len());
        for kind in &kinds {
            found.push(match kind.as_str() {
                "string" => {
                    let value = values.next().unwrap_or_default();
                    redis::from_redis_value::<Option<Vec<u8>>>(value)?.map(StoredValue::Text)
                }
                "hash" => {
                    let value = values.next().unwrap_or_default();
                    let fields: BTreeMap<Vec<u8>, Vec<u8>> = redis::from_redis_value(value)?;
                    Some(StoredValue::Hash(fields.into_iter().collect()))
                }
                _ => None,
            });
        }
        Ok(found)
    }
}
