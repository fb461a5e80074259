//! A full store raises an alarm, accepts deletions, and recovers automatically.

use bytes::Bytes;
use store_machine::Limits;
use store_machine::alarm::AlarmKind;
use store_machine::command::{Command, MemberChange};
use store_machine::error::Refusal;
use store_machine::reply::Reply;
use store_machine::request::{DeleteRequest, KeyRange, RangeEnd};
use store_member::effects::Notice;
use store_member::input::Input;
use store_member::response::{Body, Failure};

use crate::world::{World, put};

const QUOTA: u64 = 64 << 10;

fn full() -> World {
    let mut world = World::new(1, |config| {
        config.limits = Limits { quota_bytes: QUOTA };
    });
    world.start(1);
    world.run_until_idle();
    let value = "v".repeat(1_000);
    for i in 0..1_000 {
        let token = world.propose(1, put(&format!("k{i:03}"), &value));
        world.run_until_idle();
        if !world.acknowledged(token) {
            let refused = Err(Failure::Refused(Refusal::NoSpace));
            assert_eq!(world.outcome(token), Some(&refused));
            return world;
        }
    }
    panic!("the quota never mattered");
}

#[test]
fn the_quota_raises_an_alarm() {
    let world = full();
    assert_eq!(world.member(1).machine().alarms().len(), 1);
}

#[test]
fn the_alarm_clears_when_space_is_freed() {
    let mut world = full();
    let all = KeyRange {
        start: Bytes::from_static(b"k"),
        end: RangeEnd::Open,
    };
    let delete = Command::Delete(DeleteRequest {
        keys: all,
        prev_kv: false,
    });
    let token = world.propose(1, delete);
    world.run_until_idle();
    let deleted = |world: &World| match world.outcome(token) {
        Some(Ok(Body::Applied(Reply::Delete(reply)))) => reply.deleted,
        other => panic!("{other:?}"),
    };
    assert!(deleted(&world) > 10);
    let revision = world.member(1).machine().revision();
    let token = world.propose(1, Command::Compact { revision });
    world.run_until_idle();
    assert!(world.acknowledged(token));
    // It stays for a while, so that an operator who follows etcd's recipe can still disarm it.
    world.run_until_idle();
    assert_eq!(world.member(1).machine().alarms().len(), 1);
    world.pass_until(20_000, |world| {
        world.member(1).machine().alarms().is_empty()
    });
    let token = world.propose(1, put("again", "x"));
    world.run_until_idle();
    assert!(world.acknowledged(token));
}

#[test]
fn the_alarm_survives_a_restart_and_still_clears() {
    let mut world = full();
    world.crash(1, 0);
    world.start(1);
    world.run_until_idle();
    assert_eq!(world.member(1).machine().alarms().len(), 1);
    let refused = world.propose(1, put("no", "x"));
    world.run_until_idle();
    assert!(!world.acknowledged(refused));
}

#[test]
fn a_manual_alarm_stays_until_it_is_cleared_manually() {
    let mut world = World::started(1);
    world.run_until_idle();
    let (member, kind) = (1, AlarmKind::NoSpace);
    world.propose(1, Command::AlarmRaise { member, kind });
    world.pass(5_000);
    assert_eq!(world.member(1).machine().alarms().len(), 1);
    let refused = world.propose(1, put("no", "x"));
    world.run_until_idle();
    assert!(!world.acknowledged(refused));
    world.propose(1, Command::AlarmClear { member, kind });
    let token = world.propose(1, put("yes", "x"));
    world.run_until_idle();
    assert!(world.acknowledged(token));
}

#[test]
fn quota_usage_is_reported_once_per_threshold() {
    let mut world = full();
    let reporters = |world: &World| -> Vec<u64> {
        let notices = world.nodes[&1].notices.iter();
        let percents = notices.filter_map(|notice| match notice {
            Notice::SpaceUsed { percent, .. } => Some(*percent),
            _ => None,
        });
        percents.collect()
    };
    assert_eq!(reporters(&world), [80, 90]);
    world.pass(1_000);
    assert_eq!(reporters(&world), [80, 90]);
}

