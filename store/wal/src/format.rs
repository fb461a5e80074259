//! The segment file format, and the rule that distinguishes a torn tail from corruption.
//!
//! A log is a sequence of equally sized segment files, `<number as 16 hex digits>.wal`, written sequentially. A segment
//! holds consecutive 8-byte-aligned frames, starting at offset 0. Each [`crate::Wal::append`] writes one frame, so a
//! batch is recovered completely or not at all.
//!
//! ```text
//! frame   0  magic "MWF1"                       all integers little-endian
//!         4  CRC32C of the head: seed, offset of the frame, bytes 8..32
//!         8  sequence: 1 on the first frame of the log, one more on each, across segments
//!        16  window: sequence - (sequence of the last frame known durable when this was written)
//!        20  length of the body
//!        24  number of records in the body
//!        28  CRC32C of the body: seed, body, padding
//!        32  body: records back to back, then zeros up to a multiple of 8
//! record  0  tag   1  kind   2  zero   4  length of the content   8  three or two u64 by tag, content
//! ```
//!
//! The seed is the CRC32C of the cluster id, member id and segment number. Segment numbers that differ only in their
//! low 32 bits never share a seed (a CRC detects all bursts of up to 32 bits), and the same bytes never have the same
//! CRC under different seeds. So an old frame in a recycled file is never mistaken for a new one, and a spare file need
//! not be zeroed.
//!
//! The first frame of a segment repeats the state that must survive the purge of older segments: the newest snapshot
//! mark and the last vote. It also records where the previous segment ended. A segment gets its final name only after
//! that frame and the whole previous segment are durable.
//!
//! # Torn or damaged
//! After a power failure, any subset of the unsynced writes may be on disk, each possibly in part:
//!
//! ```text
//!   sequence    1      2      3   |   4      5      6
//!             [ok]   [ok]   [ok]  |  [~~]   [ok]   [--]      3 was synced, 4 5 6 were not
//!   window      1      1      1   |   1      2      3        5 records: durable up to 3 (5 - 2)
//! ```
//! Reading stops at the first invalid frame, here 4. **If any later frame header records that 4 was durable (sequence -
//! window >= 4), the log is corrupt and is refused. Otherwise frame 4 and all later ones belong to the unsynced batch,
//! were never acknowledged, and are truncated**: overwritten with zeros and synced before any other write. A segment
//! that has a successor was fully durable, so it is corrupt unless it ends exactly where the successor records.
//!
//! Corruption of the last frames, with nothing written after them, is indistinguishable from a torn tail. To limit
//! this, opening and closing the log each write an empty frame after a sync. Data from before the last start or clean
//! shutdown is therefore never truncated.
//!
//! The format assumes that overwriting part of a sector leaves its other bytes intact (SQLite's "powersafe overwrite").

use crate::checksum;
use crate::record::{Entry, Record, Vote};
use crate::wal::Identity;

/// Bytes of a frame before its body.
pub(crate) const HEAD_BYTES: usize = 32;
/// Frame alignment, and the step size when scanning for frames.
pub(crate) const ALIGN: usize = 8;
/// The largest record header: an 8-byte prefix and three integers.
const RECORD_BYTES: usize = 32;
/// Bytes of an entry's record besides its body.
pub(crate) const ENTRY_BYTES: usize = 24;
/// The longest first frame: start, mark and vote.
pub(crate) const FIRST_FRAME_BYTES_MAX: usize = HEAD_BYTES + 3 * RECORD_BYTES;
/// The digit is the frame format. Changing it also requires a new folder version.
const MAGIC: [u8; 4] = *b"MWF1";

const TAG_ENTRY: u8 = 1;
const TAG_VOTE: u8 = 2;
const TAG_START: u8 = 3;
const TAG_MARK: u8 = 4;

/// Identifies a completed snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// How a snapshot relates to the entries before its mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkKind {
    /// The snapshot was taken of this log.
    Continues = 0,
    /// The snapshot came from another member. All entries before the mark are discarded.
    Replaces = 1,
}

/// First record of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The segment number, which must match the file name.
    pub(crate) number: u64,
    /// Where the segment before it ended; 0 in the very first.
    pub(crate) previous_end: u64,
    /// The file held an older segment, so the bytes after the last frame may be non-zero.
    pub(crate) recycled: bool,
}

