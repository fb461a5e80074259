//! Evaluates and executes transactions that name only single keys. The others run in `steps/transaction.rs`.
//!
//! There are three passes, so that a refused transaction needs no rollback: choose all branches against the initial
//! state, validate every operation, then execute.

use crate::apply::Writes;
use crate::error::Refusal;
use crate::lease::Leases;
use crate::mvcc::{Keyspace, Readable};
use crate::reply::{KeyValue, TxnOpReply, TxnReply};
use crate::request::{Compare, CompareTarget, PutRequest, Relation, TxnOp, TxnRequest};
use crate::revision::Revision;

/// The selected branch of a transaction and of each transaction nested in it.
pub(crate) struct ChosenBranch<'a> {
    succeeded: bool,
    pub(crate) ops: &'a [TxnOp],
    /// One for each nested transaction of `ops`, in their order.
    nested: Vec<ChosenBranch<'a>>,
}

/// Evaluates every compare on the path, before anything is written.
pub(crate) fn choose<'a>(txn: &'a TxnRequest, keyspace: &Keyspace) -> ChosenBranch<'a> {
    let succeeded = txn
        .compare
        .iter()
        .all(|compare| evaluate(compare, keyspace.get(&compare.keys.start).as_ref()));
    let ops = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    let nested = ops
        .iter()
        .filter_map(|op| match op {
            TxnOp::Txn(nested) => Some(choose(nested, keyspace)),
            _ => None,
        })
        .collect();
    ChosenBranch {
        succeeded,
        ops,
        nested,
    }
}

/// For a missing key, every value compare is false and the numeric fields are 0.
pub(crate) fn evaluate(compare: &Compare, kv: Option<&KeyValue>) -> bool {
    let number = |of: fn(&KeyValue) -> i64| kv.map_or(0, of);
    let ordering = match &compare.target {
        CompareTarget::Value(operand) => match kv {
            None => return false,
            Some(kv) => kv.value.cmp(operand),
        },
        CompareTarget::Version(operand) => number(|kv| kv.version).cmp(operand),
        CompareTarget::Create(operand) => number(|kv| kv.create_revision.0).cmp(operand),
        CompareTarget::Mod(operand) => number(|kv| kv.mod_revision.0).cmp(operand),
        CompareTarget::Lease(operand) => number(|kv| kv.lease.0).cmp(operand),
    };
    match compare.relation {
        Relation::Equal => ordering.is_eq(),
        Relation::Greater => ordering.is_gt(),
        Relation::Less => ordering.is_lt(),
        Relation::NotEqual => ordering.is_ne(),
    }
}

/// Returns the first error that the chosen operations would cause. Reads at an explicit revision are validated against
/// the initial state, because execution must not fail halfway (etcd issues 18667, 21432).
pub(crate) fn check(
    chosen: &ChosenBranch<'_>,
    keyspace: &Keyspace,
    leases: &Leases,
) -> Result<(), Refusal> {
    Check {
        keyspace,
        leases,
        written: Vec::new(),
    }
    .puts(chosen)?;
    ranges(chosen, keyspace.readable())
}

/// The first half of [`check`], for operations without nested transactions.
pub(crate) fn check_puts(
    ops: &[TxnOp],
    keyspace: &Keyspace,
    leases: &Leases,
) -> Result<(), Refusal> {
    Check {
        keyspace,
        leases,
        written: Vec::new(),
    }
    .puts(&flat(ops))
}

/// The second half of [`check`], for operations without nested transactions.
pub(crate) fn check_ranges(ops: &[TxnOp], readable: Readable) -> Result<(), Refusal> {
    ranges(&flat(ops), readable)
}

const fn flat(ops: &[TxnOp]) -> ChosenBranch<'_> {
    ChosenBranch {
        succeeded: true,
        ops,
        nested: Vec::new(),
    }
}

