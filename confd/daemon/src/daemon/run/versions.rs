//! Holds the compiled versions of each resource. The newest is used as soon as it renders, or when the previous one
//! fails to render too.

use std::collections::BTreeMap;

use confd_decide::agent::Done;
use confd_deliver::disk::Disk;
use confd_templates::render::engine::Globals;
use confd_templates::render::hash::ContentHash;
use store_client::mirror::Snapshot;

use super::staging;
use super::template_time::TemplateTimes;
use crate::settings::confdir::{CompiledResource, CompiledResources};

/// One version for each of the ten rollback targets, for the file in place, and for a failing edit.
const EARLIER_MAX: usize = 12;

/// The versions of all resources that parse.
#[derive(Default)]
pub struct Versions {
    newest: BTreeMap<String, CompiledResource>,
    /// The versions that last rendered successfully.
    active: BTreeMap<String, CompiledResource>,
    /// The versions that may be asked for as accepted ones, the most recently rendered one last.
    earlier: BTreeMap<String, Vec<CompiledResource>>,
}

impl Versions {
    /// Updates the versions and returns the resources that are new. An invalid resource keeps its last valid version,
    /// and a deleted one is dropped.
    pub fn load<'a>(
        &mut self,
        compiled_resources: &'a CompiledResources,
    ) -> Vec<&'a CompiledResource> {
        self.newest
            .retain(|name, _| compiled_resources.contains_key(name));
        self.active
            .retain(|name, _| compiled_resources.contains_key(name));
        for (name, _) in compiled_resources
            .iter()
            .filter(|(_, compiled)| compiled.is_err())
        {
            if let Some(saved) = self.active.get(name) {
                self.newest
                    .entry(name.clone())
                    .or_insert_with(|| saved.clone());
            }
        }
        let valid = compiled_resources
            .iter()
            .filter_map(|(name, compiled)| Some((name, compiled.as_ref().ok()?)));
        valid
            .filter(|(name, compiled)| {
                let before = self.newest.insert((*name).clone(), (*compiled).clone());
                before.is_none()
            })
            .map(|(_, compiled)| compiled)
            .collect()
    }

    /// Takes over a version that the previous run has accepted. Call this before the first load.
    pub fn restore(&mut self, name: &str, compiled: &CompiledResource) {
        self.active.insert(name.to_owned(), compiled.clone());
        self.remember(name, compiled);
    }

    /// Forgets the earlier versions of all other resources.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.earlier.retain(|name, _| exists(name));
    }

    pub fn newest(&self, name: &str) -> Option<&CompiledResource> {
        self.newest.get(name)
    }

    /// The active version, if it is not the newest. The name of a `for_each` that has returned has none.
    pub fn older(&self, name: &str) -> Option<&CompiledResource> {
        let newest = self.newest.get(name).map(|compiled| compiled.version);
        let active = self.active.get(name);
        active.filter(|compiled| newest != Some(compiled.version) && !compiled.resource.deleted)
    }

    /// An earlier version that a service has accepted.
    pub fn accepted(&mut self, name: &str, version: ContentHash) -> Option<CompiledResource> {
        let mut earlier = self.earlier.get(name)?.iter();
        let found = earlier
            .find(|compiled| compiled.version == version)?
            .clone();
        self.remember(name, &found);
        Some(found)
    }

    fn remember(&mut self, name: &str, compiled: &CompiledResource) {
        let earlier = self.earlier.entry(name.to_owned()).or_default();
        earlier.retain(|known| known.version != compiled.version);
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX - 1));
        earlier.push(compiled.clone());
    }

    /// All versions whose keys must be watched.
    pub(super) fn all(&self) -> impl Iterator<Item = &CompiledResource> {
        let older = self.newest.keys().filter_map(|name| self.older(name));
        self.newest.values().chain(older)
    }

    /// Records the result of rendering `tried`, and sets `tried` to the version that produced the output.
    pub fn record_render(&mut self, name: &str, done: &Done, tried: &mut CompiledResource) {
        match (done, self.active.get(name)) {
            // An error here means that the active version fails too.
            (Done::Rendered(_), _) => {
                self.active.insert(name.to_owned(), tried.clone());
                self.remember(name, tried);
            }
            (Done::RenderedOlder(..), Some(older)) => *tried = older.clone(),
            _ => {}
        }
    }
}

/// Renders the newest version, falling back to the older one if only that succeeds.
pub(super) fn render(
    disk: &dyn Disk,
    times: &TemplateTimes,
    (newest, older): (&CompiledResource, Option<&CompiledResource>),
    snapshot: &Snapshot,
    globals: &Globals,
) -> Done {
    let render = |compiled: &CompiledResource| {
        let output = times.render(compiled, snapshot, globals);
        staging::require_existing_file(disk, &compiled.resource, output)
    };
    let output = render(newest);
    let (Err(fault), Some(older)) = (&output.result, older) else {
        return Done::Rendered(output);
    };
    let mut active = render(older);
    if active.result.is_err() {
        return Done::Rendered(output);
    }
    let fault = Box::new(fault.clone());
    // Also watch the keys of the newer version, since a change may fix it.
    active.reads.merge(output.reads);
    Done::RenderedOlder(active, fault)
}
