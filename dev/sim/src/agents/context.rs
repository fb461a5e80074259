//! The context of an agent's shell: the time, the random generator, and the connection to a member.

use bytes::Bytes;
use store_machine::command::Command;
use store_machine::request::{Compare, CompareTarget, KeyRange, Relation, TxnRequest};
use store_machine::revision::LeaseId;
use store_member::Input;
use store_member::input::{Read, Token};
use store_member::response::Consistency;
use store_watch::batch::StreamId;

use super::plan::Plan;
use super::{AgentEvent, MARK};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::invariants::kept::Kept;
use crate::plan::MS;
use crate::queue::Event;
use crate::rng::Rng;
use crate::world::World;

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// One process of a site's registrator.
    Registrar { site: usize, incarnation: u64 },
    /// One process of a confd.
    Renderer { renderer: usize, incarnation: u64 },
    /// The writer of the keys that belong to no container.
    Editor,
    /// One of the operators who run `muster config`.
    Changer(usize),
}

/// A request to a member.
#[derive(Debug)]
pub(crate) enum StoreRequest {
    /// A transaction that may write.
    Txn(TxnRequest),
    /// A lease.
    Grant { id: LeaseId, ttl_seconds: i64 },
    /// A read.
    Read(Read),
}

impl StoreRequest {
    pub(crate) fn input(self, token: Token) -> Input {
        match self {
            Self::Txn(txn) => Input::Propose {
                token,
                command: Command::Txn(txn),
            },
            Self::Grant { id, ttl_seconds } => Input::LeaseGrant {
                token,
                id,
                ttl_seconds,
                actor: None,
            },
            Self::Read(read) => Input::Read {
                token,
                read,
                consistency: Consistency::Linearizable,
            },
        }
    }

    /// The lease whose remaining TTL the response reports.
    const fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Grant { id, .. } | Self::Read(Read::KeepAlive(id)) => Some(*id),
            _ => None,
        }
    }
}

/// A request.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) from: Caller,
    /// Until it arrives.
    pub(crate) request: Option<StoreRequest>,
    pub(crate) lease: Option<LeaseId>,
    /// A transaction with a mark.
    pub(crate) marked: bool,
    pub(crate) asked: Time,
}

/// The first of the agents' watch streams.
const FIRST_STREAM: u64 = 1 << 40;

/// A watch stream: whose it is, and when the last message down arrives.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) renderer: usize,
    pub(crate) incarnation: u64,
    pub(crate) down: Time,
}

/// Which of the agents' streams it is, if it is one.
pub(crate) fn line_of(stream: StreamId) -> Option<usize> {
    usize::try_from(stream.0.checked_sub(FIRST_STREAM)?).ok()
}

pub(crate) struct Context<'a> {
    pub(crate) world: &'a World,
    pub(crate) now: Time,
    pub(crate) plan: &'a Plan,
    pub(crate) rng: &'a mut Rng,
    pub(crate) asks: &'a mut Vec<Ask>,
    pub(crate) queue: &'a mut Vec<(Time, Event)>,
    pub(crate) lines: &'a mut Vec<Line>,
    pub(crate) kept: &'a mut Kept,
    pub(crate) bug: Option<Bug>,
}

impl Context<'_> {
    pub(crate) fn after(&mut self, delay: Time, agent_event: AgentEvent) {
        self.queue
            .push((self.now + delay, Event::Agents(agent_event)));
    }

    /// Whether the faults have ended.
    pub(crate) fn is_fault_free(&self) -> bool {
        self.world.net.is_fault_free
    }

    /// Delay on the way to a member.
    pub(crate) fn delay(&mut self) -> Time {
        let longest = if self.is_fault_free() {
            MS
        } else {
            self.world.plan.delay_max
        };
        self.rng.skewed(50, longest)
    }

    /// A member that answers, by place and incarnation; `None` if no member answers.
    pub(crate) fn connect(&mut self) -> Option<(usize, u64)> {
        let places = self.world.used_hosts();
        let place = places[self.rng.place(places.len())];
        let host = &self.world.hosts[place];
        host.up.as_ref().map(|_| (place, host.incarnation))
    }

    /// A watch stream of a confd that is not open yet.
    pub(crate) fn new_stream(&mut self, renderer: usize, incarnation: u64) -> StreamId {
        let number = self.lines.len() as u64;
        self.lines.push(Line {
            renderer,
            incarnation,
            down: self.now,
        });
        StreamId(FIRST_STREAM + number)
    }

    /// Sends a request; it may be lost like any other. A transaction gets a mark.
    pub(crate) fn ask(&mut self, host: usize, from: Caller, mut request: StoreRequest) -> usize {
        let ask = self.asks.len();
        let marked = if let StoreRequest::Txn(txn) = &mut request {
            txn.compare.push(mark(ask));
            true
        } else {
            false
        };
        self.asks.push(Ask {
            from,
            lease: request.lease(),
            request: Some(request),
            marked,
            asked: self.now,
        });
        if self.is_fault_free() || !self.rng.per_mille(self.world.plan.drop) {
            let at = self.now + self.delay();
            self.queue.push((at, Event::Ask { host, ask }));
        }
        ask
    }
}

/// A condition that always holds and that no other transaction has.
fn mark(ask: usize) -> Compare {
    let mut key = MARK.to_vec();
    key.extend_from_slice(ask.to_string().as_bytes());
    Compare {
        keys: KeyRange::single(Bytes::from(key)),
        relation: Relation::Equal,
        target: CompareTarget::Version(0),
    }
}
