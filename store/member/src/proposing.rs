//! Admits commands of clients and of the leader itself, and passes them to raft.
//! `proposals.rs` tracks them until they are applied.

use raft::eraftpb::{Entry as RaftEntry, Message, MessageType};
use store_machine::command::Command;
use store_machine::error::Refusal;

use crate::effects::Effects;
use crate::input::Token;
use crate::member::Member;
use crate::moment::Moment;
use crate::proposals::command_bytes;
use crate::response::Failure;

impl Member {
    pub(crate) fn propose(
        &mut self,
        now: Moment,
        token: Token,
        command: Command,
        out: &mut Effects,
    ) {
        if let Some(failure) = self.refuses()
            && !Self::is_repair_command(&command)
        {
            return self.reply(token, Err(failure), out);
        }
        if !self.has_space_for(&command) {
            self.reply(token, Err(Failure::Refused(Refusal::NoSpace)), out);
            return;
        }
        if !self.proposals.has_capacity() {
            self.reply(token, Err(Failure::TooManyRequests), out);
            return;
        }
        let deadline = now.plus_ms(self.config.request_timeout_ms());
        self.proposals.queue(Some(token), deadline, command);
    }

    /// Whether a proposal would enter the log now.
    pub(crate) fn may_propose(&self) -> bool {
        self.is_leader() && self.node.raft.lead_transferee.is_none()
    }

    /// Whether the leader may propose its own commands. Its view of the leases is reliable only after all entries of
    /// earlier terms are applied.
    pub(crate) fn may_propose_own(&self) -> bool {
        self.may_propose() && self.expiry.is_active() && self.space.has_space()
    }

    /// Queues the leader's own commands: lease expiries, lease checkpoints and quota changes or alarms.
    pub(crate) fn propose_due(&mut self, now: Moment) {
        if !self.may_propose_own() {
            return;
        }
        let term = self.node.raft.term;
        let proposals = &mut self.proposals;
        let mut bytes = 0;
        let mut queue = |command| {
            bytes += command_bytes(&command);
            proposals.queue(None, Moment::NEVER, command);
        };
        self.expiry
            .due(now, |id| queue(Command::LeaseRevoke { id, term }));
        self.expiry.take_checkpoints(|remaining| {
            queue(Command::LeaseCheckpoint { remaining, term });
        });
        let (id, quota_bytes) = (self.config.id, self.config.limits.quota_bytes);
        if let Some(command) = self.space.next_command(now, id, &self.machine, quota_bytes) {
            queue(command);
        }
        self.space.charge_reserve(bytes);
    }

    /// Passes queued proposals to raft. Returns false if raft cannot accept them now.
    pub(crate) fn propose_queued(&mut self) -> bool {
        if !self.may_propose() {
            return false;
        }
        self.proposals.sort_changes();
        if !self.proposals.has_queued() {
            return true;
        }
        let node = &mut self.node;
        let first_index = node.raft.raft_log.last_index() + 1;
        let term = node.raft.term;
        let propose = |entries: Vec<RaftEntry>| {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgPropose);
            message.from = node.raft.id;
            message.set_entries(entries.into());
            node.raft.step(message).is_ok()
        };
        self.proposals.propose(first_index, term, propose)
    }
}
