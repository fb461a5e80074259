//! Requests that run in steps give the model's results, whatever the budget and whatever happens in between.

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::*;

use super::dump::{dump, events};
use super::model::Model;
use super::rules::{between, put};
use super::strategies::{command, range, txn};
use crate::command::Command;
use crate::error::Refusal;
use crate::reply::Applied;
use crate::request::{DeleteRequest, KeyRange, RangeRequest, TxnOp, TxnRequest};
use crate::revision::{Index, Revision};
use crate::steps::{LongRead, LongWrite, ReadReply};
use crate::{Limits, Machine};

fn apply(machine: &mut Machine, command: Command) -> Applied {
    machine.apply(Index(machine.applied().0 + 1), command)
}

/// Returns the outcome and the budget spent.
fn spend(machine: &Machine, mut read: LongRead) -> (Result<ReadReply, Refusal>, usize) {
    let mut budget = usize::MAX;
    let outcome = read.step(machine, &mut budget).unwrap();
    (outcome, usize::MAX - budget)
}

fn without_writes(mut txn: TxnRequest) -> TxnRequest {
    for ops in [&mut txn.success, &mut txn.failure] {
        let reads = std::mem::take(ops).into_iter().filter_map(|op| match op {
            TxnOp::Range(_) => Some(op),
            TxnOp::Txn(nested) => Some(TxnOp::Txn(without_writes(nested))),
            TxnOp::Put(_) | TxnOp::Delete(_) => None,
        });
        *ops = reads.collect();
    }
    txn
}

/// The estimate by its definition.
fn size(machine: &Machine, txn: &TxnRequest) -> u64 {
    let loaded = |range: &RangeRequest| {
        let all = RangeRequest {
            revision: range.revision,
            ..RangeRequest::latest(range.keys.clone())
        };
        let mut kvs = machine.range(&all).unwrap_or_default().kvs;
        if range.descends() {
            kvs.reverse();
        }
        let kvs = kvs.iter().take(range.walk_limit(false));
        let kept = kvs
            .clone()
            .filter(|kv| !range.keys_only && range.matches_filters(kv));
        let values = kept.map(|kv| kv.value.len() as u64);
        let limit = Some(range.limit).filter(|limit| *limit > 0);
        let most = values
            .clone()
            .max()
            .unwrap_or(0)
            .saturating_mul(limit.unwrap_or(u64::MAX));
        kvs.map(|kv| kv.weight() - kv.value.len() as u64)
            .sum::<u64>()
            + values.sum::<u64>().min(most)
    };
    let op = |op: &TxnOp| match op {
        TxnOp::Range(range) => loaded(range),
        TxnOp::Put(put) if put.prev_kv => {
            loaded(&RangeRequest::latest(KeyRange::single(put.key.clone())))
        }
        TxnOp::Delete(delete) if delete.prev_kv => {
            loaded(&RangeRequest::latest(delete.keys.clone()))
        }
        TxnOp::Txn(nested) => size(machine, nested),
        TxnOp::Put(_) | TxnOp::Delete(_) => 0,
    };
    let branch = |ops: &[TxnOp]| ops.iter().map(op).sum::<u64>();
    branch(&txn.success).max(branch(&txn.failure))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn a_command_in_steps_is_invisible_until_it_ends_and_equals_the_model(
        commands in prop::collection::vec((command(), 1usize..40, range()), 1..80),
    ) {
        let (mut machine, mut whole) = (Machine::new(Limits::NONE), Machine::new(Limits::NONE));
        let mut model = Model::new(u64::MAX);
        for (command, budget, probe) in commands {
            if !LongWrite::is_needed(&command) {
                model.apply(&command);
                apply(&mut machine, command.clone());
                apply(&mut whole, command);
                continue;
            }
            let index = Index(machine.applied().0 + 1);
            let mut write = LongWrite::begin(&mut machine, index, command.clone());
            let mut all = Vec::new();
            let reply = loop {
                let revision = machine.revision().0;
                prop_assert_eq!(machine.range(&probe), whole.range(&probe));
                prop_assert_eq!(machine.hash_kv(Revision(0)), whole.hash_kv(Revision(0)));
                prop_assert_eq!(events(&machine, revision, revision), events(&whole, revision, revision));
                machine.scrub(2);
                let (events, reply) = write.step(&mut machine, &mut { budget });
                all.extend(events);
                if let Some(reply) = reply {
                    break reply;
                }
            };
            let applied = Applied { revision: machine.revision(), reply, events: all };
            prop_assert_eq!(&applied, &model.apply(&command));
            apply(&mut whole, command);
            prop_assert_eq!(machine.running_checksum(), whole.running_checksum());
        }
        prop_assert_eq!(dump(&machine), dump(&whole));
    }

    #[test]
    fn a_read_in_steps_shows_the_state_at_its_start(
        before in prop::collection::vec(command(), 1..60),
        between in prop::collection::vec(command(), 1..30),
        (range, txn) in (range(), txn()),
        budget in 1usize..12,
    ) {
        let (mut machine, mut model) = (Machine::new(Limits::NONE), Model::new(u64::MAX));
        for command in before.into_iter().filter(|it| !matches!(it, Command::AlarmRaise { .. })) {
            model.apply(&command);
            apply(&mut machine, command);
        }
        let reading = without_writes(txn.clone());
        let compared = model.apply(&Command::Txn(reading.clone())).reply.map(|reply| match reply {
            crate::reply::Reply::Txn(reply) => ReadReply::Txn(reply),
            other => panic!("{other:?}"),
        });
        let hash = machine.hash_kv(range.revision).map(|it| ReadReply::Hash(it.0, it.1, it.2));
        let estimate = Ok(ReadReply::Size(size(&machine, &txn)));
        for (read, expected) in [
            (LongRead::range(&machine, range.clone()), model.range(&range).map(ReadReply::Range)),
            (LongRead::txn(&machine, reading), compared),
            (LongRead::hash(&machine, range.revision), hash),
            (Ok(LongRead::size(&machine, txn, u64::MAX)), estimate),
        ] {
            let mut machine = machine.clone();
            let mut commands = between.iter().cloned();
            let outcome = read.and_then(|mut read| loop {
                if let Some(outcome) = read.step(&machine, &mut { budget }) {
                    break outcome;
                }
                for command in commands.by_ref().take(3) {
                    apply(&mut machine, command);
                }
                let revision = machine.revision();
                apply(&mut machine, Command::Compact { revision });
                if !read.blocks_scrub(&machine) {
                    machine.scrub(usize::MAX);
                }
            });
            prop_assert_eq!(outcome, expected);
        }
    }
}

