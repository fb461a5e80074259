//! Lookups, and resumable walks over a range at one revision.
//! `scan.rs` builds the reply to a range request from them.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Keyspace;
use super::index::{Version, Versions};
use crate::error::Refusal;
use crate::keymap::Tally;
use crate::reply::{KeyValue, RangeReply};
use crate::request::{KeyRange, RangeEnd, RangeRequest};
use crate::revision::Revision;

/// A walk at this revision also sees the uncommitted writes.
pub(crate) const UNCOMMITTED: Revision = Revision(i64::MAX);

/// Comparing or hashing this many bytes of a value costs about as much as visiting a key.
pub(super) const BYTES_PER_UNIT: usize = 4096;

/// The revisions that could be read at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Readable {
    pub(crate) revision: Revision,
    /// -1 before the first compaction.
    compacted: i64,
}

impl Readable {
    /// Checks that `revision` is readable; 0 or less means the latest.
    pub(crate) fn check(self, revision: Revision) -> Result<(), Refusal> {
        if revision.0 <= 0 {
            Ok(())
        } else if revision > self.revision {
            Err(Refusal::FutureRevision)
        } else if revision.0 < self.compacted {
            Err(Refusal::Compacted)
        } else {
            Ok(())
        }
    }

    /// Like [`Readable::check`], for reads in a transaction. Here a negative revision is compared with the compacted
    /// one like any other, as in etcd's `checkRange`, where a store that was never compacted uses -1.
    pub(crate) fn check_within(self, revision: Revision) -> Result<(), Refusal> {
        if revision.0 < 0 && revision.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        self.check(revision)
    }

    /// Whether there was a compaction between `earlier` and this moment.
    pub(crate) const fn is_compacted_since(self, earlier: Self) -> bool {
        self.compacted > earlier.compacted
    }
}

/// A walk over the pairs of a range at one revision. Later writes do not affect it.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The part of the range that is not visited yet.
    pub(crate) keys: KeyRange,
    pub(crate) at: Revision,
    pub(crate) descends: bool,
    /// Budget spent per pair. A key that does not exist at the revision costs 1.
    pub(crate) cost: usize,
}

impl Walk {
    pub(crate) const fn new(keys: KeyRange, at: Revision) -> Self {
        Self {
            keys,
            at,
            descends: false,
            cost: 1,
        }
    }

    /// Visits the next pairs while `budget` lasts. Returns true at the end of the range, or if `visit` broke.
    pub(crate) fn step(
        &mut self,
        keyspace: &Keyspace,
        budget: &mut usize,
        mut visit: impl FnMut(KeyValue) -> ControlFlow<()>,
    ) -> bool {
        let (keys, at, cost) = (&self.keys, self.at.0, self.cost);
        let mut left = *budget;
        let mut unvisited = None;
        let mut entry = |key: &[u8], versions: &Versions| {
            if left == 0 {
                unvisited = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            let Some(version) = versions.live_at(at) else {
                left -= 1;
                return ControlFlow::Continue(());
            };
            let kv = keyspace.history.read(version.address).into_pair();
            left = left.saturating_sub(cost + cost * (kv.value.len() / BYTES_PER_UNIT));
            visit(kv)
        };
        let (index, start, end) = (&keyspace.index, &keys.start[..], keys.end_key());
        if let RangeEnd::Single = keys.end {
            let _ = index.get(start).map(|versions| entry(start, versions));
        } else if self.descends {
            index.walk_back(end, |key, versions| {
                if key < start {
                    return ControlFlow::Break(());
                }
                entry(key, versions)
            });
        } else {
            index.walk(start, |key, versions| {
                if end.is_some_and(|end| key >= end) {
                    return ControlFlow::Break(());
                }
                entry(key, versions)
            });
        }
        *budget = left;
        let Some(mut key) = unvisited else {
            return true;
        };
        if self.descends && self.keys.end != RangeEnd::Single {
            key.push(0);
            self.keys.end = RangeEnd::Before(key.into());
        } else {
            self.keys.start = key.into();
        }
        false
    }
}

impl Keyspace {
    pub(crate) const fn readable(&self) -> Readable {
        Readable {
            revision: self.revision,
            compacted: self.compacted,
        }
    }

    /// Returns the latest version of `key`, including uncommitted writes.
    pub(crate) fn get(&self, key: &[u8]) -> Option<KeyValue> {
        self.pair(self.index.get(key)?.last())
    }

    /// Answers a request for a single key. Without an explicit revision it includes uncommitted writes.
    pub(crate) fn read_key(&self, request: &RangeRequest) -> Result<RangeReply, Refusal> {
        self.readable().check(request.revision)?;
        let at = request.revision_or(UNCOMMITTED).0;
        let versions = self.index.get(&request.keys.start);
        let version = versions.and_then(|versions| versions.live_at(at));
        let wanted = version.filter(|_| !request.count_only);
        let pair = wanted.and_then(|version| self.pair(version));
        let mut kvs = pair.map_or_else(Vec::new, |kv| vec![kv]);
        let more = request.finish(&mut kvs);
        let count = version.is_some().into();
        Ok(RangeReply { kvs, more, count })
    }

    /// Adds the keys that existed at revision `at` to `sum`. If the budget ends first, returns the uncounted part.
    pub(super) fn count_step(
        &self,
        keys: &KeyRange,
        at: Revision,
        sum: &mut u64,
        budget: &mut usize,
    ) -> Option<KeyRange> {
        let weigh = |versions: &Versions| u64::from(versions.live_at(at.0).is_some());
        if let RangeEnd::Single = keys.end {
            *sum += self.index.get(&keys.start).map_or(0, weigh);
            return None;
        }
        let mut tally = Tally {
            at: at.0,
            weigh,
            sum,
            budget,
        };
        let flow = self.index.tally(&keys.start, keys.end_key(), &mut tally);
        flow.break_value().map(|start| KeyRange {
            start: Bytes::from(start),
            end: keys.end.clone(),
        })
    }

    /// Whether the key exists now.
    pub(crate) fn exists(&self, key: &[u8]) -> bool {
        self.index
            .get(key)
            .is_some_and(|versions| !versions.last().address.is_delete())
    }

    /// Returns the version's key-value pair; `None` for a tombstone.
    pub(super) fn pair(&self, version: Version) -> Option<KeyValue> {
        (!version.address.is_delete()).then(|| self.history.read(version.address).into_pair())
    }
}

impl RangeRequest {
    /// Returns the requested revision. A request without a revision reads at `latest`.
    pub(crate) const fn revision_or(&self, latest: Revision) -> Revision {
        if self.revision.0 > 0 {
            self.revision
        } else {
            latest
        }
    }
}

impl KeyRange {
    /// Returns the exclusive end key; `None` for an open range or a single key.
    fn end_key(&self) -> Option<&[u8]> {
        match &self.end {
            RangeEnd::Before(end) => Some(end),
            RangeEnd::Single | RangeEnd::Open => None,
        }
    }
}
