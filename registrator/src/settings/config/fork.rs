//! What fayrus' fork of registrator reads from the environment about the etcd of its registry. It counts only beside a registry
//! such as `etcd://host`, since etcd itself has variables of these names.

use std::path::PathBuf;

use store_client::endpoint::Endpoint;

use super::{Args, ConfigError, uri};

/// Certificates: those that may have signed etcd's, ours, and its key.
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

/// The members of a registry with those of the environment, over TLS where the environment names certificates.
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
