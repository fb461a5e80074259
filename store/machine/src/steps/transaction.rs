//! Runs a transaction in steps, with the three passes of `txn.rs`.
//!
//! The first pass flattens the chosen branches into a list of operations, so that the others can resume at any of them.

use std::ops::ControlFlow;
use std::vec;

use super::OPERATION_COST;
use super::deletion::Deletion;
use crate::apply::Writes;
use crate::error::Refusal;
use crate::mvcc::{Keyspace, Readable, Scan, UNCOMMITTED, Walk};
use crate::reply::{TxnOpReply, TxnReply};
use crate::request::{Compare, TxnOp, TxnRequest};
use crate::revision::Revision;
use crate::txn;

/// The state on which a step runs.
pub(super) enum Target<'a> {
    Read(&'a Keyspace),
    Write(Writes<'a>),
}

impl Target<'_> {
    const fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Read(keyspace) => keyspace,
            Self::Write(writes) => &*writes.keyspace,
        }
    }
}

/// A transaction in progress.
#[derive(Debug)]
pub(super) struct Transaction {
    /// The moment at which it began. Comparisons see this revision.
    began: Readable,
    /// Operations of chosen branches that the first pass has not reached, last first.
    unchosen: Vec<TxnOp>,
    choice: Option<Choice>,
    /// The chosen branches and their operations, in the order of the request.
    outline: Vec<Part>,
    /// The ranges, puts and deletes of `outline`.
    chosen: Vec<TxnOp>,
    /// The operations that have not started; `None` until they are validated.
    waiting: Option<vec::IntoIter<TxnOp>>,
    running: Option<Running>,
    replies: Vec<TxnOpReply>,
}

#[derive(Debug)]
enum Part {
    Operation,
    /// Followed by `ops` parts, each with its own nested ones.
    Branch {
        succeeded: bool,
        ops: usize,
    },
}

#[derive(Debug)]
enum Running {
    Range(Box<Scan>),
    Delete(Deletion),
}

impl Transaction {
    pub(super) fn new(request: TxnRequest, began: Readable) -> Self {
        Self {
            began,
            unchosen: vec![TxnOp::Txn(request)],
            choice: None,
            outline: Vec::new(),
            chosen: Vec::new(),
            waiting: None,
            running: None,
            replies: Vec::new(),
        }
    }

    /// Continues while `budget` lasts, and returns the outcome once it is known. A refusal precedes all writes. The
    /// revisions in the reply are left to [`txn::stamp`].
    pub(super) fn step(
        &mut self,
        target: &mut Target<'_>,
        budget: &mut usize,
    ) -> Option<Result<TxnReply, Refusal>> {
        if self.waiting.is_none() {
            self.choose(target.keyspace(), budget)?;
            if let Target::Write(writes) = target
                && let Err(refusal) = txn::check_puts(&self.chosen, writes.keyspace, writes.leases)
            {
                return Some(Err(refusal));
            }
            if let Err(refusal) = txn::check_ranges(&self.chosen, self.began) {
                return Some(Err(refusal));
            }
            self.waiting = Some(std::mem::take(&mut self.chosen).into_iter());
        }
        self.run(target, budget)?;
        let mut replies = std::mem::take(&mut self.replies).into_iter();
        match assemble(&mut self.outline.iter(), &mut replies) {
            Some(TxnOpReply::Txn(reply)) => Some(Ok(reply)),
            other => unreachable!("a transaction's outline starts with {other:?}"),
        }
    }

    /// The first pass. Returns `None` if the budget ends first.
    fn choose(&mut self, keyspace: &Keyspace, budget: &mut usize) -> Option<()> {
        loop {
            if let Some(choice) = &mut self.choice {
                let succeeded = choice.step(keyspace, self.began.revision, budget)?;
                let ops = std::mem::take(if succeeded {
                    &mut choice.success
                } else {
                    &mut choice.failure
                });
                self.choice = None;
                self.outline.push(Part::Branch {
                    succeeded,
                    ops: ops.len(),
                });
                self.unchosen.extend(ops.into_iter().rev());
            }
            match self.unchosen.pop() {
                None => return Some(()),
                Some(TxnOp::Txn(nested)) => self.choice = Some(Choice::new(nested)),
                Some(op) => {
                    self.outline.push(Part::Operation);
                    self.chosen.push(op);
                }
            }
        }
    }

