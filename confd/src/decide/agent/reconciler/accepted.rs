//! The history of a file: the inputs of the file in place, and of the files that a rollback may return to.
//!
//! The keys are a reference to an immutable snapshot. `daemon/run/saved_inputs.rs` saves them for the next start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use store_client::mirror::{Change, ChangeKind, Snapshot};

use super::{Candidate, Context, Reconciler};
use crate::decide::agent::LoadedResource;
use crate::decide::held_back::{has_instances, merge};
use crate::decide::plan::{Manifest, Record};
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

/// The inputs of one file.
#[derive(Debug, Clone)]
pub struct Accepted {
    pub content: ContentHash,
    /// The content that the inputs gave when they were current. It identifies them in the manifest.
    pub basis: ContentHash,
    pub version: LoadedResource,
    pub keys: Snapshot,
    /// `None` after a restart, when `keys` has only keys that were read.
    pub reads: Option<Arc<ReadSet>>,
}

impl Accepted {
    pub fn has_instances(&self) -> bool {
        has_instances(&self.keys, &self.version.resource.scope())
    }
}

#[derive(Debug)]
pub(super) struct History {
    /// The newest last.
    files: Vec<Accepted>,
    /// Increases with each change of `files` that is worth saving.
    version: u64,
    /// While `muster config` tries other values: the files from before that.
    stored: Option<Vec<Accepted>>,
    /// Whether it is trying them now.
    pub(super) is_proposing: bool,
    pub(super) first_file: FirstFile,
    /// A rollback target that has passed its check, but that the service has not loaded yet.
    pub(super) unheard: Option<ContentHash>,
    /// Content known to be on disk and loaded by the service. A render with this hash skips the comparison with the disk.
    pub(super) settled: Option<ContentHash>,
    /// The next pass compares with the disk even if the content is settled or was rolled back.
    pub(super) must_compare: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            files: Vec::new(),
            version: 0,
            stored: None,
            is_proposing: false,
            first_file: FirstFile::No,
            unheard: None,
            settled: None,
            must_compare: true,
        }
    }
}

impl History {
    pub(super) fn inputs_of(&self, content: ContentHash) -> Option<&Accepted> {
        self.files.iter().find(|file| file.content == content)
    }

    pub(super) fn knows(&self, content: ContentHash) -> bool {
        self.inputs_of(content).is_some()
    }

    pub(super) fn clear(&mut self) {
        self.files.clear();
        self.version += 1;
    }

    pub(super) fn begin_proposal(&mut self) {
        self.stored.get_or_insert_with(|| self.files.clone());
        self.is_proposing = true;
    }

    /// Unless the proposed values were stored, no later pass may return to them.
    pub(super) fn end_proposal(&mut self, is_stored: bool) {
        self.is_proposing = false;
        if let Some(files) = self.stored.take() {
            self.version += 1;
            if !is_stored {
                self.files = files;
            }
        }
    }
}

/// Whether confd has created the file, and the service has not accepted any content of it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstFile {
    No,
    Created,
    /// The service has failed without it too.
    Needed,
}

impl FirstFile {
    pub(super) fn replaced(&mut self, is_created: bool) {
        if is_created && *self == Self::No {
            *self = Self::Created;
        }
    }
}

/// The inputs of a file that has no pass now: from the previous run, or from before its name vanished.
#[derive(Debug, Clone)]
pub struct FileInputs {
    /// The newest last.
    pub accepted: Vec<Accepted>,
    /// The newest version of the resource.
    pub newest: ContentHash,
    /// Set if the name of this `for_each` file has vanished during an error, as when a service's only container restarts:
    /// the settings that were held back then.
    pub vanished_with: Option<BTreeSet<Bytes>>,
}

impl FileInputs {
    /// Whether the error may have been fixed. A later error must not bring these old inputs back.
    pub(in crate::decide::agent) fn is_outdated_by(&self, changes: &[Change]) -> bool {
        let is_held_back = |change: &Change| {
            let settings = self.vanished_with.as_ref();
            settings.is_some_and(|settings| settings.contains(&change.key))
        };
        changes.iter().any(is_held_back)
    }
}

impl Reconciler {
    /// The newest inputs, if they render the files of the newest version.
    pub(super) fn base(&self) -> Option<&Accepted> {
        self.history
            .files
            .last()
            .filter(|base| self.is_usable(base))
    }

