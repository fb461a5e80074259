//! Estimates the bytes that a command adds, for the quota check.
//!
//! The check runs during apply, so it uses only replicated numbers and does not depend on this member's scrub progress.

use crate::request::{PutRequest, TxnOp};

/// Overhead of a put beyond key and value, as etcd estimates it.
const PUT_BYTES: u64 = 256;

/// Bytes charged per lease.
pub(crate) const LEASE_BYTES: u64 = 64;

pub(crate) fn put_cost(put: &PutRequest) -> u64 {
    PUT_BYTES + (put.key.len() + put.value.len()) as u64
}

/// Cost of the puts among `ops`; a nested transaction counts with its larger branch.
pub(crate) fn ops_cost(ops: &[TxnOp]) -> u64 {
    ops.iter()
        .map(|op| match op {
            TxnOp::Put(put) => put_cost(put),
            TxnOp::Txn(nested) => ops_cost(&nested.success).max(ops_cost(&nested.failure)),
            TxnOp::Range(_) | TxnOp::Delete(_) => 0,
        })
        .sum()
}

/// Whether any of `ops`, however deep, is a put.
pub(crate) fn has_put(ops: &[TxnOp]) -> bool {
    ops.iter().any(|op| match op {
        TxnOp::Put(_) => true,
        TxnOp::Txn(nested) => has_put(&nested.success) || has_put(&nested.failure),
        TxnOp::Range(_) | TxnOp::Delete(_) => false,
    })
}
