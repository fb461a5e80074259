//! Nodes and responses of the v2 API.
//! They are serialized like etcd 2's JSON, including Go's escaping.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::Value;
use store_machine::reply::KeyValue;
use store_machine::revision::LeaseId;

use crate::action::Action;
use crate::expiration::Expiration;
use crate::path::Path;

/// The remaining seconds of the v3 leases that were queried for a response.
pub type LeaseTtls = BTreeMap<LeaseId, i64>;

/// A file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's path; empty for `/`, as in etcd.
    pub key: String,
    /// A file's value. A directory has one only if a v3 client stored a value at the same key.
    pub value: Option<Bytes>,
    pub dir: bool,
    /// The expiration timestamp and the remaining seconds.
    pub end: Option<(String, i64)>,
    /// A directory's children, if requested.
    pub nodes: Vec<Self>,
    /// Revision of the last change; 0 for `/`.
    pub modified: i64,
    /// Revision at which the node was created.
    pub created: i64,
}

impl Node {
    /// Builds a node with the revisions of `pair`. A lease in `inherited` belongs to an ancestor directory and is not
    /// shown as this node's TTL.
    pub(crate) fn from_pair(
        path: &Path,
        pair: &KeyValue,
        dir: bool,
        clock: &Clock<'_>,
        inherited: &[LeaseId],
    ) -> Self {
        // A directory without a marker takes its revisions from a descendant, but not its TTL.
        let borrowed = dir && pair.key != path.marker();
        let own = !borrowed && pair.lease != LeaseId::NONE && !inherited.contains(&pair.lease);
        Self {
            key: if path.is_root() {
                String::new()
            } else {
                path.as_str().to_owned()
            },
            value: (!dir).then(|| pair.value.clone()),
            dir,
            end: own.then(|| clock.end(pair.lease)).flatten(),
            nodes: Vec::new(),
            modified: pair.mod_revision.0,
            created: pair.create_revision.0,
        }
    }

    /// `/` itself.
    pub(crate) const fn root() -> Self {
        Self {
            key: String::new(),
            value: None,
            dir: true,
            end: None,
            nodes: Vec::new(),
            modified: 0,
            created: 0,
        }
    }

    fn write(&self, out: &mut String) {
        let mut fields = Fields::begin(out);
        if !self.key.is_empty() {
            fields.put("key", &self.key.as_str().into());
        }
        if let Some(value) = &self.value {
            fields.put("value", &String::from_utf8_lossy(value).into());
            // `value` is lossy for invalid UTF-8, so add the exact bytes.
            if std::str::from_utf8(value).is_err() {
                fields.put("valueBase64", &STANDARD.encode(value).into());
            }
        }
        if self.dir {
            fields.put("dir", &true.into());
        }
        if let Some((timestamp, seconds)) = &self.end {
            fields.put("expiration", &timestamp.as_str().into());
            if *seconds != 0 {
                fields.put("ttl", &(*seconds).into());
            }
        }
        if !self.nodes.is_empty() {
            fields.name("nodes");
            for (at, node) in self.nodes.iter().enumerate() {
                fields.out.push(if at == 0 { '[' } else { ',' });
                node.write(fields.out);
            }
            fields.out.push(']');
        }
        for (name, index) in [
            ("modifiedIndex", self.modified),
            ("createdIndex", self.created),
        ] {
            if index != 0 {
                fields.put(name, &index.into());
            }
        }
        fields.end();
    }

    /// Estimates the length of the node's JSON.
    fn bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, Bytes::len);
        let nodes: usize = self.nodes.iter().map(Self::bytes).sum();
        self.key.len() + value + nodes + FIELDS_BYTES
    }
}

/// Estimated JSON overhead per node: field names, quotes, two revisions and a timestamp.
const FIELDS_BYTES: usize = 192;

/// Writes a JSON object field by field, so that a large listing is not duplicated in memory as a JSON tree.
struct Fields<'o> {
    out: &'o mut String,
    needs_comma: bool,
}

impl<'o> Fields<'o> {
    fn begin(out: &'o mut String) -> Self {
        out.push('{');
        Self {
            out,
            needs_comma: false,
        }
    }

    fn name(&mut self, name: &str) {
        if std::mem::replace(&mut self.needs_comma, true) {
            self.out.push(',');
        }
        self.out.push('"');
        self.out.push_str(name);
        self.out.push_str("\":");
    }

    fn put(&mut self, name: &str, value: &Value) {
        self.name(name);
        escape(&value.to_string(), self.out);
    }

