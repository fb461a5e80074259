//! The responses that the hub produces for a watch stream.
//! Events are shared between watchers and cache their wire encoding.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use store_machine::reply::Event;
use store_machine::revision::Revision;

/// An event shared by all matching watchers. The server caches the wire encoding here, so that each event is encoded
/// once; this crate never reads it.
#[derive(Debug)]
pub struct SharedEvent {
    pub event: Event,
    /// Wire form without the previous pair.
    pub encoded: OnceLock<Bytes>,
    /// Wire form with the previous pair.
    pub encoded_with_prev: OnceLock<Bytes>,
}

impl SharedEvent {
    #[must_use]
    pub const fn new(event: Event) -> Self {
        Self {
            event,
            encoded: OnceLock::new(),
            encoded_with_prev: OnceLock::new(),
        }
    }

    /// Returns the key and value bytes, which count towards the batch size limit.
    pub(crate) fn bytes(&self) -> usize {
        let prev = self
            .event
            .prev
            .as_ref()
            .map_or(0, |kv| kv.key.len() + kv.value.len());
        self.event.kv.key.len() + self.event.kv.value.len() + prev
    }
}

/// Unique for the lifetime of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Unique within a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

impl WatchId {
    /// Used in responses to refused creations and in stream-wide progress notifications.
    pub const NONE: Self = Self(-1);
}

/// Why a watcher was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateRefusal {
    /// The range end is not greater than its start.
    EmptyRange,
    /// A negative start revision.
    Compacted,
    /// The id is in use on this stream, or is [`WatchId::NONE`].
    DuplicateId,
}

/// One response of a stream, in the order it must be sent.
#[derive(Clone, Debug)]
pub enum Batch {
    /// The watcher was created. It receives all events after `revision`, or from its start revision on.
    Created {
        id: WatchId,
        /// Current store revision.
        revision: Revision,
    },
    /// The watcher was not created.
    Refused {
        reason: CreateRefusal,
        /// Current store revision.
        revision: Revision,
    },
    /// The client canceled the watcher.
    Canceled {
        id: WatchId,
        /// Current store revision.
        revision: Revision,
    },
    /// The watcher was canceled because its next revision has been compacted.
    Compacted {
        id: WatchId,
        /// The last compaction.
        compacted: Revision,
    },
    /// All events of one or more whole revisions, ascending, after filters; never empty.
    Events {
        id: WatchId,
        /// For the header: the current store revision.
        revision: Revision,
        events: Vec<Arc<SharedEvent>>,
        /// Include the previous pair.
        prev_kv: bool,
        /// The client allows a revision to be split over several responses.
        fragment: bool,
    },
    /// All events up to `revision` have been delivered to this watcher, or with [`WatchId::NONE`] to all watchers of
    /// the stream.
    Progress { id: WatchId, revision: Revision },
}
