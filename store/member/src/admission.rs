//! Decides whether this member may participate in raft, that is, vote and acknowledge entries.
//!
//! A member that lost its disk must not: it has forgotten its promises (votes and acknowledgements) and could help
//! elect a leader that lacks an acknowledged write.
//!
//! A first start and a lost disk both leave the disk empty. Only the peers can tell the two apart:
//!
//! 1. **Bootstrap.** An initial member with an empty disk queries all other initial members. If all respond and none
//!    participates yet, it persists that it is *ready*. A ready member participates once all others are ready or
//!    one of them participates. An empty member that learns of a participating one refuses to start.
//! 2. **Join.** An added member with an empty disk queries the members that have served clients; their responses name
//!    the voters among them. It participates once a majority of those voters has responded and no peer holds a promise
//!    from it. If it has served before, one voter of that majority has the entry that published its name. Learners
//!    need not have that entry, so they do not count.
//! 3. **Restart.** A member with data participates at once, but also queries its peers. It exits if a peer holds a
//!    later promise from it than its disk records, because the disk is then a stale copy.
//!
//! # Why bootstrap is safe
//! A vote or acknowledgement counts only together with another member that was participating at the time and had
//! persisted that fact. A member that later loses its disk finds that peer under rule 1, unless the peer lost its disk
//! too. No member participates before all are ready, so the slow members of a first start are ready by then and are not
//! refused. Readiness is persisted, so a crash at any point only repeats the queries.
//!
//! # Why bootstrap needs all members, not a majority
//! Two empty members of three cannot tell these cases apart:
//!
//! ```text
//! a: empty   b: empty   c: not started yet                   a first start
//! a: empty   b: empty   c: down, holds acknowledged writes   two lost disks
//! ```
//! A majority that proceeded in the first case would lose the writes in the second. A new cluster therefore starts only
//! when its last member is up; until then the others wait and log which members are missing. A majority is not enough
//! in larger clusters either, because a response from another empty disk proves nothing.
//!
//! # Limits
//! A stale copy of a disk is detected only while a peer remembers the promise, that is, until that peer restarts. If a
//! joined member loses its disk between its first promise and the entry that publishes its name, only the peers that
//! received the promise can detect it.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};
use store_machine::MemberRecord;

use crate::effects::{Append, Effects, Envelope, Fatal, Notice};
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::PeerMessage;
use crate::peer::admission::{AdmissionMessage, AdmissionState, Promise};
use crate::record::Vote;

/// Number of the append that persists readiness. Raft's own appends start at 1.
const READY_APPEND: u64 = 0;

/// The hard state that marks a member as ready. It is unambiguous: a participating member never has a term without a
/// log entry.
const READY: Vote = Vote {
    term: 1,
    voted_for: 0,
    commit: 1,
};

/// Number of initial query rounds, sent one heartbeat apart so that members started together become ready quickly.
const QUICK_ROUNDS: u32 = 20;

/// Number of query rounds after a restart with data. The member then stops waiting for peers that are down.
const RESTART_ROUNDS: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AdmissionStage {
    /// An initial member with an empty disk.
    Empty,
    /// The readiness record is being written.
    Recording,
    /// The readiness record is durable.
    Ready,
    /// Added to a running cluster, with an empty disk.
    Joining,
    Participating,
}

/// The contents of the disk at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskContents {
    /// Empty, and this is an initial member.
    Empty,
    /// Only the readiness record.
    Ready,
    /// Empty, and this member was added to a running cluster.
    EmptyJoining,
    /// A log, a snapshot or a vote.
    Data,
}

impl DiskContents {
    /// `has_data` is true if the disk holds a log or a snapshot.
    pub(crate) const fn classify(has_data: bool, joining: bool, vote: Vote) -> Self {
        match (has_data || joining && vote.term > 0, joining) {
            (true, _) => Self::Data,
            (false, true) => Self::EmptyJoining,
            (false, false) if vote.term > 0 => Self::Ready,
            (false, false) => Self::Empty,
        }
    }
}

/// The action to take after a peer's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Wait,
    /// Persist the readiness record.
    Record,
    /// Start participating.
    Admit,
    /// The disk is empty, but this member has been in the cluster before: its data is lost.
    Lost,
    /// The disk has no record of this promise, so it is a stale copy.
    Older(Promise),
}

