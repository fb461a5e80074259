//! The log writer: appends, syncs, segment rotation and purging.
//!
//! This file determines the order of disk operations. The format is in `format.rs`, recovery in `recovery.rs` and the
//! spare segment in `reserve.rs`.
//!
//! Medians from `examples/wal_costs.rs` on a two-core virtual machine: appending and syncing 1, 10 and 100 entries of
//! 280 bytes takes 78, 87 and 88 µs (the append alone 3, 3 and 6 µs). Opening 222,000 entries takes 0.14 s.
//!
//! # Disk space
//! An append never allocates disk space if the caller follows this rule: *after last seeing [`Wal::has_reserve`] return
//! true, admit at most [`Wal::reserve_bytes`] of data that is not yet appended*, counting each entry as its body plus
//! [`ENTRY_BYTES_MAX`]. That data fits into the spare segment, however full the active one is. Once the spare is taken,
//! stop admitting until [`Wal::prepare_reserve`] has created another; admitted data still fits. Callers should stay
//! within half the limit, because votes and snapshot marks also take space.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, DiskFile};
use crate::error::{OpenError, WalError};
use crate::folder::Folder;
use crate::format::{
    ALIGN, ENTRY_BYTES, FIRST_FRAME_BYTES_MAX, FramePosition, HEAD_BYTES, Item, Mark, MarkKind,
    Seed, Start, encode_frame, frame_bytes,
};
use crate::record::{Entry, Record, Vote};
use crate::recovery::Sealed;
use crate::reserve::{Reserve, SLICE_BYTES, fill};
use crate::snapshot::RecoveredSnapshot;
use crate::terms::Terms;

mod open;
mod restore;
mod snapshots;

pub use restore::RestoreError;

/// Maximum overhead of an entry: its record header, plus a frame header and padding if it is appended alone.
pub const ENTRY_BYTES_MAX: u64 = (ENTRY_BYTES + HEAD_BYTES + ALIGN) as u64;

/// The smallest segment that holds the first frame and some entries.
const SEGMENT_BYTES_MIN: u64 = 4096;
/// Limited because recovery loads a whole segment and lengths are 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Capacity to which the encoding buffer shrinks after a large append.
const BUFFER_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug)]
pub struct WalConfig {
    /// The data folder.
    pub dir: PathBuf,
    /// A separate folder for the segments, for example on a dedicated disk. Defaults to the data folder.
    pub log_dir: Option<PathBuf>,
    /// Size of a segment file, a multiple of 8 between 4 KiB and 1 GiB (rounded and clamped). One append
    /// must fit into one segment.
    pub segment_bytes: u64,
    /// Snapshot files kept; at least 1.
    pub snapshots_max: usize,
}

impl WalConfig {
    /// Returns the default configuration for `dir`.
    ///
    /// Segments are 64 MiB. At 20 MB/s one lasts three seconds, so the rotation time (about 1 ms) is negligible. A
    /// small store reserves 128 MiB including the spare, but writes only a few. Two snapshots are kept, the newest and
    /// a fallback; each is as large as the whole state.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            log_dir: None,
            segment_bytes: 64 << 20,
            snapshots_max: 2,
        }
    }

    #[must_use]
    pub fn with_log(self, log_dir: Option<&Path>) -> Self {
        Self {
            log_dir: log_dir.map(Path::to_owned),
            ..self
        }
    }
}

/// The ids of the log's owner. Written to a new folder and verified in an existing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: u64,
    pub member: u64,
}

/// The contents of an opened data folder. All of it is durable.
pub struct Recovered<D: Disk> {
    /// The folder was new.
    pub fresh: bool,
    /// The newest intact snapshot that the log continues.
    pub snapshot: Option<RecoveredSnapshot<D>>,
    /// The errors for which newer snapshots were skipped.
    pub snapshots_refused: Vec<OpenError>,
    /// The last vote.
    pub vote: Option<Vote>,
    /// Entries above the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// The torn tail that was removed.
    pub torn_tail: Option<TornTail>,
}

/// The result of [`Wal::inspect`].
pub struct Inspection<D: Disk> {
    pub identity: Identity,
    pub recovered: Recovered<D>,
    /// No store can start on the folder while these are held.
    pub locks: Vec<D::Lock>,
}

