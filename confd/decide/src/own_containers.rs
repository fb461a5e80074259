//! Pure: The containers of this host that the resources get while the store takes no writes. Their records come
//! straight from the registrator of the same process. `saved_keys.rs` lays them over the last keys of the store.
//!
//! | the container | is served |
//! |---|---|
//! | was restarted | on the routes of its last record, with their options |
//! | is new | if its service owned all its routes. It joins them as their newest instance, so they keep each kind of protection |
//!
//! No route changes its owner, and no new route appears, because other front ends would not agree. A custom template may
//! also publish a service, a port, a tag or an attribute, whose protection may be a key that cannot be read. Beside
//! such a template, a new container must therefore publish the same as a known one (`followed.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::layout::Layout;
use catalog::record::{Record, State};
use catalog::route::lock;
use catalog::table::{Claim, Table};
use confd_templates::render::tree::split_space;
use store_client::mirror::{KeyState, Snapshot};

use crate::followed::{Likeness, admits};

/// The records that this host's registrator would write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnContainers {
    /// The native layout.
    pub layout: Layout,
    /// In their JSON form.
    pub records: Vec<Arc<[u8]>>,
}

impl OwnContainers {
    /// The entries to add to `keys`, or to replace there.
    pub fn corrections(
        &self,
        keys: &Snapshot,
        has_custom_templates: bool,
    ) -> Vec<(Bytes, KeyState)> {
        // A resource may name the store among its backends. Each key space has a key of its own name.
        let named = keys.prefix(b"(").map(|(key, _)| split_space(key));
        let named = named.filter(|(_, rest)| rest.is_empty());
        let named = named.filter_map(|(space, _)| str::from_utf8(space).ok());
        (named.chain([""]))
            .flat_map(|space| self.corrections_in(space, keys, has_custom_templates))
            .collect()
    }

    fn corrections_in(
        &self,
        space: &str,
        keys: &Snapshot,
        needs_model: bool,
    ) -> Vec<(Bytes, KeyState)> {
        let (mut found, mut owned) = (Vec::new(), None);
        let newest = keys.revision() + 1;
        for own in self.records.iter().flat_map(|json| Record::from_json(json)) {
            let Some(entry) = self.layout.entries(&own).into_iter().flatten().next() else {
                continue;
            };
            let key = format!("{space}{}", entry.key);
            let last = keys.get(key.as_bytes());
            let record = match last.map(|last| Record::from_json(&last.value)) {
                Some(last) => last.ok().and_then(|last| restarted(own, last)),
                None => {
                    let owned = owned.get_or_insert_with(|| self.owned_routes(space, keys));
                    let service = &key[..key.len() - own.instance.len()];
                    let is_known = !needs_model || has_model(&own, service, keys);
                    (is_known && has_only_owned_routes(&own, owned)).then_some(own)
                }
            };
            found.extend(record.map(|record| {
                let state = KeyState {
                    value: record.to_json().into(),
                    create_revision: last.map_or(newest, |last| last.create_revision),
                    mod_revision: newest,
                };
                (Bytes::from(key), state)
            }));
        }
        found
    }

    /// The name of each route's lock, with the service that serves or holds the route.
    fn owned_routes(&self, space: &str, keys: &Snapshot) -> BTreeSet<(String, String)> {
        let root = format!("{space}{}", self.layout.root());
        let prefix = format!("{space}{}", self.layout.lock_prefix());
        let records = keys.prefix(root.as_bytes()).filter_map(|(_, entry)| {
            Some((entry.create_revision, Record::from_json(&entry.value).ok()?))
        });
        let records = Vec::from_iter(records);
        let locks = keys.prefix(prefix.as_bytes()).filter_map(|(key, entry)| {
            lock::held(str::from_utf8(&key[prefix.len()..]).ok()?, &entry.value)
        });
        let locks = Vec::from_iter(locks);
        let mut table = Table::new(records.iter().map(|(since, record)| Claim {
            since: *since,
            record,
        }));
        table.hold(&locks);
        let routes = table.routes.iter();
        routes
            .map(|served| (lock::name(served.route), served.service.to_owned()))
            .collect()
    }
}

