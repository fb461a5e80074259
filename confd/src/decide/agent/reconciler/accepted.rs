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
use crate::decide::plan::{Generation, Manifest, Rejection};
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;
use crate::render::reads::SecretFiles;

/// The inputs of one file.
#[derive(Debug, Clone)]
pub struct Accepted {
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
    /// Those that were in place last come last.
    files: Vec<Accepted>,
    /// The file in place has none of them. They may lack one of its protections.
    is_outdated: bool,
    /// If the name of this `for_each` file has returned: the basis that was accepted before it vanished.
    returned_with: Option<ContentHash>,
    /// Increases with each change of `files` that is worth saving.
    version: u64,
    /// While `muster config` tries other values: the files from before that.
    stored: Option<Vec<Accepted>>,
    /// Whether it is trying them now.
    pub(super) is_proposing: bool,
    pub(super) first_file: FirstFile,
    /// Content known to be on disk and loaded by the service. A render with this hash skips the comparison with the disk.
    pub(super) settled: Option<ContentHash>,
    /// The secrets of the last render that was compared with `settled`.
    pub(super) secret_files: SecretFiles,
    /// The next pass compares with the disk even if the content is settled or was rolled back.
    pub(super) must_compare: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            files: Vec::new(),
            is_outdated: false,
            returned_with: None,
            version: 0,
            stored: None,
            is_proposing: false,
            first_file: FirstFile::No,
            settled: None,
            secret_files: SecretFiles::new(),
            must_compare: true,
        }
    }
}

impl History {
    pub(super) fn find(&self, basis: Option<ContentHash>) -> Option<&Accepted> {
        self.files.iter().find(|file| Some(file.basis) == basis)
    }

    /// The newest known keys, even if they are outdated.
    pub(super) fn keys(&self) -> Option<&Snapshot> {
        self.files.last().map(|file| &file.keys)
    }

    /// Whether the file, or one that a rollback may restore, has addresses that can die.
    pub(super) fn has_instances(&self) -> bool {
        self.files.iter().rev().any(Accepted::has_instances)
    }

    pub(super) fn has_returned(&self) -> bool {
        self.returned_with.is_some()
    }

