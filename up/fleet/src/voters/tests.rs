//! A table of decisions, and the rules that hold for every small view.

use super::*;

const REPLACE_AFTER_MS: u64 = 1_000;

/// Each host is described by its part (`voter`, `learner` or `spare`) and its conditions. Hosts and their members are
/// numbered from 1, and the first one leads.
fn view(hosts: &[&str], voters_wanted: usize) -> View {
    let mut view = View {
        leader: 1,
        members: Vec::new(),
        hosts: Vec::new(),
        voters_wanted,
        replace_after_ms: REPLACE_AFTER_MS,
    };
    for (id, words) in (1..).zip(hosts) {
        let is = |word| words.contains(word);
        if !is("spare") {
            view.members.push(StoreMember {
                id,
                host: id.to_string(),
                learner: is("learner"),
                started: !is("new"),
            });
        }
        let contact = if is("dead") || is("silent") {
            let ms = REPLACE_AFTER_MS - u64::from(is("silent"));
            Contact::Silent { ms }
        } else if is("old-copy") {
            answered(Some(99), false)
        } else if is("spare") || is("wiped") || is("new") {
            answered(None, false)
        } else {
            answered(Some(id), !is("behind"))
        };
        if !is("unlisted") {
            view.hosts.push(Candidate {
                id: id.to_string(),
                leaving: is("leaving"),
                contact,
            });
        }
    }
    view
}

const fn answered(member_id: Option<u64>, caught_up: bool) -> Contact {
    Contact::Answered {
        member_id,
        caught_up,
    }
}

/// Voters wanted, the hosts, and the next change.
const TABLE: &str = "
    3 | voter | none
    3 | voter, spare | add 2
    3 | voter, spare silent | none
    3 | voter, spare old-copy | none
    3 | voter, spare leaving | none
    3 | voter, learner | none
    3 | voter, learner silent | none
    3 | voter, learner dead | remove 2
    3 | voter, learner, spare | add 3
    3 | voter, learner, learner new | none
    3 | voter, learner, learner behind | none
    3 | voter, learner, learner | promote 2
    3 | voter, voter, learner | promote 3
    3 | voter, voter, spare dead | none
    3 | voter, voter, voter, spare | add 4
    3 | voter, voter, voter, learner, spare | none
    3 | voter, voter, voter, learner, learner behind | remove 5
    3 | voter, voter, voter, learner dead, spare | remove 4
    3 | voter, voter, voter dead, learner dead, learner new | remove 4
    3 | voter, voter, voter, learner dead, learner | remove 4
    3 | voter, voter, voter silent, learner | none
    3 | voter, voter, voter dead | none
    3 | voter, voter, voter dead, learner behind | none
    3 | voter, voter, voter dead, learner | promote 4
    3 | voter, voter, voter dead, voter | remove 3
    3 | voter, voter behind, voter dead, learner | none
    3 | voter, voter, voter wiped | remove 3
    3 | voter, voter, voter old-copy | remove 3
    3 | voter, voter, voter unlisted, spare | remove 3
    3 | voter, voter silent, voter wiped | none
    3 | voter, learner wiped | remove 2
    3 | voter leaving | none
    3 | voter, learner leaving | remove 2
    3 | voter leaving, spare | add 2
    3 | voter leaving, learner | promote 2
    3 | voter leaving, voter | transfer 2
    3 | voter, voter leaving | remove 2
    3 | voter, voter | remove 2
    3 | voter, voter, voter leaving | remove 3
    3 | voter, voter, voter leaving, learner behind | none
    3 | voter, voter, voter leaving, learner | promote 4
    3 | voter, voter, voter leaving, spare dead | remove 3
    3 | voter, voter leaving, voter dead | remove 3
    3 | voter, voter leaving, voter dead, spare dead | none
    3 | voter leaving, voter leaving, voter dead, learner | promote 4
    5 | voter, voter, voter, learner | none
    5 | voter, voter, voter, learner, learner | promote 4
    5 | voter, voter, voter, voter dead, voter dead | none
    3 | voter, voter, voter, voter, voter silent | remove 5
    3 | voter, voter, voter, voter, voter | remove 2
    0 | voter, voter, voter | none