/// This member's admission stage and the peers' responses since it started.
#[derive(Debug)]
pub(crate) struct Admission {
    stage: AdmissionStage,
    others: BTreeMap<u64, Option<AdmissionState>>,
    /// While joining: the applied index at which `others` was determined.
    others_index: u64,
    /// The last log index of each term this member has been in, starting with the term on disk. Bounds the promises
    /// that it can account for. Updated only while queries are running.
    last_index_by_term: BTreeMap<u64, u64>,
    /// Time of the next query round; `NEVER` once all required responses have arrived.
    query_at: Moment,
    rounds: u32,
    /// The missing members named in the last log line.
    logged_missing: Vec<u64>,
}

impl Admission {
    /// `disk` holds the term and last index found on disk.
    pub(crate) fn new(
        found: DiskContents,
        disk: Promise,
        others: impl Iterator<Item = u64>,
        now: Moment,
    ) -> Self {
        let others: BTreeMap<u64, Option<AdmissionState>> = others.map(|id| (id, None)).collect();
        let stage = match found {
            // There is no peer to check against.
            _ if others.is_empty() => AdmissionStage::Participating,
            DiskContents::Empty => AdmissionStage::Empty,
            DiskContents::Ready => AdmissionStage::Ready,
            DiskContents::EmptyJoining => AdmissionStage::Joining,
            DiskContents::Data => AdmissionStage::Participating,
        };
        // Every new log starts with the same term and entry, so they account for no promise.
        let disk = match found {
            DiskContents::Empty | DiskContents::EmptyJoining => Promise::default(),
            DiskContents::Ready | DiskContents::Data => disk,
        };
        Self {
            stage,
            last_index_by_term: BTreeMap::from([(disk.term, disk.index)]),
            query_at: if others.is_empty() {
                Moment::NEVER
            } else {
                now
            },
            others,
            others_index: 0,
            rounds: 0,
            logged_missing: Vec::new(),
        }
    }

    fn participates(&self) -> bool {
        self.stage == AdmissionStage::Participating
    }

    /// The state reported to peers.
    const fn state(&self) -> AdmissionState {
        match self.stage {
            AdmissionStage::Empty | AdmissionStage::Recording | AdmissionStage::Joining => {
                AdmissionState::Empty
            }
            AdmissionStage::Ready => AdmissionState::Ready,
            AdmissionStage::Participating => AdmissionState::Participating,
        }
    }

    /// Returns the peers that have not responded or have not reached the required state.
    fn missing(&self) -> impl Iterator<Item = u64> {
        let suffices = |state: Option<AdmissionState>| match self.stage {
            AdmissionStage::Ready => state.is_some_and(|state| state != AdmissionState::Empty),
            AdmissionStage::Joining => state == Some(AdmissionState::Participating),
            AdmissionStage::Empty | AdmissionStage::Recording | AdmissionStage::Participating => {
                state.is_some()
            }
        };
        let missing = self.others.iter().filter(move |(_, it)| !suffices(**it));
        missing.map(|(id, _)| *id)
    }

    /// Returns the term and last index that were on disk at startup.
    fn disk(&self) -> Promise {
        let first = self.last_index_by_term.first_key_value();
        first.map_or_else(Promise::default, |(&term, &index)| Promise { term, index })
    }

    /// Whether `promise` is covered by the disk's contents or was made since startup.
    fn covers(&self, promise: Promise) -> bool {
        let last = self.last_index_by_term.get(&promise.term);
        promise.term < self.disk().term || last.is_some_and(|last| promise.index <= *last)
    }

    /// Records that the log reached index `last` in `term`.
    pub(crate) fn record_position(&mut self, term: u64, last: u64) {
        if self.participates() && self.query_at != Moment::NEVER {
            let recorded = self.last_index_by_term.entry(term).or_insert(last);
            *recorded = last.max(*recorded);
        }
    }

