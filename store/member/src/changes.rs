//! Proposes and applies membership changes, and publishes this member's name and client URLs.
//! The quorum checks for a change are in `membership.rs`.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry as RaftEntry, EntryType,
    Message, MessageType,
};
use store_machine::MemberRecord;
use store_machine::command::{Command, MemberChange};
use store_machine::revision::Index;

use crate::effects::{Effects, Envelope, Fatal, Notice};
use crate::election::is_sole_leader;
use crate::log;
use crate::member::Member;
use crate::membership::ClusterView;
use crate::moment::Moment;
use crate::peer::{Declined, PeerMessage};
use crate::proposals::{self, LocalProposal, Queued};
use crate::response::{Body, Failure, Forbidden, MemberInfo};

/// Returns raft's configuration change for `change`, or `None` if voters and learners stay the same.
fn conf_change(change: &MemberChange) -> Option<(ConfChangeType, u64)> {
    Some(match change {
        MemberChange::Add(member) if member.learner => (ConfChangeType::AddLearnerNode, member.id),
        MemberChange::Add(member) => (ConfChangeType::AddNode, member.id),
        MemberChange::Promote { id } => (ConfChangeType::AddNode, *id),
        MemberChange::Remove { id } => (ConfChangeType::RemoveNode, *id),
        MemberChange::Update { .. } => return None,
    })
}

/// Encodes a single-member configuration change. `context` carries the command for the state machine.
pub(crate) fn conf_body(kind: ConfChangeType, id: u64, context: Vec<u8>) -> Vec<u8> {
    let mut single = ConfChangeSingle::default();
    single.set_change_type(kind);
    single.node_id = id;
    let mut conf = ConfChangeV2::default();
    conf.set_changes(vec![single].into());
    conf.context = context.into();
    conf.write_to_bytes().unwrap_or_default()
}

/// Whether `command` changes voters or learners and must be proposed as a configuration change.
pub(crate) fn changes_raft(command: &Command) -> bool {
    matches!(command, Command::Members(change) if conf_change(change).is_some())
}

impl Member {
    /// Returns the replicated member list, ordered by id. This member's name and client URLs come from its
    /// configuration, even before they are published.
    #[must_use]
    pub fn members(&self) -> Vec<MemberInfo> {
        let members = self.machine.members().into_iter();
        let mut members: Vec<MemberInfo> = members.map(MemberInfo::from).collect();
        if let Some(own) = self.config.own_info()
            && let Some(stored) = members.iter_mut().find(|member| member.id == own.id)
        {
            stored.name.clone_from(&own.name);
            stored.client_urls.clone_from(&own.client_urls);
        }
        members
    }

    /// Proposes the next membership change. Raft accepts only one unapplied change at a time.
    pub(crate) fn propose_change(&mut self, now: Moment, out: &mut Effects) {
        let raft = &self.node.raft;
        if !self.may_propose() || raft.has_pending_conf() || !raft.apply_to_current_term() {
            return;
        }
        let Some(queued) = self.proposals.take_change() else {
            return;
        };
        self.more |= self.proposals.has_changes();
        let Command::Members(change) = &queued.command else {
            return;
        };
        // A change that looks invalid locally is still proposed, and refused when applied: the local state may be
        // stale, for example if this member was paused during its own removal.
        if self.machine.check_change(change).is_ok()
            && let view = self.view(now, change)
            && let Err(forbidden) = view.check(change)
        {
            if matches!(
                forbidden,
                Forbidden::UnstartedMembers | Forbidden::UnhealthyCluster
            ) {
                let shortfall = view.shortfall(change);
                out.notices.push(Notice::QuorumShortfall(shortfall));
            }
            self.decline(&queued, Failure::Forbidden(forbidden), out);
            return;
        }
        let Some((kind, id)) = conf_change(change) else {
            return;
        };
        if kind == ConfChangeType::RemoveNode
            && id == self.config.id
            && self.transfer_before_removal(now)
        {
            // The next leader will propose the removal.
            self.proposals.put_back_change(queued);
            return;
        }
        let context = proposals::body(queued.origin, &queued.command);
        let mut entry = RaftEntry::default();
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry.data = conf_body(kind, id, context).into();
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.id;
        message.set_entries(vec![entry].into());
        let index = self.node.raft.raft_log.last_index() + 1;
        let term = self.node.raft.term;
        if self.node.raft.step(message).is_ok() {
            self.proposals.track_change(index, term, queued);
        } else {
            self.proposals.put_back_change(queued);
        }
    }

    /// Collects the inputs of the membership checks.
    fn view(&self, now: Moment, change: &MemberChange) -> ClusterView {
        let raft = &self.node.raft;
        let peers = self.connected_since.keys().copied();
        let active = peers.filter(|id| self.recently_active(now, *id));
        let stable_ms = self.config.stable_elections * self.config.election_ms;
        let stable = active
            .clone()
            .filter(|id| now.ms_since(self.connected_since[id]) >= stable_ms);
        let matched = match change {
            MemberChange::Promote { id } => raft.prs().get(*id).map_or(0, |p| p.matched),
            _ => 0,
        };
        ClusterView {
            members: self.machine.members(),
            active: active.chain([self.config.id]).collect(),
            stable: stable.chain([self.config.id]).collect(),
            last_index: raft.raft_log.last_index(),
            matched,
            learners_max: self.config.learners_max,
            strict: self.config.strict_reconfig
                && (self.config.learners_checked
                    || !matches!(change, MemberChange::Add(member) if member.learner)),
        }
    }

