//! The `ETCD_*` variables of fayrus' fork of registrator. They apply only with a registry URI such as `etcd://host`,
//! because etcd itself uses variables with these names.

use std::path::PathBuf;

use store_client::endpoint::Endpoint;

use super::{Args, ConfigError, uri};

/// Paths of the CA certificates, the client certificate and its key.
pub(super) struct Certificates {
    pub(super) ca_file: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
}

impl Certificates {
    pub(super) fn from_args(args: &Args) -> Self {
        let file = |given: &Option<String>| {
            let given = given.as_deref().filter(|path| !path.is_empty());
            given.map(PathBuf::from)
        };
        Self {
            ca_file: file(&args.etcd_cacert),
            cert: file(&args.etcd_cert),
            key: file(&args.etcd_key),
        }
    }
}

/// Adds `ETCD_ENDPOINTS` to the URI's endpoints, and switches to TLS if the variables name certificates.
pub(super) fn members(registry: &[Endpoint], args: &Args) -> Result<Vec<Endpoint>, ConfigError> {
    let certificates = Certificates::from_args(args);
    let is_secure = certificates.ca_file.is_some() || certificates.cert.is_some();
    let extra = args.etcd_endpoints.as_deref().unwrap_or_default();
    let extra = extra
        .split(',')
        .map(str::trim)
        .filter(|host| !host.is_empty());
    let mut members = registry.to_vec();
    for host in extra {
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
