//! A range of revisions, read from history once and shared by all lagging watchers that need it.
//! It is indexed by key, so each watcher finds its events without a full scan.

use std::sync::Arc;

use store_machine::error::Refusal;
use store_machine::reply::EventCursor;
use store_machine::request::{KeyRange, RangeEnd};
use store_machine::revision::Revision;

use crate::batch::SharedEvent;
use crate::hub::History;
use crate::watcher::Watcher;

/// Revisions read at once. More than a batch may hold, because most watchers want few of them: for 10,000
/// watchers of a key each, 1 M revisions are 123 windows, and a watcher without a match costs two
/// binary searches per window.
const WINDOW_REVISIONS_MAX: usize = 8192;
/// Keys and values a window refers to (they are shared with the store while it keeps them). 4 MiB: a few
/// milliseconds of encoding.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// Revisions in one batch, as in etcd (`watchBatchMaxRevs`).
const BATCH_REVISIONS_MAX: usize = 1000;
/// Keys and values in one batch, unless a single revision is larger. 1 MiB: many clients refuse messages
/// above 4 MiB, and encoding adds to it.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Whole revisions `from..=to`.
#[derive(Debug)]
pub(crate) struct Window {
    pub(crate) from: Revision,
    pub(crate) to: Revision,
    /// In revision order.
    pub(crate) events: Vec<Arc<SharedEvent>>,
    /// Positions in `events`, sorted by key and then position, so that a key range is contiguous.
    by_key: Vec<u32>,
}

/// One watcher's next batch from a window.
#[derive(Debug, Default)]
pub(crate) struct WatcherBatch {
    pub(crate) events: Vec<Arc<SharedEvent>>,
    /// Everything up to here is in `events` or does not match.
    pub(crate) to: Revision,
}

/// A window that is being read from history.
#[derive(Debug)]
pub(crate) struct PartialWindow {
    pub(crate) from: Revision,
    /// Lowered when the window is full.
    to: Revision,
    next: EventCursor,
    pub(crate) events: Vec<Arc<SharedEvent>>,
    revisions: usize,
    bytes: usize,
}

impl PartialWindow {
    /// Begins a window that ends at `to` or earlier.
    pub(crate) const fn new(from: Revision, to: Revision) -> Self {
        Self {
            from,
            to,
            next: EventCursor::start(from),
            events: Vec::new(),
            revisions: 0,
            bytes: 0,
        }
    }

    /// Reads up to `events_max` more events. Returns true when the window is complete.
    pub(crate) fn read(
        &mut self,
        history: &dyn History,
        events_max: usize,
    ) -> Result<bool, Refusal> {
        let len_max = self.events.len().saturating_add(events_max);
        let mut full = false;
        let next = history.events(self.next, self.to, &mut |event| {
            let last = self.events.last().map(|last| last.event.kv.mod_revision);
            let begins_revision = last != Some(event.kv.mod_revision);
            full = begins_revision
                && (self.revisions == WINDOW_REVISIONS_MAX || self.bytes >= WINDOW_BYTES_MAX);
            if full || self.events.len() == len_max {
                return false;
            }
            self.revisions += usize::from(begins_revision);
            let event = SharedEvent::new(event);
            self.bytes += event.bytes();
            self.events.push(Arc::new(event));
            true
        })?;
        match next {
            Some(next) if full => self.to = Revision(next.revision.0 - 1),
            Some(next) => self.next = next,
            None => {}
        }
        Ok(full || next.is_none())
    }

    pub(crate) fn finish(self) -> Window {
        Window::new(self.from, self.to, self.events)
    }
}

impl Window {
    /// Builds a window from existing shared events.
    pub(crate) fn new(from: Revision, to: Revision, events: Vec<Arc<SharedEvent>>) -> Self {
        let mut by_key: Vec<u32> = (0..crate::index::as_u32(events.len())).collect();
        // The sort is stable, so the events of one key stay in revision order.
        by_key.sort_by(|a, b| {
            events[*a as usize]
                .event
                .kv
                .key
                .cmp(&events[*b as usize].event.kv.key)
        });
        Self {
            from,
            to,
            events,
            by_key,
        }
    }

    pub(crate) fn contains(&self, revision: Revision) -> bool {
        self.from <= revision && revision <= self.to
    }

    fn revision(&self, position: u32) -> Revision {
        self.events[position as usize].event.kv.mod_revision
    }

    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    /// The next batch for a watcher that has everything below `next`.
    pub(crate) fn batch_for(&self, watcher: &Watcher, next: Revision) -> WatcherBatch {
        let matches = self.positions_in(&watcher.keys);
        let mut batch = BatchBuilder {
            window: self,
            watcher,
            batch: WatcherBatch::default(),
            revisions: 0,
            bytes: 0,
        };
        // If many events match, scan them in order until the batch is full. Otherwise sort the few matches.
        if matches.len() >= self.events.len() / 4 {
            let first = self
                .events
                .partition_point(|shared| shared.event.kv.mod_revision < next);
            let range = &watcher.keys;
            for shared in &self.events[first..] {
                if covers(range, &shared.event.kv.key) && !batch.add(shared) {
                    return batch.batch;
                }
            }
        } else {
            let mut positions: Vec<u32> = matches
                .iter()
                .copied()
                .filter(|at| self.revision(*at) >= next)
                .collect();
            positions.sort_unstable();
            for at in positions {
                if !batch.add(&self.events[at as usize]) {
                    return batch.batch;
                }
            }
        }
        WatcherBatch {
            to: self.to,
            ..batch.batch
        }
    }

    /// Positions of the events on these keys, by key.
    fn positions_in(&self, keys: &KeyRange) -> &[u32] {
        let key = |at: &u32| self.events[*at as usize].event.kv.key.as_ref();
        let first = self
            .by_key
            .partition_point(|at| key(at) < keys.start.as_ref());
        let rest = &self.by_key[first..];
        let count = match &keys.end {
            RangeEnd::Single => rest.partition_point(|at| key(at) <= keys.start.as_ref()),
            RangeEnd::Open => rest.len(),
            RangeEnd::Before(end) => rest.partition_point(|at| key(at) < end.as_ref()),
        };
        &rest[..count]
    }
}

/// A batch being filled.
struct BatchBuilder<'a> {
    window: &'a Window,
    watcher: &'a Watcher,
    batch: WatcherBatch,
    revisions: usize,
    bytes: usize,
}

impl BatchBuilder<'_> {
    /// Adds the event if it passes the filters. Returns false if it starts a new revision and the batch is full.
    fn add(&mut self, shared: &Arc<SharedEvent>) -> bool {
        debug_assert!(self.window.contains(shared.event.kv.mod_revision));
        if !self.watcher.accepts(&shared.event) {
            return true;
        }
        let revision = shared.event.kv.mod_revision;
        if revision != self.batch.to {
            if self.revisions == BATCH_REVISIONS_MAX || self.bytes >= BATCH_BYTES_MAX {
                return false;
            }
            self.revisions += 1;
            self.batch.to = revision;
        }
        self.bytes += shared.bytes();
        self.batch.events.push(Arc::clone(shared));
        true
    }
}

fn covers(keys: &KeyRange, key: &[u8]) -> bool {
    match &keys.end {
        RangeEnd::Single => keys.start == key,
        RangeEnd::Open => keys.start <= key,
        RangeEnd::Before(end) => keys.start <= key && key < end.as_ref(),
    }
}
