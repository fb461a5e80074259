//! Leadership transfer: on request, before shutdown, or because the leader's disk is slow or full or its state corrupt.
//!
//! A slow disk triggers a transfer only if a majority of the voters has acknowledged entries that the leader has not
//! yet synced; otherwise another leader would be no faster. Proposals wait during a transfer and then go to the new
//! leader. Raft aborts a transfer after one election timeout, and this member stays leader.

use store_machine::command::Command;
use store_machine::error::Refusal;

use crate::effects::{Effects, Notice, TransferReason};
use crate::input::Token;
use crate::limits::SLOW_DISK_TRANSFER_INTERVAL_MS;
use crate::member::Member;
use crate::moment::Moment;
use crate::proposals::Queued;
use crate::response::{Body, Failure, Forbidden};
use crate::space::frees_space;

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct LeaderTransfer {
    /// `None` if the member started the transfer itself.
    token: Option<Token>,
    deadline: Moment,
}

/// State for deciding on automatic leadership transfers.
#[derive(Debug, Default)]
pub(crate) struct AutoTransfer {
    /// A slow sync has been logged since the disk was last idle.
    slow: bool,
    /// Earliest time of the next automatic transfer.
    not_before: Moment,
}

impl Member {
    /// Returns when the current transfer times out.
    pub(crate) fn next_leader_transfer(&self) -> Moment {
        let transfer = self.leader_transfer.as_ref();
        transfer.map_or(Moment::NEVER, |transfer| transfer.deadline)
    }

    /// Starts a leadership transfer to `to`, or by default to the most up-to-date voter.
    pub(crate) fn transfer_leadership(
        &mut self,
        now: Moment,
        token: Token,
        to: Option<u64>,
        out: &mut Effects,
    ) {
        if !self.is_leader() {
            let failure = Failure::Forbidden(Forbidden::NotLeader);
            return self.reply(token, Err(failure), out);
        }
        if to == Some(self.config.id) {
            return self.reply(token, Ok(Body::Transferred(self.config.id)), out);
        }
        if self.leader_transfer.is_some() {
            return self.reply(token, Err(Failure::TooManyRequests), out);
        }
        let voters = &self.voters.voters;
        let target = to.or_else(|| self.best_successor(now));
        let Some(target) = target.filter(|target| voters.contains(target)) else {
            let failure = Failure::Forbidden(Forbidden::BadTransferee);
            return self.reply(token, Err(failure), out);
        };
        self.node.transfer_leader(target);
        let deadline = now.plus_ms(self.config.request_timeout_ms());
        let token = Some(token);
        self.leader_transfer = Some(LeaderTransfer { token, deadline });
    }

    /// Whether a message from member `id` arrived within the last election timeout.
    pub(crate) fn recently_active(&self, now: Moment, id: u64) -> bool {
        let last_seen = self.last_seen.get(&id);
        last_seen.is_some_and(|at| now.ms_since(*at) < self.config.election_ms)
    }

    /// Detects and logs a slow sync.
    pub(crate) fn detect_slow_disk(&mut self, now: Moment, out: &mut Effects) {
        let waited_ms = self.persist.waits_since().map(|at| now.ms_since(at));
        let slow_ms = self.config.slow_sync_ms;
        if slow_ms > 0
            && let Some(ms) = waited_ms
            && ms >= slow_ms
        {
            self.counts.slow_syncs += u64::from(!self.auto_transfer.slow);
            if !std::mem::replace(&mut self.auto_transfer.slow, true) {
                out.notices.push(Notice::DiskSlow { ms });
            }
        } else if waited_ms.is_none() {
            self.auto_transfer.slow = false;
        }
    }

    /// Returns when the oldest pending append will count as slow.
    pub(crate) fn next_slow(&self) -> Moment {
        match self.persist.waits_since() {
            Some(at) if self.config.slow_sync_ms > 0 && !self.auto_transfer.slow => {
                at.plus_ms(self.config.slow_sync_ms)
            }
            _ => Moment::NEVER,
        }
    }

