//! Lists a directory by building a tree from pages of sorted keys.
//! Without `recursive`, paging skips the contents of subdirectories, however large they are.

use std::collections::BTreeMap;

use bytes::Bytes;
use store_machine::reply::{KeyValue, RangeReply};
use store_machine::request::{KeyRange, RangeRequest};
use store_machine::revision::{LeaseId, Revision};
use syntax::depth::{DEPTH_MAX, TooDeep};

use crate::action::Action;
use crate::error::{Code, Error};
use crate::lookup::Lookup;
use crate::node::{Clock, KeysResponse, LeaseTtls, Node};
use crate::path::Path;

/// Keys per range request: typically a few hundred kilobytes.
const PAGE_KEYS: u64 = 1000;

/// The keys found at and below one path.
#[derive(Debug, Default)]
struct ListingNode {
    file: Option<KeyValue>,
    /// The first pair at or below the marker.
    first: Option<KeyValue>,
    /// The children, except hidden ones. Invariant: at most [`DEPTH_MAX`] levels, because every pass recurses.
    below: BTreeMap<String, Self>,
}

/// A paginated read of a directory or file.
#[derive(Debug)]
pub struct Listing {
    lookup: Lookup,
    recursive: bool,
    /// The start key of the next page; `None` when done.
    next: Option<Bytes>,
    root: ListingNode,
}

impl Listing {
    /// Starts a listing from the lookup of a path, which must exist.
    #[must_use]
    pub fn new(lookup: Lookup, recursive: bool) -> Self {
        let next = lookup.is_dir().then(|| lookup.path.marker());
        Self {
            lookup,
            recursive,
            next,
            root: ListingNode::default(),
        }
    }

    /// Returns the request for the next page, at the lookup's revision; `None` when done.
    #[must_use]
    pub fn request(&self) -> Option<RangeRequest> {
        let start = self.next.clone()?;
        let end = self.lookup.path.subtree().end;
        Some(RangeRequest {
            limit: PAGE_KEYS,
            revision: Revision(self.lookup.revision),
            ..RangeRequest::latest(KeyRange { start, end })
        })
    }

    /// Adds a page to the tree. Fails if it would show a key more than [`DEPTH_MAX`] levels below the directory.
    pub fn add_page(&mut self, page: RangeReply) -> Result<(), Error> {
        self.next = None;
        let base = self.lookup.path.marker();
        let last = page.kvs.last().map(|pair| pair.key.clone());
        for pair in page.kvs {
            self.insert(&pair)
                .map_err(|cause| self.lookup.refuse(Code::InvalidField, cause.to_string()))?;
        }
        if let Some(last) = last.filter(|_| page.more) {
            let rest = &last[base.len()..];
            let slash = rest.iter().position(|byte| *byte == b'/');
            self.next = Some(match slash {
                // Skip the rest of this subdirectory, whose keys all start with its name and a slash.
                Some(at) if !self.recursive && at > 0 => {
                    let mut next = last[..=base.len() + at].to_vec();
                    if let Some(last) = next.last_mut() {
                        *last = b'/' + 1;
                    }
                    next.into()
                }
                _ => [&last[..], b"\0"].concat().into(),
            });
        }
        Ok(())
    }

    fn insert(&mut self, pair: &KeyValue) -> Result<(), TooDeep> {
        let Some((path, marker)) = Path::from_key(&pair.key) else {
            return Ok(());
        };
        let base = self.lookup.path.marker().len();
        let Some(rest) = path.as_str().get(base..) else {
            // This is the listed directory's own marker.
            return Ok(());
        };
        let mut entry = &mut self.root;
        let mut names = rest.split('/').enumerate().peekable();
        while let Some((depth, name)) = names.next_if(|(_, name)| !name.starts_with('_')) {
            if depth == DEPTH_MAX {
                return Err(TooDeep::new(path.as_str()));
            }
            entry = entry.below.entry(name.to_owned()).or_default();
            if names.peek().is_some() || marker {
                entry.first.get_or_insert_with(|| pair.clone());
            } else {
                entry.file = Some(pair.clone());
            }
            if !self.recursive {
                break;
            }
        }
        Ok(())
    }

