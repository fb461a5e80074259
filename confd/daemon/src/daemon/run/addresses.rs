//! Saves the addresses of the containers that each resource's renders have read, for `confd clear-addresses` after a reboot.
//! `confd/decide/src/old_addresses.rs` chooses them. The file is written only when a resource reads a new address.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use catalog::record::Record;
use confd_decide::agent::Done;
use confd_decide::old_addresses::Resources;
use confd_decide::resource::Resource;
use confd_deliver::saved_file::SavedFile;
use confd_templates::render::instances::InstancesRead;
use parking_lot::Mutex;
use store_client::mirror::Snapshot;

use super::Runner;
use super::jobs::StepResult;
use crate::settings::confdir::CompiledResources;
use crate::settings::config::Config;

/// File name in the state directory.
pub(crate) const NAME: &str = "addresses.json";
/// How many addresses a resource keeps beside those of its instances. Beyond this, it starts again with the current ones.
const GONE_MAX: usize = 4_096;
/// IPv4 and IPv6.
const ADDRESSES_PER_INSTANCE: usize = 2;

pub(super) struct Addresses {
    file: SavedFile,
    /// Shared with the thread that writes it.
    resources: Arc<Mutex<Resources>>,
    /// The instances of each resource's last render, which need no second look.
    seen: BTreeMap<String, Arc<InstancesRead>>,
}

impl Runner {
    pub(super) fn save_addresses(&mut self, finished: &StepResult) {
        if let Done::Rendered(output) | Done::RenderedOlder(output, _) = &finished.done
            && output.result.is_ok()
            && let Some(addresses) = &mut self.addresses
            && let Some(resource) = self.jobs.resource(&finished.name)
            && let Some(keys) = self.machine.snapshot()
        {
            addresses.rendered(&resource, output.reads.instances.as_ref(), keys);
        }
    }
}

impl Addresses {
    /// `None` for a run that does not keep all files of its state directory current.
    pub(super) fn open(config: &Config, state_dir: &Path) -> Option<Self> {
        if config.onetime || config.only.is_some() {
            return None;
        }
        let file = SavedFile::open(state_dir.join(NAME))?;
        Some(Self {
            resources: Arc::new(Mutex::new(file.read().unwrap_or_default())),
            file,
            seen: BTreeMap::new(),
        })
    }

    /// Takes in the instances that a successful render has read from `keys`.
    fn rendered(
        &mut self,
        resource: &Resource,
        read: Option<&Arc<InstancesRead>>,
        keys: &Snapshot,
    ) {
        let mut resources = self.resources.lock();
        let is_changed = match read {
            _ if resource.deleted => {
                self.seen.remove(&resource.name);
                resources.remove(&resource.name).is_some()
            }
            Some(read) if !resource.reach.is_built_in() => {
                let mut seen = self.seen.insert(resource.name.clone(), read.clone());
                let old = resources.entry(resource.name.clone()).or_default();
                if old.addresses.len() > read.records.len() * ADDRESSES_PER_INSTANCE + GONE_MAX {
                    old.addresses.clear();
                    seen = None;
                }
                let dests: Vec<_> = resource
                    .parts()
                    .iter()
                    .map(|part| part.dest.clone())
                    .collect();
                let mut is_changed = old.dests != dests || old.is_set != resource.is_set();
                (old.dests, old.is_set) = (dests, resource.is_set());
                let seen = seen.unwrap_or_default();
                for (key, instance) in read.records.changed_since(&seen.records) {
                    if instance.address.is_some()
                        && !instance.is_relayed
                        && let Some(entry) = keys.get(key.as_bytes())
                        && let Ok(record) = Record::from_json(&entry.value)
                    {
                        is_changed |= old.add(&record);
                    }
                }
                is_changed
            }
            _ => false,
        };
        if is_changed {
            self.save();
        }
    }

    /// Forgets the resources whose file in `conf.d` is gone. No render would bring their addresses back.
    pub(super) fn retain(&mut self, loaded: &CompiledResources) {
        let file_of = |name: &str| name.split('/').next().unwrap_or_default().to_owned();
        let files: BTreeSet<String> = loaded.keys().map(|name| file_of(name)).collect();
        self.seen.retain(|name, _| files.contains(&file_of(name)));
        let mut resources = self.resources.lock();
        let known = resources.len();
        resources.retain(|name, _| files.contains(&file_of(name)));
        if resources.is_empty() && known > 0 {
            self.file.delete();
        } else if resources.len() < known {
            self.save();
        }
    }

    fn save(&self) {
        let resources = self.resources.clone();
        self.file
            .save(move || serde_json::to_vec(&*resources.lock()));
    }
}
