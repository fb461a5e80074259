//! confd's state folder in `simulate --proxies`. It outlasts a restart of confd or the host, and is read through the real formats.

use std::collections::BTreeMap;
use std::rc::Rc;

use confd::settings::confdir::CompiledResource;
use confd_decide::agent::{LoadedResource, SavedInputs};
use confd_decide::for_each::Item;
use confd_decide::plan::Manifest;
use confd_decide::saved_inputs::InputsFile;
use confd_templates::render::hash::ContentHash;

use super::setup::compile;
use crate::invariants::followed::File;

#[derive(Default)]
pub(super) struct StateFolder {
    manifest: Manifest,
    pub(super) inputs: SavedInputs,
    pub(super) copies: BTreeMap<ContentHash, Rc<File>>,
}

impl StateFolder {
    pub(super) fn save(&mut self, manifest: Option<&Manifest>) {
        if let Some(manifest) = manifest.filter(|new| new.version() > self.manifest.version()) {
            self.manifest = manifest.clone();
        }
    }

    /// Keeps a copy of a file for a rollback.
    pub(super) fn keep(&mut self, file: Option<&Rc<File>>) -> Option<ContentHash> {
        let hash = ContentHash::of(&file?.text);
        self.copies.insert(hash, file?.clone());
        Some(hash)
    }

    pub(super) fn read_manifest(&self) -> Manifest {
        Manifest::from_json(&self.manifest.to_json())
    }

    /// See [`InputsFile::into_inputs`].
    pub(super) fn read_inputs(
        &self,
        expand: impl FnMut(&str, &CompiledResource, Option<Item>) -> Option<LoadedResource>,
    ) -> SavedInputs {
        let inputs = self.inputs.clone().only_read_keys();
        let text = serde_json::to_vec(&InputsFile::new(&inputs));
        let file = text.and_then(|text| serde_json::from_slice::<InputsFile<'static>>(&text));
        let file = file.unwrap_or_else(|error| unreachable!("the saved inputs: {error}"));
        file.into_inputs(|definition| compile(&definition).ok(), expand)
    }
}
