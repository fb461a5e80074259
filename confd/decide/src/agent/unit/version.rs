//! Tracks which version of a resource is active. A newly loaded version becomes active as soon as it renders, or when
//! the active version fails to render too. Until then, the failed edit is an error like any other for a file with instances.

use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;
use confd_templates::render::tree::Scope;
use store_client::mirror::Snapshot;

use super::{Candidate, Setback, Unit};
use crate::agent::{Context, Fault, LoadedResource, Step};
use crate::held_back::has_instances;
use crate::reader::Reader;
use crate::resource::Resource;

#[derive(Debug)]
pub(super) struct Versions {
    pub(super) active: LoadedResource,
    /// Key scope of `active`, cached.
    pub(super) scope: Scope,
    /// See [`Unit::service`], cached.
    pub(super) service: Arc<str>,
    /// The name of the resource, or of the `for_each` that it belongs to.
    pub(super) family: Arc<str>,
    /// A newer version that has not rendered yet.
    pub(super) pending: Option<LoadedResource>,
    /// The newest version that does not delete the file.
    pub(super) named: ContentHash,
    /// Why the newest edit does not load.
    load_fault: Option<Fault>,
    /// Why `pending` does not render.
    render_fault: Option<Fault>,
    /// Why the newest edit of the `for_each` that this file belongs to does not load.
    base_fault: Option<Fault>,
    /// The newest version's backends have not been read yet, so no pass can start.
    pub(super) waits_for_keys: bool,
    /// The resource was deleted. Its unit is dropped when the current pass ends.
    pub(super) removed: bool,
}

impl Versions {
    pub(super) fn new(name: &str, active: LoadedResource) -> Self {
        let owner = active.resource.expanded_from.as_ref();
        Self {
            family: owner.map_or(name, |owner| &owner.resource).into(),
            service: service(name, &active.resource),
            scope: active.resource.scope(),
            named: active.version,
            active,
            pending: None,
            load_fault: None,
            render_fault: None,
            base_fault: None,
            waits_for_keys: false,
            removed: false,
        }
    }

    pub(super) fn newest(&self) -> ContentHash {
        self.pending.as_ref().unwrap_or(&self.active).version
    }

    /// The error of this resource's newest edit.
    pub(super) fn fault(&self) -> Option<&Fault> {
        self.load_fault.as_ref().or(self.render_fault.as_ref())
    }

    /// Why the active version is not the one that the user wants.
    pub(super) fn error(&self) -> Option<&Fault> {
        self.fault().or(self.base_fault.as_ref())
    }
}

impl Unit {
    pub(crate) fn on_loaded(&mut self, now: Duration, loaded: LoadedResource) {
        let versions = &mut self.versions;
        (versions.removed, versions.load_fault) = (false, None);
        if !loaded.resource.deleted {
            versions.named = loaded.version;
        }
        if loaded.version != versions.newest() {
            (versions.pending, versions.render_fault) = (Some(loaded), None);
            self.schedule.make_urgent(now);
        }
    }

    /// Whether the newest version deletes the file of a `for_each` name.
    pub(crate) fn is_vanishing(&self) -> bool {
        let versions = &self.versions;
        versions
            .pending
            .as_ref()
            .unwrap_or(&versions.active)
            .resource
            .deleted
    }

    /// What shows the unit's program. Until an edit has rendered, the file belongs to the programs of both versions.
    pub(crate) fn readers(&self) -> impl Iterator<Item = Reader> {
        let versions = std::iter::once(&self.versions.active).chain(&self.versions.pending);
        versions
            .filter(|_| !self.resource().reach.is_built_in())
            .map(|version| Reader::of(&version.resource))
    }

    /// Only the active version has rendered.
    pub(super) fn on_edit_failed(&mut self, edit: Option<&LoadedResource>, fault: Fault) {
        if edit.is_some_and(|edit| edit.version == self.versions.newest()) {
            self.versions.render_fault = Some(fault);
            self.fall_behind(&self.current.keys.clone());
        }
    }

    pub(crate) fn load_failed(&mut self, fault: Fault) {
        self.versions.load_fault = Some(fault);
    }

    pub(crate) fn set_base_fault(&mut self, fault: Option<Fault>) {
        self.versions.base_fault = fault;
    }