/// A torn tail: unacknowledged writes that were in flight at a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub file: PathBuf,
    pub offset: u64,
    pub bytes: u64,
}

/// An open log.
pub struct Wal<D: Disk> {
    disk: D,
    folder: Folder,
    identity: Identity,
    segment_bytes: u64,
    snapshots_max: usize,
    active: Active<D::File>,
    /// Older segments, ascending.
    sealed: VecDeque<Sealed>,
    reserve: Reserve<D::File>,
    /// Sequence of the next frame.
    sequence_next: u64,
    /// Sequence of the last frame known durable; below `sequence_next`.
    durable: u64,
    /// Terms of the entries above the newest snapshot.
    terms: Terms,
    vote: Option<Vote>,
    mark: Option<Mark>,
    /// A write or sync failed, so the state on disk is unknown.
    poisoned: bool,
    /// Reusable buffer for encoding frames.
    buffer: Vec<u8>,
    _locks: Vec<D::Lock>,
}

/// The segment being written.
struct Active<F> {
    number: u64,
    path: PathBuf,
    file: F,
    seed: Seed,
    /// Where the next frame goes.
    end: u64,
    /// The file size.
    bytes: u64,
    /// The offset up to which the file has been zero-filled.
    zeroed: u64,
    /// As in [`Sealed`].
    last_index: u64,
}

impl<F> Active<F> {
    /// Whether more zero-filling is due. It runs to twice the used length, which is early enough for a busy store and
    /// wastes little in a small one.
    fn needs_zero_fill(&self) -> bool {
        self.zeroed < self.bytes.min(2 * self.end)
    }

    /// Zero-filling of the spare segment starts at this point.
    fn is_quarter_full(&self) -> bool {
        self.end > self.bytes / 4
    }
}

impl<D: Disk> Wal<D> {
    /// Reads the folder's identity; `None` for a new folder. Takes no lock and changes nothing.
    ///
    /// # Errors
    /// When the identity file is damaged, of another version, or cannot be read.
    pub fn identity(disk: &D, dir: &Path) -> Result<Option<Identity>, OpenError> {
        Folder::new(dir).identity(disk)
    }

    /// Writes and syncs an empty frame, so that corruption of earlier frames cannot be mistaken for a torn tail.
    fn mark_end(&mut self) -> Result<(), WalError> {
        if self.active.end + HEAD_BYTES as u64 <= self.active.bytes {
            self.write_frame(std::iter::empty())?;
            self.sync()?;
        }
        Ok(())
    }

    /// Writes the records as one frame. After a crash, either none of them are recovered, or all of them and all
    /// earlier appends. They are durable only after [`Wal::sync`].
    ///
    /// # Errors
    /// `NoSpace` and `TooLarge`: nothing was written. Others are fatal.
    ///
    /// # Panics
    /// If an entry would leave a gap in the log, which could then not be reopened.
    pub fn append(&mut self, records: &[Record]) -> Result<(), WalError> {
        self.check()?;
        let mut next = self.terms.next_index();
        let mut bytes = 0;
        for record in records {
            bytes += Item::from(record).bytes();
            if let Record::Entry(entry) = record {
                assert!(
                    next.is_none_or(|next| entry.index <= next),
                    "entry {} would leave a gap in the log: the next index is {next:?}",
                    entry.index
                );
                next = Some(entry.index + 1);
            }
        }
        if records.is_empty() {
            return Ok(());
        }
        self.rotate_if_full(bytes)?;
        self.write_frame(records.iter().map(Item::from))?;
        for record in records {
            match record {
                Record::Entry(entry) => {
                    self.terms.push(entry.index, entry.term);
                    self.active.last_index = self.active.last_index.max(entry.index);
                }
                Record::Vote(vote) => self.vote = Some(*vote),
            }
        }
        Ok(())
    }

