//! Corruption checks. The leader picks a log index and compares the state of all members at that index. A member that
//! differs from the majority gets a CORRUPT alarm, learns the first differing revision, and serves no client until the
//! alarm is cleared. A single-member cluster runs no checks.
//!
//! A basic round compares running checksums at negligible cost. A contents round incrementally hashes the data in
//! memory; on a mismatch, further rounds narrow the range down to the first differing revision.

mod findings;
mod rounds;

use std::collections::{BTreeMap, BTreeSet};

use store_machine::checksum::first_difference;
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_machine::revision::Revision;
use store_machine::{Audit, AuditStep};

use crate::divergence::Aspect;
use crate::effects::{Effects, Envelope, Notice};
use crate::input::Read;
use crate::limits::{AUDIT_BYTES_PER_TURN, AUDIT_RECORDS_PER_TURN, CHECK_CONTENTS_TIMEOUT_MS};
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::PeerMessage;
use crate::peer::check::{CheckMessage, CheckRequest, Difference, StateSummary};
use crate::response::Failure;

/// A member's corruption check state.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The requester's id and its request, waiting for the entry to be applied.
    request: Option<(u64, CheckRequest)>,
    audit: Option<PendingAudit>,
    /// When to ask the leader for a round; `None` if that is no longer needed.
    query_at: Option<Moment>,
    /// Clients are refused until this time, or until the initial check passes.
    unchecked_until: Option<Moment>,
    /// Whether a CORRUPT alarm names this member; `None` until first evaluated.
    corrupt: Option<bool>,
    /// Leader only: the round in progress.
    round: Option<Round>,
    /// Rounds begun so far.
    rounds: u64,
    next: Moment,
    next_contents: Moment,
    /// Earliest start of the next round. Narrowing rounds ignore it.
    not_before: Moment,
    /// A contents mismatch that the next round narrows down.
    mismatch: Option<Mismatch>,
    /// Outstanding requests for checksum marks.
    marks_requests: Vec<MarksRequest>,
}

/// A report whose contents are being hashed.
#[derive(Debug)]
struct PendingAudit {
    requester: u64,
    round: u64,
    summary: StateSummary,
    audit: Audit,
}

#[derive(Debug)]
struct Round {
    request: CheckRequest,
    /// Set if this round only narrows down a known mismatch.
    mismatch: Option<Mismatch>,
    /// Members that have not reported yet.
    missing: BTreeSet<u64>,
    reports: BTreeMap<u64, StateSummary>,
    /// When to resend the request to `missing`, because requests and reports can be lost.
    resend_at: Moment,
    deadline: Moment,
}

/// Two members whose contents differ somewhere in these revisions.
#[derive(Clone, Copy, Debug)]
struct Mismatch {
    member: u64,
    other: u64,
    revisions: (Revision, Revision),
}

/// A request to member `from` for its checksum marks, to find where `member` diverged.
#[derive(Debug)]
struct MarksRequest {
    round: u64,
    from: u64,
    member: u64,
    deadline: Moment,
}

impl Checks {
    /// With `at_start`, the state recovered from disk must pass a check before clients are served.
    pub(crate) fn new(now: Moment, contents_ms: u64, at_start: bool) -> Self {
        Self {
            query_at: Some(now),
            unchecked_until: at_start.then(|| now.plus_ms(CHECK_CONTENTS_TIMEOUT_MS)),
            next_contents: now.plus_ms(contents_ms),
            ..Self::default()
        }
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.corrupt == Some(true)
    }

    /// Whether this member refuses clients because it is corrupt or not yet checked.
    pub(crate) fn refuses_clients(&self) -> bool {
        self.is_corrupt() || self.unchecked_until.is_some()
    }

    /// Drops the leader-only state.
    fn stop_leading(&mut self) {
        self.round = None;
        self.mismatch = None;
        // Start with a round when this member next becomes leader.
        self.next = Moment::default();
    }

    /// Returns when the next round of either kind is due.
    fn due(&self, check_ms: u64, contents_ms: u64) -> Moment {
        if self.mismatch.is_some() {
            return Moment::default();
        }
        let or_never = |at, period_ms| if period_ms > 0 { at } else { Moment::NEVER };
        let due = if self.unchecked_until.is_some() {
            Moment::default()
        } else {
            or_never(self.next, check_ms).min(or_never(self.next_contents, contents_ms))
        };
        due.max(self.not_before)
    }
}

