//! Pure: Combines the keys of an accepted file with the current instances. `agent/reconciler/fallback.rs` renders the result
//! while the store's own keys fail.
//!
//! A service or route that the accepted keys did not serve waits, because its protection may be among the keys that are held
//! back.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use catalog::record::{Record, State};
use catalog::route::lock;
use store_client::mirror::{KeyState, Snapshot};

use crate::render::tree::{Scope, optional_path};

/// The registrator's default prefix.
pub(crate) const SERVICES_ROOT: &str = "/services";

#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) keys: Snapshot,
    /// The keys in which `keys` differs from the store.
    pub(crate) held_back: Vec<Bytes>,
    /// The keys of the waiting instances that are drained. No file has them, so their drain need not wait.
    pub(crate) drained: BTreeSet<String>,
    pub(crate) registries: Registries,
}

/// The prefixes below which a resource's view has instances, each with a slash at the end.
#[derive(Debug)]
pub(crate) struct Registries(BTreeSet<Vec<u8>>);

impl Registries {
    /// confd is not told the registrator's prefix. So besides the default, any prefix counts below which `keys` has a record.
    fn find(keys: &Snapshot, scope: &Scope) -> Self {
        let defaults = [SERVICES_ROOT.to_owned(), scope.key(SERVICES_ROOT)];
        let mut found = Self(defaults.map(|root| (root + "/").into_bytes()).into());
        for (key, value) in keys.values() {
            if scope.path(key).is_some() && found.service(key).is_none() && is_record(key, value) {
                let prefix = key.rsplitn(3, |byte| *byte == b'/').nth(2);
                found.0.extend(prefix.map(|prefix| [prefix, b"/"].concat()));
            }
        }
        found
    }

    /// If the key is an instance: the folder of its service, with a slash at the end.
    pub(crate) fn service<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        // The longest prefix comes last.
        self.0.iter().rev().find_map(|prefix| {
            let mut rest = key.strip_prefix(&prefix[..])?.iter();
            Some(&key[..=prefix.len() + rest.position(|byte| *byte == b'/')?])
        })
    }
}

/// Whether this is a native record, or an address under a key that ends in gliderlabs' `host:container:port`.
fn is_record(key: &[u8], value: &[u8]) -> bool {
    let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let is_address = |text: &str| text.parse::<SocketAddr>().is_ok();
    (value.starts_with(b"{") && Record::from_json(value).is_ok())
        || (name.split(|byte| *byte == b':').count() >= 3
            && str::from_utf8(value).is_ok_and(is_address))
}

/// Returns `current` with the settings of `accepted`, as far as `scope` shows them.
pub(crate) fn merge(accepted: &Snapshot, current: &Snapshot, scope: &Scope) -> Merged {
    let registries = Registries::find(accepted, scope);
    let (mut keys, mut held_back) = (current.clone(), Vec::new());
    let mut drained = BTreeSet::new();
    let deleted = accepted
        .iter()
        .filter(|(key, _)| current.get(key).is_none());
    for (key, _) in current.iter().chain(deleted) {
        let (before, now) = (accepted.get(key), current.get(key));
        if before.map(|entry| &entry.value) == now.map(|entry| &entry.value) {
            continue;
        }
        let is_new_route = before.is_none() && key.starts_with(lock::PREFIX.as_bytes());
        let merged = if optional_path(key).is_some() || scope.path(key).is_none() {
            now.filter(|_| !is_new_route).cloned()
        } else if let Some(service) = registries.service(key) {
            let admitted = now.and_then(|instance| admit(instance, accepted, service));
            if admitted.is_none() && now.is_some_and(is_drained) {
                drained.insert(String::from_utf8_lossy(key).into_owned());
            }
            admitted
        } else {
            before.cloned()
        };
        if merged.as_ref() != now {
            held_back.push(key.clone());
            match merged {
                Some(entry) => keys.insert(key.clone(), entry),
                None => keys.remove(key),
            };
        }
    }
    Merged {
        keys,
        held_back,
        drained,
        registries,
    }
}

fn is_drained(instance: &KeyState) -> bool {
    let state = Record::from_json(&instance.value).map(|record| record.state);
    matches!(state, Ok(State::Draining | State::Maintenance))
}

