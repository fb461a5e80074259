//! Saves the accepted inputs of the rendered files in the state folder, and gives them back to the machine at the next start.
//! `confd/decide/src/saved_inputs.rs` has the format.
//!
//! Only files that can follow instances need their inputs, and the other files of their program. Vault's values are never saved,
//! and the inputs of a file are deleted while its source refuses confd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use confd_decide::agent::{Effect, FileInputs, SavedInputs};
use confd_decide::for_each::Item;
use confd_decide::reader::Reader;
use confd_decide::saved_inputs::InputsFile;
use confd_deliver::saved_file::SavedFile;
use confd_templates::render::redact::is_instance;
use store_client::mirror::{Change, Event, KeyRange, Snapshot};
use tokio::time::Instant;

use super::instances::expand_item;
use super::{Runner, settings};
use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::Config;
use crate::settings::layers;

const NAME: &str = "inputs.json";
/// The pause between two saves. If confd is killed within it, the next start lacks the inputs of the files that have changed.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// With many files, the pause is this many times as long as the agent took to collect their inputs. Encoding them takes up to ten
/// times as long.
const PAUSE_FACTOR: u32 = 50;
/// One stall of the agent must not leave the saved inputs outdated for long. This is also the pause while nothing fails and only
/// instances change, because a save costs several times as much as such a change.
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(super) struct InputsSaver {
    file: SavedFile,
    /// The machine's version at the last save.
    version: u64,
    /// The ranges that were refused then.
    refused: Vec<KeyRange>,
    was_empty: bool,
    not_before: Instant,
    saved_at: Instant,
    /// More than instances have changed, and the passes for that may not be saved yet.
    has_new_settings: bool,
}

