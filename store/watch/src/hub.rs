//! The hub: publishes each revision to synced watchers, feeds lagging ones from history.
//!
//! ```text
//!            publish: the stream has no credit
//!   Synced ----------------------------------> Lagging { next }
//!     ^                                          |  drain: a batch from history, next moves up
//!     +------------------------------------------+
//!            drain: next is above the current revision
//! ```
//! Both transitions record exactly what the watcher has received, so no event is skipped or repeated. A stream is sent,
//! and buffers, at most as many batches as it has credit for. Events that do not fit are read from history later.
//!
//! An event is allocated once. Each matching watcher adds a one-pointer list and a 72-byte batch, with no copying or
//! encoding. Lagging watchers share reads of the history (`window.rs`). CPU times from `examples/hub_costs.rs` on a
//! two-core virtual machine:
//! - 10,000 watchers of one key: 35 ns per event and watcher.
//! - 10,000 watched prefixes: 0.5 µs to find an event's watcher.
//! - 10,000 lagging single-key watchers: 1.1 s to catch up on 1 M events.
//! - Lagging watchers of all keys: 14 ns per event and watcher.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use store_machine::Machine;
use store_machine::error::Refusal;
use store_machine::reply::{Event, EventCursor};
use store_machine::request::{KeyRange, RangeEnd};
use store_machine::revision::Revision;

use crate::batch::{Batch, CreateRefusal, SharedEvent, StreamId, WatchId};
use crate::index::{Index, as_u32};
use crate::recent::Recent;
use crate::stream::{ProgressRequests, Stream};
use crate::watcher::{Position, WatchSpec, Watcher};
use crate::window::{PartialWindow, Window};

mod catch_up;
mod publish;

/// The source of past events for lagging watchers. Outside tests, only the state machine implements it.
pub trait History {
    /// Current store revision.
    fn revision(&self) -> Revision;
    /// Last compaction.
    fn compacted(&self) -> Revision;
    /// As `Machine::events`: calls `visit` with each event from `from` to the end of revision `to`. If it returns false,
    /// returns the cursor of that event.
    ///
    /// # Errors
    /// `Compacted` when `from` is below the last compaction.
    fn events(
        &self,
        from: EventCursor,
        to: Revision,
        visit: &mut dyn FnMut(Event) -> bool,
    ) -> Result<Option<EventCursor>, Refusal>;
}

impl History for Machine {
    fn revision(&self) -> Revision {
        self.revision()
    }
    fn compacted(&self) -> Revision {
        self.compacted()
    }
    fn events(
        &self,
        from: EventCursor,
        to: Revision,
        visit: &mut dyn FnMut(Event) -> bool,
    ) -> Result<Option<EventCursor>, Refusal> {
        self.events(from, to, visit)
    }
}

/// Gauges for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub streams: usize,
    pub watchers: usize,
    /// Number of lagging watchers.
    pub lagging: usize,
}

/// All watchers of one member.
#[derive(Debug, Default)]
pub struct Hub {
    /// The last published revision. Invariant: every synced watcher has received all its events up to here.
    revision: Revision,
    streams: Vec<Option<Stream>>,
    streams_free: Vec<u32>,
    stream_slots: BTreeMap<StreamId, u32>,
    watchers: Vec<Option<Watcher>>,
    watchers_free: Vec<u32>,
    index: Index,
    /// Watchers that want periodic progress.
    notify: BTreeSet<u32>,
    /// Streams that the next drain must flush, in the order they were marked.
    dirty: Vec<u32>,
    /// Streams that have spare credit and lagging watchers. Each is listed under the two revisions from
    /// [`Stream::next_revisions`].
    catching_up: BTreeSet<(Revision, u32)>,
    /// (start revision, stream) for watchers that start in the future. Reaching that revision may unblock a progress
    /// response.
    waiting_for: BTreeSet<(Revision, u32)>,
    /// The revision that round-robin catch-up served last.
    cursor: Revision,
    /// Whether the next window is chosen round-robin instead of for the watcher furthest behind.
    round_robin: bool,
    windows: VecDeque<Window>,
    /// A window that takes more than one drain to read, because it has a very large revision.
    reading: Option<PartialWindow>,
    /// Events of such windows that are no longer needed. Each drain frees some.
    garbage: Vec<Vec<Arc<SharedEvent>>>,
    /// Events read from history at a time, or freed per drain; `None` for no limit.
    step_events: Option<usize>,
    recent: Recent,
    /// The watched events of a revision that arrives in parts; see [`Hub::stage`].
    staged: Option<Vec<Arc<SharedEvent>>>,
    /// The last compaction applied to `windows` and `recent`.
    compacted: Revision,
    watcher_count: usize,
    lagging_count: usize,
}

impl Hub {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the events that are read from history at a time, to at least 1.
    #[must_use]
    pub const fn with_step(mut self, events: usize) -> Self {
        self.step_events = Some(events);
        self
    }

