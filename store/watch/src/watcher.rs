//! A client's watch request and the watcher created from it.
//! The watcher holds the filters and its position in the history.

use store_machine::reply::{Event, EventKind};
use store_machine::request::KeyRange;
use store_machine::revision::Revision;

use crate::batch::WatchId;
use crate::index::IndexSlot;

/// A request to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchSpec {
    /// The caller has already replaced an empty start key with one zero byte.
    pub keys: KeyRange,
    /// The first revision to deliver; 0 means the next one. Negative values are refused.
    pub start: Revision,
    /// The requested id. With 0 the hub picks the next free id, starting at 0.
    pub id: WatchId,
    /// Drop puts.
    pub no_put: bool,
    /// Drop deletes.
    pub no_delete: bool,
    /// Include the previous pair.
    pub prev_kv: bool,
    /// Send periodic progress notifications.
    pub progress_notify: bool,
    /// A revision may be split over several responses.
    pub fragment: bool,
}

impl WatchSpec {
    /// Watches `keys` from `start` with no filters, no previous values and an automatic id.
    #[must_use]
    pub const fn plain(keys: KeyRange, start: Revision) -> Self {
        Self {
            keys,
            start,
            id: WatchId(0),
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_notify: false,
            fragment: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The watcher has received all events so far.
    Synced,
    /// The watcher has received all events before `next`; the rest will come from history.
    Lagging { next: Revision },
}

/// A watcher, 150 bytes besides its keys.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) id: WatchId,
    /// The slot of its stream in the hub.
    pub(crate) stream: u32,
    pub(crate) slot: IndexSlot,
    pub(crate) keys: KeyRange,
    /// The requested start revision, or 0. The watcher receives nothing until the store reaches it.
    pub(crate) start: Revision,
    pub(crate) position: Position,
    pub(crate) no_put: bool,
    pub(crate) no_delete: bool,
    pub(crate) prev_kv: bool,
    pub(crate) fragment: bool,
    pub(crate) progress_notify: bool,
    /// No events since the last progress period (or since it was created).
    pub(crate) quiet: bool,
    /// Index of this watcher's batch while a revision is being published.
    pub(crate) building: Option<u32>,
}

impl Watcher {
    /// Whether `event` passes the watcher's filters.
    pub(crate) const fn accepts(&self, event: &Event) -> bool {
        match event.kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}
