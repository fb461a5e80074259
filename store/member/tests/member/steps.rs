//! Long reads and commands take many turns, and the member does its other work in between.

use bytes::Bytes;
use store_machine::command::Command;
use store_machine::reply::Reply;
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, RangeEnd, RangeRequest, Relation, TxnOp,
    TxnRequest,
};
use store_machine::revision::{LeaseId, Revision};
use store_member::input::{Input, Read, StreamEvent, Token};
use store_member::response::{Body, Consistency, Failure};
use store_watch::batch::{Batch, StreamId};
use store_watch::watcher::WatchSpec;

use crate::world::{World, put, put_leased, range, value_of};

const KEYS: usize = 300;
const LEASE: LeaseId = LeaseId(9);

/// Returns members that take one key per step, and their leader. All keys have the lease.
fn filled(members: u64) -> (World, u64) {
    let mut world = World::new(members, |config| config.step_keys = 1);
    for id in world.ids() {
        world.start(id);
    }
    let leader = world.elect();
    let grant = Command::LeaseGrant {
        id: LEASE,
        ttl_seconds: 600,
    };
    world.propose(leader, grant);
    for number in 0..KEYS {
        world.propose(leader, put_leased(&format!("k{number:03}"), "old", LEASE));
    }
    world.pass(200);
    (world, leader)
}

fn all() -> KeyRange {
    KeyRange {
        start: Bytes::from_static(b"k"),
        end: RangeEnd::Open,
    }
}

fn delete_all() -> DeleteRequest {
    DeleteRequest {
        keys: all(),
        prev_kv: false,
    }
}

fn comparison() -> TxnRequest {
    TxnRequest {
        compare: vec![Compare {
            keys: all(),
            relation: Relation::Equal,
            target: CompareTarget::Value(Bytes::from_static(b"old")),
        }],
        success: vec![TxnOp::Range(RangeRequest::latest(all()))],
        failure: Vec::new(),
    }
}

/// Proposes a command on a single member and returns once its entry is durable.
fn commit(world: &mut World, command: Command) -> Token {
    let token = world.propose(1, command);
    world.sync(1);
    token
}

/// Returns the stream and the number of events of each batch so far.
fn batch_sizes(world: &mut World) -> Vec<(u64, usize)> {
    let watched = world.node(1).watched.iter();
    let sizes = watched.filter_map(|(stream, batch)| match batch {
        Batch::Events { events, .. } => Some((stream.0, events.len())),
        _ => None,
    });
    sizes.collect()
}

/// Lets 10 ms pass with few turns, so that a step takes about that long.
fn slow_turn(world: &mut World) {
    world.pass_alone(10);
    while world.deliver() {}
    for id in world.ids() {
        world.sync(id);
    }
}

#[test]
fn writes_and_compactions_pass_a_long_read_and_do_not_change_it() {
    for read in [
        Read::Range(RangeRequest::latest(all())),
        Read::Txn(comparison()),
        Read::HashKv(Revision(0)),
        Read::EstimateSize {
            txn: comparison(),
            limit: u64::MAX,
        },
    ] {
        let (mut world, _) = filled(1);
        let began = world.member(1).machine().revision();
        let undisturbed = world.read(1, read.clone(), Consistency::Serializable);
        world.run_until_idle();
        let token = world.read(1, read.clone(), Consistency::Linearizable);
        let write = commit(&mut world, put("k299", "new"));
        let revision = began.next();
        let compaction = commit(&mut world, Command::Compact { revision });
        assert!(world.acknowledged(write) && world.acknowledged(compaction));
        assert_eq!(world.outcome(token), None, "{read:?}");
        world.run_until_idle();
        assert!(world.acknowledged(token), "{read:?}");
        assert_eq!(world.outcome(token), world.outcome(undisturbed));
        let reply = world.node(1).replies.iter().find(|it| it.token == token);
        assert_eq!(reply.unwrap().header.revision, began);
    }
}

#[test]
fn a_long_read_ends_when_its_client_has_left() {
    let (mut world, _) = filled(1);
    let token = world.read(1, Read::Txn(comparison()), Consistency::Serializable);
    assert_eq!(world.member(1).next_long_read(), Some(token));
    world.turn_with(1, Input::Abandoned { token });
    assert_eq!(world.outcome(token), Some(&Err(Failure::TimedOut)));
    assert_eq!(world.member(1).next_long_read(), None);
}

