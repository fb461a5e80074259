//! Looks up SRV records (RFC 2782) with etcd's names: `_etcd-client._tcp` and `_etcd-client-ssl._tcp` for clients,
//! `_etcd-server…` for the initial members. Targets of the `ssl` names use TLS.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ResolverConfig, ServerOrderingStrategy,
};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use thiserror::Error;

/// DNS query timeout. The usual system default of 5 s is too long here.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// One retry, in case a datagram is lost.
const ATTEMPTS: usize = 1;

/// The kind of endpoint to look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Client endpoints.
    Client,
    /// Peer endpoints.
    Server,
}

/// The domain to query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Domain {
    pub name: String,
    /// Service name suffix that distinguishes clusters in one domain.
    pub service: Option<String>,
    /// The DNS server to query; `None` uses the system's.
    pub server: Option<SocketAddr>,
}

/// An endpoint from an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvEndpoint {
    /// Whether it uses TLS.
    pub secure: bool,
    /// Host name without the trailing dot.
    pub host: String,
    pub port: u16,
    /// Lower values are preferred.
    pub priority: u16,
    /// Relative share among records of the same priority.
    pub weight: u16,
}

impl SrvEndpoint {
    /// Returns `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.secure { "https" } else { "http" };
        format!("{scheme}://{}:{}", self.host, self.port)
    }
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SrvError {
    #[error("find the system's name servers")]
    Servers(#[source] NetError),
    #[error("look up {name}")]
    Lookup {
        name: String,
        #[source]
        source: NetError,
    },
    #[error("neither {names} has a record")]
    NoRecords { names: String },
}

impl SrvError {
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Servers(_) => "check /etc/resolv.conf, or set --discovery-dns-server",
            Self::Lookup { .. } => {
                "check the name server, or choose another with --discovery-dns-server"
            }
            Self::NoRecords { .. } => {
                "add SRV records for the members, or check --discovery-srv and --discovery-srv-name"
            }
        }
    }
}

impl Domain {
    /// Returns the DNS name to query.
    #[must_use]
    pub fn record(&self, role: Role, secure: bool) -> String {
        let role = match role {
            Role::Client => "client",
            Role::Server => "server",
        };
        let secure = if secure { "-ssl" } else { "" };
        let service = self.service.iter().filter(|service| !service.is_empty());
        let service: String = service.map(|service| format!("-{service}")).collect();
        format!("_etcd-{role}{secure}{service}._tcp.{}", self.name)
    }

    /// Returns the TLS records, then the others, each sorted by priority, host and port. Fails if it finds no record.
    pub async fn find(&self, role: Role) -> Result<Vec<SrvEndpoint>, SrvError> {
        let resolver = resolver(self.server)?;
        let mut all = Vec::new();
        let mut failed = None;
        for secure in [true, false] {
            match look_up(&resolver, self.record(role, secure), secure).await {
                Ok(found) => all.extend(found),
                Err(error) => failed = Some(error),
            }
        }
        match failed {
            // One successful lookup is enough, even if the other failed.
            _ if !all.is_empty() => Ok(all),
            Some(error) => Err(error),
            None => Err(SrvError::NoRecords {
                names: [true, false]
                    .map(|secure| self.record(role, secure))
                    .join(" nor "),
            }),
        }
    }
}

/// Looks up an arbitrary SRV name and marks all results with `secure`. The result is sorted by priority, host and port,
/// and may be empty.
pub async fn find_by_name(
    record: &str,
    secure: bool,
    server: Option<SocketAddr>,
) -> Result<Vec<SrvEndpoint>, SrvError> {
    look_up(&resolver(server)?, record.to_owned(), secure).await
}

/// Builds a resolver for `server`, or for the system's name servers.
fn resolver(server: Option<SocketAddr>) -> Result<TokioResolver, SrvError> {
    let mut builder = match server {
        None => TokioResolver::builder_tokio().map_err(SrvError::Servers)?,
        Some(server) => {
            let mut connections = vec![ConnectionConfig::udp(), ConnectionConfig::tcp()];
            for connection in &mut connections {
                connection.port = server.port();
            }
            let server = NameServerConfig::new(server.ip(), true, connections);
            let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
            TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
        }
    };
    let options = builder.options_mut();
    options.timeout = QUERY_TIMEOUT;
    options.attempts = ATTEMPTS;
    // Query the servers in `resolv.conf` order, as other programs do.
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    builder.build().map_err(SrvError::Servers)
}

