//! Histories in a few lines, for the tables of the invariants here and in the simulator: each table shows a history
//! that keeps its invariant, and beside it the ones that break it, every one by its own name and message.

use bytes::Bytes;
use store_machine::command::Command;
use store_machine::request::{DeleteRequest, KeyRange, PutRequest};
use store_machine::revision::{LeaseId, Revision};
use store_member::response::Header;

use crate::invariants::Check;
use crate::model::{Members, Model};

/// The expected result of a history: `None` = its invariant holds; else the violated invariant, and a part of the message.
pub type Expected = Option<(&'static str, &'static str)>;

/// Compares the result of a check with the one its row expects.
#[track_caller]
pub fn expect(row: &str, found: Check, expected: Expected) {
    match (found, expected) {
        (Ok(()), None) => {}
        (Err(violation), Some((invariant, words))) => {
            assert_eq!(violation.invariant, invariant, "{row}: {violation}");
            let is_mentioned = violation.detail.contains(words);
            assert!(
                is_mentioned,
                "{row}: {violation}\n  does not mention: {words}"
            );
        }
        (found, expected) => panic!("{row}: {found:?}, expected {expected:?}"),
    }
}

/// A put.
#[must_use]
pub fn put(key: &'static str, value: &'static str) -> Command {
    leased(key, value, 0)
}

/// A put under a lease.
#[must_use]
pub fn leased(key: &'static str, value: &'static str, lease: i64) -> Command {
    Command::Put(PutRequest {
        key: Bytes::from_static(key.as_bytes()),
        value: Bytes::from_static(value.as_bytes()),
        lease: LeaseId(lease),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

/// A delete of one key.
#[must_use]
pub fn delete(key: &'static str) -> Command {
    Command::Delete(DeleteRequest {
        keys: KeyRange::single(Bytes::from_static(key.as_bytes())),
        prev_kv: false,
    })
}

/// A compaction.
#[must_use]
pub const fn compact(revision: i64) -> Command {
    Command::Compact {
        revision: Revision(revision),
    }
}

/// A grant of a lease.
#[must_use]
pub const fn grant(id: i64, ttl_seconds: i64) -> Command {
    Command::LeaseGrant {
        id: LeaseId(id),
        ttl_seconds,
    }
}

/// A store that has applied these.
#[must_use]
pub fn model(commands: &[Command]) -> Model {
    let mut model = Model::new(Members::default());
    for command in commands {
        // A refusal is a valid result.
        let _ = model.apply(command);
    }
    model
}

/// The header of an answer.
#[must_use]
pub const fn header(revision: i64, term: u64) -> Header {
    Header {
        cluster: 7,
        member: 1,
        revision: Revision(revision),
        term,
    }
}
