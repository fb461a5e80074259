//! Keeps the accepted inputs of a `for_each` file whose name vanishes during an error, as when a service's only container
//! restarts. If the name returns before the error has changed, a fallback pass (`fallback.rs`) writes the file again.

use std::collections::BTreeSet;

use bytes::Bytes;
use store_client::mirror::Change;

use super::Reconciler;
use super::fallback::Inputs;
use crate::decide::agent::LoadedResource;
use crate::decide::held_back::merge;
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;

#[derive(Debug)]
pub(in crate::decide::agent) struct Retired {
    inputs: Inputs,
    /// The newest version when the name vanished.
    version: ContentHash,
    /// The settings that were held back then.
    settings: BTreeSet<Bytes>,
}

impl Retired {
    /// The inputs for a name that returns with this version. Another version may have fixed the error.
    fn inputs_for(self, version: ContentHash) -> Option<Inputs> {
        (self.version == version).then_some(self.inputs)
    }

    /// Whether the error may have been fixed. A later error must not bring these old inputs back.
    pub(in crate::decide::agent) fn is_outdated_by(&self, changes: &[Change]) -> bool {
        changes
            .iter()
            .any(|change| self.settings.contains(&change.key))
    }
}

impl Reconciler {
    /// Call this before a version becomes active that deletes the file, or that follows such a version.
    pub(super) fn change_existence(&mut self, loaded: &LoadedResource, manifest: &Manifest) {
        if let Some(retired) = self.retired.take() {
            self.fallback.returning = retired.inputs_for(loaded.version);
            return;
        }
        let is_failing = self.fallback.has_new_inputs && loaded.resource.deleted;
        let inputs = self.inputs_in_place(manifest).filter(|_| is_failing);
        self.retired = inputs.zip(self.reads.as_ref()).map(|(inputs, reads)| {
            let scope = &self.versions.scope;
            let waiting = merge(&inputs.keys, self.fallback.keys(), scope).waiting(scope, reads);
            Retired {
                inputs: inputs.clone(),
                version: self.versions.named,
                settings: waiting.settings().cloned().collect(),
            }
        });
    }

    pub(in crate::decide::agent) fn retire(self) -> Option<Retired> {
        self.retired
    }

    /// Call this for a new reconciler whose name has returned.
    pub(in crate::decide::agent) fn resume(&mut self, retired: Retired) {
        self.fallback.returning = retired.inputs_for(self.versions.active.version);
    }
}