    /// Opens a stream that can accept `credit` responses. The id must not be in use.
    pub fn open(&mut self, stream: StreamId, credit: usize) {
        self.close(stream);
        let opened = Some(Stream::new(stream, credit));
        let slot = match self.streams_free.pop() {
            Some(slot) => {
                self.streams[slot as usize] = opened;
                slot
            }
            None => {
                self.streams.push(opened);
                as_u32(self.streams.len() - 1)
            }
        };
        self.stream_slots.insert(stream, slot);
    }

    /// Closes a stream and removes all its watchers.
    pub fn close(&mut self, stream: StreamId) {
        let Some(slot) = self.stream_slots.remove(&stream) else {
            return;
        };
        let Some(stream) = self.streams[slot as usize].take() else {
            return;
        };
        if let Some((oldest, turn)) = stream.catching_up {
            self.catching_up.remove(&(oldest, slot));
            self.catching_up.remove(&(turn, slot));
        }
        for (start, _) in &stream.starts {
            self.waiting_for.remove(&(*start, slot));
        }
        self.lagging_count -= stream.lagging.len();
        for watcher in stream.watchers.into_values() {
            self.free_watcher(watcher);
        }
        // Remove the slot from `dirty`, because a new stream may reuse it.
        if stream.dirty {
            self.dirty.retain(|dirty| *dirty != slot);
        }
        self.streams_free.push(slot);
    }

    /// Allows the stream `responses` more responses.
    pub fn credit(&mut self, stream: StreamId, responses: usize) {
        let Some(slot) = self.stream_slots.get(&stream).copied() else {
            return;
        };
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        stream.credit = stream.credit.saturating_add(responses);
        if !stream.queue.is_empty() || stream.progress_requests.is_some() {
            self.touch(slot);
        }
        self.update_catching_up(slot);
    }

    /// Creates a watcher. The next `drain` yields the response: `Created`, `Refused` or `Compacted`.
    pub fn create(&mut self, stream: StreamId, spec: WatchSpec, history: &dyn History) {
        self.observe(history.revision());
        let Some(slot) = self.stream_slots.get(&stream).copied() else {
            return;
        };
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        let revision = self.revision;
        let refused = |reason| Batch::Refused { reason, revision };
        let id = if is_empty(&spec.keys) {
            Err(CreateRefusal::EmptyRange)
        } else if spec.start < Revision(0) {
            Err(CreateRefusal::Compacted)
        } else {
            stream.pick_id(spec.id).ok_or(CreateRefusal::DuplicateId)
        };
        match id {
            Err(reason) => stream.queue.push_back(refused(reason)),
            Ok(id) => {
                stream.queue.push_back(Batch::Created { id, revision });
                // At the compacted revision itself all events are still there (etcd issue 19179).
                let compacted = history.compacted();
                if spec.start != Revision(0) && spec.start < compacted {
                    stream.queue.push_back(Batch::Compacted { id, compacted });
                    stream.ended.insert(id);
                } else {
                    self.add(slot, id, spec);
                }
            }
        }
        self.touch(slot);
        self.update_catching_up(slot);
    }

    fn add(&mut self, stream_slot: u32, id: WatchId, spec: WatchSpec) {
        let at = self.watchers_free.pop().unwrap_or_else(|| {
            self.watchers.push(None);
            as_u32(self.watchers.len() - 1)
        });
        let slot = self.index.insert(&spec.keys, at);
        let lags = spec.start != Revision(0) && spec.start <= self.revision;
        let position = if lags {
            Position::Lagging { next: spec.start }
        } else {
            Position::Synced
        };
        if let Some(stream) = &mut self.streams[stream_slot as usize] {
            stream.watchers.insert(id, at);
            if lags {
                stream.lagging.insert((spec.start, at));
                self.lagging_count += 1;
            } else if spec.start != Revision(0) {
                self.waiting_for.insert((spec.start, stream_slot));
            }
            if spec.start != Revision(0) {
                stream.starts.insert((spec.start, at));
            }
        }
        if spec.progress_notify {
            self.notify.insert(at);
        }
        self.watcher_count += 1;
        self.watchers[at as usize] = Some(Watcher {
            id,
            stream: stream_slot,
            slot,
            keys: spec.keys,
            start: spec.start,
            position,
            no_put: spec.no_put,
            no_delete: spec.no_delete,
            prev_kv: spec.prev_kv,
            fragment: spec.fragment,
            progress_notify: spec.progress_notify,
            quiet: true,
            building: None,
        });
    }

    /// Cancels; an unknown id is ignored, as in etcd.
    pub fn cancel(&mut self, stream: StreamId, id: WatchId) {
        let Some(slot) = self.stream_slots.get(&stream).copied() else {
            return;
        };
        let watched = self.remove(slot, id);
        if let Some(stream) = &mut self.streams[slot as usize]
            && (watched || stream.ended.remove(&id))
        {
            stream.queue.push_back(Batch::Canceled {
                id,
                revision: self.revision,
            });
            self.touch(slot);
            self.update_catching_up(slot);
        }
    }

