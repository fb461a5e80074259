//! Checks the invariants against histories recorded by clients of real members: requests, times and responses. The checks are the
//! same as in the simulator.
//!
//! The log of real members cannot be seen, but each write that changes something has a revision of its own,
//! and a watch of everything from revision 1 on shows which: `recorded/order.rs` puts the writes in that
//! order. The rest is a walk along the clients' clock, which is one for all of them.

mod order;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use store_machine::command::Command;
pub use store_machine::error::Refusal;
pub use store_machine::reply::{
    DeleteReply, Event, EventKind, KeyValue, PutReply, RangeReply, Reply, TxnOpReply, TxnReply,
};
pub use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeEnd, RangeRequest, Relation,
    TxnOp, TxnRequest,
};
pub use store_machine::revision::{LeaseId, Revision};
pub use store_member::response::{Body, Consistency, Failure, Header};
pub use store_watch::batch::{Batch, SharedEvent, WatchId};
pub use store_watch::watcher::WatchSpec;

pub use crate::history::OpKind;

use crate::history::Time;
use crate::history::{History, OpId, State};
use crate::invariants::lease::Renewals;
use crate::invariants::reads::{self, Seen};
use crate::invariants::watch::Shown;
use crate::invariants::{Check, Violation, broken, writes};
use crate::model::Members;
use crate::model::Model;
use order::Order;

/// A request of a client.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The request. A put's value is its own: no other request of the history writes it. A transaction that writes does so in both
    /// branches, and a delete on its own leaves keys under leases alone, because otherwise the outcome of an unanswered request
    /// could not be determined.
    pub kind: OpKind,
    /// Before it was sent: microseconds of the clients' clock.
    pub asked: u64,
    /// The outcome; `None` = unknown, the request may still take effect.
    pub answer: Option<Answer>,
}

/// A response that a client received.
#[derive(Clone, Debug)]
pub struct Answer {
    /// After it was received: microseconds of the clients' clock.
    pub at: u64,
    /// The response's header; revision 0 if the response has none.
    pub header: Header,
    /// Success, or a failure that leaves nothing open.
    pub outcome: Result<Body, Failure>,
}

/// The events that one watcher received over all its connections. It resumes where it stopped.
#[derive(Clone, Debug)]
pub struct Watched {
    /// Its initial request.
    pub spec: WatchSpec,
    /// The received batches, in order, each with its arrival time in microseconds.
    pub batches: Vec<(u64, Batch)>,
    /// It was waited for: nothing may be left to be shown.
    pub finished: bool,
}

/// Everything that was recorded. Nothing was compacted meanwhile.
#[derive(Clone, Debug, Default)]
pub struct Recorded {
    /// In any order.
    pub asked: Vec<Asked>,
    /// All watchers.
    pub watched: Vec<Watched>,
    /// The events of all keys from revision 1 on, with the former pairs, read when all was over.
    pub log: Vec<Event>,
}

/// The statistics of a history without violations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Last revision.
    pub revision: i64,
    /// Writes that were acknowledged.
    pub acknowledged: usize,
    /// Unanswered writes that took effect.
    pub happened: usize,
    /// Unanswered requests.
    pub unknown: usize,
    /// Reads answered.
    pub reads: usize,
    /// Events shown to watchers.
    pub shown: u64,
    /// Leases that ended by time.
    pub expired: u64,
}

impl Recorded {
    /// Checks every invariant against the history.
    ///
    /// # Errors
    /// The first invariant that is violated.
    ///
    /// # Panics
    /// When two requests write the same value: the history could not be judged.
    pub fn check(&self) -> Result<Account, Violation> {
        let mut model = Model::new(Members::default());
        let order = Order::find(self, &mut model)?;
        let mut walk = Walk {
            recorded: self,
            model: &model,
            order: &order,
            history: History::default(),
            ids: BTreeMap::new(),
            leases: Renewals::default(),
            account: Account {
                revision: model.revision(),
                ..Account::default()
            },
        };
        walk.go()?;
        walk.finish()
    }

    /// All requests and responses, in time order. Within one microsecond, requests come before responses.
    fn moments(&self) -> Vec<(Time, Moment)> {
        let mut moments = Vec::new();
        for (number, asked) in self.asked.iter().enumerate() {
            moments.push((asked.asked, Moment::Asked(number)));
            if let Some(answer) = &asked.answer {
                moments.push((answer.at, Moment::Answered(number)));
            }
        }
        for watched in &self.watched {
            for (at, batch) in &watched.batches {
                if let Some(revision) = revision_of(batch) {
                    moments.push((*at, Moment::Shown(revision)));
                }
            }
        }
        moments.sort_unstable();
        moments
    }
}

/// An event in the history. Events with the same time are sorted in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Asked(usize),
    Answered(usize),
    /// A client has seen that the store is at a revision.
    Shown(i64),
}

/// The revision a watcher knows the store to be at.
fn revision_of(batch: &Batch) -> Option<i64> {
    match batch {
        Batch::Created { revision, .. }
        | Batch::Events { revision, .. }
        | Batch::Progress { revision, .. } => Some(revision.0),
        _ => None,
    }
}

struct Walk<'a> {
    recorded: &'a Recorded,
    model: &'a Model,
    order: &'a Order,
    history: History,
    /// By number in the record.
    ids: BTreeMap<usize, OpId>,
    leases: Renewals,
    account: Account,
}

