//! The records of this host's containers that a reader holds without a registrator's confirmation. Their addresses may
//! have passed to other containers, so the proxy and DNS serve them only on evidence: the process that the record names.
//! For a sidecar's record, an interface stands for that process; see [`Record::evidence`].
//!
//! | that process | the record is |
//! |---|---|
//! | runs | served |
//! | has ended, or is of an earlier boot | down until it is rewritten |
//! | is not named or not visible | down if it needs evidence; see [`Unconfirmed::restore`] and [`Unconfirmed::list`] |
//!
//! `/proc` answers without the engine and the store. A file of the registrator would not reach readers that run as
//! other users.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::record::{Record, State, eq_ignoring_time};

/// Time between two checks: less than an engine needs to stop one container and start another.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Twice the default TTL: a record that stays in the store for this long is being renewed by a registrator.
pub const LEASE_WAIT: Duration = Duration::from_secs(60);

/// The kernel's boot ids, which a reader saves with its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boots {
    pub boot: String,
    /// The last other boot in which the reader ran; empty if unknown.
    #[serde(default)]
    pub earlier_boot: String,
}

#[derive(Debug)]
pub struct Unconfirmed {
    /// The name of this host in records.
    pub node: String,
    boots: Boots,
    has_rebooted: bool,
    /// Whether the start is over, so that the store's records count as confirmed.
    is_settled: bool,
    is_cut_off: bool,
    /// Whether confirmed records are checked too; see [`Unconfirmed::track`].
    tracks_all: bool,
    records: BTreeMap<Vec<u8>, Entry>,
}

#[derive(Debug)]
struct Entry {
    value: Vec<u8>,
    process: Option<String>,
    needs_evidence: bool,
    has_ended: bool,
    /// The result of the last check.
    is_down: bool,
}

impl Entry {
    fn served(&self) -> Cow<'_, [u8]> {
        let record = self.is_down.then(|| Record::from_json(&self.value).ok());
        record
            .flatten()
            .map_or(Cow::Borrowed(&self.value[..]), |one| {
                marked_down(one).into()
            })
    }
}

/// The JSON form of a record, in a state that takes no traffic.
#[must_use]
pub fn marked_down(mut record: Record) -> Vec<u8> {
    record.state = State::Down;
    record.to_json().into_bytes()
}

