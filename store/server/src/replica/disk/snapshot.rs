//! Writes a snapshot on a separate thread, so that hundreds of megabytes do not delay log syncs. The thread locks the
//! log only to begin and to finish.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use agent::chain;
use parking_lot::Mutex;
use store_machine::snapshot::SnapshotCursor;
use store_member::effects::Snapshot;
use store_wal::{Disk, SnapshotWriter, WalError};

use crate::process::counters::Counters;
use crate::process::fatal::{Exit, ExitOnPanic};
use crate::replica::disk::log::Log;
use crate::replica::driver::inbox::{DriverMessage, Inbox};

/// Bytes written between checks of the stop flag: a fraction of a millisecond.
const CHUNK_BYTES: usize = 256 << 10;

/// A snapshot being written.
pub(crate) struct SnapshotTask {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

struct Work<D: Disk> {
    log: Arc<Mutex<Log<D>>>,
    inbox: Arc<Inbox>,
    counters: Arc<Counters>,
    stop: Arc<AtomicBool>,
    started_at: Instant,
}

impl SnapshotTask {
    /// Starts the thread, which reports its result to the driver. Returns `None` if the start fails.
    pub(crate) fn begin<D: Disk>(
        log: &Arc<Mutex<Log<D>>>,
        inbox: &Arc<Inbox>,
        counters: &Arc<Counters>,
        snapshot: Snapshot,
    ) -> Option<Self> {
        let Snapshot { mark, content } = snapshot;
        let voters = mark.voters.encode();
        let started = log
            .lock()
            .wal()
            .snapshot_begin(mark.index, mark.term, &voters);
        let writer = match started {
            Ok(writer) => writer,
            Err(error) => {
                report_failure(inbox, &error);
                return None;
            }
        };
        let stop = Arc::new(AtomicBool::new(false));
        let work = Work {
            log: Arc::clone(log),
            inbox: Arc::clone(inbox),
            counters: Arc::clone(counters),
            stop: Arc::clone(&stop),
            started_at: Instant::now(),
        };
        let name = "store-snapshot";
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                let _guard = ExitOnPanic(name);
                work.run(writer, content);
            });
        match thread {
            Ok(thread) => Some(Self { stop, thread }),
            Err(error) => {
                tracing::warn!("snapshot aborted: failed to start its thread: {error}");
                inbox.push(DriverMessage::SnapshotFailed);
                None
            }
        }
    }

    /// Cancels an unfinished snapshot and joins the thread.
    pub(crate) fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        // A panic in the thread would already have exited the process.
        let _ = self.thread.join();
    }
}

impl<D: Disk> Work<D> {
    fn run(self, mut writer: SnapshotWriter<D>, mut content: SnapshotCursor) {
        while let Some(chunk) = content.chunk(CHUNK_BYTES) {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            if let Err(error) = writer.write(&chunk) {
                drop(writer);
                report_failure(&self.inbox, &error);
                return;
            }
        }
        let finished = self.log.lock().wal().snapshot_finish(writer);
        match finished {
            Ok(()) => {
                self.counters.snapshot.observe(self.started_at.elapsed());
                self.inbox.push(DriverMessage::SnapshotSynced);
            }
            Err(error) => report_failure(&self.inbox, &error),
        }
    }
}

/// Reports a failed snapshot. It only serves to shorten the log, so it can be retried later. A disk failure exits the
/// process.
fn report_failure(inbox: &Inbox, error: &WalError) {
    if error.is_fatal() {
        Exit::DiskFailed.end(error, error.hint().as_deref());
    }
    tracing::warn!(
        hint = error.hint(),
        "snapshot aborted: failed to {}",
        chain(error)
    );
    inbox.push(DriverMessage::SnapshotFailed);
}