impl Runner {
    /// Call this before the first resources are passed to the machine.
    pub(super) fn restore_inputs(&mut self, loaded: &CompiledResources) {
        let config = &self.config;
        let folder = config.state_dir.as_ref();
        let Some(folder) =
            folder.filter(|folder| folder.is_dir() && !config.onetime && !config.noop)
        else {
            return;
        };
        let path = folder.join(NAME);
        let was_saved =
            (self.machine.manifest().records()).any(|(_, record)| record.basis.is_some());
        if was_saved && !path.exists() {
            tracing::warn!(path = %path.display(), "the saved inputs are missing: a file whose template or settings fail stays as it is");
        }
        let Some(file) = SavedFile::open(path) else {
            return;
        };
        let (jobs, instances) = (&mut self.jobs, &mut self.instances);
        let compile = |definition| settings::compile_saved(config, &definition);
        let expand = |name: &str, saved: &CompiledResource, item: Option<Item>| {
            if !is_still_wanted(name, saved, loaded) {
                return None;
            }
            let compiled = match item {
                Some(item) => {
                    instances.restore(saved);
                    expand_item(saved, name, &item)
                }
                None => saved.clone(),
            };
            jobs.restore_version(name, &compiled);
            Some((&compiled).into())
        };
        if let Some(saved) = file.read::<InputsFile<'static>>() {
            self.machine
                .restore_inputs(saved.into_inputs(compile, expand));
        }
        self.inputs = Some(InputsSaver {
            file,
            version: self.machine.inputs_version(),
            refused: Vec::new(),
            was_empty: false,
            not_before: Instant::now(),
            saved_at: Instant::now(),
            has_new_settings: true,
        });
    }

    /// Returns when to call this again, if nothing happens before.
    pub(super) fn save_inputs_when_due(&mut self) -> Option<Instant> {
        let saver = self.inputs.as_ref()?;
        if saver.version == self.machine.inputs_version() && saver.refused == self.refused_ranges()
        {
            return None;
        }
        let is_routine = !saver.has_new_settings
            && !self.machine.has_failure()
            && saver.refused == self.refused_ranges();
        let due = if is_routine {
            saver.saved_at + PAUSE_MAX
        } else {
            saver.not_before
        };
        if Instant::now() < due {
            return Some(due);
        }
        self.save_inputs();
        None
    }

    /// Call this when resources are loaded, and for each event of the keys.
    pub(super) fn note_new_inputs(&mut self, event: Option<&Event>) {
        let is_of_instance = |change: &Change| {
            let mut states = change.before.iter().chain(&change.after);
            states.all(|state| str::from_utf8(&state.value).is_ok_and(is_instance))
        };
        let has_only_instances = matches!(event, Some(Event::Advanced { changes, .. }) if changes.iter().all(is_of_instance));
        if let Some(saver) = &mut self.inputs {
            saver.has_new_settings |= !has_only_instances;
        }
    }

    pub(super) fn save_inputs(&mut self) {
        let (version, started) = (self.machine.inputs_version(), Instant::now());
        let refused = self.refused_ranges();
        let Some(saver) = self
            .inputs
            .as_mut()
            .filter(|saver| saver.version != version || saver.refused != refused)
        else {
            return;
        };
        let keys = self.machine.snapshot().cloned().unwrap_or_default();
        let inputs = needed(self.machine.saved_inputs(), &keys, &self.config, &refused);
        let is_empty = inputs.files.is_empty();
        if !(is_empty && saver.was_empty) {
            let manifest = Arc::new(self.machine.manifest().clone());
            self.jobs.perform(Effect::Save { manifest });
            let encode = move || serde_json::to_vec(&InputsFile::new(&inputs.only_read_keys()));
            saver.file.save(encode);
        }
        (saver.version, saver.refused, saver.was_empty) = (version, refused, is_empty);
        saver.has_new_settings &= self.jobs.running_steps() > 0 || self.machine.is_debouncing();
        saver.saved_at = started;
        saver.not_before = started + (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

/// False if the resource has been deleted, or another one writes its file now.
fn is_still_wanted(name: &str, saved: &CompiledResource, loaded: &CompiledResources) -> bool {
    let resource = &saved.resource;
    let own = if resource.for_each.is_some() {
        resource.name.as_str()
    } else {
        name
    };
    match loaded.get(own) {
        None => false,
        Some(Ok(newest)) => newest.resource.for_each.is_some() == resource.for_each.is_some(),
        Some(Err(_)) => loaded
            .values()
            .flatten()
            .all(|other| other.resource.dest != resource.dest),
    }
}

fn needed(
    mut inputs: SavedInputs,
    keys: &Snapshot,
    config: &Config,
    refused: &[KeyRange],
) -> SavedInputs {
    inputs.files.retain(|_, file| {
        let mut versions = file
            .accepted
            .iter()
            .map(|accepted| &accepted.version.resource);
        !versions.any(|resource| {
            layers::reads_vault(config, resource)
                || refused.iter().any(|range| resource.scope().overlaps(range))
        })
    });
    // The files of a `for_each` have one reader, and are saved together.
    let mut families: BTreeMap<String, (Reader, bool)> = BTreeMap::new();
    let family = |name: &String, file: &FileInputs| {
        let owner = file
            .accepted
            .last()
            .and_then(|last| last.version.resource.expanded_from.as_ref());
        owner.map_or(name, |owner| &owner.resource).clone()
    };
    let mut last_view = None;
    for (name, file) in &inputs.files {
        let Some(last) = file.accepted.last() else {
            continue;
        };
        let (resource, family) = (&last.version.resource, family(name, file));
        let view = Some((family.clone(), resource.scope()));
        let entry = families.entry(family);
        let (_, follows) = entry.or_insert_with(|| (Reader::of(resource), false));
        if !*follows && view != last_view {
            // The accepted keys lack the instances that wait, and a restart must not release those.
            *follows = last.has_instances() || last.finds_instances_in(keys);
        }
        last_view = view;
    }
    let has_exec = config.child.is_some() && config.built_in.is_none();
    let following: Vec<&Reader> = families
        .values()
        .filter(|(_, follows)| *follows)
        .map(|(reader, _)| reader)
        .collect();
    inputs.files.retain(|name, file| {
        families
            .get(&family(name, file))
            .is_some_and(|(reader, follows)| {
                *follows
                    || following
                        .iter()
                        .any(|other| other.is_same(reader, has_exec))
            })
    });
    if inputs.files.is_empty() {
        inputs.failing.clear();
    }
    inputs
}
