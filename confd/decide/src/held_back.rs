//! Pure: Combines the keys of an accepted file with the current instances that `followed.rs` admits.
//! `agent/unit/fallback.rs` renders the result while the file's own inputs fail, and `agent/unit/filter.rs` while another file's do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use catalog::record::{Record, State};
use catalog::route::lock;
use confd_templates::render::reads::ReadSet;
use confd_templates::render::tree::{Scope, optional_path};
use store_client::mirror::{ChangeKind, KeyRange, KeyState, Snapshot};

use crate::followed::{Likeness, admits};

/// The registrator's default prefix.
pub(crate) const SERVICES_ROOT: &str = "/services";
/// As many keys as fit into a line of the status.
const WAITING_NAMED_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct Merged {
    pub keys: Snapshot,
    /// The keys in which `keys` differs from the store.
    pub(crate) held_back: Vec<Bytes>,
    /// The keys of the waiting instances that are drained. No file has them, so their drain need not wait.
    pub drained: BTreeSet<String>,
    pub registries: Registries,
}

impl Merged {
    pub(crate) fn waiting(&self, scope: &Scope, reads: &ReadSet) -> Waiting {
        Waiting::new(&self.held_back, &self.registries, scope, reads)
    }
}

/// Keys that wait, each with whether it is a setting. So the instances come first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Waiting(BTreeSet<(bool, Bytes)>);

