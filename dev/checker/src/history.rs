//! The clients' requests and responses: the record that the invariants are checked against.

use std::collections::BTreeMap;

use bytes::Bytes;
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_machine::reply::Reply;
use store_machine::request::{RangeRequest, TxnRequest};
use store_machine::revision::LeaseId;
use store_member::input::{Input, Read, Token};
use store_member::response::Consistency;

/// Microseconds of the clock that all clients share.
pub type Time = u64;

/// Number of an operation; also the token it is asked under.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpId(pub usize);

/// A client's request.
#[derive(Clone, Debug)]
pub enum OpKind {
    /// A command for the log.
    Write(Command),
    /// A read.
    Range(RangeRequest, Consistency),
    /// A transaction without writes.
    Txn(TxnRequest, Consistency),
    /// Renews a lease.
    KeepAlive(LeaseId),
}

/// The outcome of a request, as far as its client can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No answer, or one that leaves it open: it may happen yet, or have happened.
    Open,
    /// Answered with success.
    Done,
    /// Refused: by the machine, or before it was proposed.
    Refused,
    /// Answered with "it was not proposed".
    Absent,
}

/// The position of a write in the log.
#[derive(Clone, Debug)]
pub struct Place {
    /// Index of its entry.
    pub index: u64,
    /// Revision after it.
    pub revision: i64,
    /// The model's reply.
    pub reply: Result<Reply, Refusal>,
}

/// One operation.
#[derive(Clone, Debug)]
pub struct Op {
    /// Number of its client.
    pub client: usize,
    /// The request.
    pub kind: OpKind,
    /// When.
    pub asked: Time,
    /// Highest revision that any client had seen when this request was made.
    pub floor: i64,
    /// Highest log index of any write some client knew to be done when this was asked.
    pub floor_index: u64,
    /// The outcome.
    pub state: State,
    /// Its position in the log; `None` for a read, and for a write that has not happened so far.
    pub place: Option<Place>,
    /// The process it has arrived at, by host and incarnation.
    pub sent_to: Option<(usize, u64)>,
    /// That process has answered.
    pub answered: bool,
}

/// All operations.
#[derive(Debug, Default)]
pub struct History {
    /// By [`OpId`].
    pub ops: Vec<Op>,
    /// Writes by the body of their entry. Each write has one of its own.
    bodies: BTreeMap<Vec<u8>, OpId>,
    /// Highest revision that any client has seen.
    floor: i64,
    floor_index: u64,
    /// Operations that succeeded.
    pub done: u64,
}

impl History {
    /// A client asks.
    pub fn ask(&mut self, now: Time, client: usize, kind: OpKind) -> OpId {
        let id = OpId(self.ops.len());
        if let OpKind::Write(command) = &kind {
            self.bodies.insert(encoded(command), id);
        }
        self.ops.push(Op {
            client,
            kind,
            asked: now,
            floor: self.floor,
            floor_index: self.floor_index,
            state: State::Open,
            place: None,
            sent_to: None,
            answered: false,
        });
        id
    }

    /// The operation whose entry this is; `None` for entries of members themselves.
    pub fn of_body(&self, body: &Bytes) -> Option<OpId> {
        let command = store_member::command_in(body)?;
        self.bodies.get(&command[..]).copied()
    }

    /// Records that a client has seen the store at a revision.
    pub fn see(&mut self, revision: i64) {
        self.floor = self.floor.max(revision);
    }

    /// A client learns that the store is at a revision.
    pub fn learn(&mut self, id: OpId, revision: i64) {
        self.floor = self.floor.max(revision);
        if let Some(place) = &self.ops[id.0].place {
            self.floor_index = self.floor_index.max(place.index);
        }
    }
}

impl OpKind {
    /// The request as a member's input.
    pub fn input(&self, id: OpId) -> Input {
        let token = Token(id.0 as u64);
        let read = |read, consistency| Input::Read {
            token,
            read,
            consistency,
        };
        match self {
            Self::Write(command) => Input::Propose {
                token,
                command: command.clone(),
            },
            Self::Range(range, consistency) => read(Read::Range(range.clone()), *consistency),
            Self::Txn(txn, consistency) => read(Read::Txn(txn.clone()), *consistency),
            Self::KeepAlive(id) => read(Read::KeepAlive(*id), Consistency::Linearizable),
        }
    }
}

/// The byte form of a command, as the body of an entry holds it.
fn encoded(command: &Command) -> Vec<u8> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    bytes
}

/// The command an entry's body holds; `None` where it holds none.
pub fn command(body: &Bytes) -> Option<Command> {
    Command::decode(store_member::command_in(body)?).ok()
}
