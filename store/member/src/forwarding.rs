//! Forwards proposals and lease queries from a follower to the leader; implements both sides.
//!
//! A proposal goes to the leader of the current term, which drops duplicates. The entry records its origin, and the
//! follower replies when it applies that entry itself, so a later read from the same member sees the write. Lease
//! queries are idempotent and are retried until the leader responds.

use std::collections::{BTreeMap, VecDeque};

use crate::answer::{Body, Failure};
use crate::effects::{Effects, Envelope};
use crate::input::{Read, Token};
use crate::limits::{FORWARD_WINDOW, READS_MAX, SENDERS_MAX};
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::{Answer, Ask, Declined, Forward, Incarnation, Origin, PeerMessage};
use store_machine::error::Refusal;

/// The originator of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A client of this member.
    Client(Token),
    /// A client of another member, which forwarded the read.
    Peer {
        member: u64,
        incarnation: Incarnation,
        number: u64,
    },
}

/// A lease query waiting for the leader's response.
#[derive(Debug)]
struct PendingQuery {
    token: Token,
    read: Read,
    deadline: Moment,
    /// The term and leader when the query was last sent; `None` if it has not been sent.
    asked_under: Option<(u64, u64)>,
}

/// The follower's pending queries and the leader's duplicate detection.
#[derive(Debug)]
pub(crate) struct Forwarding {
    incarnation: Incarnation,
    /// Messages forwarded so far.
    messages: u64,
    /// Keyed by query number. Deadlines ascend with the number.
    queries: BTreeMap<u64, PendingQuery>,
    next_query: u64,
    /// When to resend the pending queries.
    ask_again: Moment,
    /// Some query may not have been sent yet.
    unasked: bool,
    /// Leader only: the messages received from each member incarnation in this term.
    senders: BTreeMap<(u64, Incarnation), Window>,
    /// The keys of `senders` in insertion order; the oldest is evicted first.
    senders_by_age: VecDeque<(u64, Incarnation)>,
}

/// A sliding window for detecting a sender's duplicate messages.
#[derive(Debug, Default)]
struct Window {
    highest: u64,
    /// Bit n is set if message `highest - n` has been received.
    seen: u128,
}

impl Window {
    /// Records a message and returns whether it is new. A message older than the window counts as a duplicate; its
    /// sender treats the outcome as unknown.
    fn first_time(&mut self, number: u64) -> bool {
        if number > self.highest {
            let by = number - self.highest;
            self.seen = if by < FORWARD_WINDOW {
                self.seen << by
            } else {
                0
            };
            self.seen |= 1;
            self.highest = number;
            return true;
        }
        let behind = self.highest - number;
        if behind >= FORWARD_WINDOW {
            return false;
        }
        let first = self.seen >> behind & 1 == 0;
        self.seen |= 1 << behind;
        first
    }
}

impl Forwarding {
    pub(crate) const fn new(incarnation: u64) -> Self {
        Self {
            incarnation: Incarnation(incarnation),
            messages: 0,
            queries: BTreeMap::new(),
            next_query: 0,
            ask_again: Moment::NEVER,
            unasked: false,
            senders: BTreeMap::new(),
            senders_by_age: VecDeque::new(),
        }
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Queues a client's lease query for the leader.
    pub(crate) fn add(&mut self, token: Token, read: Read, deadline: Moment) {
        let query = PendingQuery {
            token,
            read,
            deadline,
            asked_under: None,
        };
        self.queries.insert(self.next_query, query);
        self.next_query += 1;
        self.unasked = true;
    }

    /// Whether there is capacity for another query.
    pub(crate) fn admits(&self) -> bool {
        self.queries.len() < READS_MAX
    }

    /// Clears duplicate detection when this member's leadership ends.
    pub(crate) fn forget_senders(&mut self) {
        self.senders.clear();
        self.senders_by_age.clear();
    }

    fn first_time(&mut self, member: u64, incarnation: Incarnation, message: u64) -> bool {
        let sender = (member, incarnation);
        if !self.senders.contains_key(&sender) {
            if self.senders.len() == SENDERS_MAX
                && let Some(oldest) = self.senders_by_age.pop_front()
            {
                self.senders.remove(&oldest);
            }
            self.senders_by_age.push_back(sender);
        }
        self.senders.entry(sender).or_default().first_time(message)
    }

    /// Calls `late` for each query that has timed out.
    pub(crate) fn time_out(&mut self, now: Moment, mut late: impl FnMut(Token)) {
        while let Some(first) = self.queries.first_entry() {
            if first.get().deadline > now {
                break;
            }
            late(first.remove().token);
        }
    }

    /// Returns the time of the next retry or timeout.
    pub(crate) fn next_deadline(&self) -> Moment {
        match self.queries.values().next() {
            Some(query) => query.deadline.min(self.ask_again),
            None => Moment::NEVER,
        }
    }
}

impl Member {
    /// Sends queued proposals and lease queries to the leader.
    pub(crate) fn forward(&mut self, now: Moment, out: &mut Effects) {
        if self.leads() {
            self.reclaim_queries();
            return;
        }
        let (term, leader) = self.term_and_leader();
        if leader == raft::INVALID_ID {
            self.forwarding.ask_again = Moment::NEVER;
            self.forwarding.unasked = true;
            return;
        }
        while let Some((first, commands)) = self.proposals.forward(term) {
            self.forwarding.messages += 1;
            let forward = Forward {
                term,
                incarnation: self.forwarding.incarnation,
                message: self.forwarding.messages,
                first,
                commands,
            };
            out.sends.push(Envelope {
                to: leader,
                message: PeerMessage::Forward(Box::new(forward)),
            });
        }
        self.ask(now, out);
    }

