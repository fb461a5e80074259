//! Converts the shell's time into raft ticks.
//! Replaces raft's thread-local election jitter with the member's seeded generator, to keep runs deterministic.

use raft::{RawNode, StateRole, Storage};

use crate::limits::{TICKS_PER_HEARTBEAT, TICKS_PER_TURN_MAX};
use crate::moment::Moment;
use crate::random::Random;

/// Raft's clock.
pub(crate) struct Election {
    /// Length of a tick; at least 1.
    tick_ms: u64,
    /// The time up to which ticks have been delivered. Moves only in `advance`.
    ticked: Moment,
    /// Bounds of the election timeout, in ticks.
    timeout_ticks: (u64, u64),
    random: Random,
    /// The term and role for which `timeout` was drawn. It is redrawn when either changes.
    randomized_for: (u64, StateRole),
    /// The current randomized election timeout, in ticks.
    timeout: usize,
}

impl Election {
    pub(crate) fn new(heartbeat_ms: u64, election_ms: u64, now: Moment, random: Random) -> Self {
        let tick_ms = (heartbeat_ms / TICKS_PER_HEARTBEAT).max(1);
        let min = (election_ms / tick_ms).max(1);
        let mut election = Self {
            tick_ms,
            ticked: now,
            timeout_ticks: (min, 2 * min),
            random,
            randomized_for: (0, StateRole::Follower),
            timeout: 0,
        };
        election.randomize_timeout();
        election
    }

    /// Returns the heartbeat interval and the minimum election timeout, in ticks.
    pub(crate) fn ticks(&self, heartbeat_ms: u64) -> (usize, usize) {
        let ticks = |ticks: u64| usize::try_from(ticks).unwrap_or(usize::MAX);
        (
            ticks((heartbeat_ms / self.tick_ms).max(1)),
            ticks(self.timeout_ticks.0),
        )
    }

    fn randomize_timeout(&mut self) {
        let (from, to) = self.timeout_ticks;
        self.timeout = usize::try_from(self.random.between(from, to)).unwrap_or(usize::MAX);
    }

    /// Delivers the elapsed ticks to raft. After a pause, ticks beyond [`TICKS_PER_TURN_MAX`] are dropped.
    pub(crate) fn advance<S: Storage>(&mut self, now: Moment, node: &mut RawNode<S>) {
        let due = now.ms_since(self.ticked) / self.tick_ms;
        if due == 0 {
            return;
        }
        if due > TICKS_PER_TURN_MAX {
            self.ticked = now;
        } else {
            self.ticked = self.ticked.plus_ms(due * self.tick_ms);
        }
        if is_sole_leader(node) {
            // A single member needs neither heartbeats nor elections.
            return;
        }
        for _ in 0..due.min(TICKS_PER_TURN_MAX) {
            node.tick();
            if node.raft.election_elapsed == 0 {
                // A campaign has started; draw a new timeout for the next one.
                self.randomize_timeout();
            }
            self.fix_timeout(node);
        }
    }

    /// Overrides the election timeout that raft may have drawn itself. Call after anything that can change raft's role
    /// or term.
    pub(crate) fn fix_timeout<S: Storage>(&mut self, node: &mut RawNode<S>) {
        let state = (node.raft.term, node.raft.state);
        if state != self.randomized_for {
            self.randomized_for = state;
            self.randomize_timeout();
        }
        node.raft.set_randomized_election_timeout(self.timeout);
    }

    /// Returns when raft next needs a tick.
    pub(crate) fn next_deadline<S: Storage>(&self, node: &RawNode<S>) -> Moment {
        if is_sole_leader(node) {
            return Moment::NEVER;
        }
        let raft = &node.raft;
        let ticks = if raft.state == StateRole::Leader {
            let heartbeat = raft
                .heartbeat_timeout()
                .saturating_sub(raft.heartbeat_elapsed());
            let check = raft
                .election_timeout()
                .saturating_sub(raft.election_elapsed);
            heartbeat.min(check)
        } else {
            self.timeout.saturating_sub(raft.election_elapsed)
        };
        self.ticked
            .plus_ms((ticks as u64).clamp(1, TICKS_PER_TURN_MAX) * self.tick_ms)
    }
}

/// Whether this member leads a cluster with no other voter or learner.
pub(crate) fn is_sole_leader<S: Storage>(node: &RawNode<S>) -> bool {
    node.raft.state == StateRole::Leader
        && node.raft.prs().is_singleton()
        && node.raft.prs().iter().count() == 1
}