    /// Fails a queued proposal without proposing it.
    pub(crate) fn decline(&mut self, queued: &Queued, failure: Failure, out: &mut Effects) {
        if let Some(token) = queued.token {
            self.reply(token, Err(failure), out);
        } else if let Some(origin) = queued.origin {
            out.sends.push(Envelope {
                to: origin.member,
                message: PeerMessage::Declined(Box::new(Declined {
                    incarnation: origin.incarnation,
                    proposals: vec![(origin.number, failure)],
                })),
            });
        }
    }

    /// Applies a configuration change entry and the command in its context, if it has one.
    pub(crate) fn apply_change(&mut self, entry: &RaftEntry, out: &mut Effects) {
        let index = Index(entry.index);
        let conf = match read_conf(entry) {
            Ok(conf) => conf,
            Err(reason) => return self.unreadable(entry, reason, out),
        };
        if conf.context.is_empty() {
            self.machine.skip_entry(index);
            self.apply_conf(entry, &conf, out);
            return;
        }
        let (token, command) = match self.proposals.take_applied(entry.index, entry.term) {
            Some(LocalProposal { token, command }) => (token, command),
            None => match proposals::decode(conf.context.clone()) {
                Ok((origin, command)) => (self.complete_forwarded(origin), command),
                Err(error) => return self.unreadable(entry, error.to_string(), out),
            },
        };
        let reply = self.machine.apply(index, command).reply;
        // Every member refuses the same changes, so all of them skip the same configuration changes.
        if reply.is_ok() {
            self.apply_conf(entry, &conf, out);
            out.members_changed = true;
            // Removing a member clears its alarms. The removed member must not report that it serves again.
            if !self.machine.is_removed(self.config.id) {
                self.update_alarms(out);
            }
        }
        if let Some(token) = token {
            let outcome = reply.map(Body::Applied).map_err(Failure::Refused);
            self.reply(token, outcome, out);
        }
    }

    fn apply_conf(&mut self, entry: &RaftEntry, conf: &ConfChangeV2, out: &mut Effects) {
        match self.node.apply_conf_change(conf) {
            Ok(state) => {
                self.voters = log::voters(&state);
                self.record_members(entry.index);
            }
            Err(error) => self.unreadable(entry, error.to_string(), out),
        }
    }

    fn unreadable(&self, entry: &RaftEntry, reason: String, out: &mut Effects) {
        out.fatal = Some(Fatal::Members {
            index: entry.index,
            reason,
        });
    }

    /// Whether this member leads a single-member cluster.
    #[must_use]
    pub fn is_sole_leader(&self) -> bool {
        is_sole_leader(&self.node)
    }

    /// Whether the replicated member list has this member's current name and client URLs.
    #[must_use]
    pub fn is_published(&self) -> bool {
        self.config.own_info().is_none_or(|own| {
            let stored = self.machine.member(own.id);
            let same = |it: &MemberRecord| it.name == own.name && it.client_urls == own.client_urls;
            own.name.is_empty() || stored.is_some_and(same)
        })
    }

    /// Proposes this member's name and client URLs; retries until they are applied.
    pub(crate) fn publish_self(&mut self, now: Moment) {
        if now < self.publish_at || !self.may_read() || self.machine.applied().0 == 0 {
            return;
        }
        self.publish_at = Moment::NEVER;
        let Some(own) = self.config.own_info() else {
            return;
        };
        if self.is_published() {
            return;
        }
        let command = Command::MemberPublish {
            id: own.id,
            name: own.name.clone(),
            client_urls: own.client_urls.clone(),
        };
        // Check again after the proposal's timeout.
        self.publish_at = now.plus_ms(self.config.request_timeout_ms());
        self.proposals.queue(None, self.publish_at, command);
    }
}

/// Extracts the encoded command from a configuration change entry; `None` if it carries no command.
#[must_use]
pub fn change_in(body: &Bytes) -> Option<Bytes> {
    let conf = ConfChangeV2::parse_from_carllerche_bytes(body).ok()?;
    proposals::command_in(&conf.context)
}

/// Decodes a `ConfChange` or a `ConfChangeV2`. This crate writes only the latter.
fn read_conf(entry: &RaftEntry) -> Result<ConfChangeV2, String> {
    if entry.get_entry_type() != EntryType::EntryConfChange {
        let conf = ConfChangeV2::parse_from_carllerche_bytes(&entry.data);
        return conf.map_err(|error| error.to_string());
    }
    let old = ConfChange::parse_from_bytes(&entry.data).map_err(|error| error.to_string())?;
    let mut single = ConfChangeSingle::default();
    single.set_change_type(old.get_change_type());
    single.node_id = old.node_id;
    let mut conf = ConfChangeV2::default();
    conf.set_changes(vec![single].into());
    Ok(conf)
}
