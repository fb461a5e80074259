//! Linearizable reads by ReadIndex (Raft thesis 6.4). Reads that arrive during a round share the next round.
//!
//! Each round gets a unique context from the member that runs it, so neither a delayed heartbeat response nor a
//! follower's retry can confirm the wrong round (the stale read of etcd issue 20418, fixed by etcd-io/raft pull request
//! 397). For the same reason a follower's request joins one of the leader's rounds instead of going to raft directly.
//! Raft confirms a sole voter's round at once, because no other member can commit.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::forwarding::Requester;
use crate::input::Read;
use crate::limits::READS_MAX;
use crate::moment::Moment;

#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) requester: Requester,
    pub(crate) read: Read,
    pub(crate) deadline: Moment,
}

/// A follower's ReadIndex request, waiting for one of the leader's rounds.
#[derive(Debug)]
pub(crate) struct FollowerRead {
    pub(crate) from: u64,
    /// The follower's context, echoed in the response.
    pub(crate) context: Bytes,
}

/// A round that raft has not confirmed yet.
#[derive(Debug)]
struct Round {
    context: [u8; 24],
    /// The term and leader at the start of the round. A change of either invalidates it.
    term_and_leader: (u64, u64),
    started_at: Moment,
    reads: Vec<PendingRead>,
    remote: Vec<FollowerRead>,
}

/// All linearizable reads of a member.
#[derive(Debug)]
pub(crate) struct Reads {
    /// Context prefix: member id and incarnation, so that responses from before a restart cannot match.
    origin: (u64, u64),
    /// Context suffix: the number of the latest round.
    rounds: u64,
    /// Not in a round yet.
    waiting: Vec<PendingRead>,
    remote_waiting: Vec<FollowerRead>,
    round: Option<Round>,
    /// Confirmed, waiting for the index to be applied; ascending by index.
    confirmed: VecDeque<(u64, Vec<PendingRead>)>,
    /// Total reads in `waiting`, `round` and `confirmed`.
    pending: usize,
    /// A lower bound on the deadlines of all pending reads.
    earliest: Moment,
}

impl Reads {
    pub(crate) const fn new(member: u64, incarnation: u64) -> Self {
        Self {
            origin: (member, incarnation),
            rounds: 0,
            waiting: Vec::new(),
            remote_waiting: Vec::new(),
            round: None,
            confirmed: VecDeque::new(),
            pending: 0,
            earliest: Moment::NEVER,
        }
    }

    /// Whether there is capacity for another read.
    pub(crate) const fn has_capacity(&self) -> bool {
        self.pending < READS_MAX
    }

    /// Queues a read for the next round.
    pub(crate) fn add(&mut self, requester: Requester, read: Read, deadline: Moment) {
        self.pending += 1;
        self.earliest = self.earliest.min(deadline);
        self.waiting.push(PendingRead {
            requester,
            read,
            deadline,
        });
    }

    /// Queues a read that needs no round, but cannot be served in this turn.
    pub(crate) fn add_confirmed(&mut self, requester: Requester, read: Read, deadline: Moment) {
        self.pending += 1;
        self.earliest = self.earliest.min(deadline);
        let read = PendingRead {
            requester,
            read,
            deadline,
        };
        self.confirmed.push_front((0, vec![read]));
    }

    /// Queues a follower's ReadIndex request for the next round.
    pub(crate) fn add_remote(&mut self, from: u64, context: Bytes) {
        if self.remote_waiting.len() < READS_MAX {
            self.remote_waiting.push(FollowerRead { from, context });
        }
    }

