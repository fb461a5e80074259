//! Which version of a resource makes its file: the newest, as soon as it renders or the one before does not either.

use std::collections::BTreeMap;

use store_client::mirror::Snapshot;

use super::staging;
use super::template_time::TemplateTimes;
use crate::decide::agent::Done;
use crate::deliver::disk::Disk;
use crate::render::engine::Globals;
use crate::settings::confdir::{Unit, Units};

/// The versions of all resources that parse.
#[derive(Default)]
pub(super) struct Versions {
    newest: BTreeMap<String, Unit>,
    /// Those that rendered last.
    in_force: BTreeMap<String, Unit>,
}

impl Versions {
    /// Takes over newly loaded resources: those that were not there before. A faulty one keeps its older good version,
    /// one that is gone goes.
    pub(super) fn load<'a>(&mut self, units: &'a Units) -> Vec<&'a Unit> {
        self.newest.retain(|name, _| units.contains_key(name));
        self.in_force.retain(|name, _| units.contains_key(name));
        let good = units
            .iter()
            .filter_map(|(name, unit)| Some((name, unit.as_ref().ok()?)));
        good.filter(|(name, unit)| {
            let before = self.newest.insert((*name).clone(), (*unit).clone());
            before.is_none()
        })
        .map(|(_, unit)| unit)
        .collect()
    }

    /// The newest version.
    pub(super) fn newest(&self, name: &str) -> Option<&Unit> {
        self.newest.get(name)
    }

    /// The one in force, if a newer one is to be tried.
    pub(super) fn older(&self, name: &str) -> Option<&Unit> {
        let newest = self.newest.get(name).map(|unit| unit.version);
        let in_force = self.in_force.get(name);
        in_force.filter(|unit| newest != Some(unit.version))
    }

    /// All whose keys are needed.
    pub(super) fn all(&self) -> impl Iterator<Item = &Unit> {
        let older = self.newest.keys().filter_map(|name| self.older(name));
        self.newest.values().chain(older)
    }

    /// A render by `tried` came to this: `tried` becomes the version that the text is of.
    pub(super) fn rendered(&mut self, name: &str, done: &Done, tried: &mut Unit) {
        match (done, self.in_force.get(name)) {
            (Done::Rendered(output), _) if output.result.is_ok() => {
                self.in_force.insert(name.to_owned(), tried.clone());
            }
            (Done::RenderedOlder(..), Some(older)) => *tried = older.clone(),
            _ => {}
        }
    }
}

/// Renders by the newest version, or by the older one if only that works.
pub(super) fn render(
    disk: &dyn Disk,
    moments: &TemplateTimes,
    (newest, older): (&Unit, Option<&Unit>),
    snapshot: &Snapshot,
    globals: &Globals,
) -> Done {
    let render = |unit: &Unit| {
        let output = moments.render(unit, snapshot, globals);
        staging::keeping(disk, &unit.resource, output)
    };
    let output = render(newest);
    let (Err(fault), Some(older)) = (&output.result, older) else {
        return Done::Rendered(output);
    };
    let mut in_force = render(older);
    if in_force.result.is_err() {
        return Done::Rendered(output);
    }
    let fault = Box::new(fault.clone());
    // What the newer one lacks wakes it as well.
    in_force.reads.join(output.reads);
    Done::RenderedOlder(in_force, fault)
}
