//! A crashed leader is replaced at once, and a live one is not.

use raft::eraftpb::MessageType;
use store_member::PeerMessage;
use store_member::input::{Input, Read};
use store_member::response::{Body, Consistency};

use crate::leases::{exists, grant, keep_alive};
use crate::world::{World, put, range, value_of};

/// A settled cluster, its leader, and its followers in the order of their ids.
fn started(members: u64) -> (World, u64, Vec<u64>) {
    let mut world = World::started(members);
    let leader = world.elect();
    world.pass(500);
    let followers = world.ids().into_iter().filter(|&id| id != leader).collect();
    (world, leader, followers)
}

/// Tells these members that `member` is down. Nothing is delivered yet.
fn report_down(world: &mut World, member: u64, to: &[u64]) {
    for &id in to {
        world.turn_with(id, Input::PeerDown { member });
    }
}

fn isolate(world: &mut World, id: u64, from: &[u64]) {
    for &other in from {
        world.cut.extend([(id, other), (other, id)]);
    }
}

fn term(world: &World, id: u64) -> u64 {
    world.member(id).header().term
}

/// The leader in a member's status, on which health checks and requests that require a leader depend. The metrics, the
/// streams that require a leader and the fleet use the count, which must agree.
fn reported_leader(world: &mut World, id: u64) -> u64 {
    let token = world.read(id, Read::Status, Consistency::Serializable);
    let Some(Ok(Body::Status(status))) = world.outcome(token) else {
        panic!("member {id} has no status");
    };
    assert_eq!(status.leader, world.member(id).counts().leader);
    status.leader
}

/// Delivers the messages of one type on one link, and leaves the others on the wire.
fn deliver_only(world: &mut World, kind: MessageType, link: (u64, u64)) {
    let (chosen, others) = std::mem::take(&mut world.wire)
        .into_iter()
        .partition::<Vec<_>, _>(|(from, envelope)| {
            (*from, envelope.to) == link
                && matches!(&envelope.message, PeerMessage::Raft(raft) if raft.get_msg_type() == kind)
        });
    assert!(!chosen.is_empty(), "no {kind:?} on {link:?}");
    world.wire = others.into();
    for (from, envelope) in chosen {
        let message = envelope.message;
        world.turn_with(envelope.to, Input::PeerMessage { from, message });
    }
}

#[test]
fn a_crashed_leader_is_replaced_by_one_election_before_any_time_passes() {
    for members in [3, 4, 5, 7] {
        for first in 0..members - 1 {
            let (mut world, leader, mut followers) = started(members);
            let before = term(&world, leader);
            world.crash(leader, 0);
            let forwarded = world.propose(followers[1], put("a", "1"));
            followers.rotate_left(usize::try_from(first).unwrap());
            report_down(&mut world, leader, &followers);
            world.run_until_idle();
            assert!(world.acknowledged(forwarded), "{members} members, {first}");
            assert_eq!(term(&world, followers[0]), before + 1);
        }
    }
}

#[test]
fn followers_may_notice_the_crash_one_after_the_other() {
    for members in [3, 5] {
        for is_reversed in [false, true] {
            let (mut world, leader, mut followers) = started(members);
            world.crash(leader, 0);
            if is_reversed {
                followers.reverse();
            }
            for &follower in &followers {
                report_down(&mut world, leader, &[follower]);
                world.run_until_idle();
            }
            world.pass_until(20, |world| world.leaders().len() == 1);
        }
    }
}

#[test]
fn a_first_candidate_with_the_shorter_log_yields() {
    let (mut world, leader, followers) = started(3);
    world.cut.insert((leader, followers[0]));
    let write = world.propose(leader, put("a", "1"));
    world.run_until_idle();
    assert!(world.acknowledged(write));
    world.crash(leader, 0);
    report_down(&mut world, leader, &followers);
    world.run_until_idle();
    assert_eq!(world.leaders(), [followers[1]]);
    assert_eq!(world.value(followers[0], "a").as_deref(), Some("1"));
}

