//! A cache of the most recently published revisions.
//! A watcher that lags briefly catches up from it, without reading history or encoding events again.

use std::collections::VecDeque;
use std::sync::Arc;

use store_machine::revision::Revision;

use crate::batch::SharedEvent;
use crate::window::Window;

/// Half a second at 2,000 writes per second; also absorbs a write burst on streams with little credit.
const REVISIONS_MAX: usize = 1024;
/// Maximum key and value bytes that the cache keeps alive.
const BYTES_MAX: usize = 4 << 20;

/// Consecutive revisions, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    revisions: VecDeque<(Revision, Vec<Arc<SharedEvent>>)>,
    bytes: usize,
}

impl Recent {
    pub(crate) fn clear(&mut self) {
        self.revisions.clear();
        self.bytes = 0;
    }

    /// Adds the revision after the last one.
    pub(crate) fn push(&mut self, revision: Revision, events: Vec<Arc<SharedEvent>>) {
        debug_assert!(
            self.revisions
                .back()
                .is_none_or(|(last, _)| last.next() == revision)
        );
        self.bytes += bytes(&events);
        self.revisions.push_back((revision, events));
        while self.revisions.len() > REVISIONS_MAX || self.bytes > BYTES_MAX {
            self.drop_first();
        }
    }

    /// Drops the revisions up to and including `last`.
    pub(crate) fn compact(&mut self, last: Revision) {
        while self
            .revisions
            .front()
            .is_some_and(|(first, _)| *first <= last)
        {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some((_, events)) = self.revisions.pop_front() {
            self.bytes -= bytes(&events);
        }
    }

    /// Returns a window for `from..=to` if the cache holds all of it and ends at `to`.
    pub(crate) fn window(&self, from: Revision, to: Revision) -> Option<Window> {
        let (first, last) = (self.revisions.front()?.0, self.revisions.back()?.0);
        if from < first || to != last || from > to {
            return None;
        }
        let skip = usize::try_from(from.0 - first.0).ok()?;
        let events = self
            .revisions
            .iter()
            .skip(skip)
            .flat_map(|(_, events)| events.iter().cloned())
            .collect();
        Some(Window::new(from, to, events))
    }
}

fn bytes(events: &[Arc<SharedEvent>]) -> usize {
    events.iter().map(|shared| shared.bytes()).sum()
}
