//! A member's fixed limits, each with its reason.
//! Configurable values are in `config.rs`.

/// Ticks per heartbeat. Raft counts time in ticks; ten per heartbeat give the election jitter a
/// hundred different values at etcd's defaults, so that five members rarely collide.
pub const TICKS_PER_HEARTBEAT: u64 = 10;

/// Ticks that one turn may catch up: one heartbeat. After a pause, a member must process its peers' pending messages
/// before it acts on the elapsed time.
pub const TICKS_PER_TURN_MAX: u64 = TICKS_PER_HEARTBEAT;

/// Pending proposals: five times the 10,000 clients that the store is designed for.
pub const PROPOSALS_MAX: usize = 50_000;

/// Bytes of pending proposals. Less than half of the log's spare segment, so that admitted proposals still fit when the
/// disk fills up.
pub const PROPOSAL_BYTES_MAX: u64 = 24 << 20;

/// Size in bits of the window that detects duplicate forwarded messages. One connection delivers in order; the window
/// covers reordering across a reconnect.
pub const FORWARD_WINDOW: u64 = 128;

/// Sender incarnations that a leader tracks per term: 48 KiB. To go undetected, a duplicate would have to be delayed
/// across this many restarts.
pub const SENDERS_MAX: usize = 1_024;

/// Pending linearizable reads. Sized like [`PROPOSALS_MAX`], plus keep-alives.
pub const READS_MAX: usize = 100_000;

/// Bytes of entries handed to one append: keeps one sync below about 10 ms on a 1 GB/s disk.
pub const APPEND_BYTES_MAX: u64 = 8 << 20;

/// Bytes of entries in one message to a peer. etcd's value.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Unacknowledged append messages per peer: at most 256 MiB, typically a few hundred KiB. Half of etcd's 512.
pub const MESSAGES_IN_FLIGHT_MAX: usize = 256;

/// Bytes of committed entries in one raft `Ready`.
pub const APPLY_BYTES_MAX: u64 = 4 << 20;

/// A turn ends after applying this many bytes, so that a long catch-up does not delay requests and heartbeats. One full
/// `Ready` (15,000 small puts) takes about 30 ms.
pub const APPLY_BYTES_PER_TURN: u64 = APPLY_BYTES_MAX / 2;

/// Raft `Ready`s handled per turn. The work that one causes is usually finished by the next.
pub const READIES_PER_TURN_MAX: usize = 8;

/// Superseded versions removed per turn after a compaction: about 100 µs of work, which barely affects the p99 of puts.
pub const SCRUB_RECORDS_PER_TURN: usize = 512;

/// Log bytes that trigger a snapshot before `snapshot_count` entries are reached: one segment.
pub const LOG_BYTES_BEFORE_SNAPSHOT: u64 = 64 << 20;

/// Bytes of applied log kept in memory for members that lag. Entries may be 1.5 MiB each.
pub const CATCH_UP_BYTES_MAX: u64 = 32 << 20;

/// Applied entries dropped from memory at a time: one or two batches.
pub const TRIM_ENTRIES: u64 = 1_024;

/// Concurrent revokes of expired leases. Leaves capacity for clients during a mass expiry: 1,000 are applied within one
/// or two batches.
pub const REVOKES_IN_FLIGHT_MAX: usize = 1_000;

/// Delay before retrying a refused revoke. Revokes are refused while no member is known to be correct, until an
/// operator clears the CORRUPT alarms.
pub const REVOKE_RETRY_MS: u64 = 1_000;

/// Leases per checkpoint command: 16 KiB.
pub const CHECKPOINT_LEASES_MAX: usize = 1_000;

/// Checkpoints are due at multiples of this time, so that those of many leases share a log entry.
pub const CHECKPOINT_GRID_MS: u64 = 500;

/// Shortest time between the checkpoints of a lease. They record whole seconds.
pub const CHECKPOINT_STEP_MS_MIN: u64 = 1_000;

/// Time after which a new leader checkpoints the leases that were not renewed with it. Clients of short leases have
/// reconnected by then.
pub const CHECKPOINT_FIRST_MS: u64 = 2_000;

/// Longest time before an unrenewed lease is checkpointed, and between its checkpoints (etcd's 5 minutes). A short
/// lease is checkpointed at half its TTL.
pub const CHECKPOINT_AGE_MS: u64 = 5 * 60 * 1_000;

/// Unacknowledged snapshot parts per receiver: 1 MiB, enough for 1 Gbit/s at a round trip of 8 ms.
pub const SNAPSHOT_PARTS_IN_FLIGHT: usize = 4;

/// Concurrent outgoing snapshots; further receivers wait. Each snapshot keeps data in memory that is compacted
/// meanwhile.
pub const SNAPSHOTS_OUT_MAX: usize = 2;

/// Log bytes kept in memory so that snapshot receivers can catch up afterwards. Beyond this, writes are outpacing the
/// receiver and the transfers restart.
pub const SNAPSHOT_HOLD_BYTES_MAX: u64 = 512 << 20;

/// Keys and versions hashed per turn by an audit: some 100 µs of work.
pub const AUDIT_RECORDS_PER_TURN: usize = 256;

/// Bytes hashed per turn by an audit: about 100 µs of work when values are large.
pub const AUDIT_BYTES_PER_TURN: usize = 1 << 20;

/// Minimum interval between corruption check rounds, including requested ones.
pub const CHECK_ROUND_MS: u64 = 1_000;

/// Timeout for check responses that need no hashing. A response that takes longer is considered lost.
pub const CHECK_RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Timeout for a contents round; auditing 2 GiB alongside other work takes seconds. Also limits the wait for the
/// initial check at startup.
pub const CHECK_CONTENTS_TIMEOUT_MS: u64 = 60_000;

/// Minimum interval between a member's leadership transfers for a slow disk, so that an intermittently stalling disk
/// causes at most one per minute.
pub const SLOW_DISK_TRANSFER_INTERVAL_MS: u64 = 60_000;

/// Quota usage that triggers a warning: two early warnings, and one when the quota is exhausted.
pub const SPACE_WARN_PERCENT: [u64; 3] = [80, 90, 100];

/// Bytes of space-freeing commands accepted while the disk is full: about 100,000 deletes. They fit into the spare
/// segment, half of which is still free after all admitted proposals are written.
pub const RESCUE_BYTES_MAX: u64 = 8 << 20;

/// Minimum interval between snapshot attempts on a full disk, because each attempt writes until it fails.
pub const RESCUE_SNAPSHOT_MS: u64 = 30_000;

/// Share of the quota that must be freed before the NOSPACE alarm is cleared. Keeps the alarm from flapping with each
/// delete.
pub const SPACE_FREE_PERCENT: u64 = 5;

/// How long the space must stay free before the alarm is cleared. etcd's recovery procedure is compact, defragment,
/// `alarm disarm`, and scripts expect the last command to print the alarm. 5 s is enough for all three.
pub const SPACE_FREE_MS: u64 = 5_000;
