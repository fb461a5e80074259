//! Pure: Turns successive full reads of a source into change events. For backends without a global revision, the
//! revision is the number of events emitted.

use std::collections::BTreeMap;

use bytes::Bytes;
use confd_templates::render::tree;
use store_client::mirror::{Cause, Change, Event, KeyRange, KeyState, Snapshot};

use super::complete::CompleteKeys;

/// Keys and values as they were read.
pub(super) type Keys = BTreeMap<Bytes, Bytes>;

#[derive(Debug)]
pub(super) struct Differ {
    ranges: Vec<KeyRange>,
    /// The last emitted snapshot; revision 0 before the first read.
    previous: Snapshot,
}

impl Differ {
    /// Starts empty. Keys outside `ranges` are dropped, except for unread markers.
    pub(super) fn new(ranges: Vec<KeyRange>) -> Self {
        Self::resume(ranges, None)
    }

    /// Like [`Differ::new`], but continues from a snapshot that was already emitted.
    pub(super) fn resume(mut ranges: Vec<KeyRange>, previous: Option<Snapshot>) -> Self {
        ranges.push(KeyRange::prefix(tree::UNREAD.as_bytes()));
        let previous = previous.unwrap_or_else(|| Snapshot::from_entries(0, Vec::new()));
        Self { ranges, previous }
    }

    /// Revision of the last event; 0 before the first.
    pub(super) fn revision(&self) -> i64 {
        self.previous.revision()
    }

    /// Returns the event that leads to `keys`, or `None` if nothing changed. The first read always yields an event,
    /// even if it is empty.
    pub(super) fn advance(&mut self, keys: CompleteKeys) -> Option<Event> {
        let keys = keys.into_keys();
        let (snapshot, changes) = self.next(self.revision() + 1, Vec::new(), keys);
        let is_first = self.revision() == 0;
        (is_first || !changes.is_empty()).then(|| self.emit(snapshot, changes))
    }

    /// Like [`Differ::advance`], for merged sources of which one has revisions. `revision` and `entries` come from that
    /// source; changes in `keys` get the same revision.
    pub(super) fn advance_to(
        &mut self,
        revision: i64,
        entries: Vec<(Bytes, KeyState)>,
        keys: Keys,
    ) -> Option<Event> {
        let (snapshot, changes) = self.next(revision, entries, keys);
        let changed = self.revision() != revision || !changes.is_empty();
        changed.then(|| self.emit(snapshot, changes))
    }

    fn emit(&mut self, snapshot: Snapshot, changes: Vec<Change>) -> Event {
        let is_first = self.revision() == 0;
        self.previous = snapshot.clone();
        match is_first {
            true => Event::Listed {
                snapshot,
                changes,
                cause: Cause::First,
            },
            false => Event::Advanced { snapshot, changes },
        }
    }

