//! A member's startup configuration.
//! Holds the values that an operator can set; fixed bounds are in `limits.rs`.

use store_machine::Limits;

use crate::response::MemberInfo;

/// Settings that stay fixed while the member runs.
#[derive(Clone, Debug)]
pub struct Config {
    /// Cluster id, sent in response headers.
    pub cluster: u64,
    /// This member's id, not 0.
    pub id: u64,
    /// The initial members, including this one. Membership stored on disk takes precedence.
    pub members: Vec<MemberInfo>,
    /// This member joins an existing cluster: it starts empty and waits for a snapshot. Ignored if the disk has data.
    pub joining: bool,
    /// Run the admission check of `admission.rs`. Only the simulation turns it off, to plant a bug.
    pub admission_check: bool,
    /// Leader's heartbeat period. etcd's default 100.
    pub heartbeat_ms: u64,
    /// Minimum election timeout; at least 5 heartbeats. etcd's default 1000.
    pub election_ms: u64,
    /// Applied entries after which a snapshot is taken. etcd's default 10,000.
    pub snapshot_count: u64,
    /// Entries kept in memory and on disk behind a snapshot, so that a member that lags a little
    /// needs no snapshot. etcd's default 5,000.
    pub catch_up_entries: u64,
    /// Interval of progress notifications for watchers that request them. etcd's default 10 minutes.
    pub progress_ms: u64,
    /// A leader whose append takes longer than this to sync transfers leadership, provided that a majority of the
    /// voters has proved faster. 0 disables this.
    pub slow_sync_ms: u64,
    /// Interval at which members compare running checksums; 0 disables it.
    pub check_ms: u64,
    /// Interval at which members hash and compare their data in memory; 0 disables it.
    pub check_contents_ms: u64,
    /// After a restart, refuse clients until the data has been compared with the peers', for at most one minute.
    pub check_at_start: bool,
    /// etcd's default 1.
    pub learners_max: usize,
    /// Check an added learner as if it were a voter, as etcd does. That refuses a substitute while a voter is dead.
    pub learners_checked: bool,
    /// Refuse membership changes that would leave no quorum of started, active voters. On by default, as in etcd. When
    /// off, only impossible changes are refused.
    pub strict_reconfig: bool,
    /// Election timeouts for which a voter must have been connected to count when a member is added or removed. By
    /// default 5, which gives etcd's 5 s.
    pub stable_elections: u64,
    /// Chunk size for sending a snapshot to a peer. 256 KiB is a millisecond of work at either end.
    pub snapshot_part_bytes: usize,
    /// Work per turn, in visited keys, for each of: new reads, unfinished reads, commands and lagging watchers. At
    /// least 1. The default takes about a millisecond.
    pub step_keys: usize,
    /// The limits that this member replicates when it leads. The state machine passed to `Member::open` must have been
    /// created with these limits or with none.
    pub limits: Limits,
    /// Seeds election jitter, lease ids and read round contexts. Must differ between members and between restarts.
    pub seed: u64,
}

impl Config {
    /// Defaults for a single-member cluster.
    #[must_use]
    pub fn new(cluster: u64, id: u64, seed: u64) -> Self {
        Self {
            cluster,
            id,
            members: vec![MemberInfo {
                id,
                name: String::new(),
                peer_urls: Vec::new(),
                client_urls: Vec::new(),
                learner: false,
            }],
            joining: false,
            admission_check: true,
            heartbeat_ms: 100,
            election_ms: 1_000,
            snapshot_count: 10_000,
            catch_up_entries: 5_000,
            progress_ms: 10 * 60 * 1_000,
            // The same as the election timeout.
            slow_sync_ms: 1_000,
            // A round costs a few hundred bytes per member.
            check_ms: 10_000,
            // A round costs at most one CPU second per gigabyte.
            check_contents_ms: 10 * 60 * 1_000,
            check_at_start: false,
            learners_max: 1,
            learners_checked: true,
            strict_reconfig: true,
            stable_elections: 5,
            snapshot_part_bytes: 256 << 10,
            step_keys: 16_384,
            limits: Limits {
                quota_bytes: 2 << 30,
            },
            seed,
        }
    }

    /// Returns this member's entry in `members`.
    pub(crate) fn own_info(&self) -> Option<&MemberInfo> {
        self.members.iter().find(|member| member.id == self.id)
    }

    /// The minimum lease TTL: 1.5 election timeouts, rounded up, so that a leader change alone cannot expire a lease.
    #[must_use]
    pub fn lease_ttl_seconds_min(&self) -> i64 {
        i64::try_from((self.election_ms * 3).div_ceil(2_000)).unwrap_or(i64::MAX)
    }

    /// As in etcd: 5 seconds plus two election timeouts.
    #[must_use]
    pub fn request_timeout_ms(&self) -> u64 {
        5_000 + 2 * self.election_ms
    }
}
