//! Pure: Keeps one unit for each resource that has loaded, and the error of each that has not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use store_client::mirror::Snapshot;

use super::programs::Link;
use super::unit::{Holder, Unit};
use super::{Fault, LoadedResource, Machine};
use crate::followed::Likeness;

/// A resource that has never loaded.
#[derive(Debug)]
pub(super) struct Broken {
    pub(super) fault: Fault,
    /// The keys from when its error was found.
    pub(super) keys: Option<Snapshot>,
}

impl Machine {
    pub(super) fn load(
        &mut self,
        now: Duration,
        resources: BTreeMap<String, Result<LoadedResource, Fault>>,
    ) {
        self.loaded = true;
        // A failing resource that is renamed still holds the others back.
        let mut failing = BTreeMap::new();
        for (name, unit) in self.programs.units_mut() {
            if !resources.contains_key(name) {
                unit.mark_removed();
                failing
                    .extend((unit.models.clone()).map(|keys| (unit.resource().dest.clone(), keys)));
            }
        }
        self.programs.refresh(self.is_partial);
        let mut was_broken = std::mem::take(&mut self.broken);
        for (name, result) in resources {
            if self.programs.link(&name).is_none() {
                // The version that the previous run has accepted comes first. A newer one is then an edit like any other.
                let saved = self.dormant.files.get(&name);
                let saved = saved.filter(|inputs| inputs.vanished_with.is_none());
                let saved = saved.and_then(|inputs| Some(&inputs.accepted.last()?.version));
                let models = self.dormant.failing.remove(&name);
                match (saved.or(result.as_ref().ok()).cloned(), &result) {
                    (Some(first), _) => {
                        let dest = &result.as_ref().unwrap_or(&first).resource.dest;
                        let models = failing.remove(dest).or(models);
                        self.add_unit(now, &name, first, models);
                    }
                    (None, Err(fault)) => {
                        let keys = was_broken.remove(&name).and_then(|broken| broken.keys);
                        let (fault, keys) = (fault.clone(), keys.or(models));
                        self.broken.insert(name.clone(), Broken { fault, keys });
                    }
                    (None, Ok(_)) => {}
                }
                if let Ok(loaded) = &result {
                    self.manifest
                        .clear_bad_of_other_version(&loaded.resource.dest, loaded.version);
                }
            }
            match (self.programs.unit_mut(&name), result) {
                (Some(unit), Ok(loaded)) => unit.on_loaded(now, loaded),
                (Some(unit), Err(fault)) => unit.load_failed(fault),
                (None, _) => {}
            }
            self.return_inputs(&name);
        }
        // The files of a `for_each` appear later, and have their own inputs.
        self.dormant.failing.clear();
        for (_, unit) in self.programs.units_mut() {
            let base = self.broken.get(&**unit.family());
            unit.set_base_fault(base.map(|broken| broken.fault.clone()));
            unit.review_load(now, self.snapshot.as_ref());
            unit.check_keys(self.snapshot.as_ref());
        }
        self.regroup(now);
        for reconciler in self.programs.iter_mut() {
            reconciler.release_held(now);
        }
        self.inputs_version += u64::from(self.snapshot.is_some());
    }

    fn add_unit(
        &mut self,
        now: Duration,
        name: &str,
        loaded: LoadedResource,
        models: Option<Snapshot>,
    ) {
        let mut unit = Unit::new(now, name.to_owned(), loaded, &self.options, &self.manifest);
        unit.inherit_record(self.exec.state_for(name), &self.manifest);
        unit.models = models;
        self.programs.add(name, unit);
    }

    /// Partitions the units, and gives each program its resources that have never loaded.
    pub(super) fn regroup(&mut self, now: Duration) {
        let mut unloaded = Vec::new();
        if !self.broken.is_empty() {
            let (units, mut records) = (self.programs.units(), self.manifest.records());
            let claimed: BTreeSet<_> = units
                .filter(|(_, unit)| !self.broken.contains_key(&**unit.family()))
                .map(|(_, unit)| &unit.resource().dest)
                .collect();
            // Their destinations are unknown, so any other file may be theirs.
            let is_written =
                records.any(|(dest, record)| record.applied.is_some() && !claimed.contains(dest));
            for (name, broken) in &mut self.broken {
                broken.keys = broken.keys.take().or_else(|| self.snapshot.clone());
                if let (Some(reader), Some(keys)) = (&broken.fault.reader, &broken.keys) {
                    let holder = Holder {
                        name: name.as_str().into(),
                        models: keys.clone(),
                        likeness: Likeness::of(is_written),
                        is_failing: true,
                        checked: None,
                    };
                    let is_exec = self.exec.is_users() && reader.is_passive;
                    unloaded.push((Link::of(reader, is_exec), holder));
                }
            }
        }
        self.programs.regroup(now, unloaded);
    }

    /// Gives a unit its dormant inputs, unless its name has vanished and not returned.
    pub(super) fn return_inputs(&mut self, name: &str) {
        let Some(inputs) = self.dormant.files.get(name) else {
            return;
        };
        if let Some(unit) = self.programs.unit_quietly(name)
            && !unit.is_busy()
            && (inputs.vanished_with.is_none() || !unit.is_vanishing())
            && let Some(inputs) = self.dormant.files.remove(name)
        {
            unit.inherit_inputs(inputs, &self.manifest);
        }
    }
}
