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

/// Sums the sizes of pairs until the total reaches `enough`.
pub(crate) struct SizeCounter {
    bytes: u64,
    enough: u64,
}

impl SizeCounter {
    pub(crate) fn add(&mut self, kv: &KeyValue) -> ControlFlow<()> {
        self.bytes = self.bytes.saturating_add(kv.weight());
        if self.bytes < self.enough {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    const fn is_enough(&self) -> bool {
        self.bytes >= self.enough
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
    /// counting at `enough`. Includes pairs that a sort or filter later removes, because they are loaded first. Ignores
    /// the transaction's own writes.
    #[must_use]
    pub fn weigh_txn(&self, txn: &TxnRequest, enough: u64) -> u64 {
        weigh(&self.keyspace, txn, enough)
    }
}

fn weigh(keyspace: &Keyspace, txn: &TxnRequest, enough: u64) -> u64 {
    let branch = |ops: &[TxnOp]| {
        let mut counter = SizeCounter { bytes: 0, enough };
        for op in ops {
            if counter.is_enough() {
                break;
            }
            weigh_op(keyspace, op, &mut counter);
        }
        counter.bytes
    };
    branch(&txn.success).max(branch(&txn.failure))
}

fn weigh_op(keyspace: &Keyspace, op: &TxnOp, counter: &mut SizeCounter) {
    match op {
        TxnOp::Range(range) => keyspace.weigh(range, counter),
        TxnOp::Put(put) if put.prev_kv => {
            if let Some(kv) = keyspace.get(&put.key) {
                let _ = counter.add(&kv);
            }
        }
        TxnOp::Delete(delete) if delete.prev_kv => {
            keyspace.weigh(&RangeRequest::latest(delete.keys.clone()), counter);
        }
        TxnOp::Put(_) | TxnOp::Delete(_) => {}
        TxnOp::Txn(nested) => {
            let left = counter.enough.saturating_sub(counter.bytes);
            counter.bytes = counter.bytes.saturating_add(weigh(keyspace, nested, left));
        }
    }
}
