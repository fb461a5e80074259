//! The v2 output formats: `simple` (the value), `extended` (with metadata) and `json` (as Go's client encodes it).
//! They apply only to responses of the keys API.

use serde_json::{Map, Value, json};

use super::client::KeysResponse;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Simple,
    Extended,
    Json,
}

impl Output {
    pub(super) fn parse(name: &str) -> Result<Self, Failure> {
        match name {
            "simple" => Ok(Self::Simple),
            "extended" => Ok(Self::Extended),
            "json" => Ok(Self::Json),
            _ => Err(Failure::error(format!("Unsupported output format: {name}"))),
        }
    }

    /// Prints a key.
    pub(super) fn key(self, reply: &KeysResponse) {
        println!("{}", self.text(reply));
    }

    fn text(self, reply: &KeysResponse) -> String {
        let (action, node, prev) = (
            &reply.value["action"],
            &reply.value["node"],
            &reply.value["prevNode"],
        );
        let deleted = action == "delete";
        let value = |node: &Value| node["value"].as_str().unwrap_or_default().to_owned();
        match self {
            Self::Simple if deleted => format!("PrevNode.Value: {}", value(prev)),
            Self::Simple => value(node),
            Self::Extended => {
                let number = |name: &str| node[name].as_i64().unwrap_or_default();
                let mut lines = vec![
                    format!("Key: {}", node["key"].as_str().unwrap_or_default()),
                    format!("Created-Index: {}", number("createdIndex")),
                    format!("Modified-Index: {}", number("modifiedIndex")),
                ];
                if !prev.is_null() {
                    lines.push(format!("PrevNode.Value: {}", value(prev)));
                }
                lines.push(format!("TTL: {}", number("ttl")));
                lines.push(format!("Index: {}", reply.index));
                if !deleted {
                    lines.extend([String::new(), value(node)]);
                }
                lines.join("\n")
            }
            Self::Json => {
                let prev = if prev.is_null() {
                    Value::Null
                } else {
                    to_go_json(prev)
                };
                let response =
                    json!({ "action": action, "node": to_go_json(node), "prevNode": prev });
                response
                    .to_string()
                    .replace('<', "\\u003c")
                    .replace('>', "\\u003e")
                    .replace('&', "\\u0026")
            }
        }
    }
}

/// Encodes a node like Go's client: empty fields are included, except for `dir`, `expiration` and `ttl`.
fn to_go_json(node: &Value) -> Value {
    let mut map = Map::new();
    map.insert(
        "key".into(),
        node["key"].as_str().unwrap_or_default().into(),
    );
    if node["dir"] == true {
        map.insert("dir".into(), true.into());
    }
    map.insert(
        "value".into(),
        node["value"].as_str().unwrap_or_default().into(),
    );
    let nodes = node["nodes"].as_array();
    let nodes = nodes.map(|nodes| nodes.iter().map(to_go_json).collect::<Value>());
    map.insert("nodes".into(), nodes.unwrap_or_default());
    for name in ["createdIndex", "modifiedIndex"] {
        map.insert(name.into(), node[name].as_i64().unwrap_or_default().into());
    }
    for name in ["expiration", "ttl"] {
        if let Some(value) = node.get(name) {
            map.insert(name.into(), value.clone());
        }
    }
    Value::Object(map)
}
