//! The files and the persistent state, shared with the blocking pool.
//! Saving may wait for the disk, so the agent's thread leaves it to a step or to `writer.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use agent::chain;
use confd_decide::modes::describe;
use confd_decide::plan::Manifest;
use confd_decide::resource::{Resource, Secrecy};
use confd_deliver::disk::Disk;
use confd_deliver::edits::Edits;
use confd_deliver::files;
use confd_deliver::generations::Generations;
use confd_deliver::state::StateFile;
use confd_templates::render::hash::ContentHash;
use parking_lot::Mutex;

use crate::daemon::run::copies;

/// With fewer than 16 files, each new copy deletes the unused ones.
const FILES_PER_UNUSED_COPY: usize = 8;

pub(super) struct Storage {
    pub(super) disk: Arc<dyn Disk>,
    state: Arc<StateFile>,
    pub(super) generations: Generations,
    pub(super) edits: Edits,
    /// The resources with a file in which everybody can read a secret, each with its warning.
    pub(super) exposed: Mutex<BTreeMap<String, String>>,
    /// The copies of original files that no list of rollback targets has named yet. An older list must not delete them.
    originals: Mutex<BTreeSet<ContentHash>>,
    /// The copies that were saved since the unused ones were last deleted.
    unswept_copies: AtomicUsize,
    /// The error of the last attempt to save the manifest.
    save_error: Mutex<Option<String>>,
}

impl Storage {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        state: Arc<StateFile>,
        generations: Generations,
    ) -> Self {
        Self {
            edits: Edits::open(state.directory()),
            disk,
            state,
            generations,
            exposed: Mutex::default(),
            originals: Mutex::default(),
            unswept_copies: AtomicUsize::new(0),
            save_error: Mutex::default(),
        }
    }

    /// The last error from saving the manifest.
    pub(super) fn problem(&self) -> Option<String> {
        self.save_error.lock().clone()
    }

    /// Call this when the files of a render are in place. A warning is logged once.
    pub(super) fn note_exposure(&self, name: &str, resource: &Resource) {
        let exposed = resource.parts().iter().filter(|file| {
            file.mode.is_none()
                && matches!(file.secrecy, Secrecy::Secret(_))
                && files::plan_mode(&*self.disk, file).is_ok_and(|plan| plan.is_exposed())
        });
        let exposed: Vec<String> = exposed.map(describe).collect();
        if exposed.is_empty() {
            self.exposed.lock().remove(name);
            return;
        }
        let warning = format!("everybody can read {}", exposed.join(" and "));
        let before = self.exposed.lock().insert(name.to_owned(), warning.clone());
        if before.as_ref() != Some(&warning) {
            let hint = catalog::agent::Resource::EXPOSED_HINT;
            tracing::warn!(resource = name, hint, "{warning}");
        }
    }

    /// Saves the file that confd is about to replace for the first time.
    pub(super) fn save_original(&self, resource: &Resource) -> Option<ContentHash> {
        let mut originals = self.originals.lock();
        let hash = copies::save_original(&*self.disk, &self.generations, resource)?;
        originals.insert(hash);
        Some(hash)
    }

    /// Saves the applied content, and deletes the copies that are no rollback targets.
    pub(super) fn save_copy(&self, resource: &Resource, content: ContentHash, manifest: &Manifest) {
        copies::save(&*self.disk, &self.generations, resource, content);
        // A sweep reads the whole folder, so a large folder may hold some unused copies.
        let unswept = self.unswept_copies.fetch_add(1, Ordering::Relaxed) + 1;
        if unswept < manifest.record_count() / FILES_PER_UNUSED_COPY {
            return;
        }
        self.unswept_copies.store(0, Ordering::Relaxed);
        let targets: BTreeSet<_> = manifest.rollback_targets().collect();
        let mut originals = self.originals.lock();
        originals.retain(|hash| !targets.contains(hash));
        self.generations.retain(&(&targets | &originals));
    }

    /// Saves the manifest. A failure is logged once and shown in the status, but does not stop the pass.
    pub(super) fn save(&self, manifest: &Manifest) {
        let problem = self.state.save(manifest).err().map(|error| {
            format!(
                "the state of applied files cannot be saved: {}; after a crash a reload may be missed",
                chain(&error)
            )
        });
        let mut last = self.save_error.lock();
        if let Some(problem) = problem.as_ref().filter(|_| *last != problem) {
            tracing::warn!("{problem}");
        }
        *last = problem;
    }
}
