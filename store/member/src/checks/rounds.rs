//! The leader's side of corruption checks.
//! Starts rounds, collects the members' reports and raises CORRUPT alarms.

use std::collections::{BTreeMap, BTreeSet};

use store_machine::alarm::AlarmKind;
use store_machine::auth::Actor;
use store_machine::command::Command;
use store_machine::revision::Revision;

use super::{MarksRequest, Round, send};
use crate::divergence::{Aspect, find_diverged};
use crate::effects::{Effects, Notice};
use crate::limits::{CHECK_CONTENTS_TIMEOUT_MS, CHECK_RESPONSE_TIMEOUT_MS, CHECK_ROUND_MS};
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::check::{CheckMessage, CheckRequest, Difference, StateSummary};

impl Member {
    /// Starts and finishes rounds. Call once per turn, before the turn's entries are sent to peers.
    pub(crate) fn check_members(&mut self, now: Moment, out: &mut Effects) {
        if self.checks.corrupt.is_none() {
            self.update_corrupt(out);
        }
        if self
            .checks
            .unchecked_until
            .is_some_and(|until| now >= until)
        {
            self.finish_initial_check(out, Notice::InitialCheckSkipped);
        }
        self.time_out_marks_requests(now, out);
        if self.others().next().is_none() {
            self.checks.stop_leading();
            self.finish_initial_check(out, Notice::ResumedServing);
            return;
        }
        if !self.is_leader() {
            self.checks.stop_leading();
            self.request_check(now, out);
            return;
        }
        self.checks.query_at = None;
        if !self.expiry.is_active() {
            return;
        }
        self.resend_check_request(now, out);
        if let Some(round) = self
            .checks
            .round
            .take_if(|round| round.missing.is_empty() || now >= round.deadline)
        {
            self.finish_round(now, &round, out);
        }
        let (check_ms, contents_ms) = (self.config.check_ms, self.config.check_contents_ms);
        if self.checks.round.is_none() && self.checks.due(check_ms, contents_ms) <= now {
            self.begin_round(now, out);
        }
    }

    /// Resends the request to members that have not reported, and stops waiting for inactive ones.
    fn resend_check_request(&mut self, now: Moment, out: &mut Effects) {
        let Some(mut round) = self.checks.round.take() else {
            return;
        };
        let is_active = |id: &u64| *id == self.config.id || self.recently_active(now, *id);
        round.missing.retain(is_active);
        if now >= round.resend_at {
            round.resend_at = now.plus_ms(CHECK_ROUND_MS);
            for &to in round.missing.iter().filter(|id| **id != self.config.id) {
                send(to, CheckMessage::ReportRequest(round.request), out);
            }
        }
        self.checks.round = Some(round);
    }

    fn begin_round(&mut self, now: Moment, out: &mut Effects) {
        let mismatch = self.checks.mismatch.take();
        self.checks.next = now.plus_ms(self.config.check_ms);
        self.checks.not_before = now.plus_ms(CHECK_ROUND_MS);
        let others: BTreeSet<u64> = self
            .others()
            .filter(|id| self.recently_active(now, *id))
            .filter(|id| match mismatch {
                Some(mismatch) => [mismatch.member, mismatch.other].contains(id),
                None => !self.machine.is_corrupt(*id),
            })
            .collect();
        if others.is_empty() || (self.checks.is_corrupt() && mismatch.is_none()) {
            return;
        }
        let everything = (Revision::FIRST, self.machine.revision());
        let contents = match mismatch {
            Some(mismatch) => Some(mismatch.revisions),
            None => {
                let contents_ms = self.config.check_contents_ms;
                let due = contents_ms > 0 && now >= self.checks.next_contents;
                (due || self.checks.unchecked_until.is_some()).then_some(everything)
            }
        };
        // Round numbers differ between incarnations, so a late report cannot match the wrong round.
        self.checks.rounds += 1;
        let incarnation = self.forwarding.incarnation();
        let request = CheckRequest {
            round: incarnation.0.wrapping_add(self.checks.rounds),
            index: self.node.raft.raft_log.last_index(),
            contents,
        };
        for &to in &others {
            send(to, CheckMessage::ReportRequest(request), out);
        }
        let mut missing = others;
        missing.insert(self.config.id);
        self.checks.round = Some(Round {
            request,
            mismatch,
            missing,
            reports: BTreeMap::new(),
            resend_at: now.plus_ms(CHECK_ROUND_MS),
            deadline: now.plus_ms(if contents.is_some() {
                CHECK_CONTENTS_TIMEOUT_MS
            } else {
                CHECK_RESPONSE_TIMEOUT_MS
            }),
        });
        self.handle_check_request(now, self.config.id, request, out);
    }

