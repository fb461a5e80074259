//! Pure: The saved keys, and the corrections that any keys need for this host's containers.
//!
//! | the store | the resources get |
//! |---|---|
//! | has not been read | the saved keys |
//! | has been read | its keys; until this process's registrator has caught up, also this host's saved containers |
//!
//! `catalog::unconfirmed` decides which of this host's containers are marked as down, and `own_containers.rs` which
//! are added. The file holds the keys as the resources got them, so it tells the next start what their programs serve.
//!
//! A saved configuration would not do: it would ignore new flags and certificates, and keep addresses that a reboot has
//! freed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::record::{Record, eq_ignoring_time};
use catalog::unconfirmed::{Boots, Unconfirmed, marked_down};
use confd_templates::render::tree::{UNREAD, split_space};
use serde::{Deserialize, Serialize};
use store_client::mirror::{KeyRange, KeyState, Snapshot};

use crate::old_addresses::CHOSEN_PORT_MIN;
use crate::own_containers::OwnContainers;

/// Where and when keys were saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    #[serde(flatten)]
    pub boots: Boots,
    /// The name of this host in records.
    pub node: String,
    /// confd's `--prefix`.
    pub prefix: String,
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedKeys<'a> {
    pub origin: Origin,
    /// The start and the end of each range that was read completely. Version 0.7 saved only the proxy's, without this list.
    ranges: Option<Vec<(Text<'a>, Option<Text<'a>>)>>,
    #[serde(flatten)]
    keys: Keys<'a>,
}

impl<'a> SavedKeys<'a> {
    /// Borrows the keys that the default backend has in `ranges`, which are normalised. The other backends may hold
    /// Vault's values.
    pub fn new(origin: Origin, ranges: &'a [KeyRange], snapshot: &'a Snapshot) -> Self {
        let is_default = |key: &[u8]| split_space(key).0.is_empty();
        let is_wanted = |key: &[u8]| {
            let after = ranges.partition_point(|range| range.start <= key);
            let is_covered = ranges[..after]
                .last()
                .is_some_and(|range| range.contains(key));
            (is_covered && is_default(key)) || key.starts_with(UNREAD.as_bytes())
        };
        let ranges = ranges.iter().filter(|range| is_default(&range.start));
        let ranges =
            ranges.map(|range| (Text::new(&range.start), range.end.as_deref().map(Text::new)));
        Self {
            origin,
            ranges: Some(ranges.collect()),
            keys: Keys::new(snapshot, is_wanted),
        }
    }

    pub fn ranges(&self) -> Option<Vec<KeyRange>> {
        let ranges = self.ranges.clone()?.into_iter();
        let ranges = ranges.map(|(start, end)| KeyRange {
            start: start.into_bytes(),
            end: end.map(Text::into_bytes),
        });
        Some(ranges.collect())
    }
}

/// A snapshot in a file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Keys<'a> {
    revision: i64,
    keys: BTreeMap<Cow<'a, str>, KeyEntry<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct KeyEntry<'a> {
    value: Text<'a>,
    created: i64,
    modified: i64,
}

impl<'a> Keys<'a> {
    /// Borrows the wanted keys. No template sees a key whose name is not text, so those are left out.
    pub fn new(snapshot: &'a Snapshot, is_wanted: impl Fn(&[u8]) -> bool) -> Self {
        let wanted = snapshot.iter().filter(|(key, _)| is_wanted(key));
        let keys = wanted.filter_map(|(key, state)| {
            let saved = KeyEntry {
                value: Text::new(&state.value),
                created: state.create_revision,
                modified: state.mod_revision,
            };
            Some((str::from_utf8(key).ok()?.into(), saved))
        });
        Self {
            revision: snapshot.revision(),
            keys: keys.collect(),
        }
    }

    pub fn into_snapshot(self) -> Snapshot {
        let entries = self.keys.into_iter().map(|(key, saved)| {
            let state = KeyState {
                value: saved.value.into_bytes(),
                create_revision: saved.created,
                mod_revision: saved.modified,
            };
            (Bytes::from(key.into_owned()), state)
        });
        Snapshot::from_entries(self.revision, entries.collect())
    }
}

