//! Histories of changes: one at a time, consistent with their responses, and only removed members exit.

use store_machine::MemberRecord;
use store_member::record::Voters;
use store_member::response::Forbidden;

use super::*;
use crate::invariants::example::{Expected, expect, member, members, slot};

const ONE: &str = "members change one at a time";
const FOLLOW: &str = "answers about members follow the log";

fn added(id: u64) -> MemberChange {
    MemberChange::Add(member(id, false))
}

fn added_to_learn(id: u64) -> MemberChange {
    MemberChange::Add(member(id, true))
}

/// The members after some changes to three voters.
fn after(changes: &[MemberChange]) -> Members {
    let mut members = members(3);
    for change in changes {
        members.change(change).expect("a change that can be made");
    }
    members
}

#[test]
fn members_change_one_at_a_time() {
    let rows: Vec<(&str, Members, Expected)> = vec![
        ("one comes", after(&[added(4)]), None),
        ("one goes", after(&[MemberChange::Remove { id: 2 }]), None),
        (
            "two learners",
            after(&[added_to_learn(4), added_to_learn(5)]),
            None,
        ),
        (
            "two come",
            after(&[added(4), added(5)]),
            Some((ONE, "entry 7 changes 2 voters")),
        ),
        (
            "one voter replaces another",
            after(&[added(4), MemberChange::Remove { id: 1 }]),
            Some((ONE, "entry 7 changes 2 voters")),
        ),
    ];
    for (row, now, expected) in rows {
        let mut memberships = Memberships::new(members(3));
        expect(row, memberships.changed(7, &now, None), expected);
    }
}

#[test]
fn a_change_answered_as_not_proposed_must_not_be_applied() {
    let mut memberships = Memberships::new(members(3));
    let order = memberships.ask(AdminRequest::Change(added(4)));
    let reported =
        memberships.answered(order, &Err(Failure::Forbidden(Forbidden::UnhealthyCluster)));
    expect("answered as not proposed", reported, None);
    let check = memberships.changed(7, &after(&[added(4)]), Some(&added(4)));
    let expected = Some((
        "a write reported as not applied is never applied",
        "was answered as not proposed and made by entry 7",
    ));
    expect("applied nevertheless", check, expected);
}

#[test]
fn the_response_to_a_change_must_match_its_outcome() {
    let list = |members: &Members| Ok(Body::Applied(Reply::Members(members.list())));
    let with_four = || after(&[added(4)]);
    let infos = |members: &Members| {
        let infos = members.list().into_iter().map(|it: MemberRecord| it.into());
        Ok(Body::Members(infos.collect()))
    };
    let refused = |refusal| Err(Failure::Refused(refusal));
    // The requests made while the members become 1 to 4.
    let rows: Vec<(&str, AdminRequest, Result<Body, Failure>, Expected)> = vec![
        (
            "done",
            AdminRequest::Change(added(4)),
            list(&with_four()),
            None,
        ),
        (
            "unknown",
            AdminRequest::Change(added(4)),
            Err(Failure::TimedOut),
            None,
        ),
        (
            "listed before",
            AdminRequest::List,
            infos(&members(3)),
            None,
        ),
        (
            "listed after",
            AdminRequest::List,
            infos(&with_four()),
            None,
        ),
        (
            "refused",
            AdminRequest::Change(MemberChange::Promote { id: 1 }),
            refused(Refusal::NotLearner),
            None,
        ),
        (
            "handed over",
            AdminRequest::HandOver(Some(2)),
            Ok(Body::Transferred(2)),
            None,
        ),
        (
            "acknowledged with the wrong members",
            AdminRequest::Change(added(4)),
            list(&members(3)),
            Some((FOLLOW, "is answered with Ok(Applied(Members(")),
        ),
        (
            "acknowledged, but never applied",
            AdminRequest::Change(added(5)),
            list(&with_four()),
            Some((FOLLOW, "which matches no membership since index 1")),
        ),
        (
            "refused for no reason",
            AdminRequest::Change(MemberChange::Promote { id: 1 }),
            refused(Refusal::MemberNotFound),
            Some((FOLLOW, "MemberNotFound")),
        ),
        (
            "a member list that never existed",
            AdminRequest::List,
            infos(&after(&[MemberChange::Remove { id: 1 }])),
            Some((FOLLOW, "Members")),
        ),
        (
            "handed over without a target",
            AdminRequest::HandOver(None),
            Ok(Body::Transferred(9)),
            Some((FOLLOW, "Transferred(9)")),
        ),
    ];
    for (row, request, outcome, expected) in rows {
        let mut memberships = Memberships::new(members(3));
        let order = memberships.ask(request);
        memberships
            .changed(7, &with_four(), Some(&added(4)))
            .expect("one voter joins");
        expect(row, memberships.answered(order, &outcome), expected);
    }
}

#[test]
fn each_membership_request_is_answered_once() {
    let once = "every request is answered once";
    let infos: Vec<_> = members(3).list().into_iter().map(Into::into).collect();
    let mut memberships = Memberships::new(members(3));
    let order = memberships.ask(AdminRequest::List);
    let _ = memberships.arrives(order, 0, 1);
    let there = |host: usize, incarnation: u64| (host, incarnation) == (0, 1);
    expect(
        "gone with its process",
        memberships.finished(|_, _| false),
        None,
    );
    let waits = memberships.finished(there);
    expect("never", waits, Some((once, "List was never answered")));
    let first = memberships.answered(order, &Ok(Body::Members(infos.clone())));
    expect(
        "once",
        first.and_then(|()| memberships.finished(there)),
        None,
    );
    let again = memberships.answered(order, &Ok(Body::Members(infos)));
    expect("twice", again, Some((once, "List is answered again")));
}

