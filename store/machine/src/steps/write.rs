//! Commands that are applied in steps: deletions of ranges, lease revocations and transactions with ranges.
//!
//! Their writes accumulate under the next revision, which only the last step commits. Until then, reads of keys and
//! events show the state before the command. Everything else that depends on keys is in between: sizes, the keys of a
//! lease and snapshots.

use super::OPERATION_COST;
use super::deletion::{Deletion, delete_leased};
use super::transaction::{Target, Transaction};
use crate::command::Command;
use crate::error::Refusal;
use crate::reply::{Applied, Event, Reply};
use crate::request::RangeEnd;
use crate::revision::{Index, LeaseId};
use crate::{Machine, checksum, txn};

/// A command in progress. No other entry may be applied, and no snapshot begun, until it has ended.
#[derive(Debug)]
pub struct LongWrite {
    index: Index,
    work: Result<Work, Refusal>,
    /// The running checksum with the events so far.
    digest: u64,
}

#[derive(Debug)]
enum Work {
    Delete(Deletion),
    Txn(Box<Transaction>),
    Revoke(LeaseId),
}

impl LongWrite {
    /// Whether the command's cost can grow with the number of keys.
    #[inline]
    #[must_use]
    pub fn is_needed(command: &Command) -> bool {
        match command.without_actor() {
            Command::Delete(delete) => !matches!(delete.keys.end, RangeEnd::Single),
            Command::Txn(txn) => txn.has_ranges(),
            Command::LeaseRevoke { .. } => true,
            _ => false,
        }
    }

    /// Begins to apply the command at `index`.
    ///
    /// # Panics
    /// As [`Machine::apply`], and unless [`LongWrite::is_needed`].
    pub fn begin(machine: &mut Machine, index: Index, command: Command) -> Self {
        machine.assert_applicable(index);
        Self {
            index,
            work: Work::begin(machine, command),
            digest: machine.running_checksum.point().digest,
        }
    }

    /// Continues while `budget` lasts. Returns the events of this step, and after the last one the reply.
    pub fn step(
        &mut self,
        machine: &mut Machine,
        budget: &mut usize,
    ) -> (Vec<Event>, Option<Result<Reply, Refusal>>) {
        let mut events = Vec::new();
        let mut outcome = match &mut self.work {
            Ok(work) => work.step(machine, &mut events, budget),
            Err(refusal) => Some(Err(*refusal)),
        };
        self.digest = events.iter().fold(self.digest, checksum::fold);
        if let Some(outcome) = &mut outcome {
            *budget = budget.saturating_sub(OPERATION_COST);
            if machine.keyspace.is_dirty() {
                machine.keyspace.commit();
                let revision = machine.revision();
                machine.running_checksum.commit(revision, self.digest);
            }
            if let Ok(Reply::Txn(reply)) = outcome {
                txn::stamp(reply, machine.revision());
            }
            machine.skip_entry(self.index);
        }
        (events, outcome)
    }

    /// Runs the command to its end.
    pub(crate) fn finish(mut self, machine: &mut Machine) -> Applied {
        let mut budget = usize::MAX;
        let (events, reply) = self.step(machine, &mut budget);
        Applied {
            revision: machine.revision(),
            reply: reply.expect("an unlimited budget does not end"),
            events,
        }
    }
}

impl Work {
    fn begin(machine: &mut Machine, command: Command) -> Result<Self, Refusal> {
        let command = machine.authorized(command)?;
        machine.check_not_corrupt()?;
        match command {
            Command::Delete(delete) => Ok(Self::Delete(Deletion::new(delete))),
            Command::Txn(txn) => {
                machine.check_txn_space(&txn)?;
                let began = machine.keyspace.readable();
                Ok(Self::Txn(Box::new(Transaction::new(txn, began))))
            }
            Command::LeaseRevoke { id, term } => {
                machine.leases.get(id).ok_or(Refusal::LeaseNotFound)?;
                machine.leases.check_term(term)?;
                Ok(Self::Revoke(id))
            }
            other => unreachable!("{other:?} is not applied in steps"),
        }
    }

    fn step(
        &mut self,
        machine: &mut Machine,
        events: &mut Vec<Event>,
        budget: &mut usize,
    ) -> Option<Result<Reply, Refusal>> {
        let mut writes = machine.writes(events);
        match self {
            Self::Delete(deletion) => Some(Ok(Reply::Delete(deletion.step(&mut writes, budget)?))),
            Self::Txn(transaction) => {
                let outcome = transaction.step(&mut Target::Write(writes), budget)?;
                Some(outcome.map(Reply::Txn))
            }
            Self::Revoke(id) => delete_leased(&mut writes, *id, budget).then(|| {
                writes.leases.remove(*id);
                Ok(Reply::LeaseRevoke)
            }),
        }
    }
}