/// Validates the reads. Runs after the writes are validated, because etcd reports the write's error if both fail.
fn ranges(chosen: &ChosenBranch<'_>, readable: Readable) -> Result<(), Refusal> {
    let mut nested = chosen.nested.iter();
    for op in chosen.ops {
        match op {
            TxnOp::Range(range) => readable.check_within(range.revision)?,
            TxnOp::Txn(_) => nested
                .next()
                .map_or(Ok(()), |chosen| ranges(chosen, readable))?,
            TxnOp::Put(_) | TxnOp::Delete(_) => {}
        }
    }
    Ok(())
}

struct Check<'a> {
    keyspace: &'a Keyspace,
    leases: &'a Leases,
    /// Puts and deletes that come before the operation under check.
    written: Vec<&'a TxnOp>,
}

impl<'a> Check<'a> {
    fn puts(&mut self, chosen: &ChosenBranch<'a>) -> Result<(), Refusal> {
        let mut nested = chosen.nested.iter();
        for op in chosen.ops {
            match op {
                TxnOp::Range(_) => {}
                TxnOp::Put(put) => {
                    self.put(put)?;
                    self.written.push(op);
                }
                TxnOp::Delete(_) => self.written.push(op),
                TxnOp::Txn(_) => {
                    if let Some(chosen) = nested.next() {
                        self.puts(chosen)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn put(&self, put: &PutRequest) -> Result<(), Refusal> {
        if (put.ignore_value || put.ignore_lease) && !self.exists(put) {
            return Err(Refusal::KeyNotFound);
        }
        if put.ignore_lease {
            Ok(())
        } else {
            self.leases.check(put.lease)
        }
    }

    /// Whether the key will exist when `put` executes.
    fn exists(&self, put: &PutRequest) -> bool {
        let touched = self.written.iter().rev().find_map(|op| match op {
            TxnOp::Put(earlier) => (earlier.key == put.key).then_some(true),
            TxnOp::Delete(delete) => delete.keys.contains(&put.key).then_some(false),
            TxnOp::Range(_) | TxnOp::Txn(_) => None,
        });
        touched.unwrap_or_else(|| self.keyspace.exists(&put.key))
    }
}

/// Runs a checked transaction. The revisions in the reply are left to [`stamp`].
pub(crate) fn run(chosen: &ChosenBranch<'_>, writes: &mut Writes<'_>) -> Result<TxnReply, Refusal> {
    let mut nested = chosen.nested.iter();
    let mut replies = Vec::with_capacity(chosen.ops.len());
    for op in chosen.ops {
        replies.push(match op {
            TxnOp::Range(range) => TxnOpReply::Range(writes.keyspace.read_key(range)?),
            TxnOp::Put(put) => TxnOpReply::Put(writes.put(put)),
            TxnOp::Delete(delete) => TxnOpReply::Delete(writes.delete(delete)),
            TxnOp::Txn(_) => match nested.next() {
                Some(chosen) => TxnOpReply::Txn(run(chosen, writes)?),
                None => continue,
            },
        });
    }
    Ok(TxnReply {
        succeeded: chosen.succeeded,
        replies,
        revision: Revision(0),
    })
}

/// Runs a transaction that writes nothing.
pub(crate) fn read(chosen: &ChosenBranch<'_>, keyspace: &Keyspace) -> Result<TxnReply, Refusal> {
    let mut nested = chosen.nested.iter();
    let mut replies = Vec::with_capacity(chosen.ops.len());
    for op in chosen.ops {
        match op {
            TxnOp::Range(range) => replies.push(TxnOpReply::Range(keyspace.read_key(range)?)),
            TxnOp::Txn(_) => {
                if let Some(chosen) = nested.next() {
                    replies.push(TxnOpReply::Txn(read(chosen, keyspace)?));
                }
            }
            TxnOp::Put(_) | TxnOp::Delete(_) => {
                debug_assert!(false, "a transaction with writes was run as a read");
            }
        }
    }
    Ok(TxnReply {
        succeeded: chosen.succeeded,
        replies,
        revision: Revision(0),
    })
}

/// Writes the store's revision after the transaction into the reply and all nested ones.
pub(crate) fn stamp(reply: &mut TxnReply, revision: Revision) {
    reply.revision = revision;
    for reply in &mut reply.replies {
        if let TxnOpReply::Txn(nested) = reply {
            stamp(nested, revision);
        }
    }
}
