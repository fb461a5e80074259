//! The disk thread. Writes all queued appends, syncs once, and only then releases the messages that waited for them
//! (group commit). Between syncs it purges old segments and prepares the next one. Snapshots use a separate thread.
//!
//! A failed write or sync exits the process. It is never reported to the member.

pub(crate) mod log;
mod snapshot;

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::chain;
use parking_lot::{Condvar, Mutex};
use store_member::effects::{Append, Snapshot};
use store_wal::Disk;

use crate::process::counters::Counters;
use crate::process::fatal::Exit;
use crate::replica::disk::log::Log;
use crate::replica::disk::snapshot::SnapshotTask;
use crate::replica::driver::inbox::{DriverMessage, Inbox};
use crate::replica::driver::outbox::Outbox;
use crate::replica::wait::wait_until;

/// Retry interval while the disk is full.
const RETRY: Duration = Duration::from_secs(1);

/// Under load, one slice of the next segment is prepared per this many written bytes. The segment is then ready long
/// before it is needed, at little cost per sync.
const BYTES_PER_SLICE: usize = 128 << 10;

/// Work for the disk thread.
#[derive(Debug)]
pub(crate) enum DiskTask {
    Append(Append),
    Snapshot(Snapshot),
    /// The log at and below this index is not needed any more.
    Purge(u64),
    Stop,
}

#[derive(Default)]
struct QueueState {
    tasks: Vec<DiskTask>,
    asleep: bool,
}

/// The disk thread's queue. Unbounded, because the member limits the appends in flight.
#[derive(Default)]
pub(crate) struct DiskQueue {
    state: Mutex<QueueState>,
    wake: Condvar,
}

impl DiskQueue {
    /// Queues the tasks; wakes the thread once, if it sleeps.
    pub(crate) fn submit(&self, tasks: impl IntoIterator<Item = DiskTask>) {
        let mut state = self.state.lock();
        state.tasks.extend(tasks);
        if state.tasks.is_empty() {
            return;
        }
        let asleep = std::mem::take(&mut state.asleep);
        drop(state);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// Whether `DiskTask::Stop` is queued.
    fn is_stopping(&self) -> bool {
        let state = self.state.lock();
        state
            .tasks
            .iter()
            .any(|task| matches!(task, DiskTask::Stop))
    }

    /// Moves all queued tasks into `batch`, which must be empty. Waits up to `wait_timeout` for the first one, or
    /// indefinitely for `None`.
    fn recv_many(&self, batch: &mut Vec<DiskTask>, wait_timeout: Option<Duration>) {
        let until = wait_timeout.map(|wait_timeout| Instant::now() + wait_timeout);
        let mut state = self.state.lock();
        while state.tasks.is_empty() {
            state.asleep = true;
            if wait_until(&self.wake, &mut state, until) {
                break;
            }
        }
        state.asleep = false;
        std::mem::swap(&mut state.tasks, batch);
    }
}

/// State of the preallocated next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reserve {
    Ready,
    /// Incomplete. Preparation continues when the thread is idle.
    Incomplete,
    /// The disk was full at the last attempt.
    DiskFull,
}

pub(crate) struct DiskThread<D: Disk> {
    log: Arc<Mutex<Log<D>>>,
    queue: Arc<DiskQueue>,
    inbox: Arc<Inbox>,
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
    reserve: Reserve,
    /// Bytes written since the last slice of work on the next segment.
    since_slice: usize,
    /// The most recent snapshot task, which may have finished.
    snapshot: Option<SnapshotTask>,
}

