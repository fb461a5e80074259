//! A running checksum over all key events, updated at each revision.
//!
//! Members that applied the same changes have the same digest, and diverged digests stay different. The digests of all
//! recent revisions and a sample of older ones are kept to locate the first difference. The cost is one pass over each
//! change. Later corruption in memory is not detected here; see `mvcc/audit.rs`.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::reply::{Event, EventKind};
use crate::revision::Revision;
use crate::varint::{Reader, put_i64, put_u64};

/// Number of recent digests kept: 32 KiB, which covers at least a second of writes under most loads.
const RECENT_MAX: usize = if cfg!(test) { 8 } else { 4_096 };

/// Sampling interval for older digests, in revisions.
const STRIDE: i64 = if cfg!(test) { 4 } else { 4_096 };

/// Number of sampled digests kept: 8 KiB for four million revisions.
const SPARSE_MAX: usize = if cfg!(test) { 4 } else { 1_024 };

/// Digest at the origin.
const SEED: u64 = 0;

/// The current value of a running checksum, which members compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChecksumPoint {
    /// The revision at which the checksum started: the first revision, or that of a snapshot without a checksum.
    /// Checksums with different origins are not comparable.
    pub origin: Revision,
    pub revision: Revision,
    /// Checksum of all changes after `origin`, up to `revision`.
    pub digest: u64,
}

/// The digest after one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChecksumMark {
    pub revision: Revision,
    pub digest: u64,
}

/// The revision range `(after, until]` that contains the first difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionRange {
    /// The last revision known to match.
    pub after: Revision,
    /// The first revision known to differ.
    pub until: Revision,
}

impl RevisionRange {
    /// The first differing revision, when it is known.
    #[must_use]
    pub const fn exact(self) -> Option<Revision> {
        if self.after.0 + 1 == self.until.0 {
            Some(self.until)
        } else {
            None
        }
    }
}

/// A running checksum with its retained past digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningChecksum {
    point: ChecksumPoint,
    /// Digests after the last revisions; the last is that of `point`.
    recent: VecDeque<u64>,
    /// Digests after multiples of [`STRIDE`], ascending, all older than `recent`.
    sparse: VecDeque<ChecksumMark>,
}

impl RunningChecksum {
    pub(crate) const fn new(origin: Revision) -> Self {
        Self {
            point: ChecksumPoint {
                origin,
                revision: origin,
                digest: SEED,
            },
            recent: VecDeque::new(),
            sparse: VecDeque::new(),
        }
    }

    pub(crate) const fn point(&self) -> ChecksumPoint {
        self.point
    }

    /// Adds the events of the next revision to the checksum.
    pub(crate) fn update(&mut self, revision: Revision, events: &[Event]) {
        self.commit(revision, events.iter().fold(self.point.digest, fold));
    }

    /// Ends the next revision. `digest` is the current one with the revision's events added by [`fold`].
    pub(crate) fn commit(&mut self, revision: Revision, digest: u64) {
        self.push(revision, mix(digest ^ revision.0.cast_unsigned()));
    }

    fn push(&mut self, revision: Revision, digest: u64) {
        self.point.revision = revision;
        self.point.digest = digest;
        self.recent.push_back(digest);
        if self.recent.len() > RECENT_MAX
            && let Some(digest) = self.recent.pop_front()
        {
            let revision = Revision(revision.0 - RECENT_MAX as i64);
            if revision.0 % STRIDE == 0 {
                self.sparse.push_back(ChecksumMark { revision, digest });
                if self.sparse.len() > SPARSE_MAX {
                    self.sparse.pop_front();
                }
            }
        }
    }

    /// Returns the retained digests in revision order.
    pub(crate) fn marks(&self) -> Vec<ChecksumMark> {
        let first = self.point.revision.0 - self.recent.len() as i64 + 1;
        let recent = (first..).zip(&self.recent);
        let recent = recent.map(|(revision, &digest)| ChecksumMark {
            revision: Revision(revision),
            digest,
        });
        self.sparse.iter().copied().chain(recent).collect()
    }

    /// Encodes the checksum for a snapshot: origin, revision, digest, both counts, the sampled revisions, then all
    /// retained digests.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let marks = self.marks();
        let mut out = Vec::with_capacity(32 + 12 * marks.len());
        put_i64(&mut out, self.point.origin.0);
        put_i64(&mut out, self.point.revision.0);
        out.extend_from_slice(&self.point.digest.to_le_bytes());
        put_u64(&mut out, self.recent.len() as u64);
        put_u64(&mut out, self.sparse.len() as u64);
        for mark in &self.sparse {
            put_i64(&mut out, mark.revision.0);
        }
        for mark in marks {
            out.extend_from_slice(&mark.digest.to_le_bytes());
        }
        out
    }

    /// Returns `None` if `bytes` is not a valid encoding.
    pub(crate) fn decode(bytes: Bytes) -> Option<Self> {
        let reader = &mut Reader::new(bytes);
        let origin = Revision(reader.i64()?);
        let revision = Revision(reader.i64()?);
        let digest = read_digest(reader)?;
        let (recent, sparse) = (reader.u64()?, reader.u64()?);
        // Do not preallocate: the counts are untrusted.
        let revisions = (0..sparse).map(|_| reader.i64().map(Revision));
        let revisions: Vec<Revision> = revisions.collect::<Option<_>>()?;
        let marks = revisions.into_iter().map(|revision| {
            let digest = read_digest(reader)?;
            Some(ChecksumMark { revision, digest })
        });
        let sparse: VecDeque<ChecksumMark> = marks.collect::<Option<_>>()?;
        let recent = (0..recent).map(|_| read_digest(reader));
        let recent: VecDeque<u64> = recent.collect::<Option<_>>()?;
        let first = revision.0.checked_sub(i64::try_from(recent.len()).ok()?)?;
        let valid = reader.remaining() == 0
            && Revision::FIRST <= origin
            && origin.0 <= first
            && recent.len() <= RECENT_MAX
            && sparse.len() <= SPARSE_MAX
            && recent.back().copied().unwrap_or(SEED) == digest
            && (recent.is_empty() == (revision == origin))
            && sparse.iter().all(|mark| mark.revision.0 <= first)
            && sparse.iter().is_sorted_by_key(|mark| mark.revision);
        valid.then_some(Self {
            point: ChecksumPoint {
                origin,
                revision,
                digest,
            },
            recent,
            sparse,
        })
    }
}