/// Returns an empty list if the name has no records.
async fn look_up(
    resolver: &TokioResolver,
    name: String,
    secure: bool,
) -> Result<Vec<SrvEndpoint>, SrvError> {
    let response = match resolver.srv_lookup(name.as_str()).await {
        Ok(response) => response,
        Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
        Err(source) => return Err(SrvError::Lookup { name, source }),
    };
    let mut all = Vec::new();
    for record in response.answers() {
        if let RData::SRV(srv) = &record.data {
            // "The service is decidedly not available at this domain" (RFC 2782, "Target").
            if srv.target.is_root() {
                continue;
            }
            let host = srv.target.to_utf8();
            all.push(SrvEndpoint {
                secure,
                host: host.trim_end_matches('.').to_owned(),
                port: srv.port,
                priority: srv.priority,
                weight: srv.weight,
            });
        }
    }
    all.sort_by(|registration, other| {
        let key = |found: &SrvEndpoint| (found.priority, found.host.clone(), found.port);
        key(registration).cmp(&key(other))
    });
    Ok(all)
}

#[cfg(test)]
mod tests {
    use end_to_end::dns::Dns;

    use super::*;

    fn domain(dns: &Dns) -> Domain {
        Domain {
            name: "example.test".to_owned(),
            service: None,
            server: Some(dns.address()),
        }
    }

    #[test]
    fn names_are_etcd_s() {
        let mut domain = Domain {
            name: "d".to_owned(),
            ..Domain::default()
        };
        assert_eq!(domain.record(Role::Client, false), "_etcd-client._tcp.d");
        assert_eq!(domain.record(Role::Server, true), "_etcd-server-ssl._tcp.d");
        domain.service = Some("s".to_owned());
        assert_eq!(
            domain.record(Role::Client, true),
            "_etcd-client-ssl-s._tcp.d"
        );
    }

    #[tokio::test]
    async fn records_become_places_in_their_order() {
        let dns = Dns::start(&[
            (
                "_etcd-client._tcp.example.test",
                20,
                1,
                2379,
                "b.example.test",
            ),
            (
                "_etcd-client._tcp.example.test",
                10,
                5,
                2379,
                "c.example.test",
            ),
            (
                "_etcd-client-ssl._tcp.example.test",
                0,
                0,
                2377,
                "a.example.test",
            ),
        ]);
        let found = domain(&dns).find(Role::Client).await.unwrap();
        let urls: Vec<String> = found.iter().map(SrvEndpoint::url).collect();
        assert_eq!(
            urls,
            [
                "https://a.example.test:2377",
                "http://c.example.test:2379",
                "http://b.example.test:2379"
            ]
        );
        assert_eq!((found[1].priority, found[1].weight), (10, 5));
    }

    #[tokio::test]
    async fn a_dot_as_target_means_no_server() {
        let dns = Dns::start(&[("_etcd-client._tcp.example.test", 0, 0, 0, ".")]);
        let nothing = domain(&dns).find(Role::Client).await.unwrap_err();
        assert!(matches!(nothing, SrvError::NoRecords { .. }), "{nothing}");
    }

    #[tokio::test]
    async fn missing_records_are_distinguished_from_a_failed_lookup() {
        let dns = Dns::start(&[]);
        let nothing = domain(&dns).find(Role::Server).await.unwrap_err();
        assert_eq!(
            nothing.to_string(),
            "neither _etcd-server-ssl._tcp.example.test nor _etcd-server._tcp.example.test has a record"
        );
        let mut gone = domain(&dns);
        drop(dns);
        gone.service = Some("x".to_owned());
        let failed = gone.find(Role::Server).await.unwrap_err();
        assert!(matches!(failed, SrvError::Lookup { .. }), "{failed}");
    }
}