#[test]
fn a_long_deletion_is_seen_whole_or_not_at_all() {
    let guarded = TxnRequest {
        success: vec![TxnOp::Delete(delete_all())],
        ..TxnRequest::default()
    };
    for command in [
        Command::Delete(delete_all()),
        Command::Txn(guarded),
        Command::LeaseRevoke { id: LEASE, term: 0 },
    ] {
        let (mut world, _) = filled(1);
        let next = world.member(1).machine().revision().next();
        let watch = |world: &mut World, stream| {
            let create = StreamEvent::Create(WatchSpec::plain(all(), next));
            for event in [StreamEvent::Opened { credit: 9 }, create] {
                world.turn_with(1, Input::Watch { stream, event });
            }
        };
        watch(&mut world, StreamId(1));
        let deletion = commit(&mut world, command);
        let later = commit(&mut world, put("a", "later"));
        for _ in 0..20 {
            world.turn(1);
        }
        assert!(world.member(1).machine().keys() < KEYS as u64);
        watch(&mut world, StreamId(2));
        let local = world.read(1, Read::Range(range("k000")), Consistency::Serializable);
        assert_eq!(value_of(world.outcome(local).unwrap()).unwrap(), "old");
        let fresh = world.read(1, Read::Range(range("k299")), Consistency::Linearizable);
        let snapshot = world.read(1, Read::Snapshot, Consistency::Serializable);
        for token in [deletion, later, fresh, snapshot] {
            assert_eq!(world.outcome(token), None);
        }
        world.run_until_idle();
        assert!(world.acknowledged(deletion) && world.acknowledged(later));
        assert!(world.acknowledged(snapshot));
        assert_eq!(value_of(world.outcome(fresh).unwrap()), None);
        assert_eq!(batch_sizes(&mut world), [(1, KEYS), (2, KEYS)]);
    }
}

#[test]
fn a_write_passes_a_watcher_that_catches_up_on_a_large_revision() {
    let (mut world, _) = filled(1);
    commit(&mut world, Command::Delete(delete_all()));
    world.run_until_idle();
    let (stream, deleted) = (StreamId(1), world.member(1).machine().revision());
    let create = StreamEvent::Create(WatchSpec::plain(all(), deleted));
    for event in [StreamEvent::Opened { credit: 9 }, create] {
        world.turn_with(1, Input::Watch { stream, event });
    }
    let write = commit(&mut world, put("k", "new"));
    assert!(world.acknowledged(write));
    assert_eq!(batch_sizes(&mut world), []);
    world.run_until_idle();
    assert_eq!(batch_sizes(&mut world), [(1, KEYS), (1, 1)]);
}

#[test]
fn a_long_command_keeps_the_leader_and_a_renewed_lease() {
    let (mut world, leader) = filled(3);
    let (id, term) = (LeaseId(2), world.member(leader).header().term);
    world.propose(leader, Command::LeaseGrant { id, ttl_seconds: 2 });
    world.run_until_idle();
    let mut txn = comparison();
    txn.compare = vec![txn.compare[0].clone(); 3];
    txn.success = vec![TxnOp::Delete(delete_all())];
    let (began, token) = (world.now, world.propose(leader, Command::Txn(txn)));
    while world.outcome(token).is_none() {
        slow_turn(&mut world);
    }
    assert!(world.now.ms_since(began) > 4_000);
    let outcome = world.outcome(token);
    assert!(matches!(outcome, Some(Ok(Body::Applied(Reply::Txn(reply)))) if reply.succeeded));
    let renewal = world.read(leader, Read::KeepAlive(id), Consistency::Linearizable);
    world.pass(200);
    assert_eq!(world.outcome(renewal), Some(&Ok(Body::KeepAlive(2))));
    let checksum = world.member(leader).machine().running_checksum();
    for id in world.ids() {
        assert_eq!(world.member(id).header().term, term);
        assert_eq!(world.member(id).machine().running_checksum(), checksum);
    }
}

#[test]
fn a_renewal_is_answered_during_a_long_command_unless_its_lease_is_being_revoked() {
    let (mut world, leader) = filled(3);
    let (kept, revoked) = (LeaseId(2), LeaseId(3));
    for id in [kept, revoked] {
        world.propose(
            leader,
            Command::LeaseGrant {
                id,
                ttl_seconds: 60,
            },
        );
    }
    world.run_until_idle();
    let mut txn = comparison();
    txn.success = vec![TxnOp::Delete(delete_all())];
    let token = world.propose(leader, Command::Txn(txn));
    world.propose(
        leader,
        Command::LeaseRevoke {
            id: revoked,
            term: 0,
        },
    );
    for _ in 0..10 {
        slow_turn(&mut world);
    }
    let [kept, revoked] = [kept, revoked]
        .map(|id| world.read(leader, Read::KeepAlive(id), Consistency::Linearizable));
    while world.outcome(kept).is_none() {
        slow_turn(&mut world);
    }
    assert_eq!(world.outcome(kept), Some(&Ok(Body::KeepAlive(60))));
    assert_eq!((world.outcome(token), world.outcome(revoked)), (None, None));
    world.run_until_idle();
    assert_eq!(world.outcome(revoked), Some(&Ok(Body::KeepAlive(0))));
}
