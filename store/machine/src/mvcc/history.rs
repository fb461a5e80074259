//! Stores all records in revision order, at stable addresses.
//!
//! New (unpacked) records share the buffer of the log entry or request they arrived in. Once 64 KiB have accumulated,
//! they are copied into a packed [`Segment`]. As a result a small long-lived record never pins a large buffer, the
//! overhead per record is about 12 bytes, and a put needs no allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::record::Record;
use super::segment::{Dropped, Segment};

/// Packed size of a segment. 64 KiB makes the per-segment overhead (about 250 bytes) negligible, while packing takes
/// microseconds and a reader's slice pins little memory. Tests use a small size to cross the limit often.
const SEGMENT_BYTES: usize = if cfg!(test) { 400 } else { 64 << 10 };

/// Values of at least this size keep sharing their original buffer instead of being copied. That wastes little unless
/// many other keys in the buffer are overwritten: with etcd's 1.5 MiB request limit, at most 24 times the value's size
/// is pinned.
const LARGE_VALUE_BYTES: usize = if cfg!(test) { 100 } else { 64 << 10 };

/// Address of a record; stable while the record is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordAddress {
    segment: u32,
    /// Address within the segment. The top bit marks a tombstone, so that key scans need not read the record.
    at: u32,
}

const DELETE_BIT: u32 = 1 << 31;

impl RecordAddress {
    fn new(segment: u32, at: u32, record: &Record) -> Self {
        Self {
            segment,
            at: if record.is_delete() {
                at | DELETE_BIT
            } else {
                at
            },
        }
    }

    /// The address as one number, with the segment in the upper half.
    pub(super) fn number(self) -> u64 {
        u64::from(self.segment) << 32 | u64::from(self.at)
    }

    pub(super) fn is_delete(self) -> bool {
        self.at & DELETE_BIT != 0
    }
}

/// Whether the value is kept in the buffer it came in.
pub(super) fn shares_buffer(record: &Record) -> bool {
    record.value.len() >= LARGE_VALUE_BYTES
}

#[derive(Clone, Debug)]
pub(super) struct History {
    /// Indexed by the segment number in a [`RecordAddress`]; `None` for unused numbers and for the unpacked segment.
    segments: Vec<Option<Arc<Segment>>>,
    /// Unused segment numbers.
    free: Vec<u32>,
    /// Number of each segment by (first revision, serial).
    order: BTreeMap<(i64, u64), u32>,
    serial: u64,
    unpacked: Unpacked,
}

/// The records not yet packed.
#[derive(Clone, Debug, Default)]
struct Unpacked {
    /// The segment number reserved for these records.
    segment: u32,
    /// (address, record), ascending by address.
    records: Vec<(u32, Record)>,
    packed_bytes: usize,
    /// Addresses of dropped records.
    dropped: BTreeSet<u32>,
}

