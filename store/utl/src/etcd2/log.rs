//! Reads `member/wal`: a sequence of records, split into files of 64 MB.
//!
//! ```text
//! record: length 8 (little-endian) | walpb.Record | padding to 8 bytes
//! length: the low 56 bits are the message size; if the top bit is set, bits 56 to 58 are the padding size
//! ```
//! Files are preallocated, so a zero length marks the end. Checksums are cumulative over the data of all records, and
//! each file starts with a record that carries the checksum so far.

use std::fs;
use std::path::{Path, PathBuf};

use agent::Failure;
use bytes::Bytes;
use prost::Message as _;

use super::damaged;
use super::message::{LogSnapshot, RaftEntry, Record};

const LENGTH_BYTES: usize = 8;
/// Disks write whole sectors, so an all-zero sector in the last record indicates a torn write.
const SECTOR_BYTES: usize = 512;

/// `walpb.Record.type`.
mod kind {
    pub(super) const METADATA: i64 = 1;
    pub(super) const ENTRY: i64 = 2;
    pub(super) const STATE: i64 = 3;
    pub(super) const CRC: i64 = 4;
    pub(super) const SNAPSHOT: i64 = 5;
}

/// The log after a snapshot.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Consecutive entries.
    pub(super) entries: Vec<RaftEntry>,
    /// The log ends in a partial record.
    pub(super) torn: bool,
}

/// Reads the entries after the one with `index` and `term`.
///
/// Includes entries that are not marked as committed, because they may have been acknowledged to a client.
pub(super) fn read(dir: &Path, (index, term): (u64, u64)) -> Result<Log, Failure> {
    let files = files(dir, index)?;
    let mut log = Log::default();
    let mut crc = 0;
    let last = files.len().saturating_sub(1);
    for (at, path) in files.iter().enumerate() {
        let content = fs::read(path)
            .map_err(|cause| Failure::during(&format!("read {}", path.display()), &cause))?;
        let mut reader = Reader {
            content: Bytes::from(content),
            at: 0,
        };
        loop {
            let offset = reader.at;
            let fault = |detail: &str| damaged(path, format_args!("{detail} at byte {offset}"));
            let record = match reader.next(&mut crc) {
                Step::Record(record) => record,
                Step::End => break,
                Step::Torn if at == last => {
                    log.torn = true;
                    break;
                }
                Step::Torn => return Err(fault("truncated record")),
                Step::Damaged(detail) => return Err(fault(detail)),
            };
            apply_record(&mut log, record, (index, term)).map_err(|detail| fault(&detail))?;
        }
    }
    Ok(log)
}

/// Returns the files in order, starting with the last one that begins at or before `index`. Names are
/// `<number>-<index>.wal` with 16 hex digits each.
fn files(dir: &Path, index: u64) -> Result<Vec<PathBuf>, Failure> {
    let failed =
        |cause: std::io::Error| Failure::during(&format!("read {}", dir.display()), &cause);
    let mut named = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let numbers = path.file_name().and_then(|name| {
            let (number, first) = name.to_str()?.strip_suffix(".wal")?.split_once('-')?;
            let read = |text| u64::from_str_radix(text, 16).ok();
            Some((read(number)?, read(first)?))
        });
        named.extend(numbers.map(|numbers| (numbers, path)));
    }
    named.sort_unstable();
    let from = named.iter().rposition(|((_, first), _)| *first <= index);
    let Some(from) = from else {
        return Err(damaged(
            dir,
            format_args!("the log after entry {index} is missing"),
        ));
    };
    let named = named.split_off(from);
    for pair in named.windows(2) {
        let ((number, _), (next, _)) = (pair[0].0, pair[1].0);
        if number + 1 != next {
            let number = number + 1;
            return Err(damaged(dir, format_args!("log file {number} is missing")));
        }
    }
    Ok(named.into_iter().map(|(_, path)| path).collect())
}

fn apply_record(log: &mut Log, record: Record, (index, term): (u64, u64)) -> Result<(), String> {
    match record.kind {
        kind::ENTRY => {
            let entry = RaftEntry::decode(record.data).map_err(|_| "expected an entry")?;
            let Some(position) = entry.index.checked_sub(index + 1) else {
                return Ok(());
            };
            // A new leader may have overwritten entries of its predecessor.
            let position = usize::try_from(position).unwrap_or(usize::MAX);
            if position > log.entries.len() {
                let missing = index + 1 + log.entries.len() as u64;
                return Err(format!("entry {missing} is missing before {}", entry.index));
            }
            log.entries.truncate(position);
            log.entries.push(entry);
        }
        kind::SNAPSHOT => {
            let mark =
                LogSnapshot::decode(record.data).map_err(|_| "expected a snapshot marker")?;
            if mark.index == index && mark.term != term {
                return Err(format!(
                    "entry {index} has term {}, but {term} in the snapshot",
                    mark.term
                ));
            }
        }
        kind::METADATA | kind::STATE | kind::CRC => {}
        other => return Err(format!("unknown record type {other}")),
    }
    Ok(())
}

/// Reads the records of one file.
struct Reader {
    content: Bytes,
    at: usize,
}

enum Step {
    Record(Record),
    End,
    /// A partially written record.
    Torn,
    Damaged(&'static str),
}

impl Reader {
    fn next(&mut self, crc: &mut u32) -> Step {
        let Some(head) = self.content[self.at..].first_chunk::<LENGTH_BYTES>() else {
            return match self.content.len() - self.at {
                0 => Step::End,
                _ => Step::Torn,
            };
        };
        let head = u64::from_le_bytes(*head);
        if head == 0 {
            return Step::End;
        }
        let length = (head & ((1 << 56) - 1)) as usize;
        let padding = match head >> 63 {
            1 => (head >> 56 & 7) as usize,
            _ => 0,
        };
        let begin = self.at + LENGTH_BYTES;
        let Some(end) = length.checked_add(padding).and_then(|more| {
            let end = begin.checked_add(more)?;
            (end <= self.content.len()).then_some(end)
        }) else {
            return Step::Torn;
        };
        let bytes = self.content.slice(begin..begin + length);
        let fault = |detail| match never_written(&self.content, begin, length) {
            true => Step::Torn,
            false => Step::Damaged(detail),
        };
        let Ok(record) = Record::decode(bytes.clone()) else {
            return fault("expected a record");
        };
        if record.kind == kind::CRC {
            if *crc != 0 && record.crc != *crc {
                return fault("checksum mismatch with the previous file");
            }
            *crc = record.crc;
        } else {
            *crc = crc32c::crc32c_append(*crc, &record.data);
            if record.crc != *crc {
                return fault("checksum mismatch");
            }
        }
        self.at = end;
        Step::Record(record)
    }
}

/// Whether one of the record's sectors is zero from the record on. The whole last sector counts, because an intact
/// record may end in zeros.
pub(super) fn never_written(file: &[u8], offset: usize, length: usize) -> bool {
    let end = (offset + length).next_multiple_of(SECTOR_BYTES);
    let bytes = &file[offset..end.min(file.len())];
    let first = SECTOR_BYTES - offset % SECTOR_BYTES;
    let (head, rest) = bytes.split_at(first.min(bytes.len()));
    let mut sectors = std::iter::once(head).chain(rest.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}
