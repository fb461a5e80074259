//! Discovers the initial members through DNS SRV records or another cluster. The result replaces `--initial-cluster`. A
//! member that already has data skips discovery.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use store_discovery::registry::{Registration, Registry, RegistryError};
use store_discovery::service::{Service, ServiceError};
use store_discovery::srv::{Domain, Role, SrvEndpoint, SrvError};
use store_wal::{RealDisk, Wal};
use thiserror::Error;
use tokio::net::lookup_host;
use transport::tls::{CertificateFiles, Material, Settings, TlsError, for_http2};

use crate::config::address::{self, Address};
use crate::config::args::Args;
use crate::config::discovery::DiscoveryArgs;
use crate::config::error::ConfigError;
use crate::process::identity;

#[derive(Debug, Error)]
pub(crate) enum DiscoveryError {
    /// More than one source of the member list was given.
    #[error("--{first} and --{second} cannot be used together: both define the initial members")]
    Both {
        first: &'static str,
        second: &'static str,
    },
    /// Only one flag of a required pair was given.
    #[error("--{given} needs --{missing}")]
    Incomplete {
        given: &'static str,
        missing: &'static str,
    },
    /// An advertised peer URL is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("discover members from the SRV records of {domain}")]
    Srv {
        domain: String,
        #[source]
        source: Box<SrvError>,
    },
    /// No SRV record matches this member.
    #[error(
        "find this member: the SRV records of {domain} list no member at {urls}: found {found}"
    )]
    NotListed {
        domain: String,
        /// This member's advertised peer URLs.
        urls: String,
        /// The URLs in the records.
        found: String,
    },
    #[error("set up TLS for discovery")]
    Tls(#[from] TlsError),
    #[error("discover members through --discovery-endpoints")]
    Registry(#[from] RegistryError),
    #[error("discover members through --discovery")]
    Service(#[from] ServiceError),
}

impl DiscoveryError {
    #[must_use]
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Both { .. } => Some("use only one of these flags".to_owned()),
            Self::Incomplete { missing, .. } => Some(format!("add --{missing}, or omit both flags")),
            Self::Config(error) => error.hint(),
            Self::Srv { source, .. } => Some(source.hint().to_owned()),
            Self::NotListed { .. } => Some(
                "--initial-advertise-peer-urls must resolve to the host and port of one of the records"
                    .to_owned(),
            ),
            Self::Tls(error) => Some(error.hint()),
            Self::Registry(error) => Some(error.hint()),
            Self::Service(error) => Some(error.hint()),
        }
    }
}

/// Whether the flags request discovery. Fails if they conflict.
pub(crate) fn is_requested(args: &Args) -> Result<bool, DiscoveryError> {
    let flags = &args.discovery;
    let halves = [
        ("discovery-token", flags.discovery_token.is_empty()),
        ("discovery-endpoints", flags.discovery_endpoints.is_empty()),
    ];
    for (at, other) in [(0, 1), (1, 0)] {
        if !halves[at].1 && halves[other].1 {
            return Err(DiscoveryError::Incomplete {
                given: halves[at].0,
                missing: halves[other].0,
            });
        }
    }
    let methods = [
        ("initial-cluster", args.initial_cluster.is_some()),
        ("discovery-srv", !flags.discovery_srv.is_empty()),
        ("discovery", !flags.discovery.is_empty()),
        ("discovery-endpoints", !flags.discovery_endpoints.is_empty()),
    ];
    let mut given = methods
        .iter()
        .filter(|(_, given)| *given)
        .map(|(flag, _)| *flag);
    match (given.next(), given.next()) {
        (Some(first), Some(second)) => Err(DiscoveryError::Both { first, second }),
        (Some(method), None) => Ok(method != "initial-cluster"),
        _ => Ok(false),
    }
}

