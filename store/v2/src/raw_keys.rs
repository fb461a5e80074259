//! Exposes v3 keys that are not valid v2 paths (no leading slash; an empty, `.` or `..` component; not UTF-8) read-only
//! under `/_v3`. In their names, every byte except letters, digits, `-`, `.` and `_` is escaped as `=` and two hex
//! digits.

use std::fmt::Write as _;

use bytes::Bytes;
use store_machine::reply::{KeyValue, RangeReply};
use store_machine::request::{KeyRange, RangeEnd, RangeRequest};
use store_machine::revision::Revision;

use crate::action::Action;
use crate::error::{Code, Error};
use crate::node::{Clock, KeysResponse, LeaseTtls, Node};
use crate::path::Path;

/// The virtual directory that lists these keys.
const DIRECTORY: &str = "/_v3";

/// Keys per range request.
const PAGE_KEYS: u64 = 1000;

/// A paginated read under `/_v3`.
#[derive(Debug)]
pub struct RawKeys {
    /// The requested key; `None` lists all of them.
    requested: Option<Bytes>,
    path: Path,
    next: Option<Bytes>,
    revision: i64,
    found: Vec<KeyValue>,
}

impl RawKeys {
    /// Returns `None` unless `path` is `/_v3` or below it.
    #[must_use]
    pub fn from_path(path: &Path) -> Option<Self> {
        let rest = path.as_str().strip_prefix(DIRECTORY)?;
        let requested = match rest {
            "" => None,
            rest => Some(decode_key(rest.strip_prefix('/')?).unwrap_or_default()),
        };
        Some(Self {
            next: Some(
                requested
                    .clone()
                    .unwrap_or_else(|| Bytes::from_static(b"\0")),
            ),
            requested,
            path: path.clone(),
            revision: 0,
            found: Vec::new(),
        })
    }

    /// Whether `path` is `/_v3` or below it, and therefore read-only.
    #[must_use]
    pub fn contains(path: &Path) -> bool {
        Self::from_path(path).is_some()
    }

    /// Returns the request for the next page; `None` when done.
    #[must_use]
    pub fn request(&self) -> Option<RangeRequest> {
        let start = self.next.clone().filter(|start| !start.is_empty())?;
        let end = match self.requested {
            Some(_) => RangeEnd::Single,
            None => RangeEnd::Open,
        };
        Some(RangeRequest {
            limit: PAGE_KEYS,
            revision: Revision(self.revision),
            ..RangeRequest::latest(KeyRange { start, end })
        })
    }

    /// Adds a page that was read at `revision`.
    pub fn add_page(&mut self, page: RangeReply, revision: i64) {
        if self.revision == 0 {
            self.revision = revision;
        }
        let last = page.kvs.last().map(|pair| pair.key.clone());
        let last = last.filter(|_| page.more);
        self.next = last.map(|last| [&last[..], b"\0"].concat().into());
        let raw = page
            .kvs
            .into_iter()
            .filter(|pair| Path::from_key(&pair.key).is_none());
        self.found.extend(raw);
    }

    /// Builds the response. Fails if the requested key does not exist.
    pub fn finish(self, lease_ttls: &LeaseTtls, now_ms: i64) -> Result<KeysResponse, Error> {
        let clock = Clock { now_ms, lease_ttls };
        let directory = Path::parse(DIRECTORY);
        let nodes = self.found.iter().map(|pair| {
            let path = directory.child(&encode_key(&pair.key));
            Node::from_pair(&path, pair, false, &clock, &[])
        });
        let mut nodes: Vec<_> = nodes.collect();
        let node = if self.requested.is_none() {
            Node {
                key: DIRECTORY.to_owned(),
                nodes,
                ..Node::root()
            }
        } else {
            nodes.pop().ok_or_else(|| Error {
                code: Code::KeyNotFound,
                cause: self.path.as_str().to_owned(),
                index: self.revision,
            })?
        };
        Ok(KeysResponse {
            action: Action::Get,
            node: Some(node),
            prev: None,
            created: false,
            index: self.revision,
        })
    }
}

fn encode_key(key: &[u8]) -> String {
    let mut name = String::with_capacity(key.len());
    for byte in key {
        if byte.is_ascii_alphanumeric() || b"-._".contains(byte) {
            name.push(char::from(*byte));
        } else {
            // Writing to a string does not fail.
            let _ = write!(name, "={byte:02X}");
        }
    }
    name
}

fn decode_key(name: &str) -> Option<Bytes> {
    let mut key = Vec::with_capacity(name.len());
    let mut rest = name.as_bytes();
    while let [byte, after @ ..] = rest {
        rest = after;
        if *byte != b'=' {
            key.push(*byte);
            continue;
        }
        let digits = std::str::from_utf8(rest.get(..2)?).ok()?;
        key.push(u8::from_str_radix(digits, 16).ok()?);
        rest = &rest[2..];
    }
    Some(key.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_keys_are_encoded_reversibly() {
        for (key, name) in [
            (&b"plain"[..], "plain"),
            (b"a/b", "a=2Fb"),
            (b"//x=\xff", "=2F=2Fx=3D=FF"),
        ] {
            assert_eq!(encode_key(key), name);
            assert_eq!(decode_key(name).as_deref(), Some(key));
        }
        assert_eq!(decode_key("a=2"), None);
    }
}
