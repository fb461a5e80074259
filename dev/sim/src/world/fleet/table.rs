//! The fleet's keys in the store: reading them, and transactions that change them.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::fleet::{HOSTS_PREFIX, Host, PREFIX, SETTINGS_KEY, Settings};
use fleet::worker::keys::below;
use store_machine::command::Command;
use store_machine::reply::KeyValue;
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeRequest, Relation, TxnOp,
    TxnRequest,
};
use store_machine::revision::LeaseId;
use store_member::response::Consistency;

use crate::history::OpKind;

/// An unused key. Its value makes a transaction unique, so that it can be found in the log.
const MARK: &str = "~";

/// The fleet's keys at one revision.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) hosts: Vec<Host>,
    pub(super) settings: Settings,
    pairs: BTreeMap<Bytes, KeyValue>,
}

impl Table {
    pub(super) fn read(pairs: &[KeyValue]) -> Self {
        let mut table = Self::default();
        for pair in pairs.iter().filter(|pair| has(&pair.key)) {
            if pair.key.starts_with(HOSTS_PREFIX.as_bytes()) {
                table.hosts.extend(Host::from_json(&pair.value));
            } else if pair.key == SETTINGS_KEY {
                table.settings = serde_json::from_slice(&pair.value).unwrap_or_default();
            }
            table.pairs.insert(pair.key.clone(), pair.clone());
        }
        table
    }

    pub(super) fn host(&self, id: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.id == id)
    }

    pub(super) fn value(&self, key: &str) -> Option<&[u8]> {
        Some(&self.pairs.get(key.as_bytes())?.value)
    }

    /// The condition that no host was added or changed since the read.
    pub(super) fn no_later_host(&self) -> Compare {
        let newest = self.pairs.values().map(|pair| pair.mod_revision.0).max();
        Compare {
            keys: below(HOSTS_PREFIX),
            relation: Relation::Less,
            target: CompareTarget::Mod(newest.unwrap_or(0) + 1),
        }
    }

    /// The condition that a key is still as it was read, or still missing.
    pub(super) fn unchanged(&self, key: &str) -> Compare {
        let pair = self.pairs.get(key.as_bytes());
        Compare {
            keys: single(key),
            relation: Relation::Equal,
            target: CompareTarget::Mod(pair.map_or(0, |pair| pair.mod_revision.0)),
        }
    }
}

pub(super) fn has(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes())
}

pub(super) fn read() -> OpKind {
    OpKind::Range(
        RangeRequest::latest(below(PREFIX)),
        Consistency::Linearizable,
    )
}

/// `number` is the number that the request will have in the history.
pub(super) fn write(number: usize, compare: Vec<Compare>, mut success: Vec<TxnOp>) -> OpKind {
    success.push(put(MARK, number.to_string().into_bytes()));
    OpKind::Write(Command::Txn(TxnRequest {
        compare,
        success,
        failure: Vec::new(),
    }))
}

pub(super) fn put(key: &str, value: Vec<u8>) -> TxnOp {
    TxnOp::Put(PutRequest {
        key: Bytes::from(key.to_owned()),
        value: Bytes::from(value),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

pub(super) fn delete(key: &str) -> TxnOp {
    TxnOp::Delete(DeleteRequest {
        keys: single(key),
        prev_kv: false,
    })
}

fn single(key: &str) -> KeyRange {
    KeyRange::single(Bytes::from(key.to_owned()))
}
