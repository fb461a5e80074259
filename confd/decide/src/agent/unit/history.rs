//! The history of a file: the inputs of the file in place, and of the files that a rollback may return to.
//!
//! The keys are a reference to an immutable snapshot. `confd/daemon/src/daemon/run/saved_inputs.rs` saves them for the next start.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::ReadSet;
use confd_templates::render::reads::SecretFiles;
use store_client::mirror::{Change, ChangeKind, Snapshot};

use super::Unit;
use super::rejection::Inputs;
use crate::agent::{Context, LoadedResource};
use crate::held_back::{has_instances, merge};
use crate::plan::{Manifest, Record, Rejection};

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
        self.finds_instances_in(&self.keys)
    }

    pub fn finds_instances_in(&self, keys: &Snapshot) -> bool {
        has_instances(keys, &self.version.resource.scope())
    }

    pub(super) fn inputs(&self) -> Inputs<'_> {
        (self.version.version, &self.keys)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// Those that were in place last come last.
    pub(super) files: Vec<Accepted>,
    /// The file in place has none of them. They may lack one of its protections.
    pub(super) is_outdated: bool,
    /// If the name of this `for_each` file has returned: the basis that was accepted before it vanished.
    pub(super) returned_with: Option<ContentHash>,
    /// confd has created the file, and the service has not accepted any content of it yet.
    pub(super) is_created: bool,
    /// Content known to be on disk and loaded by the service. A render with this hash skips the comparison with the disk.
    pub(super) settled: Option<ContentHash>,
    /// The secrets of the last render that was compared with `settled`.
    pub(super) secret_files: SecretFiles,
    /// Otherwise the next pass compares with the disk even if the content is settled or was rolled back.
    pub(super) is_compared: bool,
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

    /// A first file has been removed again.
    pub(super) fn withdraw(&mut self) {
        self.files
            .retain(|file| Some(file.basis) == self.returned_with);
    }

    pub(super) fn clear(&mut self) {
        self.files.clear();
    }

    /// These are the inputs of the file in place.
    pub(super) fn push(&mut self, inputs: Accepted) {
        self.files.retain(|file| file.basis != inputs.basis);
        self.files.push(inputs);
        self.is_outdated = false;
    }

    /// The same for earlier inputs, which may be unknown.
    pub(super) fn return_to(&mut self, basis: Option<ContentHash>) {
        match self.find(basis).cloned() {
            Some(inputs) => self.push(inputs),
            None => self.is_outdated = true,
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
    pub fn is_outdated_by(&self, changes: &[Change]) -> bool {
        let is_held_back = |change: &Change| {
            let settings = self.vanished_with.as_ref();
            settings.is_some_and(|settings| settings.contains(&change.key))
        };
        changes.iter().any(is_held_back)
    }
}

impl Unit {
    /// The inputs that were in place last, if they render the files of the newest version.
    pub(super) fn base(&self) -> Option<&Accepted> {
        let last = self.history.files.last();
        last.filter(|base| !self.history.is_outdated && self.is_usable(base))
    }

    /// The inputs of the last file that the service has run on.
    pub(super) fn proven_inputs(&self, manifest: &Manifest) -> Option<&Accepted> {
        let proven = self.record(manifest).and_then(Record::proven);
        let basis = proven.map_or(self.history.returned_with, |good| good.basis);
        self.history.find(basis)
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
    pub(super) fn has_new_settings(&self, base: &Accepted, keys: &Snapshot) -> bool {
        let scope = &self.versions.scope;
        let has_settings = |reads| {
            let waiting = merge(&base.keys, keys, scope).waiting(scope, reads);
            waiting.settings().next().is_some()
        };
        base.version.version != self.versions.active.version
            || self.versions.error().is_some()
            || self.current.reads.as_ref().is_some_and(has_settings)
    }

    /// Besides the inputs of the file in place, keeps those of the files that a rollback may return to. Under `--exec`, that is
    /// any of them until the service has outlived the change.
    pub(super) fn forget_earlier_inputs(&mut self, manifest: &Manifest) {
        self.retain_inputs(self.exec.state.is_enabled(), manifest);
    }

    pub(crate) fn retain_inputs(&mut self, is_on_trial: bool, manifest: &Manifest) {
        let record = self.record(manifest);
        let (targets, proven) =
            record.map_or((&[][..], None), |record| (&record.good, record.proven()));
        let needed = targets
            .iter()
            .filter(|good| is_on_trial || good.is_unheard || Some(*good) == proven);
        let History {
            files,
            returned_with,
            ..
        } = &mut self.history;
        let last = files.last().map(|file| file.basis);
        let returned_with = returned_with.filter(|_| proven.is_none());
        files.retain(|file| {
            let mut needed = needed.clone().map(|good| good.basis);
            [last, returned_with].contains(&Some(file.basis))
                || needed.any(|basis| basis == Some(file.basis))
        });
    }

    /// If no change is pending, these keys give the same file, so they replace the accepted ones. Otherwise each quiet resource
    /// would keep its own copy of all records that have changed since.
    pub(crate) fn follow_keys(&mut self, keys: &Snapshot) {
        if self.is_busy()
            || !self.has_current()
            || self.schedule.is_pending()
            || self.versions.waits_for_keys
            || self.baseline.is_some()
            || self.held.is_active()
        {
            return;
        }
        (self.current.keys, self.held.source) = (keys.clone(), keys.clone());
        let last = self.history.files.last_mut();
        if let Some(last) = last.filter(|last| Some(last.basis) == self.current.content) {
            last.keys = keys.clone();
        }
    }

    /// Takes over inputs from the previous run, or from before the name vanished, unless they are outdated.
    pub(crate) fn inherit_inputs(&mut self, inputs: FileInputs, manifest: &Manifest) {
        let mut files = inputs.accepted;
        // Another version may have fixed the error.
        let is_fixed = inputs.vanished_with.is_some() && inputs.newest != self.versions.newest();
        let Some(last) = files.last().filter(|_| self.may_be_held() && !is_fixed) else {
            return;
        };
        let record = manifest.record(&last.version.resource.dest);
        self.history.is_outdated = false;
        // The previous run may have ended between the name's return and its first file.
        let is_unwritten = record.is_none() && last.version.resource.expanded_from.is_some();
        let has_returned = inputs.vanished_with.is_some() || (is_unwritten && self.has_service());
        self.history.returned_with = has_returned.then_some(last.basis);
        if let Some(record) = record.filter(|_| inputs.vanished_with.is_none()) {
            // A kill can leave a file in place that is newer than the saved inputs. It counts only once it has been accepted.
            let in_place = record.basis.filter(|_| record.applied != record.bad);
            let bases = [in_place, record.good.last().and_then(|good| good.basis)];
            let mut known = bases.into_iter().flatten();
            let position =
                known.find_map(|basis| files.iter().position(|file| file.basis == basis));
            match position.filter(|_| record.rejection != Some(Rejection::Manual)) {
                Some(position) => files[position..].rotate_left(1),
                None => self.history.is_outdated = true,
            }
        }
        self.history.files = files;
        if self.is_vanishing() {
            self.versions.named = inputs.newest;
        }
    }

    /// What is worth saving.
    pub(crate) fn inputs(&self) -> Option<FileInputs> {
        let stored = self.baseline.as_ref().map(|baseline| &baseline.history);
        let files = &stored.unwrap_or(&self.history).files;
        (!files.is_empty()).then(|| FileInputs {
            accepted: files.clone(),
            newest: self.versions.named,
            vanished_with: None,
        })
    }

    /// The version whose keys must stay watched for a render of the accepted inputs.
    pub(crate) fn accepted_version(&self) -> Option<&LoadedResource> {
        self.base().map(|base| &base.version)
    }

    /// The name of a `for_each` file has vanished. During an error, the machine keeps its inputs.
    pub(super) fn retire(&mut self, context: &mut Context<'_>) {
        // Proposed values are not kept.
        if let Some(baseline) = &self.baseline {
            self.history.files.clone_from(&baseline.history.files);
        }
        let inputs = if self.has_service() {
            let target = self.record(context.manifest);
            let target = target.and_then(|record| record.good.last());
            let basis = target.map_or(self.history.returned_with, |good| good.basis);
            self.history.find(basis)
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
