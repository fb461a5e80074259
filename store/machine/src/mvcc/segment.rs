//! Consecutive history records, packed into one shared buffer.
//!
//! Readers get slices of the buffer without copying. Dropping a record only marks it. Once half of the bytes are
//! dropped, the rest move to a new buffer, and the old one is freed with its last reader. Addresses stay stable:
//!
//! ```text
//! address        0         40        90   130            0         90
//!                | a       | b (dropped)  | c        ->  | a       | c
//! offset now     0         40        90                  0         40     moved: [(0,0), (90,40)]
//! ```

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::record::{Head, Record};

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The packed records. The value of a large record is in `large` instead.
    bytes: Bytes,
    /// The value of the only record, when it was too large to pack.
    large: Option<Bytes>,
    /// Maps addresses to offsets, both ascending; `None` while they are identical.
    moved: Option<Box<[(u32, u32)]>>,
    /// Addresses of dropped records that still are in `bytes`; in the order they were dropped.
    dropped: Vec<u32>,
    dropped_bytes: usize,
    /// Revision of the segment's original first record.
    pub(super) first: i64,
    /// Creation order. `(first, serial)` is the segment's key in the history.
    pub(super) serial: u64,
}

/// The result of dropping a record.
pub(super) enum Dropped {
    /// The segment is now empty.
    Last,
    Kept {
        /// Number of records copied to a new buffer.
        moved: usize,
    },
}

impl Segment {
    /// Packs (address, record) pairs, leaving out the `dropped` addresses.
    pub(super) fn pack(records: &[(u32, Record)], dropped: &BTreeSet<u32>, serial: u64) -> Self {
        let kept = || records.iter().filter(|(at, _)| !dropped.contains(at));
        let mut bytes = Vec::with_capacity(kept().map(|(_, record)| record.packed_len()).sum());
        let mut moved = Vec::new();
        for (at, record) in kept() {
            if !dropped.is_empty() {
                moved.push((*at, bytes.len() as u32));
            }
            record.pack_head(&mut bytes);
            bytes.extend_from_slice(&record.value);
        }
        Self {
            bytes: Bytes::from(bytes),
            large: None,
            moved: (!dropped.is_empty()).then(|| moved.into_boxed_slice()),
            dropped: Vec::new(),
            dropped_bytes: 0,
            first: records.first().map_or(0, |(_, record)| record.modified),
            serial,
        }
    }

    /// Creates a single-record segment without copying the value.
    pub(super) fn large(record: Record, serial: u64) -> Self {
        let mut bytes = Vec::with_capacity(record.packed_len() - record.value.len());
        record.pack_head(&mut bytes);
        Self {
            bytes: Bytes::from(bytes),
            large: Some(record.value),
            moved: None,
            dropped: Vec::new(),
            dropped_bytes: 0,
            first: record.modified,
            serial,
        }
    }

    /// The record at an address.
    pub(super) fn read(&self, at: u32) -> Record {
        let offset = match &self.moved {
            None => at as usize,
            Some(moved) => match moved.binary_search_by_key(&at, |(at, _)| *at) {
                Ok(position) => moved[position].1 as usize,
                Err(_) => panic!("no record at {at} of segment {}", self.serial),
            },
        };
        self.record(&self.head(offset))
    }

    /// Visits the address, header and byte range of each record that was not dropped.
    fn heads(&self, mut visit: impl FnMut(u32, &Head, Range<usize>) -> ControlFlow<()>) {
        let mut dropped = self.dropped.clone();
        dropped.sort_unstable();
        let (mut offset, mut position) = (0, 0);
        while offset < self.bytes.len() {
            let head = self.head(offset);
            let end = match self.large {
                Some(_) => self.bytes.len(),
                None => head.value + head.value_len,
            };
            let at = self
                .moved
                .as_ref()
                .map_or(offset as u32, |moved| moved[position].0);
            if dropped.binary_search(&at).is_err() && visit(at, &head, offset..end).is_break() {
                return;
            }
            offset = end;
            position += 1;
        }
    }

    /// Visits address and record of each record that was not dropped and is not older than `from`.
    pub(crate) fn walk(&self, from: i64, mut visit: impl FnMut(u32, Record) -> ControlFlow<()>) {
        self.heads(|at, head, _| {
            if head.modified < from {
                return ControlFlow::Continue(());
            }
            visit(at, self.record(head))
        });
    }

    #[cfg(test)]
    pub(super) fn held_bytes(&self) -> usize {
        self.packed_len() + self.dropped_bytes
    }

    /// Length of [`Segment::packed`].
    pub(crate) fn packed_len(&self) -> usize {
        let large = self.large.as_ref().map_or(0, Bytes::len);
        self.bytes.len() - self.dropped_bytes + large
    }

    /// Returns slices that, concatenated, are the packed records without the dropped ones.
    pub(crate) fn packed(&self) -> Vec<Bytes> {
        if let Some(large) = &self.large {
            return vec![self.bytes.clone(), large.clone()];
        }
        if self.dropped.is_empty() {
            return vec![self.bytes.clone()];
        }
        let mut runs: Vec<Range<usize>> = Vec::new();
        self.heads(|_, _, extent| {
            match runs.last_mut() {
                Some(run) if run.end == extent.start => run.end = extent.end,
                _ => runs.push(extent),
            }
            ControlFlow::Continue(())
        });
        runs.into_iter().map(|run| self.bytes.slice(run)).collect()
    }

    pub(super) fn drop_record(&mut self, at: u32) -> Dropped {
        if self.large.is_some() {
            return Dropped::Last;
        }
        self.dropped_bytes += self.read(at).packed_len();
        self.dropped.push(at);
        if self.dropped_bytes == self.bytes.len() {
            return Dropped::Last;
        }
        // Rewriting at half moves at most one byte per byte dropped.
        let moved = if self.dropped_bytes * 2 >= self.bytes.len() {
            self.rewrite()
        } else {
            0
        };
        Dropped::Kept { moved }
    }

    /// Copies the remaining records to a new buffer and returns their number.
    fn rewrite(&mut self) -> usize {
        let mut bytes = Vec::with_capacity(self.bytes.len() - self.dropped_bytes);
        let mut moved = Vec::new();
        self.heads(|at, _, extent| {
            moved.push((at, bytes.len() as u32));
            bytes.extend_from_slice(&self.bytes[extent]);
            ControlFlow::Continue(())
        });
        let count = moved.len();
        self.bytes = Bytes::from(bytes);
        self.moved = Some(moved.into_boxed_slice());
        self.dropped = Vec::new();
        self.dropped_bytes = 0;
        count
    }

    fn head(&self, offset: usize) -> Head {
        match Head::parse(&self.bytes, offset) {
            Some(head) => head,
            None => panic!("no packed record at {offset} of segment {}", self.serial),
        }
    }

    fn record(&self, head: &Head) -> Record {
        let value = match &self.large {
            Some(large) => large.clone(),
            None => self.bytes.slice(head.value..head.value + head.value_len),
        };
        Record::new(head, self.bytes.slice(head.key..head.value), value)
    }
}
