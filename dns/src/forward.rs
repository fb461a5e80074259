//! Forwards queries outside the registry to the host's name servers or to configured ones. `hickory-resolver` caches
//! responses for their TTL. Concurrent identical queries share one upstream request, and the server never forwards to
//! itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::system_conf;
use tokio::sync::OnceCell;

use crate::lookup::Answer;

/// 2 s for each of two attempts: clients time out after 5 s (resolv.conf(5)).
const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 1;
/// 4,096 responses, a few megabytes: enough for the names that one host's containers use.
const CACHED_MAX: u64 = 4_096;
/// 1,024 distinct queries in flight. Further ones get SERVFAIL, and the client retries.
const WAITING_MAX: usize = 1_024;
const PORT: u16 = 53;

/// The upstream name servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Servers {
    /// The servers currently listed in `/etc/resolv.conf`.
    System,
    Configured(Vec<SocketAddr>),
}

/// The pending response to a forwarded query, shared by all clients with the same query.
type PendingAnswer = Arc<OnceCell<Answer>>;

#[derive(Debug)]
pub(crate) struct Forwarder {
    servers: Servers,
    current: RwLock<Option<(Vec<SocketAddr>, TokioResolver)>>,
    waiting: Mutex<BTreeMap<(Name, u16), PendingAnswer>>,
}

impl Forwarder {
    /// Has no upstream servers until [`Forwarder::refresh`] is called.
    pub(crate) fn new(servers: Servers) -> Self {
        Self {
            servers,
            current: RwLock::default(),
            waiting: Mutex::default(),
        }
    }

    /// Updates the upstream servers, excluding this server's own addresses. Keeps the old list if the new one is empty.
    pub(crate) fn refresh(&self, own: impl Fn(SocketAddr) -> bool) {
        let mut servers = match &self.servers {
            Servers::Configured(servers) => servers.clone(),
            Servers::System => system_servers(),
        };
        servers.retain(|server| !own(*server));
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let is_known = current.as_ref().is_some_and(|(known, _)| *known == servers);
        if servers.is_empty() || is_known {
            return;
        }
        match resolver(&servers) {
            Ok(resolver) => *current = Some((servers, resolver)),
            Err(error) => {
                tracing::warn!(%error, "failed to set up the resolver for the upstream name servers");
            }
        }
    }

    /// The current upstream servers.
    pub(crate) fn servers(&self) -> Vec<SocketAddr> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current
            .as_ref()
            .map(|(servers, _)| servers.clone())
            .unwrap_or_default()
    }

    /// Returns the upstream response, or SERVFAIL if no server responds.
    pub(crate) async fn query(&self, query: &Query) -> Answer {
        let key = (query.name.to_lowercase(), u16::from(query.query_type));
        // Identical queries wait for the same response. This also breaks forwarding loops: a query that comes back from
        // an upstream server is not sent again.
        let cell = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            if waiting.len() >= WAITING_MAX && !waiting.contains_key(&key) {
                return failure(ResponseCode::ServFail);
            }
            waiting.entry(key.clone()).or_default().clone()
        };
        let answer = cell.get_or_init(|| self.lookup(&key.0, query.query_type));
        let mut answer = answer.await.clone();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting
            .get(&key)
            .is_some_and(|known| Arc::ptr_eq(known, &cell))
        {
            waiting.remove(&key);
        }
        drop(waiting);
        for record in &mut answer.answers {
            if record.name == query.name {
                record.name.clone_from(&query.name);
            }
        }
        answer
    }

    async fn lookup(&self, name: &Name, kind: RecordType) -> Answer {
        let resolver = {
            let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
            current.as_ref().map(|(_, resolver)| resolver.clone())
        };
        let Some(resolver) = resolver else {
            return failure(ResponseCode::ServFail);
        };
        match resolver.lookup(name.clone(), kind).await {
            Ok(found) => Answer {
                answers: found.answers().to_vec(),
                ..failure(ResponseCode::NoError)
            },
            Err(NetError::Dns(DnsError::NoRecordsFound(no_records))) => Answer {
                authorities: no_records
                    .soa
                    .map(|soa| Record::into_record_of_rdata(*soa))
                    .into_iter()
                    .collect(),
                ..failure(no_records.response_code)
            },
            Err(NetError::Dns(DnsError::ResponseCode(code))) => failure(code),
            Err(error) => {
                tracing::debug!(%name, %kind, %error, "no response from the upstream name servers");
                failure(ResponseCode::ServFail)
            }
        }
    }
}

fn failure(code: ResponseCode) -> Answer {
    Answer {
        code,
        answers: Vec::new(),
        authorities: Vec::new(),
        additionals: Vec::new(),
    }
}

/// The name servers in `/etc/resolv.conf`; empty if the file is unreadable.
fn system_servers() -> Vec<SocketAddr> {
    let servers = match system_conf::read_system_conf() {
        Ok((config, _)) => config.name_servers().to_vec(),
        Err(_) => Vec::new(),
    };
    let address = |server: &NameServerConfig| SocketAddr::new(server.ip, PORT);
    servers.iter().map(address).collect()
}

fn resolver(servers: &[SocketAddr]) -> Result<TokioResolver, NetError> {
    let server = |address: &SocketAddr| {
        let mut connections = vec![ConnectionConfig::udp(), ConnectionConfig::tcp()];
        for connection in &mut connections {
            connection.port = address.port();
        }
        let ip: IpAddr = address.ip();
        NameServerConfig::new(ip, true, connections)
    };
    let servers = servers.iter().map(server).collect();
    let config = ResolverConfig::from_parts(None, Vec::new(), servers);
    let provider = TokioRuntimeProvider::default();
    let mut builder = TokioResolver::builder_with_config(config, provider);
    *builder.options_mut() = options();
    builder.build()
}

fn options() -> ResolverOpts {
    let mut options = ResolverOpts::default();
    options.timeout = TIMEOUT;
    options.attempts = ATTEMPTS;
    options.cache_size = CACHED_MAX;
    // The host's `/etc/hosts` does not apply to containers.
    options.use_hosts_file = ResolveHosts::Never;
    options
}
