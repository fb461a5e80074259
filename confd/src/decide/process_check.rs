//! Pure: The keys that custom templates are rendered from. A record counts as down once the process of its container has
//! ended, because another container may get its address before a registrator deletes the record.
//!
//! `catalog::unconfirmed` does the check, as for the built-in proxy. Unlike there, no record needs evidence: a process that
//! confd cannot see counts as running.

use bytes::Bytes;
use catalog::unconfirmed::Unconfirmed;
use store_client::mirror::{Change, KeyState, Snapshot};

use super::saved_keys::StandIn;

#[derive(Debug)]
pub struct ProcessCheck(StandIn);

impl ProcessCheck {
    /// Starts with all records of `live`. `boot` is the kernel's boot id.
    pub fn new(boot: &str, live: &Snapshot) -> Self {
        // confd may not know this host's name in records, so only the boot id and the bridge tell the host.
        let mut records = Unconfirmed::new(String::new(), boot, None);
        records.settle();
        records.track(live.values());
        Self(StandIn::new(None, records, false))
    }

    /// Takes in the store's newest keys, and the changes that led to them.
    pub fn follow(&mut self, live: &Snapshot, changes: &[Change]) {
        self.0.follow(live, false);
        let changed = changes.iter().map(|change| &change.key[..]);
        let values = changed.filter_map(|key| Some((key, &live.get(key)?.value[..])));
        self.0.local.track(values);
    }

    /// Whether any record names a process that may still end.
    pub fn is_watching(&self) -> bool {
        self.0.local.is_watching()
    }

    /// Looks at the processes, and returns the records that have gone down. `is_running` returns `None` for a process that
    /// is not visible.
    pub fn check(
        &mut self,
        live: &Snapshot,
        is_running: impl Fn(&str) -> Option<bool>,
    ) -> Vec<Change> {
        let change = |(key, value): (Vec<u8>, Vec<u8>)| {
            let before = live.get(&key)?.clone();
            let after = KeyState {
                value: value.into(),
                ..before.clone()
            };
            Some(Change {
                key: Bytes::from(key),
                before: Some(before),
                after: Some(after),
            })
        };
        let ended = self.0.local.check(is_running);
        ended.into_iter().filter_map(change).collect()
    }

    /// The keys to render instead of `live`; `None` if those need no correction.
    pub fn keys(&self, live: &Snapshot) -> Option<Snapshot> {
        self.0.keys(Some(live))
    }
}

#[cfg(test)]
mod tests {
    use catalog::record::{Record, State};
    use serde_json::json;

    use super::*;

    /// Each record is a key and the process that it names.
    fn snapshot(records: &[(&'static str, &str)]) -> Snapshot {
        let entries = records.iter().map(|(key, process)| {
            let container = json!({"id": key, "name": key, "image": "", "port": 80, "started_at": "", "process": process});
            let record = json!({"version": 1, "id": key, "instance": key, "name": "web", "node": "here",
                "address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80,
                "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {},
                "container": container, "updated_at": ""});
            let state = KeyState {
                value: record.to_string().into(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(*key), state)
        });
        Snapshot::from_entries(1, entries.collect())
    }

    fn is_running(process: &str) -> Option<bool> {
        (!process.ends_with("hidden")).then_some(process.ends_with("runs"))
    }

    fn down(check: &ProcessCheck, live: &Snapshot) -> Vec<String> {
        let keys = check.keys(live).unwrap_or_else(|| live.clone());
        let records = keys
            .values()
            .map(|(_, value)| Record::from_json(value).unwrap());
        let down = records.filter(|record| record.state == State::Down);
        down.map(|record| record.id).collect()
    }

    #[test]
    fn only_a_record_whose_process_is_seen_to_have_ended_goes_down() {
        let live = snapshot(&[
            ("ended", "now/ended"),
            ("hidden", "now/hidden"),
            ("remote", "other/ended"),
            ("runs", "now/runs"),
        ]);
        let mut check = ProcessCheck::new("now", &live);
        assert_eq!(check.check(&live, is_running).len(), 1);
        assert_eq!(down(&check, &live), ["ended"]);
        assert!(check.check(&live, is_running).is_empty());
    }

    #[test]
    fn a_rewritten_record_is_up_again_until_its_new_process_ends() {
        let live = snapshot(&[("web", "now/ended")]);
        let mut check = ProcessCheck::new("now", &live);
        let changes = check.check(&live, is_running);
        assert!(!check.is_watching());

        let live = snapshot(&[("web", "now/runs")]);
        check.follow(&live, &changes);
        assert!(check.keys(&live).is_none() && check.is_watching());
        check.check(&live, |_| Some(false));
        assert_eq!(down(&check, &live), ["web"]);
    }
}