    /// Returns the distinct v3 leases whose TTL must be queried for the response.
    #[must_use]
    pub fn foreign_leases(&self) -> Vec<LeaseId> {
        let mut leases = self.lookup.foreign_leases();
        self.root.leases(&mut leases);
        leases.sort_unstable();
        leases.dedup();
        leases
    }

    /// Builds the response.
    #[must_use]
    pub fn finish(self, lease_ttls: &LeaseTtls, now_ms: i64) -> KeysResponse {
        let clock = Clock { now_ms, lease_ttls };
        let mut inherited = self.lookup.inherited_leases();
        let (path, stored) = (&self.lookup.path, &self.lookup.stored);
        let mut node = match (&stored.first, &stored.file) {
            _ if path.is_root() => Node::root(),
            (Some(first), file) => {
                let mut node = Node::from_pair(path, first, true, &clock, &inherited);
                inherited.extend(stored.marker().map(|marker| marker.lease));
                node.value = file.as_ref().map(|file| file.value.clone());
                node
            }
            (None, Some(file)) => Node::from_pair(path, file, false, &clock, &inherited),
            (None, None) => Node::root(),
        };
        node.nodes = self.root.nodes(path, &clock, &inherited);
        KeysResponse {
            action: Action::Get,
            node: Some(node),
            prev: None,
            created: false,
            index: self.lookup.revision,
        }
    }
}

impl ListingNode {
    fn leases(&self, leases: &mut Vec<LeaseId>) {
        leases.extend(crate::lookup::foreign_leases(
            self.file.iter().chain(&self.first),
        ));
        self.below.values().for_each(|entry| entry.leases(leases));
    }

    fn nodes(&self, path: &Path, clock: &Clock<'_>, inherited: &[LeaseId]) -> Vec<Node> {
        self.below
            .iter()
            .filter_map(|(name, entry)| entry.node(&path.child(name), clock, inherited))
            .collect()
    }

    fn node(&self, path: &Path, clock: &Clock<'_>, inherited: &[LeaseId]) -> Option<Node> {
        let Some(first) = &self.first else {
            let file = self.file.as_ref()?;
            return Some(Node::from_pair(path, file, false, clock, inherited));
        };
        let mut node = Node::from_pair(path, first, true, clock, inherited);
        node.value = self.file.as_ref().map(|file| file.value.clone());
        let mut inherited = inherited.to_vec();
        if first.key == path.marker() {
            inherited.push(first.lease);
        }
        node.nodes = self.nodes(path, clock, &inherited);
        Some(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup::PathKeys;

    /// Lists `/` while the store has only this key.
    fn list(key: &str, recursive: bool) -> Result<String, Error> {
        let lookup = Lookup {
            path: Path::parse("/"),
            ancestors: Vec::new(),
            stored: PathKeys::default(),
            revision: 1,
        };
        let mut listing = Listing::new(lookup, recursive);
        let pair = KeyValue {
            key: key.to_owned().into(),
            ..KeyValue::default()
        };
        listing.add_page(RangeReply {
            kvs: vec![pair],
            more: false,
            count: 1,
        })?;
        assert_eq!(listing.foreign_leases(), []);
        Ok(listing.finish(&LeaseTtls::new(), 0).json())
    }

    #[test]
    fn a_key_or_marker_at_the_depth_limit_is_listed() {
        let path = "/a".repeat(DEPTH_MAX);
        for key in [path.clone(), format!("{path}/")] {
            assert!(list(&key, true).unwrap().contains(&format!("\"{path}\"")));
        }
    }

    #[test]
    fn a_deeper_key_fails_only_a_listing_that_would_show_it() {
        for levels in [DEPTH_MAX + 1, 700_000] {
            let key = "/a".repeat(levels);
            let error = list(&key, true).unwrap_err();
            assert_eq!(error.cause, TooDeep::new(&key).to_string());
            let only_top = r#""nodes":[{"key":"/a","dir":true}]"#;
            assert!(list(&key, false).unwrap().contains(only_top));
            assert!(
                list(&format!("/a/_hidden{key}"), true)
                    .unwrap()
                    .contains(only_top)
            );
        }
    }
}
