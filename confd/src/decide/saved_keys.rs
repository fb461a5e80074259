//! Pure: The saved keys of the built-in proxy, and the keys that it is rendered from after a start.
//!
//! | the store | the proxy gets |
//! |---|---|
//! | has not been read | the saved keys |
//! | has been read | its keys; until this process's registrator has caught up, also this host's saved containers |
//!
//! After a reboot, a saved container whose address the engine chose is marked as down: the address may belong to another
//! container now. That also holds for the store's copy of such a record, whose lease outlives a quick reboot.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::record::{Record, State};
use serde::{Deserialize, Serialize};
use store_client::mirror::{KeyState, Snapshot};

/// Engines choose published ports from the kernel's `ip_local_port_range`, which starts here by default.
const CHOSEN_PORT_MIN: u16 = 32_768;

/// Where and when keys were saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The kernel's boot id.
    pub boot: String,
    /// The name of this host in records.
    pub node: String,
    /// confd's `--prefix`.
    pub prefix: String,
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedKeys {
    pub origin: Origin,
    revision: i64,
    keys: BTreeMap<String, SavedKey>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedKey {
    value: String,
    created: i64,
    modified: i64,
}

impl SavedKeys {
    /// Copies the wanted keys. Records and locks are text, so other values are left out.
    pub fn new(origin: Origin, snapshot: &Snapshot, is_wanted: impl Fn(&[u8]) -> bool) -> Self {
        let wanted = snapshot.iter().filter(|(key, _)| is_wanted(key));
        let keys = wanted.filter_map(|(key, state)| {
            let saved = SavedKey {
                value: String::from_utf8(state.value.to_vec()).ok()?,
                created: state.create_revision,
                modified: state.mod_revision,
            };
            Some((String::from_utf8(key.to_vec()).ok()?, saved))
        });
        Self {
            origin,
            revision: snapshot.revision(),
            keys: keys.collect(),
        }
    }
}

/// Saved keys that stand in for the store's.
#[derive(Debug)]
pub struct StandIn {
    revision: i64,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    key: Bytes,
    state: KeyState,
    /// The record marked as down, if its address cannot be trusted.
    down: Option<Bytes>,
    /// Whether it is the record of a container on this host.
    is_local: bool,
}

impl Entry {
    fn served(&self) -> (Bytes, KeyState) {
        let mut state = self.state.clone();
        if let Some(down) = &self.down {
            state.value = down.clone();
        }
        (self.key.clone(), state)
    }
}

impl StandIn {
    /// `boot` is the current boot id.
    pub fn new(saved: SavedKeys, boot: &str) -> Self {
        let origin = saved.origin;
        let entries = saved.keys.into_iter().map(|(key, saved)| {
            let record = Record::from_json(saved.value.as_bytes()).ok();
            let record = record.filter(|record| record.container.is_some());
            let is_local = record.as_ref().is_some_and(|one| one.node == origin.node);
            let doubted = record.filter(|record| origin.boot != boot && may_be_reassigned(record));
            let down = doubted.map(|mut record| {
                record.state = State::Down;
                record.to_json().into()
            });
            let state = KeyState {
                value: saved.value.into(),
                create_revision: saved.created,
                mod_revision: saved.modified,
            };
            Entry {
                key: key.into(),
                state,
                down,
                is_local,
            }
        });
        Self {
            revision: saved.revision,
            entries: entries.collect(),
        }
    }

    /// The keys while the store has not been read.
    pub fn alone(&self) -> Snapshot {
        let entries = self.entries.iter().map(Entry::served);
        Snapshot::from_entries(self.revision, entries.collect())
    }

    /// The store's keys, corrected by the saved containers of this host; `None` once no correction is left.
    /// `keeps_missing` keeps containers that the store lacks, because their lease ended while no registrator ran.
    pub fn over(&mut self, live: &Snapshot, keeps_missing: bool) -> Option<Snapshot> {
        self.entries.retain(|entry| {
            entry.is_local
                && match live.get(&entry.key) {
                    None => keeps_missing,
                    Some(found) => {
                        found.value == entry.state.value && (keeps_missing || entry.down.is_some())
                    }
                }
        });
        if self.entries.is_empty() {
            return None;
        }
        let live_entries = live.iter().map(|(key, state)| (key.clone(), state.clone()));
        let entries = live_entries.chain(self.entries.iter().map(Entry::served));
        Some(Snapshot::from_entries(live.revision(), entries.collect()))
    }
}

/// Whether the record may hold a container's own address, or a published port that the engine chose.
fn may_be_reassigned(record: &Record) -> bool {
    let own_port = record.container.as_ref().map(|container| container.port);
    own_port == Some(record.port) || record.port >= CHOSEN_PORT_MIN
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each record is a name, a node, a port, and whether it is a container's, which listens on port 80.
    fn snapshot(records: &[(&str, &str, u16, bool)]) -> Snapshot {
        let entries = records.iter().map(|(name, node, port, is_container)| {
            let container = json!({"id": name, "name": name, "image": "", "port": 80, "started_at": ""});
            let record = json!({"version": 1, "id": name, "instance": name, "name": name, "node": node,
                "address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": port,
                "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {},
                "container": is_container.then_some(container), "updated_at": ""});
            let state = KeyState {
                value: record.to_string().into(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(name.to_string()), state)
        });
        Snapshot::from_entries(1, entries.collect())
    }

    const RECORDS: [(&str, &str, u16, bool); 5] = [
        ("bridge", "here", 80, true),
        ("chosen", "there", 32_768, true),
        ("fixed", "here", 8000, true),
        ("overlay", "there", 80, true),
        ("static", "here", 80, false),
    ];

    fn stand_in(boot: &str) -> StandIn {
        let origin = Origin {
            boot: "first".to_owned(),
            node: "here".to_owned(),
            prefix: String::new(),
        };
        let text = serde_json::to_string(&SavedKeys::new(origin, &snapshot(&RECORDS), |_| true));
        StandIn::new(serde_json::from_str(&text.unwrap()).unwrap(), boot)
    }

    fn states(keys: &Snapshot) -> String {
        let records = keys.iter().map(|(_, one)| Record::from_json(&one.value));
        let words = records.map(|record| record.map(|one| format!("{}:{}", one.name, one.state)));
        words.map(Result::unwrap).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn without_the_store_a_reboot_takes_down_the_addresses_that_an_engine_chose() {
        assert_eq!(
            states(&stand_in("first").alone()),
            "bridge:up chosen:up fixed:up overlay:up static:up"
        );
        assert_eq!(
            states(&stand_in("second").alone()),
            "bridge:down chosen:down fixed:up overlay:down static:up"
        );
    }

    #[test]
    fn after_a_reboot_a_local_record_in_the_store_is_down_until_it_is_rewritten() {
        let mut saved = stand_in("second");
        assert_eq!(
            states(&saved.over(&snapshot(&RECORDS), false).unwrap()),
            "bridge:down chosen:up fixed:up overlay:up static:up"
        );
        let rewritten = snapshot(&[("bridge", "here", 81, true)]);
        assert!(saved.over(&rewritten, false).is_none());
    }

    #[test]
    fn local_containers_that_the_store_lacks_stay_only_while_a_registrator_is_awaited() {
        let live = snapshot(&[("new", "there", 80, true)]);
        assert_eq!(
            states(&stand_in("first").over(&live, true).unwrap()),
            "bridge:up fixed:up new:up"
        );
        assert!(stand_in("first").over(&live, false).is_none());
    }
}