    /// Removes a watcher from its stream. Returns false if the id is unknown.
    fn remove(&mut self, slot: u32, id: WatchId) -> bool {
        let Some(stream) = &mut self.streams[slot as usize] else {
            return false;
        };
        let Some(at) = stream.watchers.remove(&id) else {
            return false;
        };
        if let Some(watcher) = &self.watchers[at as usize] {
            let start = watcher.start;
            if let Position::Lagging { next } = watcher.position {
                stream.lagging.remove(&(next, at));
                self.lagging_count -= 1;
            }
            stream.starts.remove(&(start, at));
            if stream
                .starts
                .range((start, 0)..=(start, u32::MAX))
                .next()
                .is_none()
            {
                self.waiting_for.remove(&(start, slot));
            }
        }
        self.free_watcher(at);
        true
    }

    /// Frees a watcher that has been removed from its stream.
    fn free_watcher(&mut self, at: u32) {
        let Some(watcher) = self.watchers[at as usize].take() else {
            return;
        };
        if let Some((moved, slot)) = self.index.remove(watcher.slot)
            && let Some(moved) = &mut self.watchers[moved as usize]
        {
            moved.slot = slot;
        }
        if watcher.progress_notify {
            self.notify.remove(&at);
        }
        self.watcher_count -= 1;
        self.watchers_free.push(at);
    }

    /// Handles a progress request. The response is sent once all of the stream's watchers have caught up to the
    /// revision that is current now.
    pub fn progress(&mut self, stream: StreamId) {
        let Some(slot) = self.stream_slots.get(&stream).copied() else {
            return;
        };
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        let oldest = stream
            .progress_requests
            .map_or(self.revision, |progress_requests| progress_requests.oldest);
        stream.progress_requests = Some(ProgressRequests {
            oldest,
            newest: self.revision,
        });
        self.touch(slot);
    }

    /// Sends periodic progress notifications to the synced watchers that requested them and had no events in the last
    /// period, if their stream has credit.
    pub fn progress_due(&mut self) {
        let revision = self.revision;
        for at in self.notify.iter().copied() {
            let Some(watcher) = &mut self.watchers[at as usize] else {
                continue;
            };
            let was_quiet = std::mem::replace(&mut watcher.quiet, true);
            let Some(stream) = &mut self.streams[watcher.stream as usize] else {
                continue;
            };
            let caught_up = watcher.position == Position::Synced && watcher.start <= revision;
            if was_quiet && caught_up && stream.has_credit() {
                stream.queue.push_back(Batch::Progress {
                    id: watcher.id,
                    revision,
                });
                mark_dirty(&mut self.dirty, watcher.stream, stream);
            }
        }
    }

    /// Updates the stream's entries in `catching_up`.
    fn update_catching_up(&mut self, slot: u32) {
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        let next_revisions = stream.next_revisions();
        if next_revisions == stream.catching_up {
            return;
        }
        if let Some((oldest, turn)) = std::mem::replace(&mut stream.catching_up, next_revisions) {
            self.catching_up.remove(&(oldest, slot));
            self.catching_up.remove(&(turn, slot));
        }
        if let Some((oldest, turn)) = next_revisions {
            self.catching_up.insert((oldest, slot));
            self.catching_up.insert((turn, slot));
        }
    }

    /// Marks the stream for the next drain.
    fn touch(&mut self, slot: u32) {
        if let Some(stream) = &mut self.streams[slot as usize] {
            mark_dirty(&mut self.dirty, slot, stream);
        }
    }

    /// Returns the number of responses to the client's own requests that are waiting for credit. To bound it, the
    /// caller must stop reading requests while it is high.
    #[must_use]
    pub fn backlog(&self, stream: StreamId) -> usize {
        let slot = self.stream_slots.get(&stream).copied();
        slot.and_then(|slot| self.streams[slot as usize].as_ref())
            .map_or(0, |stream| stream.queue.len())
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            streams: self.stream_slots.len(),
            watchers: self.watcher_count,
            lagging: self.lagging_count,
        }
    }
}

fn batch(watcher: &Watcher, revision: Revision, events: Vec<Arc<SharedEvent>>) -> Batch {
    Batch::Events {
        id: watcher.id,
        revision,
        events,
        prev_kv: watcher.prev_kv,
        fragment: watcher.fragment,
    }
}

fn mark_dirty(dirty: &mut Vec<u32>, slot: u32, stream: &mut Stream) {
    if !stream.dirty {
        stream.dirty = true;
        dirty.push(slot);
    }
}

fn is_empty(keys: &KeyRange) -> bool {
    matches!(&keys.end, RangeEnd::Before(end) if *end <= keys.start)
}
