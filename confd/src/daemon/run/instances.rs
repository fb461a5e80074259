//! Keeps `for_each` resources expanded to one resource per name. The expansion is repeated whenever the names, the
//! leftover files or the resources change.

use std::collections::BTreeMap;

use store_client::mirror::{KeyRange, Snapshot};

use crate::decide::each::{self, Item};
use crate::decide::plan::Book;
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::settings::confdir::{self, Unit, Units};

/// The loaded resources and their latest expansion.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    loaded: Units,
    /// The last valid version of each `for_each` resource, so that a bad edit deletes no files.
    bases: BTreeMap<String, Unit>,
    wanted: BTreeMap<String, BTreeMap<String, Item>>,
    /// The invalid names that were already logged, by resource.
    invalid: BTreeMap<String, Vec<String>>,
}

impl Instances {
    pub(crate) fn load(&mut self, units: Units) {
        self.bases.retain(|name, _| units.contains_key(name));
        for (name, unit) in &units {
            match unit {
                Ok(unit) if unit.resource.for_each.is_some() => {
                    self.bases.insert(name.clone(), unit.clone());
                }
                Ok(_) => {
                    self.bases.remove(name);
                }
                Err(_) => {}
            }
        }
        self.loaded = units;
    }

    /// Logs only new errors and warnings. Otherwise a log file in the watched directory would trigger reloads
    /// endlessly.
    pub(crate) fn log_new_problems(&self, units: &Units) {
        for (resource, unit) in units {
            match (unit, self.loaded.get(resource)) {
                (Err(fault), Some(Err(known))) if fault == known => {}
                (Err(fault), _) => {
                    let hint = fault.hint.as_deref();
                    tracing::error!(resource, hint, "{}", fault.message);
                }
                (Ok(unit), known) => {
                    let known = known.and_then(|known| known.as_ref().ok());
                    let known = known.map_or(&[][..], |known| &known.resource.warnings);
                    let warnings = unit.resource.warnings.iter();
                    for warning in warnings.filter(|warning| !known.contains(warning)) {
                        tracing::warn!(resource, "{warning}");
                    }
                }
            }
        }
    }

    fn now(
        &self,
        snapshot: Option<&Snapshot>,
        book: &Book,
    ) -> BTreeMap<String, BTreeMap<String, Item>> {
        let Some(snapshot) = snapshot else {
            return BTreeMap::new();
        };
        self.bases
            .iter()
            .map(|(name, base)| {
                // Keep the previous names until the backend has been read.
                let wanted = match base.resource.scope().is_read(snapshot) {
                    true => each::wanted(&base.resource, snapshot, book),
                    false => self.wanted.get(name).cloned().unwrap_or_default(),
                };
                (name.clone(), wanted)
            })
            .collect()
    }

    /// Whether the expansion is out of date.
    pub(crate) fn is_outdated(&self, snapshot: Option<&Snapshot>, book: &Book) -> bool {
        !self.bases.is_empty() && self.now(snapshot, book) != self.wanted
    }

    /// Expands the resources for the current names.
    pub(crate) fn make(&mut self, snapshot: Option<&Snapshot>, book: &Book) -> Units {
        self.wanted = self.now(snapshot, book);
        let mut units: Units = self
            .loaded
            .iter()
            .filter(|(name, unit)| unit.is_err() || !self.bases.contains_key(*name))
            .map(|(name, unit)| (name.clone(), unit.clone()))
            .collect();
        for (name, base) in &self.bases {
            if let Some(snapshot) = snapshot {
                let invalid = each::names(&base.resource, snapshot).1;
                let known = self.invalid.insert(name.clone(), invalid.clone());
                let known = known.unwrap_or_default();
                for invalid in invalid.iter().filter(|invalid| !known.contains(invalid)) {
                    tracing::warn!(
                        resource = name,
                        "skipping {invalid:?}: not a valid file name"
                    );
                }
            }
            for (part, one) in self.wanted.get(name).into_iter().flatten() {
                // The hash of this text is stored in the state file, so the format must not change.
                let Item {
                    name,
                    dest,
                    gone,
                    guarded,
                } = one;
                let version = format!(
                    "{:?} One {{ name: {name:?}, dest: {dest:?}, gone: {gone}, guarded: {guarded} }}",
                    String::from(base.version)
                );
                let unit = Unit {
                    resource: each::resource(&base.resource, part, one).into(),
                    template: base.template.clone(),
                    version: ContentHash::of(version.as_bytes()),
                    files: Vec::new(),
                };
                units.insert(part.clone(), Ok(unit));
            }
        }
        confdir::refuse_duplicates(&mut units);
        units
    }

    /// The unexpanded `for_each` resources.
    pub(crate) fn bases(&self) -> impl Iterator<Item = &Resource> {
        self.bases.values().map(|unit| &*unit.resource)
    }

    /// The key ranges needed to list the names.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.bases
            .values()
            .flat_map(|base| each::ranges(&base.resource))
    }
}