impl Unpacked {
    fn read(&self, at: u32) -> Record {
        match self.records.binary_search_by_key(&at, |(at, _)| *at) {
            Ok(position) => self.records[position].1.clone(),
            Err(_) => panic!("no unpacked record at address {at}"),
        }
    }
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            segments: vec![None],
            free: Vec::new(),
            order: BTreeMap::new(),
            serial: 0,
            unpacked: Unpacked::default(),
        }
    }

    /// Appends a record. Revisions must not decrease.
    pub(super) fn append(&mut self, record: Record) -> RecordAddress {
        if shares_buffer(&record) {
            return self.append_large(record);
        }
        let len = record.packed_len();
        if self.unpacked.packed_bytes + len > SEGMENT_BYTES {
            self.seal();
        }
        let at = self.unpacked.packed_bytes as u32;
        let address = RecordAddress::new(self.unpacked.segment, at, &record);
        self.unpacked.packed_bytes += len;
        self.unpacked.records.push((at, record));
        address
    }

    fn append_large(&mut self, record: Record) -> RecordAddress {
        self.seal();
        let number = self.number();
        let address = RecordAddress::new(number, 0, &record);
        let segment = Segment::large(record, self.serial());
        self.insert(number, segment);
        address
    }

    /// Packs the new records into a segment.
    fn seal(&mut self) {
        let unpacked = std::mem::take(&mut self.unpacked);
        if unpacked.dropped.len() == unpacked.records.len() {
            // No record needs packing, so reuse the segment number.
            self.unpacked.segment = unpacked.segment;
            return;
        }
        self.unpacked.segment = self.number();
        self.unpacked.records = Vec::with_capacity(unpacked.records.len());
        let segment = Segment::pack(&unpacked.records, &unpacked.dropped, self.serial());
        self.insert(unpacked.segment, segment);
    }

    fn insert(&mut self, number: u32, segment: Segment) {
        self.order.insert((segment.first, segment.serial), number);
        self.segments[number as usize] = Some(Arc::new(segment));
    }

    /// Allocates a segment number.
    fn number(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            self.segments.push(None);
            self.segments.len() as u32 - 1
        })
    }

    fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns the record at `address`, which must not have been dropped.
    pub(super) fn read(&self, address: RecordAddress) -> Record {
        let at = address.at & !DELETE_BIT;
        match &self.segments[address.segment as usize] {
            Some(segment) => segment.read(at),
            None => self.unpacked.read(at),
        }
    }

    /// Drops a record and invalidates its address. Returns the number of other records that were moved.
    pub(super) fn drop_record(&mut self, address: RecordAddress) -> usize {
        let at = address.at & !DELETE_BIT;
        let Some(segment) = &mut self.segments[address.segment as usize] else {
            self.unpacked.dropped.insert(at);
            return 0;
        };
        // Copy on write, because a snapshot in progress may share the segment.
        let segment = Arc::make_mut(segment);
        match segment.drop_record(at) {
            Dropped::Kept { moved } => moved,
            Dropped::Last => {
                self.order.remove(&(segment.first, segment.serial));
                self.segments[address.segment as usize] = None;
                self.free.push(address.segment);
                0
            }
        }
    }

    /// Visits the kept records from revision `from` on in the order they were written. With `first`, the
    /// [`RecordAddress::number`] of a kept record of that revision, the walk starts there.
    pub(super) fn walk(
        &self,
        from: i64,
        mut first: Option<u64>,
        visit: &mut dyn FnMut(RecordAddress, Record) -> ControlFlow<()>,
    ) {
        let start = match first.map(|first| &self.segments[(first >> 32) as usize]) {
            Some(Some(segment)) => (segment.first, segment.serial),
            // The record is not packed yet.
            Some(None) => (i64::MAX, u64::MAX),
            // The preceding segment may also contain records at or after `from`.
            None => {
                let before = self.order.range(..(from, 0)).next_back();
                before.map_or((from, 0), |(key, _)| *key)
            }
        };
        let mut visit = |address: RecordAddress, record| {
            first.take_if(|first| *first == address.number());
            match first {
                Some(_) => ControlFlow::Continue(()),
                None => visit(address, record),
            }
        };
        let mut flow = ControlFlow::Continue(());
        for (_, &number) in self.order.range(start..) {
            let Some(segment) = &self.segments[number as usize] else {
                continue;
            };
            segment.walk(from, |at, record| {
                flow = visit(RecordAddress::new(number, at, &record), record);
                flow
            });
            if flow.is_break() {
                return;
            }
        }
        for (at, record) in &self.unpacked.records {
            if record.modified >= from
                && !self.unpacked.dropped.contains(at)
                && visit(
                    RecordAddress::new(self.unpacked.segment, *at, record),
                    record.clone(),
                )
                .is_break()
            {
                return;
            }
        }
    }

    #[cfg(test)]
    pub(super) fn held_bytes(&self) -> usize {
        let held = |segment: &Arc<Segment>| segment.held_bytes();
        self.segments.iter().flatten().map(held).sum::<usize>() + self.unpacked.packed_bytes
    }

    #[cfg(test)]
    pub(super) fn segments(&self) -> usize {
        self.segments.len()
    }

    /// Returns an immutable view of the history: the shared segments in order, then the new records packed into a
    /// final one.
    pub(super) fn freeze(&self) -> Vec<Arc<Segment>> {
        let packed = self
            .order
            .values()
            .filter_map(|number| self.segments[*number as usize].clone());
        let unpacked = (self.unpacked.dropped.len() < self.unpacked.records.len()).then(|| {
            Arc::new(Segment::pack(
                &self.unpacked.records,
                &self.unpacked.dropped,
                self.serial + 1,
            ))
        });
        packed.chain(unpacked).collect()
    }
}