impl Unconfirmed {
    /// `boot` is the current boot id, and `saved` what the reader's last run saved.
    #[must_use]
    pub fn new(node: String, boot: &str, saved: Option<&Boots>) -> Self {
        let has_rebooted = saved.is_some_and(|saved| saved.boot != boot);
        let earlier = saved.map(|saved| match has_rebooted {
            true => saved.boot.clone(),
            false => saved.earlier_boot.clone(),
        });
        Self {
            node,
            boots: Boots {
                boot: boot.to_owned(),
                earlier_boot: earlier.unwrap_or_default(),
            },
            has_rebooted,
            is_settled: false,
            is_cut_off: false,
            tracks_all: false,
            records: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn boots(&self) -> &Boots {
        &self.boots
    }

    #[must_use]
    pub fn has_rebooted(&self) -> bool {
        self.has_rebooted
    }

    /// Takes in a saved key. It needs evidence unless a proxy that has kept running `is_serving` it.
    pub fn restore(&mut self, key: &[u8], value: &[u8], is_serving: bool) {
        self.insert(key, value, !is_serving);
    }

    /// Takes in the store's first listing. Its records need evidence while this process `awaits` its own registrator.
    /// Otherwise their lease confirms them, except for those that were saved before a reboot.
    pub fn list<'a>(&mut self, keys: impl Iterator<Item = (&'a [u8], &'a [u8])>, awaits: bool) {
        self.is_settled = !awaits && !self.has_rebooted;
        for (key, value) in keys {
            let saved = self.records.remove(key);
            let saved = saved.filter(|saved| eq_ignoring_time(&saved.value, value));
            let needs_evidence = saved.map_or(awaits, |saved| saved.needs_evidence);
            self.insert(key, value, needs_evidence && !self.is_settled);
        }
    }

    /// Ends the start: the registrator has caught up, or [`LEASE_WAIT`] has passed.
    pub fn settle(&mut self) {
        self.is_settled = true;
        for entry in self.records.values_mut() {
            entry.needs_evidence = false;
        }
    }

    /// Takes in the last keys before the store or the engine was lost. They are served until their processes end.
    pub fn lose_contact<'a>(&mut self, keys: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        if std::mem::replace(&mut self.is_cut_off, true) {
            return;
        }
        for (key, value) in keys {
            if !self.records.contains_key(key) {
                self.insert(key, value, false);
            }
        }
    }

    /// Takes in the current keys, whose processes are checked from now on. A registrator that has stopped, or whose engine
    /// or store hangs, looks like one that confirms them.
    pub fn track<'a>(&mut self, keys: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        self.tracks_all = true;
        for (key, value) in keys {
            // Saves parsing the records of other hosts at every change.
            let Boots { boot, earlier_boot } = &self.boots;
            let is_local = |text: &str| {
                text.contains(boot) || (!earlier_boot.is_empty() && text.contains(earlier_boot))
            };
            if !self.records.contains_key(key) && str::from_utf8(value).is_ok_and(is_local) {
                self.insert(key, value, false);
            }
        }
    }

    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub fn regain_contact(&mut self) {
        self.is_cut_off = false;
    }

    /// Forgets the records that were rewritten or deleted. `is_current` gets a key and its unconfirmed value.
    pub fn retain(&mut self, is_current: impl Fn(&[u8], &[u8]) -> bool) {
        self.records
            .retain(|key, entry| is_current(key, &entry.value));
    }

    /// Whether [`Self::check`] should run after [`CHECK_INTERVAL`].
    #[must_use]
    pub fn is_watching(&self) -> bool {
        (self.is_cut_off || !self.is_settled || self.tracks_all)
            && self.records.values().any(|one| !one.has_ended)
    }

    /// Looks at the processes, and returns the keys that must be served with another value than before. `is_running`
    /// returns `None` for a process that is not visible. It is called once for each process, however many records name it.
    pub fn check(&mut self, is_running: impl Fn(&str) -> Option<bool>) -> Vec<(Vec<u8>, Vec<u8>)> {
        let (mut changes, mut results) = (Vec::new(), BTreeMap::new());
        let all = Vec::from_iter(self.records.values().map(|entry| match &entry.process {
            Some(name) if entry.has_ended || is_of(name, &self.boots.earlier_boot) => Some(false),
            Some(name) => *results.entry(name).or_insert_with(|| is_running(name)),
            None => None,
        }));
        for ((key, entry), runs) in self.records.iter_mut().zip(all) {
            entry.has_ended = runs == Some(false);
            let is_down = runs.map_or(entry.needs_evidence, |runs| !runs);
            if std::mem::replace(&mut entry.is_down, is_down) != is_down {
                changes.push((key.clone(), entry.served().into_owned()));
            }
        }
        if self.is_settled && !self.is_cut_off && !self.tracks_all {
            self.records.retain(|_, entry| entry.has_ended);
        }
        changes
    }

    /// Each key with the value to serve, as of the last check.
    pub fn records(&self) -> impl Iterator<Item = (&[u8], Cow<'_, [u8]>)> {
        let all = self.records.iter();
        all.map(|(key, entry)| (key.as_slice(), entry.served()))
    }

    /// Adds the key if it is the record of a container on this host.
    fn insert(&mut self, key: &[u8], value: &[u8], needs_evidence: bool) {
        let Ok(record) = Record::from_json(value) else {
            return;
        };
        let (process, has_container) = (record.evidence(&self.node), record.container.is_some());
        let name = process.as_deref().unwrap_or_default();
        let Boots { boot, earlier_boot } = &self.boots;
        if (has_container && record.node == self.node)
            || is_of(name, boot)
            || is_of(name, earlier_boot)
        {
            let entry = Entry {
                value: value.to_vec(),
                process,
                needs_evidence: needs_evidence && has_container,
                has_ended: false,
                is_down: false,
            };
            self.records.insert(key.to_vec(), entry);
        }
    }
}

