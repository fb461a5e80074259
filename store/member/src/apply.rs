//! Applies committed, durable entries to the state machine.
//! Publishes the resulting events to watchers and replies to the waiting clients.

use raft::eraftpb::{Entry as RaftEntry, EntryType};
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_machine::reply::{Event, Reply};
use store_machine::revision::{Index, LeaseId};
use store_machine::steps::LongWrite;

use crate::effects::{Effects, Fatal};
use crate::input::Token;
use crate::member::Member;
use crate::moment::Moment;
use crate::proposals::{self, LocalProposal};
use crate::response::{Body, Failure};

/// The parts of a command that are still needed after the state machine has consumed it.
#[derive(Debug)]
pub(crate) enum FollowUp {
    None,
    Revoked {
        id: LeaseId,
        /// True if the lease expired, false if a client revoked it.
        expired: bool,
    },
    Checkpointed(Vec<(LeaseId, i64)>),
    Compacted,
}

impl Member {
    pub(crate) fn apply(&mut self, now: Moment, committed: Vec<RaftEntry>, out: &mut Effects) {
        let Some(last) = committed.last() else {
            return;
        };
        self.backlog.handed = last.index;
        let mut entries = committed.into_iter();
        while self.backlog.is_empty()
            && let Some(entry) = entries.next()
        {
            if out.fatal.is_some() {
                return;
            }
            self.apply_entry(now, entry, out);
            if self.capture_pending() {
                self.capture(out);
            }
        }
        for entry in entries {
            self.backlog.push(entry);
        }
        self.node.advance_apply_to(self.machine.applied().0);
    }

    /// Applies an entry, or begins to; see `backlog.rs`.
    pub(crate) fn apply_entry(&mut self, now: Moment, entry: RaftEntry, out: &mut Effects) {
        let index = Index(entry.index);
        if entry.term > self.applied_term {
            self.applied_term = entry.term;
            self.proposals.requeue(entry.term);
            self.refuse_queued_if_disk_full(out);
            self.more |= self.proposals.has_queued();
        }
        if entry.get_entry_type() != EntryType::EntryNormal {
            self.apply_change(&entry, out);
            return;
        }
        if entry.data.is_empty() {
            self.machine.skip_entry(index);
            return;
        }
        let term = entry.term;
        let (token, command) = match self.proposals.take_applied(entry.index, term) {
            Some(LocalProposal { token, command }) => (token, command),
            None => match proposals::decode(entry.data) {
                Ok((origin, command)) => (self.complete_forwarded(origin), command),
                Err(error) => {
                    out.fatal = Some(Fatal::Undecodable {
                        index: entry.index,
                        term,
                        offset: error.offset,
                        expected: error.expected,
                    });
                    return;
                }
            },
        };
        if clock_term(&command).is_some_and(|decided| decided != term) {
            // The command was decided in one term and logged in another. A current leader never does that, and a
            // deposed leader's lease decisions must be ignored (etcd issue 15247).
            self.machine.skip_entry(index);
            if let Some(token) = token {
                let refusal = Failure::Refused(Refusal::StaleTerm);
                self.reply(token, Err(refusal), out);
            }
            return;
        }
        let follow_up = follow_up(&command);
        if LongWrite::is_needed(&command) {
            let write = LongWrite::begin(&mut self.machine, index, command);
            return self.begin_long_write(now, write, token, follow_up, out);
        }
        let applied = self.machine.apply(index, command);
        self.counts.work.record_events(&applied.events);
        self.publish(applied.events);
        self.complete(now, token, follow_up, applied.reply, out);
    }

    /// Publishes all events of the command that was just applied.
    #[inline]
    pub(crate) fn publish(&mut self, events: Vec<Event>) {
        if !events.is_empty() {
            self.hub.publish(self.machine.revision(), events);
            self.watch_dirty = true;
        }
    }

    /// Acts on the result of the command that was just applied, and replies to its client.
    #[inline]
    pub(crate) fn complete(
        &mut self,
        now: Moment,
        token: Option<Token>,
        follow_up: FollowUp,
        reply: Result<Reply, Refusal>,
        out: &mut Effects,
    ) {
        if let Ok(reply) = &reply {
            self.counts.work.record_reply(reply);
        }
        self.after_apply(now, follow_up, &reply, out);
        if let Some(token) = token {
            let outcome = reply.map(Body::Applied).map_err(Failure::Refused);
            self.reply(token, outcome, out);
        }
    }

    /// Updates local state after the alarms may have changed.
    pub(crate) fn update_alarms(&mut self, out: &mut Effects) {
        self.space.update_alarms(&self.machine);
        self.update_corrupt(out);
    }

    /// Updates this member's unreplicated state with the result of a command.
    fn after_apply(
        &mut self,
        now: Moment,
        follow_up: FollowUp,
        reply: &Result<Reply, Refusal>,
        out: &mut Effects,
    ) {
        match reply {
            Ok(Reply::LeaseGrant { id, ttl_seconds }) => {
                self.expiry.on_granted(now, *id, *ttl_seconds);
            }
            Ok(Reply::MemberPublish | Reply::Members(_)) => out.members_changed = true,
            Ok(Reply::Alarm(_)) => self.update_alarms(out),
            Err(Refusal::NoSpace) => self.space.record_refusal(&self.machine),
            _ => {}
        }
        match follow_up {
            FollowUp::None => {}
            FollowUp::Compacted => {
                self.scrubbing |= reply.is_ok();
                // Watchers behind the compacted revision must be notified.
                self.watch_dirty = true;
            }
            FollowUp::Revoked { id, expired } => {
                self.counts.leases_expired += u64::from(expired && reply.is_ok());
                // The lease survives if the revoke was refused for a stale term or a CORRUPT alarm. After "lease not
                // found" it is gone.
                if self.machine.lease(id).is_some() {
                    self.expiry.on_revoke_refused(now, id);
                } else {
                    for requester in self.expiry.on_revoked(id) {
                        self.respond(requester, Ok(Body::KeepAlive(0)), out);
                    }
                }
            }
            FollowUp::Checkpointed(remaining) => {
                for (id, seconds) in remaining {
                    let (requesters, ttl) = self.expiry.on_checkpointed(now, id, seconds);
                    for requester in requesters {
                        self.respond(requester, Ok(Body::KeepAlive(ttl)), out);
                    }
                }
            }
        }
    }
}

/// For a command triggered by a leader's clock (lease expiry or checkpoint), returns that leader's term.
pub(crate) fn clock_term(command: &Command) -> Option<u64> {
    match command.without_actor() {
        Command::LeaseRevoke { term, .. } | Command::LeaseCheckpoint { term, .. } if *term != 0 => {
            Some(*term)
        }
        _ => None,
    }
}

fn follow_up(command: &Command) -> FollowUp {
    match command.without_actor() {
        Command::LeaseRevoke { id, term } => FollowUp::Revoked {
            id: *id,
            expired: *term != 0,
        },
        Command::LeaseCheckpoint { remaining, .. } => FollowUp::Checkpointed(remaining.clone()),
        Command::Compact { .. } => FollowUp::Compacted,
        _ => FollowUp::None,
    }
}
