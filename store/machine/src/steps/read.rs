//! Reads that run in steps. Each shows the revision at which it began, whatever is written or compacted in between.

use super::transaction::{Target, Transaction};
use crate::error::Refusal;
use crate::estimate::Estimate;
use crate::mvcc::{Hash, Readable, Scan};
use crate::reply::{RangeReply, TxnReply};
use crate::request::{RangeRequest, TxnRequest};
use crate::revision::Revision;
use crate::{Machine, txn};

/// A read in progress. It belongs to the machine on which it began.
#[derive(Debug)]
pub struct LongRead {
    began: Readable,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Range(Box<Scan>),
    Txn(Box<Transaction>),
    Size(Estimate),
    /// With the last compaction.
    Hash(Hash, Revision),
}

/// The result of a [`LongRead`]; the variant follows from its constructor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadReply {
    Range(RangeReply),
    Txn(TxnReply),
    Size(u64),
    /// Checksum, compacted revision, hashed revision.
    Hash(u32, Revision, Revision),
}

impl LongRead {
    /// Begins [`Machine::range`], and fails like it.
    pub fn range(machine: &Machine, request: RangeRequest) -> Result<Self, Refusal> {
        machine.check_not_corrupt()?;
        let began = machine.keyspace.readable();
        began.check(request.revision)?;
        let work = Work::Range(Box::new(Scan::new(request, began.revision)));
        Ok(Self { began, work })
    }

    /// Begins [`Machine::read_txn`]. Fails while the cluster is corrupt.
    pub fn txn(machine: &Machine, request: TxnRequest) -> Result<Self, Refusal> {
        machine.check_not_corrupt()?;
        let began = machine.keyspace.readable();
        let work = Work::Txn(Box::new(Transaction::new(request, began)));
        Ok(Self { began, work })
    }

    /// Begins to estimate the bytes of the pairs in the response to `request`; see `estimate.rs`.
    #[must_use]
    pub fn size(machine: &Machine, request: TxnRequest, limit: u64) -> Self {
        let began = machine.keyspace.readable();
        let work = Work::Size(Estimate::new(request, limit, began));
        Self { began, work }
    }

    /// Begins [`Machine::hash_kv`], and fails like it.
    pub fn hash(machine: &Machine, revision: Revision) -> Result<Self, Refusal> {
        let began = machine.keyspace.readable();
        began.check(revision)?;
        let at = if revision.0 <= 0 {
            began.revision
        } else {
            revision
        };
        let work = Work::Hash(Hash::new(at), machine.compacted());
        Ok(Self { began, work })
    }

    /// The store's revision when the read began.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.began.revision
    }

    /// Whether [`Machine::scrub`] must wait for this read, because it could free versions that the read needs.
    #[must_use]
    pub const fn blocks_scrub(&self, machine: &Machine) -> bool {
        machine.keyspace.readable().is_compacted_since(self.began)
    }

    /// Continues while `budget` lasts, and returns the outcome once it is known.
    pub fn step(
        &mut self,
        machine: &Machine,
        budget: &mut usize,
    ) -> Option<Result<ReadReply, Refusal>> {
        let keyspace = &machine.keyspace;
        Some(match &mut self.work {
            Work::Range(scan) => Ok(ReadReply::Range(scan.step(keyspace, budget)?)),
            Work::Txn(transaction) => {
                let outcome = transaction.step(&mut Target::Read(keyspace), budget)?;
                outcome.map(|mut reply| {
                    txn::stamp(&mut reply, self.began.revision);
                    ReadReply::Txn(reply)
                })
            }
            Work::Size(estimate) => Ok(ReadReply::Size(estimate.step(keyspace, budget)?)),
            Work::Hash(hash, compacted) => {
                let checksum = hash.step(keyspace, budget)?;
                Ok(ReadReply::Hash(checksum, *compacted, hash.at))
            }
        })
    }

    /// Runs the read to its end.
    pub(crate) fn finish(mut self, machine: &Machine) -> Result<ReadReply, Refusal> {
        loop {
            let mut budget = usize::MAX;
            if let Some(outcome) = self.step(machine, &mut budget) {
                return outcome;
            }
        }
    }
}
