//! Pure: The decoded records of one folder, and what renders derive from them. `kept.rs` keeps a folder until one of its
//! keys changes. The next version of the folder then takes over each unchanged record, with the engines' values.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use catalog::bypass;
use catalog::merged::Shared;
use catalog::reach::{Network, Place};
use catalog::record::Record;
use parking_lot::Mutex;
use store_client::mirror::KeyState;

use crate::render::instances::{Instance, Instances};
use crate::render::record_secrets::{RecordSecret, RecordSecrets};
use crate::render::tree::Scope;
use crate::routing::Registration;

/// The records of some consecutive keys, usually those of one service.
pub struct Folder {
    scope: Arc<Scope>,
    /// In key order.
    stored: Vec<Stored>,
    /// The valid records.
    pub list: Arc<List>,
    /// One line for each invalid record.
    pub notes: Vec<String>,
    /// The addresses of the instances that are draining or in maintenance.
    pub drained: Vec<SocketAddr>,
    instances: OnceLock<Instances>,
    secrets: OnceLock<RecordSecrets>,
    /// See `Reach::is_plain`.
    pub(crate) reachability: Mutex<Option<Reachability>>,
}

struct Stored {
    key: Bytes,
    state: KeyState,
    /// `None` unless the key has a valid record.
    entry: Option<Arc<Entry>>,
}

/// Whether a host outside a fleet uses all records of a folder as they are stored, and what that depended on.
pub(crate) struct Reachability {
    pub place: Arc<Place>,
    /// `None` if the host's networks did not matter.
    pub networks: Option<Arc<[Network]>>,
    pub is_plain: bool,
}

/// Records, sorted by service, instance and key.
pub struct List {
    pub entries: Vec<Arc<Entry>>,
    by_node: OnceLock<Vec<Arc<Entry>>>,
    tags: OnceLock<BTreeMap<String, BTreeSet<String>>>,
    unambiguous: OnceLock<Option<Unambiguous>>,
}

/// A list without the records that [`Shared::is_ambiguous`] finds.
pub(crate) struct Unambiguous {
    pub list: Arc<List>,
    pub notes: Vec<String>,
}

/// One record, with the value that each template language has made of it.
pub struct Entry {
    pub(crate) registration: Registration,
    pub tera: OnceLock<tera::Value>,
    pub go: OnceLock<gotemplate::Value>,
    pub consul: OnceLock<gotemplate::Value>,
    secrets: OnceLock<RecordSecrets>,
    /// See [`Entry::seen_as`].
    seen: Mutex<Option<Arc<Entry>>>,
}

impl Folder {
    /// `keys` are in key order. Decodes only the values that `last` does not have.
    pub fn new(scope: &Arc<Scope>, keys: &[(&Bytes, &KeyState)], last: Option<&Self>) -> Self {
        let last = last.filter(|last| last.scope == *scope);
        let (mut stored, mut notes) = (Vec::with_capacity(keys.len()), Vec::new());
        for &(key, state) in keys {
            let entry = last.and_then(|last| last.unchanged(key, state));
            let entry = entry.or_else(|| {
                let decoded = Entry::decode(scope.path(key)?, state)?;
                decoded.map_err(|note| notes.push(note)).ok()
            });
            stored.push(Stored {
                key: key.clone(),
                state: state.clone(),
                entry,
            });
        }
        set_bypasses(&mut stored);
        let list = List::new(stored.iter().filter_map(|one| one.entry.clone()).collect());
        let records = list.records();
        let drained = records.filter(|record| Instance::plain(record).is_drained);
        Self {
            drained: drained
                .map(|record| SocketAddr::new(record.address, record.port))
                .collect(),
            scope: scope.clone(),
            stored,
            list: Arc::new(list),
            notes,
            instances: OnceLock::new(),
            secrets: OnceLock::new(),
            reachability: Mutex::default(),
        }
    }

    /// Whether the folder was made from these very buffers. It holds them, so no other content can be at their addresses.
    pub(crate) fn is_of(&self, scope: &Arc<Scope>, keys: &[(&Bytes, &KeyState)]) -> bool {
        let is_same = |(own, (key, state)): (&Stored, &(&Bytes, &KeyState))| {
            std::ptr::eq(&own.key[..], &key[..])
                && std::ptr::eq(&own.state.value[..], &state.value[..])
                && own.state.create_revision == state.create_revision
        };
        self.scope == *scope
            && self.stored.len() == keys.len()
            && self.stored.iter().zip(keys).all(is_same)
    }

    /// The instances at their stored addresses.
    pub fn instances(&self) -> &Instances {
        self.instances.get_or_init(|| {
            let all = self.registrations();
            all.map(|one| (self.scope.key(&one.key), Instance::plain(&one.record)))
                .collect()
        })
    }

    /// The distinct secrets of its records; `None` if they have none.
    pub fn secrets(&self) -> Option<RecordSecrets> {
        let secrets = self.secrets.get_or_init(|| {
            let all = self.entries().flat_map(|entry| {
                let find = || RecordSecret::all_of(entry.record());
                entry.secrets.get_or_init(find).iter()
            });
            all.collect::<BTreeSet<_>>().into_iter().cloned().collect()
        });
        (!secrets.is_empty()).then(|| secrets.clone())
    }

