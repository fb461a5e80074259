//! Pure: The records that one render has read, as services, as routes or as plain keys.
//! `confd/decide/src/listing.rs` compares them with the rendered file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use catalog::agent::{Omission, Protected};
use catalog::record::{Record, State};
use catalog::served::folder_of;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstancesRead {
    /// See [`catalog::agent::Drains::prefixes`].
    pub prefixes: BTreeSet<String>,
    /// The folders of the view in which a record was read as a plain key. A drain asks about each record there.
    pub folders: BTreeSet<String>,
    /// All records below `prefixes`.
    pub records: Instances,
    pub protected: BTreeMap<Protected, Omission>,
}

/// Instances by their keys in the store. Each folder has its own map, which renders share until the folder changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Instances(BTreeMap<Arc<str>, Arc<BTreeMap<String, Instance>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instance {
    /// As the template got it; `None` if this host does not connect to it.
    pub address: Option<SocketAddr>,
    pub is_drained: bool,
    /// The address is the relay's, whose connections `daemon/announce/drains.rs` counts.
    pub is_relayed: bool,
}

impl InstancesRead {
    /// Notes the folder of a key whose value is a record.
    pub(crate) fn record_value(&mut self, path: &str, value: &[u8]) {
        if value.starts_with(b"{")
            && let Some((folder, _)) = path.rsplit_once('/')
            && !self.folders.contains(folder)
            // Much cheaper than parsing every JSON value.
            && str::from_utf8(value).is_ok_and(|text| text.contains("\"port_name\""))
            && Record::from_json(value).is_ok()
        {
            self.folders.insert(folder.to_owned());
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.prefixes.extend(other.prefixes);
        self.folders.extend(other.folders);
        self.records.add(&other.records);
        self.protected.extend(other.protected);
    }
}

impl Instances {
    pub fn get(&self, key: &str) -> Option<&Instance> {
        self.0.get(folder_of(key))?.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Instance)> {
        self.0.values().flat_map(|folder| folder.iter())
    }

    /// The instances that `old` lacks, or has in another form. A shared folder costs nothing.
    pub fn changed_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a String, &'a Instance)> {
        let folders = self.0.iter();
        let changed = folders
            .filter(|(name, folder)| old.0.get(*name).is_none_or(|old| !Arc::ptr_eq(old, folder)));
        let instances = changed.flat_map(|(_, folder)| folder.iter());
        instances.filter(|(key, instance)| old.get(key) != Some(*instance))
    }

    pub fn values(&self) -> impl Iterator<Item = &Instance> {
        self.iter().map(|(_, instance)| instance)
    }

    pub fn len(&self) -> usize {
        self.0.values().map(|folder| folder.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn insert(&mut self, key: String, instance: Instance) {
        let name = folder_of(&key);
        let folder = match self.0.get_mut(name) {
            Some(folder) => folder,
            None => self.0.entry(name.into()).or_default(),
        };
        Arc::make_mut(folder).insert(key, instance);
    }

    /// Replaces the instances that have the same keys.
    pub fn add(&mut self, other: &Self) {
        self.add_with(other, |own, key, instance| {
            own.insert(key, instance);
        });
    }

    /// Keeps the instances that have the same keys.
    pub(crate) fn add_missing(&mut self, other: &Self) {
        self.add_with(other, |own, key, instance| {
            own.entry(key).or_insert(instance);
        });
    }

    fn add_with(
        &mut self,
        other: &Self,
        add: fn(&mut BTreeMap<String, Instance>, String, Instance),
    ) {
        for (name, folder) in &other.0 {
            let own = self.0.entry(name.clone()).or_insert_with(|| folder.clone());
            if !Arc::ptr_eq(own, folder) {
                let own = Arc::make_mut(own);
                for (key, instance) in folder.iter() {
                    add(own, key.clone(), *instance);
                }
            }
        }
    }
}

impl FromIterator<(String, Instance)> for Instances {
    fn from_iter<I: IntoIterator<Item = (String, Instance)>>(pairs: I) -> Self {
        let mut instances = Self::default();
        for (key, instance) in pairs {
            instances.insert(key, instance);
        }
        instances
    }
}

impl Instance {
    /// For a record that was read as a plain key.
    pub fn plain(record: &Record) -> Self {
        Self {
            address: (!record.is_unpublished())
                .then(|| SocketAddr::new(record.address, record.port)),
            is_drained: matches!(record.state, State::Draining | State::Maintenance),
            is_relayed: false,
        }
    }
}