#[test]
fn members_with_different_quotas_enforce_the_leader_s_quota() {
    let mut world = World::new(3, |config| {
        config.limits = Limits {
            quota_bytes: QUOTA * config.id,
        };
        config.check_ms = 1_000;
    });
    world.unlimited = true;
    for id in 1..=3 {
        world.start(id);
    }
    let value = "v".repeat(1_000);
    for i in 0..300 {
        let leader = world.elect();
        world.propose(leader, put(&format!("k{i}"), &value));
        world.pass(10);
        if i % 60 == 59 {
            let token = world.token();
            world.turn_with(leader, Input::TransferLeadership { token, to: None });
            world.pass(500);
        }
    }
    world.pass(2_000);
    let sums: Vec<u64> = (1..=3)
        .map(|id| world.member(id).machine().metadata_checksum())
        .collect();
    assert_eq!(sums, [sums[0]; 3]);
    for id in 1..=3 {
        let kinds = world.member(id).machine().alarms();
        assert!(kinds.iter().all(|alarm| alarm.kind == AlarmKind::NoSpace));
    }
}

#[test]
fn a_full_disk_accepts_space_freeing_commands_and_tries_snapshots() {
    let mut world = World::started(1);
    world.run_until_idle();
    let token = world.propose(1, put("a", "x"));
    world.run_until_idle();
    assert!(world.acknowledged(token));
    world.turn_with(1, Input::DiskFull);
    world.run_until_idle();
    let refused = Err(Failure::Refused(Refusal::NoSpace));
    let token = world.propose(1, put("b", "x"));
    assert_eq!(world.outcome(token), Some(&refused));
    let delete = Command::Delete(DeleteRequest {
        keys: KeyRange {
            start: Bytes::from_static(b"a"),
            end: RangeEnd::Single,
        },
        prev_kv: false,
    });
    let token = world.propose(1, delete);
    let revision = world.member(1).machine().revision();
    world.run_until_idle();
    assert!(world.acknowledged(token));
    let compact = world.propose(1, Command::Compact { revision });
    world.pass(35_000);
    assert!(world.acknowledged(compact));
    // The log behind it can go.
    let (mark, _) = world.node(1).disk.snapshot.clone().unwrap();
    assert_eq!(mark.index, world.member(1).machine().applied().0);
    world.turn_with(1, Input::DiskFree);
    let token = world.propose(1, put("b", "x"));
    world.run_until_idle();
    assert!(world.acknowledged(token));
}

#[test]
fn the_alarm_of_a_removed_member_does_not_affect_the_next_alarm() {
    let mut world = World::new(3, |config| config.limits = Limits { quota_bytes: QUOTA });
    for id in 1..=3 {
        world.start(id);
    }
    let leader = world.elect();
    let other = leader % 3 + 1;
    let mut alarms_after = |command, ms| {
        world.propose(other, command);
        world.pass(ms);
        let machine = world.member(other).machine();
        (machine.alarms().len(), machine.revision())
    };
    let kib = |count: usize| "v".repeat(count << 10);
    assert_eq!(alarms_after(put("a", &kib(50)), 500).0, 0);
    assert_eq!(alarms_after(put("b", &kib(50)), 500).0, 1);
    let remove = Command::Members(MemberChange::Remove { id: leader });
    assert_eq!(alarms_after(remove, 3_000).0, 0);
    let (_, revision) = alarms_after(put("a", &kib(5)), 500);
    alarms_after(Command::Compact { revision }, 500);
    // More is free than at the first alarm, but nothing is freed after this refusal.
    assert_eq!(alarms_after(put("b", &kib(60)), 10_000).0, 1);
}
