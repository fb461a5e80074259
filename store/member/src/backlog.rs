//! A command that takes more than one turn to apply, and the committed entries that wait behind it.
//!
//! Raft runs meanwhile, so heartbeats go on and the log grows. Reads of keys show the state before the command. Whatever
//! needs the whole state waits for the end: snapshots, checks and linearizable reads. The turn in which the command ends
//! applies nothing more, so that a series of such commands cannot starve them. A renewal waits only if one of the
//! unapplied commands could change its result: clients give up on a lease whose renewals get no answer.

use std::collections::{BTreeSet, VecDeque};

use raft::eraftpb::{Entry as RaftEntry, EntryType};
use store_machine::command::Command;
use store_machine::revision::LeaseId;
use store_machine::steps::LongWrite;

use crate::apply::FollowUp;
use crate::effects::Effects;
use crate::input::Token;
use crate::member::Member;
use crate::moment::Moment;
use crate::proposals;

/// Budget spent on an entry that has waited: a put takes about a microsecond.
const ENTRY_COST: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    running: Option<Box<Running>>,
    /// They share their buffers with the log in memory, which keeps them until they are applied.
    pub(crate) entries: VecDeque<RaftEntry>,
    /// Budget spent in this turn.
    spent: usize,
    /// The index of the last entry that raft has handed over.
    pub(crate) handed: u64,
    /// The leases that `entries` may revoke, and whether they may change a permission. Reset when they are all applied.
    revoked: BTreeSet<LeaseId>,
    changes_access: bool,
}

#[derive(Debug)]
struct Running {
    write: LongWrite,
    token: Option<Token>,
    follow_up: FollowUp,
}

impl Backlog {
    /// Queues an entry behind the running command.
    pub(crate) fn push(&mut self, entry: RaftEntry) {
        if self.entries.is_empty() {
            self.revoked.clear();
            self.changes_access = false;
        }
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            let decoded = proposals::decode(entry.data.clone());
            match decoded.as_ref().map(|(_, command)| command.without_actor()) {
                Ok(Command::LeaseRevoke { id, .. }) => drop(self.revoked.insert(*id)),
                Ok(Command::Auth(_)) | Err(_) => self.changes_access = true,
                Ok(_) => {}
            }
        }
        self.entries.push_back(entry);
    }

    /// Whether a command that is not fully applied could change the result of a renewal.
    pub(crate) fn affects(&self, lease: LeaseId) -> bool {
        let running = self.running.as_ref().map(|running| &running.follow_up);
        matches!(running, Some(FollowUp::Revoked { id, .. }) if *id == lease)
            || (!self.entries.is_empty() && (self.changes_access || self.revoked.contains(&lease)))
    }

    /// Whether a command is partly applied.
    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether every entry that raft has handed over is applied.
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_none() && self.entries.is_empty()
    }
}

impl Member {
    /// Whether a command is partly applied. The sizes and leases of [`Member::machine`] then belong to no log index.
    #[must_use]
    pub const fn is_applying(&self) -> bool {
        self.backlog.is_running()
    }

    /// Runs the first step of a command.
    pub(crate) fn begin_long_write(
        &mut self,
        now: Moment,
        write: LongWrite,
        token: Option<Token>,
        follow_up: FollowUp,
        out: &mut Effects,
    ) {
        let running = Running {
            write,
            token,
            follow_up,
        };
        self.step_write(now, Box::new(running), out);
    }

    /// Spends the rest of the turn's budget on the running command, or else on the entries that have waited.
    pub(crate) fn advance_backlog(&mut self, now: Moment, out: &mut Effects) {
        if !self.backlog.is_empty() {
            if let Some(running) = self.backlog.running.take() {
                self.step_write(now, running, out);
                self.capture(out);
            } else {
                while self.backlog.spent < self.config.step_keys
                    && !self.backlog.is_running()
                    && out.fatal.is_none()
                    && let Some(entry) = self.backlog.entries.pop_front()
                {
                    self.apply_entry(now, entry, out);
                    self.capture(out);
                    self.backlog.spent += ENTRY_COST;
                }
            }
            self.node.advance_apply_to(self.machine.applied().0);
            self.more = true;
        }
        self.backlog.spent = 0;
    }

    fn step_write(&mut self, now: Moment, mut running: Box<Running>, out: &mut Effects) {
        let mut budget = self.config.step_keys.saturating_sub(self.backlog.spent);
        let (events, outcome) = running.write.step(&mut self.machine, &mut budget);
        self.backlog.spent = self.config.step_keys - budget;
        self.counts.work.record_events(&events);
        let Some(reply) = outcome else {
            self.hub.stage(events);
            self.backlog.running = Some(running);
            return;
        };
        if self.hub.is_staging() {
            self.hub.stage(events);
            self.publish_staged();
        } else {
            self.publish(events);
        }
        self.complete(now, running.token, running.follow_up, reply, out);
    }
}