#[test]
fn five_members_replace_a_leader_that_dies_with_a_follower() {
    let (mut world, leader, followers) = started(5);
    world.crash(leader, 0);
    world.crash(followers[0], 0);
    report_down(&mut world, leader, &followers);
    world.run_until_idle();
    assert_eq!(world.leaders(), [followers[1]]);
}

#[test]
fn a_split_vote_is_repeated_without_a_timeout() {
    let (mut world, leader, followers) = started(5);
    let before = term(&world, leader);
    let [best, second, third, fourth] = followers[..] else {
        panic!("{followers:?}");
    };
    world.crash(leader, 0);
    report_down(&mut world, leader, &followers);
    // Both win a pre-vote before they hear of each other.
    for candidate in [second, best] {
        for voter in [third, fourth] {
            let (request, response) = ((candidate, voter), (voter, candidate));
            deliver_only(&mut world, MessageType::MsgRequestPreVote, request);
            deliver_only(&mut world, MessageType::MsgRequestPreVoteResponse, response);
        }
        world.sync(candidate);
    }
    deliver_only(&mut world, MessageType::MsgRequestVote, (best, third));
    deliver_only(&mut world, MessageType::MsgRequestVote, (second, fourth));
    world.pass(20);
    assert_eq!(world.leaders(), [best]);
    assert_eq!(term(&world, best), before + 2);
}

#[test]
fn a_slow_disk_delays_the_election_but_does_not_restart_it() {
    for slow in 0..2 {
        let (mut world, leader, followers) = started(3);
        let before = term(&world, leader);
        world.stalled.insert(followers[slow]);
        world.crash(leader, 0);
        report_down(&mut world, leader, &followers);
        world.pass(600);
        assert_eq!(
            world.leaders(),
            [0_u64; 0],
            "a vote counts once it is durable"
        );
        world.stalled.clear();
        world.run_until_idle();
        assert_eq!(world.leaders(), [followers[0]]);
        assert_eq!(term(&world, followers[0]), before + 1);
    }
}

#[test]
fn a_candidate_waits_until_its_log_is_durable() {
    let (mut world, leader, followers) = started(3);
    world.stalled.insert(followers[0]);
    world.propose(leader, put("a", "1"));
    world.run_until_idle();
    world.crash(leader, 0);
    report_down(&mut world, leader, &followers);
    world.pass(300);
    assert_eq!(world.leaders(), [0_u64; 0]);
    world.stalled.clear();
    world.run_until_idle();
    assert_eq!(world.leaders(), [followers[0]]);
}

#[test]
fn a_lost_connection_alone_starts_no_election() {
    let (mut world, leader, followers) = started(3);
    let before = term(&world, leader);
    isolate(&mut world, leader, &followers);
    for &follower in &followers {
        world.turn_with(follower, Input::PeerUnreachable { member: leader });
    }
    world.pass(300);
    world.cut.clear();
    world.pass(2_000);
    assert_eq!(world.leaders(), [leader]);
    assert_eq!(term(&world, leader), before);
}

#[test]
fn a_minority_that_is_refused_every_second_causes_no_election() {
    for (members, refused) in [(3, 0..1), (3, 1..2), (5, 0..2), (5, 2..4)] {
        let (mut world, leader, followers) = started(members);
        let (before, refused) = (term(&world, leader), &followers[refused]);
        let changes = world.member(refused[0]).counts().leader_changes;
        for _ in 0..10 {
            isolate(&mut world, leader, refused);
            report_down(&mut world, leader, refused);
            world.pass(500);
            assert_eq!(reported_leader(&mut world, refused[0]), leader);
            world.cut.clear();
            world.pass(500);
        }
        assert_eq!(world.leaders(), [leader]);
        assert!(world.ids().into_iter().all(|id| term(&world, id) == before));
        assert_eq!(world.member(refused[0]).counts().leader_changes, changes);
    }
}

#[test]
fn the_crash_of_a_follower_starts_no_election() {
    let (mut world, leader, followers) = started(3);
    world.crash(followers[0], 0);
    report_down(&mut world, followers[0], &[leader, followers[1]]);
    assert!(world.wire.is_empty());
    assert!(world.member(followers[1]).ready());
}