/// A record in a frame. Entry bodies are borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Item<'a> {
    Entry {
        index: u64,
        term: u64,
        kind: u8,
        body: &'a [u8],
    },
    Vote(Vote),
    Start(Start),
    Mark(Mark, MarkKind),
}

impl<'a> From<&'a Record> for Item<'a> {
    fn from(record: &'a Record) -> Self {
        match record {
            Record::Entry(Entry {
                index,
                term,
                kind,
                body,
            }) => Item::Entry {
                index: *index,
                term: *term,
                kind: *kind,
                body,
            },
            Record::Vote(vote) => Item::Vote(*vote),
        }
    }
}

impl Item<'_> {
    /// Returns the encoded size.
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Item::Entry { body, .. } => ENTRY_BYTES + body.len(),
            Item::Mark(..) => RECORD_BYTES - 8,
            Item::Vote(_) | Item::Start(_) => RECORD_BYTES,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |tag: u8, kind: u8, length: u32, fields: &[u64]| {
            out.extend_from_slice(&[tag, kind, 0, 0]);
            out.extend_from_slice(&length.to_le_bytes());
            for field in fields {
                out.extend_from_slice(&field.to_le_bytes());
            }
        };
        match *self {
            Item::Entry {
                index,
                term,
                kind,
                body,
            } => {
                put(TAG_ENTRY, kind, length_u32(body.len()), &[index, term]);
                out.extend_from_slice(body);
            }
            Item::Vote(Vote { term, vote, commit }) => put(TAG_VOTE, 0, 0, &[term, vote, commit]),
            Item::Start(Start {
                number,
                previous_end,
                recycled,
            }) => {
                put(
                    TAG_START,
                    0,
                    0,
                    &[number, previous_end, u64::from(recycled)],
                );
            }
            Item::Mark(Mark { index, term }, kind) => put(TAG_MARK, kind as u8, 0, &[index, term]),
        }
    }
}

/// Reads the records of a body, in order.
pub(crate) struct Items<'a> {
    rest: &'a [u8],
    left: u32,
}

impl<'a> Items<'a> {
    /// Returns the next record. Fails if the body is malformed despite a valid CRC.
    pub(crate) fn next(&mut self) -> Result<Option<Item<'a>>, &'static str> {
        if self.left == 0 {
            // Padding only.
            return if self.rest.len() < ALIGN {
                Ok(None)
            } else {
                Err("unexpected bytes after the last record")
            };
        }
        self.left -= 1;
        let prefix = self.take(8)?;
        let (tag, kind, length) = (prefix[0], prefix[1], read_u32(prefix, 4) as usize);
        let item = match tag {
            TAG_ENTRY => {
                let fields = self.take(16)?;
                let body = self.take(length)?;
                Item::Entry {
                    index: read_u64(fields, 0),
                    term: read_u64(fields, 8),
                    kind,
                    body,
                }
            }
            TAG_VOTE => {
                let fields = self.take(24)?;
                Item::Vote(Vote {
                    term: read_u64(fields, 0),
                    vote: read_u64(fields, 8),
                    commit: read_u64(fields, 16),
                })
            }
            TAG_START => {
                let fields = self.take(24)?;
                Item::Start(Start {
                    number: read_u64(fields, 0),
                    previous_end: read_u64(fields, 8),
                    recycled: read_u64(fields, 16) != 0,
                })
            }
            TAG_MARK => {
                let fields = self.take(16)?;
                let mark = Mark {
                    index: read_u64(fields, 0),
                    term: read_u64(fields, 8),
                };
                let kind = if kind == 0 {
                    MarkKind::Continues
                } else {
                    MarkKind::Replaces
                };
                Item::Mark(mark, kind)
            }
            _ => return Err("unknown record type"),
        };
        Ok(Some(item))
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], &'static str> {
        let (head, rest) = self
            .rest
            .split_at_checked(bytes)
            .ok_or("the record extends past the end of its frame")?;
        self.rest = rest;
        Ok(head)
    }
}

/// The initial CRC value for one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seed(u32);