impl<D: Disk> DiskThread<D> {
    pub(crate) const fn new(
        log: Arc<Mutex<Log<D>>>,
        queue: Arc<DiskQueue>,
        inbox: Arc<Inbox>,
        outbox: Arc<Outbox>,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            log,
            queue,
            inbox,
            outbox,
            counters,
            // The first preparation step finds out whether the segment already exists.
            reserve: Reserve::Incomplete,
            since_slice: 0,
            snapshot: None,
        }
    }

    /// Runs until `DiskTask::Stop`, then closes the log.
    pub(crate) fn run(mut self) {
        let mut tasks = Vec::new();
        loop {
            self.queue.recv_many(&mut tasks, self.wait_timeout());
            let mut appends = Vec::new();
            let mut purge = None;
            let mut stop = false;
            for disk_task in tasks.drain(..) {
                match disk_task {
                    DiskTask::Append(append) => appends.push(append),
                    DiskTask::Snapshot(snapshot) => self.begin_snapshot(snapshot),
                    DiskTask::Purge(index) => purge = Some(index),
                    DiskTask::Stop => stop = true,
                }
            }
            let idle = appends.is_empty();
            if !idle {
                self.append(appends);
            }
            if let Some(index) = purge
                && let Err(error) = self.log.lock().wal().purge(index)
            {
                Exit::DiskFailed.end(&error, error.hint().as_deref());
            }
            if stop {
                break;
            }
            let time = idle || self.since_slice >= BYTES_PER_SLICE;
            if self.reserve == Reserve::DiskFull || (time && self.reserve == Reserve::Incomplete) {
                self.since_slice = 0;
                let log = Arc::clone(&self.log);
                self.prepare_reserve(&mut log.lock());
            }
        }
        if let Some(task) = self.snapshot.take() {
            task.stop();
        }
        if let Err(error) = self.log.lock().close() {
            Exit::DiskFailed.end(&error, error.hint().as_deref());
        }
    }

    /// How long to wait for tasks before doing background work.
    fn wait_timeout(&self) -> Option<Duration> {
        match self.reserve {
            Reserve::Ready => None,
            Reserve::Incomplete => Some(Duration::ZERO),
            Reserve::DiskFull => Some(RETRY),
        }
    }

    /// Writes and syncs the appends, then sends the messages that waited for them. Blocks this thread while the disk is
    /// full. Reads are not affected.
    fn append(&mut self, appends: Vec<Append>) {
        let shared = Arc::clone(&self.log);
        let mut log = shared.lock();
        let durable = log.append(appends, |log| {
            self.prepare_reserve(log);
            if self.reserve == Reserve::DiskFull {
                std::thread::sleep(RETRY);
            }
            !self.queue.is_stopping()
        });
        if self.reserve == Reserve::Ready && !log.wal().has_reserve() {
            self.reserve = Reserve::Incomplete;
        }
        drop(log);
        if let Some(durable) = durable {
            self.since_slice += durable.bytes;
            self.inbox.push(DriverMessage::Synced(durable.number));
            self.outbox.send(durable.released);
        }
    }

    /// Prepares one slice of the next segment.
    fn prepare_reserve(&mut self, log: &mut Log<D>) {
        let previous = self.reserve;
        self.reserve = match log.wal().prepare_reserve() {
            Ok(true) => Reserve::Ready,
            Ok(false) => Reserve::Incomplete,
            Err(error) if error.is_fatal() => Exit::DiskFailed.end(&error, error.hint().as_deref()),
            Err(error) => {
                if previous != Reserve::DiskFull {
                    tracing::warn!(
                        hint = error.hint(),
                        "writes are refused: failed to {}",
                        chain(&error)
                    );
                    self.counters.disk_full.set(1);
                    self.inbox.push(DriverMessage::DiskFull);
                }
                Reserve::DiskFull
            }
        };
        if self.counters.disk_full.get() == 1 && self.reserve == Reserve::Ready {
            tracing::info!("disk space is available again: writes are accepted");
            self.counters.disk_full.set(0);
            self.inbox.push(DriverMessage::DiskFree);
        }
    }

    /// Starts a snapshot. Cancels a running one, although the member should never overlap them.
    fn begin_snapshot(&mut self, snapshot: Snapshot) {
        if let Some(task) = self.snapshot.take() {
            task.stop();
        }
        self.snapshot = SnapshotTask::begin(&self.log, &self.inbox, &self.counters, snapshot);
    }
}
