//! Estimates the size of a transaction's response without building it.
//!
//! A response size limit must be enforced before the transaction is proposed. Once committed, it must produce the same
//! result on every member, however large.

use std::ops::ControlFlow;

use crate::Machine;
use crate::mvcc::Keyspace;
use crate::reply::KeyValue;
use crate::request::{RangeRequest, TxnOp, TxnRequest};

/// Overhead per pair: its slot in the response and in the list that the response is built from.
pub const PAIR_BYTES: u64 = 256;

/// Sums the sizes of pairs until the total reaches `limit`.
pub(crate) struct SizeCounter {
    bytes: u64,
    limit: u64,
}

impl SizeCounter {
    pub(crate) fn add(&mut self, kv: &KeyValue) -> ControlFlow<()> {
        self.bytes = self.bytes.saturating_add(kv.weight());
        if self.bytes < self.limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    const fn reached_limit(&self) -> bool {
        self.bytes >= self.limit
    }
}

impl KeyValue {
    /// Returns the bytes that this pair occupies in a response.
    #[must_use]
    pub fn weight(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64 + PAIR_BYTES
    }
}

impl Machine {
    /// Estimates the bytes of the pairs in the response to `txn`, for the larger branch and the current state. Stops
    /// counting at `limit`. Includes pairs that a sort or filter later removes, because they are loaded first. Ignores
    /// the transaction's own writes.
    #[must_use]
    pub fn estimate_txn_size(&self, txn: &TxnRequest, limit: u64) -> u64 {
        estimate(&self.keyspace, txn, limit)
    }
}

fn estimate(keyspace: &Keyspace, txn: &TxnRequest, limit: u64) -> u64 {
    let branch = |ops: &[TxnOp]| {
        let mut counter = SizeCounter { bytes: 0, limit };
        for op in ops {
            if counter.reached_limit() {
                break;
            }
            estimate_op(keyspace, op, &mut counter);
        }
        counter.bytes
    };
    branch(&txn.success).max(branch(&txn.failure))
}

fn estimate_op(keyspace: &Keyspace, op: &TxnOp, counter: &mut SizeCounter) {
    match op {
        TxnOp::Range(range) => keyspace.estimate_size(range, counter),
        TxnOp::Put(put) if put.prev_kv => {
            if let Some(kv) = keyspace.get(&put.key) {
                let _ = counter.add(&kv);
            }
        }
        TxnOp::Delete(delete) if delete.prev_kv => {
            keyspace.estimate_size(&RangeRequest::latest(delete.keys.clone()), counter);
        }
        TxnOp::Put(_) | TxnOp::Delete(_) => {}
        TxnOp::Txn(nested) => {
            let left = counter.limit.saturating_sub(counter.bytes);
            counter.bytes = counter
                .bytes
                .saturating_add(estimate(keyspace, nested, left));
        }
    }
}