impl Member {
    /// Returns the failure for reads and writes while this member is corrupt or not yet checked.
    pub(crate) fn refuses(&self) -> Option<Failure> {
        if self.checks.is_corrupt() {
            return Some(Failure::Refused(Refusal::Corrupt));
        }
        // An unchecked member appears unavailable.
        self.checks.unchecked_until.map(|_| Failure::NoLeader)
    }

    /// Whether an operator needs `command` for diagnosis or repair. Even a corrupt member accepts these.
    pub(crate) fn is_repair_command(command: &Command) -> bool {
        matches!(
            command.without_actor(),
            Command::AlarmRaise { .. } | Command::AlarmClear { .. } | Command::Members(_)
        )
    }

    /// Whether `read` returns local key data, which a corrupt member must not serve. Lease reads go to the leader.
    pub(crate) fn reads_keys(read: &Read) -> bool {
        matches!(
            read.without_actor(),
            Read::Range(_) | Read::Txn(_) | Read::EstimateSize { .. }
        )
    }

    /// Stops or resumes serving if this member's CORRUPT alarm has changed.
    pub(crate) fn update_corrupt(&mut self, out: &mut Effects) {
        let corrupt = self.machine.is_corrupt(self.config.id);
        let before = self.checks.corrupt.replace(corrupt);
        if corrupt == (before == Some(true)) {
            return;
        }
        self.watch_dirty = true;
        out.notices.push(if corrupt {
            Notice::StoppedServing
        } else {
            Notice::ResumedServing
        });
    }

    /// The next deadline of [`Member::check_members`].
    pub(crate) fn next_check(&self) -> Moment {
        let checks = &self.checks;
        let deadline = checks.unchecked_until.unwrap_or(Moment::NEVER);
        let traced = checks
            .marks_requests
            .iter()
            .map(|request| request.deadline)
            .min();
        let deadline = deadline.min(traced.unwrap_or(Moment::NEVER));
        if self.others().next().is_none() {
            return deadline;
        }
        if !self.is_leader() {
            let query_at = checks.query_at.filter(|_| self.role_known());
            return deadline.min(query_at.unwrap_or(Moment::NEVER));
        }
        if !self.expiry.is_active() {
            return deadline;
        }
        deadline.min(match &checks.round {
            Some(round) => round.deadline.min(round.resend_at),
            None => checks.due(self.config.check_ms, self.config.check_contents_ms),
        })
    }

    fn role_known(&self) -> bool {
        self.node.raft.leader_id != raft::INVALID_ID
    }

    /// The other members, voters and learners.
    fn others(&self) -> impl Iterator<Item = u64> {
        let voters = &self.voters;
        let all = voters.voters.iter().chain(&voters.learners);
        all.copied().filter(|id| *id != self.config.id)
    }

    /// Asks the leader for a check after startup.
    fn request_check(&mut self, now: Moment, out: &mut Effects) {
        let leader = self.node.raft.leader_id;
        if leader == raft::INVALID_ID || self.checks.query_at.is_none_or(|at| now < at) {
            return;
        }
        let contents = self.checks.unchecked_until.is_some();
        // Retry only if serving depends on the check. Otherwise the next periodic round is enough.
        self.checks.query_at = contents.then(|| now.plus_ms(self.config.election_ms));
        send(leader, CheckMessage::RoundRequest { contents }, out);
    }

    pub(crate) fn handle_check_message(
        &mut self,
        now: Moment,
        from: u64,
        message: CheckMessage,
        out: &mut Effects,
    ) {
        match message {
            CheckMessage::RoundRequest { contents } => {
                if self.is_leader() {
                    self.checks.next = now;
                    if contents {
                        self.checks.next_contents = now;
                    }
                }
            }
            CheckMessage::ReportRequest(check) => self.handle_check_request(now, from, check, out),
            CheckMessage::Report { round, summary } => {
                self.handle_report(from, round, summary.map(|summary| *summary));
            }
            CheckMessage::MarksRequest { round } => {
                let marks = self.machine.checksum_marks();
                send(from, CheckMessage::Marks { round, marks }, out);
            }
            CheckMessage::Marks { round, marks } => {
                let origin = self.machine.running_checksum().origin;
                let own = self.machine.checksum_marks();
                let answered = |it: &mut MarksRequest| it.round == round && it.from == from;
                let answered: Vec<MarksRequest> = self
                    .checks
                    .marks_requests
                    .extract_if(.., answered)
                    .collect();
                for request in answered {
                    let difference = Difference {
                        member: request.member,
                        aspect: Aspect::Changes,
                        since: first_difference(origin, &own, &marks),
                    };
                    self.report_difference(difference, out);
                }
            }
            CheckMessage::Consistent => self.finish_initial_check(out, Notice::ResumedServing),
            CheckMessage::Diverged(difference) => out.notices.push(Notice::Diverged(difference)),
        }
    }

