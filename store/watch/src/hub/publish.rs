//! Publishes each new revision to the matching synced watchers.
//! A watcher whose stream has no credit becomes lagging instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use store_machine::reply::Event;
use store_machine::revision::Revision;

use super::{Hub, batch, mark_dirty};
use crate::batch::SharedEvent;
use crate::index::as_u32;
use crate::watcher::Position;

impl Hub {
    /// Publishes the events of `revision`. Call in the same step that applies them.
    pub fn publish(&mut self, revision: Revision, events: Vec<Event>) {
        if revision <= self.revision {
            // `observe` has already seen this revision and marked the watchers as lagging.
            return;
        }
        self.observe(Revision(revision.0 - 1));
        self.revision = revision;
        if self.watcher_count == 0 {
            self.recent.clear();
            return;
        }
        let events: Vec<_> = events
            .into_iter()
            .map(|event| Arc::new(SharedEvent::new(event)))
            .collect();
        self.deliver(&events);
        self.recent.push(revision, events);
    }

    /// Takes a part of the next revision's events, and keeps those that have a watcher. No watcher may be created until
    /// [`Hub::publish_staged`].
    pub fn stage(&mut self, events: Vec<Event>) {
        for event in events {
            let staged = self.staged.get_or_insert_default();
            let mut watched = false;
            self.index.watchers(&event.kv.key, |_| watched = true);
            if watched {
                staged.push(Arc::new(SharedEvent::new(event)));
            }
        }
    }

    /// Whether [`Hub::stage`] has taken an event that is not published yet.
    #[must_use]
    pub const fn is_staging(&self) -> bool {
        self.staged.is_some()
    }

    /// Publishes the staged events as `revision`. Call in the same step that commits them.
    pub fn publish_staged(&mut self, revision: Revision) {
        let events = self.staged.take().unwrap_or_default();
        self.observe(Revision(revision.0 - 1));
        self.revision = revision;
        // The cache holds only whole revisions.
        self.recent.clear();
        self.deliver(&events);
    }

    /// Offers the current revision's events to the synced watchers.
    #[inline]
    fn deliver(&mut self, events: &[Arc<SharedEvent>]) {
        let revision = self.revision;
        let built = self.build(events);
        for (at, events) in built {
            self.offer(at, events);
        }
        while let Some((_, slot)) = self
            .waiting_for
            .first()
            .copied()
            .filter(|(start, _)| *start <= revision)
        {
            self.waiting_for.pop_first();
            self.touch(slot);
        }
    }

    /// Groups one revision's events by synced watcher, preserving their order.
    fn build(&mut self, events: &[Arc<SharedEvent>]) -> Vec<(u32, Vec<Arc<SharedEvent>>)> {
        let mut built: Vec<(u32, Vec<Arc<SharedEvent>>)> = Vec::new();
        let watchers = &mut self.watchers;
        let revision = self.revision;
        for shared in events {
            self.index.watchers(&shared.event.kv.key, |at| {
                let Some(watcher) = &mut watchers[at as usize] else {
                    return;
                };
                if watcher.position != Position::Synced
                    || watcher.start > revision
                    || !watcher.accepts(&shared.event)
                {
                    return;
                }
                if let Some(slot) = watcher.building {
                    built[slot as usize].1.push(Arc::clone(shared));
                } else {
                    watcher.building = Some(as_u32(built.len()));
                    built.push((at, vec![Arc::clone(shared)]));
                }
            });
        }
        built
    }

    /// Queues the current revision's events for a synced watcher, or marks it as lagging if its stream has no credit.
    fn offer(&mut self, at: u32, events: Vec<Arc<SharedEvent>>) {
        let revision = self.revision;
        let Some(watcher) = &mut self.watchers[at as usize] else {
            return;
        };
        watcher.building = None;
        let slot = watcher.stream;
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        if stream.has_credit() {
            watcher.quiet = false;
            stream.queue.push_back(batch(watcher, revision, events));
            mark_dirty(&mut self.dirty, slot, stream);
        } else {
            watcher.position = Position::Lagging { next: revision };
            stream.lagging.insert((revision, at));
            self.lagging_count += 1;
        }
    }

    /// Advances the hub to the store's `revision`. Usually a no-op; after a jump, such as an installed snapshot, every
    /// synced watcher becomes lagging.
    pub(super) fn observe(&mut self, revision: Revision) {
        if revision <= self.revision {
            return;
        }
        let before = self.revision;
        self.revision = revision;
        self.recent.clear();
        let mut slots = BTreeSet::new();
        for (at, watcher) in self.watchers.iter_mut().enumerate() {
            let Some(watcher) = watcher else { continue };
            let next = watcher.start.max(before.next());
            let Some(stream) = &mut self.streams[watcher.stream as usize] else {
                continue;
            };
            if watcher.position == Position::Synced && next <= revision {
                watcher.position = Position::Lagging { next };
                stream.lagging.insert((next, as_u32(at)));
                self.lagging_count += 1;
                slots.insert(watcher.stream);
            }
        }
        for slot in slots {
            self.touch(slot);
            self.update_catching_up(slot);
        }
    }
}