    /// Makes all appends durable. Does nothing if they already are.
    ///
    /// # Errors
    /// All errors are fatal: any append since the last successful sync may be lost, and a retry may report success for
    /// data that the kernel has dropped.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.check()?;
        if self.durable + 1 == self.sequence_next {
            return Ok(());
        }
        let synced = self.active.file.sync_data();
        self.poison(synced, "sync")?;
        self.durable = self.sequence_next - 1;
        Ok(())
    }

    /// Returns the record bytes that are guaranteed to fit while a spare segment exists; also the largest append. See
    /// "Disk space" in the module documentation.
    #[must_use]
    pub const fn reserve_bytes(&self) -> u64 {
        self.segment_bytes - FIRST_FRAME_BYTES_MAX as u64
    }

    /// Whether the spare segment is ready and zero-filling is far enough ahead.
    #[must_use]
    pub fn has_reserve(&self) -> bool {
        !self.active.needs_zero_fill()
            && if self.active.is_quarter_full() {
                self.reserve.is_filled()
            } else {
                self.reserve.is_ready()
            }
    }

    /// Spends about a millisecond on creating the spare segment or zero-filling. Returns true when no work remains.
    /// Call repeatedly between appends while [`Wal::has_reserve`] is false.
    ///
    /// # Errors
    /// `NoSpace`: close admission and try again later. Others are fatal.
    pub fn prepare_reserve(&mut self) -> Result<bool, WalError> {
        self.check()?;
        if self.active.needs_zero_fill() {
            self.zero_ahead()?;
        } else if !self.has_reserve() {
            let prepared = self
                .reserve
                .prepare(&self.disk, &self.folder, self.segment_bytes);
            self.poisoned |= prepared.as_ref().is_err_and(WalError::is_fatal);
            prepared?;
        }
        Ok(self.has_reserve())
    }

    /// Zero-fills one slice after the end of the active segment. Syncs pending frames first, so that a failure to
    /// persist them is reported as a failed log sync.
    fn zero_ahead(&mut self) -> Result<(), WalError> {
        self.sync()?;
        let Active {
            path,
            file,
            end,
            bytes,
            zeroed,
            ..
        } = &mut self.active;
        let from = (*zeroed).max(*end);
        let slice = (*bytes - from).min(SLICE_BYTES);
        let written = fill(file, from, slice).map_err(|error| WalError::io("write", path, error));
        self.poisoned |= written.as_ref().is_err_and(WalError::is_fatal);
        written?;
        *zeroed = from + slice;
        Ok(())
    }

    /// Removes the segments that hold only entries up to `index`, but never past the newest snapshot. Recycles the
    /// first one if there is no spare. Returns the number removed.
    ///
    /// An older snapshot is usable as a fallback only while the entries after it remain.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn purge(&mut self, index: u64) -> Result<usize, WalError> {
        self.check()?;
        let index = index.min(self.mark.map_or(0, |mark| mark.index));
        let mut removed = 0;
        while let Some(oldest) = self.sealed.front().filter(|s| s.last_index <= index) {
            let path = self.folder.segment(oldest.number);
            let recycle = matches!(self.reserve, Reserve::None) && self.has_segment_size(&path);
            let result = if recycle {
                self.disk.rename(&path, &self.folder.reserve())
            } else {
                self.disk.remove(&path)
            };
            // Sync after each removal, oldest first, so that a power failure cannot leave a gap.
            let result = result.and_then(|()| self.disk.sync_dir(self.folder.log()));
            self.poisoned |= result.is_err();
            result.map_err(|source| WalError::Io {
                operation: "remove",
                file: path,
                source,
            })?;
            if recycle {
                self.reserve = Reserve::Ready {
                    recycled: true,
                    zeros: None,
                };
            }
            self.sealed.pop_front();
            removed += 1;
        }
        Ok(removed)
    }

    /// Whether the file has the currently configured segment size.
    fn has_segment_size(&self, path: &Path) -> bool {
        self.disk
            .open(path)
            .and_then(|file| file.bytes())
            .is_ok_and(|bytes| bytes == self.segment_bytes)
    }

    /// Returns the number of segments, excluding the spare. When it exceeds `max-wals`, the caller should take a
    /// snapshot and purge.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.sealed.len() + 1
    }

    /// Syncs, writes an end marker so that earlier frames cannot be mistaken for a torn tail, and unlocks the folder.
    ///
    /// # Errors
    /// As [`Wal::sync`].
    pub fn close(mut self) -> Result<(), WalError> {
        self.sync()?;
        self.mark_end()
    }

    fn check(&self) -> Result<(), WalError> {
        if self.poisoned {
            Err(WalError::Poisoned)
        } else {
            Ok(())
        }
    }

    /// Poisons the log if `result` is an error, because the state on disk is then unknown. That includes a full disk:
    /// it cannot occur with preallocated blocks, and otherwise part of the frame may have been written.
    fn poison(
        &mut self,
        result: std::io::Result<()>,
        operation: &'static str,
    ) -> Result<(), WalError> {
        result.map_err(|source| {
            self.poisoned = true;
            WalError::Io {
                operation,
                file: self.active.path.clone(),
                source,
            }
        })
    }

    /// Rotates to the next segment if a frame with `records_bytes` does not fit into the active one.
    fn rotate_if_full(&mut self, records_bytes: usize) -> Result<(), WalError> {
        let bytes = frame_bytes(records_bytes) as u64;
        if bytes > self.reserve_bytes() {
            return Err(WalError::TooLarge {
                bytes,
                bytes_max: self.reserve_bytes(),
            });
        }
        if self.active.end + bytes > self.active.bytes {
            self.rotate()
        } else {
            Ok(())
        }
    }

    /// Appends one frame to the active segment, which must have space for it.
    fn write_frame<'a>(&mut self, items: impl Iterator<Item = Item<'a>>) -> Result<(), WalError> {
        let position = FramePosition {
            sequence: self.sequence_next,
            durable: self.durable,
        };
        encode_frame(
            &mut self.buffer,
            self.active.seed,
            self.active.end,
            position,
            items,
        );
        let written = self.active.file.write_at(&self.buffer, self.active.end);
        self.poison(written, "write")?;
        self.active.end += self.buffer.len() as u64;
        self.sequence_next += 1;
        self.buffer.shrink_to(BUFFER_BYTES_MAX);
        Ok(())
    }

    /// Starts the next segment. It gets its final name only after all earlier frames and its own first frame are
    /// durable.
    fn rotate(&mut self) -> Result<(), WalError> {
        // The old segment needs no more zero-filling.
        self.active.zeroed = self.active.bytes;
        // The spare is missing only if the caller broke the disk space rule.
        while !self.reserve.is_ready() {
            self.prepare_reserve()?;
        }
        self.sync()?;
        let number = self.active.number + 1;
        let recycled = matches!(self.reserve, Reserve::Ready { recycled: true, .. });
        let seed = Seed::new(self.identity, number);
        let position = FramePosition {
            sequence: self.sequence_next,
            durable: self.durable,
        };
        let start = Start {
            number,
            previous_end: self.active.end,
            recycled,
        };
        let (spare, path) = (self.folder.reserve(), self.folder.segment(number));
        encode_frame(
            &mut self.buffer,
            seed,
            0,
            position,
            first_frame_items(start, self.mark, self.vote),
        );
        let started = self.disk.open(&spare).and_then(|file| {
            file.write_at(&self.buffer, 0)?;
            file.sync_data()?;
            self.disk.rename(&spare, &path)?;
            self.disk.sync_dir(self.folder.log())?;
            Ok(file)
        });
        self.poisoned |= started.is_err();
        let file = started.map_err(|source| WalError::Io {
            operation: "begin",
            file: path.clone(),
            source,
        })?;
        self.sealed.push_back(Sealed {
            number: self.active.number,
            last_index: self.active.last_index,
        });
        let end = self.buffer.len() as u64;
        self.active = Active {
            number,
            path,
            file,
            seed,
            end,
            bytes: self.segment_bytes,
            zeroed: self.reserve.written_to(self.segment_bytes),
            last_index: 0,
        };
        self.reserve = Reserve::None;
        self.durable = self.sequence_next;
        self.sequence_next += 1;
        Ok(())
    }
}

/// Returns the records that begin a new segment.
fn first_frame_items(
    start: Start,
    mark: Option<Mark>,
    vote: Option<Vote>,
) -> impl Iterator<Item = Item<'static>> {
    std::iter::once(Item::Start(start))
        .chain(mark.map(|mark| Item::Mark(mark, MarkKind::Continues)))
        .chain(vote.map(Item::Vote))
}
