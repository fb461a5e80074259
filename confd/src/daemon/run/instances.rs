//! Resources that make a file for each name, as the resources they come to: made anew whenever the names, the files that
//! are left over, or the resources themselves change.

use std::collections::BTreeMap;

use store_client::mirror::{KeyRange, Snapshot};

use crate::decide::each::{self, One};
use crate::decide::plan::Book;
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::settings::confdir::{self, Unit, Units};

/// All resources as they were loaded, and what was made of them last.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    loaded: Units,
    /// The last good ones of those that make a file for each name: a bad edit takes no file away.
    bases: BTreeMap<String, Unit>,
    wanted: BTreeMap<String, BTreeMap<String, One>>,
    /// Names of resources that were told of as none for a file.
    unfit: BTreeMap<String, Vec<String>>,
}

impl Instances {
    /// Takes over newly loaded resources.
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

    /// Says what is wrong or doubtful in newly loaded resources, if it was not said before: a log that stands in the directory
    /// would have it read again for ever.
    pub(crate) fn tell_news(&self, units: &Units) {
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
    ) -> BTreeMap<String, BTreeMap<String, One>> {
        let Some(snapshot) = snapshot else {
            return BTreeMap::new();
        };
        self.bases
            .iter()
            .map(|(name, base)| {
                // Where nothing was read yet, no name is gone.
                let wanted = match base.resource.scope().is_read(snapshot) {
                    true => each::wanted(&base.resource, snapshot, book),
                    false => self.wanted.get(name).cloned().unwrap_or_default(),
                };
                (name.clone(), wanted)
            })
            .collect()
    }

    /// Whether something else would be made now.
    pub(crate) fn moved(&self, snapshot: Option<&Snapshot>, book: &Book) -> bool {
        !self.bases.is_empty() && self.now(snapshot, book) != self.wanted
    }

    /// The resources that there are now.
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
                let unfit = each::names(&base.resource, snapshot).1;
                let known = self.unfit.insert(name.clone(), unfit.clone());
                let known = known.unwrap_or_default();
                for unfit in unfit.iter().filter(|unfit| !known.contains(unfit)) {
                    tracing::warn!(resource = name, "{unfit:?} is no name for a file: left out");
                }
            }
            for (part, one) in self.wanted.get(name).into_iter().flatten() {
                let version = format!("{:?} {one:?}", String::from(base.version));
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

    /// Those that make a file for each name.
    pub(crate) fn bases(&self) -> impl Iterator<Item = &Resource> {
        self.bases.values().map(|unit| &*unit.resource)
    }

    /// What has to be read to know the names.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.bases
            .values()
            .flat_map(|base| each::ranges(&base.resource))
    }
}
