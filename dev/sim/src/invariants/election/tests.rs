//! Histories of reigns: at most one leader in a term, each with every committed entry.

use super::*;
use crate::invariants::example::{Expected, expect, log, put, reference};

/// Successive leaders with their logs; entries 2 and 3 were committed in term 1.
struct Row {
    history: &'static str,
    /// Term, member and incarnation, terms of its log.
    leaders: &'static [(u64, (u64, u64), &'static [u64])],
    expected: Expected,
}

#[test]
fn a_term_has_one_leader_with_all_committed_entries() {
    let rows = [
        Row {
            history: "one after the other",
            leaders: &[
                (1, (1, 1), &[1, 1, 1]),
                (2, (2, 1), &[1, 1, 1]),
                (4, (1, 2), &[1, 1, 1, 2]),
            ],
            expected: None,
        },
        Row {
            history: "the same leader is reported again",
            leaders: &[(2, (2, 1), &[1, 1, 1]), (2, (2, 1), &[1, 1, 1])],
            expected: None,
        },
        Row {
            history: "a leader elected before the commit learns of it late",
            leaders: &[(1, (3, 1), &[1])],
            expected: None,
        },
        Row {
            history: "two in one term",
            leaders: &[(2, (2, 1), &[1, 1, 1]), (2, (3, 1), &[1, 1, 1])],
            expected: Some((
                "election safety",
                "member 3 (incarnation 1) and (2, 1) both led",
            )),
        },
        Row {
            history: "an earlier incarnation in the same term",
            leaders: &[(2, (2, 1), &[1, 1, 1]), (2, (2, 2), &[1, 1, 1])],
            expected: Some(("election safety", "member 2 (incarnation 2)")),
        },
        Row {
            history: "a committed entry is missing",
            leaders: &[(2, (2, 1), &[1, 1])],
            expected: Some((
                "leader completeness",
                "without entry 3 of term 1: it has None",
            )),
        },
        Row {
            history: "another entry is in its place",
            leaders: &[(3, (2, 1), &[1, 1, 2])],
            expected: Some(("leader completeness", "it has Some(2)")),
        },
    ];
    for row in rows {
        let reference = reference(&[put("a", "1"), put("b", "2")]);
        let mut elections = Elections::default();
        let mut check = Ok(());
        for (term, who, terms) in row.leaders {
            check = check.and_then(|()| elections.leads(*term, *who, &log(terms), &reference));
        }
        expect(row.history, check, row.expected);
    }
}

#[test]
fn a_leader_s_snapshot_counts_as_the_entries_it_covers() {
    let reference = reference(&[put("a", "1"), put("b", "2")]);
    let mut log = Shadow::default();
    log.restart(9, 1);
    let check = Elections::default().leads(2, (1, 1), &log, &reference);
    expect("a snapshot above all that is committed", check, None);
}

#[test]
fn a_member_must_not_send_in_a_term_that_is_not_on_disk() {
    let invariant = "no message is sent before its term is durable";
    for (term, durable, expected) in [
        (3, 3, None),
        (2, 3, None),
        (
            4,
            3,
            Some((invariant, "member 1 sends in term 4 and has 3 on disk")),
        ),
    ] {
        expect("a word", check_sent(1, term, durable), expected);
    }
}
