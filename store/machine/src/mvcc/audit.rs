//! Incrementally hashes the in-memory keyspace as of one revision, while writes continue.
//!
//! Later versions are skipped, so concurrent writes do not affect the result; a compaction aborts the audit. Compacted
//! versions that are not yet scrubbed are skipped too.

use std::ops::ControlFlow;

use super::Keyspace;
use crate::checksum::mix;
use crate::revision::Revision;

/// Number of revision buckets per audit. Three audits, each over the first differing bucket of the previous one, find
/// one revision among 262,144.
pub const AUDIT_SUMS: usize = 64;

/// An audit under way.
#[derive(Clone, Debug)]
pub struct Audit {
    /// The store revision when the audit started. Later versions are skipped.
    at: Revision,
    /// Last compaction when it began, -1 for none.
    compacted: i64,
    /// Only versions in `from..=to` are hashed.
    from: Revision,
    to: Revision,
    /// The key at which to resume; `versions_done` of its versions are already hashed.
    next: Vec<u8>,
    versions_done: usize,
    sums: Vec<u64>,
}

/// The result of one audit step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditStep {
    /// More steps are needed.
    InProgress,
    /// One sum per revision bucket; see [`sum_bounds`].
    Done(Vec<u64>),
    /// A compaction aborted the audit.
    Compacted,
}

/// Returns the first and last revision of `bucket` in an audit of `from..=to`.
#[must_use]
pub const fn sum_bounds(from: Revision, to: Revision, bucket: usize) -> (Revision, Revision) {
    let width = sum_width(from, to);
    let first = from.0.saturating_add(width.saturating_mul(bucket as i64));
    let last = first.saturating_add(width - 1);
    (
        Revision(first),
        Revision(if last < to.0 { last } else { to.0 }),
    )
}

const fn sum_width(from: Revision, to: Revision) -> i64 {
    let revisions = to.0.saturating_sub(from.0).saturating_add(1);
    let width = revisions / AUDIT_SUMS as i64
        + if revisions % AUDIT_SUMS as i64 > 0 {
            1
        } else {
            0
        };
    if width < 1 { 1 } else { width }
}

impl Keyspace {
    /// Begins an audit of the versions of `from..=to` as they are now.
    pub(crate) fn audit_begin(&self, from: Revision, to: Revision) -> Audit {
        Audit {
            at: self.revision,
            compacted: self.compacted,
            from,
            to,
            next: Vec::new(),
            versions_done: 0,
            sums: vec![0; AUDIT_SUMS],
        }
    }

    /// Hashes about `records_max` more keys and versions, or `bytes_max` bytes.
    pub(crate) fn audit(
        &self,
        audit: &mut Audit,
        records_max: usize,
        bytes_max: usize,
    ) -> AuditStep {
        if self.compacted != audit.compacted {
            return AuditStep::Compacted;
        }
        let (mut records_left, mut bytes_left) = (records_max.max(1), bytes_max.max(1));
        let (width, mut head) = (sum_width(audit.from, audit.to), Vec::new());
        let from = std::mem::take(&mut audit.next);
        let done_before = std::mem::take(&mut audit.versions_done);
        let mut stopped = None;
        self.index.walk(&from, |key, versions| {
            if records_left == 0 || bytes_left == 0 {
                stopped = Some((key.to_vec(), 0));
                return ControlFlow::Break(());
            }
            // Count from the first retained version, because the scrub may remove earlier ones between steps.
            let done = if key == &from[..] { done_before } else { 0 };
            let kept = versions.from(versions.superseded(audit.compacted) + done);
            let counted = kept.take_while(|version| version.modified <= audit.at.0);
            for (done, version) in (done..).zip(counted) {
                if records_left == 0 || bytes_left == 0 {
                    stopped = Some((key.to_vec(), done));
                    return ControlFlow::Break(());
                }
                records_left -= 1;
                if !(audit.from.0..=audit.to.0).contains(&version.modified) {
                    continue;
                }
                let record = self.history.read(version.address);
                head.clear();
                record.pack_head(&mut head);
                let crc = crc32c::crc32c(key);
                let crc = crc32c::crc32c_append(crc, &head);
                let crc = crc32c::crc32c_append(crc, &record.value);
                bytes_left = bytes_left.saturating_sub(key.len() + head.len() + record.value.len());
                let bucket = (version.modified - audit.from.0) / width;
                // Addition makes the sum order-independent; mixing spreads each record over all 64 bits.
                let sum = &mut audit.sums[bucket as usize];
                *sum = sum.wrapping_add(mix(u64::from(crc) << 32 | u64::from(crc32c::crc32c(key))));
            }
            records_left = records_left.saturating_sub(1);
            ControlFlow::Continue(())
        });
        match stopped {
            Some((next, done)) => {
                (audit.next, audit.versions_done) = (next, done);
                AuditStep::InProgress
            }
            None => AuditStep::Done(std::mem::take(&mut audit.sums)),
        }
    }
}
