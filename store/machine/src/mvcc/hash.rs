//! The keyspace checksum behind etcd's `HashKV` call, for comparing members.
//! It covers one revision; `audit.rs` hashes the history too.

use std::ops::ControlFlow;

use super::Keyspace;
use super::range::BYTES_PER_UNIT;
use crate::revision::Revision;

/// The CRC-32C of every packed version that a compaction at one revision would keep, in key and revision order. Neither
/// that compaction nor its scrub changes the result.
#[derive(Debug)]
pub(crate) struct Hash {
    pub(crate) at: Revision,
    /// The key at which to resume.
    next: Vec<u8>,
    crc: u32,
}

impl Hash {
    pub(crate) const fn new(at: Revision) -> Self {
        Self {
            at,
            next: Vec::new(),
            crc: 0,
        }
    }

    /// Continues while `budget` lasts, and returns the checksum once it is complete.
    pub(crate) fn step(&mut self, keyspace: &Keyspace, budget: &mut usize) -> Option<u32> {
        let (at, crc) = (self.at.0, &mut self.crc);
        let mut head = Vec::new();
        let mut next = None;
        keyspace.index.walk(&self.next, |key, versions| {
            if *budget == 0 {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            *budget -= 1;
            let kept = versions.from(versions.superseded(at));
            for version in kept.take_while(|version| version.modified <= at) {
                let record = keyspace.history.read(version.address);
                head.clear();
                record.pack_head(&mut head);
                *crc = crc32c::crc32c_append(*crc, &head);
                *crc = crc32c::crc32c_append(*crc, &record.value);
                *budget = budget.saturating_sub(1 + record.value.len() / BYTES_PER_UNIT);
            }
            ControlFlow::Continue(())
        });
        let Some(next) = next else {
            return Some(self.crc);
        };
        self.next = next;
        None
    }
}
