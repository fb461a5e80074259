//! SkyDNS records as the CoreDNS etcd plugin reads them: the domain's labels backwards in the key, a
//! JSON object as value. One malformed value fails every query above it, so nothing is written that
//! was not checked.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    Kind, Layout, LayoutEntry, LayoutError, ParsedInstance, check_address, check_segment,
    service_label,
};
use crate::instance::is_label;
use crate::record::Record;

/// The default `path` of CoreDNS' etcd plugin.
const PATH_DEFAULT: &str = "skydns";
/// 5 s: CoreDNS caches an answer at least that long, and a longer TTL keeps stopped instances visible. Always written,
/// because CoreDNS up to 1.12.3 otherwise derives the TTL from the lease id.
const TTL_SECONDS: u32 = 5;
/// CoreDNS treats 0 as unset and substitutes 10, so 1 is the lowest usable priority.
const PRIORITY_MIN: u32 = 1;
/// Longest host name (RFC 1035 2.3.4), without the dot at its end.
const NAME_BYTES_MAX: usize = 253;

#[derive(Serialize, Deserialize)]
struct Value {
    host: IpAddr,
    port: u16,
    priority: u32,
    weight: u32,
    ttl: u32,
}

/// The layout for `<domain>`, or `<path>/<domain>` where `CoreDNS` was given another path.
pub(super) fn layout(given: &str) -> Result<Layout, LayoutError> {
    let given = given.trim_end_matches('/');
    let (path, domain) = given.rsplit_once('/').unwrap_or((PATH_DEFAULT, given));
    let domain = domain.trim_end_matches('.').to_ascii_lowercase();
    if domain.is_empty() || !domain.split('.').all(is_label) {
        return Err(LayoutError::Segment {
            kind: "domain of layout skydns",
            text: domain.chars().take(80).collect(),
            reason: "is not a DNS name (example: skydns=cluster.local)",
        });
    }
    let reversed: Vec<&str> = domain.rsplit('.').collect();
    let prefix = format!("{}/{}", path.trim_matches('/'), reversed.join("/"));
    Ok(Layout::new(Kind::SkyDns, &prefix))
}

/// One entry per address. With several addresses, all become children of the instance's key, because CoreDNS ignores a
/// key that has children.
pub(super) fn entries(prefix: &str, record: &Record) -> Result<Vec<LayoutEntry>, LayoutError> {
    // Keep a custom id that is a valid label. The default id contains colons, so it never is.
    let instance = if is_label(&record.id) {
        &record.id
    } else {
        &record.instance
    };
    check_segment("instance", instance, false)?;
    if !is_label(instance) {
        return Err(LayoutError::Segment {
            kind: "instance",
            text: instance.chars().take(80).collect(),
            reason: "is not a DNS label",
        });
    }
    let service: Result<Vec<String>, _> = record.name.split('/').map(service_label).collect();
    let key = format!("{prefix}/{}/{instance}", service?.join("/"));
    if key.len() > NAME_BYTES_MAX {
        return Err(LayoutError::Segment {
            kind: "host name",
            text: key.chars().take(80).collect(),
            reason: "is longer than 253 bytes",
        });
    }
    let mut hosts: Vec<IpAddr> = Vec::with_capacity(record.addresses.len());
    for host in record.addresses.iter().map(|address| address.address) {
        check_address(host)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    let several = hosts.len() > 1;
    // An SRV answer has one record per address, so the addresses split the instance's weight.
    let parts = u32::try_from(hosts.len()).unwrap_or(u32::MAX).max(1);
    let weight = (record.weight.min(u16::MAX.into()) / parts).max(1);
    Ok(hosts
        .into_iter()
        .enumerate()
        .map(|(index, host)| {
            let value = Value {
                host,
                port: record.port,
                priority: record.priority.clamp(PRIORITY_MIN, u16::MAX.into()),
                weight,
                ttl: TTL_SECONDS,
            };
            LayoutEntry {
                key: if several {
                    format!("{key}/{}", index + 1)
                } else {
                    key.clone()
                },
                // Serialising numbers and an address cannot fail.
                value: serde_json::to_string(&value).unwrap_or_default(),
            }
        })
        .collect())
}

pub(super) fn read(path: &str, value: &[u8]) -> Option<ParsedInstance> {
    let mut labels: Vec<&str> = path.split('/').collect();
    // Drop the address index of an instance with several addresses.
    if labels.len() > 2
        && labels
            .last()
            .is_some_and(|last| last.parse::<u16>().is_ok())
    {
        labels.pop();
    }
    let id = labels.pop()?;
    let name = labels.join("/");
    let value: Value = serde_json::from_slice(value).ok()?;
    Some(ParsedInstance {
        name,
        id: id.to_owned(),
        address: value.host,
        port: value.port,
        record: None,
    })
}