    /// The newest inputs whose file is a rollback target, and is not `rejected`.
    pub(super) fn proven_base(
        &self,
        rejected: Option<ContentHash>,
        manifest: &Manifest,
    ) -> Option<&Accepted> {
        let record = self.record(manifest)?;
        // The name of a `for_each` file has returned, and its record is new.
        let is_returning = record.good.is_empty() && record.basis.is_none();
        let is_proven = |file: &&Accepted| {
            Some(file.content) != rejected && (is_returning || is_target(record, file))
        };
        let found = self.history.files.iter().rfind(is_proven);
        found.filter(|base| self.is_usable(base))
    }

    fn is_usable(&self, base: &Accepted) -> bool {
        let dests = |version: &LoadedResource| {
            let parts = version.resource.parts().iter();
            parts.map(|part| part.dest.clone()).collect::<Vec<_>>()
        };
        let mut versions = std::iter::once(&self.versions.active).chain(&self.versions.pending);
        versions.all(|version| {
            version.version == base.version.version
                || (!version.resource.deleted && dests(version) == dests(&base.version))
        })
    }

    /// Whether these keys or the newest version differ from `base` by more than instances.
    pub(super) fn has_new_inputs(&self, base: &Accepted, keys: &Snapshot) -> bool {
        let scope = &self.versions.scope;
        let has_settings = |reads| {
            let waiting = merge(&base.keys, keys, scope).waiting(scope, reads);
            waiting.settings().next().is_some()
        };
        base.version.version != self.versions.active.version
            || self.versions.error().is_some()
            || self.current.reads.as_ref().is_some_and(has_settings)
    }

    /// Records the inputs of a render that is now in place.
    pub(super) fn remember(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        context: &mut Context<'_>,
    ) {
        if self.resource().deleted {
            return;
        }
        if !self.may_be_held() {
            // A single run outdates the inputs that the daemon has saved.
            let basis = self
                .record(context.manifest)
                .and_then(|record| record.basis);
            let basis = basis.filter(|basis| *basis == content);
            return context.manifest.set_basis(&self.resource().dest, basis);
        }
        let inputs = match (candidate, &self.pass.base, &self.followed) {
            (Candidate::Followed, Some(base), Some(followed)) => Accepted {
                content,
                reads: (base.reads.clone()).or_else(|| Some(Arc::new(followed.reads.of_keys()))),
                ..base.clone()
            },
            (Candidate::Followed, ..) => return,
            _ => Accepted {
                content,
                basis: content,
                version: self.versions.active.clone(),
                keys: self.current.keys.clone(),
                reads: (self.current.reads.as_ref()).map(|reads| Arc::new(reads.of_keys())),
            },
        };
        let is_on_trial = self.trial_since(context.now).is_some();
        let record = self.record(context.manifest);
        let targets = record.into_iter().flat_map(|record| &record.good);
        let mut targets = targets.map(|good| good.hash);
        let unheard = self.history.unheard;
        let proven = targets.rfind(|target| Some(*target) != unheard);
        self.history.files.retain(|file| {
            let is_needed = [proven, unheard].contains(&Some(file.content))
                || (is_on_trial && record.is_some_and(|record| is_target(record, file)));
            file.content != content && is_needed
        });
        self.history.files.push(inputs);
        self.note_basis(context.manifest);
    }

    /// Call this when a copy is back in place. The inputs of later files must not return.
    pub(super) fn return_to(&mut self, content: ContentHash, manifest: &mut Manifest) {
        let files = &mut self.history.files;
        let position = files.iter().position(|file| file.content == content);
        files.truncate(position.map_or(0, |position| position + 1));
        self.note_basis(manifest);
    }

    fn note_basis(&mut self, manifest: &mut Manifest) {
        self.history.version += 1;
        if !self.history.is_proposing {
            let basis = self.history.files.last().map(|file| file.basis);
            manifest.set_basis(&self.resource().dest, basis);
        }
    }

    /// Call this when `muster config` has stored its values, or has taken them back.
    pub(super) fn end_proposal(&mut self, is_stored: bool, manifest: &mut Manifest) {
        if self.history.is_proposing {
            self.history.end_proposal(is_stored);
            self.note_basis(manifest);
        }
    }

