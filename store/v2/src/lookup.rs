//! Looks up a path and its ancestors in one read-only transaction.
//! Listings and writes start from the result.

use bytes::Bytes;
use store_machine::reply::{KeyValue, RangeReply, TxnOpReply, TxnReply};
use store_machine::request::{KeyRange, RangeRequest, TxnOp, TxnRequest};
use store_machine::revision::LeaseId;

use crate::error::{Code, Error};
use crate::expiration::Expiration;
use crate::path::Path;

/// The keys stored at one path.
#[derive(Clone, Debug, Default)]
pub(crate) struct PathKeys {
    /// The pair whose key is exactly the path.
    pub(crate) file: Option<KeyValue>,
    /// The first pair at or below the directory marker. If there is one, the path is a directory.
    pub(crate) first: Option<KeyValue>,
    /// Whether `first` is this directory's own marker.
    has_marker: bool,
    /// Number of keys at or below the marker.
    count: u64,
}

impl PathKeys {
    pub(crate) const fn is_dir(&self) -> bool {
        self.first.is_some()
    }

    /// Returns the directory's marker pair, if it has one.
    pub(crate) fn marker(&self) -> Option<&KeyValue> {
        self.first.as_ref().filter(|_| self.has_marker)
    }

    /// Whether the directory has no children.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == u64::from(self.marker().is_some())
    }
}

/// The state of a path and its ancestors at one revision.
#[derive(Clone, Debug)]
pub struct Lookup {
    pub(crate) path: Path,
    /// The path's ancestors, outermost first.
    pub(crate) ancestors: Vec<(Path, PathKeys)>,
    pub(crate) stored: PathKeys,
    /// Revision of the read.
    pub(crate) revision: i64,
}

impl Lookup {
    /// Builds the transaction that looks up `path`.
    #[must_use]
    pub fn request(path: &Path) -> TxnRequest {
        let ops_for = |path: &Path| {
            let file = RangeRequest::latest(KeyRange::single(path.key()));
            let mut below = RangeRequest::latest(path.subtree());
            below.limit = 1;
            [TxnOp::Range(file), TxnOp::Range(below)]
        };
        TxnRequest {
            success: path
                .ancestors()
                .chain([path.clone()])
                .flat_map(|path| ops_for(&path))
                .collect(),
            ..TxnRequest::default()
        }
    }

    /// Parses the reply to [`Lookup::request`]; `None` if it has the wrong shape.
    #[must_use]
    pub fn from_reply(path: Path, reply: TxnReply, revision: i64) -> Option<Self> {
        let mut ranges = reply.replies.into_iter().map(|reply| match reply {
            TxnOpReply::Range(range) => Some(range),
            _ => None,
        });
        let mut stored = |path: &Path| {
            let file: RangeReply = ranges.next()??;
            let below: RangeReply = ranges.next()??;
            let first = below.kvs.into_iter().next();
            Some(PathKeys {
                file: file.kvs.into_iter().next(),
                has_marker: first.as_ref().is_some_and(|pair| pair.key == path.marker()),
                first,
                count: below.count,
            })
        };
        let mut ancestors = Vec::new();
        for ancestor in path.ancestors() {
            let keys = stored(&ancestor)?;
            ancestors.push((ancestor, keys));
        }
        let stored = stored(&path)?;
        Some(Self {
            path,
            ancestors,
            stored,
            revision,
        })
    }

    /// Returns the revision of the read, which is the v2 index.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.path.is_root() || self.stored.is_dir()
    }

    pub(crate) fn refuse(&self, code: Code, cause: impl Into<String>) -> Error {
        Error {
            code,
            cause: cause.into(),
            index: self.revision,
        }
    }

    /// Checks that the path exists. The error names the first component that is missing or not a directory.
    pub fn check_exists(&self) -> Result<(), Error> {
        for (path, stored) in &self.ancestors {
            if !stored.is_dir() {
                let code = match stored.file {
                    Some(_) => Code::NotDir,
                    None => Code::KeyNotFound,
                };
                return Err(self.refuse(code, path.as_str()));
            }
        }
        if self.is_dir() || self.stored.file.is_some() {
            Ok(())
        } else {
            Err(self.refuse(Code::KeyNotFound, self.path.as_str()))
        }
    }

    /// Returns the leases of the ancestor directories.
    pub(crate) fn inherited_leases(&self) -> Vec<LeaseId> {
        let markers = self
            .ancestors
            .iter()
            .filter_map(|(_, stored)| stored.marker());
        let leases = markers.map(|marker| marker.lease);
        leases.filter(|lease| *lease != LeaseId::NONE).collect()
    }

    /// Returns all pairs that the lookup read.
    fn pairs(&self) -> impl Iterator<Item = &KeyValue> {
        let ancestors = self.ancestors.iter().map(|(_, stored)| stored);
        ancestors
            .chain([&self.stored])
            .flat_map(|stored| stored.file.iter().chain(&stored.first))
    }

    /// Returns the distinct v3 leases whose TTL must be queried for the response.
    #[must_use]
    pub fn foreign_leases(&self) -> Vec<LeaseId> {
        foreign_leases(self.pairs())
    }
}

/// Returns the distinct leases of `pairs` whose ids do not encode an expiration.
#[must_use]
pub fn foreign_leases<'a>(pairs: impl IntoIterator<Item = &'a KeyValue>) -> Vec<LeaseId> {
    let leases = pairs.into_iter().map(|pair| pair.lease);
    let foreign =
        leases.filter(|lease| *lease != LeaseId::NONE && Expiration::from_lease(*lease).is_none());
    let mut foreign: Vec<_> = foreign.collect();
    foreign.sort_unstable();
    foreign.dedup();
    foreign
}

pub(crate) const fn single_key(key: Bytes) -> KeyRange {
    KeyRange::single(key)
}
