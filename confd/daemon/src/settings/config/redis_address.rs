//! Addresses of Redis servers, in the forms of the original and as URLs.

use redis::{ConnectionAddr, IntoConnectionInfo as _};

use super::ConfigError;
use super::access::fault;

/// Parses `host:port`, `host:port/database`, the path of a Unix socket, or a URL.
pub(super) fn server(node: &str) -> Result<redis::ConnectionInfo, ConfigError> {
    let bad = |reason: String| {
        fault(
            "redis",
            format!("{node:?} {reason}"),
            "write it like 127.0.0.1:6379, 127.0.0.1:6379/2, /run/redis.sock or rediss://host:6380/0",
        )
    };
    if node.contains("://") {
        return node
            .into_connection_info()
            .map_err(|error| bad(format!("is not a valid address: {error}")));
    }
    if node.starts_with('/') {
        let address = ConnectionAddr::Unix(node.into());
        return address
            .into_connection_info()
            .map_err(|error| bad(error.to_string()));
    }
    let (address, database) = node.split_once('/').unwrap_or((node, "0"));
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "6379"));
    let port: u16 = port
        .parse()
        .map_err(|_| bad("has an invalid port".to_owned()))?;
    let database: i64 = database
        .parse()
        .map_err(|_| bad("has an invalid database number".to_owned()))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() {
        return Err(bad("has no host".to_owned()));
    }
    let info = (host, port)
        .into_connection_info()
        .map_err(|error| bad(error.to_string()))?;
    let settings = info.redis_settings().clone().set_db(database);
    Ok(info.set_redis_settings(settings))
}
