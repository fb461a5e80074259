//! The store's counters and gauges for `/metrics`, written by the driver and disk threads.
//! They are relaxed atomics, so two values read together may be inconsistent with each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use store_member::counts::Work;
use tokio::sync::SetOnce;

use crate::process::delays::Delays;

/// A counter or gauge that only this crate can write.
#[derive(Debug, Default)]
pub struct Number(AtomicU64);

impl Number {
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }
}

/// Upper bounds of the buckets of a [`Histogram`] of times, in microseconds: etcd's buckets for disk
/// times (1 ms doubled 13 times) with finer ones below, as a sync here often takes 100 µs.
pub const TIME_BUCKETS_US: [u64; 18] = [
    62, 125, 250, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 64_000, 128_000, 256_000,
    512_000, 1_024_000, 2_048_000, 4_096_000, 8_192_000,
];

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    /// Non-cumulative counts: one per bound of [`TIME_BUCKETS_US`], plus an overflow bucket.
    buckets: [Number; TIME_BUCKETS_US.len() + 1],
    sum_us: Number,
}

impl Histogram {
    pub(crate) fn observe(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = TIME_BUCKETS_US.partition_point(|&bound| bound < micros);
        self.buckets[bucket].add(1);
        self.sum_us.add(micros);
    }

    /// Non-cumulative counts. The last is the overflow bucket.
    #[must_use]
    pub fn buckets(&self) -> [u64; TIME_BUCKETS_US.len() + 1] {
        std::array::from_fn(|i| self.buckets[i].get())
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(Number::get).sum()
    }

    /// Sum of all observations, in microseconds.
    #[must_use]
    pub fn sum_us(&self) -> u64 {
        self.sum_us.get()
    }
}

/// All metrics of one store. Fields that describe a state, such as `leader`, are gauges. The others only increase.
#[derive(Debug, Default)]
pub struct Counters {
    /// Id of the leader, 0 = none (`etcd_server_has_leader`, `etcd_server_is_leader`).
    pub leader: Number,
    /// When this member saw the last leader change, in Unix milliseconds.
    pub leader_since_ms: Number,
    pub term: Number,
    /// 1 while this member does not vote (`etcd_server_is_learner`).
    pub learner: Number,
    /// 1 once this member's name and client URLs are replicated.
    pub published: Number,
    /// Set once clients may read this member's state; see [`store_member::Member::has_caught_up`].
    pub(crate) caught_up: SetOnce<()>,
    /// Leader changes seen (`etcd_server_leader_changes_seen_total`).
    pub leader_changes: Number,
    /// Highest committed index (`etcd_server_proposals_committed_total`).
    pub proposals_committed: Number,
    /// Highest applied index (`etcd_server_proposals_applied_total`).
    pub proposals_applied: Number,
    /// Proposals without an outcome (`etcd_server_proposals_pending`).
    pub proposals_pending: Number,
    /// Proposals that failed or got no outcome in time (`etcd_server_proposals_failed_total`).
    pub proposals_failed: Number,
    /// Expired leases (`etcd_debugging_server_lease_expired_total`).
    pub leases_expired: Number,
    /// Quota warning level in percent: 0, 80, 90 or 100.
    pub space_warned: Number,
    /// Times the disk kept appends waiting for too long.
    pub slow_syncs: Number,
    /// Corruption checks that this member ran as leader.
    pub checks: Number,
    /// Corruption checks that found a mismatch.
    pub checks_differing: Number,
    /// Store revision (`etcd_debugging_mvcc_current_revision`).
    pub revision: Number,
    /// Last compacted revision (`etcd_debugging_mvcc_compact_revision`).
    pub compacted_revision: Number,
    /// Accounted bytes (`etcd_mvcc_db_total_size_in_bytes`).
    pub size_bytes: Number,
    /// Bytes that would remain after a full compaction (`etcd_mvcc_db_total_size_in_use_in_bytes`).
    pub size_in_use_bytes: Number,
    /// 1 if every key, also of the history, is in a folder whose keys need no long history.
    pub has_short_history: Number,
    /// Requests refused because too many were waiting.
    pub refused_busy: Number,
    /// Open watch streams (`etcd_debugging_mvcc_watch_stream_total`).
    pub watch_streams: Number,
    /// Watchers (`etcd_debugging_mvcc_watcher_total`).
    pub watchers: Number,
    /// Lagging watchers (`etcd_debugging_mvcc_slow_watcher_total`).
    pub watchers_lagging: Number,
    /// Keys now (`etcd_debugging_mvcc_keys_total`).
    pub keys: Number,
    /// Turns of the driver.
    pub turns: Number,
    /// Messages processed by the driver. Divide by `turns` for the batch size.
    pub inputs: Number,
    /// Turn durations, excluding idle time. Includes what etcd reports as `etcd_server_apply_duration_seconds`.
    pub turn: Histogram,
    /// Syncs of the log (`etcd_disk_wal_fsync_duration_seconds`).
    pub wal_sync: Histogram,
    /// Writes to the log before a sync (`etcd_disk_wal_write_duration_seconds`).
    pub wal_write: Histogram,
    /// Bytes of entry bodies written to the log (`etcd_disk_wal_write_bytes_total`).
    pub wal_bytes: Number,
    /// Entries written to the log. Divide by the number of syncs for the batch size.
    pub wal_entries: Number,
    /// Durations of completed snapshots (`etcd_debugging_snap_save_total_duration_seconds`).
    pub snapshot: Histogram,
    /// 1 while the log's disk is full.
    pub disk_full: Number,
    /// Turns that exceeded the warning threshold (`etcd_server_slow_apply_total`).
    pub slow_turns: Number,
    pub work: WorkCounters,
    /// Recent delays, used to explain slow requests.
    pub(crate) delays: Delays,
    peers: Mutex<Vec<(u64, Arc<PeerCounters>)>>,
}

