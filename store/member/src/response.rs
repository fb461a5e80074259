//! Responses to requests: a header with either a body or a failure.
//! The server converts these types to wire messages; this module knows no wire types.

use std::sync::Arc;

use bytes::Bytes;
use store_machine::MemberRecord;
use store_machine::alarm::Alarm;
use store_machine::auth::Auth;
use store_machine::error::Refusal;
use store_machine::reply::{RangeReply, Reply, TxnReply};
use store_machine::revision::{LeaseId, Revision};
use store_machine::snapshot::SnapshotCursor;

/// Sent with every response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub cluster: u64,
    /// Id of the responding member.
    pub member: u64,
    /// Store revision at the time of the response.
    pub revision: Revision,
    pub term: u64,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The state machine refused the request.
    Refused(Refusal),
    /// There is no leader. The request was not proposed.
    NoLeader,
    /// The leader changed before the outcome was known.
    LeaderChanged,
    /// The deadline passed. The request may still take effect.
    TimedOut,
    /// Too many requests are pending. The request was not proposed.
    TooManyRequests,
    /// The member is shutting down.
    Stopped,
    /// The current cluster state does not allow the request. It was not proposed.
    Forbidden(Forbidden),
}

/// Why a membership change or leadership transfer is not allowed now. The names follow etcd's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forbidden {
    /// The started voters would not form a quorum after the change.
    UnstartedMembers,
    /// The recently active voters would not form a quorum after the change.
    UnhealthyCluster,
    /// The learner is too far behind the leader's log.
    LearnerNotReady,
    TooManyLearners,
    NotLeader,
    /// The transfer target is unknown or a learner.
    BadTransferee,
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write acknowledged before it began (ReadIndex, Raft thesis 6.4).
    Linearizable,
    /// Served from this member's local state, which may be stale.
    Serializable,
}

/// A lease's granted and remaining time to live.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTtl {
    pub granted_seconds: i64,
    pub remaining_seconds: i64,
    /// Attached keys, if requested.
    pub keys: Vec<Bytes>,
}

/// An entry of the cluster's member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    pub id: u64,
    /// Empty until the member has started once.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub learner: bool,
}

impl From<MemberRecord> for MemberInfo {
    fn from(record: MemberRecord) -> Self {
        Self {
            id: record.id,
            name: record.name,
            peer_urls: record.peer_urls,
            client_urls: record.client_urls,
            learner: record.learner,
        }
    }
}

/// The data for `Maintenance.Status` and `/metrics`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusReport {
    /// The leader's id; 0 if there is no leader.
    pub leader: u64,
    /// Last log index.
    pub raft_index: u64,
    pub applied_index: u64,
    /// Bytes counted against the quota.
    pub size_bytes: u64,
    /// Bytes still in use after compaction.
    pub size_in_use_bytes: u64,
    pub quota_bytes: u64,
    /// Revision of the last compaction.
    pub compacted: Revision,
    /// Number of live keys.
    pub keys: u64,
    pub learner: bool,
    pub alarms: Vec<Alarm>,
    /// A CORRUPT alarm stops this member from serving: the alarm names it, or no member is known to be correct.
    pub corrupt: bool,
    /// This member's disk is full, so it refuses writes. Unlike an alarm, this is not replicated.
    pub disk_full: bool,
}

/// A response body. The request determines the variant.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// The result of a proposed command.
    Applied(Reply),
    Range(RangeReply),
    /// The result of a read-only transaction.
    Txn(TxnReply),
    /// Size in bytes of the key-value pairs that a response would contain.
    SizeEstimate(u64),
    /// The renewed TTL in seconds; 0 if the lease does not exist.
    KeepAlive(i64),
    /// `None` if the lease does not exist.
    LeaseTtl(Option<LeaseTtl>),
    /// All leases, ordered by remaining time, shortest first.
    Leases(Vec<LeaseId>),
    /// All members, ordered by id.
    Members(Vec<MemberInfo>),
    Status(Box<StatusReport>),
    /// The leader's id after a leadership transfer.
    Transferred(u64),
    /// Checksum, compacted revision, hashed revision.
    HashKv(u32, Revision, Revision),
    /// Users, roles and permissions.
    Auth(Arc<Auth>),
    /// A cursor over the whole state, which the shell reads in chunks.
    Snapshot(Box<SnapshotCursor>),
}
