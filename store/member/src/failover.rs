//! Replaces a leader whose process has ended, without waiting for the election timeout.
//!
//! On [`Input::PeerDown`](crate::Input::PeerDown) a follower forgets its leader, keeps its term and asks for pre-votes.
//! Followers that still hear the leader ignore the request (Raft thesis 9.6), so an election needs a majority that has
//! lost it. Only the time of an election changes, and raft's safety does not depend on time.
//!
//! All followers notice a crash at once, so they would split the vote. Each therefore supports only the best candidate
//! that it knows of, which at first is itself:
//!
//! ```text
//! b, shorter log   ── pre-vote? ──►   a   drops the request, and repeats its own
//! b                ◄── pre-vote? ──   a
//! b, withdraws     ── granted ────►   a   starts the election
//! ```
//! Raft's own timer keeps running, so a failover that elects nobody delays nothing.

use std::cmp::Reverse;

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use crate::effects::{Effects, Notice};
use crate::member::Member;
use crate::moment::Moment;

/// A pre-vote is repeated after a fifth of a heartbeat, 20 ms by default. A voter may have got it before it noticed the crash.
const CAMPAIGNS_PER_HEARTBEAT: u64 = 5;

/// The greater candidate is the better one: the later log wins (Raft paper 5.4.1), then the lower id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    log_term: u64,
    log_index: u64,
    id: Reverse<u64>,
}

/// The state of a follower from the end of its leader until it knows another, or the election timeout has passed.
#[derive(Debug)]
pub(crate) struct Failover {
    /// The leader that is down, and its term.
    leader: u64,
    term: u64,
    /// The best candidate so far. `None` only on a member that has no vote.
    favourite: Option<Candidate>,
    /// Earliest time of this member's next request for pre-votes.
    campaign_at: Moment,
    ends_at: Moment,
}

impl Member {
    /// Begins a failover if `peer` is this member's leader.
    pub(crate) fn on_peer_down(&mut self, now: Moment, peer: u64, out: &mut Effects) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Follower || raft.leader_id != peer {
            return;
        }
        let Some(last_seen) = self.last_seen.get(&peer) else {
            return;
        };
        // The further heartbeat lets the last requests reach voters that only wait for their timeout, as behind a TCP proxy.
        let ends_at = last_seen.plus_ms(self.config.election_ms + self.config.heartbeat_ms);
        if now >= ends_at {
            return;
        }
        raft.leader_id = INVALID_ID;
        let own = Candidate {
            log_term: raft.raft_log.last_term(),
            log_index: raft.raft_log.last_index(),
            id: Reverse(raft.id),
        };
        self.failover = Some(Failover {
            leader: peer,
            term: raft.term,
            favourite: raft.promotable().then_some(own),
            campaign_at: now,
            ends_at,
        });
        out.notices.push(Notice::LeaderDown { leader: peer });
    }

    /// Compares the sender of a pre-vote request with the favourite. Returns false if raft must not get the message.
    pub(crate) fn screen_pre_vote(&mut self, now: Moment, message: &Message) -> bool {
        let Some(failover) = &mut self.failover else {
            return true;
        };
        if message.get_msg_type() != MessageType::MsgRequestPreVote || message.term <= failover.term
        {
            return true;
        }
        let sender = Some(Candidate {
            log_term: message.log_term,
            log_index: message.index,
            id: Reverse(message.from),
        });
        if sender < failover.favourite {
            // The sender has noticed the crash by now, so it will answer.
            failover.campaign_at = now;
            return false;
        }
        failover.favourite = sender;
        let raft = &mut self.node.raft;
        if raft.state == StateRole::PreCandidate {
            // Pre-votes that are on their way must not make this member a second candidate.
            let (term, elapsed) = (raft.term, raft.election_elapsed);
            raft.become_follower(term, INVALID_ID);
            raft.election_elapsed = elapsed;
        }
        true
    }

    /// Ends the failover, or asks for pre-votes if that is due.
    pub(crate) fn advance_failover(&mut self, now: Moment) {
        let has_leader = self.node.raft.leader_id != INVALID_ID;
        self.failover
            .take_if(|failover| has_leader || now >= failover.ends_at);
        if now >= self.next_campaign()
            && let Some(failover) = &mut self.failover
        {
            let pause_ms = (self.config.heartbeat_ms / CAMPAIGNS_PER_HEARTBEAT).max(1);
            failover.campaign_at = now.plus_ms(pause_ms);
            // Raft declines while a membership change is not applied. The next attempt follows anyway.
            let _ = self.node.campaign();
            self.election.fix_timeout(&mut self.node);
        }
    }

    /// The next deadline of [`Member::advance_failover`].
    pub(crate) fn next_failover(&self) -> Moment {
        let failover = self.failover.as_ref();
        failover.map_or(Moment::NEVER, |failover| {
            failover.ends_at.min(self.next_campaign())
        })
    }

    /// The leader that clients, health checks and metrics are told. During a failover it is still the old one, so requests
    /// that require a leader wait for the new one instead of failing.
    pub(crate) fn reported_leader(&self) -> u64 {
        match (self.node.raft.leader_id, &self.failover) {
            (INVALID_ID, Some(failover)) => failover.leader,
            (leader, _) => leader,
        }
    }

    /// Returns when to ask for pre-votes. A vote that may still succeed is never interrupted, however slow the disks are.
    fn next_campaign(&self) -> Moment {
        let Some(failover) = &self.failover else {
            return Moment::NEVER;
        };
        let raft = &self.node.raft;
        let is_favourite = failover
            .favourite
            .is_some_and(|favourite| favourite.id.0 == raft.id);
        let is_free = match raft.state {
            // In a later term, another member is collecting votes.
            StateRole::Follower => raft.term == failover.term,
            StateRole::PreCandidate => true,
            // The vote is split if all that can answer have done so.
            StateRole::Candidate => {
                let (granted, rejected, _) = raft.prs().tally_votes();
                let voters = self.voters.voters.iter();
                granted + rejected >= voters.filter(|voter| **voter != failover.leader).count()
            }
            StateRole::Leader => false,
        };
        // A sole remaining voter wins at once, and raft asserts that a new leader's log is durable.
        let is_durable = raft.raft_log.persisted == raft.raft_log.last_index();
        if is_favourite && is_free && is_durable && raft.promotable() {
            failover.campaign_at
        } else {
            Moment::NEVER
        }
    }
}