    /// Follows a load. Schedules a pass if a failed edit begins to hold the file back, or has changed.
    pub(crate) fn review_load(&mut self, now: Duration, keys: Option<&Snapshot>) {
        match (self.versions.error(), keys) {
            (Some(_), Some(keys)) => self.fall_behind(keys),
            (None, _) if self.has_current() && !self.schedule.is_pending() => self.models = None,
            _ => {}
        }
        let shown = match &self.status.stale {
            Some((Step::Load, fault, _)) => Some(fault),
            _ => None,
        };
        let lists_instances = || has_instances(&self.current.keys, &self.versions.scope);
        if shown != self.versions.error() && (shown.is_some() || lists_instances()) {
            if let Some(Setback::Failed(suspects, _)) = &mut self.setback {
                suspects.clear();
            }
            self.schedule.make_urgent(now);
        }
    }

    /// The error of an edit that may have the protection of a new instance. A file without instances keeps following its keys
    /// with the active version, because they may be addresses in a layout that confd does not know.
    pub(super) fn blocking_edit(&self) -> Option<Fault> {
        let fault = self.versions.error().filter(|_| self.may_be_held())?;
        let mut keys =
            std::iter::once(&self.current.keys).chain(self.base().map(|base| &base.keys));
        let is_blocked = keys.any(|keys| has_instances(keys, &self.versions.scope));
        (is_blocked && !self.resource().deleted).then(|| fault.clone())
    }

    pub(crate) fn mark_removed(&mut self) {
        self.versions.removed = true;
    }

    /// A removed resource stays until its pass ends, because the pass owns a staged file and a reload.
    pub(crate) fn can_be_dropped(&self) -> bool {
        self.versions.removed && !self.is_busy()
    }

    /// Whether the snapshot may lack keys that the next render needs. `is_partial` says that new ranges are being listed.
    pub(crate) fn lacks_keys(&self, is_partial: bool) -> bool {
        let is_new = self.current.reads.is_none() || self.versions.pending.is_some();
        self.versions.waits_for_keys || self.versions.removed || (is_partial && is_new)
    }

    /// Checks whether the snapshot covers the backends of the newest version.
    pub(crate) fn check_keys(&mut self, snapshot: Option<&Snapshot>) {
        let versions = &mut self.versions;
        let pending = versions.pending.as_ref().map(|new| new.resource.scope());
        let scope = pending.as_ref().unwrap_or(&versions.scope);
        versions.waits_for_keys = snapshot.is_some_and(|snapshot| !scope.may_render(snapshot));
    }

    /// Activates the newer version that was just rendered, if there is one.
    pub(super) fn activate(&mut self, edit: Option<LoadedResource>, context: &mut Context<'_>) {
        let (Some(loaded), now) = (edit, context.now) else {
            return;
        };
        if loaded.resource.deleted && !self.resource().deleted {
            self.retire(context);
        }
        // The name has returned. What is in place is the removal of its file, of which there is no copy for a rollback.
        if self.resource().is_removed()
            && !loaded.resource.deleted
            && self.has_current()
            && let Some(file) = &mut self.file
        {
            file.candidate = Candidate::NoFile;
        }
        let versions = &mut self.versions;
        if versions.pending.as_ref().map(|new| new.version) == Some(loaded.version) {
            versions.pending = None;
            versions.render_fault = None;
        }
        if loaded.version == versions.active.version {
            return;
        }
        let resource = &loaded.resource;
        context
            .manifest
            .clear_bad_of_other_version(&resource.dest, loaded.version);
        let scope = resource.scope();
        if !versions.scope.covers(&scope)
            && resource.expanded_from.is_none()
            && !has_instances(&self.current.keys, &versions.scope)
        {
            self.held.first_keys = Some(self.current.keys.clone());
        }
        self.schedule.reconfigure(now, resource);
        versions.scope = scope;
        versions.service = service(&self.name, resource);
        context.orders.must_regroup |=
            Reader::of(resource) != Reader::of(&versions.active.resource);
        versions.active = loaded;
        (self.history.settled, self.history.is_compared) = (None, false);
        self.culprits.edited();
    }
}

/// A reload that depends on the individual file has the unit's name. All files of one haproxy have the same.
fn service(name: &str, resource: &Resource) -> Arc<str> {
    let runtime = resource
        .reload
        .as_ref()
        .filter(|_| resource.has_runtime_api());
    let shared = runtime.map(|driver| format!("{driver:?}{:?}", resource.reload_cmd));
    (shared.or_else(|| resource.group())).map_or_else(|| name.into(), Arc::from)
}