    fn node(&mut self, name: &str, node: Option<&Node>) {
        if let Some(node) = node {
            self.name(name);
            node.write(self.out);
        }
    }

    fn end(self) {
        self.out.push('}');
    }
}

/// The inputs for computing TTLs: the current time and the remaining time of v3 leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock<'a> {
    /// Milliseconds since 1970.
    pub(crate) now_ms: i64,
    pub(crate) lease_ttls: &'a LeaseTtls,
}

impl Clock<'_> {
    fn end(&self, lease: LeaseId) -> Option<(String, i64)> {
        let expiration = match Expiration::from_lease(lease) {
            Some(expiration) => expiration,
            None => {
                let left = u64::try_from(*self.lease_ttls.get(&lease)?).unwrap_or(0);
                Expiration::after(self.now_ms, left, false)
            }
        };
        Some((expiration.timestamp(), expiration.seconds_left(self.now_ms)))
    }
}

/// A successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysResponse {
    pub action: Action,
    /// The node after the request.
    pub node: Option<Node>,
    /// The node before the request.
    pub prev: Option<Node>,
    /// The request created a new node.
    pub created: bool,
    /// The store's index.
    pub index: i64,
}

impl KeysResponse {
    /// Returns the response body as one line.
    #[must_use]
    pub fn json(&self) -> String {
        let nodes = [&self.node, &self.prev].into_iter().flatten();
        let bytes: usize = nodes.map(Node::bytes).sum();
        let mut out = String::with_capacity(bytes + FIELDS_BYTES);
        let mut fields = Fields::begin(&mut out);
        fields.put("action", &self.action.name().into());
        fields.node("node", self.node.as_ref());
        fields.node("prevNode", self.prev.as_ref());
        fields.end();
        out.push('\n');
        out
    }
}

/// JSON as Go writes it, with a newline.
pub(crate) fn line(value: &Value) -> String {
    let mut out = String::new();
    escape(&value.to_string(), &mut out);
    out.push('\n');
    out
}

/// Appends `json` with HTML-significant characters escaped, as Go's encoder does.
fn escape(json: &str, out: &mut String) {
    for run in json.split_inclusive(['<', '>', '&', '\u{2028}', '\u{2029}']) {
        let mut rest = run.chars();
        let escaped = match rest.next_back() {
            Some('<') => "\\u003c",
            Some('>') => "\\u003e",
            Some('&') => "\\u0026",
            Some('\u{2028}') => "\\u2028",
            Some('\u{2029}') => "\\u2029",
            _ => {
                out.push_str(run);
                continue;
            }
        };
        out.push_str(rest.as_str());
        out.push_str(escaped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_written_as_etcd_2_writes_it() {
        let file = |key: &str, value: &'static [u8]| Node {
            key: key.to_owned(),
            value: Some(Bytes::from_static(value)),
            dir: false,
            modified: 7,
            created: 5,
            ..Node::root()
        };
        let node = Node {
            key: "/d".to_owned(),
            end: Some(("2026-01-01T00:00:00Z".to_owned(), 9)),
            nodes: vec![
                file("/d/a", b"<b> & \"c\"\n"),
                file("/d/b", "x\u{2028}y\u{2029}>".as_bytes()),
                file("/d/c", b"\xff1"),
                Node {
                    key: "/d/e".to_owned(),
                    ..Node::root()
                },
            ],
            created: 3,
            ..Node::root()
        };
        let answer = KeysResponse {
            action: Action::Get,
            node: Some(node),
            prev: Some(file("/p", b"")),
            created: false,
            index: 7,
        };
        let wanted = [
            r#"{"action":"get","node":{"key":"/d","dir":true,"expiration":"2026-01-01T00:00:00Z","ttl":9,"nodes":["#,
            r#"{"key":"/d/a","value":"\u003cb\u003e \u0026 \"c\"\n","modifiedIndex":7,"createdIndex":5},"#,
            r#"{"key":"/d/b","value":"x\u2028y\u2029\u003e","modifiedIndex":7,"createdIndex":5},"#,
            "{\"key\":\"/d/c\",\"value\":\"\u{fffd}1\",\"valueBase64\":\"/zE=\",\"modifiedIndex\":7,\"createdIndex\":5},",
            r#"{"key":"/d/e","dir":true}],"createdIndex":3},"#,
            r#""prevNode":{"key":"/p","value":"","modifiedIndex":7,"createdIndex":5}}"#,
            "\n",
        ];
        assert_eq!(answer.json(), wanted.concat());
    }
}
