//! One server of Redis: its connection, the keys it has, and what stands under them.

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

/// 5 s: a server on the same network answers within a millisecond.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Names asked for at once.
const SCAN_COUNT: usize = 1000;
/// 100,000 pages: a hundred million keys. A longer scan counts as one that never ends.
const SCAN_PAGES_MAX: usize = 100_000;
/// 16 of a server's keys are looked for now and then: when all are gone at once it tells of none.
const PROBED_MAX: usize = 16;

/// A connected server.
pub(super) struct Node {
    /// Where it is, for people.
    pub(super) name: String,
    client: Client,
    connection: MultiplexedConnection,
    /// Whether its keys are some of a cluster's.
    pub(super) is_part: bool,
}

/// What stands under a key.
pub(super) enum Held {
    Text(Vec<u8>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
}

/// Where a server is, for people.
pub(super) fn shown(server: &Client) -> String {
    let info = server.get_connection_info();
    format!("{}/{}", info.addr(), info.redis_settings().db())
}

impl Node {
    pub(super) async fn connect(client: Client, beginnings: &[String]) -> Result<Self, RedisError> {
        let bounds = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CALL_TIMEOUT))
            .set_response_timeout(Some(CALL_TIMEOUT));
        let connection = client
            .get_multiplexed_async_connection_with_config(&bounds)
            .await?;
        let mut node = Self {
            name: shown(&client),
            client,
            connection,
            is_part: false,
        };
        node.is_part = node.is_part_of_cluster(beginnings).await?;
        Ok(node)
    }

    /// The server says so itself since Redis 6 (<https://redis.io/docs/latest/commands/hello/>). Another one, and one that
    /// does not let this user ask, refuses keys that are on other nodes.
    async fn is_part_of_cluster(&mut self, beginnings: &[String]) -> Result<bool, RedisError> {
        if let Some(mode) = self.hello("mode").await? {
            return Ok(mode == "cluster");
        }
        let beginning = beginnings.first().map_or("", String::as_str);
        for number in 0..PROBED_MAX {
            let key = format!("{beginning}{{{number}}}");
            let mut asked = cmd("TYPE");
            asked.arg(key);
            let asked = asked.query_async::<String>(&mut self.connection).await;
            if asked.is_err_and(|error| matches!(error.code(), Some("MOVED" | "CLUSTERDOWN"))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether it is a replica that is not known to follow its primary. Such a replica answers from what it has, and that is
    /// nothing before its first synchronisation (`redis.conf`, `replica-serve-stale-data`).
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
        // Every user may ask for the role.
        Ok(self.hello("role").await?.as_deref() == Some("replica"))
    }

    /// A field of the answer to `HELLO`; `None` where the server does not have the command or the field.
    async fn hello(&mut self, field: &str) -> Result<Option<String>, RedisError> {
        match cmd("HELLO").query_async(&mut self.connection).await {
            Ok(answer) => {
                let mut facts: HashMap<String, Value> = redis::from_redis_value(answer)?;
                Ok(facts
                    .remove(field)
                    .map(redis::from_redis_value)
                    .transpose()?)
            }
            Err(error) if error.is_io_error() || error.is_timeout() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// What it says of the cluster.
    pub(super) async fn nodes(&mut self) -> Result<String, RedisError> {
        let mut asked = cmd("CLUSTER");
        asked.arg("NODES").query_async(&mut self.connection).await
    }

    /// Another server of the cluster, reached in the same way.
    pub(super) fn neighbour(&self, host: &str, port: u16) -> Result<Client, RedisError> {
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

    /// The slots it serves, or why they may not show all their keys.
    pub(super) async fn slots(&mut self) -> Result<Result<Vec<String>, String>, RedisError> {
        self.nodes().await.map(|nodes| cluster::own(&nodes))
    }

    /// Keys are read in transactions. A user that may not is told so here: the library cannot say it of a whole one.
    pub(super) async fn try_transaction(&mut self) -> Result<(), RedisError> {
        for word in ["MULTI", "DISCARD"] {
            cmd(word).query_async::<()>(&mut self.connection).await?;
        }
        Ok(())
    }

    /// Names of keys that something is done to, until the connection ends.
    pub(super) async fn listen(
        &self,
        beginnings: &[String],
    ) -> Result<BoxStream<'static, Option<Vec<u8>>>, RedisError> {
        let listening = async {
            let mut listening = self.client.get_async_pubsub().await?;
            let database = self.client.get_connection_info().redis_settings().db();
            for beginning in beginnings {
                listening
                    .psubscribe(names::notices(database, beginning))
                    .await?;
            }
            Ok::<_, RedisError>(listening.into_on_message())
        };
        let told = timeout(CALL_TIMEOUT, listening).await;
        let told = told
            .unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()))?;
        Ok(told
            .map(|message| names::noticed(message.get_channel_name()))
            .boxed())
    }

    /// Whether it tells of all that can happen to single keys.
    pub(super) async fn tells(&mut self) -> bool {
        let asked = cmd("CONFIG")
            .arg("GET")
            .arg("notify-keyspace-events")
            .query_async::<Vec<String>>(&mut self.connection)
            .await;
        // A server that does not say may still tell.
        asked.is_ok_and(|answer| answer.get(1).is_some_and(|classes| names::are_all(classes)))
    }

    /// Whether some of its keys are gone. `FLUSHALL`, `FLUSHDB` and `SWAPDB` send no notice for any key
    /// (<https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>).
    pub(super) async fn lost(&mut self, held: &[&Vec<u8>]) -> Result<bool, RedisError> {
        let step = held.len().div_ceil(PROBED_MAX).max(1);
        let mut asked = pipe();
        for key in held.iter().step_by(step) {
            asked.cmd("EXISTS").arg(key);
        }
        if held.is_empty() {
            return Ok(false);
        }
        match asked.query_async::<Vec<u64>>(&mut self.connection).await {
            Ok(there) => Ok(there.contains(&0)),
            Err(error) if error.is_io_error() || error.is_timeout() => Err(error),
            // A user without the right to ask learns of it when all is read again.
            Err(_) => Ok(false),
        }
    }

    /// All keys that begin so. A scan that came to its end has seen every key that was there all the time
    /// (<https://redis.io/docs/latest/commands/scan/>, "Scan guarantees"), whatever the user may read.
    pub(super) async fn scan(&mut self, beginning: &str) -> Result<Vec<Vec<u8>>, RedisError> {
        let mut found = Vec::new();
        let mut cursor = 0_u64;
        let mut cursors = BTreeSet::new();
        while cursors.insert(cursor) && cursors.len() <= SCAN_PAGES_MAX {
            let (next, names): (u64, Vec<Vec<u8>>) = cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(names::pattern(beginning))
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
        Err((
            ErrorKind::UnexpectedReturnType,
            "SCAN does not come to an end",
        )
            .into())
    }

    /// What stands under these keys, of one moment unless they are a cluster's, whose slots know no common transaction; `None`
    /// for nothing, or for what is neither a text nor a hash. A key whose kind changes between the two questions is an error,
    /// and asked for again. So is one that the user may not read.
    pub(super) async fn values(
        &mut self,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Held>>, RedisError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut kinds = pipe();
        for key in keys {
            kinds.cmd("TYPE").arg(key);
        }
        let kinds: Vec<String> = kinds.query_async(&mut self.connection).await?;
        let mut values = pipe();
        if !self.is_part {
            values.atomic();
        }
        let mut asked = 0;
        for (key, kind) in keys.iter().zip(&kinds) {
            match kind.as_str() {
                "string" => values.cmd("GET").arg(key),
                "hash" => values.cmd("HGETALL").arg(key),
                _ => continue,
            };
            asked += 1;
        }
        let values: Vec<Value> = match asked {
            0 => Vec::new(),
            _ => values.query_async(&mut self.connection).await?,
        };
        let mut values = values.into_iter();
        let mut found = Vec::with_capacity(keys.len());
        for kind in &kinds {
            found.push(match kind.as_str() {
                "string" => {
                    let value = values.next().unwrap_or_default();
                    redis::from_redis_value::<Option<Vec<u8>>>(value)?.map(Held::Text)
                }
                "hash" => {
                    let value = values.next().unwrap_or_default();
                    let fields: BTreeMap<Vec<u8>, Vec<u8>> = redis::from_redis_value(value)?;
                    Some(Held::Hash(fields.into_iter().collect()))
                }
                _ => None,
            });
        }
        Ok(found)
    }
}
