//! Pure: The format of `inputs.json`, which keeps the accepted inputs of the rendered files for the next start.
//!
//! Each resource's text and each key is stored once, however many files have it. `confd/daemon/src/daemon/run/saved_inputs.rs` writes the file.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use confd_templates::render::hash::ContentHash;
use serde::{Deserialize, Serialize};
use store_client::mirror::Snapshot;

use crate::agent::{Accepted, FileInputs, LoadedResource, SavedInputs};
use crate::for_each::Item;
use crate::resource::Definition;
use crate::saved_keys::{Keys, Text};

const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub struct InputsFile<'a> {
    version: Version,
    resources: Vec<SavedResource<'a>>,
    /// Each but the first has only its differences from the first.
    snapshots: Vec<SavedSnapshot<'a>>,
    files: BTreeMap<Cow<'a, str>, SavedFile<'a>>,
    /// Indexes of `snapshots`.
    failing: BTreeMap<Cow<'a, str>, usize>,
}

/// Parses only as [`VERSION`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
struct Version;

impl From<Version> for u32 {
    fn from(Version: Version) -> Self {
        VERSION
    }
}

impl TryFrom<u32> for Version {
    type Error = String;

    fn try_from(version: u32) -> Result<Self, String> {
        let error = || format!("format version {version} is unknown");
        (version == VERSION).then_some(Self).ok_or_else(error)
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedResource<'a> {
    file: Cow<'a, str>,
    text: Cow<'a, str>,
    name: Cow<'a, str>,
    templates: BTreeMap<Cow<'a, str>, Text<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedSnapshot<'a> {
    changed: Keys<'a>,
    deleted: Vec<Text<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedFile<'a> {
    accepted: Vec<SavedRender<'a>>,
    newest: ContentHash,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vanished_with: Option<Vec<Text<'a>>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedRender<'a> {
    basis: ContentHash,
    /// An index of `resources`.
    resource: usize,
    /// An index of `snapshots`.
    keys: usize,
    /// For a file of `for_each`: its name and its destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    each: Option<(Cow<'a, str>, Cow<'a, Path>)>,
}

impl<'a> InputsFile<'a> {
    pub fn new(inputs: &'a SavedInputs) -> Self {
        let mut definitions: Vec<&Arc<Definition>> = Vec::new();
        let mut snapshots: Vec<&Snapshot> = Vec::new();
        let mut index_of_keys = |keys| index_of(&mut snapshots, keys);
        let mut render = |accepted: &'a Accepted| {
            let resource = &accepted.version.resource;
            let (owner, definition) = (
                resource.expanded_from.as_ref(),
                resource.definition.as_ref()?,
            );
            // Only the last ones can be the same, because the files are sorted by the names of their resources.
            let mut known = (definitions.iter().enumerate().rev())
                .take_while(|(_, known)| known.name == definition.name);
            let found = known
                .find(|(_, known)| **known == definition)
                .map(|(index, _)| index);
            Some(SavedRender {
                basis: accepted.basis,
                resource: found.unwrap_or_else(|| {
                    definitions.push(definition);
                    definitions.len() - 1
                }),
                keys: index_of_keys(&accepted.keys),
                each: owner.map(|owner| (Cow::from(&owner.name), Cow::from(&resource.dest))),
            })
        };
        let files = inputs.files.iter().filter_map(|(name, file)| {
            let vanished_with = file.vanished_with.as_ref();
            let saved = SavedFile {
                accepted: file
                    .accepted
                    .iter()
                    .map(&mut render)
                    .collect::<Option<_>>()?,
                newest: file.newest,
                vanished_with: vanished_with
                    .map(|keys| keys.iter().map(|key| Text::new(key)).collect()),
            };
            Some((Cow::from(name), saved))
        });
        let files = files.collect();
        let failing = inputs.failing.iter();
        let failing = failing
            .map(|(name, keys)| (Cow::from(name), index_of_keys(keys)))
            .collect();
        let first = snapshots.first().copied();
        let bases = std::iter::once(None).chain(std::iter::repeat(first));
        Self {
            version: Version,
            resources: definitions
                .into_iter()
                .map(|found| SavedResource::new(found))
                .collect(),
            snapshots: snapshots
                .into_iter()
                .zip(bases)
                .map(|(keys, base)| SavedSnapshot::new(keys, base))
                .collect(),
            files,
            failing,
        }
    }

    /// `compile` gets each resource once. `expand` returns the version of a file from that, or `None` to leave the file out.
    pub fn into_inputs<T>(
        self,
        compile: impl FnMut(Definition) -> Option<T>,
        mut expand: impl FnMut(&str, &T, Option<Item>) -> Option<LoadedResource>,
    ) -> SavedInputs {
        let resources = self
            .resources
            .into_iter()
            .map(SavedResource::into_definition);
        let resources: Vec<Option<T>> = resources.map(compile).collect();
        let mut snapshots: Vec<Snapshot> = Vec::new();
        for saved in self.snapshots {
            snapshots.push(saved.into_snapshot(snapshots.first()));
        }
        let files = self.files.into_iter().filter_map(|(name, file)| {
            let accepted = file.accepted.into_iter().map(|render| {
                let item = render.each.map(|(name, dest)| Item {
                    name: name.into_owned(),
                    dest: dest.into_owned(),
                    deleted: false,
                    guarded: false,
                });
                Some(Accepted {
                    basis: render.basis,
                    version: expand(&name, resources.get(render.resource)?.as_ref()?, item)?,
                    keys: snapshots.get(render.keys)?.clone(),
                    reads: None,
                })
            });
            let inputs = FileInputs {
                accepted: accepted.collect::<Option<_>>()?,
                newest: file.newest,
                vanished_with: (file.vanished_with)
                    .map(|keys| keys.into_iter().map(Text::into_bytes).collect()),
            };
            Some((name.into_owned(), inputs))
        });
        let files = files.collect();
        let failing = self.failing.into_iter();
        let failing = failing
            .filter_map(|(name, keys)| Some((name.into_owned(), snapshots.get(keys)?.clone())));
        SavedInputs {
            files,
            failing: failing.collect(),
        }
    }
}

impl<'a> SavedResource<'a> {
    fn new(definition: &'a Definition) -> Self {
        let templates = definition.templates.iter();
        Self {
            file: Cow::from(&definition.file),
            text: Cow::from(&*definition.text),
            name: Cow::from(&definition.name),
            templates: templates
                .map(|(name, text)| (Cow::from(name), Text::new(text)))
                .collect(),
        }
    }

    fn into_definition(self) -> Definition {
        let templates = self.templates.into_iter();
        Definition {
            file: self.file.into_owned(),
            text: self.text.into(),
            name: self.name.into_owned(),
            templates: templates
                .map(|(name, text)| (name.into_owned(), text.into_bytes().to_vec()))
                .collect(),
        }
    }
}

impl<'a> SavedSnapshot<'a> {
    fn new(keys: &'a Snapshot, base: Option<&'a Snapshot>) -> Self {
        let before = base.into_iter().flat_map(Snapshot::values);
        let deleted = before.filter(|(key, _)| keys.get(key).is_none());
        Self {
            changed: Keys::new(keys, |key| {
                base.is_none_or(|base| base.get(key) != keys.get(key))
            }),
            deleted: deleted.map(|(key, _)| Text::new(key)).collect(),
        }
    }

    fn into_snapshot(self, base: Option<&Snapshot>) -> Snapshot {
        let changed = self.changed.into_snapshot();
        let entries = base
            .into_iter()
            .flat_map(Snapshot::iter)
            .chain(changed.iter());
        let entries = entries.map(|(key, state)| (Bytes::clone(key), state.clone()));
        let mut keys = Snapshot::from_entries(changed.revision(), entries.collect());
        for key in self.deleted {
            keys.remove(&key.into_bytes());
        }
        keys
    }
}

/// Adds the snapshot unless it is there. The last one is the most likely, because the files of a `for_each` follow each other.
fn index_of<'a>(items: &mut Vec<&'a Snapshot>, item: &'a Snapshot) -> usize {
    let found = items.iter().rposition(|known| known.is_clone_of(item));
    found.unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}
