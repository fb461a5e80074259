//! Permissions on key ranges.
//! A user's ranges are merged, so one request may cover several adjacent or overlapping grants.

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::request::{KeyRange, RangeEnd};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermissionKind {
    Read,
    Write,
    ReadWrite,
}

impl PermissionKind {
    pub(super) const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::ReadWrite)
    }

    pub(super) const fn writes(self) -> bool {
        matches!(self, Self::Write | Self::ReadWrite)
    }
}

/// A role's access to one key range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    pub kind: PermissionKind,
    pub keys: KeyRange,
}

impl Permission {
    /// Whether the start key is non-empty and sorts before the end.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.keys.start.is_empty()
            && match &self.keys.end {
                RangeEnd::Single | RangeEnd::Open => true,
                RangeEnd::Before(end) => self.keys.start < *end,
            }
    }
}

/// A set of keys as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Interval>);

/// The keys in `start..end`; unbounded if `end` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Interval {
    start: Bytes,
    end: Option<Bytes>,
}

impl Interval {
    fn reaches(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| &end[..] >= key)
    }
}

impl Ranges {
    pub(super) fn add(&mut self, keys: &KeyRange) {
        let mut interval = Interval {
            start: keys.start.clone(),
            end: match &keys.end {
                RangeEnd::Single => Some(successor(&keys.start)),
                RangeEnd::Open => None,
                RangeEnd::Before(end) => Some(end.clone()),
            },
        };
        // Merge the new range with all ranges that overlap or touch it.
        let first = self.0.partition_point(|it| !it.reaches(&interval.start));
        let last = self.0.partition_point(|it| interval.reaches(&it.start));
        if first < last {
            interval.start = interval.start.min(self.0[first].start.clone());
            interval.end = match (interval.end.take(), self.0[last - 1].end.clone()) {
                (Some(one), Some(other)) => Some(one.max(other)),
                _ => None,
            };
        }
        self.0.splice(first..last.max(first), [interval]);
    }

    /// Whether every key of the range is in the set.
    pub(super) fn contains(&self, start: &[u8], end: &RangeEnd) -> bool {
        let behind = self
            .0
            .partition_point(|interval| &interval.start[..] <= start);
        let Some(interval) = behind.checked_sub(1).and_then(|at| self.0.get(at)) else {
            return false;
        };
        let Some(limit) = &interval.end else {
            return true;
        };
        start < &limit[..]
            && match end {
                RangeEnd::Single => true,
                RangeEnd::Open => false,
                RangeEnd::Before(end) => end <= limit,
            }
    }
}

/// Returns the smallest key greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}
