//! Pure: Lays proposed values over the stored keys.
//! All other keys stay live, and so does a key that is written after the change began.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::change::Proposed;
use store_client::mirror::{Change, KeyState, Snapshot};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overlay {
    /// The revision at which the command read the keys.
    pub change: i64,
    pub values: BTreeMap<Bytes, Proposed>,
}

impl Overlay {
    pub fn over(&self, stored: &Snapshot) -> Snapshot {
        let mut keys = stored.clone();
        for (key, proposed) in &self.values {
            let old = stored.get(key);
            let is_overtaken = match old {
                Some(old) => old.mod_revision > self.change,
                None => proposed.existed && stored.revision() > self.change,
            };
            match &proposed.value {
                _ if is_overtaken => None,
                None => keys.remove(key),
                Some(value) => keys.insert(
                    key.clone(),
                    KeyState {
                        value: value.clone().into(),
                        create_revision: old.map_or(stored.revision(), |old| old.create_revision),
                        mod_revision: stored.revision(),
                    },
                ),
            };
        }
        keys
    }

    /// The differences between two snapshots in the proposed keys.
    pub(super) fn changes(&self, before: &Snapshot, after: &Snapshot) -> Vec<Change> {
        let change = |key: &Bytes| Change {
            key: key.clone(),
            before: before.get(key).cloned(),
            after: after.get(key).cloned(),
        };
        self.values
            .keys()
            .map(change)
            .filter(|one| one.before != one.after)
            .collect()
    }
}