    /// Ends the wait for the initial check and starts serving.
    fn finish_initial_check(&mut self, out: &mut Effects, notice: Notice) {
        if self.checks.unchecked_until.take().is_some() {
            self.checks.query_at = None;
            out.notices.push(notice);
        }
    }

    fn handle_check_request(
        &mut self,
        now: Moment,
        by: u64,
        request: CheckRequest,
        out: &mut Effects,
    ) {
        let in_progress =
            |pending: &PendingAudit| (pending.requester, pending.round) == (by, request.round);
        if self.checks.audit.as_ref().is_some_and(in_progress) {
            return;
        }
        if request.contents.is_some() {
            // Avoid repeating the contents check right away if this member becomes leader.
            self.checks.next_contents = now.plus_ms(self.config.check_contents_ms);
        }
        self.checks.request = Some((by, request));
        self.capture(out);
    }

    /// Whether a check request is waiting for its entry to be applied.
    pub(crate) const fn capture_pending(&self) -> bool {
        self.checks.request.is_some()
    }

    /// Captures the state for the pending check request once its entry has been applied.
    pub(crate) fn capture(&mut self, out: &mut Effects) {
        if self.is_applying() {
            return;
        }
        let applied = self.machine.applied().0;
        let reached = |(_, request): &mut (u64, CheckRequest)| request.index <= applied;
        let Some((requester, request)) = self.checks.request.take_if(reached) else {
            return;
        };
        self.checks.audit = None;
        if request.index < applied {
            return self.report(requester, request.round, None, out);
        }
        let summary = StateSummary {
            running_checksum: self.machine.running_checksum(),
            compacted: self.machine.compacted(),
            metadata: self.machine.metadata_checksum(),
            sums: Vec::new(),
        };
        match request.contents {
            None => self.report(requester, request.round, Some(summary), out),
            Some((from, to)) => {
                self.checks.audit = Some(PendingAudit {
                    requester,
                    round: request.round,
                    summary,
                    audit: self.machine.audit_begin(from, to),
                });
                self.more = true;
            }
        }
    }

    /// Hashes the next slice of the running audit.
    pub(crate) fn advance_audit(&mut self, out: &mut Effects) {
        let Some(mut pending) = self.checks.audit.take() else {
            return;
        };
        let (records_max, bytes_max) = (AUDIT_RECORDS_PER_TURN, AUDIT_BYTES_PER_TURN);
        let audit = &mut pending.audit;
        match self.machine.audit(audit, records_max, bytes_max) {
            AuditStep::InProgress => {
                self.checks.audit = Some(pending);
                self.more = true;
            }
            AuditStep::Done(sums) => {
                let point = StateSummary {
                    sums,
                    ..pending.summary
                };
                self.report(pending.requester, pending.round, Some(point), out);
            }
            AuditStep::Compacted => self.report(pending.requester, pending.round, None, out),
        }
    }

    /// Cancels the running audit because the state machine was replaced.
    pub(crate) fn cancel_audit(&mut self) {
        self.checks.audit = None;
    }

    fn report(&mut self, by: u64, round: u64, summary: Option<StateSummary>, out: &mut Effects) {
        if by == self.config.id {
            self.handle_report(by, round, summary);
        } else {
            let summary = summary.map(Box::new);
            send(by, CheckMessage::Report { round, summary }, out);
        }
    }
}

fn send(to: u64, message: CheckMessage, out: &mut Effects) {
    out.sends.push(Envelope {
        to,
        message: PeerMessage::Check(message),
    });
}