    /// Sends the queries that are new, due for a retry, or were last sent under another leader or term.
    fn ask(&mut self, now: Moment, out: &mut Effects) {
        let term_and_leader = self.term_and_leader();
        let forwarding = &mut self.forwarding;
        let again = now >= forwarding.ask_again;
        let moved = forwarding.queries.values().next().is_some_and(|oldest| {
            oldest
                .asked_under
                .is_some_and(|asked| asked != term_and_leader)
        });
        if !(again || moved || forwarding.unasked) {
            return;
        }
        forwarding.unasked = false;
        if again || forwarding.ask_again == Moment::NEVER {
            forwarding.ask_again = now.plus_ms(self.config.election_ms);
        }
        for (&number, query) in &mut forwarding.queries {
            if !again && query.asked_under == Some(term_and_leader) {
                continue;
            }
            query.asked_under = Some(term_and_leader);
            out.sends.push(Envelope {
                to: term_and_leader.1,
                message: PeerMessage::Ask(Box::new(Ask {
                    incarnation: forwarding.incarnation,
                    number,
                    read: query.read.clone(),
                })),
            });
        }
    }

    /// Turns pending queries into local reads after this member has become leader.
    fn reclaim_queries(&mut self) {
        self.forwarding.ask_again = Moment::NEVER;
        for query in std::mem::take(&mut self.forwarding.queries).into_values() {
            let requester = Requester::Client(query.token);
            self.reads.add(requester, query.read, query.deadline);
        }
    }

    /// Queues the proposals that a follower has forwarded.
    pub(crate) fn take_forwarded(
        &mut self,
        now: Moment,
        from: u64,
        forward: Forward,
        out: &mut Effects,
    ) {
        // A misdirected message needs no response: the sender learns the current leader from raft.
        if !self.leads()
            || self.node.raft.term != forward.term
            || !self
                .forwarding
                .first_time(from, forward.incarnation, forward.message)
        {
            return;
        }
        let deadline = now.plus_ms(self.config.request_timeout_ms());
        let mut declined = Vec::new();
        for (number, command) in (forward.first..).zip(forward.commands) {
            let origin = Origin {
                member: from,
                incarnation: forward.incarnation,
                number,
            };
            if !self.takes(&command) {
                declined.push((number, Failure::Refused(Refusal::NoSpace)));
            } else if self.proposals.admits() {
                self.proposals
                    .queue_forwarded(origin, forward.term, deadline, command);
            } else {
                declined.push((number, Failure::TooManyRequests));
            }
        }
        if !declined.is_empty() {
            out.sends.push(Envelope {
                to: from,
                message: PeerMessage::Declined(Box::new(Declined {
                    incarnation: forward.incarnation,
                    proposals: declined,
                })),
            });
        }
    }

    /// Fails the forwarded proposals that the leader declined.
    pub(crate) fn declined(&mut self, declined: Declined, out: &mut Effects) {
        if declined.incarnation != self.forwarding.incarnation {
            return;
        }
        for (number, failure) in declined.proposals {
            if let Some(token) = self.proposals.returned(number) {
                self.counts.proposals_failed += 1;
                self.reply(token, Err(failure), out);
            }
        }
    }

    /// Returns the local request waiting for an applied entry, if this incarnation forwarded it.
    pub(crate) fn returned(&mut self, origin: Option<Origin>) -> Option<Token> {
        let origin = origin?;
        let own =
            origin.member == self.config.id && origin.incarnation == self.forwarding.incarnation;
        own.then(|| self.proposals.returned(origin.number))?
    }

    /// Handles a lease query from a follower.
    pub(crate) fn asked(&mut self, now: Moment, from: u64, ask: Ask, out: &mut Effects) {
        // A misdirected query is dropped; the sender retries.
        if !self.leads() || !ask.read.needs_leader() {
            return;
        }
        let requester = Requester::Peer {
            member: from,
            incarnation: ask.incarnation,
            number: ask.number,
        };
        if !self.reads.admits() {
            self.answer(requester, Err(Failure::TooManyRequests), out);
            return;
        }
        let deadline = now.plus_ms(self.config.request_timeout_ms());
        self.reads.add(requester, ask.read, deadline);
    }

    /// Handles the leader's response to a lease query.
    pub(crate) fn answered(&mut self, answer: Answer, out: &mut Effects) {
        if answer.incarnation != self.forwarding.incarnation {
            return;
        }
        let outcome = answer.outcome;
        // These failures are transient, so the query is retried until it times out.
        let passing = matches!(
            outcome,
            Err(Failure::NoLeader | Failure::LeaderChanged | Failure::Stopped | Failure::TimedOut)
        );
        if passing {
            return;
        }
        let Some(query) = self.forwarding.queries.get(&answer.number) else {
            return;
        };
        let fits = matches!(
            (query.read.bare(), &outcome),
            (Read::KeepAlive(_), Ok(Body::KeepAlive(_)))
                | (Read::LeaseLife { .. }, Ok(Body::LeaseLife(_)))
                | (Read::Leases, Ok(Body::Leases(_)))
                | (_, Err(_))
        );
        if fits && let Some(query) = self.forwarding.queries.remove(&answer.number) {
            self.reply(query.token, outcome, out);
        }
    }
}
