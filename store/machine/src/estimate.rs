//! Estimates the size of a transaction's response without building it.
//!
//! A response size limit must be enforced before the transaction is proposed. Once committed, it must produce the same
//! result on every member, however large.

use std::ops::ControlFlow;

use crate::mvcc::{Keyspace, Readable, Walk};
use crate::reply::KeyValue;
use crate::request::{KeyRange, RangeRequest, TxnOp, TxnRequest};
use crate::steps::OPERATION_COST;

/// Overhead per pair: its slot in the response and in the list that the response is built from.
pub const PAIR_BYTES: u64 = 256;

impl KeyValue {
    /// Returns the bytes that this pair occupies in a response.
    #[must_use]
    pub fn weight(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64 + PAIR_BYTES
    }
}

/// Sums the pairs in the response to a transaction, for its larger branch. A pair that a sort or filter later
/// removes is loaded first, but shares its value with the store. Ignores the transaction's own writes.
#[derive(Debug)]
pub(crate) struct Estimate {
    began: Readable,
    /// Counting stops at this many bytes.
    limit: u64,
    /// The sum along the current path through the branches.
    bytes: u64,
    /// Last first.
    tasks: Vec<Task>,
    running: Option<Box<Running>>,
}

/// The range in progress.
#[derive(Debug)]
struct Running {
    walk: Walk,
    range: RangeRequest,
    /// How many of its pairs may still be loaded.
    left: usize,
    values: Values,
}

/// The values that a range may return.
#[derive(Debug, Default)]
struct Values {
    sum: u64,
    largest: u64,
}

impl Values {
    /// Returns by how much a loaded pair raises the estimate. A sort may keep any pairs up to the limit.
    fn add(&mut self, range: &RangeRequest, kv: &KeyValue) -> u64 {
        let kept = Some(range.limit).filter(|limit| *limit > 0);
        let bound = |values: &Self| {
            values
                .sum
                .min(values.largest.saturating_mul(kept.unwrap_or(u64::MAX)))
        };
        let (before, value) = (bound(self), kv.value.len() as u64);
        if !range.keys_only && range.matches_filters(kv) {
            self.sum += value;
            self.largest = self.largest.max(value);
        }
        kv.weight() - value + bound(self) - before
    }
}

#[derive(Debug)]
enum Task {
    Operation(TxnOp),
    /// The failure branch, which starts from the same sum as the success branch.
    Failure {
        ops: Vec<TxnOp>,
        bytes: u64,
    },
    /// Both branches are summed; holds the sum after the success branch.
    Larger(u64),
}

impl Estimate {
    pub(crate) fn new(txn: TxnRequest, limit: u64, began: Readable) -> Self {
        Self {
            began,
            limit,
            bytes: 0,
            tasks: vec![Task::Operation(TxnOp::Txn(txn))],
            running: None,
        }
    }

    /// Continues while `budget` lasts, and returns the sum once it is complete or has reached the limit.
    pub(crate) fn step(&mut self, keyspace: &Keyspace, budget: &mut usize) -> Option<u64> {
        loop {
            if let Some(Running {
                walk,
                range,
                left,
                values,
            }) = self.running.as_deref_mut()
            {
                let ended = walk.step(keyspace, budget, |kv| {
                    *left -= 1;
                    self.bytes = self.bytes.saturating_add(values.add(range, &kv));
                    if *left == 0 || self.bytes >= self.limit {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                });
                if !ended {
                    return None;
                }
                self.running = None;
            }
            if self.bytes >= self.limit || self.tasks.is_empty() {
                return Some(self.bytes);
            }
            if *budget == 0 {
                return None;
            }
            *budget = budget.saturating_sub(OPERATION_COST);
            match self.tasks.pop()? {
                Task::Operation(op) => self.begin(op),
                Task::Failure { ops, bytes } => {
                    self.tasks.push(Task::Larger(self.bytes));
                    self.bytes = bytes;
                    self.queue(ops);
                }
                Task::Larger(bytes) => self.bytes = self.bytes.max(bytes),
            }
        }
    }

    fn begin(&mut self, op: TxnOp) {
        let range = match op {
            TxnOp::Range(range) => range,
            TxnOp::Put(put) if put.prev_kv => RangeRequest::latest(KeyRange::single(put.key)),
            TxnOp::Delete(delete) if delete.prev_kv => RangeRequest::latest(delete.keys),
            TxnOp::Put(_) | TxnOp::Delete(_) => return,
            TxnOp::Txn(nested) => {
                self.tasks.push(Task::Failure {
                    ops: nested.failure,
                    bytes: self.bytes,
                });
                return self.queue(nested.success);
            }
        };
        let pairs = range.walk_limit(false);
        // A range that would be refused adds nothing.
        if pairs > 0 && self.began.check(range.revision).is_ok() {
            let mut walk = Walk::new(range.keys.clone(), range.revision_or(self.began.revision));
            walk.descends = range.descends();
            self.running = Some(Box::new(Running {
                walk,
                range,
                left: pairs,
                values: Values::default(),
            }));
        }
    }

    fn queue(&mut self, ops: Vec<TxnOp>) {
        self.tasks
            .extend(ops.into_iter().rev().map(Task::Operation));
    }
}
