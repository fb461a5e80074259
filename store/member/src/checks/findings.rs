//! Finds the first revision at which a member diverged.
//! Uses the retained marks of the running checksum, or contents rounds over shrinking revision ranges.

use std::collections::BTreeSet;

use super::{MarksRequest, Mismatch, Round, send};
use crate::divergence::{Aspect, first_differing};
use crate::effects::{Effects, Notice};
use crate::limits::CHECK_RESPONSE_TIMEOUT_MS;
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::check::{CheckMessage, Difference};

impl Member {
    /// Requests the checksum marks that show where `member` diverged from the leader. If the leader itself diverged,
    /// another member is the reference.
    pub(super) fn request_marks(
        &mut self,
        now: Moment,
        round: &Round,
        member: u64,
        named: &BTreeSet<u64>,
        out: &mut Effects,
    ) {
        let own = round
            .reports
            .get(&self.config.id)
            .map(|point| point.running_checksum);
        let differs = |id: &u64| round.reports.get(id).map(|point| point.running_checksum) != own;
        let mut others = round.reports.keys().copied().filter(differs);
        let from = if member == self.config.id {
            let healthy = others.clone().find(|id| !named.contains(id));
            healthy.or_else(|| others.next())
        } else {
            Some(member).filter(differs)
        };
        let Some(from) = from else {
            return;
        };
        self.checks.marks_requests.push(MarksRequest {
            round: round.request.round,
            from,
            member,
            deadline: now.plus_ms(CHECK_RESPONSE_TIMEOUT_MS),
        });
        let round = round.request.round;
        send(from, CheckMessage::MarksRequest { round }, out);
    }

    /// Schedules a narrower round for a contents mismatch, or reports the exact revision once it is known. Also reports
    /// the current range unless the mismatch has been reported before.
    pub(super) fn narrow_mismatch(
        &mut self,
        round: &Round,
        member: u64,
        other: u64,
        reported: bool,
        out: &mut Effects,
    ) {
        let sums = |id| round.reports.get(&id).map(|point| &point.sums[..]);
        let (Some(one), Some(two), Some(audited)) =
            (sums(member), sums(other), round.request.contents)
        else {
            return;
        };
        let since = first_differing(audited, one, two);
        let exact = since.is_some_and(|since| since.exact().is_some());
        if let Some(since) = since
            && !exact
        {
            let revisions = (since.after.next(), since.until);
            self.checks.mismatch = Some(Mismatch {
                member,
                other,
                revisions,
            });
            self.more = true;
        }
        if exact || !reported {
            let aspect = Aspect::Contents;
            let difference = Difference {
                member,
                aspect,
                since,
            };
            self.report_difference(difference, out);
        }
    }

    /// Logs the difference here and on the affected member.
    pub(super) fn report_difference(&self, difference: Difference, out: &mut Effects) {
        out.notices.push(Notice::Diverged(difference));
        if difference.member != self.config.id {
            send(difference.member, CheckMessage::Diverged(difference), out);
        }
    }
}
