//! Replays log records in order during recovery.
//! The result is the surviving entries, the last vote and the newest snapshot mark.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::format::{Item, Mark, MarkKind};
use crate::record::{Entry, Vote};

/// The state after the records read so far.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// Consecutive entries. The first index depends on which segments were purged.
    pub(crate) entries: VecDeque<Entry>,
    pub(crate) vote: Option<Vote>,
    pub(crate) mark: Option<Mark>,
}

impl Replay {
    /// Applies one record. Fails if it cannot occur at this position in a valid log.
    pub(crate) fn apply(&mut self, item: Item<'_>) -> Result<(), &'static str> {
        match item {
            Item::Entry {
                index,
                term,
                kind,
                body,
            } => {
                self.truncate(index)?;
                let body = Bytes::copy_from_slice(body);
                self.entries.push_back(Entry {
                    index,
                    term,
                    kind,
                    body,
                });
            }
            Item::Vote(vote) => self.vote = Some(vote),
            Item::Mark(mark, kind) => {
                self.mark = Some(mark);
                if kind == MarkKind::Replaces {
                    self.entries.clear();
                }
            }
            Item::Start(_) => return Err("unexpected start record inside a segment"),
        }
        Ok(())
    }

    /// Removes the entries from `index` on.
    fn truncate(&mut self, index: u64) -> Result<(), &'static str> {
        let (Some(first), Some(last)) = (self.entries.front(), self.entries.back()) else {
            return Ok(());
        };
        if index > last.index + 1 {
            return Err("entries before it are missing");
        }
        // An index below the first entry overwrites all entries read so far; their predecessors were purged.
        let keep = usize::try_from(index.saturating_sub(first.index)).unwrap_or(usize::MAX);
        self.entries.truncate(keep);
        Ok(())
    }

    /// Whether the log continues a snapshot at `index` (0 = no snapshot) and reaches at least the newest snapshot mark.
    pub(crate) fn continues(&self, index: u64) -> bool {
        let marked = self.mark.map_or(0, |mark| mark.index);
        match (self.entries.front(), self.entries.back()) {
            (Some(first), Some(last)) => {
                first.index <= index + 1 && (index == marked || last.index >= marked)
            }
            _ => index == marked,
        }
    }
}
