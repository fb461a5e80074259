//! Connects the member to the watch hub.
//! Passes stream events to the hub and collects its response batches.

use store_watch::batch::StreamId;

use crate::effects::Effects;
use crate::input::StreamEvent;
use crate::member::Member;
use crate::moment::Moment;

impl Member {
    pub(crate) fn watch(&mut self, stream: StreamId, event: StreamEvent) {
        if self.hub.is_staging() {
            // A new watcher would miss the events that the hub has already dropped.
            return self.deferred_watch.push((stream, event));
        }
        self.watch_dirty = true;
        match event {
            StreamEvent::Opened { credit } => self.hub.open(stream, credit),
            StreamEvent::Create(spec) => self.hub.create(stream, spec, &self.machine),
            StreamEvent::Cancel(id) => self.hub.cancel(stream, id),
            StreamEvent::Progress => self.hub.progress(stream),
            StreamEvent::Credit(responses) => self.hub.credit(stream, responses),
            StreamEvent::Closed => self.hub.close(stream),
        }
    }

    /// Publishes the events of a command that was applied in steps, then handles the stream events that waited for it.
    pub(crate) fn publish_staged(&mut self) {
        self.hub.publish_staged(self.machine.revision());
        self.watch_dirty = true;
        for (stream, event) in std::mem::take(&mut self.deferred_watch) {
            self.watch(stream, event);
        }
    }

    /// Moves pending responses of streams that have credit into `out`.
    pub(crate) fn feed_watchers(&mut self, now: Moment, out: &mut Effects) {
        if self.checks.refuses_clients() {
            out.end_streams |= std::mem::take(&mut self.watch_dirty);
            self.next_progress = now.plus_ms(self.config.progress_ms);
            return;
        }
        if now >= self.next_progress {
            self.next_progress = now.plus_ms(self.config.progress_ms);
            self.hub.progress_due();
            self.watch_dirty = true;
        }
        if self.watch_dirty {
            self.watch_dirty = self.hub.drain(&self.machine, &mut out.watch);
            self.more |= self.watch_dirty;
        }
    }
}