#[test]
fn a_leader_proposes_one_change_after_an_entry_of_its_term() {
    let early = "members change after an entry of the term is committed";
    // (terms of the log, which entry changes members, applied, where the next is proposed, expected)
    type Row = (&'static str, &'static [u64], Option<u64>, u64, Expected);
    let rows: [Row; 4] = [
        ("after its first entry", &[1, 1, 2, 2], Some(2), 3, None),
        (
            "after a change that is applied",
            &[1, 2, 2, 2],
            Some(3),
            4,
            None,
        ),
        (
            "while another is uncommitted",
            &[1, 1, 2, 2],
            Some(4),
            3,
            Some((ONE, "at entry 5, while entry 4 is uncommitted; applied 3")),
        ),
        (
            "before its first entry is committed",
            &[1, 1, 2, 2],
            None,
            2,
            Some((early, "has applied 2 of Some(1)")),
        ),
    ];
    for (row, terms, change, applied, expected) in rows {
        let mut log = Shadow::default();
        for (index, term) in (1..).zip(terms) {
            let mut slot = slot(*term, "x");
            if Some(index) == change {
                slot.kind = EntryKind::MembersJoint;
            }
            log.push(index, slot);
        }
        expect(row, proposed(1, &log, applied, (5, 2)), expected);
    }
}

#[test]
fn a_snapshot_carries_the_members_of_its_index() {
    let mark = |index, voters: &[u64]| Mark {
        index,
        term: 1,
        voters: Voters {
            voters: voters.to_vec(),
            ..Voters::default()
        },
    };
    let mut memberships = Memberships::new(members(3));
    memberships
        .changed(7, &after(&[added(4)]), Some(&added(4)))
        .expect("one voter joins");
    let invariant = "a snapshot carries its members";
    for (row, mark, expected) in [
        ("before the change", mark(6, &[1, 2, 3]), None),
        ("in another order", mark(7, &[4, 2, 1, 3]), None),
        (
            "too early",
            mark(6, &[1, 2, 3, 4]),
            Some((invariant, "at entry 6 names")),
        ),
        (
            "too late",
            mark(9, &[1, 2, 3]),
            Some((invariant, "at entry 9 names")),
        ),
    ] {
        expect(row, memberships.marked(1, &mark), expected);
    }
}

#[test]
fn only_a_removed_member_may_exit_as_removed() {
    let mut memberships = Memberships::new(members(3));
    let invariant = "only a removed member exits as removed";
    let check = memberships.ended_as_removed(3);
    expect("a member", check, Some((invariant, "was never removed")));
    let gone = after(&[MemberChange::Remove { id: 3 }]);
    memberships
        .changed(7, &gone, None)
        .expect("one voter leaves");
    expect("removed", memberships.ended_as_removed(3), None);
}

#[test]
fn one_change_may_be_decided_by_the_voters_before_it() {
    let moved = |id: u64, url: &str| MemberChange::Update {
        id,
        peer_urls: vec![url.to_owned()],
    };
    let promoted = MemberChange::Promote { id: 5 };
    // Changes from entry 7 on, and the voters that may decide on the entry after them.
    type Row<'a> = (&'static str, Vec<MemberChange>, [&'a [u64]; 2]);
    let rows: [Row; 7] = [
        ("none", vec![], [&[1, 2, 3], &[1, 2, 3]]),
        ("one comes", vec![added(4)], [&[1, 2, 3, 4], &[1, 2, 3]]),
        (
            "one goes",
            vec![MemberChange::Remove { id: 3 }],
            [&[1, 2], &[1, 2, 3]],
        ),
        (
            "one joins, and others change addresses before that is committed",
            vec![added(4), moved(3, "p30"), moved(2, "p20")],
            [&[1, 2, 3, 4], &[1, 2, 3]],
        ),
        (
            "one joins, and a learner is added once that is committed",
            vec![added(4), added_to_learn(5)],
            [&[1, 2, 3, 4], &[1, 2, 3, 4]],
        ),
        (
            "a learner changes its address and is promoted",
            vec![added_to_learn(5), moved(5, "p50"), promoted],
            [&[1, 2, 3, 5], &[1, 2, 3]],
        ),
        (
            "two join: the first change is committed by then",
            vec![added(4), moved(3, "p30"), added(5)],
            [&[1, 2, 3, 4, 5], &[1, 2, 3, 4]],
        ),
    ];
    for (row, changes, expected) in rows {
        let mut memberships = Memberships::new(members(3));
        let end = 7 + changes.len() as u64;
        for (index, made) in (7..).zip(1..=changes.len()) {
            let now = after(&changes[..made]);
            let change = memberships.changed(index, &now, changes.get(made - 1));
            expect(row, change, None);
        }
        assert_eq!(memberships.may_decide(end), expected, "{row}");
        assert_eq!(memberships.may_decide(7), [[1, 2, 3], [1, 2, 3]], "{row}");
        assert_eq!(memberships.changes(), changes.len(), "{row}");
        let last = if changes.is_empty() { 1 } else { end - 1 };
        assert_eq!(memberships.last_change(), last, "{row}");
    }
}
