//! Drains responses and catches up lagging watchers from history.
//! Each drain does a bounded amount of work and respects the streams' credit.

use std::sync::Arc;

use store_machine::revision::Revision;

use super::{History, Hub, batch, mark_dirty};
use crate::batch::{Batch, SharedEvent, StreamId};
use crate::watcher::Position;
use crate::window::{PartialWindow, Window};

/// Catch-up budget per drain, which keeps the driver's turn short. Delivering one event to one watcher costs 1 (about
/// 20 ns), so this is 1 to 2 ms.
const DRAIN_WORK_MAX: usize = 65_536;
/// Cost of checking one lagging watcher, whether or not any event matches.
const WATCHER_WORK: usize = 12;
/// Cost of reading one event from history into a window.
const READ_WORK: usize = 8;
/// Round-robin is skipped while all lagging watchers are within this many revisions (four windows). None then waits
/// long, and no history is read twice.
const NEAR_REVISIONS: i64 = 32_768;
/// Cached windows: one for the watchers furthest behind and one for the round-robin position.
const WINDOWS_MAX: usize = 2;

impl Hub {
    /// Moves pending responses into `out`, as far as credit allows. Returns true if a lagging watcher's stream still
    /// has credit, so that another drain would make progress, or if events remain to be freed.
    pub fn drain(&mut self, history: &dyn History, out: &mut Vec<(StreamId, Batch)>) -> bool {
        self.observe(history.revision());
        // Flush queued responses first, so that the remaining credit is exact when history is read.
        self.flush(out);
        self.drop_compacted(history.compacted());
        self.forget_compacted(history.compacted());
        let mut work = 0;
        while work < DRAIN_WORK_MAX && !self.catching_up.is_empty() {
            let unfinished = self.reading.as_ref().map(|partial| (partial.from, false));
            let Some((from, round_robin)) = unfinished.or_else(|| self.choose()) else {
                break;
            };
            let Some(read) = self.read_window(history, from) else {
                break;
            };
            work += read * READ_WORK;
            self.feed(from, round_robin, &mut work);
        }
        self.flush(out);
        if self.catching_up.is_empty() {
            self.forget_history();
        }
        if let Some(events) = self.garbage.last_mut() {
            let step = self.step_events.unwrap_or(usize::MAX);
            events.truncate(events.len().saturating_sub(step));
            self.garbage.pop_if(|events| events.is_empty());
        }
        !self.catching_up.is_empty() || !self.garbage.is_empty()
    }

    /// Drops what was read from history. Call when the history is replaced, because cursors do not carry over.
    #[inline]
    pub fn forget_history(&mut self) {
        while let Some(window) = self.windows.pop_back() {
            self.discard(window.events);
        }
        if let Some(partial) = self.reading.take() {
            self.discard(partial.events);
        }
    }

    /// Frees events, or leaves them to later drains if they are many.
    fn discard(&mut self, events: Vec<Arc<SharedEvent>>) {
        if self.step_events.is_some_and(|step| events.len() > step) {
            self.garbage.push(events);
        }
    }

