//! Decides which thread writes an append.
//!
//! Two thread switches cost a single client as much as half a sync. The driver therefore writes a lone small append
//! itself, provided that syncs are fast. Everything else goes to the disk thread and overlaps with the driver's work.
//! Appends stay ordered, because the driver writes only when none is in flight.

use std::sync::Arc;
use std::time::{Duration, Instant};

use store_member::effects::Append;

use crate::replica::disk::log::{DirectLog, Durable};
use crate::replica::disk::{DiskQueue, DiskTask};

/// Maximum entries in a direct write. More entries indicate concurrent clients, for which overlapping the sync pays
/// off.
const ENTRIES_MAX: usize = 4;

/// Maximum bytes in a direct write: one page.
const BYTES_MAX: usize = 4096;

/// Maximum smoothed duration of a direct write and sync, which blocks reads and streams. Local flash takes 0.1 ms, or 1
/// ms under load. Network and spinning disks take longer.
const SYNC_MAX: Duration = Duration::from_millis(2);

/// Each sample has a weight of 1/16 in the moving average.
const SMOOTHING: u32 = 16;

/// After slow direct writes, this many appends go to the disk thread before the driver tries again.
const COOLDOWN: u32 = 256;

pub(crate) struct DriverDisk {
    queue: Arc<DiskQueue>,
    log: Arc<dyn DirectLog>,
    /// Numbers of the last append queued and of the last one synced.
    submitted: u64,
    durable: u64,
    /// Moving average of the duration of direct writes.
    write_latency: Duration,
    /// Appends remaining until the driver may write directly again.
    cooldown: u32,
}

impl DriverDisk {
    pub(crate) fn new(queue: Arc<DiskQueue>, log: Arc<dyn DirectLog>) -> Self {
        Self {
            queue,
            log,
            submitted: 0,
            durable: 0,
            write_latency: Duration::ZERO,
            cooldown: 0,
        }
    }

    /// The disk thread has reported an append durable.
    pub(crate) const fn on_durable(&mut self, number: u64) {
        self.durable = number;
    }

    /// Submits the tasks to the disk thread.
    pub(crate) fn submit(&mut self, tasks: impl IntoIterator<Item = DiskTask>) {
        let ordered = &mut self.submitted;
        let cooldown = &mut self.cooldown;
        self.queue.submit(tasks.into_iter().inspect(|task| {
            if let DiskTask::Append(append) = task {
                *ordered = append.number;
                *cooldown = cooldown.saturating_sub(1);
            }
        }));
    }

    /// Writes the append on this thread if it qualifies. Otherwise returns it.
    pub(crate) fn append_now(&mut self, append: Append) -> Result<Durable, Append> {
        let bytes: usize = append.entries.iter().map(|entry| entry.body.len()).sum();
        let small = append.entries.len() <= ENTRIES_MAX && bytes <= BYTES_MAX;
        let idle = self.submitted == self.durable;
        if !small || !idle || self.cooldown > 0 || !append.then.is_empty() {
            return Err(append);
        }
        let started = Instant::now();
        let durable = self.log.append_now(append)?;
        (self.submitted, self.durable) = (durable.number, durable.number);
        self.write_latency = (self.write_latency * (SMOOTHING - 1) + started.elapsed()) / SMOOTHING;
        if self.write_latency > SYNC_MAX {
            self.cooldown = COOLDOWN;
            self.write_latency = Duration::ZERO;
        }
        Ok(durable)
    }
}

#[cfg(test)]
mod tests;
