//! Decides when to take a snapshot and when to compact the log.
//! The shell writes the snapshot at its own pace; the log on disk is purged only after the snapshot is durable.

use raft::Storage;

use crate::effects::{Effects, Snapshot};
use crate::election::is_sole_leader;
use crate::limits::{
    CATCH_UP_BYTES_MAX, LOG_BYTES_BEFORE_SNAPSHOT, RESCUE_SNAPSHOT_MS, TRIM_ENTRIES,
};
use crate::member::Member;
use crate::moment::Moment;
use crate::record::Mark;

#[derive(Debug)]
pub(crate) struct Snapshots {
    /// Index of the newest snapshot, durable or not.
    last: u64,
    /// Bytes appended to the log since that snapshot.
    log_bytes: u64,
    /// Size of that snapshot.
    last_bytes: u64,
    /// Index of the snapshot being written.
    writing: Option<u64>,
    /// Earliest time of the next attempt while the disk is full.
    rescue_at: Moment,
}

impl Snapshots {
    pub(crate) const fn new(last: u64, last_bytes: u64) -> Self {
        Self {
            last,
            log_bytes: 0,
            last_bytes,
            writing: None,
            rescue_at: Moment(0),
        }
    }

    pub(crate) const fn record_logged(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// A snapshot is due after `count` entries, or earlier if they are large. Because it writes the whole state, it
    /// also waits until the log has grown by the size of the previous snapshot. That limits write amplification to
    /// three.
    const fn due(&self, applied: u64, count: u64) -> bool {
        self.log_bytes >= self.last_bytes
            && (applied - self.last >= count || self.log_bytes >= LOG_BYTES_BEFORE_SNAPSHOT)
    }

    /// Whether a snapshot is being written.
    pub(crate) const fn busy(&self) -> bool {
        self.writing.is_some()
    }

    /// Marks a snapshot from the leader as being written.
    pub(crate) const fn begin_received(&mut self, index: u64) {
        self.writing = Some(index);
    }

    /// Records that a snapshot from the leader was installed.
    pub(crate) const fn on_installed(&mut self, index: u64, bytes: u64) {
        self.last = index;
        self.log_bytes = 0;
        self.last_bytes = bytes;
    }

    /// Abandons a failed snapshot. The next attempt happens when one is due again.
    pub(crate) const fn abandon(&mut self) {
        self.writing = None;
    }
}

impl Member {
    /// Starts a snapshot if one is due and none is being written.
    pub(crate) fn begin_snapshot(&mut self, now: Moment, out: &mut Effects) {
        let applied = self.machine.applied().0;
        if self.snapshots.busy() || self.transfers.is_replacing() || applied == self.snapshots.last
        {
            return;
        }
        if self.is_applying() {
            return;
        }
        if self.space.disk_full() {
            // Disk space is freed only by purging the log after a snapshot, so keep trying until one fits.
            if now < self.snapshots.rescue_at {
                return;
            }
            self.snapshots.rescue_at = now.plus_ms(RESCUE_SNAPSHOT_MS);
        } else if !self.snapshots.due(applied, self.config.snapshot_count) {
            return;
        }
        let Ok(term) = self.node.store().term(applied) else {
            return;
        };
        let content = self.machine.snapshot_begin();
        self.snapshots.last = applied;
        self.snapshots.log_bytes = 0;
        self.snapshots.last_bytes = content.bytes_left();
        self.snapshots.writing = Some(applied);
        out.snapshot = Some(Snapshot {
            mark: Mark {
                index: applied,
                term,
                voters: self.voters.clone(),
            },
            content,
        });
    }

    /// Purges the log up to the now durable snapshot, except for the entries kept for lagging members.
    pub(crate) fn snapshot_synced(&mut self, out: &mut Effects) {
        if let Some(index) = self.snapshots.writing.take() {
            self.transfers.on_written(index);
            out.purge = Some(index.saturating_sub(self.config.catch_up_entries));
        }
    }

    /// Drops applied entries from memory that peers are unlikely to need. A member that lags further receives a
    /// snapshot.
    pub(crate) fn trim_log(&mut self) {
        let keep = if is_sole_leader(&self.node) {
            0
        } else {
            self.config.catch_up_entries
        };
        let applied = self.machine.applied().0;
        let trim_to = self
            .transfers
            .oldest()
            .map_or(applied, |oldest| oldest.min(applied));
        let log = self.node.mut_store();
        // Trim in batches, so that most turns do not touch the old end of the log.
        if trim_to.saturating_sub(log.start()) > keep + TRIM_ENTRIES
            || log.bytes() > CATCH_UP_BYTES_MAX
        {
            log.compact(trim_to, keep, CATCH_UP_BYTES_MAX);
        }
    }
}
