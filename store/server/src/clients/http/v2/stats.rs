//! Request counters for `/v2/stats/store`.
//! They are per process and reset on restart.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde_json::{Map, Value};
use store_v2::Action;

/// etcd's names for the request kinds.
const KINDS: [(Action, &str); 7] = [
    (Action::Get, "gets"),
    (Action::Set, "sets"),
    (Action::Delete, "delete"),
    (Action::Update, "update"),
    (Action::Create, "create"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::CompareAndDelete, "compareAndDelete"),
];

#[derive(Debug, Default)]
pub(crate) struct V2Stats {
    /// Successes and failures per kind.
    kinds: [[AtomicU64; 2]; KINDS.len()],
    pub(super) watchers: AtomicU64,
}

impl V2Stats {
    /// Counts one request.
    pub(super) fn count(&self, action: Action, done: bool) {
        let kind = KINDS.iter().position(|(kind, _)| *kind == action);
        if let Some(kind) = kind {
            self.kinds[kind][usize::from(!done)].fetch_add(1, Relaxed);
        }
    }

    /// Renders the counters in etcd's format.
    pub(super) fn json(&self, expired: u64) -> Value {
        let mut map = Map::new();
        for ((_, name), [done, failed]) in KINDS.iter().zip(&self.kinds) {
            map.insert(format!("{name}Success"), done.load(Relaxed).into());
            map.insert(format!("{name}Fail"), failed.load(Relaxed).into());
        }
        map.insert("expireCount".into(), expired.into());
        map.insert("watchers".into(), self.watchers.load(Relaxed).into());
        Value::Object(map)
    }
}
