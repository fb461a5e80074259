//! Sends snapshots to lagging or new members, outside raft's messages.
//!
//! Parts are identified by offset and acknowledged with the next expected offset; a few are in flight, and lost ones
//! are resent. The receiver builds a state machine and persists it as a local snapshot. That needs no leader, because
//! the data is committed. Only then does it pass raft a metadata-only snapshot, which raft acknowledges like an append,
//! and replication resumes from that index.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType, Snapshot as RaftSnapshot};
use store_machine::snapshot::{Restore, SnapshotCursor};
use store_machine::{Limits, Machine};

use crate::effects::{Effects, Envelope, Snapshot};
use crate::limits::{SNAPSHOT_HOLD_BYTES_MAX, SNAPSHOT_PARTS_IN_FLIGHT, SNAPSHOTS_OUT_MAX};
use crate::log;
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::{PeerMessage, SnapshotAck, SnapshotPart};
use crate::record::Mark;
use crate::removal::RemovedMembers;
use crate::response::Failure;

/// A snapshot that is being sent.
#[derive(Debug)]
struct Outgoing {
    /// Random id of the transfer.
    transfer: u64,
    mark: Mark,
    content: SnapshotCursor,
    bytes: u64,
    /// Sent and not acknowledged, by offset, without gaps.
    window: VecDeque<(u64, Bytes)>,
    /// All bytes before this offset have been acknowledged.
    acknowledged: u64,
    /// When to resend the window.
    resend_at: Moment,
}

/// A snapshot that is being received.
struct Incoming {
    from: u64,
    transfer: u64,
    mark: Mark,
    bytes: u64,
    /// The next expected offset.
    next: u64,
    stage: Stage,
}

enum Stage {
    /// Parts are missing.
    Arriving(Box<Restore>),
    /// Waiting until the shell is free to write it.
    Complete(Box<Machine>),
    /// The shell is writing it.
    Writing(Box<Machine>),
    /// On disk, not yet passed to raft.
    Durable(Box<Machine>),
    /// Passed to raft; the next `Ready` installs it.
    PassedToRaft(Box<Machine>),
}

/// The snapshot transfers in progress.
#[derive(Default)]
pub(crate) struct Transfers {
    /// Keyed by the receiver's id.
    outgoing: BTreeMap<u64, Outgoing>,
    incoming: Option<Incoming>,
}

impl Transfers {
    /// Returns the lowest index of an outgoing snapshot. Its receiver will need the entries after it.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.outgoing.values().map(|out| out.mark.index).min()
    }

    /// Returns the time of the next retransmission.
    pub(crate) fn next_deadline(&self) -> Moment {
        let resend_at = self.outgoing.values().map(|out| out.resend_at).min();
        resend_at.unwrap_or(Moment::NEVER)
    }

    /// Whether the log on disk is about to be replaced: nothing may be added to it meanwhile.
    pub(crate) const fn is_replacing(&self) -> bool {
        matches!(
            &self.incoming,
            Some(Incoming {
                stage: Stage::Writing(_) | Stage::Durable(_) | Stage::PassedToRaft(_),
                ..
            })
        )
    }

    /// Discards the incoming snapshot if its write has failed.
    pub(crate) fn write_failed(&mut self) {
        self.incoming
            .take_if(|incoming| matches!(incoming.stage, Stage::Writing(_)));
    }

    /// The shell has written the snapshot at `index`.
    pub(crate) fn on_written(&mut self, index: u64) {
        if let Some(mut incoming) = self.incoming.take() {
            incoming.stage = match incoming.stage {
                Stage::Writing(machine) if incoming.mark.index == index => Stage::Durable(machine),
                stage => stage,
            };
            self.incoming = Some(incoming);
        }
    }

    /// Removes the snapshot at `index` that raft has accepted; returns its state machine, metadata and size.
    fn take_accepted(&mut self, index: u64) -> Option<(Machine, Mark, u64)> {
        let incoming = self.incoming.take_if(|incoming| {
            matches!(incoming.stage, Stage::PassedToRaft(_)) && incoming.mark.index == index
        })?;
        match incoming.stage {
            Stage::PassedToRaft(machine) => Some((*machine, incoming.mark, incoming.bytes)),
            _ => None,
        }
    }
}

impl Outgoing {
    fn part(&self, offset: u64, content: Bytes) -> SnapshotPart {
        SnapshotPart {
            transfer: self.transfer,
            mark: self.mark.clone(),
            bytes: self.bytes,
            offset,
            content,
        }
    }

    /// Returns the next part, unless the window is full or everything has been sent.
    fn next_part(&mut self, bytes_max: usize) -> Option<SnapshotPart> {
        if self.window.len() >= SNAPSHOT_PARTS_IN_FLIGHT {
            return None;
        }
        let offset = self.bytes - self.content.bytes_left();
        let content = Bytes::from(self.content.chunk(bytes_max)?);
        self.window.push_back((offset, content.clone()));
        Some(self.part(offset, content))
    }

