//! The store's invariants, one per file, and their shared reference: the log as it was committed, and
//! the model that has applied it. Those that clients can observe are in `checker::invariants`, because the histories
//! of real clients are checked against them as well.
//!
//! A check sees everything at once, as no client can; it returns the first invariant that is violated.

pub(crate) mod answers;
pub(crate) mod changed;
pub(crate) mod durability;
pub(crate) mod election;
#[cfg(test)]
pub(crate) mod example;
pub(crate) mod followed;
pub(crate) mod joins;
pub(crate) mod kept;
pub(crate) mod liveness;
pub(crate) mod log_matching;
pub(crate) mod membership;
pub(crate) mod registered;
pub(crate) mod rendered;
pub(crate) mod rest;
pub(crate) mod state;
pub(crate) mod voters;
pub(crate) mod whole;

pub use checker::invariants::Violation;
pub(crate) use checker::invariants::{Check, broken, lease, reads, watch, writes};

use crate::host::Slot;
use crate::model::{Members, Model};

/// Revision and compaction after an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
}

/// The log as far as any member has applied it.
#[derive(Debug)]
pub(crate) struct Reference {
    /// From index 2 on; earlier entries are the same by construction.
    slots: Vec<Slot>,
    /// Term of the member that applied each first: it was committed in that term or before.
    terms: Vec<u64>,
    points: Vec<Point>,
    pub(crate) model: Model,
}

/// Index before the first that a log of a new cluster can apply: the bootstrap entry.
const BEFORE_FIRST: u64 = 1;

impl Reference {
    pub(crate) fn new(founders: Members) -> Self {
        Self {
            slots: Vec::new(),
            terms: Vec::new(),
            points: vec![Point {
                revision: 1,
                compacted: 0,
            }],
            model: Model::new(founders),
        }
    }

    /// Index of the last entry known to be applied.
    pub(crate) fn last(&self) -> u64 {
        BEFORE_FIRST + self.slots.len() as u64
    }

    pub(crate) fn slot(&self, index: u64) -> Option<&Slot> {
        let at = index.checked_sub(BEFORE_FIRST + 1)?;
        self.slots.get(usize::try_from(at).ok()?)
    }

    /// State after an index; the last one where that is above.
    pub(crate) fn point(&self, index: u64) -> Point {
        let at = usize::try_from(index.saturating_sub(BEFORE_FIRST)).unwrap_or(usize::MAX);
        self.points[at.min(self.points.len() - 1)]
    }

    /// Index of the last entry known to be committed before a term.
    pub(crate) fn last_before(&self, term: u64) -> u64 {
        let above = self.terms.iter().rev().take_while(|t| **t >= term).count();
        self.last() - above as u64
    }

    /// An entry is applied first, by a member in `term`.
    pub(crate) fn push(&mut self, slot: Slot, term: u64) {
        self.terms.push(term);
        self.slots.push(slot);
        self.points.push(Point {
            revision: self.model.revision(),
            compacted: self.model.compacted(),
        });
    }
}
