//! Range reads at the latest or a past revision.
//! Filtering, sorting and limiting the result is in `select.rs`.

use std::ops::ControlFlow;

use super::Keyspace;
use super::index::Version;
use crate::error::Refusal;
use crate::estimate::SizeCounter;
use crate::reply::{KeyValue, RangeReply};
use crate::request::{KeyRange, RangeEnd, RangeRequest};
use crate::revision::Revision;

/// The result of scanning a range.
struct Collected {
    /// Truncated to the scan limit.
    kvs: Vec<KeyValue>,
    /// Number of keys in the whole range.
    count: u64,
}

impl Keyspace {
    /// Checks that `revision` is readable; 0 or less means the latest.
    pub(crate) fn check(&self, revision: Revision) -> Result<(), Refusal> {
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

    /// Like [`Keyspace::check`], for reads in a transaction. Here a negative revision is compared with the compacted
    /// one like any other, as in etcd's `checkRange`, where a store that was never compacted uses -1.
    pub(crate) fn check_within(&self, revision: Revision) -> Result<(), Refusal> {
        if revision.0 < 0 && revision.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        self.check(revision)
    }

    /// Returns the latest version of `key`, including uncommitted writes.
    pub(crate) fn get(&self, key: &[u8]) -> Option<KeyValue> {
        self.pair(self.index.get(key)?.last())
    }

    /// Visits the live pairs in key order until `visit` breaks.
    pub(crate) fn walk(&self, keys: &KeyRange, mut visit: impl FnMut(KeyValue) -> ControlFlow<()>) {
        self.index.walk(&keys.start, |key, versions| {
            if !keys.contains(key) {
                return ControlFlow::Break(());
            }
            self.pair(versions.last())
                .map_or(ControlFlow::Continue(()), &mut visit)
        });
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeReply, Refusal> {
        self.check(request.revision)?;
        // An explicit read at the current revision sees the latest state, unless a transaction has started writing the
        // next revision.
        let past = request.revision.0 > 0 && (request.revision < self.revision || self.dirty);
        let limit = request.walk_limit(past);
        let Collected { mut kvs, count } = if past {
            self.collect_past(request, limit)
        } else {
            self.collect_latest(request, limit)
        };
        let more = request.finish(&mut kvs);
        Ok(RangeReply { kvs, more, count })
    }

    /// Gets the count from the index weights, so the scan can stop at the limit.
    fn collect_latest(&self, request: &RangeRequest, limit: usize) -> Collected {
        let mut collected = Collected {
            kvs: Vec::new(),
            count: self.count(&request.keys),
        };
        if limit == 0 || collected.count == 0 {
            return collected;
        }
        let total = usize::try_from(collected.count).unwrap_or(usize::MAX);
        collected.kvs.reserve_exact(total.min(limit));
        self.walk_latest(request, |version| {
            if let Some(kv) = self.pair(version) {
                collected.kvs.push(kv);
            }
            if collected.kvs.len() == limit {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        collected
    }

    /// Visits the last version of each key in the range, including tombstones, in the requested direction.
    fn walk_latest(
        &self,
        request: &RangeRequest,
        mut visit: impl FnMut(Version) -> ControlFlow<()>,
    ) {
        let keys = &request.keys;
        if let RangeEnd::Single = keys.end {
            let _ = self
                .index
                .get(&keys.start)
                .map(|versions| visit(versions.last()));
        } else if request.descends() {
            self.index.walk_back(keys.end_key(), |key, versions| {
                if key < &keys.start[..] {
                    return ControlFlow::Break(());
                }
                visit(versions.last())
            });
        } else {
            self.index.walk(&keys.start, |key, versions| {
                if !keys.contains(key) {
                    return ControlFlow::Break(());
                }
                visit(versions.last())
            });
        }
    }

    /// Scans the whole range, because the index has no counts for past revisions. Stops at the limit if the count is
    /// not needed.
    fn collect_past(&self, request: &RangeRequest, limit: usize) -> Collected {
        let mut collected = Collected {
            kvs: Vec::new(),
            count: 0,
        };
        self.walk_past(request, |version| {
            collected.count += 1;
            if collected.kvs.len() < limit {
                collected.kvs.extend(self.pair(version));
            } else if request.uncounted {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        collected
    }

    /// Visits the versions visible at the requested revision, in key order.
    fn walk_past(&self, request: &RangeRequest, mut visit: impl FnMut(Version) -> ControlFlow<()>) {
        let (keys, revision) = (&request.keys, request.revision.0);
        self.index.walk(&keys.start, |key, versions| {
            if !keys.contains(key) {
                return ControlFlow::Break(());
            }
            match versions.at(revision) {
                Some(version) if !version.address.is_delete() => visit(version),
                _ => ControlFlow::Continue(()),
            }
        });
    }

    /// Adds the sizes of the pairs that `request` would collect; adds nothing if it would be refused.
    pub(crate) fn estimate_size(&self, request: &RangeRequest, counter: &mut SizeCounter) {
        if self.check(request.revision).is_err() {
            return;
        }
        let past = request.revision.0 > 0 && request.revision < self.revision;
        let mut left = request.walk_limit(past);
        if left == 0 {
            return;
        }
        let visit = |version| {
            if let Some(kv) = self.pair(version) {
                left -= 1;
                counter.add(&kv)?;
            }
            if left == 0 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        if past {
            self.walk_past(request, visit);
        } else {
            self.walk_latest(request, visit);
        }
    }

    /// Returns the number of live keys in the range.
    fn count(&self, keys: &KeyRange) -> u64 {
        let end = match &keys.end {
            RangeEnd::Single => return u64::from(self.exists(&keys.start)),
            RangeEnd::Open => self.index.weight(),
            RangeEnd::Before(end) => self.index.weight_below(end),
        };
        end.saturating_sub(self.index.weight_below(&keys.start))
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

impl KeyRange {
    /// Returns the exclusive end key; `None` for an open range or a single key.
    fn end_key(&self) -> Option<&[u8]> {
        match &self.end {
            RangeEnd::Before(end) => Some(end),
            RangeEnd::Single | RangeEnd::Open => None,
        }
    }
}
