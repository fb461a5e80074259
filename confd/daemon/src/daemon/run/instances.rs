//! Keeps `for_each` resources expanded to one resource per name. The expansion is repeated whenever the names, the
//! leftover files or the resources change.

use std::collections::BTreeMap;

use confd_decide::for_each::{self, Item};
use confd_decide::plan::Manifest;
use confd_decide::resource::Resource;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::tree::is_shown;
use store_client::mirror::{KeyRange, Snapshot};

use crate::settings::confdir::{self, CompiledResource, CompiledResources};

/// With fewer than 16 names, the expansion is compared after each step.
const ITEMS_PER_UNSEEN_STEP: usize = 16;

/// The loaded resources and their latest expansion.
#[derive(Debug, Clone, Default)]
pub struct Instances {
    loaded: CompiledResources,
    /// The last valid version of each `for_each` resource, so that a bad edit deletes no files.
    bases: BTreeMap<String, CompiledResource>,
    wanted: BTreeMap<String, BTreeMap<String, Item>>,
    /// The invalid names that were already logged, by resource.
    invalid: BTreeMap<String, Vec<String>>,
    /// Whether `wanted` has a file whose name is gone.
    has_leftovers: bool,
    /// The steps that may have removed such a file since the expansion was last compared.
    unseen_steps: usize,
}

impl Instances {
    pub fn load(&mut self, compiled_resources: CompiledResources) {
        self.bases
            .retain(|name, _| compiled_resources.contains_key(name));
        for (name, compiled) in &compiled_resources {
            match compiled {
                Ok(compiled) if compiled.resource.for_each.is_some() => {
                    self.bases.insert(name.clone(), compiled.clone());
                }
                Ok(_) => {
                    self.bases.remove(name);
                }
                Err(_) => {}
            }
        }
        self.loaded = compiled_resources;
    }

    /// Takes over a version that the previous run has accepted. Call this before the first load.
    pub fn restore(&mut self, base: &CompiledResource) {
        self.bases.insert(base.resource.name.clone(), base.clone());
    }

    /// Logs only new errors and warnings. Otherwise a log file in the watched directory would trigger reloads
    /// endlessly.
    pub(crate) fn log_new_problems(&self, compiled_resources: &CompiledResources) {
        for (resource, compiled) in compiled_resources {
            match (compiled, self.loaded.get(resource)) {
                (Err(fault), Some(Err(known))) if fault == known => {}
                (Err(fault), _) => {
                    let hint = fault.hint.as_deref();
                    tracing::error!(resource, hint, "{}", fault.message);
                }
                (Ok(compiled), known) => {
                    let known = known.and_then(|known| known.as_ref().ok());
                    let known = known.map_or(&[][..], |known| &known.resource.warnings);
                    let warnings = compiled.resource.warnings.iter();
                    for warning in warnings.filter(|warning| !known.contains(warning)) {
                        tracing::warn!(resource, "{warning}");
                    }
                }
            }
        }
    }

    fn current_items(
        &self,
        snapshot: Option<&Snapshot>,
        manifest: &Manifest,
    ) -> BTreeMap<String, BTreeMap<String, Item>> {
        let Some(snapshot) = snapshot else {
            return BTreeMap::new();
        };
        self.bases
            .iter()
            .map(|(name, base)| {
                // Keep the previous names until the backend has been read.
                let wanted = match for_each::is_read(&base.resource, snapshot) {
                    true => for_each::desired_items(&base.resource, snapshot, manifest),
                    false => self.wanted.get(name).cloned().unwrap_or_default(),
                };
                (name.clone(), wanted)
            })
            .collect()
    }

    /// Whether the keys `after` outdate the expansion of those `before`. Only a key that appears or vanishes can do that.
    pub(crate) fn is_outdated_by(
        &self,
        before: Option<&Snapshot>,
        after: &Snapshot,
        manifest: &Manifest,
    ) -> bool {
        let has_other_keys = |before: &Snapshot| {
            let mut differing = before.differing_keys(after).into_iter();
            differing.any(|key| {
                before.get(key).is_some_and(is_shown) != after.get(key).is_some_and(is_shown)
            })
        };
        !self.bases.is_empty()
            && before.is_none_or(has_other_keys)
            && self.is_outdated(Some(after), manifest)
    }