";

#[test]
fn each_view_gives_its_change() {
    for line in TABLE.trim().lines() {
        let cells: Vec<&str> = line.trim().split(" | ").collect();
        let hosts: Vec<&str> = cells[1].split(", ").collect();
        let actual = match view(&hosts, cells[0].parse().unwrap()).next_change() {
            None => "none".to_owned(),
            Some(Change::Add { host }) => format!("add {host}"),
            Some(Change::Promote { id }) => format!("promote {id}"),
            Some(Change::Remove { id }) => format!("remove {id}"),
            Some(Change::TransferLeadership { to }) => format!("transfer {to}"),
        };
        assert_eq!(actual, cells[2], "{line}");
    }
}

/// The kinds of host in the larger views.
const COMMON: [&str; 8] = [
    "voter",
    "voter leaving",
    "voter dead",
    "voter wiped",
    "learner",
    "learner dead",
    "spare",
    "spare dead",
];

const RARE: [&str; 17] = [
    "voter behind",
    "voter behind leaving",
    "voter silent",
    "voter silent leaving",
    "voter dead leaving",
    "voter wiped leaving",
    "voter unlisted",
    "learner new",
    "learner behind",
    "learner silent",
    "learner leaving",
    "learner dead leaving",
    "learner wiped",
    "learner unlisted",
    "spare old-copy",
    "spare silent",
    "spare leaving",
];

/// Checks `hosts`, and every extension by up to `more` hosts of these kinds, in one order.
fn enumerate<'a>(hosts: &mut Vec<&'a str>, kinds: &[&'a str], more: usize, check: fn(&View)) {
    check(&view(hosts, 3));
    if hosts.len() >= 5 {
        check(&view(hosts, 5));
    }
    for (at, kind) in kinds.iter().enumerate().filter(|_| more > 0) {
        hosts.push(kind);
        enumerate(hosts, &kinds[at..], more - 1, check);
        hosts.pop();
    }
}

/// Up to four hosts of all kinds, and up to seven of the common kinds.
fn for_small_views(check: fn(&View)) {
    let all = [&COMMON[..], &RARE[..]].concat();
    for leader in ["voter", "voter leaving"] {
        enumerate(&mut vec![leader], &all, 3, check);
        enumerate(&mut vec![leader], &COMMON, 6, check);
    }
}

fn has_majority(view: &View) -> bool {
    let current = view.voters().filter(|member| view.is_current(member));
    current.count() * 2 > view.voters().count()
}

/// Carries out a change. An added member has an id above 100.
fn apply(view: &mut View, change: &Change) {
    match change {
        Change::Add { host } => view.members.push(StoreMember {
            id: 100 + host.parse::<u64>().unwrap(),
            host: host.clone(),
            learner: true,
            started: false,
        }),
        Change::Promote { id } => {
            let member = view.members.iter_mut().find(|member| member.id == *id);
            member.unwrap().learner = false;
        }
        Change::Remove { id } => view.members.retain(|member| member.id != *id),
        Change::TransferLeadership { to } => view.leader = *to,
    }
}

/// Asserts the rules of a single change, and carries it out.
fn step(view: &mut View, change: &Change) {
    let before = view.clone();
    apply(view, change);
    let holds = |rule: bool, name: &str| assert!(rule, "{name}: {change:?} in {before:#?}");
    let member = |id: u64| before.members.iter().find(|it| it.id == id).unwrap();
    let has_same_voters = before.voters().eq(view.voters());
    holds(has_same_voters || has_majority(view), "a majority works");
    match *change {
        Change::Add { ref host } => {
            let is_free = before.members.iter().all(|it| it.host != *host);
            holds(is_free, "a host has one member");
        }
        Change::Promote { id } | Change::TransferLeadership { to: id } => {
            let is_promotion = matches!(change, Change::Promote { .. });
            let is_fit = before.health(member(id)) == Health::Current;
            holds(is_fit, "the member is current and stays");
            holds(member(id).learner == is_promotion, "it has the right part");
        }
        Change::Remove { id } => {
            holds(id != before.leader, "the leader stays");
            holds(id < 100, "an added member stays");
            let must_go = before.health(member(id)) <= Health::Leaving;
            let remain = view.voters_above(Health::Leaving) >= before.target();
            holds(has_same_voters || must_go || remain, "enough voters remain");
        }
    }
}