/// Operation counts; see [`Work`].
#[derive(Debug, Default)]
pub struct WorkCounters {
    /// Pairs that were put (`etcd_mvcc_put_total`).
    pub puts: Number,
    /// Bytes of the pairs that were put (`etcd_debugging_mvcc_total_put_size_in_bytes`).
    pub put_bytes: Number,
    /// Deletes (`etcd_mvcc_delete_total`).
    pub deletes: Number,
    /// Ranges (`etcd_mvcc_range_total`).
    pub ranges: Number,
    /// Transactions (`etcd_mvcc_txn_total`).
    pub txns: Number,
    /// Events (`etcd_debugging_mvcc_events_total`).
    pub events: Number,
    /// Leases granted (`etcd_debugging_lease_granted_total`).
    pub leases_granted: Number,
    /// Leases ended (`etcd_debugging_lease_revoked_total`).
    pub leases_revoked: Number,
    /// Renewals (`etcd_debugging_lease_renewed_total`).
    pub leases_renewed: Number,
}

impl WorkCounters {
    pub(crate) fn set(&self, work: &Work) {
        self.puts.set(work.puts);
        self.put_bytes.set(work.put_bytes);
        self.deletes.set(work.deletes);
        self.ranges.set(work.ranges);
        self.txns.set(work.txns);
        self.events.set(work.events);
        self.leases_granted.set(work.leases_granted);
        self.leases_revoked.set(work.leases_revoked);
        self.leases_renewed.set(work.leases_renewed);
    }
}

impl Counters {
    /// Returns each peer's id and counters.
    #[must_use]
    pub fn peers(&self) -> Vec<(u64, Arc<PeerCounters>)> {
        let peers = self.peers.lock();
        peers.clone()
    }

    pub(crate) fn set_peers(&self, now: Vec<(u64, Arc<PeerCounters>)>) {
        *self.peers.lock() = now;
    }
}

/// Metrics of the connections to one peer.
#[derive(Debug, Default)]
pub struct PeerCounters {
    /// 1 while the outgoing stream is connected (`etcd_network_active_peers`).
    pub connected: Number,
    /// `etcd_network_peer_sent_bytes_total`.
    pub sent_bytes: Number,
    /// `etcd_network_peer_received_bytes_total`.
    pub received_bytes: Number,
    /// Failed or broken outgoing connections (`etcd_network_peer_sent_failures_total`).
    pub sent_failures: Number,
    /// Ping round-trip times (`etcd_network_peer_round_trip_time_seconds`).
    pub round_trip: Histogram,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_lands_in_the_bucket_it_does_not_exceed() {
        let histogram = Histogram::default();
        for us in [0, 62, 63, 1_000, 1_001, 9_000_000] {
            histogram.observe(Duration::from_micros(us));
        }
        let buckets = histogram.buckets();
        let filled: Vec<(usize, u64)> = (0..).zip(buckets).filter(|bucket| bucket.1 > 0).collect();
        assert_eq!(filled, [(0, 2), (1, 1), (4, 1), (5, 1), (18, 1)]);
        assert_eq!(histogram.count(), 6);
        assert_eq!(histogram.sum_us(), 9_002_126);
    }
}