    fn time_out_marks_requests(&mut self, now: Moment, out: &mut Effects) {
        let late = |marks_requests: &mut MarksRequest| now >= marks_requests.deadline;
        let late: Vec<MarksRequest> = self.checks.marks_requests.extract_if(.., late).collect();
        for request in late {
            let difference = Difference {
                member: request.member,
                aspect: Aspect::Changes,
                since: None,
            };
            self.report_difference(difference, out);
        }
    }

    pub(super) fn handle_report(&mut self, from: u64, number: u64, point: Option<StateSummary>) {
        let Some(round) = &mut self.checks.round else {
            return;
        };
        if round.request.round == number && round.missing.remove(&from) {
            round.reports.extend(point.map(|point| (from, point)));
            self.more |= round.missing.is_empty();
        }
    }

    /// Compares the reports and raises alarms for the members that differ.
    fn finish_round(&mut self, now: Moment, round: &Round, out: &mut Effects) {
        let voters: BTreeSet<u64> = self.voters.voters.iter().copied().collect();
        let reports = &round.reports;
        if reports.len() < 2 {
            return;
        }
        if let Some(narrow) = round.mismatch {
            return self.narrow_mismatch(round, narrow.member, narrow.other, true, out);
        }
        self.counts.checks += 1;
        let findings = find_diverged(reports, &voters);
        let named: BTreeSet<u64> = findings.iter().map(|finding| finding.member).collect();
        if round.request.contents.is_some() {
            for &member in reports.keys().filter(|id| !named.contains(id)) {
                if member == self.config.id {
                    self.finish_initial_check(out, Notice::ResumedServing);
                } else {
                    send(member, CheckMessage::Consistent, out);
                }
            }
        }
        self.counts.checks_differing += u64::from(!findings.is_empty());
        let mut handled = BTreeSet::new();
        for finding in findings {
            // Only a member's first finding, the most severe one, is handled.
            if !handled.insert(finding.member) {
                continue;
            }
            let member = finding.member;
            let already_corrupt = self.machine.is_corrupt(member);
            if !already_corrupt {
                let kind = AlarmKind::Corrupt;
                let command = Command::AlarmRaise { member, kind }.with_actor(Some(Actor::Store));
                self.proposals.queue(None, Moment::NEVER, command);
                self.more = true;
            }
            match finding.aspect {
                Aspect::Changes => self.request_marks(now, round, member, &named, out),
                Aspect::Contents => {
                    let sums = |id| reports.get(&id).map(|point| &point.sums);
                    let differs = |id: &u64| {
                        sums(*id).is_some_and(|sums| !sums.is_empty()) && sums(*id) != sums(member)
                    };
                    let mut others = reports.keys().copied().filter(differs);
                    let healthy = others.clone().find(|id| !named.contains(id));
                    if let Some(other) = healthy.or_else(|| others.next()) {
                        self.narrow_mismatch(round, member, other, already_corrupt, out);
                    }
                }
                Aspect::Metadata => {
                    let difference = Difference {
                        member,
                        aspect: finding.aspect,
                        since: None,
                    };
                    self.report_difference(difference, out);
                }
            }
        }
    }
}
