//! Keyspace requests: range, put, delete, transaction and compare.
//!
//! The wire types are in `store/proto` and are converted in `store/server`. The log encoding is in `command.rs`.

use bytes::Bytes;

use crate::revision::{LeaseId, Revision};

/// A range of keys with an inclusive start and an exclusive end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: RangeEnd,
}

impl KeyRange {
    #[must_use]
    pub const fn single(key: Bytes) -> Self {
        Self {
            start: key,
            end: RangeEnd::Single,
        }
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            RangeEnd::Single => key == self.start,
            RangeEnd::Open => key >= &self.start[..],
            RangeEnd::Before(end) => key >= &self.start[..] && key < &end[..],
        }
    }
}

/// The end of a [`KeyRange`]. On the wire, `Single` is empty, `Open` is one zero byte and `Before` is any other key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeEnd {
    /// The set is exactly the start key.
    Single,
    /// Every key from the start on.
    Open,
    /// Every key from the start on that sorts before this one. A bound at or below the start
    /// makes an empty set, which is not an error.
    Before(Bytes),
}

/// The field by which a range result is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key itself; the natural order.
    #[default]
    Key,
    /// Number of puts since the key was created.
    Version,
    /// Revision of creation.
    Create,
    /// Revision of the last put.
    Mod,
    /// The value, as bytes.
    Value,
}

/// Direction of the sort. `None` with a target other than the key behaves as ascending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// Read of a [`KeyRange`]. Filters are off at zero; a limit of zero means no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    pub keys: KeyRange,
    /// Most pairs to return, applied after sort and filters; 0 = all.
    pub limit: u64,
    /// Revision to read at; 0 or below = the latest.
    pub revision: Revision,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    /// Leave values empty.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Drop pairs last modified before this revision.
    pub mod_revision_min: i64,
    /// Drop pairs last modified after this revision.
    pub mod_revision_max: i64,
    /// Drop pairs created before this revision.
    pub create_revision_min: i64,
    /// Drop pairs created after this revision.
    pub create_revision_max: i64,
    /// The caller ignores the count, as in the later pages of one read. Never encoded in a command.
    pub uncounted: bool,
}

impl RangeRequest {
    /// A plain read of `keys` at the latest revision.
    #[must_use]
    pub const fn latest(keys: KeyRange) -> Self {
        Self {
            keys,
            limit: 0,
            revision: Revision(0),
            sort_order: SortOrder::None,
            sort_target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            mod_revision_min: 0,
            mod_revision_max: 0,
            create_revision_min: 0,
            create_revision_max: 0,
            uncounted: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutRequest {
    /// The key; never empty (the server refuses that before it proposes).
    pub key: Bytes,
    /// The value; empty when `ignore_value`.
    pub value: Bytes,
    /// Lease to attach to; [`LeaseId::NONE`] detaches.
    pub lease: LeaseId,
    /// Return the previous pair.
    pub prev_kv: bool,
    /// Keep the current value; the key must exist.
    pub ignore_value: bool,
    /// Keep the current lease; the key must exist.
    pub ignore_lease: bool,
}

/// Deletes every key in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRequest {
    pub keys: KeyRange,
    /// Return the deleted pairs, in key order.
    pub prev_kv: bool,
}

/// All-or-nothing group of operations: one branch runs, chosen by the compares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// All must hold, on the state before the transaction, for `success` to run.
    pub compare: Vec<Compare>,
    /// Runs when every compare holds.
    pub success: Vec<TxnOp>,
    /// Runs otherwise.
    pub failure: Vec<TxnOp>,
}

/// How deeply transactions may nest. 128: as many levels as etcd's default of 128 operations per
/// transaction allows; decoding and running recurse once per level.
pub const TXN_DEPTH_MAX: usize = 128;

impl TxnRequest {
    /// Whether any branch, at any depth, has a put or delete. Otherwise the transaction can run in
    /// [`crate::Machine::read_txn`] without a log entry.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.ops().any(|op| match op {
            TxnOp::Range(_) => false,
            TxnOp::Put(_) | TxnOp::Delete(_) => true,
            TxnOp::Txn(nested) => nested.writes(),
        })
    }

    /// Whether any comparison or operation, at any depth, covers more than a single key.
    #[must_use]
    pub fn has_ranges(&self) -> bool {
        let is_range = |keys: &KeyRange| !matches!(keys.end, RangeEnd::Single);
        self.compare.iter().any(|compare| is_range(&compare.keys))
            || self.ops().any(|op| match op {
                TxnOp::Range(range) => is_range(&range.keys),
                TxnOp::Delete(delete) => is_range(&delete.keys),
                TxnOp::Put(_) => false,
                TxnOp::Txn(nested) => nested.has_ranges(),
            })
    }

    /// Levels of nesting, itself included; the proposer refuses more than [`TXN_DEPTH_MAX`].
    #[must_use]
    pub fn depth(&self) -> usize {
        let nested = self.ops().map(|op| match op {
            TxnOp::Txn(nested) => nested.depth(),
            _ => 0,
        });
        1 + nested.max().unwrap_or(0)
    }

    /// Returns the operations of both branches, without descending into nested transactions.
    pub(crate) fn ops(&self) -> impl Iterator<Item = &TxnOp> {
        self.success.iter().chain(&self.failure)
    }
}

/// One operation of a transaction branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOp {
    /// Sees the writes of earlier operations of the same transaction.
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRequest),
    /// Its compares see the state before the outermost transaction.
    Txn(TxnRequest),
}

/// A condition on every key of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Keys that must all satisfy the condition; an empty set is treated like a missing key.
    pub keys: KeyRange,
    /// The relation that must hold between what is stored and `target`.
    pub relation: Relation,
    pub target: CompareTarget,
}

/// Relation of a stored number or value to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Stored = given.
    Equal,
    /// Stored > given.
    Greater,
    /// Stored < given.
    Less,
    /// Stored differs from given.
    NotEqual,
}

/// The field that a [`Compare`] tests and the value to compare it with. For a missing key, a `Value` compare is false
/// and numeric fields are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// Puts since creation.
    Version(i64),
    /// Revision of creation.
    Create(i64),
    /// Revision of the last put.
    Mod(i64),
    /// The value, compared as bytes.
    Value(Bytes),
    /// The attached lease.
    Lease(i64),
}