    /// Call this after each change of the keys. If the change needs no pass, the new keys give the same file, so they replace
    /// the accepted ones. Otherwise each quiet resource would keep its own copy of all records that have changed since.
    pub(in crate::decide::agent) fn follow_keys(&mut self, now: Duration, keys: &Snapshot) {
        let is_pending = self.schedule.is_debouncing() || self.schedule.is_urgent();
        if !self.is_applied()
            || is_pending
            || self.status.is_kept
            || self.versions.waits_for_keys
            || self.history.is_proposing
            || self.hold.is_active()
        {
            return;
        }
        let may_roll_back = self.history.settled.is_none() || self.trial_since(now).is_some();
        self.current.keys = keys.clone();
        let files = &mut self.history.files;
        if let Some(last) =
            (files.last_mut()).filter(|last| Some(last.content) == self.current.content)
        {
            last.keys = keys.clone();
            if !may_roll_back {
                files.drain(..files.len() - 1);
            }
        }
    }

    /// Takes over inputs from the previous run, or from before the name vanished, unless they are outdated.
    pub(in crate::decide::agent) fn inherit_inputs(
        &mut self,
        inputs: FileInputs,
        manifest: &Manifest,
    ) {
        let mut files = inputs.accepted;
        // Another version may have fixed the error.
        let is_outdated = inputs.vanished_with.is_some() && inputs.newest != self.versions.newest();
        let Some(last) = files
            .last_mut()
            .filter(|_| self.may_be_held() && !is_outdated)
        else {
            return;
        };
        if let Some(record) = manifest.record(&last.version.resource.dest) {
            if record.basis != Some(last.basis) {
                return;
            }
            // A render with other instances may have followed the save.
            if record.applied != Some(last.content)
                && let Some(newest) = record.good.last()
            {
                last.content = newest.hash;
            }
        }
        self.history.files = files;
        self.history.version += 1;
        if self.is_vanishing() {
            self.versions.named = inputs.newest;
        }
    }

    /// What is worth saving.
    pub(in crate::decide::agent) fn inputs(&self) -> Option<FileInputs> {
        let files = self.history.stored.as_ref().unwrap_or(&self.history.files);
        (!files.is_empty()).then(|| FileInputs {
            accepted: files.clone(),
            newest: self.versions.named,
            vanished_with: None,
        })
    }

    /// The version whose keys must stay watched for [`Candidate::Followed`].
    pub(in crate::decide::agent) fn accepted_version(&self) -> Option<&LoadedResource> {
        self.base().map(|base| &base.version)
    }

    pub(in crate::decide::agent) fn inputs_version(&self) -> u64 {
        self.history.version
    }

    /// Call this when the name of a `for_each` file has vanished. During an error, the machine keeps its inputs.
    pub(super) fn retire(&mut self, context: &mut Context<'_>) {
        let inputs = self.inputs().and_then(|mut inputs| inputs.accepted.pop());
        self.history.clear();
        let Some(last) = inputs else { return };
        let scope = last.version.resource.scope();
        let merged = merge(&last.keys, context.keys, &scope);
        let is_read = |key: &&Bytes| match &last.reads {
            Some(reads) => {
                (scope.path(key)).is_some_and(|path| reads.matches(path, ChangeKind::Created))
            }
            None => last.keys.get(key).is_some(),
        };
        let held_back = merged.held_back.iter().filter(is_read);
        let settings = held_back.filter(|key| merged.registries.service(key).is_none());
        let settings: BTreeSet<Bytes> = settings.cloned().collect();
        let newest = self.versions.named;
        let is_edited = newest != last.version.version || self.versions.error().is_some();
        // Only the name of a service returns by itself.
        let name = last.version.resource.expanded_from.as_ref();
        let is_service = name.is_some_and(|owner| {
            let folder = format!("/{}/", owner.name);
            let mut services = last
                .keys
                .values()
                .filter_map(|(key, _)| merged.registries.service(key));
            services.any(|service| service.ends_with(folder.as_bytes()))
        });
        if (is_edited || !settings.is_empty()) && is_service {
            let inputs = FileInputs {
                accepted: vec![last],
                newest,
                vanished_with: Some(settings),
            };
            context.orders.retired.push((self.name.clone(), inputs));
        }
    }
}

fn is_target(record: &Record, file: &Accepted) -> bool {
    record.good.iter().any(|good| good.hash == file.content)
}
