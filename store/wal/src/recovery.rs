//! Reads all segments in order and determines whether the log ends cleanly, is torn, or is corrupt.
//! Changes nothing; [`crate::wal`] does the repairs.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use memmap2::{Advice, MmapMut};

use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;
use crate::folder::Folder;
use crate::format::{ALIGN, FrameHeader, FramePosition, Item, Items, Seed, Start};
use crate::replay::Replay;
use crate::wal::{Identity, TornTail};

/// A segment that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sealed {
    pub(crate) number: u64,
    /// Highest entry index it ever held; 0 when it held none.
    pub(crate) last_index: u64,
}

/// The result of reading all segments.
#[derive(Debug)]
pub(crate) struct LogScan {
    pub(crate) replay: Replay,
    /// All segments except the last, in order.
    pub(crate) sealed: Vec<Sealed>,
    /// The last segment.
    pub(crate) active: Sealed,
    /// Offset in the last segment of the first frame that is not proven durable by a later one.
    pub(crate) unconfirmed: u64,
    /// Where the next frame goes in the last segment.
    pub(crate) end: u64,
    /// File size of the last segment.
    pub(crate) active_bytes: u64,
    /// Sequence of the next frame.
    pub(crate) sequence_next: u64,
    /// The torn tail after `end`, if any.
    pub(crate) torn_tail: Option<TornTail>,
}

/// Reads all segments.
pub(crate) fn read<D: Disk>(
    disk: &D,
    folder: &Folder,
    identity: Identity,
) -> Result<LogScan, OpenError> {
    let names = disk
        .list(folder.log())
        .map_err(|e| OpenError::io("list", folder.log(), e))?;
    let numbers = Folder::segment_numbers(&names);
    let missing = |what: String| OpenError::Missing {
        dir: folder.log().to_owned(),
        what,
    };
    let Some((&last, sealed_numbers)) = numbers.split_last() else {
        return Err(OpenError::NoLog {
            dir: folder.log().to_owned(),
        });
    };
    let mut replay = Replay::default();
    let mut sealed = Vec::new();
    let mut previous = None;
    for &number in sealed_numbers {
        let path = folder.segment(number);
        let bytes = load(disk, &path)?;
        let scan = walk(
            &mut replay,
            previous.take(),
            &path,
            &bytes,
            Seed::new(identity, number),
            number,
        )?;
        sealed.push(Sealed {
            number,
            last_index: scan.last_index,
        });
        previous = Some((path, scan));
        if !numbers.contains(&(number + 1)) {
            return Err(missing(format!("log file {:016x}.wal", number + 1)));
        }
    }
    let path = folder.segment(last);
    let bytes = load(disk, &path)?;
    let seed = Seed::new(identity, last);
    let scan = walk(&mut replay, previous, &path, &bytes, seed, last)?;
    let torn_bytes = tail(&path, &bytes, seed, &scan)?;
    let end = scan.end as u64;
    Ok(LogScan {
        unconfirmed: scan.unconfirmed.front().map_or(end, |at| *at as u64),
        replay,
        sealed,
        active: Sealed {
            number: last,
            last_index: scan.last_index,
        },
        end,
        active_bytes: bytes.len() as u64,
        sequence_next: scan.sequence_next,
        torn_tail: torn_bytes.map(|bytes| TornTail {
            file: path,
            offset: end,
            bytes,
        }),
    })
}

/// Read size: large enough for any disk, and small compared with a member's other memory.
const CHUNK_BYTES: usize = 256 << 10;

/// Reads a segment into an anonymous mapping, which is returned to the system on drop. The allocator would keep a heap
/// buffer, costing an idle member 60 MiB after startup.
fn load<D: Disk>(disk: &D, path: &Path) -> Result<MmapMut, OpenError> {
    let read = |e| OpenError::io("read", path, e);
    let file = disk
        .open(path)
        .map_err(|e| OpenError::io("open", path, e))?;
    // The maximum segment size bounds this length. Even in a longer, foreign file, parsing stops at the first invalid
    // frame.
    let length = usize::try_from(file.bytes().map_err(read)?).unwrap_or(usize::MAX);
    let mut bytes = MmapMut::map_anon(length).map_err(read)?;
    // Saves 16,000 page faults per segment where the kernel supports it.
    let _ = bytes.advise(Advice::HugePage);
    // Skip all-zero pieces so that their pages use no memory. That is most of a new segment, and matters on small
    // machines.
    let mut chunk = vec![0; CHUNK_BYTES];
    for (number, target) in bytes.chunks_mut(CHUNK_BYTES).enumerate() {
        let chunk = &mut chunk[..target.len()];
        let offset = (number * CHUNK_BYTES) as u64;
        file.read_at(chunk, offset).map_err(read)?;
        if last_written(chunk).is_some() {
            target.copy_from_slice(chunk);
        }
    }
    Ok(bytes)
}