/// Whether the data folder is initialized. An unreadable folder counts as initialized, so that startup reports the
/// error.
pub(crate) fn has_data(folder: &Path) -> bool {
    !matches!(Wal::identity(&RealDisk, folder), Ok(None))
}

/// Runs discovery and returns the flags with `--initial-cluster` filled in.
pub(crate) async fn discover(mut args: Args) -> Result<Args, DiscoveryError> {
    let cluster = if !args.discovery.discovery.is_empty() {
        let cluster = from_v2_service(&args).await?;
        // As in etcd, the discovery URL becomes the token from which ids are derived.
        args.initial_cluster_token = args.discovery.discovery.clone();
        cluster
    } else if args.discovery.discovery_srv.is_empty() {
        let cluster = from_cluster(&args).await?;
        args.initial_cluster_token = args.discovery.discovery_token.clone();
        cluster
    } else {
        let (cluster, own) = from_srv_records(&args).await?;
        args.initial_advertise_peer_urls = own;
        cluster
    };
    tracing::info!(initial_cluster = cluster, "found the members");
    args.initial_cluster = Some(cluster);
    Ok(args)
}

fn own_urls(args: &Args) -> Result<Vec<Address>, DiscoveryError> {
    let urls = &args.initial_advertise_peer_urls;
    Ok(address::list("initial-advertise-peer-urls", urls)?)
}

/// Returns the member list and this member's URLs in it. As in etcd, a record that resolves to an advertised URL is
/// this member, and the others get numbers as names. All URLs come from the records, so that every member derives the
/// same ids.
async fn from_srv_records(args: &Args) -> Result<(String, String), DiscoveryError> {
    let flags = &args.discovery;
    let domain = flags.discovery_srv.clone();
    let service = &flags.discovery_srv_name;
    let query = Domain {
        name: domain.clone(),
        service: (!service.is_empty()).then(|| service.clone()),
        server: flags.discovery_dns_server,
    };
    let found = query.find(Role::Server).await;
    let found = found.map_err(|source| DiscoveryError::Srv {
        domain: domain.clone(),
        source: Box::new(source),
    })?;
    let own = own_urls(args)?;
    let mut addresses = BTreeMap::new();
    for url in &own {
        addresses.insert(url.to_string(), resolve(&url.host).await);
    }
    let mut entries = Vec::new();
    let mut listed = Vec::new();
    for (number, endpoint) in found.iter().enumerate() {
        let mut is_own = false;
        for url in &own {
            let fits = url.scheme.is_secure() == endpoint.secure && url.port == endpoint.port;
            is_own |= fits && same_host(url, endpoint, addresses.get(&url.to_string())).await;
        }
        let url = endpoint.url();
        if is_own {
            entries.push(format!("{}={url}", args.name));
            listed.push(url);
        } else {
            entries.push(format!("{number}={url}"));
        }
    }
    if !listed.is_empty() {
        return Ok((entries.join(","), listed.join(",")));
    }
    Err(DiscoveryError::NotListed {
        domain,
        urls: args.initial_advertise_peer_urls.clone(),
        found: found
            .iter()
            .map(SrvEndpoint::url)
            .collect::<Vec<_>>()
            .join(", "),
    })
}

async fn same_host(url: &Address, endpoint: &SrvEndpoint, addresses: Option<&Vec<IpAddr>>) -> bool {
    if url.host.eq_ignore_ascii_case(&endpoint.host) {
        return true;
    }
    let endpoint_addresses = resolve(&endpoint.host).await;
    addresses.is_some_and(|addresses| {
        addresses
            .iter()
            .any(|address| endpoint_addresses.contains(address))
    })
}

/// Resolves a host. Returns no addresses if the lookup fails.
async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = lookup_host((host, 0)).await;
    let found = found.map(|all| all.map(|address| address.ip().to_canonical()).collect());
    found.unwrap_or_default()
}