impl Seed {
    pub(crate) fn new(identity: Identity, number: u64) -> Self {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&identity.cluster.to_le_bytes());
        bytes[8..16].copy_from_slice(&identity.member.to_le_bytes());
        bytes[16..].copy_from_slice(&number.to_le_bytes());
        Self(crc32c::crc32c(&bytes))
    }

    fn head(self, offset: u64, head: &[u8]) -> u32 {
        crc32c::crc32c_append(
            crc32c::crc32c_append(self.0, &offset.to_le_bytes()),
            &head[8..],
        )
    }

    fn body(self, body: &[u8]) -> u32 {
        crc32c::crc32c_append(self.0, body)
    }
}

/// A frame's position in the log and the sync state when it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramePosition {
    pub(crate) sequence: u64,
    /// Sequence of the last frame that was durable when it was written; below `sequence`.
    pub(crate) durable: u64,
}

/// Returns the size on disk of a frame that holds `records_bytes` of records.
pub(crate) const fn frame_bytes(records_bytes: usize) -> usize {
    (HEAD_BYTES + records_bytes).next_multiple_of(ALIGN)
}

/// Replaces `out` with one frame.
pub(crate) fn encode_frame<'a>(
    out: &mut Vec<u8>,
    seed: Seed,
    offset: u64,
    position: FramePosition,
    items: impl Iterator<Item = Item<'a>>,
) {
    out.clear();
    out.resize(HEAD_BYTES, 0);
    let mut records = 0_u32;
    for item in items {
        item.encode(out);
        records += 1;
    }
    let length = length_u32(out.len() - HEAD_BYTES);
    out.resize(out.len().next_multiple_of(ALIGN), 0);
    let window = u32::try_from(position.sequence - position.durable).unwrap_or(u32::MAX);
    let body_crc = seed.body(&out[HEAD_BYTES..]);
    out[..4].copy_from_slice(&MAGIC);
    out[8..16].copy_from_slice(&position.sequence.to_le_bytes());
    out[16..20].copy_from_slice(&window.to_le_bytes());
    out[20..24].copy_from_slice(&length.to_le_bytes());
    out[24..28].copy_from_slice(&records.to_le_bytes());
    out[28..32].copy_from_slice(&body_crc.to_le_bytes());
    let head_crc = seed.head(offset, &out[..HEAD_BYTES]);
    out[4..8].copy_from_slice(&head_crc.to_le_bytes());
}

/// A frame header whose checksum is valid for its segment and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) position: FramePosition,
    length: usize,
    records: u32,
    body_crc: u32,
}

impl FrameHeader {
    /// The head at `offset` of the segment `bytes`.
    pub(crate) fn parse_at(bytes: &[u8], seed: Seed, offset: usize) -> Option<Self> {
        let head = bytes.get(offset..offset.checked_add(HEAD_BYTES)?)?;
        let is_intact = || checksum::matches(read_u32(head, 4), seed.head(offset as u64, head));
        if head[..4] != MAGIC || !is_intact() {
            return None;
        }
        let (sequence, window) = (read_u64(head, 8), u64::from(read_u32(head, 16)));
        Some(Self {
            position: FramePosition {
                sequence,
                durable: sequence.checked_sub(window)?,
            },
            length: read_u32(head, 20) as usize,
            records: read_u32(head, 24),
            body_crc: read_u32(head, 28),
        })
    }

    /// Size of the whole frame.
    pub(crate) const fn frame_bytes(&self) -> usize {
        frame_bytes(self.length)
    }

    /// Returns the records of the frame at `offset`, or `None` if its body is truncated or fails the checksum.
    pub(crate) fn items<'a>(
        &self,
        bytes: &'a [u8],
        seed: Seed,
        offset: usize,
    ) -> Option<Items<'a>> {
        let body = bytes.get(offset + HEAD_BYTES..offset.checked_add(self.frame_bytes())?)?;
        if !checksum::matches(self.body_crc, seed.body(body)) {
            return None;
        }
        // Keep the padding; its length is checked after the last record.
        Some(Items {
            rest: body,
            left: self.records,
        })
    }
}

/// Converts a length that is already bounded by the segment size.
fn length_u32(bytes: usize) -> u32 {
    u32::try_from(bytes)
        .unwrap_or_else(|_| unreachable!("frames are bounded by segments, segments by 1 GiB"))
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> u32 {
    let mut array = [0; 4];
    array.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(array)
}

pub(crate) fn read_u64(bytes: &[u8], at: usize) -> u64 {
    let mut array = [0; 8];
    array.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(array)
}

#[cfg(test)]
mod tests;