    /// Handles a peer's response: its state and the latest promise it holds from this member.
    fn handle_response(&mut self, from: u64, state: AdmissionState, promise: Promise) -> Decision {
        if self.query_at == Moment::NEVER {
            return Decision::Wait;
        }
        match self.others.get_mut(&from) {
            Some(recorded) => *recorded = Some(state),
            // The sender is not in the startup member list or is not known to have served. Its response can still prove
            // data loss.
            None if matches!(self.stage, AdmissionStage::Empty | AdmissionStage::Joining) => {}
            None => return Decision::Wait,
        }
        match self.stage {
            AdmissionStage::Participating if !self.covers(promise) => Decision::Older(promise),
            AdmissionStage::Empty if state == AdmissionState::Participating => Decision::Lost,
            _ if !self.covers(promise) => Decision::Lost,
            _ => self.decide(),
        }
    }

    /// Updates the peers to query from a newer member list: the voters that had served as of index `applied`.
    fn update_peers(&mut self, applied: u64, started: &[u64]) {
        if self.stage == AdmissionStage::Joining && applied > self.others_index {
            self.others_index = applied;
            let recorded = std::mem::take(&mut self.others);
            let response = |id: &u64| (*id, recorded.get(id).copied().flatten());
            self.others = started.iter().map(response).collect();
        }
    }

    /// Called when the readiness record is durable.
    fn on_recorded(&mut self, now: Moment) -> Decision {
        if self.stage == AdmissionStage::Recording {
            self.stage = AdmissionStage::Ready;
            (self.query_at, self.rounds) = (now, 0);
        }
        self.decide()
    }

    fn decide(&mut self) -> Decision {
        let participating = self.others.values();
        let participating = participating
            .filter(|it| **it == Some(AdmissionState::Participating))
            .count();
        match self.stage {
            AdmissionStage::Empty if self.missing().next().is_none() => {
                self.stage = AdmissionStage::Recording;
                Decision::Record
            }
            AdmissionStage::Ready if participating > 0 || self.missing().next().is_none() => {
                self.admit()
            }
            // If no peer is known to have served, no peer can have relied on this member.
            AdmissionStage::Joining
                if participating * 2 > self.others.len() || self.others.is_empty() =>
            {
                self.admit()
            }
            _ => Decision::Wait,
        }
    }

    fn admit(&mut self) -> Decision {
        self.stage = AdmissionStage::Participating;
        // The disk is new, so no further queries are needed.
        self.query_at = Moment::NEVER;
        Decision::Admit
    }

    /// Returns the peers to query now and schedules the next round.
    fn due(&mut self, now: Moment, heartbeat_ms: u64, election_ms: u64) -> Vec<u64> {
        if now < self.query_at {
            return Vec::new();
        }
        self.rounds += 1;
        let missing: Vec<u64> = self.missing().collect();
        let finished = self.participates() && (missing.is_empty() || self.rounds > RESTART_ROUNDS);
        self.query_at = if finished {
            Moment::NEVER
        } else if self.rounds < QUICK_ROUNDS && !self.participates() {
            now.plus_ms(heartbeat_ms)
        } else {
            now.plus_ms(election_ms / 2)
        };
        if finished { Vec::new() } else { missing }
    }
}

impl Member {
    /// Whether this member has been admitted to vote and acknowledge entries.
    pub(crate) fn participates(&self) -> bool {
        self.admission.participates()
    }

    /// The next deadline of [`Member::request_admission`].
    pub(crate) const fn next_admission(&self) -> Moment {
        self.admission.query_at
    }

    /// Queries the peers whose response is still needed.
    pub(crate) fn request_admission(&mut self, now: Moment, out: &mut Effects) {
        let (heartbeat_ms, election_ms) = (self.config.heartbeat_ms, self.config.election_ms);
        let admission = &mut self.admission;
        let missing = admission.due(now, heartbeat_ms, election_ms);
        if missing.is_empty() {
            return;
        }
        if !admission.participates()
            && admission.rounds >= QUICK_ROUNDS
            && admission.logged_missing != missing
        {
            admission.logged_missing.clone_from(&missing);
            let members = missing.clone();
            out.notices.push(Notice::WaitingForPeers { members });
        }
        let incarnation = self.forwarding.incarnation();
        out.sends.extend(missing.into_iter().map(|to| Envelope {
            to,
            message: PeerMessage::Admission(AdmissionMessage::Request { incarnation }),
        }));
    }