/// Members start and catch up, removed copies are discarded, hosts without a member leave, and silent hosts return or die.
fn wait(view: &mut View, silent_return: bool) {
    for host in &mut view.hosts {
        let member = view.members.iter_mut().find(|it| it.host == host.id);
        let member_id = match host.contact {
            Contact::Answered { member_id, .. } => member_id,
            Contact::Silent { ms } if silent_return && ms < REPLACE_AFTER_MS => {
                member.as_ref().map(|member| member.id)
            }
            Contact::Silent { .. } => {
                host.contact = Contact::Silent { ms: u64::MAX };
                continue;
            }
        };
        host.contact = match member {
            Some(member) if !member.started || member_id == Some(member.id) => {
                member.started = true;
                answered(Some(member.id), true)
            }
            _ => answered(None, false),
        };
    }
    let has_member = |host: &Candidate| view.members.iter().any(|it| it.host == host.id);
    view.hosts.retain(|host| !host.leaving || has_member(host));
}

/// Makes changes and waits until nothing happens any more.
fn settled(start: &View, silent_return: bool) -> View {
    let mut view = start.clone();
    for _ in 0..40 {
        if let Some(change) = view.next_change() {
            step(&mut view, &change);
            continue;
        }
        let before = (view.members.clone(), view.hosts.clone());
        wait(&mut view, silent_return);
        if view.members == before.0 && view.hosts == before.1 {
            return view;
        }
    }
    panic!("the changes never end: {start:#?}");
}

fn assert_wanted(start: &View, end: &View) {
    let holds = |rule: bool, name: &str| assert!(rule, "{name}: {start:#?} became {end:#?}");
    let is_alive = |host: &&Candidate| matches!(host.contact, Contact::Answered { .. });
    let alive = end.hosts.iter().filter(is_alive);
    let alive = alive.filter(|host| !host.leaving).count();
    let is_well = |member: &&StoreMember| end.health(member) == Health::Current;
    let voters = end.voters().filter(is_well).count();
    let copies = end.learners().filter(is_well).count();
    let target = end.target();
    holds(voters + copies == alive.min(target + 1), "copies");
    if alive >= target {
        holds(voters == target, "live voters");
        holds(end.voters().count() == target, "no other voters");
        holds(end.hosts.iter().all(|host| !host.leaving), "hosts leave");
    }
    for member in &end.members {
        if end.health(member) <= Health::Leaving {
            let mut without = end.clone();
            apply(&mut without, &Change::Remove { id: member.id });
            let is_needed = !has_majority(&without) || voters == 0;
            holds(is_needed && copies == 0, "only a needed member is kept");
        }
    }
}

#[test]
fn every_small_view_gives_a_safe_change() {
    for_small_views(|view| {
        if let Some(change) = view.next_change() {
            step(&mut view.clone(), &change);
        }
    });
}

#[test]
fn every_small_view_with_a_majority_reaches_the_wanted_members_by_safe_changes() {
    for_small_views(|view| {
        if !has_majority(view) {
            return;
        }
        assert_wanted(view, &settled(view, false));
        let silent = Contact::Silent {
            ms: REPLACE_AFTER_MS - 1,
        };
        if view.hosts.iter().any(|host| host.contact == silent) {
            assert_wanted(view, &settled(view, true));
        }
    });
}

#[test]
fn the_only_voter_of_two_hosts_hands_over_and_leaves() {
    let end = settled(&view(&["voter leaving", "spare"], 3), false);
    assert_eq!(
        (end.leader, end.members.len(), end.hosts.len()),
        (102, 1, 1)
    );
}
