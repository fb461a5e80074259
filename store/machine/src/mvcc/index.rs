//! The versions of one key, each a revision and a record address.
//!
//! Most keys have one version, which is stored inline. Only overwritten keys allocate a queue.

use std::collections::VecDeque;

use super::history::RecordAddress;
use crate::keymap::Weighted;

/// One put or delete of the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Version {
    /// The revision of the put or delete.
    pub(super) modified: i64,
    pub(super) address: RecordAddress,
}

/// All kept versions of one key, by revision; at least one.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    last: Version,
    /// Earlier versions, oldest first; `None` for a key with one version. Boxed to take one word instead of four.
    #[expect(clippy::box_collection)]
    older: Option<Box<VecDeque<Version>>>,
}

/// Only live keys are counted.
impl Weighted for Versions {
    fn weight(&self) -> u64 {
        u64::from(!self.last.address.is_delete())
    }
}

impl Versions {
    pub(super) fn new(first: Version) -> Self {
        Self {
            last: first,
            older: None,
        }
    }

    pub(super) fn last(&self) -> Version {
        self.last
    }

    pub(super) fn push(&mut self, version: Version) {
        let former = std::mem::replace(&mut self.last, version);
        // Start with capacity 1: many keys are overwritten only once between compactions.
        self.older
            .get_or_insert_with(|| Box::new(VecDeque::with_capacity(1)))
            .push_back(former);
    }

    fn len(&self) -> usize {
        self.older.as_ref().map_or(0, |older| older.len()) + 1
    }

    fn get(&self, position: usize) -> Version {
        let older = self.older.as_ref().and_then(|older| older.get(position));
        older.copied().unwrap_or(self.last)
    }

    /// Versions, oldest first.
    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = Version> {
        let older = self.older.iter().flat_map(|older| older.iter());
        older.copied().chain([self.last])
    }

    /// Versions from the one at `position` on, oldest first.
    pub(super) fn from(&self, position: usize) -> impl Iterator<Item = Version> {
        (position..self.len()).map(|position| self.get(position))
    }

    /// How many versions lie below `revision`.
    fn count_below(&self, revision: i64) -> usize {
        if self.last.modified < revision {
            return self.len();
        }
        self.older.as_ref().map_or(0, |older| {
            older.partition_point(|version| version.modified < revision)
        })
    }

    /// The last version at or below `revision`, unless that is a delete.
    #[inline]
    pub(super) fn live_at(&self, revision: i64) -> Option<Version> {
        let version = if self.last.modified <= revision {
            self.last
        } else {
            self.get(self.count_below(revision + 1).checked_sub(1)?)
        };
        (!version.address.is_delete()).then_some(version)
    }

    /// Returns the version that precedes `version`.
    pub(super) fn before(&self, version: Version) -> Option<Version> {
        let first = self.count_below(version.modified);
        let position = (first..self.len()).find(|&position| self.get(position) == version)?;
        position.checked_sub(1).map(|position| self.get(position))
    }

    /// Returns how many of the oldest versions a compaction at `compacted` makes unreachable: all earlier ones, except
    /// the one still visible at `compacted`. Puts and deletes at exactly `compacted` are kept, because a watch may
    /// start there (etcd issues 18089, 19179).
    pub(super) fn superseded(&self, compacted: i64) -> usize {
        let below = self.count_below(compacted);
        let at_compacted = below < self.len() && self.get(below).modified == compacted;
        if below == 0 || at_compacted || self.get(below - 1).address.is_delete() {
            below
        } else {
            below - 1
        }
    }

    /// Drops the oldest `count` versions. Returns false if none remain.
    pub(super) fn trim(&mut self, count: usize, mut dropped: impl FnMut(Version)) -> bool {
        if count == 0 {
            return true;
        }
        for position in 0..count {
            dropped(self.get(position));
        }
        if count == self.len() {
            return false;
        }
        if let Some(older) = &mut self.older {
            older.drain(..count);
            if older.is_empty() {
                self.older = None;
            } else if older.capacity() > 4 * older.len() {
                older.shrink_to(2 * older.len());
            }
        }
        true
    }
}