    /// Starts a round if reads are waiting and none is in flight, and returns its context. `term_and_leader` is the current term
    /// and leader.
    pub(crate) fn begin(&mut self, now: Moment, term_and_leader: (u64, u64)) -> Option<Vec<u8>> {
        if self.round.is_some() || (self.waiting.is_empty() && self.remote_waiting.is_empty()) {
            return None;
        }
        self.rounds += 1;
        let mut context = [0; 24];
        context[..8].copy_from_slice(&self.origin.0.to_be_bytes());
        context[8..16].copy_from_slice(&self.origin.1.to_be_bytes());
        context[16..].copy_from_slice(&self.rounds.to_be_bytes());
        self.round = Some(Round {
            context,
            term_and_leader,
            started_at: now,
            reads: std::mem::take(&mut self.waiting),
            remote: std::mem::take(&mut self.remote_waiting),
        });
        Some(context.to_vec())
    }

    /// Marks a round as confirmed; its reads can be served once `index` is applied. Returns the followers' requests
    /// that were part of it.
    pub(crate) fn confirm(&mut self, context: &[u8], index: u64) -> Vec<FollowerRead> {
        let Some(round) = self.round.take_if(|round| round.context == context) else {
            return Vec::new();
        };
        // The commit index never decreases within a term, but a new leader may report a lower one. Waiting for the
        // higher index is always safe.
        let index = self
            .confirmed
            .back()
            .map_or(index, |last| index.max(last.0));
        if !round.reads.is_empty() {
            self.confirmed.push_back((index, round.reads));
        }
        round.remote
    }

    /// Removes and returns the next batch of reads whose read index has been applied.
    pub(crate) fn pop_readable(&mut self, applied: u64) -> Option<Vec<PendingRead>> {
        if self.confirmed.front()?.0 > applied {
            return None;
        }
        let (_, reads) = self.confirmed.pop_front()?;
        self.pending -= reads.len();
        Some(reads)
    }

    /// Removes and returns the confirmed reads that `is_ready` accepts, of those whose read index is at most `index`.
    pub(crate) fn take_confirmed(
        &mut self,
        index: u64,
        is_ready: impl Fn(&Read) -> bool,
    ) -> Vec<PendingRead> {
        let batches = self.confirmed.iter_mut().take_while(|(at, _)| *at <= index);
        let mut taken = Vec::new();
        for (_, reads) in batches {
            taken.extend(reads.extract_if(.., |waiting| is_ready(&waiting.read)));
        }
        self.pending -= taken.len();
        taken
    }

    /// Cancels the round if the term or leader has changed or `retry_ms` has passed. Its reads join the next round.
    pub(crate) fn check(&mut self, now: Moment, term_and_leader: (u64, u64), retry_ms: u64) {
        let Some(mut round) = self.round.take_if(|round| {
            round.term_and_leader != term_and_leader || now >= round.started_at.plus_ms(retry_ms)
        }) else {
            return;
        };
        round.reads.append(&mut self.waiting);
        self.waiting = round.reads;
        // The round's follower requests are dropped: only the leader they addressed may respond, and they retry.
    }

    /// Calls `late` for each read that has timed out.
    pub(crate) fn time_out(&mut self, now: Moment, mut late: impl FnMut(Requester)) {
        if self.earliest > now {
            return;
        }
        let mut earliest = Moment::NEVER;
        let mut given_up = 0;
        let mut keep = |waiting: &PendingRead| {
            if waiting.deadline <= now {
                late(waiting.requester);
                given_up += 1;
                return false;
            }
            earliest = earliest.min(waiting.deadline);
            true
        };
        for (_, reads) in &mut self.confirmed {
            reads.retain(&mut keep);
        }
        if let Some(round) = &mut self.round {
            round.reads.retain(&mut keep);
        }
        self.waiting.retain(&mut keep);
        self.earliest = earliest;
        self.pending -= given_up;
    }

    /// Returns the time of the next read timeout or round retry.
    pub(crate) fn next_deadline(&self, retry_ms: u64) -> Moment {
        let retry = self
            .round
            .as_ref()
            .map_or(Moment::NEVER, |round| round.started_at.plus_ms(retry_ms));
        if self.pending == 0 {
            return retry;
        }
        retry.min(self.earliest)
    }
}
