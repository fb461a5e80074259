//! Tracks the size of the retained versions, independently of scrub progress.
//!
//! Quota checks happen during apply, so the size must depend only on the log. A version is therefore subtracted when a
//! compaction makes it unreachable, not when the scrub frees it. The revision that will release it is recorded when the
//! version is overwritten.

use std::collections::VecDeque;

/// Overhead per version: its metadata, its index entry and its share of the nodes' spare capacity.
const VERSION_BYTES: u64 = 64;

/// Cost of a version with a key and a value of this length.
pub(super) fn cost(key_len: usize, value_len: usize) -> u64 {
    VERSION_BYTES + (key_len + value_len) as u64
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SizeAccount {
    /// Bytes of all versions that can still be read or watched.
    retained: u64,
    /// Bytes of the live versions.
    current: u64,
    /// (revision, bytes) released by a compaction at or above that revision, ascending.
    superseded: VecDeque<(i64, u64)>,
    /// (revision, bytes) released by a compaction above that revision, ascending. Tombstones at the compacted revision
    /// are kept for watchers that start there.
    deletes: VecDeque<(i64, u64)>,
}

impl SizeAccount {
    pub(super) fn retained(&self) -> u64 {
        self.retained
    }

    pub(super) fn current(&self) -> u64 {
        self.current
    }

    pub(super) fn put(&mut self, bytes: u64) {
        self.retained += bytes;
        self.current += bytes;
    }

    /// Records that the version written at `modified` was overwritten or deleted at `revision`.
    pub(super) fn supersede(&mut self, bytes: u64, modified: i64, revision: i64) {
        self.current -= bytes;
        // A version overwritten within its own transaction is retained as long as a tombstone.
        let queue = if modified == revision {
            &mut self.deletes
        } else {
            &mut self.superseded
        };
        add(queue, revision, bytes);
    }

    /// A delete was recorded at `revision`.
    pub(super) fn delete(&mut self, bytes: u64, revision: i64) {
        self.retained += bytes;
        add(&mut self.deletes, revision, bytes);
    }

    pub(super) fn compact(&mut self, revision: i64) {
        while let Some((_, bytes)) = self.superseded.pop_front_if(|(at, _)| *at <= revision) {
            self.retained -= bytes;
        }
        while let Some((_, bytes)) = self.deletes.pop_front_if(|(at, _)| *at < revision) {
            self.retained -= bytes;
        }
        for queue in [&mut self.superseded, &mut self.deletes] {
            // Release peak capacity, but leave enough to double.
            queue.shrink_to(2 * queue.len());
        }
    }
}

fn add(queue: &mut VecDeque<(i64, u64)>, revision: i64, bytes: u64) {
    match queue.back_mut() {
        Some((at, sum)) if *at == revision => *sum += bytes,
        _ => queue.push_back((revision, bytes)),
    }
}
