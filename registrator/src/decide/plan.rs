//! [pure] Turns the difference between wanted and stored keys into transactions. Every write is guarded by the key's
//! revision, so another writer's change is never overwritten or deleted unnoticed.

use std::collections::BTreeMap;

use catalog::record::eq_ignoring_time;

/// etcd's default `--max-txn-ops` allows 128 compares and 128 operations per branch. One compare and one read are
/// reserved for the node's presence key.
pub const OPS_MAX: usize = 127;

/// The last known state of a key in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    pub value: Vec<u8>,
    pub mod_revision: i64,
    /// Whether the key is attached to our lease. Under another lease it would expire with that lease.
    pub leased: bool,
}

/// Writes that happen together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The writes, each key once. At most [`OPS_MAX`].
    pub writes: Vec<Write>,
}

/// A guarded put or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub key: String,
    /// The new value; `None` deletes the key.
    pub value: Option<String>,
    /// The mod revision that the key must have for the transaction to commit; 0 if it must not exist.
    pub guard: i64,
}

/// Returns the transactions that turn `stored` into `wanted`: a single one unless it would exceed [`OPS_MAX`]. Puts come
/// before deletes.
#[must_use]
pub fn plan(wanted: &BTreeMap<String, String>, stored: &BTreeMap<String, StoredKey>) -> Vec<Txn> {
    let mut writes = Vec::new();
    for (key, value) in wanted {
        let guard = match stored.get(key) {
            None => 0,
            Some(stored) if stored.leased && eq_ignoring_time(&stored.value, value.as_bytes()) => {
                continue;
            }
            Some(stored) => stored.mod_revision,
        };
        writes.push(Write {
            key: key.clone(),
            value: Some(value.clone()),
            guard,
        });
    }
    for (key, stored) in stored {
        // A key under another lease belongs to another writer; leave it.
        if stored.leased && !wanted.contains_key(key) {
            writes.push(Write {
                key: key.clone(),
                value: None,
                guard: stored.mod_revision,
            });
        }
    }
    writes
        .chunks(OPS_MAX)
        .map(|chunk| Txn {
            writes: chunk.to_vec(),
        })
        .collect()
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
