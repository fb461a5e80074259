//! Pure: Shows a record that a template reads as a plain key with the state `down`, if this host must not connect to it.
//! Its address could lead to another container here (`reach.rs`), or its service's name may not mean it (`catalog::merged`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use catalog::merged::Shared;
use catalog::record::{Record, State};

use super::{Pair, Reader};
use crate::render::instances::Instance;

/// The values that replace stored ones, by folder and path.
pub(super) type Replacements = BTreeMap<String, BTreeMap<String, Bytes>>;

impl Reader {
    /// The pair as the template gets it.
    pub(super) fn shown(&mut self, mut pair: Pair) -> Pair {
        self.reach.instances.record_value(&pair.key, &pair.value);
        let folder = pair.key.rsplit_once('/').map(|(folder, _)| folder);
        let Some(folder) = folder.filter(|folder| self.reach.instances.folders.contains(*folder))
        else {
            return pair;
        };
        if !self.replacements.contains_key(folder) {
            let values = self.replacements_in(folder);
            self.replacements.insert(folder.to_owned(), values);
        }
        if let Some(value) = self.replacements[folder].get(&pair.key) {
            pair.value = value.clone();
        }
        pair
    }

    /// Whether a template that names the service gets this record of an unpublished port, as it does from `services()`.
    pub(super) fn admits_unpublished(&mut self, pair: &Pair) -> bool {
        self.fleet();
        let record = Record::from_json(&pair.value).ok();
        let Some(record) = record.filter(|record| self.reach.is_here(record)) else {
            return false;
        };
        let instance = Instance {
            address: Some((record.address, record.port).into()),
            ..Instance::plain(&record)
        };
        let key = self.scope.key(&pair.key);
        self.reach.instances.records.insert(key, instance);
        true
    }

    fn replacements_in(&mut self, directory: &str) -> BTreeMap<String, Bytes> {
        self.fleet();
        let folder = self.folder(directory);
        let (mut records, notes) = self.reach.mark_plain(&folder, &self.scope.prefix);
        self.notes.extend(notes);
        if folder.list.unambiguous().is_some() {
            let shared = Shared::of_records(folder.list.records());
            for stored in folder
                .registrations()
                .filter(|stored| shared.is_ambiguous(&stored.record))
            {
                let record = records
                    .entry(stored.key.clone())
                    .or_insert_with(|| stored.record.clone());
                Arc::make_mut(record).state = State::Down;
            }
            self.notes.extend(shared.notes());
        }
        let records = records.into_iter();
        records
            .map(|(path, record)| (path, record.to_json().into()))
            .collect()
    }
}
