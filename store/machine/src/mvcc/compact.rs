//! Compaction, in two phases.
//! Recording it makes older revisions unreadable at once; the scrub then frees their memory incrementally.

use std::ops::ControlFlow;

use super::Keyspace;
use crate::error::Refusal;
use crate::revision::Revision;

/// Progress of the scrub after the last compaction.
#[derive(Clone, Debug)]
pub(super) struct Scrub {
    /// The key at which to resume.
    next: Vec<u8>,
}

impl Scrub {
    pub(super) fn start() -> Self {
        Self { next: Vec::new() }
    }
}

impl Keyspace {
    /// Records a compaction. Compacting revision 0 succeeds once.
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<(), Refusal> {
        if revision.0 <= self.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        self.compacted = revision.0;
        self.account.compact(revision.0);
        self.scrub = Some(Scrub::start());
        Ok(())
    }

    /// Resumes dropping compacted versions. Stops after visiting, dropping or moving `records_max` keys and versions,
    /// even within a key. Returns true when done.
    pub(crate) fn scrub(&mut self, records_max: usize) -> bool {
        let Some(scrub) = self.scrub.take() else {
            return true;
        };
        let (history, compacted) = (&mut self.history, self.compacted);
        let mut left = records_max.max(1);
        let mut next = None;
        let mut removed: Vec<Vec<u8>> = Vec::new();
        self.index.walk_mut(&scrub.next, |key, versions| {
            let superseded = versions.superseded(compacted);
            let dropped = superseded.min(left);
            let mut work = 1 + dropped;
            let empty = !versions.trim(dropped, |v| work += history.drop_record(v.address));
            if empty {
                removed.push(key.to_vec());
            }
            if left == 0 || dropped < superseded {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            left = left.saturating_sub(work);
            ControlFlow::Continue(())
        });
        for key in removed {
            self.index.update(&key, |versions| *versions = None);
        }
        self.scrub = next.map(|next| Scrub { next });
        self.scrub.is_none()
    }
}
