//! Histories of one lease of ten seconds: which responses its holder gets, and when it ends.

use super::*;
use crate::example::{Expected, expect, grant, model};

const EARLY: &str = "a lease never expires early";
const ID: LeaseId = LeaseId(1);

#[test]
fn a_lease_lives_its_time_from_the_last_renewal_on() {
    struct Row {
        history: &'static str,
        /// When the renewals were asked for that were answered, in seconds.
        answered_at: &'static [u64],
        /// When its leader decided that it has ended, in seconds.
        ended: u64,
        /// Clocks are too fast by so many per thousand at most.
        skew: u64,
        expected: Expected,
    }
    let rows = [
        Row {
            history: "after its TTL",
            answered_at: &[1],
            ended: 11,
            skew: 0,
            expected: None,
        },
        Row {
            history: "renewed once more, and after that",
            answered_at: &[1, 8],
            ended: 18,
            skew: 0,
            expected: None,
        },
        Row {
            history: "answers that overtake each other",
            answered_at: &[8, 1],
            ended: 18,
            skew: 0,
            expected: None,
        },
        Row {
            history: "earlier, by a clock that is too fast",
            answered_at: &[1],
            ended: 10,
            skew: 250,
            expected: None,
        },
        Row {
            history: "the grant was never acknowledged",
            answered_at: &[],
            ended: 0,
            skew: 0,
            expected: None,
        },
        Row {
            history: "a second too early",
            answered_at: &[1],
            ended: 10,
            skew: 0,
            expected: Some((
                EARLY,
                "kept alive by a request at 1000000 µs, was ended at 10000000 µs",
            )),
        },
        Row {
            history: "as if it had not been renewed",
            answered_at: &[1, 8],
            ended: 12,
            skew: 0,
            expected: Some((EARLY, "kept alive by a request at 8000000 µs")),
        },
        Row {
            history: "earlier than the fastest clock allows",
            answered_at: &[1],
            ended: 8,
            skew: 250,
            expected: Some((EARLY, "1 of 10 s")),
        },
    ];
    for row in rows {
        let mut renewals = Renewals::default();
        for answered_at in row.answered_at {
            renewals.on_answer(ID, 10, answered_at * SECOND);
        }
        let check = renewals.ended(row.skew, ID, row.ended * SECOND);
        assert_eq!(renewals.expired, 1, "{}", row.history);
        expect(row.history, check, row.expected);
    }
}

#[test]
fn reporting_a_live_lease_as_gone_is_a_violation() {
    let alive = model(&[grant(1, 10)]);
    let gone = model(&[]);
    for (row, model, granted_at, floor, expected) in [
        ("the lease has expired", &gone, 2, 5, None),
        ("not yet known to be granted", &alive, 6, 5, None),
        (
            "the lease is alive",
            &alive,
            2,
            5,
            Some((EARLY, "was reported to its holder")),
        ),
    ] {
        let mut renewals = Renewals::default();
        renewals.granted(ID, granted_at);
        expect(row, renewals.missed(model, ID, floor), expected);
    }
}

#[test]
fn a_lease_without_keep_alives_must_expire() {
    let late = "a lease expires within a bounded delay";
    let never = |_| false;
    expect("no lease remains", finished(&model(&[]), never), None);
    let kept = |lease: LeaseId| lease.0 == 1;
    expect("kept alive", finished(&model(&[grant(1, 10)]), kept), None);
    let check = finished(&model(&[grant(1, 10)]), never);
    expect("one lease remains", check, Some((late, "1 is still alive")));
}