impl Waiting {
    /// The keys that are held back and that a render has read.
    pub(crate) fn new(
        held_back: &[Bytes],
        registries: &Registries,
        scope: &Scope,
        reads: &ReadSet,
    ) -> Self {
        let is_read = |path| reads.matches(path, ChangeKind::Created);
        let read = held_back
            .iter()
            .filter(|key| scope.path(key).is_some_and(is_read));
        let entry = |key: &Bytes| (registries.service(key).is_none(), key.clone());
        Self(read.map(entry).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().map(|(_, key)| key)
    }

    pub(crate) fn settings(&self) -> impl Iterator<Item = &Bytes> {
        let settings = self.0.iter().filter(|(is_setting, _)| *is_setting);
        settings.map(|(_, key)| key)
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = &Bytes> {
        let instances = self.0.iter().filter(|(is_setting, _)| !is_setting);
        instances.map(|(_, key)| key)
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The line for the status; `None` if no key waits.
    pub(crate) fn note(&self, error: &str) -> Option<String> {
        let named = self.keys().take(WAITING_NAMED_MAX);
        let named: Vec<_> = named.map(|key| String::from_utf8_lossy(key)).collect();
        let more = match self.0.len() - named.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        (!named.is_empty())
            .then(|| format!("waits until {error} is fixed: {}{more}", named.join(", ")))
    }
}

/// The prefixes below which a resource's view has instances, each with a slash at the end.
#[derive(Debug)]
pub(crate) struct Registries(BTreeSet<Vec<u8>>);

impl Registries {
    /// confd is not told the registrator's prefix. So besides the default, any prefix counts below which `keys` has a record.
    fn find(keys: &[&Snapshot], scope: &Scope) -> Self {
        let defaults = [SERVICES_ROOT.to_owned(), scope.key(SERVICES_ROOT)];
        let mut found = Self(defaults.map(|root| (root + "/").into_bytes()).into());
        for keys in keys {
            for root in scope.roots() {
                let mut from = Some(Bytes::from(root.clone()));
                while let Some(start) = from.take() {
                    let rest = keys.iter_from(&start);
                    let rest = rest.take_while(|(key, _)| key.starts_with(root.as_bytes()));
                    from = found.scan(rest, scope);
                }
            }
        }
        found
    }

    /// Adds the prefixes of these records. Stops at the first key below a known prefix, and returns the end of that prefix,
    /// so that the cost does not grow with the instances.
    fn scan<'a>(
        &mut self,
        entries: impl Iterator<Item = (&'a Bytes, &'a KeyState)>,
        scope: &Scope,
    ) -> Option<Bytes> {
        for (key, entry) in entries {
            if let Some(prefix) = self.0.iter().find(|prefix| key.starts_with(prefix)) {
                return KeyRange::prefix(prefix).end;
            }
            if is_record(key, &entry.value) && scope.path(key).is_some() {
                let prefix = key.rsplitn(3, |byte| *byte == b'/').nth(2);
                self.0.extend(prefix.map(|prefix| [prefix, b"/"].concat()));
            }
        }
        None
    }

    /// Whether the view has a key below one of these prefixes.
    fn has_instance(&self, keys: &Snapshot, scope: &Scope) -> bool {
        let has_any = |start: &[u8]| {
            let mut below = keys.prefix(start);
            below.any(|(key, _)| self.service(key).is_some() && scope.path(key).is_some())
        };
        scope.roots().map(String::into_bytes).any(|root| {
            // Of two nested prefixes, the longer one has the keys below both.
            self.0.iter().any(|prefix| {
                (root.starts_with(prefix) && has_any(&root))
                    || (prefix.starts_with(&root) && has_any(prefix))
            })
        })
    }

    /// Whether a render of these keys has read an instance.
    pub(crate) fn is_any_read(&self, keys: &Snapshot, scope: &Scope, reads: &ReadSet) -> bool {
        let is_read = |path: &str| reads.matches(path, ChangeKind::Created);
        reads.of_keys().entries().any(|read| {
            let start = scope.key(&read.literal_prefix());
            let mut below = keys.prefix(start.as_bytes());
            below
                .any(|(key, _)| self.service(key).is_some() && scope.path(key).is_some_and(is_read))
        })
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

/// Whether the view has an instance.
pub(crate) fn has_instances(keys: &Snapshot, scope: &Scope) -> bool {
    Registries::find(&[keys], scope).has_instance(keys, scope)
}

/// Whether a render of these keys has read an instance.
pub(crate) fn reads_instances(keys: &Snapshot, scope: &Scope, reads: &ReadSet) -> bool {
    Registries::find(&[keys], scope).is_any_read(keys, scope, reads)
}

/// The keys that are no instances, with their values.
pub(crate) fn settings<'a>(
    keys: &'a Snapshot,
    scope: &Scope,
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
    let registries = Registries::find(&[keys], scope);
    keys.values()
        .filter(move |(key, _)| registries.service(key).is_none())
}

/// Returns `current` with the settings of `accepted` and the instances that it admits, as far as `scope` shows them.
pub(crate) fn merge(accepted: &Snapshot, current: &Snapshot, scope: &Scope) -> Merged {
    let registries = Registries::find(&[accepted], scope);
    combine(
        accepted,
        current,
        accepted,
        registries,
        scope,
        Likeness::Whole,
    )
}

/// Like [`merge`], but the settings stay current.
pub(crate) fn admit_instances(
    accepted: &Snapshot,
    current: &Snapshot,
    scope: &Scope,
    likeness: Likeness,
) -> Merged {
    let registries = Registries::find(&[accepted, current], scope);
    combine(accepted, current, current, registries, scope, likeness)
}

fn combine(
    accepted: &Snapshot,
    current: &Snapshot,
    settings: &Snapshot,
    registries: Registries,
    scope: &Scope,
    likeness: Likeness,
) -> Merged {
    let (mut keys, mut held_back) = (current.clone(), Vec::new());
    let mut drained = BTreeSet::new();
    let mut models: BTreeMap<&[u8], Vec<_>> = BTreeMap::new();
    let record = |entry: &KeyState| Record::from_json(&entry.value).ok();
    for key in accepted.differing_keys(current) {
        let (before, now) = (accepted.get(key), current.get(key));
        let is_unchanged =
            |old: Option<&KeyState>| old.map(|entry| &entry.value) == now.map(|entry| &entry.value);
        if is_unchanged(before) && is_unchanged(settings.get(key)) {
            continue;
        }
        let is_new_route = before.is_none() && key.starts_with(lock::PREFIX.as_bytes());
        let merged = if optional_path(key).is_some() || scope.path(key).is_none() {
            now.filter(|_| !is_new_route).cloned()
        } else if let Some(service) = registries.service(key) {
            let models = models.entry(service).or_insert_with(|| {
                let instances = accepted.prefix(service);
                instances.map(|(_, entry)| record(entry)).collect()
            });
            let admitted = now.filter(|instance| {
                is_unchanged(before) || admits(models, record(instance).as_ref(), likeness)
            });
            if admitted.is_none() && now.is_some_and(is_drained) {
                drained.insert(String::from_utf8_lossy(key).into_owned());
            }
            admitted.cloned()
        } else {
            settings.get(key).cloned()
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::followed::tests::record;

    /// Each word is `KEY=VALUE`. The value `@STATE,HOST…` stands for a native record.
    fn snapshot(words: &str) -> Snapshot {
        let native = |text: &str| {
            let mut parts = text.split(',');
            let state = parts.next();
            let routes: Vec<_> = parts
                .map(|host| json!({"host": host, "path": "/"}))
                .collect();
            record(&json!({"state": state, "routes": routes})).to_json()
        };
        let entries = words.split_whitespace().map(|word| {
            let (key, value) = word.split_once('=').unwrap();
            let value = value.strip_prefix('@').map_or(value.to_owned(), native);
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
                "/services/web/2=@up,a.test,b.test /services/web/3=@up,a.test LOCK/a=2 LOCK/b=1",
                "/services/web/3=@up,a.test LOCK/a=2",
            ),
            (
                "a route that moves to another service",
                "/services/api/1=@up /services/web/1=@up,a.test",
                "/services/api/1=@up,a.test",
                "",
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
    fn another_files_error_holds_back_only_instances() {
        let scope = Scope::new("", &["/".to_owned()]);
        let accepted = snapshot("/a=1 /b=1 /services/web/1=@up");
        let current = "/a=2 /my/registry/web/1=@up /services/api/1=@up /services/web/2=@up";
        let merged = admit_instances(&accepted, &snapshot(current), &scope, Likeness::Whole);
        let expected = snapshot("/a=2 /services/web/2=@up");
        assert!(merged.keys.iter().eq(expected.iter()), "{merged:?}");
    }

    #[test]
    fn the_status_names_the_waiting_keys_that_were_read() {
        let scope = Scope::new("", &["/".to_owned()]);
        let current = snapshot("/a=1 /b=1 /c=1 /d=1 /unread=1 /services/api/1=@up");
        let merged = merge(&snapshot(""), &current, &scope);
        let mut reads = ReadSet::default();
        assert_eq!(merged.waiting(&scope, &reads).note("it"), None);
        for path in ["/a", "/b", "/c", "/d", "/services"] {
            reads.record_tree(path);
        }
        let note = merged.waiting(&scope, &reads).note("it").unwrap();
        assert_eq!(
            note,
            "waits until it is fixed: /services/api/1, /a, /b and 2 more"
        );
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
