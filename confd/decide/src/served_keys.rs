//! Pure: Turns the source's events, and the corrections of `saved_keys.rs`, into the events that the agent gets. So all
//! resources are rendered from the same keys, and the agent cannot tell a correction from a change in the store.
//!
//! Saved keys, and the last keys of a source that was replaced, may lack a range that a resource needs. Such a range is
//! marked as unread, because a missing key may be a protection.

use bytes::Bytes;
use store_client::mirror::{Cause, Change, Event, KeyRange, KeyState, Snapshot};

use confd_templates::render::tree::{UNREAD, split_space, unread_marker};

#[derive(Debug, Default)]
pub struct ServedKeys {
    /// The ranges of each resource.
    wanted: Vec<KeyRange>,
    /// The normalised ranges of `live`, or of the saved keys before there is one.
    covered: Vec<KeyRange>,
    /// The last snapshot in which the default backend had been read.
    live: Option<Snapshot>,
    /// The newest snapshot, if it has only the backends that resources name.
    named: Option<Snapshot>,
    /// Whether `live` comes from the current source.
    is_listed: bool,
    served: Option<Snapshot>,
    /// Whether `served` differs from the source's last snapshot.
    is_corrected: bool,
}

impl ServedKeys {
    /// The saved keys have these ranges.
    pub fn cover(&mut self, ranges: Vec<KeyRange>) {
        self.covered = KeyRange::normalise(ranges);
    }

    pub fn covered(&self) -> &[KeyRange] {
        &self.covered
    }

    /// The resources need these ranges now. `is_reopened` says that a new source was opened for them.
    pub fn want(&mut self, ranges: Vec<KeyRange>, is_reopened: bool) {
        self.wanted = ranges;
        self.is_listed &= !is_reopened;
    }

    /// Takes in a snapshot of the source.
    pub fn receive(&mut self, snapshot: &Snapshot) {
        if snapshot.get(UNREAD.as_bytes()).is_some() {
            self.named = Some(snapshot.clone());
            return;
        }
        if !std::mem::replace(&mut self.is_listed, true) {
            self.cover(self.wanted.clone());
        }
        (self.live, self.named) = (Some(snapshot.clone()), None);
    }

    pub fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// The last keys of the default backend, with the newest of the others.
    pub fn live(&self) -> Option<Snapshot> {
        self.live.as_ref().map(|live| self.with_named(live))
    }

    /// The keys of the other backends, while the current source has not read the default one.
    pub fn named(&self) -> Option<&Snapshot> {
        self.named.as_ref()
    }

    /// `keys` of the default backend, with the newest of the others.
    pub fn with_named(&self, keys: &Snapshot) -> Snapshot {
        let Some(named) = &self.named else {
            return keys.clone();
        };
        let is_named = |key: &Bytes| !split_space(key).0.is_empty();
        let entries = (keys.iter().filter(|(key, _)| !is_named(key)))
            .chain(named.iter().filter(|(key, _)| is_named(key)))
            .map(|(key, state)| (key.clone(), state.clone()));
        Snapshot::from_entries(keys.revision(), entries.collect())
    }

    /// The event that leads to `keys`, if there is any news. `event` is what the source has just sent, and `is_corrected`
    /// says that `keys` are not the source's.
    pub fn serve(
        &mut self,
        mut keys: Snapshot,
        is_corrected: bool,
        event: Option<Event>,
    ) -> Option<Event> {
        let is_corrected = is_corrected || !self.is_listed;
        if !self.is_listed {
            self.mark_unread(&mut keys);
        }
        let was_corrected = std::mem::replace(&mut self.is_corrected, is_corrected);
        let before = self.served.replace(keys.clone());
        if !is_corrected && !was_corrected {
            return event;
        }
        let Some(before) = before else {
            return Some(Event::Listed {
                changes: differences(&Snapshot::default(), &keys),
                snapshot: keys,
                cause: Cause::First,
            });
        };
        let changes = differences(&before, &keys);
        (event.is_some() || !changes.is_empty()).then_some(Event::Advanced {
            snapshot: keys,
            changes,
        })
    }

    /// The served keys again, as an event without changes.
    pub fn repeat(&self) -> Option<Event> {
        Some(Event::Advanced {
            snapshot: self.served.clone()?,
            changes: Vec::new(),
        })
    }

    fn mark_unread(&self, keys: &mut Snapshot) {
        for missing in self
            .wanted
            .iter()
            .filter_map(|range| self.first_missing(range))
        {
            let (space, path) = split_space(missing);
            if space.is_empty() || self.named.is_none() {
                // The zero byte narrows the marker to one point, so that it stops no resource whose keys are covered.
                let marker = unread_marker(&format!("{}\0", String::from_utf8_lossy(path)));
                let state = KeyState {
                    value: Bytes::new(),
                    create_revision: 0,
                    mod_revision: 0,
                };
                keys.insert([space, marker.as_bytes()].concat().into(), state);
            }
        }
    }