    /// Whether a step of the resource `name` has outdated the expansion, by creating or removing a leftover file. Looking
    /// costs as much as all names, so many steps share one look, at the latest when confd `is_idle`.
    pub(crate) fn is_outdated_after(
        &mut self,
        name: &str,
        is_idle: bool,
        snapshot: Option<&Snapshot>,
        manifest: &Manifest,
    ) -> bool {
        let is_item = self.wanted.values().any(|items| items.contains_key(name));
        let has_vanished = !is_item && !self.loaded.contains_key(name);
        // Any step counts, because the result of a shared reload has the name of only one file.
        self.unseen_steps += usize::from(self.has_leftovers);
        let items: usize = self.wanted.values().map(BTreeMap::len).sum();
        let batch = if is_idle {
            0
        } else {
            items / ITEMS_PER_UNSEEN_STEP
        };
        if !has_vanished && self.unseen_steps <= batch {
            return false;
        }
        self.unseen_steps = 0;
        self.is_outdated(snapshot, manifest)
    }

    /// Whether the expansion is out of date.
    pub fn is_outdated(&self, snapshot: Option<&Snapshot>, manifest: &Manifest) -> bool {
        !self.bases.is_empty() && self.current_items(snapshot, manifest) != self.wanted
    }

    /// Expands the resources for the current names.
    pub fn expand(
        &mut self,
        snapshot: Option<&Snapshot>,
        manifest: &Manifest,
    ) -> CompiledResources {
        self.wanted = self.current_items(snapshot, manifest);
        let mut items = self.wanted.values().flat_map(BTreeMap::values);
        self.has_leftovers = items.any(|item| item.deleted);
        let mut compiled_resources: CompiledResources = self
            .loaded
            .iter()
            .filter(|(name, compiled)| compiled.is_err() || !self.bases.contains_key(*name))
            .map(|(name, compiled)| (name.clone(), compiled.clone()))
            .collect();
        for (name, base) in &self.bases {
            if let Some(snapshot) = snapshot {
                let invalid = for_each::names(&base.resource, snapshot).1;
                let known = self.invalid.insert(name.clone(), invalid.clone());
                let known = known.unwrap_or_default();
                for invalid in invalid.iter().filter(|invalid| !known.contains(invalid)) {
                    tracing::warn!(
                        resource = name,
                        "skipping {invalid:?}: not a valid file name"
                    );
                }
            }
            if self
                .wanted
                .get(name)
                .is_some_and(|items| items.len() >= for_each::FILES_MAX)
            {
                let limit = for_each::FILES_MAX;
                tracing::warn!(
                    resource = name,
                    "has reached the limit of {limit} files; further names get none"
                );
            }
            for (part, one) in self.wanted.get(name).into_iter().flatten() {
                let compiled = expand_item(base, part, one);
                compiled_resources.insert(part.clone(), Ok(compiled));
            }
        }
        confdir::reject_duplicates(&mut compiled_resources);
        compiled_resources
    }

    /// The unexpanded `for_each` resources.
    pub(crate) fn bases(&self) -> impl Iterator<Item = &Resource> {
        self.bases.values().map(|compiled| &*compiled.resource)
    }

    /// The key ranges needed to list the names.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.bases
            .values()
            .flat_map(|base| for_each::ranges(&base.resource))
    }
}

/// The resource `part`, for one name of `base`.
pub fn expand_item(base: &CompiledResource, part: &str, item: &Item) -> CompiledResource {
    // The hash of this text is stored in the state file, so the format must not change.
    let Item {
        name,
        dest,
        deleted,
        guarded,
    } = item;
    let version = format!(
        "{:?} One {{ name: {name:?}, dest: {dest:?}, gone: {deleted}, guarded: {guarded} }}",
        String::from(base.version)
    );
    CompiledResource {
        resource: for_each::resource(&base.resource, part, item).into(),
        template: base.template.clone(),
        version: ContentHash::of(version.as_bytes()),
        files: Vec::new(),
    }
}
