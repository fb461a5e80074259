//! Converts v3 events to v2 watch responses. A v2 write yields one event; implicitly created parents and recursively
//! deleted children are not reported. A v3 transaction yields one event per key, all with the same index.
//!
//! The original action is not stored, so it is inferred: a put is `set`, or `create` for a new key with a POST-style
//! name; a removal is `expire` if the TTL had elapsed, otherwise `delete`.

use bytes::Bytes;
use store_machine::reply::{Event, EventKind, KeyValue};
use store_machine::request::{KeyRange, RangeEnd};

use crate::action::Action;
use crate::expiration::Expiration;
use crate::node::{Clock, KeysResponse, LeaseTtls, Node};
use crate::path::Path;

/// Length of the in-order key names that POST generates.
const ORDERED_DIGITS: usize = 20;

/// The nodes that a watch covers.
#[derive(Clone, Debug)]
pub struct Scope {
    pub path: Path,
    /// Also watch all descendants.
    pub recursive: bool,
}

impl Scope {
    /// Returns the v3 range to watch. It may include a few keys outside the scope.
    #[must_use]
    pub fn keys(&self) -> KeyRange {
        let marker = self.path.marker();
        KeyRange {
            start: self.path.key(),
            end: if self.recursive {
                self.path.subtree().end
            } else {
                RangeEnd::Before([&marker[..], b"\0"].concat().into())
            },
        }
    }

    fn contains(&self, path: &Path) -> bool {
        *path == self.path
            || self.recursive
                && path.key().starts_with(&self.path.marker())
                && !path.is_hidden_below(&self.path)
    }
}

/// Converts the events of complete revisions to the responses for a watcher of `scope`, in order.
#[must_use]
pub fn watch_responses(scope: &Scope, events: &[&Event], now_ms: i64) -> Vec<KeysResponse> {
    let lease_ttls = LeaseTtls::new();
    let clock = Clock {
        now_ms,
        lease_ttls: &lease_ttls,
    };
    let revisions = events.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision);
    revisions
        .flat_map(|events| revision_responses(scope, events, &clock))
        .collect()
}

fn revision_responses(scope: &Scope, events: &[&Event], clock: &Clock<'_>) -> Vec<KeysResponse> {
    let put = |event: &Event| event.kind == EventKind::Put;
    let keys = |kind: EventKind| {
        let events = events.iter().filter(move |event| event.kind == kind);
        events.map(|event| &event.kv.key)
    };
    let mut responses = Vec::new();
    for event in events {
        let Some((path, marker)) = Path::from_key(&event.kv.key) else {
            continue;
        };
        let (key, refreshed) = (&event.kv.key, Expiration::from_lease(event.kv.lease));
        let within = |dir: &Bytes| dir.ends_with(b"/") && key != dir && key.starts_with(dir);
        // A directory that replaces a file is one event, with the file as its previous node.
        let replaced = key
            .strip_suffix(b"/")
            .filter(|_| put(event))
            .and_then(|file| {
                events
                    .iter()
                    .find(|other| !put(other) && other.kv.key == file)
            });
        let part = if put(event) {
            // Skip a directory marker that was written only because a descendant was created or deleted.
            let leads = |other: &Bytes| other != key && other.starts_with(key);
            let is_ancestor = keys(EventKind::Put).any(leads) || keys(EventKind::Delete).any(leads);
            marker && is_ancestor && replaced.is_none()
                || refreshed.is_some_and(|expiration| expiration.refresh)
        } else {
            let recreated =
                keys(EventKind::Put).any(|put| put.strip_suffix(b"/") == Some(&key[..]));
            !marker && recreated || keys(EventKind::Delete).any(within)
        };
        if part || !scope.contains(&path) {
            continue;
        }
        let mut response = event_response(event, &path, marker, clock);
        if let Some(file) = replaced.and_then(|deleted| deleted.prev.as_ref()) {
            response.prev = Some(Node::from_pair(&path, file, false, clock, &[]));
        }
        responses.push(response);
    }
    responses
}

fn event_response(event: &Event, path: &Path, dir: bool, clock: &Clock<'_>) -> KeysResponse {
    let kv = &event.kv;
    let prev = event.prev.as_ref();
    let mut node = Node::from_pair(path, kv, dir, clock, &[]);
    let action = if event.kind == EventKind::Put {
        let name = path.as_str().rsplit('/').next().unwrap_or_default();
        let ordered =
            name.len() == ORDERED_DIGITS && name.bytes().all(|digit| digit.is_ascii_digit());
        if ordered && prev.is_none() {
            Action::Create
        } else {
            Action::Set
        }
    } else {
        node.value = None;
        node.created = prev.map_or(0, |prev| prev.create_revision.0);
        let expired = |pair: &KeyValue| {
            let expiration = Expiration::from_lease(pair.lease);
            expiration.is_some_and(|expiration| expiration.ends_ms <= clock.now_ms)
        };
        if prev.is_some_and(expired) {
            Action::Expire
        } else {
            Action::Delete
        }
    };
    KeysResponse {
        action,
        node: Some(node),
        prev: prev.map(|pair| Node::from_pair(path, pair, dir, clock, &[])),
        created: false,
        index: kv.mod_revision.0,
    }
}
