//! Servers for Traefik's etcd provider. Traefik reloads all keys on each change and rejects the whole configuration if
//! it cannot decode one. This layout therefore uses only unambiguous names and keys that every version of the provider
//! knows.

mod middlewares;
mod router;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{Kind, Layout, LayoutEntry, LayoutError, ParsedInstance, check_address, service_label};
use crate::hash::fnv_1a;
use crate::record::{Proto, Record};
use crate::route::lock;
pub use router::TraefikRouter;

/// Traefik's default root key.
pub(super) const PREFIX_DEFAULT: &str = "traefik";
/// `SERVICE_TRAEFIK`: the port's protocol. TCP ports default to HTTP.
const ATTRIBUTE: &str = "traefik";
/// 53 bits are exact even as a float. Among 1,000 servers of one service, the chance of a collision is 1 in 18 billion.
const INDEX_BITS: u32 = 53;

/// The routers of each route, by [`lock::name`].
pub type TraefikRouters = BTreeMap<String, BTreeSet<TraefikRouter>>;

impl Layout {
    /// An entry that must always exist, without a lease. Traefik ignores it, but cannot watch a prefix without keys: it
    /// would retry with growing pauses.
    #[must_use]
    pub fn permanent_entry(&self) -> Option<LayoutEntry> {
        (self.kind == Kind::Traefik).then(|| LayoutEntry {
            key: format!("{}/muster", self.prefix),
            value: "keeps this prefix from being empty".to_owned(),
        })
    }
}

/// The server and the routers of each route. Empty for SCTP and for `SERVICE_TRAEFIK=none`.
pub(super) fn entries(
    prefix: &str,
    record: &Record,
    routers: &TraefikRouters,
) -> Result<Vec<LayoutEntry>, LayoutError> {
    let protocol = record.meta.get(ATTRIBUTE).map(String::as_str);
    let (tree, scheme) = match (record.proto, protocol) {
        (Proto::Sctp, _) | (_, Some("none")) => return Ok(Vec::new()),
        (Proto::Udp, None | Some("udp")) => ("udp", None),
        (Proto::Tcp, Some("tcp")) => ("tcp", None),
        (Proto::Tcp, None | Some("http")) => ("http", Some("http")),
        (Proto::Tcp, Some("https")) => ("http", Some("https")),
        (Proto::Tcp, Some("h2c")) => ("http", Some("h2c")),
        (_, Some(other)) => {
            return Err(LayoutError::Segment {
                kind: "SERVICE_TRAEFIK",
                text: other.chars().take(80).collect(),
                reason: "is not valid for this port; use http, https, h2c, tcp, udp or none",
            });
        }
    };
    let name = service_label(&record.name)?;
    // Traefik reads a number in a key as a list index.
    if name.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(LayoutError::Segment {
            kind: "service name",
            text: name,
            reason: "is a number, which Traefik would read as a list index",
        });
    }
    check_address(record.address)?;
    let at = SocketAddr::new(record.address, record.port);
    let (field, value) = match scheme {
        Some(scheme) => ("url", format!("{scheme}://{at}")),
        None => ("address", at.to_string()),
    };
    let index = index(record);
    let mut entries = vec![LayoutEntry {
        key: format!("{prefix}/{tree}/services/{name}/loadbalancer/servers/{index}/{field}"),
        value,
    }];
    if let Some(scheme) = scheme {
        for route in record.routes.iter().filter(|route| {
            route
                .rejection_reason(&record.name, &record.routes)
                .is_none()
        }) {
            let routers = routers.get(&lock::name(route));
            let keys = router::keys(route, routers, &name, (index, scheme, at)).into_iter();
            entries.extend(keys.map(|(key, value)| LayoutEntry {
                key: format!("{prefix}/http/{key}"),
                value,
            }));
        }
    }
    Ok(entries)
}

/// Reports the users whose hashes are not written.
pub(super) fn omissions(record: &Record) -> Vec<String> {
    let notes = record.routes.iter().filter_map(|route| {
        let reason = route
            .options
            .access
            .password()?
            .locked_out(&middlewares::HASH_KINDS)?;
        Some(format!("route {route}: Traefik {reason}"))
    });
    notes.collect()
}

/// The server's index in Traefik's list. It is unique per instance, so agents never share a key.
fn index(record: &Record) -> u64 {
    let owner = record
        .container
        .as_ref()
        .map_or(record.instance.as_str(), |container| container.id.as_str());
    let bytes = owner
        .bytes()
        .chain(std::iter::once(0))
        .chain(record.port_name.bytes());
    hash(bytes)
}

/// FNV-1a, cut to [`INDEX_BITS`].
fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    fnv_1a(bytes) >> (u64::BITS - INDEX_BITS)
}

pub(super) fn read(path: &str, value: &[u8]) -> Option<ParsedInstance> {
    let parts: Vec<&str> = path.split('/').collect();
    let [tree, "services", name, "loadbalancer", "servers", id, field] = parts[..] else {
        return None;
    };
    if name.starts_with(router::PREFIX) {
        return None;
    }
    let value = std::str::from_utf8(value).ok()?;
    let at: SocketAddr = match (tree, field) {
        ("http", "url") => value.split_once("://")?.1.parse().ok()?,
        ("tcp" | "udp", "address") => value.parse().ok()?,
        _ => return None,
    };
    Some(ParsedInstance {
        name: name.to_owned(),
        id: id.to_owned(),
        address: at.ip(),
        port: at.port(),
        record: None,
    })
}