    /// The last pass. Returns `None` if the budget ends first.
    fn run(&mut self, target: &mut Target<'_>, budget: &mut usize) -> Option<()> {
        loop {
            match (&mut self.running, &mut *target) {
                (Some(Running::Range(scan)), target) => {
                    let reply = scan.step(target.keyspace(), budget)?;
                    self.replies.push(TxnOpReply::Range(reply));
                }
                (Some(Running::Delete(deletion)), Target::Write(writes)) => {
                    let reply = deletion.step(writes, budget)?;
                    self.replies.push(TxnOpReply::Delete(reply));
                }
                (Some(Running::Delete(_)) | None, _) => {}
            }
            self.running = None;
            let waiting = self.waiting.as_mut()?;
            if waiting.as_slice().is_empty() {
                return Some(());
            }
            spend(budget)?;
            match (waiting.next()?, &mut *target) {
                (TxnOp::Range(range), target) => {
                    // A range sees the earlier writes of its transaction, but none of a later one.
                    let latest = match target {
                        Target::Read(_) => self.began.revision,
                        Target::Write(_) => UNCOMMITTED,
                    };
                    self.running = Some(Running::Range(Box::new(Scan::new(range, latest))));
                }
                (TxnOp::Put(put), Target::Write(writes)) => {
                    self.replies.push(TxnOpReply::Put(writes.put(&put)));
                }
                (TxnOp::Delete(delete), Target::Write(_)) => {
                    self.running = Some(Running::Delete(Deletion::new(delete)));
                }
                (op, _) => debug_assert!(false, "a transaction was run as a read, but has {op:?}"),
            }
        }
    }
}

/// Pays for the start of an operation or comparison. Returns `None` if the budget has ended.
fn spend(budget: &mut usize) -> Option<()> {
    (*budget > 0).then(|| *budget = budget.saturating_sub(OPERATION_COST))
}

/// Builds the reply to the next part of an outline.
fn assemble(
    outline: &mut std::slice::Iter<'_, Part>,
    replies: &mut vec::IntoIter<TxnOpReply>,
) -> Option<TxnOpReply> {
    match *outline.next()? {
        Part::Operation => replies.next(),
        Part::Branch { succeeded, ops } => Some(TxnOpReply::Txn(TxnReply {
            succeeded,
            replies: (0..ops)
                .filter_map(|_| assemble(outline, replies))
                .collect(),
            revision: Revision(0),
        })),
    }
}

/// One transaction whose comparisons are being evaluated.
#[derive(Debug)]
struct Choice {
    waiting: vec::IntoIter<Compare>,
    /// The comparison in progress, and whether it has met a key.
    running: Option<(Compare, Walk, bool)>,
    success: Vec<TxnOp>,
    failure: Vec<TxnOp>,
}

impl Choice {
    fn new(request: TxnRequest) -> Self {
        Self {
            waiting: request.compare.into_iter(),
            running: None,
            success: request.success,
            failure: request.failure,
        }
    }

    /// Returns whether each comparison holds for every key of its range, once that is known.
    fn step(&mut self, keyspace: &Keyspace, at: Revision, budget: &mut usize) -> Option<bool> {
        loop {
            if let Some((compare, walk, found)) = &mut self.running {
                let mut holds = true;
                let ended = walk.step(keyspace, budget, |kv| {
                    *found = true;
                    holds = txn::evaluate(compare, Some(&kv));
                    if holds {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                });
                if !ended {
                    return None;
                }
                if !*found {
                    holds = txn::evaluate(compare, None);
                }
                if !holds {
                    return Some(false);
                }
                self.running = None;
            }
            if self.waiting.as_slice().is_empty() {
                return Some(true);
            }
            spend(budget)?;
            let compare = self.waiting.next()?;
            let walk = Walk::new(compare.keys.clone(), at);
            self.running = Some((compare, walk, false));
        }
    }
}