    /// Returns the parts to resend after a timeout. If the window is empty, an empty part probes whether the receiver
    /// still has the data it acknowledged.
    fn parts_to_resend(&self) -> Vec<SnapshotPart> {
        if self.window.is_empty() {
            return vec![self.part(self.acknowledged, Bytes::new())];
        }
        let window = self.window.iter();
        window
            .map(|(offset, content)| self.part(*offset, content.clone()))
            .collect()
    }
}

impl Member {
    /// Starts, advances and finishes outgoing transfers. Sends one new part per receiver and turn, to keep turns short.
    pub(crate) fn send_snapshots(&mut self, now: Moment, out: &mut Effects) {
        // Requests wait for the end of a partly applied command.
        let requested =
            (!self.is_applying()).then(|| self.node.mut_store().take_snapshot_requests());
        if !self.is_leader() {
            self.transfers.outgoing.clear();
            return;
        }
        for to in requested.into_iter().flatten() {
            self.begin_transfer(now, to);
        }
        let raft = &self.node.raft;
        self.transfers.outgoing.retain(|to, outgoing| {
            let progress = raft.prs().get(*to);
            progress.is_some_and(|progress| progress.matched < outgoing.mark.index)
        });
        if self.node.store().bytes() > SNAPSHOT_HOLD_BYTES_MAX {
            self.transfers.outgoing.clear();
        }
        for (&to, outgoing) in &mut self.transfers.outgoing {
            let mut parts = Vec::new();
            if now >= outgoing.resend_at {
                parts = outgoing.parts_to_resend();
                outgoing.resend_at = now.plus_ms(self.config.election_ms);
            }
            parts.extend(outgoing.next_part(self.config.snapshot_part_bytes));
            self.more |= outgoing.window.len() < SNAPSHOT_PARTS_IN_FLIGHT
                && outgoing.content.bytes_left() > 0;
            out.sends.extend(parts.into_iter().map(|part| Envelope {
                to,
                message: PeerMessage::SnapshotPart(Box::new(part)),
            }));
        }
    }

    /// Starts a transfer to a member that needs entries which were compacted away.
    fn begin_transfer(&mut self, now: Moment, to: u64) {
        let outgoing = &self.transfers.outgoing;
        if outgoing.contains_key(&to) || outgoing.len() >= SNAPSHOTS_OUT_MAX {
            return;
        }
        let index = self.machine.applied().0;
        let Ok(term) = raft::Storage::term(self.node.store(), index) else {
            return;
        };
        let content = self.machine.snapshot_begin();
        let outgoing = Outgoing {
            transfer: self.random.next(),
            mark: Mark {
                index,
                term,
                voters: self.voters.clone(),
            },
            bytes: content.bytes_left(),
            content,
            window: VecDeque::new(),
            acknowledged: 0,
            resend_at: now.plus_ms(self.config.election_ms),
        };
        self.transfers.outgoing.insert(to, outgoing);
    }

    /// Handles a receiver's acknowledgement.
    pub(crate) fn handle_snapshot_ack(&mut self, now: Moment, from: u64, ack: SnapshotAck) {
        let resend_at = now.plus_ms(self.config.election_ms);
        let Some(outgoing) = self.transfers.outgoing.get_mut(&from) else {
            return;
        };
        if outgoing.transfer != ack.transfer {
            return;
        }
        if ack.next == 0 && outgoing.acknowledged > 0 {
            // The receiver lost its data. Raft will request a new snapshot.
            self.transfers.outgoing.remove(&from);
            return;
        }
        if ack.next > outgoing.acknowledged && ack.next <= outgoing.bytes {
            outgoing.acknowledged = ack.next;
            outgoing.resend_at = resend_at;
            while let Some((offset, content)) = outgoing.window.front() {
                if offset + content.len() as u64 > ack.next {
                    break;
                }
                outgoing.window.pop_front();
            }
        }
    }

    /// Handles a received part and acknowledges it.
    pub(crate) fn snapshot_part(&mut self, from: u64, part: &SnapshotPart, out: &mut Effects) {
        let next = if part.mark.index <= self.machine.applied().0 {
            // The snapshot is already applied, but the leader does not know: the acknowledgement was lost, or this
            // member restarted before sending it.
            if self.raft_accepts_snapshot() && self.node.raft.leader_id == from {
                self.pass_to_raft(&part.mark);
            }
            part.bytes
        } else {
            self.receive_part(from, part)
        };
        out.sends.push(Envelope {
            to: from,
            message: PeerMessage::SnapshotAck(SnapshotAck {
                transfer: part.transfer,
                next,
            }),
        });
    }