    /// Moves the queued responses of dirty streams into `out`, up to their credit.
    fn flush(&mut self, out: &mut Vec<(StreamId, Batch)>) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for slot in dirty.drain(..) {
            let Some(stream) = &mut self.streams[slot as usize] else {
                continue;
            };
            stream.dirty = false;
            stream.respond_to_progress(self.revision);
            let count = stream.queue.len().min(stream.credit);
            stream.credit -= count;
            let id = stream.id;
            out.extend(stream.queue.drain(..count).map(|batch| (id, batch)));
            self.update_catching_up(slot);
        }
        self.dirty = dirty;
    }

    /// Cancels watchers whose next revision has been compacted. Streams without credit are handled once they get some.
    fn drop_compacted(&mut self, compacted: Revision) {
        while let Some((next, slot)) = self
            .catching_up
            .first()
            .copied()
            .filter(|(next, _)| *next < compacted)
        {
            let Some(stream) = &mut self.streams[slot as usize] else {
                return;
            };
            let lost = stream
                .lagging
                .range(..(compacted, 0))
                .map(|(_, at)| *at)
                .collect::<Vec<_>>();
            for at in lost {
                let Some(id) = self.watchers[at as usize]
                    .as_ref()
                    .map(|watcher| watcher.id)
                else {
                    continue;
                };
                self.remove(slot, id);
                if let Some(stream) = &mut self.streams[slot as usize] {
                    stream.queue.push_back(Batch::Compacted { id, compacted });
                    stream.ended.insert(id);
                }
            }
            self.touch(slot);
            self.update_catching_up(slot);
            debug_assert!(
                !self.catching_up.contains(&(next, slot)),
                "stream {slot} still needs {next}"
            );
        }
    }

    /// Returns the revision to read next and whether it was chosen round-robin.
    ///
    /// Every other call picks the watcher furthest behind, so that others join it and history is read once for all. If
    /// the watchers are far apart, the remaining calls rotate through them, so that a nearly synced watcher does not
    /// wait for a distant one. The rotation goes from newest to oldest, because a served watcher moves forward.
    fn choose(&mut self) -> Option<(Revision, bool)> {
        let oldest = self.catching_up.first()?.0;
        let newest = self.catching_up.last()?.0;
        self.round_robin = !self.round_robin;
        if self.round_robin || newest.0 - oldest.0 <= NEAR_REVISIONS {
            return Some((oldest, false));
        }
        let next = self.catching_up.range(..(self.cursor, 0)).next_back();
        self.cursor = next.map_or(newest, |(next, _)| *next);
        Some((self.cursor, true))
    }

    /// Puts a window that contains `from` at the front of the cache. Returns the number of events read, or `None` if
    /// the window is not complete yet or the history read fails.
    fn read_window(&mut self, history: &dyn History, from: Revision) -> Option<usize> {
        let window = if let Some(partial) = self.reading.take() {
            self.continue_reading(history, partial)?
        } else if let Some(at) = self.windows.iter().position(|window| window.contains(from)) {
            self.windows.swap(0, at);
            return Some(0);
        } else if let Some(window) = self.recent.window(from, self.revision) {
            window
        } else {
            self.continue_reading(history, PartialWindow::new(from, self.revision))?
        };
        let read = window.len();
        if self.windows.len() == WINDOWS_MAX
            && let Some(oldest) = self.windows.pop_back()
        {
            self.discard(oldest.events);
        }
        self.windows.push_front(window);
        Some(read)
    }

    fn continue_reading(
        &mut self,
        history: &dyn History,
        mut partial: PartialWindow,
    ) -> Option<Window> {
        let step = self.step_events.unwrap_or(usize::MAX);
        // This fails only below the compacted revision, which was checked earlier.
        if partial.read(history, step).ok()? {
            return Some(partial.finish());
        }
        self.reading = Some(partial);
        None
    }

    /// Drops cached events up to a new compaction. Events at the compacted revision can still be watched, but must be
    /// reread without their previous values.
    fn forget_compacted(&mut self, compacted: Revision) {
        if compacted > self.compacted {
            self.compacted = compacted;
            while let Some(at) = self.windows.iter().position(|it| it.from <= compacted)
                && let Some(window) = self.windows.remove(at)
            {
                self.discard(window.events);
            }
            if let Some(partial) = self.reading.take_if(|it| it.from <= compacted) {
                self.discard(partial.events);
            }
            self.recent.compact(compacted);
        }
    }

    /// Delivers the front window, starting at `from`, to every lagging stream until its credit runs out. Serves at
    /// least one watcher even if the budget is spent, so that the read is not wasted.
    fn feed(&mut self, from: Revision, round_robin: bool, work: &mut usize) {
        let Some(window) = self.windows.pop_front() else {
            return;
        };
        loop {
            let next = self
                .catching_up
                .range((from, 0)..=(window.to, u32::MAX))
                .next()
                .copied();
            let Some((next, slot)) = next else { break };
            if round_robin && let Some(stream) = &mut self.streams[slot as usize] {
                stream.cursor = next;
            }
            self.feed_stream(slot, &window, work);
            if *work >= DRAIN_WORK_MAX {
                break;
            }
        }
        self.windows.push_front(window);
    }

    fn feed_stream(&mut self, slot: u32, window: &Window, work: &mut usize) {
        let revision = self.revision;
        let Some(stream) = &mut self.streams[slot as usize] else {
            return;
        };
        while stream.has_credit() {
            // Watchers that are behind this window are served later.
            let range = (window.from, 0)..=(window.to, u32::MAX);
            let Some((next, at)) = stream.lagging.range(range).next().copied() else {
                break;
            };
            let Some(watcher) = &mut self.watchers[at as usize] else {
                break;
            };
            stream.lagging.remove(&(next, at));
            let watcher_batch = window.batch_for(watcher, next);
            *work += WATCHER_WORK + watcher_batch.events.len();
            if !watcher_batch.events.is_empty() {
                watcher.quiet = false;
                stream
                    .queue
                    .push_back(batch(watcher, revision, watcher_batch.events));
            }
            let next = watcher_batch.to.next();
            if next > revision {
                watcher.position = Position::Synced;
                self.lagging_count -= 1;
            } else {
                watcher.position = Position::Lagging { next };
                stream.lagging.insert((next, at));
            }
            if *work >= DRAIN_WORK_MAX {
                break;
            }
        }
        mark_dirty(&mut self.dirty, slot, stream);
        self.update_catching_up(slot);
    }
}