    /// The first key of `range` that is not covered.
    fn first_missing<'a>(&'a self, range: &'a KeyRange) -> Option<&'a Bytes> {
        let after = (self.covered).partition_point(|covered| covered.start <= range.start);
        let around = self.covered[..after].last();
        match around.filter(|covered| covered.contains(&range.start)) {
            Some(covered) => covered.end.as_ref().filter(|end| range.contains(end)),
            None => Some(&range.start),
        }
    }
}

fn differences(before: &Snapshot, after: &Snapshot) -> Vec<Change> {
    let change = |key: &Bytes| Change {
        key: key.clone(),
        before: before.get(key).cloned(),
        after: after.get(key).cloned(),
    };
    before
        .differing_keys(after)
        .into_iter()
        .map(change)
        .collect()
}

#[cfg(test)]
mod tests {
    use confd_templates::render::tree::Scope;

    use super::*;

    fn snapshot(entries: &[(&'static str, &'static str)]) -> Snapshot {
        let entries = entries.iter().map(|(key, value)| {
            let state = KeyState {
                value: Bytes::from(*value),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(*key), state)
        });
        Snapshot::from_entries(1, entries.collect())
    }

    fn scope(space: &str, key: &str) -> Scope {
        Scope::in_space(space, "", &[key.to_owned()])
    }

    fn changed_keys(event: Option<Event>) -> Vec<Bytes> {
        let (Event::Listed { changes, .. } | Event::Advanced { changes, .. }) = event.unwrap();
        changes.into_iter().map(|change| change.key).collect()
    }

    #[test]
    fn a_resource_waits_if_any_of_its_keys_were_not_saved_and_stops_no_other() {
        let table = [
            ("/services/", true),
            ("/services/web", true),
            ("/app", true),
            ("/app/auth", true),
            ("/services", false),
            ("/apple", false),
            ("/auth", false),
            ("/", false),
        ];
        let mut served = ServedKeys::default();
        served.cover(vec![KeyRange::tree("/services/"), KeyRange::tree("/app")]);
        served.want(table.map(|(key, _)| KeyRange::tree(key)).into(), true);
        let event = served.serve(snapshot(&[]), true, None).unwrap();
        for (key, is_read) in table {
            assert_eq!(
                scope("", key).may_render(event.snapshot()),
                is_read,
                "{key}"
            );
        }
        assert!(!scope("(vault)", "/app").may_render(event.snapshot()));
    }

    #[test]
    fn a_range_that_is_added_during_an_outage_is_unread_until_the_listing() {
        let (mut served, live) = (ServedKeys::default(), snapshot(&[("/a/x", "1")]));
        served.want(vec![KeyRange::tree("/a")], true);
        served.receive(&live);
        served.serve(live.clone(), false, None);
        served.want(vec![KeyRange::tree("/a"), KeyRange::tree("/b")], true);
        let event = served.serve(live.clone(), false, None).unwrap();
        assert!(scope("", "/a").is_read(event.snapshot()));
        assert!(!scope("", "/b").may_render(event.snapshot()));

        served.receive(&live);
        let event = served.serve(live, false, None).unwrap();
        assert!(scope("", "/b").is_read(event.snapshot()));
    }

    #[test]
    fn a_correction_and_its_end_are_changes_of_just_that_key() {
        let live = snapshot(&[("/a", "up"), ("/b", "up")]);
        let corrected = snapshot(&[("/a", "down"), ("/b", "up")]);
        let mut served = ServedKeys::default();
        served.receive(&live);
        assert!(served.serve(live.clone(), false, None).is_none());
        assert_eq!(
            changed_keys(served.serve(corrected.clone(), true, None)),
            ["/a"]
        );
        assert!(served.serve(corrected, true, None).is_none());
        assert_eq!(changed_keys(served.serve(live, false, None)), ["/a"]);
    }

    #[test]
    fn the_other_backends_stay_live_beside_the_saved_keys() {
        let mut served = ServedKeys::default();
        served.cover(vec![KeyRange::tree("/a")]);
        served.want(vec![KeyRange::tree("(file)/a"), KeyRange::tree("/a")], true);
        served.receive(&snapshot(&[
            (UNREAD, ""),
            ("(file)", ""),
            ("(file)/a", "new"),
        ]));
        assert!(served.live().is_none());
        let keys = served.with_named(&snapshot(&[("/a", "saved")]));
        let event = served.serve(keys, true, None).unwrap();
        assert!(scope("", "/a").is_read(event.snapshot()));
        assert!(scope("(file)", "/a").is_read(event.snapshot()));
        assert_eq!(changed_keys(Some(event)), ["(file)", "(file)/a", "/a"]);
    }
}