fn is_of(process: &str, boot: &str) -> bool {
    process.split_once('/').is_some_and(|(own, _)| own == boot)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::example;

    /// A key, the node, and the process.
    const RECORDS: [(&str, &str, Option<&str>); 6] = [
        ("ended", "here", Some("now/ended")),
        ("earlier", "renamed", Some("before/runs")),
        ("hidden", "here", Some("now/hidden")),
        ("remote", "there", Some("other/ended")),
        ("runs", "here", Some("now/runs")),
        ("unnamed", "here", None),
    ];

    fn keys() -> Vec<(&'static str, String)> {
        let all = RECORDS.map(|(key, node, process)| {
            let mut record = example();
            node.clone_into(&mut record.node);
            record.container.as_mut().unwrap().process = process.map(str::to_owned);
            (key, record.to_json())
        });
        all.into()
    }

    fn pairs<'a>(keys: &'a [(&str, String)]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        keys.iter()
            .map(|(key, value)| (key.as_bytes(), value.as_bytes()))
    }

    fn restored(saved_in: &str, is_serving: bool) -> Unconfirmed {
        let saved = Boots {
            boot: saved_in.to_owned(),
            earlier_boot: "before".to_owned(),
        };
        let mut records = Unconfirmed::new("here".to_owned(), "now", Some(&saved));
        for (key, value) in keys() {
            records.restore(key.as_bytes(), value.as_bytes(), is_serving);
        }
        records
    }

    fn down(records: &mut Unconfirmed) -> String {
        records.check(|name| (!name.ends_with("hidden")).then_some(name.ends_with("runs")));
        let is_down = |value: &[u8]| Record::from_json(value).unwrap().state == State::Down;
        let down = records.records().filter(|(_, value)| is_down(value));
        Vec::from_iter(down.map(|(key, _)| String::from_utf8_lossy(key))).join(" ")
    }

    const ENDED: &str = "earlier ended";
    const UNPROVEN: &str = "earlier ended hidden unnamed";

    #[test]
    fn a_saved_record_needs_a_running_process_or_a_proxy_that_serves_it() {
        assert_eq!(down(&mut restored("now", false)), UNPROVEN);
        assert_eq!(down(&mut restored("now", true)), ENDED);
    }

    #[test]
    fn a_listed_record_needs_evidence_until_a_registrator_or_its_lease_confirms_it() {
        for (saved_in, is_serving, awaits, expected) in [
            ("now", false, true, UNPROVEN),
            ("now", true, true, ENDED),
            ("now", false, false, ENDED),
            ("before", false, false, UNPROVEN),
        ] {
            let mut records = restored(saved_in, is_serving);
            records.list(pairs(&keys()), awaits);
            assert_eq!(down(&mut records), expected, "{saved_in} {awaits}");
            records.settle();
            assert_eq!(down(&mut records), ENDED);
            assert!(!records.is_watching());
            records.retain(|key, _| key != b"ended");
            assert_eq!(down(&mut records), "earlier");
        }
    }

    #[test]
    fn the_records_of_one_process_share_a_check() {
        let mut records = restored("now", true);
        let (_, value) = keys().into_iter().find(|(key, _)| *key == "runs").unwrap();
        records.restore(b"second port", value.as_bytes(), true);
        down(&mut records);
        let calls = std::cell::Cell::new(0);
        let changes = records.check(|name| {
            calls.set(calls.get() + u32::from(name == "now/runs"));
            (name == "now/runs").then_some(false)
        });
        assert_eq!((calls.get(), changes.len()), (1, 2));
    }

    #[test]
    fn without_the_store_a_confirmed_record_is_served_until_its_process_ends() {
        let mut records = Unconfirmed::new("here".to_owned(), "now", None);
        records.list(std::iter::empty(), false);
        records.lose_contact(pairs(&keys()));
        assert_eq!(down(&mut records), "ended");
        assert!(records.is_watching());
        assert_eq!(records.check(|_| Some(false)).len(), 2);
    }
}