    pub(crate) fn handle_admission_message(
        &mut self,
        from: u64,
        message: AdmissionMessage,
        out: &mut Effects,
    ) {
        match message {
            AdmissionMessage::Request { incarnation } => out.sends.push(Envelope {
                to: from,
                message: PeerMessage::Admission(AdmissionMessage::Response {
                    incarnation,
                    state: self.admission.state(),
                    promise: self.promised_by(from),
                    applied: self.machine.applied().0,
                    started: started_voters(self.machine.members()),
                }),
            }),
            AdmissionMessage::Response {
                incarnation,
                state,
                promise,
                applied,
                started,
            } if incarnation == self.forwarding.incarnation() => {
                if state == AdmissionState::Participating && !started.contains(&self.config.id) {
                    self.admission.update_peers(applied, &started);
                }
                self.handle_peer_state(from, state, promise, out);
            }
            // A response to an earlier incarnation may be stale.
            AdmissionMessage::Response { .. } => {}
        }
    }

    /// Handles a raft message received before admission. It may show that the sender participates.
    pub(crate) fn handle_raft_before_admission(
        &mut self,
        from: u64,
        message: &Message,
        out: &mut Effects,
    ) {
        let proves_participation = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend
                | MessageType::MsgHeartbeat
                | MessageType::MsgRequestVote
                | MessageType::MsgRequestPreVote
        );
        // A joining member must learn its past promises, and a raft message does not carry them.
        if proves_participation && self.admission.stage != AdmissionStage::Joining {
            self.handle_peer_state(from, AdmissionState::Participating, Promise::default(), out);
        }
    }

    fn handle_peer_state(
        &mut self,
        from: u64,
        state: AdmissionState,
        promise: Promise,
        out: &mut Effects,
    ) {
        let decision = self.admission.handle_response(from, state, promise);
        self.apply_decision(from, decision, out);
    }

    /// Checks whether the synced append is the readiness record, which raft does not know about.
    pub(crate) fn check_ready_synced(&mut self, now: Moment, number: u64, out: &mut Effects) {
        if number == READY_APPEND {
            let decision = self.admission.on_recorded(now);
            self.apply_decision(self.config.id, decision, out);
        }
    }

    fn apply_decision(&mut self, peer: u64, decision: Decision, out: &mut Effects) {
        match decision {
            Decision::Wait => {}
            Decision::Record => out.appends.push(Append {
                number: READY_APPEND,
                vote: Some(READY),
                ..Append::default()
            }),
            Decision::Admit => self.more = true,
            Decision::Lost => {
                out.fatal.get_or_insert(Fatal::DiskLost { peer });
            }
            Decision::Older(promised) => {
                let found = self.admission.disk();
                out.fatal.get_or_insert(Fatal::LogLost {
                    peer,
                    promised,
                    found,
                });
            }
        }
    }

    /// Records the current term and last index, so that promises made since startup are not mistaken for lost ones.
    pub(crate) fn record_log_position(&mut self) {
        let raft = &self.node.raft;
        self.admission
            .record_position(raft.term, raft.raft_log.last_index());
    }

    /// Records a peer's promise: a granted vote or an acknowledged append.
    pub(crate) fn record_promise(&mut self, message: &Message) {
        let index = match message.get_msg_type() {
            MessageType::MsgAppendResponse if !message.reject => message.index,
            MessageType::MsgRequestVoteResponse if !message.reject => 0,
            _ => return,
        };
        let promise = Promise {
            term: message.term,
            index,
        };
        let recorded = self.promises.entry(message.from).or_default();
        *recorded = promise.max(*recorded);
    }

    /// Returns the latest known promise of member `id`.
    fn promised_by(&self, id: u64) -> Promise {
        let received = self.promises.get(&id).copied().unwrap_or_default();
        // A member that has served had a log, so it held at least entry 1 of term 1.
        let started = self.participates() && started_members(&self.machine.members()).contains(&id);
        let min = Promise {
            term: u64::from(started),
            index: u64::from(started),
        };
        received.max(min)
    }
}

fn started_voters(mut members: Vec<MemberRecord>) -> Vec<u64> {
    members.retain(|member| !member.learner);
    started_members(&members)
}

/// Returns the members that have served. Client URLs prove it, because each member publishes its own through the log.
pub(crate) fn started_members(members: &[MemberRecord]) -> Vec<u64> {
    let started = members.iter();
    let started = started.filter(|member| !member.client_urls.is_empty());
    started.map(|member| member.id).collect()
}