impl Walk<'_> {
    fn go(&mut self) -> Check {
        let mut known = 0;
        // A renewal counts from when it was asked for, whenever its answer came.
        self.renewals();
        for (at, moment) in self.recorded.moments() {
            let revision = match moment {
                Moment::Asked(number) => {
                    let kind = self.recorded.asked[number].kind.clone();
                    let id = self.history.ask(at, number, kind);
                    self.ids.insert(number, id);
                    continue;
                }
                Moment::Answered(number) => self.answered(number)?,
                Moment::Shown(revision) => {
                    self.history.see(revision);
                    revision
                }
            };
            if revision > known {
                self.ended(known, revision, at)?;
                known = revision;
            }
        }
        // No client could observe leases that ended later.
        self.ended(known, i64::MAX, Time::MAX / 2)
    }

    fn renewals(&mut self) {
        for asked in &self.recorded.asked {
            let Some(answer) = &asked.answer else {
                continue;
            };
            match (&asked.kind, &answer.outcome) {
                (
                    OpKind::Write(Command::LeaseGrant { .. }),
                    Ok(Body::Applied(Reply::LeaseGrant { id, ttl_seconds })),
                ) => self.leases.on_answer(*id, *ttl_seconds, asked.asked),
                (OpKind::KeepAlive(id), Ok(Body::KeepAlive(ttl))) if *ttl > 0 => {
                    self.leases.on_answer(*id, *ttl, asked.asked);
                }
                _ => {}
            }
        }
    }

    /// Leases that ended at one of these revisions are known to be gone.
    fn ended(&mut self, above: i64, to: i64, at: Time) -> Check {
        for (revision, lease) in &self.order.ended {
            if *revision > above && *revision <= to {
                self.leases.ended(0, *lease, at)?;
            }
        }
        Ok(())
    }

    /// Handles a response. Returns the revision that the client knows from now on.
    fn answered(&mut self, number: usize) -> Result<i64, Violation> {
        let (id, asked) = (self.ids[&number], &self.recorded.asked[number]);
        let Some(answer) = &asked.answer else {
            return Ok(0);
        };
        let (header, outcome) = (&answer.header, &answer.outcome);
        match &asked.kind {
            OpKind::Write(_) => {
                self.place(number)?;
                self.written(id, answer)?;
            }
            OpKind::Range(_, consistency) | OpKind::Txn(_, consistency) => match outcome {
                Ok(_) => {
                    self.account.reads += 1;
                    let seen = Seen {
                        compacted_before: 0,
                        compacted_after: 0,
                    };
                    if header.revision.0 > self.model.revision() {
                        return broken(
                            "acknowledged writes are kept",
                            format!(
                                "read {number} is answered at revision {}, and the log ends at {}",
                                header.revision,
                                self.model.revision()
                            ),
                        );
                    }
                    let op = &self.history.ops[id.0];
                    reads::answered(self.model, op, id, header, outcome, seen)?;
                }
                Err(Failure::Refused(refusal))
                    if *consistency == Consistency::Linearizable
                        || *refusal == Refusal::Compacted =>
                {
                    return broken(
                        "reads follow the log",
                        format!("read {number} is refused: {refusal}"),
                    );
                }
                Err(_) => {}
            },
            OpKind::KeepAlive(lease) => {
                if *outcome == Ok(Body::KeepAlive(0)) {
                    self.gone(*lease, answer.at)?;
                }
            }
        }
        self.history.learn(id, header.revision.0);
        Ok(header.revision.0)
    }

    fn written(&mut self, id: OpId, answer: &Answer) -> Check {
        let op = &mut self.history.ops[id.0];
        let Err(Failure::Refused(refusal)) = &answer.outcome else {
            self.account.acknowledged += usize::from(answer.outcome.is_ok());
            return writes::answered(op, id, &answer.header, &answer.outcome);
        };
        if op.place.is_some() {
            return writes::answered(op, id, &answer.header, &answer.outcome);
        }
        // A refusal carries no revision, so it has no position in the log.
        op.state = State::Refused;
        let lease = match &op.kind {
            OpKind::Write(Command::Put(put)) if *refusal == Refusal::LeaseNotFound => put.lease,
            _ => return Ok(()),
        };
        self.gone(lease, answer.at)
    }

    /// A holder receives "lease not found".
    fn gone(&self, lease: LeaseId, at: Time) -> Check {
        if self.order.revoked.contains(&lease) {
            return Ok(());
        }
        self.leases.holds(0, lease, at)
    }

    /// If the write took effect, its position in the log is known by now.
    fn place(&mut self, number: usize) -> Check {
        match self.order.places.get(&number) {
            Some(place) => writes::placed(&mut self.history, self.ids[&number], place.clone()),
            None => Ok(()),
        }
    }

    fn finish(mut self) -> Result<Account, Violation> {
        for (number, asked) in self.recorded.asked.iter().enumerate() {
            if asked.answer.is_none() {
                self.account.unknown += 1;
                self.account.happened += usize::from(self.order.places.contains_key(&number));
                self.place(number)?;
            }
        }
        for watched in &self.recorded.watched {
            let mut shown = Shown::new(watched.spec.clone());
            if watched.spec.start.0 > 0 {
                shown.next = Some(watched.spec.start.0);
            }
            for (_, batch) in &watched.batches {
                shown.take(self.model, batch)?;
            }
            if watched.finished {
                shown.finished(self.model)?;
            }
            self.account.shown += shown.events;
        }
        self.account.expired = self.leases.expired;
        Ok(self.account)
    }
}