/// A string, or a list of bytes if they are not UTF-8.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Text<'a> {
    Utf8(Cow<'a, str>),
    Binary(Cow<'a, [u8]>),
}

impl<'a> Text<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        str::from_utf8(bytes).map_or(Self::Binary(bytes.into()), |text| Self::Utf8(text.into()))
    }

    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Utf8(text) => text.into_owned().into(),
            Self::Binary(bytes) => bytes.into_owned().into(),
        }
    }
}

/// The saved keys, and the corrections that they need.
#[derive(Debug)]
pub struct StandIn {
    /// The keys of the last run, or those before an outage. `None` once the registrator has caught up.
    saved: Option<Snapshot>,
    pub local: Unconfirmed,
    /// What the registrator of this process sees. It counts only beside `saved`.
    pub own: Option<OwnContainers>,
    /// Whether any resource is not the built-in proxy's.
    pub has_custom_templates: bool,
}

impl StandIn {
    /// `is_serving` says that the programs of the last run still serve the saved keys.
    pub fn new(saved: Option<SavedKeys<'_>>, mut local: Unconfirmed, is_serving: bool) -> Self {
        let saved = saved.map(|saved| {
            let mut keys = saved.keys.into_snapshot();
            for (key, state) in keys.clone().iter() {
                local.restore(key, &state.value, is_serving);
                // The power cut may have hit other hosts too, and their processes are not visible.
                if local.has_rebooted()
                    && let Ok(record) = Record::from_json(&state.value)
                    && may_be_reassigned(&record)
                {
                    let value = marked_down(record).into();
                    keys.insert(key.clone(), KeyState { value, ..*state });
                }
            }
            keys
        });
        Self {
            saved,
            local,
            own: None,
            has_custom_templates: false,
        }
    }

    pub fn saved(&self) -> Option<&Snapshot> {
        self.saved.as_ref()
    }

    pub fn has_saved_keys(&self) -> bool {
        self.saved.is_some()
    }

    /// Keeps the last keys before an outage of the store, in which this host's lease may expire.
    pub fn save(&mut self, live: &Snapshot) {
        self.saved = Some(live.clone());
    }

    /// Drops the saved keys, because the source refuses confd.
    pub fn forget(&mut self) {
        self.saved = None;
    }

    /// Drops the saved keys, because the store's are complete from now on.
    pub fn settle(&mut self) {
        self.saved = None;
        self.local.settle();
    }

    /// Forgets the records that the store has rewritten or deleted. `keeps_missing` keeps the saved containers that the
    /// store lacks, because their lease ended while no registrator ran.
    pub fn follow(&mut self, live: &Snapshot, keeps_missing: bool) {
        let saved = self.saved.as_ref().filter(|_| keeps_missing);
        self.local.retain(|key, value| match live.get(key) {
            Some(found) => found.value == value,
            None => saved.and_then(|saved| saved.get(key)).is_some_and(|saved| {
                eq_ignoring_time(&saved.value, value)
                    || Record::from_json(value).is_ok_and(|one| saved.value == marked_down(one))
            }),
        });
    }

    /// The keys to serve instead of `base`, the store's or the saved ones; `None` if those need no correction.
    pub fn corrected(&self, base: &Snapshot) -> Option<Snapshot> {
        let corrections = self.local.records().filter_map(|(key, value)| {
            let found = base.get(key);
            if found.is_some_and(|found| found.value[..] == value[..]) {
                return None;
            }
            let state = KeyState {
                value: value.into_owned().into(),
                ..found.or_else(|| self.saved.as_ref()?.get(key))?.clone()
            };
            Some((Bytes::copy_from_slice(key), state))
        });
        let corrections: Vec<_> = corrections.collect();
        let checked = corrected(base, corrections);
        let keys = checked.as_ref().unwrap_or(base);
        let own = self.own.as_ref().filter(|_| self.saved.is_some());
        let own = own.map(|own| own.corrections(keys, self.has_custom_templates));
        own.and_then(|own| corrected(keys, own)).or(checked)
    }
}