    /// Transfers leadership if this member is unfit to lead and a suitable successor exists.
    pub(crate) fn maybe_transfer_leadership(&mut self, now: Moment, out: &mut Effects) {
        self.detect_slow_disk(now, out);
        if !self.is_leader()
            || self.leader_transfer.is_some()
            || now < self.auto_transfer.not_before
        {
            return;
        }
        let Some(reason) = self.transfer_reason() else {
            return;
        };
        let Some(to) = self.healthy_successor(now, reason != TransferReason::SlowDisk) else {
            return;
        };
        self.node.transfer_leader(to);
        let timeout_ms = 2 * self.config.election_ms;
        self.leader_transfer = Some(LeaderTransfer {
            token: None,
            deadline: now.plus_ms(timeout_ms),
        });
        let pause_ms = match reason {
            TransferReason::SlowDisk => SLOW_DISK_TRANSFER_INTERVAL_MS,
            TransferReason::FullDisk | TransferReason::Corrupt => timeout_ms,
        };
        self.auto_transfer.not_before = now.plus_ms(pause_ms);
        out.notices
            .push(Notice::TransferringLeadership { to, reason });
    }

    /// Whether there is disk space for `command`. Always true during a transfer: the command either goes to the new
    /// leader or fits into the space reserved for admitted proposals.
    pub(crate) fn has_space_for(&mut self, command: &Command) -> bool {
        self.leader_transfer.is_some() || self.space.has_space_for(command)
    }

    /// On a leader with a full disk, fails the queued proposals that free no space. They may have been admitted before
    /// it became leader.
    pub(crate) fn refuse_queued_if_disk_full(&mut self, out: &mut Effects) {
        if self.is_leader() && self.space.disk_full() {
            let refused = |queued: &Queued| !frees_space(&queued.command);
            for queued in self.proposals.take_queued(refused) {
                self.decline(&queued, Failure::Refused(Refusal::NoSpace), out);
            }
        }
    }

    fn transfer_reason(&self) -> Option<TransferReason> {
        if self.checks.is_corrupt() {
            Some(TransferReason::Corrupt)
        } else if self.space.disk_full() {
            Some(TransferReason::FullDisk)
        } else if self.auto_transfer.slow && self.persist.waits_since().is_some() {
            Some(TransferReason::SlowDisk)
        } else {
            None
        }
    }

    /// Starts a leadership transfer because this member is about to be removed. Returns false if there is no successor
    /// or a recent transfer failed.
    pub(crate) fn transfer_before_removal(&mut self, now: Moment) -> bool {
        if self.leader_transfer.is_some() {
            return true;
        }
        if now < self.auto_transfer.not_before {
            return false;
        }
        let Some(to) = self.best_successor(now) else {
            return false;
        };
        self.node.transfer_leader(to);
        let timeout_ms = 2 * self.config.election_ms;
        self.leader_transfer = Some(LeaderTransfer {
            token: None,
            deadline: now.plus_ms(timeout_ms),
        });
        self.auto_transfer.not_before = now.plus_ms(2 * timeout_ms);
        true
    }

    /// Returns the best successor. Unless `ignore_speed` is set, a majority without this member must have synced more of the
    /// log than it has, because an election needs that many responsive disks.
    fn healthy_successor(&self, now: Moment, ignore_speed: bool) -> Option<u64> {
        let durable = self.node.raft.raft_log.persisted;
        let progress = self.node.raft.prs();
        let voters = &self.voters.voters;
        let faster = voters.iter().filter(|&&id| {
            let matched = progress.get(id).map_or(0, |progress| progress.matched);
            id != self.config.id && matched > durable && self.recently_active(now, id)
        });
        if ignore_speed || faster.count() > voters.len() / 2 {
            self.best_successor(now)
        } else {
            None
        }
    }

    /// Returns the active, non-corrupt voter with the highest match index.
    fn best_successor(&self, now: Moment) -> Option<u64> {
        let progress = self.node.raft.prs();
        let others = self.voters.voters.iter().copied().filter(|&id| {
            id != self.config.id && self.recently_active(now, id) && !self.machine.is_corrupt(id)
        });
        others.max_by_key(|id| progress.get(*id).map_or(0, |progress| progress.matched))
    }

    /// Replies to the requester once the transfer has completed or failed.
    pub(crate) fn poll_leader_transfer(&mut self, now: Moment, out: &mut Effects) {
        self.maybe_transfer_leadership(now, out);
        let Some(transfer) = &self.leader_transfer else {
            return;
        };
        let leader = self.node.raft.leader_id;
        let given_up = self.is_leader() && self.node.raft.lead_transferee.is_none();
        let outcome = if !self.is_leader() && leader != raft::INVALID_ID {
            Ok(Body::Transferred(leader))
        } else if given_up || now >= transfer.deadline {
            Err(Failure::TimedOut)
        } else {
            return;
        };
        let token = transfer.token;
        self.leader_transfer = None;
        if let Some(token) = token {
            self.reply(token, outcome, out);
        }
    }
}