    /// Builds the snapshot at `revision` and its changes from the previous one.
    fn next(
        &self,
        revision: i64,
        mut entries: Vec<(Bytes, KeyState)>,
        keys: Keys,
    ) -> (Snapshot, Vec<Change>) {
        entries.extend(keys.into_iter().map(|(key, value)| {
            let before = self.previous.get(&key);
            let entry = match before {
                Some(before) if before.value == value => before.clone(),
                _ => KeyState {
                    value,
                    create_revision: before.map_or(revision, |before| before.create_revision),
                    mod_revision: revision,
                },
            };
            (key, entry)
        }));
        entries.retain(|(key, _)| self.ranges.iter().any(|range| range.contains(key)));
        let mut changes = Vec::new();
        for (key, entry) in &entries {
            let before = self.previous.get(key);
            if before != Some(entry) {
                changes.push(Change {
                    key: key.clone(),
                    before: before.cloned(),
                    after: Some(entry.clone()),
                });
            }
        }
        let snapshot = Snapshot::from_entries(revision, entries);
        let gone = self
            .previous
            .iter()
            .filter(|(key, _)| snapshot.get(key).is_none())
            .map(|(key, entry)| Change {
                key: key.clone(),
                before: Some(entry.clone()),
                after: None,
            });
        changes.extend(gone);
        (snapshot, changes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::complete::{LastKnown, PrefixRead};
    use super::*;

    fn whole(keys: Keys) -> CompleteKeys {
        LastKnown::default()
            .merge(PrefixRead::complete(keys))
            .unwrap()
            .0
    }

    fn keys(pairs: &[(u8, u8)]) -> Keys {
        let text = |number: u8| Bytes::from(format!("/k/{number}"));
        pairs
            .iter()
            .map(|(key, value)| (text(*key), text(*value)))
            .collect()
    }

    fn parts(event: Event) -> (bool, Snapshot, Vec<Change>) {
        match event {
            Event::Listed {
                snapshot, changes, ..
            } => (true, snapshot, changes),
            Event::Advanced { snapshot, changes } => (false, snapshot, changes),
        }
    }

    #[test]
    fn the_first_listing_is_emitted_even_if_empty() {
        let mut differ = Differ::new(vec![KeyRange::tree("/k")]);
        let (listed, snapshot, changes) = parts(differ.advance(whole(Keys::new())).unwrap());
        assert!(listed && snapshot.is_empty() && changes.is_empty());
        assert_eq!(differ.revision(), 1);
        assert!(differ.advance(whole(Keys::new())).is_none());
        assert_eq!(differ.revision(), 1);
        let outside = Keys::from([(Bytes::from("/other"), Bytes::new())]);
        assert!(differ.advance(whole(outside)).is_none());
    }

    #[test]
    fn a_store_among_others_gives_the_revision() {
        let mut differ = Differ::new(vec![KeyRange::tree("/k"), KeyRange::tree("/own")]);
        let stored = |revision| {
            let entry = KeyState {
                value: Bytes::from("a"),
                create_revision: 3,
                mod_revision: revision,
            };
            vec![(Bytes::from("/k/1"), entry)]
        };
        let own = |value: u8| Keys::from([(Bytes::from("/own/x"), Bytes::from(vec![value]))]);
        let (listed, snapshot, changes) = parts(differ.advance_to(70, stored(7), own(1)).unwrap());
        assert!(listed && changes.len() == 2);
        assert_eq!(snapshot.revision(), 70);
        assert_eq!(snapshot.get(b"/k/1").unwrap().mod_revision, 7);
        assert_eq!(snapshot.get(b"/own/x").unwrap().mod_revision, 70);
        assert!(differ.advance_to(70, stored(7), own(1)).is_none());
        // A change in another source does not advance the revision.
        let (_, snapshot, changes) = parts(differ.advance_to(70, stored(7), own(2)).unwrap());
        assert_eq!((snapshot.revision(), changes.len()), (70, 1));
        // An unrelated write advanced the store's revision.
        let (_, snapshot, changes) = parts(differ.advance_to(71, stored(7), own(2)).unwrap());
        assert_eq!((snapshot.revision(), changes.len()), (71, 0));
    }

    proptest! {
        /// Applying the changes one by one reproduces the snapshot, which equals the read.
        #[test]
        fn changes_lead_from_one_reading_to_the_next(
            readings in prop::collection::vec(prop::collection::vec((0..6u8, 0..3u8), 0..6), 1..8)
        ) {
            let mut differ = Differ::new(vec![KeyRange::tree("/k")]);
            let mut model = Keys::new();
            for reading in &readings {
                let read = keys(reading);
                if let Some(event) = differ.advance(whole(read.clone())) {
                    let (_, snapshot, changes) = parts(event);
                    for change in changes {
                        let before = model.get(&change.key).cloned();
                        prop_assert_eq!(before, change.before.map(|entry| entry.value));
                        match change.after {
                            Some(entry) => {
                                prop_assert_eq!(entry.mod_revision, snapshot.revision());
                                model.insert(change.key, entry.value);
                            }
                            None => {
                                model.remove(&change.key);
                            }
                        }
                    }
                    let shown: Keys = snapshot
                        .iter()
                        .map(|(key, entry)| (key.clone(), entry.value.clone()))
                        .collect();
                    prop_assert_eq!(&shown, &model);
                }
                prop_assert_eq!(&model, &read);
            }
        }
    }
}
