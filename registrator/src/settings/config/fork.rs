//! The `ETCD_*` variables of fayrus' fork of registrator. They apply only with a registry URI such as `etcd://host`,
//! because etcd itself uses variables with these names.

use std::path::PathBuf;

use store_client::endpoint::Endpoint;

use super::{Args, ConfigError, uri};

/// Paths of the CA certificates, the client certificate and its key.
pub(super) struct Certificates {
    pub(super) authorities: Option<PathBuf>,
    pub(super) own: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
}

impl Certificates {
    pub(super) fn of(args: &Args) -> Self {
        let file = |given: &Option<String>| {
            let given = given.as_deref().filter(|path| !path.is_empty());
            given.map(PathBuf::from)
        };
        Self {
            authorities: file(&args.etcd_cacert),
            own: file(&args.etcd_cert),
            key: file(&args.etcd_key),
        }
    }
}

/// Adds `ETCD_ENDPOINTS` to the URI's endpoints, and switches to TLS if the variables name certificates.
pub(super) fn members(registry: &[Endpoint], args: &Args) -> Result<Vec<Endpoint>, ConfigError> {
    let certificates = Certificates::of(args);
    let is_secure = certificates.authorities.is_some() || certificates.own.is_some();
    let more = args.etcd_endpoints.as_deref().unwrap_or_default();
    let more = more
        .split(',')
        .map(str::trim)
        .filter(|host| !host.is_empty());
    let mut members = registry.to_vec();
    for host in more {
        members.extend(match host.contains("://") {
            true => vec![Endpoint::parse(host)?],
            false => uri::endpoints(host, "http://")?,
        });
    }
    if !is_secure {
        return Ok(members);
    }
    let secure = |member: Endpoint| {
        let text = member.to_string();
        Endpoint::parse(&text.replacen("http://", "https://", 1))
    };
    Ok(members.into_iter().map(secure).collect::<Result<_, _>>()?)
}
