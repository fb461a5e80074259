//! Tracks which version of a resource is active. A newly loaded version becomes active as soon as it renders, or when
//! the active version fails to render too. Until then, the failed edit is an error like any other for a file with instances.

use std::sync::Arc;
use std::time::Duration;

use store_client::mirror::Snapshot;

use super::{Context, Reconciler};
use crate::decide::agent::{Fault, LoadedResource, Step};
use crate::decide::held_back::has_instances;
use crate::decide::reader::Reader;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;
use crate::render::tree::Scope;

#[derive(Debug)]
pub(super) struct Versions {
    pub(super) active: LoadedResource,
    /// Key scope of `active`, cached.
    pub(super) scope: Scope,
    /// The program of `active`, cached.
    pub(super) reader: Reader,
    /// The reload that `active` shares, cached.
    pub(super) group: Option<Arc<str>>,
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
    /// The resource was deleted. Its reconciler is dropped when the current pass ends.
    pub(super) removed: bool,
}

impl Versions {
    pub(super) fn new(name: &str, active: LoadedResource) -> Self {
        let owner = active.resource.expanded_from.as_ref();
        Self {
            family: owner.map_or(name, |owner| &owner.resource).into(),
            group: active.resource.group().map(Arc::from),
            scope: active.resource.scope(),
            reader: Reader::of(&active.resource),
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

impl Reconciler {
    pub(in crate::decide::agent) fn on_loaded(&mut self, now: Duration, loaded: LoadedResource) {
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
    pub(in crate::decide::agent) fn is_vanishing(&self) -> bool {
        let versions = &self.versions;
        versions
            .pending
            .as_ref()
            .unwrap_or(&versions.active)
            .resource
            .deleted
    }

    /// Call this when only the active version has rendered.
    pub(super) fn on_edit_failed(
        &mut self,
        now: Duration,
        edit: Option<&LoadedResource>,
        fault: Fault,
        reads: &ReadSet,
    ) {
        if edit.is_some_and(|edit| edit.version == self.versions.newest()) {
            self.versions.render_fault = Some(fault);
        }
        if reads.depends_on_host() {
            self.schedule.retry_slowly(now);
        }
    }

    pub(in crate::decide::agent) fn load_failed(&mut self, fault: Fault) {
        self.versions.load_fault = Some(fault);
    }

    pub(in crate::decide::agent) fn set_base_fault(&mut self, fault: Option<Fault>) {
        self.versions.base_fault = fault;
    }

    /// Call this after each load. Schedules a pass if a failed edit begins to hold the file back, or has changed.
    pub(in crate::decide::agent) fn review_load(&mut self, now: Duration) {
        let shown = match &self.status.stale {
            Some((Step::Load, fault, _)) => Some(fault),
            _ => None,
        };
        let lists_instances = || has_instances(&self.current.keys, &self.versions.scope);
        if shown != self.versions.error() && (shown.is_some() || lists_instances()) {
            self.failure = None;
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

    pub(in crate::decide::agent) fn mark_removed(&mut self) {
        self.versions.removed = true;
    }

    /// A removed resource stays until its pass ends, because the pass owns a staged file and a reload.
    pub(in crate::decide::agent) fn can_be_dropped(&self) -> bool {
        self.versions.removed && !self.is_busy()
    }

    /// Whether the next pass may need keys that no earlier pass had.
    pub(in crate::decide::agent) fn may_need_new_keys(&self) -> bool {
        self.current.reads.is_none() || self.versions.pending.is_some()
    }

    /// Checks whether the snapshot covers the backends of the newest version.
    pub(in crate::decide::agent) fn check_keys(&mut self, snapshot: Option<&Snapshot>) {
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
        // Keys outside the old scope may have changed during the render. A deleted `for_each` item reads no keys.
        if scope != versions.scope && !resource.deleted {
            self.schedule.make_urgent(now);
        }
        if !versions.scope.covers(&scope)
            && resource.expanded_from.is_none()
            && !has_instances(&self.current.keys, &versions.scope)
        {
            self.hold.first_keys = Some(self.current.keys.clone());
        }
        self.schedule.reconfigure(now, resource);
        versions.scope = scope;
        versions.reader = Reader::of(resource);
        versions.group = resource.group().map(Arc::from);
        versions.active = loaded;
        (self.history.settled, self.history.must_compare) = (None, true);
        self.culprits.edited();
    }
}
