//! Pure: The accepted inputs of all files, as they outlast a restart. `saved_inputs.rs` has their format on disk.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::route::lock;
use confd_templates::render::tree::Scope;
use store_client::mirror::{ChangeKind, Snapshot};

use super::{Accepted, FileInputs, Machine};
use crate::resource::Resource;

#[derive(Debug, Clone, Default)]
pub struct SavedInputs {
    pub files: BTreeMap<String, FileInputs>,
    /// The last good keys of the resources that fail. They say which instances the program's other files admit.
    pub failing: BTreeMap<String, Snapshot>,
}

impl SavedInputs {
    pub fn accepted(&self) -> impl Iterator<Item = &Accepted> {
        self.files.values().flat_map(|file| &file.accepted)
    }

    /// Leaves out the keys that no render has read. Each snapshot keeps those of all files, because one file's keys have the
    /// instances that another may publish.
    #[must_use]
    pub fn only_read_keys(mut self) -> Self {
        let scope_of = |accepted: &Accepted| accepted.version.resource.scope();
        let mut readers: Vec<(Scope, &Accepted)> = self
            .accepted()
            .map(|accepted| (scope_of(accepted), accepted))
            .collect();
        // The files of a `for_each` often read the same.
        readers.dedup_by(|(scope, accepted), (other_scope, other)| {
            scope == other_scope
                && accepted.reads == other.reads
                && accepted.keys.is_clone_of(&other.keys)
        });
        let mut read: BTreeSet<Bytes> = BTreeSet::new();
        let mut snapshots: Vec<&Snapshot> = Vec::new();
        for keys in self
            .accepted()
            .map(|file| &file.keys)
            .chain(self.failing.values())
        {
            if !snapshots.iter().any(|known| known.is_clone_of(keys)) {
                snapshots.push(keys);
            }
        }
        let all = snapshots.iter().flat_map(|keys| keys.iter());
        let all: BTreeSet<&Bytes> = all.map(|(key, _)| key).collect();
        for (scope, accepted) in &readers {
            let Some(reads) = &accepted.reads else {
                // Restored inputs have only keys that were read.
                read.extend(accepted.keys.iter().map(|(key, _)| key.clone()));
                continue;
            };
            for start in reads
                .entries()
                .map(|read| scope.key(&read.literal_prefix()))
            {
                let start = Bytes::from(start);
                let below = all
                    .range::<&Bytes, _>(&start..)
                    .take_while(|key| key.starts_with(&start));
                let is_read = |key: &&&Bytes| {
                    (scope.path(key)).is_some_and(|path| reads.matches(path, ChangeKind::Created))
                };
                read.extend(below.filter(is_read).map(|key| Bytes::clone(key)));
            }
        }
        let filter = |keys: &Snapshot| {
            // A route without its lock would count as new.
            let kept = keys
                .iter()
                .filter(|(key, _)| read.contains(*key) || key.starts_with(lock::PREFIX.as_bytes()));
            let kept = kept.map(|(key, state)| (key.clone(), state.clone()));
            Snapshot::from_entries(keys.revision(), kept.collect())
        };
        let filtered: Vec<_> = snapshots
            .into_iter()
            .map(|keys| (keys.clone(), filter(keys)))
            .collect();
        let files = self.files.values_mut().flat_map(|file| &mut file.accepted);
        let files = files.map(|accepted| {
            accepted.reads = None;
            &mut accepted.keys
        });
        for keys in files.chain(self.failing.values_mut()) {
            if let Some((_, kept)) = filtered.iter().find(|(whole, _)| whole.is_clone_of(keys)) {
                *keys = kept.clone();
            }
        }
        self
    }
}

impl Machine {
    /// Changes when [`Self::saved_inputs`] has something new to save.
    pub fn inputs_version(&self) -> u64 {
        self.inputs_version
    }

    /// Whether any file depends on its accepted inputs now.
    pub fn has_failure(&self) -> bool {
        !self.broken.is_empty() || self.programs.has_failure()
    }

    /// Save the manifest together with them.
    pub fn saved_inputs(&self) -> SavedInputs {
        let mut saved = self.dormant.clone();
        for (name, unit) in self.programs.units() {
            saved
                .files
                .extend(unit.inputs().map(|inputs| (name.clone(), inputs)));
            let keys = unit.models.as_ref();
            saved
                .failing
                .extend(keys.map(|keys| (name.clone(), keys.clone())));
        }
        for (name, broken) in &self.broken {
            saved
                .failing
                .extend(broken.keys.clone().map(|keys| (name.clone(), keys)));
        }
        saved
    }

    /// Takes over the inputs of the previous run. Call this before the first step.
    pub fn restore_inputs(&mut self, saved: SavedInputs) {
        if !self.options.once && !self.options.noop {
            self.dormant = saved;
        }
    }

    /// The accepted versions, whose keys must stay watched.
    pub fn accepted_resources(&self) -> impl Iterator<Item = &Resource> {
        let loaded = (self.programs.units()).filter_map(|(_, unit)| unit.accepted_version());
        let dormant = self.dormant.accepted().map(|accepted| &accepted.version);
        loaded.chain(dormant).map(|version| &*version.resource)
    }
}