/// The record for another run of the container of `last`; `None` if `last` still serves. Policies and overrides are in the
/// store, so only `last` is sure to reflect them.
fn restarted(own: Record, last: Record) -> Option<Record> {
    let run = |record: &Record| {
        let started = record.container.as_ref().map(|one| one.started_at.clone());
        (record.address, record.port, started)
    };
    if run(&own) == run(&last)
        && matches!(last.state, State::Up | State::Draining | State::Maintenance)
    {
        return None;
    }
    Some(Record {
        state: match last.state {
            State::Draining | State::Maintenance => last.state,
            _ => own.state,
        },
        weight: last.weight,
        routes: last.routes,
        tags: last.tags,
        meta: last.meta,
        ..own
    })
}

/// Whether `record` publishes the same as a record below the prefix `service`, which may be of a container that has ended.
/// A service without records is known only by the routes that it holds.
fn has_model(record: &Record, service: &str, keys: &Snapshot) -> bool {
    let known = keys.prefix(service.as_bytes());
    let models: Vec<_> = known
        .flat_map(|(_, entry)| Record::from_json(&entry.value))
        .map(|model| {
            Some(Record {
                state: State::Up,
                ..model
            })
        })
        .collect();
    if models.is_empty() {
        let has_route = record.routes.iter().any(|route| route.owned_by.is_none());
        return has_route && record.tags.is_empty() && record.meta.is_empty();
    }
    admits(&models, Some(record), Likeness::Whole)
}

/// A route is closed while its policy cannot be read, and would close the route for the other instances too.
fn has_only_owned_routes(record: &Record, owned: &BTreeSet<(String, String)>) -> bool {
    let mut claimed = record.routes.iter().filter(|one| one.owned_by.is_none());
    claimed.all(|route| {
        !route.options.access.is_closed()
            && owned.contains(&(lock::name(route), record.name.clone()))
    })
}

#[cfg(test)]
mod tests {
    use catalog::layout::Kind;
    use catalog::route::{Protection, Route};
    use serde_json::json;

    use super::*;

    /// `text` is the service, the container, the last byte of its address, its state, and its routes. A route ends with `+`
    /// for an address list, or with `!` if it is closed.
    fn record(text: &str) -> Record {
        let words = Vec::from_iter(text.split(' '));
        let address = format!("172.17.0.{}", words[2]);
        let value = json!({"version": 1, "id": words[1], "instance": words[1], "name": words[0], "node": "here",
            "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": 80, "proto": "tcp",
            "port_name": "80", "weight": 100, "priority": 10, "state": words[3], "tags": [], "meta": {}, "updated_at": ""});
        let mut record = Record::from_json(value.to_string().as_bytes()).unwrap();
        for text in &words[4..] {
            let mut route = Route::parse(text.trim_end_matches(['+', '!'])).unwrap();
            if text.ends_with('+') {
                route.options = Protection::Allowlist(vec!["10.0.0.0/8".to_owned()]).into();
            } else if text.ends_with('!') {
                route.options.access.close("its policy is unknown");
            }
            record.routes.push(route);
        }
        record
    }