fn read_digest(reader: &mut Reader) -> Option<u64> {
    let bytes = reader.take(8)?;
    bytes.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Locates the first difference between two checksums with the same origin. Returns `None` if all revisions retained by
/// both match.
#[must_use]
pub fn first_difference(
    origin: Revision,
    one: &[ChecksumMark],
    other: &[ChecksumMark],
) -> Option<RevisionRange> {
    let mut after = origin;
    let mut others = other.iter().peekable();
    for mark in one {
        while others
            .next_if(|other| other.revision < mark.revision)
            .is_some()
        {}
        match others.peek() {
            Some(other) if other.revision == mark.revision => {
                if other.digest != mark.digest {
                    let until = mark.revision;
                    return Some(RevisionRange { after, until });
                }
                after = mark.revision;
            }
            _ => {}
        }
    }
    None
}

/// An order-sensitive checksum over numbers.
#[derive(Debug, Default)]
pub(crate) struct Checksum(u64);

impl Checksum {
    pub(crate) const fn add(&mut self, number: u64) {
        self.0 = mix(mix(self.0).wrapping_add(number));
    }

    pub(crate) const fn value(&self) -> u64 {
        self.0
    }
}

/// Adds an event to the digest. Its metadata is included because it reflects this member's earlier state of the key.
pub(crate) fn fold(digest: u64, event: &Event) -> u64 {
    let kv = &event.kv;
    let mut head = [0; 33];
    let numbers = [
        kv.create_revision.0,
        kv.version,
        kv.lease.0,
        (kv.key.len() as i64) << 32 | kv.value.len() as i64,
    ];
    for (slot, number) in head.as_chunks_mut().0.iter_mut().zip(numbers) {
        *slot = number.to_le_bytes();
    }
    head[32] = u8::from(event.kind == EventKind::Delete);
    let crc = crc32c::crc32c(&head);
    let crc = crc32c::crc32c_append(crc, &kv.key);
    let crc = crc32c::crc32c_append(crc, &kv.value);
    mix(digest.wrapping_add(u64::from(crc) + 1))
}

/// The increment of `SplitMix64`: 2^64 divided by the golden ratio.
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Advances a `SplitMix64` generator and returns its next number. Not for secrets.
#[inline]
pub const fn split_mix(state: &mut u64) -> u64 {
    let number = mix(*state);
    *state = state.wrapping_add(GAMMA);
    number
}

/// The `SplitMix64` finalizer (Steele, Lea, Flood 2014). It is a bijection, so different digests stay different.
pub(crate) const fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(GAMMA);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a running checksum of dummy digests that diverge at `differs_from`.
    fn trail(revisions: i64, differs_from: i64) -> RunningChecksum {
        let mut trail = RunningChecksum::new(Revision::FIRST);
        for revision in 2..=revisions {
            let other = u64::from(revision >= differs_from) << 40;
            trail.push(Revision(revision), revision.cast_unsigned() | other);
        }
        trail
    }

    #[test]
    fn the_first_difference_is_exact_in_the_window_and_a_range_below() {
        // Of 60 revisions, 53..=60 are recent and 40, 44, 48 and 52 are sampled.
        for (differs_from, after, until) in [
            (60, 59, 60),
            (54, 53, 54),
            (53, 52, 53),
            (52, 48, 52),
            (49, 48, 52),
            (41, 40, 44),
            (40, 1, 40),
            (2, 1, 40),
        ] {
            let span = first_difference(
                Revision::FIRST,
                &trail(60, 1_000).marks(),
                &trail(60, differs_from).marks(),
            );
            let expected = RevisionRange {
                after: Revision(after),
                until: Revision(until),
            };
            assert_eq!(span, Some(expected), "{differs_from}");
            assert_eq!(expected.exact().is_some(), until == after + 1);
        }
        let same = trail(60, 1_000).marks();
        assert_eq!(first_difference(Revision::FIRST, &same, &same), None);
        // The other checksum ends earlier.
        let behind = trail(55, 54).marks();
        let span = first_difference(Revision::FIRST, &same, &behind);
        assert_eq!(span.and_then(RevisionRange::exact), Some(Revision(54)));
    }

    #[test]
    fn checksum_marks_are_bounded_and_round_trip() {
        for revisions in 1..100 {
            let trail = trail(revisions, 1_000);
            assert!(trail.marks().len() <= RECENT_MAX + SPARSE_MAX);
            assert!(trail.marks().is_sorted_by_key(|mark| mark.revision));
            let bytes = Bytes::from(trail.encode());
            for length in 0..bytes.len() {
                assert_eq!(RunningChecksum::decode(bytes.slice(..length)), None);
            }
            assert_eq!(RunningChecksum::decode(bytes), Some(trail));
        }
    }
}
