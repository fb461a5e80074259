//! Leadership transfer: on request, before shutdown, or because the leader's disk is slow or full or its state corrupt.
//!
//! A slow disk triggers a transfer only if a majority of the voters has acknowledged entries that the leader has not
//! yet synced; otherwise another leader would be no faster. Proposals wait during a transfer and then go to the new
//! leader. Raft aborts a transfer after one election timeout, and this member stays leader.

use store_machine::command::Command;
use store_machine::error::Refusal;

use crate::answer::{Body, Failure, Forbidden};
use crate::effects::{Effects, Notice, Unfit};
use crate::input::Token;
use crate::limits::SLOW_DISK_TRANSFER_INTERVAL_MS;
use crate::member::Member;
use crate::moment::Moment;
use crate::proposals::Queued;
use crate::space::frees_space;

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct Handover {
    /// `None` if the member started the transfer itself.
    token: Option<Token>,
    deadline: Moment,
}

/// State for deciding on automatic leadership transfers.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    /// A slow sync has been logged since the disk was last idle.
    slow: bool,
    /// Earliest time of the next automatic transfer.
    not_before: Moment,
}

impl Member {
    /// Returns when the current transfer times out.
    pub(crate) fn next_handover(&self) -> Moment {
        let handover = self.handover.as_ref();
        handover.map_or(Moment::NEVER, |handover| handover.deadline)
    }

    /// Starts a leadership transfer to `to`, or by default to the most up-to-date voter.
    pub(crate) fn hand_over(
        &mut self,
        now: Moment,
        token: Token,
        to: Option<u64>,
        out: &mut Effects,
    ) {
        if !self.leads() {
            let failure = Failure::Forbidden(Forbidden::NotLeader);
            return self.reply(token, Err(failure), out);
        }
        if to == Some(self.config.id) {
            return self.reply(token, Ok(Body::Transferred(self.config.id)), out);
        }
        if self.handover.is_some() {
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
        self.handover = Some(Handover { token, deadline });
    }

    /// Whether a message from member `id` arrived within the last election timeout.
    pub(crate) fn recently_active(&self, now: Moment, id: u64) -> bool {
        let heard = self.heard.get(&id);
        heard.is_some_and(|at| now.ms_since(*at) < self.config.election_ms)
    }

    /// Detects and logs a slow sync.
    pub(crate) fn watch_disk(&mut self, now: Moment, out: &mut Effects) {
        let waited_ms = self.persist.waits_since().map(|at| now.ms_since(at));
        let slow_ms = self.config.slow_sync_ms;
        if slow_ms > 0
            && let Some(ms) = waited_ms
            && ms >= slow_ms
        {
            self.counts.slow_syncs += u64::from(!self.fitness.slow);
            if !std::mem::replace(&mut self.fitness.slow, true) {
                out.notices.push(Notice::DiskSlow { ms });
            }
        } else if waited_ms.is_none() {
            self.fitness.slow = false;
        }
    }

    /// Returns when the oldest pending append will count as slow.
    pub(crate) fn next_slow(&self) -> Moment {
        match self.persist.waits_since() {
            Some(at) if self.config.slow_sync_ms > 0 && !self.fitness.slow => {
                at.plus_ms(self.config.slow_sync_ms)
            }
            _ => Moment::NEVER,
        }
    }

    /// Transfers leadership if this member is unfit to lead and a suitable successor exists.
    pub(crate) fn transfer_if_unfit(&mut self, now: Moment, out: &mut Effects) {
        self.watch_disk(now, out);
        if !self.leads() || self.handover.is_some() || now < self.fitness.not_before {
            return;
        }
        let Some(unfit) = self.unfit() else {
            return;
        };
        let Some(to) = self.fitter_successor(now, unfit != Unfit::SlowDisk) else {
            return;
        };
        self.node.transfer_leader(to);
        let timeout_ms = 2 * self.config.election_ms;
        self.handover = Some(Handover {
            token: None,
            deadline: now.plus_ms(timeout_ms),
        });
        let pause_ms = match unfit {
            Unfit::SlowDisk => SLOW_DISK_TRANSFER_INTERVAL_MS,
            Unfit::FullDisk | Unfit::Corrupt => timeout_ms,
        };
        self.fitness.not_before = now.plus_ms(pause_ms);
        out.notices.push(Notice::Yields { to, unfit });
    }

    /// Whether there is disk space for `command`. Always true during a transfer: the command either goes to the new
    /// leader or fits into the space reserved for admitted proposals.
    pub(crate) fn takes(&mut self, command: &Command) -> bool {
        self.handover.is_some() || self.space.takes(command)
    }

    /// On a leader with a full disk, fails the queued proposals that free no space. They may have been admitted before
    /// it became leader.
    pub(crate) fn refuse_queued_if_disk_full(&mut self, out: &mut Effects) {
        if self.leads() && self.space.disk_full() {
            let refused = |queued: &Queued| !frees_space(&queued.command);
            for queued in self.proposals.take_queued(refused) {
                self.decline(&queued, Failure::Refused(Refusal::NoSpace), out);
            }
        }
    }

    fn unfit(&self) -> Option<Unfit> {
        if self.checks.is_corrupt() {
            Some(Unfit::Corrupt)
        } else if self.space.disk_full() {
            Some(Unfit::FullDisk)
        } else if self.fitness.slow && self.persist.waits_since().is_some() {
            Some(Unfit::SlowDisk)
        } else {
            None
        }
    }

    /// Starts a leadership transfer because this member is about to be removed. Returns false if there is no successor
    /// or a recent transfer failed.
    pub(crate) fn transfer_before_removal(&mut self, now: Moment) -> bool {
        if self.handover.is_some() {
            return true;
        }
        if now < self.fitness.not_before {
            return false;
        }
        let Some(to) = self.best_successor(now) else {
            return false;
        };
        self.node.transfer_leader(to);
        let timeout_ms = 2 * self.config.election_ms;
        self.handover = Some(Handover {
            token: None,
            deadline: now.plus_ms(timeout_ms),
        });
        self.fitness.not_before = now.plus_ms(2 * timeout_ms);
        true
    }

    /// Returns the best successor. Unless `any_speed` is set, a majority without this member must have synced more of the
    /// log than it has, because an election needs that many responsive disks.
    fn fitter_successor(&self, now: Moment, any_speed: bool) -> Option<u64> {
        let durable = self.node.raft.raft_log.persisted;
        let progress = self.node.raft.prs();
        let voters = &self.voters.voters;
        let faster = voters.iter().filter(|&&id| {
            let matched = progress.get(id).map_or(0, |progress| progress.matched);
            id != self.config.id && matched > durable && self.recently_active(now, id)
        });
        if any_speed || faster.count() > voters.len() / 2 {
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
    pub(crate) fn watch_handover(&mut self, now: Moment, out: &mut Effects) {
        self.transfer_if_unfit(now, out);
        let Some(handover) = &self.handover else {
            return;
        };
        let leader = self.node.raft.leader_id;
        let given_up = self.leads() && self.node.raft.lead_transferee.is_none();
        let outcome = if !self.leads() && leader != raft::INVALID_ID {
            Ok(Body::Transferred(leader))
        } else if given_up || now >= handover.deadline {
            Err(Failure::TimedOut)
        } else {
            return;
        };
        let token = handover.token;
        self.handover = None;
        if let Some(token) = token {
            self.reply(token, outcome, out);
        }
    }
}
