//! Forwards proposals and lease queries from a follower to the leader; implements both sides.
//!
//! A proposal goes to the leader of the current term, which drops duplicates. The entry records its origin, and the
//! follower replies when it applies that entry itself, so a later read from the same member sees the write. Lease
//! queries are idempotent and are retried until the leader responds.

use std::collections::{BTreeMap, VecDeque};

use crate::effects::{Effects, Envelope};
use crate::input::{Read, Token};
use crate::limits::{FORWARD_WINDOW, READS_MAX, SENDERS_MAX};
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::{Declined, Forward, Incarnation, LeaseQuery, LeaseResponse, Origin, PeerMessage};
use crate::response::{Body, Failure};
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
    sent_under: Option<(u64, u64)>,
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
    resend_at: Moment,
    /// Some query may not have been sent yet.
    has_unsent: bool,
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
    fn mark_seen(&mut self, number: u64) -> bool {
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
            resend_at: Moment::NEVER,
            has_unsent: false,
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
            sent_under: None,
        };
        self.queries.insert(self.next_query, query);
        self.next_query += 1;
        self.has_unsent = true;
    }

    /// Whether there is capacity for another query.
    pub(crate) fn has_capacity(&self) -> bool {
        self.queries.len() < READS_MAX
    }

    /// Clears duplicate detection when this member's leadership ends.
    pub(crate) fn forget_senders(&mut self) {
        self.senders.clear();
        self.senders_by_age.clear();
    }

    fn mark_seen(&mut self, member: u64, incarnation: Incarnation, message: u64) -> bool {
        let sender = (member, incarnation);
        if !self.senders.contains_key(&sender) {
            if self.senders.len() == SENDERS_MAX
                && let Some(oldest) = self.senders_by_age.pop_front()
            {
                self.senders.remove(&oldest);
            }
            self.senders_by_age.push_back(sender);
        }
        self.senders.entry(sender).or_default().mark_seen(message)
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
            Some(query) => query.deadline.min(self.resend_at),
            None => Moment::NEVER,
        }
    }
}

impl Member {
    /// Sends queued proposals and lease queries to the leader.
    pub(crate) fn forward(&mut self, now: Moment, out: &mut Effects) {
        if self.is_leader() {
            self.reclaim_queries();
            return;
        }
        let (term, leader) = self.term_and_leader();
        if leader == raft::INVALID_ID {
            self.forwarding.resend_at = Moment::NEVER;
            self.forwarding.has_unsent = true;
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
        self.send_queries(now, out);
    }

    /// Sends the queries that are new, due for a retry, or were last sent under another leader or term.
    fn send_queries(&mut self, now: Moment, out: &mut Effects) {
        let term_and_leader = self.term_and_leader();
        let forwarding = &mut self.forwarding;
        let resend = now >= forwarding.resend_at;
        let moved = forwarding.queries.values().next().is_some_and(|oldest| {
            oldest
                .sent_under
                .is_some_and(|sent_under| sent_under != term_and_leader)
        });
        if !(resend || moved || forwarding.has_unsent) {
            return;
        }
        forwarding.has_unsent = false;
        if resend || forwarding.resend_at == Moment::NEVER {
            forwarding.resend_at = now.plus_ms(self.config.election_ms);
        }
        for (&number, query) in &mut forwarding.queries {
            if !resend && query.sent_under == Some(term_and_leader) {
                continue;
            }
            query.sent_under = Some(term_and_leader);
            out.sends.push(Envelope {
                to: term_and_leader.1,
                message: PeerMessage::LeaseQuery(Box::new(LeaseQuery {
                    incarnation: forwarding.incarnation,
                    number,
                    read: query.read.clone(),
                })),
            });
        }
    }

    /// Turns pending queries into local reads after this member has become leader.
    fn reclaim_queries(&mut self) {
        self.forwarding.resend_at = Moment::NEVER;
        for query in std::mem::take(&mut self.forwarding.queries).into_values() {
            let requester = Requester::Client(query.token);
            self.reads.add(requester, query.read, query.deadline);
        }
    }

    /// Queues the proposals that a follower has forwarded.
    pub(crate) fn handle_forward(
        &mut self,
        now: Moment,
        from: u64,
        forward: Forward,
        out: &mut Effects,
    ) {
        // A misdirected message needs no response: the sender learns the current leader from raft.
        if !self.is_leader()
            || self.node.raft.term != forward.term
            || !self
                .forwarding
                .mark_seen(from, forward.incarnation, forward.message)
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
            if !self.has_space_for(&command) {
                declined.push((number, Failure::Refused(Refusal::NoSpace)));
            } else if self.proposals.has_capacity() {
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
    pub(crate) fn handle_declined(&mut self, declined: Declined, out: &mut Effects) {
        if declined.incarnation != self.forwarding.incarnation {
            return;
        }
        for (number, failure) in declined.proposals {
            if let Some(token) = self.proposals.complete_forwarded(number) {
                self.counts.proposals_failed += 1;
                self.reply(token, Err(failure), out);
            }
        }
    }

    /// Returns the local request waiting for an applied entry, if this incarnation forwarded it.
    pub(crate) fn complete_forwarded(&mut self, origin: Option<Origin>) -> Option<Token> {
        let origin = origin?;
        let own =
            origin.member == self.config.id && origin.incarnation == self.forwarding.incarnation;
        own.then(|| self.proposals.complete_forwarded(origin.number))?
    }

    /// Handles a lease query from a follower.
    pub(crate) fn handle_lease_query(
        &mut self,
        now: Moment,
        from: u64,
        query: LeaseQuery,
        out: &mut Effects,
    ) {
        // A misdirected query is dropped; the sender retries.
        if !self.is_leader() || !query.read.needs_leader() {
            return;
        }
        let requester = Requester::Peer {
            member: from,
            incarnation: query.incarnation,
            number: query.number,
        };
        if !self.reads.has_capacity() {
            self.respond(requester, Err(Failure::TooManyRequests), out);
            return;
        }
        let deadline = now.plus_ms(self.config.request_timeout_ms());
        self.reads.add(requester, query.read, deadline);
    }

    /// Handles the leader's response to a lease query.
    pub(crate) fn handle_lease_response(&mut self, response: LeaseResponse, out: &mut Effects) {
        if response.incarnation != self.forwarding.incarnation {
            return;
        }
        let outcome = response.outcome;
        // These failures are transient, so the query is retried until it times out.
        let transient = matches!(
            outcome,
            Err(Failure::NoLeader | Failure::LeaderChanged | Failure::Stopped | Failure::TimedOut)
        );
        if transient {
            return;
        }
        let Some(query) = self.forwarding.queries.get(&response.number) else {
            return;
        };
        let fits = matches!(
            (query.read.without_actor(), &outcome),
            (Read::KeepAlive(_), Ok(Body::KeepAlive(_)))
                | (Read::LeaseTtl { .. }, Ok(Body::LeaseTtl(_)))
                | (Read::Leases, Ok(Body::Leases(_)))
                | (_, Err(_))
        );
        if fits && let Some(query) = self.forwarding.queries.remove(&response.number) {
            self.reply(query.token, outcome, out);
        }
    }
}
