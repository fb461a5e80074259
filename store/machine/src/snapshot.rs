//! Streams a consistent snapshot in chunks while writes continue.
//!
//! The cursor shares the history segments as of its creation. Later writes, compactions and scrubs do not affect it, so
//! none has to wait. The remaining state (leases, alarms, members) is small and copied up front.
//!
//! ```text
//! "muster-s" | version | frame … | end
//! frame: kind | length (4 bytes, little-endian) | content
//!   1  state     once, first: numbers, leases, alarms, members (snapshot/state.rs)
//!   4  checksum  once, second: the running checksum (checksum.rs); version 1 has none
//!   2  records   packed records (mvcc/record.rs) in the order they were written
//!   3  end       once, last: CRC-32C of everything before this frame, little-endian
//! ```

mod parts;
mod restore;
mod state;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::Machine;
use crate::mvcc::Segment;
use crate::revision::{Index, Revision};
pub use parts::Rebuild;
pub use restore::{Restore, RestoreError};
pub use state::SnapshotState;

/// First bytes of every snapshot.
const MAGIC: &[u8; 8] = b"muster-s";

/// The format version, written after the magic. Increment it for any layout change.
const VERSION: u8 = 2;

/// The oldest readable format version.
const VERSION_MIN: u8 = 1;

/// Magic and version.
const PREAMBLE_BYTES: usize = MAGIC.len() + 1;

/// Kind and length of a frame.
const FRAME_HEAD_BYTES: usize = 5;

/// Content of the end frame.
const END_BYTES: usize = 4;

mod kind {
    pub(super) const STATE: u8 = 1;
    pub(super) const RECORDS: u8 = 2;
    pub(super) const END: u8 = 3;
    pub(super) const RUNNING_CHECKSUM: u8 = 4;
}

/// A snapshot being read out. It owns its data, so it can move to another thread. Until it is dropped, it keeps
/// versions in memory that were compacted since it began.
#[derive(Clone, Debug)]
pub struct SnapshotCursor {
    applied: Index,
    revision: Revision,
    /// Content of the state frame.
    state: Bytes,
    /// The next output buffers, shared with the state machine where possible.
    buffers: VecDeque<Bytes>,
    segments: std::vec::IntoIter<Arc<Segment>>,
    /// CRC-32C of the output so far.
    checksum: u32,
    bytes_left: u64,
    ended: bool,
}

impl Machine {
    /// Begins a snapshot of the state as it is now. Takes time in proportion to leases and
    /// segments (64 KiB of history each), not to keys.
    #[must_use]
    pub fn snapshot_begin(&self) -> SnapshotCursor {
        let segments = self.keyspace.freeze();
        let state = state::encode(self);
        let running_checksum = self.running_checksum.encode();
        let frames = 2 * FRAME_HEAD_BYTES + state.len() + running_checksum.len();
        let mut preamble = Vec::with_capacity(PREAMBLE_BYTES + frames);
        preamble.extend_from_slice(MAGIC);
        preamble.push(VERSION);
        for (kind, content) in [
            (kind::STATE, &state),
            (kind::RUNNING_CHECKSUM, &running_checksum),
        ] {
            preamble.extend_from_slice(&frame_head(kind, content.len()));
            preamble.extend_from_slice(content);
        }
        let records: usize = segments
            .iter()
            .map(|segment| FRAME_HEAD_BYTES + segment.packed_len())
            .sum();
        SnapshotCursor {
            applied: self.applied,
            revision: self.revision(),
            state: Bytes::from(state),
            bytes_left: (preamble.len() + records + FRAME_HEAD_BYTES + END_BYTES) as u64,
            buffers: VecDeque::from([Bytes::from(preamble)]),
            segments: segments.into_iter(),
            checksum: 0,
            ended: false,
        }
    }
}

impl SnapshotCursor {
    /// Returns the next chunk, or `None` at the end. Every chunk except the last has `bytes_max` bytes.
    pub fn chunk(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let bytes_max = bytes_max.max(1);
        let expected = usize::try_from(self.bytes_left)
            .unwrap_or(usize::MAX)
            .min(bytes_max);
        let mut chunk = Vec::with_capacity(expected);
        while chunk.len() < bytes_max {
            let Some(buffer) = self.buffers.front_mut() else {
                if self.next_frame() {
                    continue;
                } else {
                    break;
                };
            };
            let taken = buffer.split_to(buffer.len().min(bytes_max - chunk.len()));
            if buffer.is_empty() {
                self.buffers.pop_front();
            }
            self.checksum = crc32c::crc32c_append(self.checksum, &taken);
            chunk.extend_from_slice(&taken);
        }
        self.bytes_left -= chunk.len() as u64;
        (!chunk.is_empty()).then_some(chunk)
    }

    /// Queues the next frame once `buffers` is drained. Returns false at the end.
    fn next_frame(&mut self) -> bool {
        if let Some(segment) = self.segments.next() {
            self.buffers
                .push_back(frame_head(kind::RECORDS, segment.packed_len()));
            self.buffers.extend(segment.packed());
        } else if !self.ended {
            self.ended = true;
            self.buffers.push_back(frame_head(kind::END, END_BYTES));
            self.buffers
                .push_back(Bytes::copy_from_slice(&self.checksum.to_le_bytes()));
        } else {
            return false;
        }
        true
    }

    /// Index of the last entry the snapshot contains.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    #[must_use]
    pub fn bytes_left(&self) -> u64 {
        self.bytes_left
    }
}

fn frame_head(kind: u8, len: usize) -> Bytes {
    // A frame is at most one segment or about the size of a request, far below 4 GiB.
    let len = u32::try_from(len).expect("a frame below four GiB");
    let [a, b, c, d] = len.to_le_bytes();
    Bytes::copy_from_slice(&[kind, a, b, c, d])
}