#[test]
fn the_survivor_of_three_elects_nobody_and_says_so_after_the_timeout() {
    let (mut world, leader, followers) = started(3);
    let (before, survivor) = (term(&world, leader), followers[0]);
    for dead in [leader, followers[1]] {
        world.crash(dead, 0);
        report_down(&mut world, dead, &[survivor]);
    }
    let write = world.propose(survivor, put("a", "1"));
    world.pass(1_100);
    assert_eq!(reported_leader(&mut world, survivor), 0);
    world.pass(10_000);
    assert_eq!(world.leaders(), [0_u64; 0]);
    assert_eq!(term(&world, survivor), before);
    assert!(matches!(world.outcome(write), Some(Err(_))));
}

#[test]
fn clients_see_no_moment_without_a_leader() {
    let (mut world, leader, followers) = started(3);
    let changes = world.member(followers[1]).counts().leader_changes;
    world.crash(leader, 0);
    report_down(&mut world, leader, &followers);
    loop {
        for &follower in &followers {
            assert_ne!(reported_leader(&mut world, follower), 0);
        }
        if !(world.deliver() || world.sync(followers[0]) || world.sync(followers[1])) {
            break;
        }
    }
    assert_eq!(reported_leader(&mut world, followers[1]), followers[0]);
    let counts = world.member(followers[1]).counts();
    assert_eq!(counts.leader_changes, changes + 1);
}

/// The old leader has no reason to doubt itself yet, so only the confirmation of each request protects its clients.
#[test]
fn a_leader_that_was_taken_for_dead_serves_no_read_and_renews_no_lease() {
    let (mut world, old, followers) = started(3);
    grant(&mut world, old, 9, 10);
    world.propose(old, put("lock", "old"));
    world.run_until_idle();
    isolate(&mut world, old, &followers);
    report_down(&mut world, old, &followers);
    let write = world.propose(followers[0], put("lock", "new"));
    world.run_until_idle();
    assert!(world.acknowledged(write) && world.member(old).is_leader());

    let read = world.read(old, Read::Range(range("lock")), Consistency::Linearizable);
    let renewal = keep_alive(&mut world, old, 9);
    let stale_write = world.propose(old, put("other", "1"));
    world.pass(500);
    for token in [read, renewal, stale_write] {
        assert_eq!(world.outcome(token), None);
    }
    world.cut.clear();
    world.pass(500);
    assert_eq!(
        value_of(world.outcome(read).unwrap()).as_deref(),
        Some("new")
    );
    assert!(world.acknowledged(renewal));
}

#[test]
fn no_lease_expires_early_after_a_failover() {
    // Before and after the checkpoints, which begin at half of the TTL.
    for crash_after_ms in [0, 4_000, 5_500, 9_900] {
        let (mut world, leader, followers) = started(3);
        grant(&mut world, leader, 9, 10);
        world.pass(6_000);
        let renewal = keep_alive(&mut world, followers[1], 9);
        assert!(world.acknowledged(renewal));
        world.pass(crash_after_ms);
        world.crash(leader, 0);
        report_down(&mut world, leader, &followers);
        world.pass(10_000 - crash_after_ms);
        assert!(exists(&world, followers[0], 9), "{crash_after_ms}");
        world.pass_until(12_000, |world| !exists(world, followers[0], 9));
    }
}

/// A member behind a TCP proxy is never told of the crash.
#[test]
fn a_mixed_cluster_elects_at_once_with_a_new_majority_and_else_after_the_timeout() {
    for (members, new, within_ms) in [
        (5, 1..4, 0),
        (5, 0..2, 1_100),
        (3, 0..1, 1_100),
        (3, 1..2, 1_100),
    ] {
        let (mut world, leader, followers) = started(members);
        world.crash(leader, 0);
        report_down(&mut world, leader, &followers[new]);
        world.pass_until(within_ms, |world| world.leaders().len() == 1);
    }
}