    /// Adds a part to the incoming snapshot and returns the next expected offset.
    fn receive_part(&mut self, from: u64, part: &SnapshotPart) -> u64 {
        let is_same = |incoming: &Incoming| {
            incoming.from == from
                && incoming.transfer == part.transfer
                && incoming.mark == part.mark
                && incoming.bytes == part.bytes
        };
        match &self.transfers.incoming {
            Some(incoming) if is_same(incoming) => {}
            // Finish installing a complete snapshot first; only later entries will be missing then.
            Some(incoming) if !matches!(incoming.stage, Stage::Arriving(_)) => return 0,
            _ if part.offset > 0 => return 0,
            _ => {
                self.transfers.incoming = Some(Incoming {
                    from,
                    transfer: part.transfer,
                    mark: part.mark.clone(),
                    bytes: part.bytes,
                    next: 0,
                    stage: Stage::Arriving(Box::new(Restore::new(Limits::NONE))),
                });
            }
        }
        let Some(incoming) = &mut self.transfers.incoming else {
            return 0;
        };
        let Stage::Arriving(restore) = &mut incoming.stage else {
            return incoming.next;
        };
        if part.offset != incoming.next {
            return incoming.next;
        }
        let result = restore.feed(&part.content);
        incoming.next += part.content.len() as u64;
        if result.is_err() || incoming.next > incoming.bytes {
            self.transfers.incoming = None;
            return 0;
        }
        if incoming.next < incoming.bytes {
            return incoming.next;
        }
        let (next, index) = (incoming.next, incoming.mark.index);
        if let Some(incoming) = self.transfers.incoming.take()
            && let Stage::Arriving(restore) = incoming.stage
            && let Ok(machine) = restore.finish()
            && machine.applied().0 == index
        {
            self.transfers.incoming = Some(Incoming {
                stage: Stage::Complete(Box::new(machine)),
                ..incoming
            });
            return next;
        }
        0
    }

    /// Advances a received snapshot by one stage: first to the disk, then to raft.
    pub(crate) fn advance_incoming(&mut self, out: &mut Effects) {
        let Some(mut incoming) = self.transfers.incoming.take() else {
            return;
        };
        incoming.stage = match incoming.stage {
            // The log has caught up meanwhile, so the snapshot is not needed.
            Stage::Arriving(_) | Stage::Complete(_)
                if incoming.mark.index <= self.node.raft.raft_log.committed =>
            {
                return;
            }
            Stage::Complete(machine)
                if self.persist.is_idle() && !self.snapshots.busy() && !self.space.disk_full() =>
            {
                self.snapshots.begin_received(incoming.mark.index);
                out.snapshot = Some(Snapshot {
                    mark: incoming.mark.clone(),
                    content: machine.snapshot_begin(),
                });
                Stage::Writing(machine)
            }
            // The backlog belongs to the old state. It ends, because no entries are accepted meanwhile.
            Stage::Durable(machine) if self.raft_accepts_snapshot() && self.backlog.is_empty() => {
                let mark = incoming.mark.clone();
                self.transfers.incoming = Some(Incoming {
                    stage: Stage::PassedToRaft(machine),
                    ..incoming
                });
                if !self.pass_to_raft(&mark) {
                    // The log already contains that entry, or this member is not in the snapshot's configuration.
                    self.transfers.incoming = None;
                }
                return;
            }
            stage => stage,
        };
        self.transfers.incoming = Some(incoming);
    }

    /// Raft accepts a snapshot only as a follower with a known leader to respond to.
    fn raft_accepts_snapshot(&self) -> bool {
        let raft = &self.node.raft;
        raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID
    }

    /// Passes a durable snapshot's metadata to raft. Returns true if raft replaces its log with it. Either way, raft
    /// reports its match index to the leader.
    fn pass_to_raft(&mut self, mark: &Mark) -> bool {
        let mut snapshot = RaftSnapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = mark.index;
        metadata.term = mark.term;
        metadata.set_conf_state(log::conf_state(&mark.voters));
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.from = self.node.raft.leader_id;
        message.to = self.config.id;
        message.term = self.node.raft.term;
        message.set_snapshot(snapshot);
        self.node.step(message).is_ok() && self.node.snap().is_some()
    }

    /// Installs the already durable snapshot that raft has accepted.
    pub(crate) fn install(&mut self, snapshot: &RaftSnapshot, out: &mut Effects) {
        let index = snapshot.get_metadata().index;
        let Some((machine, mark, bytes)) = self.transfers.take_accepted(index) else {
            // Raft gets snapshots only from `pass_to_raft`.
            debug_assert!(
                false,
                "raft accepted a snapshot at index {index} that was never received"
            );
            return;
        };
        self.node.mut_store().restart(mark.index, mark.term);
        self.snapshots.on_installed(index, bytes);
        self.machine = machine;
        self.voters = mark.voters;
        self.removed = RemovedMembers::new(self.machine.removed().collect());
        // The snapshot may or may not include pending proposals, so their outcome is unknown.
        let mut lost = Vec::new();
        self.proposals.drop_pending(|token| lost.push(token));
        self.counts.proposals_failed += lost.len() as u64;
        for token in lost {
            self.reply(token, Err(Failure::LeaderChanged), out);
        }
        self.applied_term = mark.term;
        self.cancel_audit();
        self.fail_long_reads(out);
        self.hub.forget_history();
        self.update_alarms(out);
        self.scrubbing = true;
        self.watch_dirty = true;
        self.publish_at = Moment::default();
        out.members_changed = true;
    }
}
