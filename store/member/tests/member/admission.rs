//! Which members may vote and acknowledge, and which have lost that right: first starts, lost disks, old copies of disks.

use store_member::effects::Fatal;
use store_member::input::Token;

use crate::world::{World, put};

fn lost(world: &World, id: u64) -> bool {
    matches!(world.nodes[&id].ended, Some(Fatal::DiskLost { .. }))
}

/// A write that is acknowledged by the current leader.
fn write(world: &mut World, key: &str) -> Token {
    let leader = world.elect();
    let token = world.propose(leader, put(key, "1"));
    world.pass_until(5_000, |world| world.acknowledged(token));
    token
}

#[test]
fn a_new_cluster_begins_when_its_last_member_comes() {
    let mut world = World::new(3, |_| {});
    world.start(1);
    world.pass(500);
    world.start(2);
    world.pass(60_000);
    assert_eq!(
        world.leaders(),
        [] as [u64; 0],
        "two of three could be all that was left"
    );
    world.start(3);
    write(&mut world, "a");
    assert!(world.nodes.values().all(|node| node.ended.is_none()));
}

#[test]
fn a_first_start_survives_a_crash_at_every_moment() {
    for crashes_at in (0..1_500).step_by(50) {
        for kept in [0, 9] {
            for who in [vec![1], vec![1, 2], vec![1, 2, 3]] {
                let mut world = World::new(3, |_| {});
                for id in 1..=3 {
                    world.start(id);
                }
                world.pass(crashes_at);
                for id in &who {
                    world.crash(*id, kept);
                }
                world.pass(300);
                for id in who {
                    world.start(id);
                }
                write(&mut world, "a");
            }
        }
    }
}

#[test]
fn an_empty_disk_does_not_replace_an_acknowledged_write() {
    for leader_is_lost in [false, true] {
        let mut world = World::started(3);
        write(&mut world, "before");
        let leader = world.elect();
        let mut followers = world.ids();
        followers.retain(|id| *id != leader);
        let (old, other) = (followers[0], followers[1]);
        world.crash(old, 9);
        let token = world.propose(leader, put("acked", "yes"));
        world.pass_until(5_000, |world| world.acknowledged(token));
        let (lost_one, kept) = if leader_is_lost {
            (leader, other)
        } else {
            (other, leader)
        };
        world.crash(kept, 9);
        world.wipe(lost_one);
        // Together they would be a majority, and neither has the write.
        world.start(old);
        world.start(lost_one);
        world.pass(20_000);
        assert!(lost(&world, lost_one), "{:?}", world.nodes[&lost_one].ended);
        assert_eq!(world.leaders(), [] as [u64; 0]);
        world.start(kept);
        world.elect();
        world.pass(1_000);
        assert_eq!(world.value(old, "acked").as_deref(), Some("yes"));
    }
}

#[test]
fn two_empty_disks_wait_for_the_third_member_and_then_refuse() {
    let mut world = World::started(3);
    write(&mut world, "a");
    world.crash(3, 9);
    write(&mut world, "b");
    let kept = world.nodes[&3].disk.entries.clone();
    for id in [1, 2] {
        world.wipe(id);
        world.start(id);
    }
    world.pass(60_000);
    assert_eq!(world.leaders(), [] as [u64; 0]);
    world.start(3);
    world.pass(5_000);
    assert!(lost(&world, 1) && lost(&world, 2));
    assert!(world.nodes[&3].disk.entries.starts_with(&kept));
}

#[test]
fn losing_all_disks_starts_a_new_cluster() {
    let mut world = World::started(3);
    write(&mut world, "a");
    for id in 1..=3 {
        world.wipe(id);
    }
    world.wire.clear();
    for id in 1..=3 {
        world.start(id);
    }
    write(&mut world, "b");
    assert_eq!(world.value(1, "a"), None);
}

#[test]
fn an_old_copy_of_a_disk_is_refused_while_a_peer_remembers() {
    let mut world = World::started(3);
    write(&mut world, "a");
    let leader = world.elect();
    let id = world.ids().into_iter().find(|id| *id != leader).unwrap();
    world.pass(500);
    let copy = world.nodes[&id].disk.clone();
    write(&mut world, "b");
    world.pass(500);
    // As it was.
    world.crash(id, 9);
    world.start(id);
    world.pass(3_000);
    assert!(world.nodes[&id].ended.is_none());
    world.crash(id, 9);
    world.node(id).disk = copy;
    world.start(id);
    world.pass(3_000);
    let ended = &world.nodes[&id].ended;
    assert!(matches!(ended, Some(Fatal::LogLost { .. })), "{ended:?}");
}
