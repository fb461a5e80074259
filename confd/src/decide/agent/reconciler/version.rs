//! Tracks which version of a resource is active. A newly loaded version becomes active as soon as it renders, or when
//! the active version fails to render too.

use std::time::Duration;

use store_client::mirror::Snapshot;

use super::Reconciler;
use crate::decide::agent::{Fault, LoadedResource};
use crate::decide::plan::Manifest;
use crate::render::tree::Scope;

#[derive(Debug)]
pub(super) struct Versions {
    pub(super) active: LoadedResource,
    /// Key scope of `active`, cached.
    pub(super) scope: Scope,
    /// Reload group of `active`, cached.
    pub(super) group: Option<String>,
    /// A newer version that has not rendered yet.
    pub(super) pending: Option<LoadedResource>,
    /// The reason why the newest version failed to load or render.
    pub(super) fault: Option<Fault>,
    /// The newest version's backends have not been read yet, so no pass can start.
    pub(super) waits_for_keys: bool,
    /// The resource was deleted. Its reconciler is dropped when the current pass ends.
    pub(super) removed: bool,
}

impl Versions {
    pub(super) fn new(active: LoadedResource) -> Self {
        Self {
            scope: active.resource.scope(),
            group: active.resource.group(),
            active,
            pending: None,
            fault: None,
            waits_for_keys: false,
            removed: false,
        }
    }
}

impl Reconciler {
    pub(in crate::decide::agent) fn on_loaded(&mut self, now: Duration, loaded: LoadedResource) {
        let versions = &mut self.versions;
        versions.removed = false;
        versions.fault = None;
        if loaded.version != versions.active.version || versions.pending.is_some() {
            versions.pending = Some(loaded);
            self.schedule.make_urgent(now);
        }
    }

    pub(in crate::decide::agent) fn load_failed(&mut self, fault: Fault) {
        self.versions.fault = Some(fault);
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
        self.reads.is_none() || self.versions.pending.is_some()
    }

    /// Checks whether the snapshot covers the backends of the newest version.
    pub(in crate::decide::agent) fn check_keys(&mut self, snapshot: Option<&Snapshot>) {
        let versions = &mut self.versions;
        let pending = versions.pending.as_ref().map(|new| new.resource.scope());
        let scope = pending.as_ref().unwrap_or(&versions.scope);
        versions.waits_for_keys = snapshot.is_some_and(|snapshot| !scope.may_render(snapshot));
    }

    /// Activates the version that was just rendered.
    pub(super) fn activate(
        &mut self,
        now: Duration,
        loaded: LoadedResource,
        manifest: &mut Manifest,
    ) {
        let versions = &mut self.versions;
        if versions.pending.as_ref().map(|new| new.version) == Some(loaded.version) {
            versions.pending = None;
            versions.fault = None;
        }
        if loaded.version == versions.active.version {
            return;
        }
        let resource = &loaded.resource;
        manifest.clear_bad(&resource.dest);
        self.fallback.forget_rejection();
        let scope = resource.scope();
        // Keys outside the old scope may have changed during the render. A deleted `for_each` item reads no keys.
        if scope != versions.scope && !resource.deleted {
            self.schedule.make_urgent(now);
        }
        self.schedule.reconfigure(now, resource);
        versions.scope = scope;
        versions.group = resource.group();
        versions.active = loaded;
        self.settled = None;
        self.force_compare = true;
        self.culprits.edited();
    }
}
