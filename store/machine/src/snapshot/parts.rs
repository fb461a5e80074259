//! Structured access to a snapshot, for converting to and from other file formats.
//! A cursor yields the metadata and the records; [`Rebuild`] builds a state machine from them.

use super::restore::PartialMachine;
use super::state::{self, SnapshotState};
use super::{Bytes, SnapshotCursor};
use crate::mvcc::Record;
use crate::reply::KeyValue;
use crate::{Limits, Machine};

impl SnapshotCursor {
    /// Returns all state except the keys.
    #[must_use]
    pub fn state(&self) -> SnapshotState {
        state::decode(Bytes::clone(&self.state)).expect("the cursor holds a valid encoded state")
    }

    /// Returns the next batch of key versions in write order (about 64 KiB, or one large record), or `None` at the end.
    /// A delete has version 0. Consumes the same data as [`SnapshotCursor::chunk`], so use only one of the two.
    pub fn records(&mut self) -> Option<Vec<KeyValue>> {
        let segment = self.segments.next()?;
        let mut records = Vec::new();
        segment.walk(0, |_, record| {
            records.push(record.into_pair());
            std::ops::ControlFlow::Continue(())
        });
        Some(records)
    }
}

/// Cursors are equal if they were taken at the same index and have produced the same output so far.
impl PartialEq for SnapshotCursor {
    fn eq(&self, other: &Self) -> bool {
        (self.applied, self.bytes_left, self.checksum)
            == (other.applied, other.bytes_left, other.checksum)
    }
}

/// A machine being built from the parts of a snapshot.
pub struct Rebuild {
    building: PartialMachine,
}

impl Rebuild {
    /// Starts a rebuild from the state without keys. If its revisions are inconsistent, the error describes what was
    /// expected.
    pub fn new(limits: Limits, state: SnapshotState) -> Result<Self, &'static str> {
        if !state.is_consistent() {
            return Err("a revision from 1 to 2^62, not below the last compaction");
        }
        Ok(Self {
            building: PartialMachine::new(limits, state),
        })
    }

    /// Adds a key version; a delete has version 0. Call in write order. The error describes what was expected.
    pub fn record(&mut self, pair: KeyValue) -> Result<(), &'static str> {
        let (created, modified) = (pair.create_revision.0, pair.mod_revision.0);
        let valid = match pair.version {
            0 => modified > 0,
            version => version > 0 && (1..=modified).contains(&created),
        };
        if !valid {
            return Err("a key with a valid version and revisions");
        }
        if pair.version == 0 {
            return self.building.record(Record::deleted(pair.key, modified));
        }
        self.building.record(Record {
            key: pair.key,
            value: pair.value,
            modified,
            created,
            version: pair.version,
            lease: pair.lease,
        })
    }

    /// Returns the state machine. Fails if a key is attached to a missing lease.
    pub fn finish(mut self) -> Result<Machine, &'static str> {
        self.building.finish()?;
        Ok(self.building.machine())
    }
}
