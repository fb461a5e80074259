//! Finds the first revision at which a member diverged.
//! Uses the retained marks of the running checksum, or contents rounds over shrinking revision ranges.

use std::collections::BTreeSet;

use super::{MarksRequest, Narrow, Round, send};
use crate::effects::{Effects, Notice};
use crate::limits::CHECK_RESPONSE_TIMEOUT_MS;
use crate::member::Member;
use crate::moment::Moment;
use crate::peer::check::{CheckMessage, Difference};
use crate::verdict::{Aspect, first_differing};

impl Member {
    /// Requests the checksum marks that show where `member` diverged from the leader. If the leader itself diverged,
    /// another member is the reference.
    pub(super) fn trace(
        &mut self,
        now: Moment,
        round: &Round,
        member: u64,
        named: &BTreeSet<u64>,
        out: &mut Effects,
    ) {
        let own = round.reports.get(&self.config.id).map(|point| point.trail);
        let differs = |id: &u64| round.reports.get(id).map(|point| point.trail) != own;
        let mut others = round.reports.keys().copied().filter(differs);
        let from = if member == self.config.id {
            let sound = others.clone().find(|id| !named.contains(id));
            sound.or_else(|| others.next())
        } else {
            Some(member).filter(differs)
        };
        let Some(from) = from else {
            return;
        };
        self.checks.marks_requests.push(MarksRequest {
            round: round.order.round,
            from,
            member,
            deadline: now.plus_ms(CHECK_RESPONSE_TIMEOUT_MS),
        });
        let round = round.order.round;
        send(from, CheckMessage::MarksWanted { round }, out);
    }

    /// Schedules a narrower round for a contents mismatch, or reports the exact revision once it is known. Also reports
    /// the current range unless the mismatch has been reported before.
    pub(super) fn narrow(
        &mut self,
        round: &Round,
        member: u64,
        other: u64,
        reported: bool,
        out: &mut Effects,
    ) {
        let sums = |id| round.reports.get(&id).map(|point| &point.sums[..]);
        let (Some(one), Some(two), Some(audited)) =
            (sums(member), sums(other), round.order.contents)
        else {
            return;
        };
        let since = first_differing(audited, one, two);
        let exact = since.is_some_and(|since| since.exact().is_some());
        if let Some(since) = since
            && !exact
        {
            let revisions = (since.after.next(), since.until);
            self.checks.narrow = Some(Narrow {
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
            self.announce(difference, out);
        }
    }

    /// Logs the difference here and on the affected member.
    pub(super) fn announce(&self, difference: Difference, out: &mut Effects) {
        out.notices.push(Notice::Differs(difference));
        if difference.member != self.config.id {
            send(difference.member, CheckMessage::Differs(difference), out);
        }
    }
}