    /// Each route with the last bytes of the addresses that get its requests.
    fn served(last: &[&str], own: &str) -> String {
        let state = |value: String| KeyState {
            value: value.into(),
            create_revision: 1,
            mod_revision: 1,
        };
        let entries = last.iter().map(|text| {
            let record = record(text);
            let key = format!("/services/{}/{}", record.name, record.instance);
            (Bytes::from(key), state(record.to_json()))
        });
        let lock = Bytes::from("/muster/routes/services/held.test/");
        let entries = entries.chain([(lock, state(r#"{"service":"web"}"#.to_owned()))]);
        let keys = Snapshot::from_entries(1, entries.collect());
        let own = OwnContainers {
            layout: Layout::new(Kind::Native, "/services"),
            records: vec![record(own).to_json().into_bytes().into()],
        };
        let all = keys.iter().map(|(key, state)| (key.clone(), state.clone()));
        let keys = Snapshot::from_entries(1, all.chain(own.corrections(&keys, false)).collect());
        let records = keys.prefix(b"/services/");
        let records =
            records.map(|(_, one)| (one.create_revision, Record::from_json(&one.value).unwrap()));
        let records = Vec::from_iter(records);
        let table = Table::new(records.iter().map(|(since, record)| Claim {
            since: *since,
            record,
        }));
        let lines = table.routes.iter().map(|served| {
            let up = served.instances.iter().filter(|one| one.state == State::Up);
            let up =
                String::from_iter(up.map(|one| one.address.to_string().replace("172.17.0.", " ")));
            format!("{}{}:{up}", served.route.host, served.route.notes())
        });
        Vec::from_iter(lines).join(", ")
    }

    #[test]
    fn a_container_gets_only_routes_that_its_service_held_and_they_stay_protected() {
        let (ended, other) = ("web a 2 down a.test+", "rival r 9 up b.test");
        for (last, own, expected) in [
            (ended, "web a 3 up a.test+", "a.test (IP allowlist): 3"),
            (ended, "web a 2 up a.test!", "a.test (IP allowlist): 2"),
            (ended, "web a 3 starting a.test+", "a.test (IP allowlist):"),
            ("web a 2 draining a.test", "web a 3 up a.test", "a.test:"),
            (ended, "web b 3 up a.test+", "a.test (IP allowlist): 3"),
            (ended, "web b 3 up a.test", "a.test (IP allowlist): 3"),
            (
                "web a 2 down a.test",
                "web b 3 up a.test+",
                "a.test (IP allowlist): 3",
            ),
            ("web a 2 up a.test", "web b 3 up a.test!", "a.test: 2"),
            (
                "web a 2 down a.test",
                "web b 3 up a.test a.test/admin+",
                "a.test:",
            ),
            (other, "web b 3 up held.test", "b.test: 9, held.test: 3"),
            (other, "web b 3 up b.test", "b.test: 9"),
            (other, "rival b 3 up held.test", "b.test: 9"),
            (other, "web b 3 up free.test", "b.test: 9"),
        ] {
            assert_eq!(served(&[last], own), expected, "{last}; {own}");
        }
    }

    /// Whether `own` is added beside a custom template, in the default key space and in a named one. `fields` are set in `own`.
    fn is_added(last: &str, own: &str, fields: &serde_json::Value) -> [bool; 2] {
        let state = |value: String| KeyState {
            value: value.into(),
            create_revision: 1,
            mod_revision: 1,
        };
        let (last, spaces) = (record(last), ["", "(store,file)"]);
        let mut keys = Snapshot::default();
        keys.insert(spaces[1].into(), state(String::new()));
        for space in spaces {
            let key = format!("{space}/services/{}/{}", last.name, last.instance);
            keys.insert(key.into(), state(last.to_json()));
            let lock = format!("{space}/muster/routes/services/held.test/");
            keys.insert(lock.into(), state(r#"{"service":"held"}"#.to_owned()));
        }
        let mut value: serde_json::Value = serde_json::from_str(&record(own).to_json()).unwrap();
        for (name, field) in fields.as_object().unwrap() {
            value[name] = field.clone();
        }
        let own = OwnContainers {
            layout: Layout::new(Kind::Native, "/services"),
            records: vec![value.to_string().into_bytes().into()],
        };
        let added = own.corrections(&keys, true);
        spaces.map(|space| {
            added
                .iter()
                .any(|(key, _)| split_space(key).0 == space.as_bytes())
        })
    }

    #[test]
    fn beside_a_custom_template_a_new_container_publishes_nothing_new() {
        let (plain, tagged) = (json!({}), json!({"tags": ["public"]}));
        let (ended, guarded) = ("web a 2 down", "web a 2 up a.test+");
        for (last, own, fields, expected) in [
            (ended, "web a 3 up", &plain, true),
            (ended, "web b 3 up", &plain, true),
            (ended, "admin b 3 up", &plain, false),
            (ended, "we b 3 up", &plain, false),
            (ended, "web b 3 up", &tagged, false),
            (
                ended,
                "web b 3 up",
                &json!({"meta": {"host": "a.test"}}),
                false,
            ),
            (ended, "web b 3 up", &json!({"port_name": "9090"}), false),
            (guarded, "web b 3 up a.test+", &plain, true),
            (guarded, "web b 3 up a.test", &plain, false),
            (guarded, "web b 3 up", &plain, false),
            (ended, "held b 3 up held.test", &plain, true),
            (ended, "held b 3 up held.test", &tagged, false),
            (ended, "held b 3 up", &plain, false),
        ] {
            assert_eq!(
                is_added(last, own, fields),
                [expected; 2],
                "{last}; {own}; {fields}"
            );
        }
    }
}
