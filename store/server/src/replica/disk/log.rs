//! The write-ahead log, shared by the disk thread and the snapshot thread.
//! Converts appends to records, then writes and syncs them.

use std::sync::Arc;
use std::time::Instant;

use store_member::effects::{Append, Envelope};
use store_member::record::EntryKind;
use store_wal::{Disk, ENTRY_BYTES_MAX, Entry, Record, Vote, Wal, WalError};

use crate::process::counters::Counters;
use crate::process::delays::Cause;
use crate::process::fatal::Exit;

/// Maximum bytes per write, including record overhead. Bounds the write buffer.
const WRITE_BYTES_MAX: u64 = 8 << 20;

pub(crate) struct Log<D: Disk> {
    /// `None` after `close`.
    wal: Option<Wal<D>>,
    counters: Arc<Counters>,
    /// Reused buffer, empty between appends.
    records: Vec<Record>,
    /// [`WRITE_BYTES_MAX`], capped at half a segment because a write must fit into one segment.
    write_bytes_max: u64,
}

/// The result of syncing a batch of appends.
pub(crate) struct Durable {
    /// Number of the last append.
    pub(crate) number: u64,
    /// Peer messages that waited for the sync.
    pub(crate) released: Vec<Envelope>,
    /// Total size of the entry bodies.
    pub(crate) bytes: usize,
}

impl<D: Disk> Log<D> {
    pub(crate) fn new(wal: Wal<D>, counters: Arc<Counters>) -> Self {
        Self {
            write_bytes_max: WRITE_BYTES_MAX.min(wal.reserve_bytes() / 2),
            wal: Some(wal),
            counters,
            records: Vec::new(),
        }
    }

    /// Panics after `close`. Invariant: all appends are queued before `Stop`.
    pub(crate) fn wal(&mut self) -> &mut Wal<D> {
        self.wal
            .as_mut()
            .expect("the log is used after it was closed")
    }

    /// Closes the log and unlocks the data folder.
    pub(crate) fn close(&mut self) -> Result<(), WalError> {
        self.wal.take().map_or(Ok(()), Wal::close)
    }

    /// Writes the appends and syncs once. Calls `wait` while the disk is full, and gives up with `None` if it returns
    /// false. Any other error exits the process.
    pub(crate) fn append(
        &mut self,
        appends: Vec<Append>,
        mut wait: impl FnMut(&mut Self) -> bool,
    ) -> Option<Durable> {
        let started = Instant::now();
        let mut durable = Durable {
            number: 0,
            released: Vec::new(),
            bytes: 0,
        };
        let (mut entries, mut unwritten) = (0, 0);
        for append in appends {
            durable.number = append.number;
            durable.released.extend(append.then);
            entries += append.entries.len();
            for entry in append.entries {
                durable.bytes += entry.body.len();
                unwritten += entry.body.len() as u64 + ENTRY_BYTES_MAX;
                self.records.push(Record::Entry(Entry {
                    index: entry.index,
                    term: entry.term,
                    kind: kind(entry.kind),
                    body: entry.body,
                }));
                if unwritten >= self.write_bytes_max {
                    self.write(&mut wait)?;
                    unwritten = 0;
                }
            }
            if let Some(vote) = append.vote {
                self.records.push(Record::Vote(Vote {
                    term: vote.term,
                    vote: vote.voted_for,
                    commit: vote.commit,
                }));
            }
        }
        self.write(&mut wait)?;
        let written = Instant::now();
        if let Err(error) = self.wal().sync() {
            Exit::DiskFailed.end(&error, error.hint().as_deref());
        }
        let counters = &self.counters;
        counters.wal_write.observe(written - started);
        counters.wal_sync.observe(written.elapsed());
        counters
            .delays
            .record(Cause::Disk, started, started.elapsed());
        counters.wal_bytes.add(durable.bytes as u64);
        counters.wal_entries.add(entries as u64);
        Some(durable)
    }

    /// Writes the collected records.
    fn write(&mut self, wait: &mut impl FnMut(&mut Self) -> bool) -> Option<()> {
        loop {
            let records = std::mem::take(&mut self.records);
            let written = self.wal().append(&records);
            self.records = records;
            match written {
                Ok(()) => break,
                // No record was written, so the write can be retried.
                Err(WalError::NoSpace { .. }) => {
                    if !wait(self) {
                        self.records.clear();
                        return None;
                    }
                }
                Err(error) => Exit::DiskFailed.end(&error, error.hint().as_deref()),
            }
        }
        self.records.clear();
        Some(())
    }
}

/// The on-disk number of an entry kind. Never renumber.
pub(crate) const fn kind(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Normal => 0,
        EntryKind::Members => 1,
        EntryKind::MembersJoint => 2,
        EntryKind::Bootstrap => 3,
    }
}