/// Returns a new or changed instance without the routes that wait; `None` if its whole service waits.
fn admit(instance: &KeyState, accepted: &Snapshot, service: &[u8]) -> Option<KeyState> {
    // Other layouts than the native one have only the instances that are up, and no routes.
    let served = || {
        let entries = accepted.prefix(service);
        let records = entries.map(|(_, entry)| Record::from_json(&entry.value).ok());
        records.filter(|record| record.as_ref().is_none_or(|known| known.state == State::Up))
    };
    served().next()?;
    let mut instance = instance.clone();
    if let Ok(mut record) = Record::from_json(&instance.value) {
        let count = record.routes.len();
        record.routes.retain(|route| {
            let mut known = served().flatten().flat_map(|known| known.routes);
            known.any(|known| known.match_key() == route.match_key())
        });
        if record.routes.len() < count {
            instance.value = record.to_json().into();
        }
    }
    Some(instance)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each word is `KEY=VALUE`. The value `@STATE,HOST…` stands for a native record.
    fn snapshot(words: &str) -> Snapshot {
        let record = |text: &str| {
            let mut parts = text.split(',');
            let state = parts.next();
            let routes: Vec<_> = parts
                .map(|host| json!({"host": host, "path": "/"}))
                .collect();
            let record = json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "here",
                "address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80,
                "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": state, "tags": [], "meta": {},
                "routes": routes, "updated_at": ""});
            let record = Record::from_json(record.to_string().as_bytes());
            record.unwrap().to_json()
        };
        let entries = words.split_whitespace().map(|word| {
            let (key, value) = word.split_once('=').unwrap();
            let value = value.strip_prefix('@').map_or(value.to_owned(), record);
            let state = KeyState {
                value: value.into(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(key.replace("LOCK/", lock::PREFIX)), state)
        });
        Snapshot::from_entries(1, entries.collect())
    }

    #[test]
    fn settings_are_held_back_and_instances_of_known_services_are_not() {
        for (case, accepted, current, expected) in [
            (
                "changed, new and deleted settings",
                "/a=1 /b=1",
                "/a=2 /c=2",
                "/a=1 /b=1",
            ),
            (
                "replaced, added and drained instances",
                "/services/web/1=@up /services/web/2=@up",
                "/services/web/2=@draining /services/web/3=@up /services/web/4=@starting",
                "/services/web/2=@draining /services/web/3=@up /services/web/4=@starting",
            ),
            (
                "a new service, whose name begins like a known one",
                "/services/web2/1=@up",
                "/services/web/1=@up /services/web2/1=@up",
                "/services/web2/1=@up",
            ),
            (
                "a service that had no instance up",
                "/services/api/1=@starting /services/api/2=@down",
                "/services/api/1=@up /services/api/2=@down",
                "/services/api/2=@down",
            ),
            (
                "a new route of a known service",
                "/services/web/1=@up,a.test LOCK/a=1",
                "/services/web/2=@up,a.test,b.test LOCK/a=2 LOCK/b=1",
                "/services/web/2=@up,a.test LOCK/a=2",
            ),
            (
                "a route that moves to another service",
                "/services/api/1=@up /services/web/1=@up,a.test",
                "/services/api/1=@up,a.test",
                "/services/api/1=@up",
            ),
            (
                "native records below another prefix",
                "/my/registry/web/1=@up /my/a=1",
                "/my/registry/web/2=@up /my/registry/api/1=@up /my/a=2",
                "/my/registry/web/2=@up /my/a=1",
            ),
            (
                "gliderlabs' layout, below the default prefix and another",
                "/services/web/id=10.0.0.1:80 /old/web/h:c:80=10.0.0.1:80",
                "/services/web/id=10.0.0.2:80 /old/web/h:d:80=10.0.0.2:80",
                "/services/web/id=10.0.0.2:80 /old/web/h:d:80=10.0.0.2:80",
            ),
            (
                "a setting whose value is an address",
                "/app/db/host=10.0.0.1:5432",
                "/app/db/host=10.0.0.2:5432",
                "/app/db/host=10.0.0.1:5432",
            ),
        ] {
            let (current, expected) = (snapshot(current), snapshot(expected));
            let scope = Scope::new("", &["/".to_owned()]);
            let merged = merge(&snapshot(accepted), &current, &scope);
            assert!(merged.keys.iter().eq(expected.iter()), "{case}: {merged:?}");
            let keys = current.iter().chain(expected.iter()).map(|(key, _)| key);
            let differing = keys.filter(|key| current.get(key) != expected.get(key));
            let held_back: BTreeSet<_> = merged.held_back.iter().collect();
            assert_eq!(held_back, differing.collect(), "{case}");
        }
    }

    #[test]
    fn only_a_waiting_instance_is_drained_at_once() {
        let current = "/services/web/1=@draining /services/api/1=@maintenance /services/api/2=@up";
        let scope = Scope::new("", &["/".to_owned()]);
        let merged = merge(&snapshot("/services/web/1=@up"), &snapshot(current), &scope);
        assert_eq!(merged.drained, ["/services/api/1".to_owned()].into());
    }

    #[test]
    fn a_view_of_one_service_follows_its_instances() {
        let scope = Scope::new("/services/web", &["/".to_owned()]);
        let accepted = snapshot("/services/web/1=@up");
        let merged = merge(&accepted, &snapshot("/services/web/2=@up /a=1"), &scope);
        assert!(merged.held_back.is_empty(), "{merged:?}");
    }
}