    /// The valid records, in key order.
    pub fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.stored.iter().filter_map(|one| one.entry.as_ref())
    }

    pub(crate) fn registrations(&self) -> impl Iterator<Item = &Registration> {
        self.entries().map(|entry| &entry.registration)
    }

    fn unchanged(&self, key: &Bytes, state: &KeyState) -> Option<Arc<Entry>> {
        let at = self.stored.binary_search_by(|one| one.key.cmp(key)).ok()?;
        let own = &self.stored[at];
        let is_equal =
            own.state.value == state.value && own.state.create_revision == state.create_revision;
        own.entry.clone().filter(|_| is_equal)
    }
}

/// An unchanged record gets a new entry only if another record has changed its protection.
fn set_bypasses(stored: &mut [Stored]) {
    let entries = stored.iter_mut().filter_map(|stored| stored.entry.as_mut());
    let entries: Vec<&mut Arc<Entry>> = entries.collect();
    let records: Vec<&Record> = entries.iter().map(|entry| entry.record()).collect();
    let bypasses = bypass::of_service(&records);
    for (entry, bypass) in entries.into_iter().zip(bypasses) {
        if entry.registration.bypass != bypass {
            *entry = Entry::new(Registration {
                bypass,
                ..entry.registration.clone()
            });
        }
    }
}

impl List {
    pub(crate) fn new(mut entries: Vec<Arc<Entry>>) -> Self {
        entries.sort_by(|a, b| a.order().cmp(&b.order()));
        Self {
            entries,
            by_node: OnceLock::new(),
            tags: OnceLock::new(),
            unambiguous: OnceLock::new(),
        }
    }

    /// Arranges lists so that their records are sorted throughout. Lists that overlap are merged.
    pub(crate) fn in_order(mut lists: Vec<Arc<Self>>) -> Vec<Arc<Self>> {
        lists.retain(|list| !list.entries.is_empty());
        lists.sort_by(|a, b| a.entries[0].order().cmp(&b.entries[0].order()));
        let precedes = |a: &Arc<Self>, b: &Arc<Self>| {
            a.entries.last().map(|last| last.order()) < Some(b.entries[0].order())
        };
        if lists.is_sorted_by(precedes) {
            return lists;
        }
        let all = lists.iter().flat_map(|list| list.entries.iter().cloned());
        vec![Arc::new(Self::new(all.collect()))]
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.entries.iter().map(|entry| entry.record())
    }

    /// `None` if no record is ambiguous.
    pub(crate) fn unambiguous(&self) -> Option<&Unambiguous> {
        let found = self.unambiguous.get_or_init(|| {
            let shared = Shared::of_records(self.records());
            self.records().find(|record| shared.is_ambiguous(record))?;
            let mut entries = self.entries.clone();
            entries.retain(|entry| !shared.is_ambiguous(entry.record()));
            Some(Unambiguous {
                list: Arc::new(Self::new(entries)),
                notes: shared.notes(),
            })
        });
        found.as_ref()
    }

    /// The records in Consul's order: by node and id.
    pub(crate) fn by_node(&self) -> &[Arc<Entry>] {
        self.by_node.get_or_init(|| {
            let mut entries = self.entries.clone();
            entries.sort_by(|a, b| {
                let (a, b) = (a.record(), b.record());
                (&a.node, &a.id).cmp(&(&b.node, &b.id))
            });
            entries
        })
    }

    /// Each service with the tags of all its instances.
    pub(crate) fn tags(&self) -> &BTreeMap<String, BTreeSet<String>> {
        self.tags.get_or_init(|| {
            let mut tags = BTreeMap::new();
            for service in self
                .entries
                .chunk_by(|a, b| a.record().name == b.record().name)
            {
                let all = service.iter().flat_map(|entry| &entry.record().tags);
                tags.insert(service[0].record().name.clone(), all.cloned().collect());
            }
            tags
        })
    }
}

impl Entry {
    fn new(registration: Registration) -> Arc<Self> {
        Arc::new(Self {
            registration,
            tera: OnceLock::new(),
            go: OnceLock::new(),
            consul: OnceLock::new(),
            secrets: OnceLock::new(),
            seen: Mutex::default(),
        })
    }

    /// `None` for a directory marker of the etcd v2 keys API. The error is a note.
    fn decode(path: &str, state: &KeyState) -> Option<Result<Arc<Self>, String>> {
        if path.ends_with('/') && state.value.is_empty() {
            return None;
        }
        Some(match Record::from_json(&state.value) {
            Ok(record) => Ok(Self::new(Registration {
                key: path.to_owned(),
                record: Arc::new(record),
                created: state.create_revision,
                socket: None,
                bypass: None,
            })),
            Err(error) => Err(format!("{path} left out: {error}")),
        })
    }

    pub fn record(&self) -> &Record {
        &self.registration.record
    }

    /// The entry of this record as the host sees it, for example with the relay's address. The last such entry is kept.
    pub(crate) fn seen_as(self: &Arc<Self>, registration: Registration) -> Arc<Self> {
        if registration == self.registration {
            return self.clone();
        }
        let mut seen = self.seen.lock();
        seen.take_if(|last| last.registration != registration);
        seen.get_or_insert_with(|| Self::new(registration)).clone()
    }

    fn order(&self) -> (&str, &str, &str) {
        let record = self.record();
        (&record.name, &record.instance, &self.registration.key)
    }
}