fn key(number: u64) -> String {
    format!("k{number:06}")
}

fn delete(number: u64) -> Command {
    Command::Delete(DeleteRequest {
        keys: KeyRange::single(Bytes::from(key(number))),
        prev_kv: false,
    })
}

#[test]
fn counts_at_past_revisions_are_exact_across_splits_and_merges() {
    let mut machine = Machine::new(Limits::NONE);
    let (mut seed, mut live, mut past) = (7, BTreeSet::new(), Vec::new());
    let mut random = |below: u64| crate::checksum::split_mix(&mut seed) % below;
    for round in 0..40 {
        let first = random(20_000);
        for number in first..first + random(3_000) {
            if round % 3 == 2 {
                live.remove(&number);
                apply(&mut machine, delete(number));
            } else {
                live.insert(number);
                apply(&mut machine, Command::Put(put(&key(number), "")));
            }
        }
        past.push((machine.revision(), live.clone()));
        if past.len() > 5 {
            let (revision, _) = past.remove(0);
            apply(&mut machine, Command::Compact { revision });
            machine.scrub(usize::MAX);
        }
        for (revision, live) in &past {
            let (from, end) = (random(10_000), 10_000 + random(14_000));
            let request = RangeRequest {
                revision: *revision,
                count_only: true,
                ..RangeRequest::latest(between(&key(from), &key(end)))
            };
            let mut read = LongRead::range(&machine, request).unwrap();
            let outcome = std::iter::repeat_with(|| read.step(&machine, &mut 9)).find_map(|it| it);
            let Some(Ok(ReadReply::Range(reply))) = outcome else {
                panic!("{outcome:?}");
            };
            assert_eq!(reply.count, live.range(from..end).count() as u64);
        }
    }
}

#[test]
fn a_page_at_a_past_revision_costs_the_same_whatever_number_of_keys_remains() {
    let mut machine = Machine::new(Limits::NONE);
    for number in 0..50_000 {
        apply(&mut machine, Command::Put(put(&key(number), "")));
    }
    let revision = machine.revision();
    for number in (0..50_000).step_by(50) {
        apply(&mut machine, Command::Put(put(&key(number), "updated")));
    }
    apply(&mut machine, delete(49_990));
    apply(&mut machine, Command::Put(put(&key(70_000), "")));
    for first in [0, 25_000, 49_000] {
        let request = RangeRequest {
            revision,
            limit: 500,
            ..RangeRequest::latest(between(&key(first), "l"))
        };
        let (outcome, spent) = spend(&machine, LongRead::range(&machine, request).unwrap());
        let Ok(ReadReply::Range(reply)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!((reply.kvs.len(), reply.count), (500, 50_000 - first));
        assert!(spent < 550, "{spent} from key {first}");
    }
}