/// One segment, up to its first invalid frame.
struct SegmentScan {
    end: usize,
    /// Offsets of the frames that are not proven durable by a later one.
    unconfirmed: VecDeque<usize>,
    records: u64,
    last_index: u64,
    sequence_next: u64,
    recycled: bool,
}

/// Reads one segment up to its first invalid frame. `previous` is the one before it.
fn walk(
    replay: &mut Replay,
    previous: Option<(PathBuf, SegmentScan)>,
    path: &Path,
    bytes: &[u8],
    seed: Seed,
    number: u64,
) -> Result<SegmentScan, OpenError> {
    let damaged = |record, offset: usize, reason| OpenError::Damaged {
        file: path.to_owned(),
        record,
        offset: offset as u64,
        reason,
    };
    let (mut items, head) = frame(bytes, seed, 0)
        .ok_or_else(|| damaged(0, 0, "the segment's first frame is invalid"))?;
    let start = match items.next() {
        Ok(Some(Item::Start(start))) if start.number == number => start,
        _ => {
            return Err(damaged(
                0,
                0,
                "the segment's start record is missing or does not match the file name",
            ));
        }
    };
    check_continuity(previous, &start, head.position)?;
    let mut scan = SegmentScan {
        end: 0,
        unconfirmed: VecDeque::new(),
        records: 1,
        last_index: 0,
        sequence_next: head.position.sequence,
        recycled: start.recycled,
    };
    let mut next = Some((items, head));
    while let Some((mut items, head)) = next {
        while let Some(item) = items
            .next()
            .map_err(|r| damaged(scan.records, scan.end, r))?
        {
            replay
                .apply(item)
                .map_err(|r| damaged(scan.records, scan.end, r))?;
            scan.records += 1;
            if let Item::Entry { index, .. } = item {
                scan.last_index = scan.last_index.max(index);
            }
        }
        scan.unconfirmed.push_back(scan.end);
        scan.end += head.frame_bytes();
        scan.sequence_next += 1;
        let unconfirmed = scan.sequence_next - 1 - head.position.durable;
        while scan.unconfirmed.len() as u64 > unconfirmed {
            scan.unconfirmed.pop_front();
        }
        next = frame(bytes, seed, scan.end)
            .filter(|(_, head)| head.position.sequence == scan.sequence_next);
    }
    Ok(scan)
}

/// Checks that a segment continues exactly where `previous` ends. The previous segment was fully durable, so a mismatch
/// is corruption, not a torn tail.
fn check_continuity(
    previous: Option<(PathBuf, SegmentScan)>,
    start: &Start,
    position: FramePosition,
) -> Result<(), OpenError> {
    let Some((file, previous)) = previous else {
        return Ok(());
    };
    let end = previous.end as u64;
    if start.previous_end == end && position.sequence == previous.sequence_next {
        return Ok(());
    }
    Err(OpenError::Damaged {
        file,
        record: previous.records,
        offset: end,
        reason: "the next segment proves that the log continued here",
    })
}

fn frame<'a>(bytes: &'a [u8], seed: Seed, offset: usize) -> Option<(Items<'a>, FrameHeader)> {
    let head = FrameHeader::parse_at(bytes, seed, offset)?;
    Some((head.items(bytes, seed, offset)?, head))
}

/// Applies the rule in `format.rs` to the bytes after the last valid frame. Returns the length of the torn tail, if
/// any.
fn tail(
    path: &Path,
    bytes: &[u8],
    seed: Seed,
    scan: &SegmentScan,
) -> Result<Option<u64>, OpenError> {
    let Some(written) = last_written(&bytes[scan.end..]) else {
        return Ok(None);
    };
    let written = scan.end + written + 1;
    let mut torn_end = None;
    for offset in (scan.end..written).step_by(ALIGN) {
        if let Some(head) = FrameHeader::parse_at(bytes, seed, offset) {
            if head.position.durable >= scan.sequence_next {
                return Err(OpenError::Damaged {
                    file: path.to_owned(),
                    record: scan.records,
                    offset: scan.end as u64,
                    reason: "later records prove that it had been synced",
                });
            }
            torn_end = Some((offset + head.frame_bytes()).min(bytes.len()));
        }
    }
    // A recycled file contains old frames. They are harmless because their CRC seed differs.
    if !scan.recycled {
        torn_end = torn_end.max(Some(written));
    }
    Ok(torn_end.map(|end| (end - scan.end) as u64))
}

/// Returns the position of the last non-zero byte. Compares whole blocks, because there may be 64 MiB of zeros.
fn last_written(bytes: &[u8]) -> Option<usize> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let blocks = bytes.chunks(ZEROS.len()).enumerate().rev();
    let (number, block) = blocks
        .into_iter()
        .find(|(_, block)| **block != ZEROS[..block.len()])?;
    let within = block.iter().rposition(|byte| *byte != 0)?;
    Some(number * ZEROS.len() + within)
}
