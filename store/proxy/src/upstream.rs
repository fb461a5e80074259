//! The upstream cluster: its endpoints, from flags or SRV records, and how to connect to them.
//! `gateway/balancer.rs` decides which endpoint to use.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use store_discovery::srv::{Domain, Role, SrvError};
use thiserror::Error;
use tonic::transport::{Channel, Endpoint};
use transport::dial::{self, BadUrl, Target};
use transport::tls::rustls::ClientConfig;
use transport::tls::{CertificateFiles, Material, Settings, TlsError, for_http2};
use transport::{Socket, Stream};

use crate::gateway::balancer::Candidate;

/// Includes the TLS handshake.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Location of the cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct UpstreamArgs {
    /// Members to forward to, separated by commas
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Domain to query for SRV records of the endpoints
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) discovery_srv: Option<String>,
    /// Service name suffix for the SRV query
    #[arg(long, value_name = "NAME")]
    pub(crate) discovery_srv_name: Option<String>,
    /// DNS server for the SRV query, as address:port [default: the system's]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) discovery_dns_server: Option<SocketAddr>,
    /// Accept endpoints without TLS from SRV records
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) insecure_discovery: bool,
}

/// TLS settings for connections to members.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpstreamTls {
    pub(crate) authorities: Option<PathBuf>,
    pub(crate) certificate: Option<CertificateFiles>,
    pub(crate) skip_verify: bool,
}

#[derive(Debug, Error)]
pub(crate) enum UpstreamError {
    #[error("find the cluster")]
    Srv(#[from] SrvError),
    #[error("find a TLS endpoint in the SRV records of {domain}")]
    Insecure { domain: String },
    #[error("parse endpoint {url:?}")]
    Url {
        url: String,
        #[source]
        source: BadUrl,
    },
    #[error("set up TLS to the cluster")]
    Tls(#[from] TlsError),
    #[error("connect to {url}")]
    Connect {
        url: String,
        #[source]
        source: tonic::transport::Error,
    },
}

impl UpstreamError {
    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Srv(error) => error.hint().to_owned(),
            Self::Insecure { .. } => {
                "add _etcd-client-ssl._tcp records, or allow endpoints without TLS with --insecure-discovery"
                    .to_owned()
            }
            Self::Url { .. } => {
                "write host:port, or a URL with http, https, unix or unixs".to_owned()
            }
            Self::Tls(error) => error.hint(),
            Self::Connect { .. } => "check --endpoints and whether a member runs there".to_owned(),
        }
    }
}

impl UpstreamArgs {
    /// Returns the current endpoints, from SRV records if configured.
    pub(crate) async fn candidates(&self) -> Result<Vec<Candidate>, UpstreamError> {
        let Some(domain) = &self.discovery_srv else {
            let all = self.endpoints.iter().map(|url| Candidate {
                url: url.trim().to_owned(),
                priority: 0,
                weight: 1,
            });
            let all: Vec<Candidate> = all.filter(|candidate| !candidate.url.is_empty()).collect();
            for candidate in &all {
                target(&candidate.url)?;
            }
            return Ok(all);
        };
        let found = Domain {
            name: domain.clone(),
            service: self.discovery_srv_name.clone(),
            server: self.discovery_dns_server,
        };
        let mut found = found.find(Role::Client).await?;
        if !self.insecure_discovery {
            found.retain(|candidate| candidate.secure);
        }
        if found.is_empty() {
            let domain = domain.clone();
            return Err(UpstreamError::Insecure { domain });
        }
        let all = found.into_iter().map(|candidate| Candidate {
            url: candidate.url(),
            priority: candidate.priority,
            weight: candidate.weight,
        });
        Ok(all.collect())
    }
}

pub(crate) fn target(url: &str) -> Result<Target, UpstreamError> {
    Target::parse(url).map_err(|source| UpstreamError::Url {
        url: url.to_owned(),
        source,
    })
}

impl UpstreamTls {
    /// Builds the rustls client configuration.
    pub(crate) fn client(&self) -> Result<Option<Arc<ClientConfig>>, UpstreamError> {
        let settings = Settings {
            client_certificate: self.certificate.clone(),
            authorities: self.authorities.clone(),
            trust_all: self.skip_verify,
            outbound: true,
            ..Settings::default()
        };
        Ok(Material::load(&settings)?.client)
    }

    /// Whether endpoints without a scheme use TLS.
    fn is_configured(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some()
    }

    /// Whether connections to `target` use TLS.
    pub(crate) fn uses_tls(&self, target: &Target) -> bool {
        target.secure.unwrap_or_else(|| self.is_configured())
    }

    /// Opens the transport stream for an HTTP/2 connection.
    pub(crate) async fn open(
        &self,
        target: &Target,
        config: Option<Arc<ClientConfig>>,
    ) -> std::io::Result<Stream> {
        let config = config.filter(|_| self.uses_tls(target));
        dial::open_timeout(&target.destination, config, DIAL_TIMEOUT).await
    }

    /// Opens a gRPC channel for the proxy's own requests.
    pub(crate) async fn channel(&self, url: &str) -> Result<Channel, UpstreamError> {
        let target = target(url)?;
        let config = match self.uses_tls(&target) {
            true => self.client()?.map(|config| for_http2(&config)),
            false => None,
        };
        let failed = |source| UpstreamError::Connect {
            url: url.to_owned(),
            source,
        };
        // Our connector handles TLS, so tonic always sees plain HTTP.
        let endpoint =
            Endpoint::from_shared(format!("http://{}", target.authority)).map_err(failed)?;
        let connecting = dial::channel(&endpoint, target.destination, config, DIAL_TIMEOUT);
        connecting.await.map_err(failed)
    }
}

/// Opens a raw socket for the gateway, which passes any TLS through untouched.
pub(crate) async fn open_raw(url: &str) -> std::io::Result<Socket> {
    let target = Target::parse(url)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidInput, error))?;
    let opened = dial::plain(&target.destination, None);
    // Safe to cancel: the pending connection is dropped.
    let opened = tokio::time::timeout(DIAL_TIMEOUT, opened).await;
    opened.map_err(|_| std::io::Error::from(std::io::ErrorKind::TimedOut))?
}
