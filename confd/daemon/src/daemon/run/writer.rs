//! Performs, in order, the small writes that are no step of a pass.
//!
//! The agent waits a moment for each, so on a healthy disk a write is done before the status tells of it. On a hanging
//! disk the agent goes on: it must still follow its service, and report that service's failure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The longest that a write blocks the agent. A write without a sync normally takes less than a millisecond.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// What a write is about. Both kinds keep the queue short.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Only the newest version of this state file is written.
    State(&'static str),
    /// This resource stages nothing until the write is done.
    Resource(String),
}

type Work = Box<dyn FnOnce() + Send>;
/// The running write stays at the front, without its work.
type Queue = VecDeque<(Subject, Option<Work>)>;

#[derive(Default)]
pub(super) struct Writer {
    queue: Mutex<Queue>,
    progress: Condvar,
}

impl Writer {
    /// Waits for the write, unless the disk is slow.
    pub(super) fn write(self: &Arc<Self>, subject: Subject, work: impl FnOnce() + Send + 'static) {
        let mut queue = self.lock();
        let was_idle = queue.is_empty();
        if matches!(subject, Subject::State(_)) {
            queue.retain(|(other, work)| *other != subject || work.is_none());
        }
        queue.push_back((subject, Some(Box::new(work))));
        if was_idle {
            let writer = self.clone();
            tokio::task::spawn_blocking(move || writer.run());
            let is_busy = |queue: &mut Queue| !queue.is_empty();
            self.progress.wait_while_for(&mut queue, is_busy, WAIT_MAX);
        }
    }

    /// Blocks until the writes for this resource are done.
    pub(super) fn await_resource(&self, name: &str) {
        self.await_writes(|subject| matches!(subject, Subject::Resource(own) if own == name));
    }

    /// Waits until all writes are done.
    pub(super) async fn flush(self: Arc<Self>) {
        // Fails only if the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(move || self.await_writes(|_| true)).await;
    }

    fn await_writes(&self, is_awaited: impl Fn(&Subject) -> bool) {
        let has_any = |queue: &mut Queue| queue.iter().any(|(subject, _)| is_awaited(subject));
        self.progress.wait_while(&mut self.lock(), has_any);
    }

    fn run(&self) {
        let mut queue = self.lock();
        while let Some(work) = queue.front_mut().and_then(|(_, work)| work.take()) {
            drop(queue);
            work();
            queue = self.lock();
            queue.pop_front();
            self.progress.notify_all();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn writes_behind_a_hanging_one_keep_their_order_and_skip_outdated_state() {
        let (writer, written) = (Arc::<Writer>::default(), Arc::new(Mutex::new(Vec::new())));
        let (release, released) = std::sync::mpsc::sync_channel(1);
        writer.write(Subject::Resource("slow".to_owned()), move || {
            released.recv().unwrap();
        });
        for (subject, text) in [
            (Subject::State("state"), "old"),
            (Subject::Resource("web".to_owned()), "copy"),
            (Subject::Resource("web".to_owned()), "discard"),
            (Subject::State("state"), "new"),
        ] {
            let written = written.clone();
            writer.write(subject, move || written.lock().push(text));
        }
        writer.await_resource("other");
        assert!(written.lock().is_empty());
        release.send(()).unwrap();
        writer.await_resource("web");
        assert_eq!(written.lock()[..2], ["copy", "discard"]);
        writer.flush().await;
        assert_eq!(*written.lock(), ["copy", "discard", "new"]);
    }
}