/// `keys`, in which a record is down if its process has ended. `is_running` returns `None` for a process that is not
/// visible, which counts as running.
pub fn with_ended_down(
    boot: &str,
    keys: Snapshot,
    is_running: impl Fn(&str) -> Option<bool>,
) -> Snapshot {
    let mut stand_in = StandIn::new(None, Unconfirmed::new(String::new(), boot, None), true);
    stand_in.local.track(keys.values());
    stand_in.local.check(is_running);
    stand_in.corrected(&keys).unwrap_or(keys)
}

/// `None` if there is nothing to correct.
fn corrected(base: &Snapshot, corrections: Vec<(Bytes, KeyState)>) -> Option<Snapshot> {
    if corrections.is_empty() {
        return None;
    }
    let mut keys = base.clone();
    for (key, state) in corrections {
        keys.insert(key, state);
    }
    Some(keys)
}

/// Whether the record may hold a container's own address, or a published port that the engine chose.
fn may_be_reassigned(record: &Record) -> bool {
    let own_port = record.container.as_ref().map(|container| container.port);
    own_port.is_some_and(|own| own == record.port || record.port >= CHOSEN_PORT_MIN)
}

#[cfg(test)]
mod tests {
    use catalog::record::State;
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
        ("fixed", "there", 8000, true),
        ("overlay", "there", 80, true),
        ("static", "here", 80, false),
    ];

    fn stand_in(boot: &str, is_adopted: bool) -> StandIn {
        let mut origin = Origin::default();
        origin.boots.boot.push_str("first");
        let local = Unconfirmed::new("here".to_owned(), boot, Some(&origin.boots));
        let all = [KeyRange::prefix(b"")];
        let text = serde_json::to_string(&SavedKeys::new(origin, &all, &snapshot(&RECORDS)));
        StandIn::new(serde_json::from_str(&text.unwrap()).ok(), local, is_adopted)
    }

    /// The states that are served; no process is visible.
    fn states(stand_in: &mut StandIn, live: Option<&Snapshot>) -> Option<String> {
        stand_in.local.check(|_| None);
        let keys = match live {
            Some(live) => stand_in.corrected(live)?,
            None => (stand_in.corrected(stand_in.saved()?)).or(stand_in.saved().cloned())?,
        };
        let records = keys.iter().map(|(_, one)| Record::from_json(&one.value));
        let words = records.map(|record| record.map(|one| format!("{}:{}", one.name, one.state)));
        Some(words.map(Result::unwrap).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_a_record_whose_process_is_seen_to_have_ended_goes_down() {
        let is_running =
            |process: &str| (!process.ends_with("hidden")).then_some(process.ends_with("runs"));
        for (process, expected) in [
            ("now/ended", State::Down),
            ("now/hidden", State::Up),
            ("now/runs", State::Up),
            ("other/ended", State::Up),
        ] {
            let mut keys = snapshot(&RECORDS[..1]);
            let mut state = keys.get(b"bridge").unwrap().clone();
            let mut record = Record::from_json(&state.value).unwrap();
            record.container.as_mut().unwrap().process = Some(process.to_owned());
            state.value = record.to_json().into();
            keys.insert("bridge".into(), state);
            let keys = with_ended_down("now", keys, is_running);
            let record = Record::from_json(&keys.get(b"bridge").unwrap().value).unwrap();
            assert_eq!(record.state, expected, "{process}");
        }
    }

    /// What is written today, and what version 0.7 wrote.
    const FILES: [&str; 2] = [
        r#"{"origin":{"boot":"","earlier_boot":"","node":"","prefix":""},"ranges":[["/a","/a0"]],"revision":7,"keys":{"/a/binary":{"value":[255,0],"created":2,"modified":3},"/a/text":{"value":"x","created":2,"modified":3}}}"#,
        r#"{"origin":{"boot":"","earlier_boot":"","node":"","prefix":""},"revision":7,"keys":{"/a/text":{"value":"x","created":2,"modified":3}}}"#,
    ];

    #[test]
    fn the_file_has_the_default_backends_readable_ranges_and_older_files_open() {
        let entries = [
            ("(vault)/a/secret", &b"x"[..]),
            ("/a/binary", b"\xff\0"),
            ("/a/text", b"x"),
            ("/denied/key", b"x"),
        ];
        let entries = entries.map(|(key, value)| {
            let state = KeyState {
                value: Bytes::from(value),
                create_revision: 2,
                mod_revision: 3,
            };
            (Bytes::from(key), state)
        });
        let keys = Snapshot::from_entries(7, entries.to_vec());
        let ranges = [KeyRange::tree("(vault)/a"), KeyRange::tree("/a")];
        let text = serde_json::to_string(&SavedKeys::new(Origin::default(), &ranges, &keys));
        assert_eq!(text.unwrap(), FILES[0]);
        let expected = [
            (Some(ranges[1..].to_vec()), &entries[1..3]),
            (None, &entries[2..3]),
        ];
        for (text, (ranges, entries)) in FILES.into_iter().zip(expected) {
            let saved: SavedKeys<'_> = serde_json::from_str(text).unwrap();
            assert_eq!(saved.ranges(), ranges);
            let entries = entries.iter().map(|(key, state)| (key, state));
            assert!(saved.keys.into_snapshot().iter().eq(entries));
        }
    }

    #[test]
    fn without_the_store_a_reboot_also_takes_down_the_addresses_that_other_engines_chose() {
        for (boot, is_adopted, expected) in [
            (
                "first",
                true,
                "bridge:up chosen:up fixed:up overlay:up static:up",
            ),
            (
                "first",
                false,
                "bridge:down chosen:up fixed:up overlay:up static:up",
            ),
            (
                "second",
                false,
                "bridge:down chosen:down fixed:up overlay:down static:up",
            ),
        ] {
            let found = states(&mut stand_in(boot, is_adopted), None);
            assert_eq!(found.as_deref(), Some(expected));
        }
    }

    #[test]
    fn after_a_reboot_a_local_record_in_the_store_is_down_until_it_is_rewritten() {
        let (mut saved, live) = (stand_in("second", false), snapshot(&RECORDS));
        saved.local.list(live.values(), false);
        assert_eq!(
            states(&mut saved, Some(&live)).as_deref(),
            Some("bridge:down chosen:up fixed:up overlay:up static:up")
        );
        let rewritten = snapshot(&[("bridge", "here", 81, true)]);
        saved.follow(&rewritten, false);
        assert_eq!(states(&mut saved, Some(&rewritten)), None);
    }

    #[test]
    fn local_containers_that_the_store_lacks_stay_only_while_a_registrator_is_awaited() {
        let live = snapshot(&[("new", "there", 80, true)]);
        for (boot, is_adopted, awaits, expected) in [
            ("first", true, true, Some("bridge:up new:up")),
            ("second", false, true, Some("bridge:down new:up")),
            ("first", true, false, None),
        ] {
            let mut saved = stand_in(boot, is_adopted);
            saved.local.list(live.values(), awaits);
            saved.follow(&live, awaits);
            assert_eq!(states(&mut saved, Some(&live)).as_deref(), expected);
        }
    }

    #[test]
    fn local_containers_whose_lease_expired_in_an_outage_stay_until_the_return_is_over() {
        let (mut saved, before) = (stand_in("first", true), snapshot(&RECORDS));
        saved.settle();
        saved.local.lose_contact(before.values());
        saved.save(&before);
        let after = snapshot(&[("new", "there", 80, true)]);
        saved.follow(&after, true);
        let served = states(&mut saved, Some(&after));
        assert_eq!(served.as_deref(), Some("bridge:up new:up"));
        saved.settle();
        saved.follow(&after, true);
        assert_eq!(states(&mut saved, Some(&after)), None);
    }
}
