//! Endpoints for the resolver in etcd's Go client (`naming/endpoints`). A program dials `etcd:///<prefix>/<service>`.
//! The resolver strips the leading slash, so keys do not start with one.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{LayoutEntry, LayoutError, ParsedInstance, check_address, check_segment};
use crate::record::{Proto, Record};

/// A separate prefix, because the resolver reads every key under its target.
pub(super) const PREFIX_DEFAULT: &str = "grpc";

/// `Op` 0 is "add"; a deletion is the deletion of the key. Field names and order are the client's.
#[derive(Serialize, Deserialize)]
struct Value {
    #[serde(rename = "Op")]
    op: u8,
    #[serde(rename = "Addr")]
    address: String,
    #[serde(rename = "Metadata")]
    metadata: Json,
}

/// Returns one entry for a TCP port and no entry for other protocols.
pub(super) fn entries(prefix: &str, record: &Record) -> Result<Vec<LayoutEntry>, LayoutError> {
    if record.proto != Proto::Tcp {
        return Ok(Vec::new());
    }
    check_segment("instance", &record.instance, false)?;
    check_address(record.address)?;
    let value = Value {
        op: 0,
        address: SocketAddr::new(record.address, record.port).to_string(),
        metadata: Json::Null,
    };
    Ok(vec![LayoutEntry {
        key: format!("{prefix}/{}/{}", record.name, record.instance),
        // Serialising a number and a string cannot fail.
        value: serde_json::to_string(&value).unwrap_or_default(),
    }])
}

pub(super) fn read(path: &str, value: &[u8]) -> Option<ParsedInstance> {
    let (name, id) = path.split_once('/')?;
    let value: Value = serde_json::from_slice(value).ok()?;
    let at: SocketAddr = value.address.parse().ok().filter(|_| value.op == 0)?;
    Some(ParsedInstance {
        name: name.to_owned(),
        id: id.to_owned(),
        address: at.ip(),
        port: at.port(),
        record: None,
    })
}