/// TLS settings for the discovery service.
fn settings(flags: &DiscoveryArgs) -> Settings {
    let file = |path: &String| (!path.is_empty()).then(|| PathBuf::from(path));
    let own = file(&flags.discovery_cert).zip(file(&flags.discovery_key));
    Settings {
        client_certificate: own.map(|(certificate, key)| CertificateFiles { certificate, key }),
        authorities: file(&flags.discovery_cacert),
        trust_all: flags.discovery_insecure_skip_tls_verify,
        outbound: true,
        ..Settings::default()
    }
}

/// This member's registration. Its id is derived from `token`.
fn registration(args: &Args, token: &str) -> Result<Registration, DiscoveryError> {
    let urls: Vec<String> = own_urls(args)?.iter().map(Address::to_string).collect();
    let entry: Vec<String> = urls
        .iter()
        .map(|url| format!("{}={url}", args.name))
        .collect();
    Ok(Registration {
        id: identity::member_id(&urls, token),
        entry: entry.join(","),
    })
}

async fn from_v2_service(args: &Args) -> Result<String, DiscoveryError> {
    let flags = &args.discovery;
    let tls = match flags.discovery.starts_with("https:") {
        true => Material::load(&settings(flags))?.client,
        false => None,
    };
    let service = Service::new(&flags.discovery, tls)?;
    let registration = registration(args, &flags.discovery)?;
    let joined = service.join(&registration, |reason| {
        tracing::warn!("discovery: {reason}");
    });
    Ok(joined.await?)
}

async fn from_cluster(args: &Args) -> Result<String, DiscoveryError> {
    let flags = &args.discovery;
    let endpoints: Vec<String> = flags
        .discovery_endpoints
        .split(',')
        .map(|url| url.trim().to_owned())
        .collect();
    let insecure = flags.discovery_insecure_transport && flags.discovery_cacert.is_empty();
    let clear = |url: &String| url.starts_with("http:") || (insecure && !url.contains("://"));
    let tls = match endpoints.iter().all(clear) {
        true => None,
        false => Material::load(&settings(flags))?
            .client
            .map(|config| for_http2(&config)),
    };
    let registration = registration(args, &flags.discovery_token)?;
    let user = match flags.discovery_user.split_once(':') {
        _ if flags.discovery_user.is_empty() => None,
        Some((name, password)) if flags.discovery_password.is_empty() => {
            Some((name.to_owned(), password.to_owned()))
        }
        _ => Some((
            flags.discovery_user.clone(),
            flags.discovery_password.clone(),
        )),
    };
    let registry = Registry {
        token: flags.discovery_token.clone(),
        endpoints,
        tls,
        insecure,
        dial_timeout: flags.discovery_dial_timeout,
        request_timeout: flags.discovery_request_timeout,
        keep_alive: (
            flags.discovery_keepalive_time,
            flags.discovery_keepalive_timeout,
        ),
        user,
    };
    let joined = registry.join(&registration, |reason| {
        tracing::warn!("discovery: {reason}");
    });
    Ok(joined.await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_bootstrap_method_may_be_configured() {
        let ask = |change: fn(&mut Args)| {
            let mut args = Args::defaults();
            change(&mut args);
            is_requested(&args).map_err(|error| error.to_string())
        };
        assert_eq!(ask(|_| {}), Ok(false));
        assert_eq!(
            ask(|args| args.initial_cluster = Some(String::new())),
            Ok(false)
        );
        assert_eq!(
            ask(|args| args.discovery.discovery_srv = "d".into()),
            Ok(true)
        );
        let half = ask(|args| args.discovery.discovery_token = "t".into());
        assert_eq!(
            half.unwrap_err(),
            "--discovery-token needs --discovery-endpoints"
        );
        let both = ask(|args| {
            args.initial_cluster = Some("a=b".into());
            args.discovery.discovery_srv = "d".into();
        });
        assert!(
            both.unwrap_err()
                .contains("--initial-cluster and --discovery-srv")
        );
    }
}