    /// Call this when a first file has been removed again.
    pub(super) fn withdraw(&mut self) {
        self.files
            .retain(|file| Some(file.basis) == self.returned_with);
        self.version += 1;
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
    /// The inputs that were in place last, if they render the files of the newest version.
    pub(super) fn base(&self) -> Option<&Accepted> {
        let last = self.history.files.last();
        last.filter(|base| !self.history.is_outdated && self.is_usable(base))
    }

    /// The inputs of the file that a rollback from this content would restore.
    pub(super) fn proven_base(
        &self,
        rejected: Option<ContentHash>,
        manifest: &Manifest,
    ) -> Option<&Accepted> {
        let found = self.proven_inputs(rejected, manifest);
        found.filter(|base| self.is_usable(base))
    }

    fn proven_inputs(
        &self,
        rejected: Option<ContentHash>,
        manifest: &Manifest,
    ) -> Option<&Accepted> {
        let mut targets = self
            .record(manifest)
            .into_iter()
            .flat_map(|record| &record.good);
        match targets.rfind(|good| !good.is_unheard || Some(good.hash) != rejected) {
            Some(target) => self.history.find(target.basis),
            None => self.history.find(self.history.returned_with),
        }
    }

    /// See [`Accepted::basis`]. A single run keeps no inputs, and so outdates those that the daemon has saved.
    pub(super) fn basis(&self, candidate: Candidate, content: ContentHash) -> Option<ContentHash> {
        let base = self.inputs_of(candidate).map(|base| base.basis);
        base.or(Some(content)).filter(|_| self.may_be_held())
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
        if self.resource().deleted || !self.may_be_held() {
            return;
        }
        let inputs = match (self.inputs_of(candidate), &self.followed) {
            (Some(base), Some(followed)) => Accepted {
                reads: (base.reads.clone()).or_else(|| Some(Arc::new(followed.reads.of_keys()))),
                ..base.clone()
            },
            _ => Accepted {
                basis: content,
                version: self.versions.active.clone(),
                keys: self.current.keys.clone(),
                reads: (self.current.reads.as_ref()).map(|reads| Arc::new(reads.of_keys())),
            },
        };
        let dest = &self.resource().dest;
        context.manifest.set_basis(dest, Some(inputs.basis));
        self.set_base(inputs, context);
    }

    /// Call this when a copy is back in place.
    pub(super) fn return_to(&mut self, good: Generation, context: &Context<'_>) {
        match self.history.find(good.basis).cloned() {
            Some(inputs) => self.set_base(inputs, context),
            None => self.history.is_outdated = true,
        }
    }

    /// Besides these inputs, keeps those of the files that a rollback may return to.
    fn set_base(&mut self, inputs: Accepted, context: &Context<'_>) {
        let record = self.record(context.manifest);
        // The trial of the previous run resumes only with the service.
        let is_on_trial =
            self.is_on_trial(context.now) || record.is_some_and(|record| record.unproven.is_some());
        let (targets, proven) =
            record.map_or((&[][..], None), |record| (&record.good, record.proven()));
        let returned_with = self.history.returned_with.filter(|_| proven.is_none());
        let is_needed =
            |good: &&Generation| is_on_trial || good.is_unheard || Some(*good) == proven;
        self.history.files.retain(|file| {
            let mut needed = targets.iter().filter(is_needed);
            let is_only_proof = returned_with == Some(file.basis);
            file.basis != inputs.basis
                && (is_only_proof || needed.any(|good| good.basis == Some(file.basis)))
        });
        self.history.files.push(inputs);
        self.history.is_outdated = false;
        self.history.version += 1;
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
        let may_roll_back =
            self.history.settled.is_none() || self.is_on_trial(now) || self.exec.state.is_pending();
        (self.current.keys, self.pass.keys) = (keys.clone(), keys.clone());
        self.hold.published = Some(keys.clone());
        let files = &mut self.history.files;
        if let Some(last) =
            (files.last_mut()).filter(|last| Some(last.basis) == self.current.content)
        {
            last.keys = keys.clone();
            if !may_roll_back {
                files.drain(..files.len() - 1);
            }
        }
    }

    /// Continues where the previous run has left the file.
    pub(in crate::decide::agent) fn inherit_record(&mut self, manifest: &Manifest) {
        let record = self.record(manifest).filter(|_| self.has_service());
        // A file that confd has replaced would be a rollback target.
        if record.is_some_and(|record| record.applied.is_some() && record.good.is_empty()) {
            self.history.first_file = FirstFile::Created;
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
        let is_fixed = inputs.vanished_with.is_some() && inputs.newest != self.versions.newest();
        let Some(last) = files.last().filter(|_| self.may_be_held() && !is_fixed) else {
            return;
        };
        let record = manifest.record(&last.version.resource.dest);
        self.hold.published = record.map(|_| last.keys.clone());
        self.history.is_outdated = false;
        self.history.returned_with = inputs.vanished_with.as_ref().map(|_| last.basis);
        if let Some(record) = record.filter(|_| inputs.vanished_with.is_none()) {
            // A kill can leave a file in place that is newer than the saved inputs. It counts only once it has been accepted.
            let bases = [record.basis, record.good.last().and_then(|good| good.basis)];
            let mut known = bases.into_iter().flatten();
            let position =
                known.find_map(|basis| files.iter().position(|file| file.basis == basis));
            match position.filter(|_| record.rejection != Some(Rejection::Manual)) {
                Some(position) => files[position..].rotate_left(1),
                None => self.history.is_outdated = true,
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
        // Proposed values are not kept.
        if let Some(stored) = &self.history.stored {
            self.history.files.clone_from(stored);
        }
        let inputs = if self.has_service() {
            self.proven_inputs(None, context.manifest)
        } else {
            self.history.files.last()
        };
        let Some(last) = inputs.cloned() else { return };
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
