//! The state machine's outputs: replies, watch events and [`Applied`].
//!
//! The server adds the response headers (cluster, member, term).

use bytes::Bytes;

use crate::error::Refusal;
use crate::revision::{LeaseId, Revision};

/// One pair as stored. The fields are etcd's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    /// Revision at which the key was last created.
    pub create_revision: Revision,
    /// Revision of the last put (in a delete event: of the delete).
    pub mod_revision: Revision,
    /// Puts since creation; 1 on the first. 0 in a delete event.
    pub version: i64,
    /// The value; shared with the store, never copied.
    pub value: Bytes,
    /// Attached lease, or [`LeaseId::NONE`].
    pub lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or overwritten.
    Put,
    /// The key was removed; `kv` has only key and `mod_revision`.
    Delete,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    /// The pair after the change.
    pub kv: KeyValue,
    /// The previous pair, if it existed and has not been compacted. Always filled in here; watchers choose whether to
    /// receive it.
    pub prev: Option<KeyValue>,
}

/// A place in the history of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventCursor {
    pub revision: Revision,
    /// An event of that revision, as numbered by the state that returned the cursor; `None` for the first.
    pub event: Option<u64>,
}

impl EventCursor {
    #[must_use]
    pub const fn start(revision: Revision) -> Self {
        Self {
            revision,
            event: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeReply {
    /// In the requested order; empty with `count_only`.
    pub kvs: Vec<KeyValue>,
    /// The result was truncated by the limit.
    pub more: bool,
    /// Number of keys in the range, regardless of limit and filters.
    pub count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutReply {
    /// The previous pair, if it existed and was requested.
    pub prev: Option<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteReply {
    /// How many keys were removed.
    pub deleted: u64,
    /// The removed pairs in key order, if asked for.
    pub prev: Vec<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnReply {
    /// All compares were true.
    pub succeeded: bool,
    /// One answer per operation of the branch that ran.
    pub replies: Vec<TxnOpReply>,
    /// The revision each nested header carries: the store's revision after this transaction.
    pub revision: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOpReply {
    Range(RangeReply),
    Put(PutReply),
    Delete(DeleteReply),
    Txn(TxnReply),
}

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Put(PutReply),
    Delete(DeleteReply),
    Txn(TxnReply),
    /// The compaction is recorded; [`crate::Machine::scrub`] frees the memory later.
    Compact,
    LeaseGrant {
        id: LeaseId,
        ttl_seconds: i64,
    },
    LeaseRevoke,
    LeaseCheckpoint,
    /// The alarm that was raised or cleared; empty if there was none to clear. For `Command::Space`, all raised alarms.
    Alarm(Vec<crate::alarm::Alarm>),
    MemberPublish,
    /// The members after the change, by id.
    Members(Vec<crate::MemberRecord>),
    Auth,
}

/// The outcome of applying one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The store's revision after the command.
    pub revision: Revision,
    /// The answer, or why the command was refused. A refused command changes nothing.
    pub reply: Result<Reply, Refusal>,
    /// Events for watchers, each with `mod_revision == revision`. Empty if no key changed.
    pub events: Vec<Event>,
}
