//! Pure: Keeps one reconciler for each resource that has loaded, and the error of each that has not.

use std::collections::BTreeMap;
use std::time::Duration;

use super::holds::Broken;
use super::reconciler::Reconciler;
use super::{Fault, LoadedResource, Machine};

impl Machine {
    pub(super) fn resources(
        &mut self,
        now: Duration,
        resources: BTreeMap<String, Result<LoadedResource, Fault>>,
    ) {
        self.loaded = true;
        // A failing resource that is renamed still holds the others back.
        let mut failing = BTreeMap::new();
        for (name, reconciler) in &mut self.reconcilers {
            if !resources.contains_key(name) {
                reconciler.mark_removed();
                let keys = reconciler.keys_before_failure().cloned();
                failing.extend(keys.map(|keys| (reconciler.resource().dest.clone(), keys)));
            }
        }
        self.drop_removed();
        let mut was_broken = std::mem::take(&mut self.broken);
        for (name, result) in resources {
            match (result, self.reconcilers.get_mut(&name)) {
                (Ok(loaded), Some(reconciler)) => reconciler.on_loaded(now, loaded),
                (Ok(loaded), None) => {
                    let dest = &loaded.resource.dest;
                    self.manifest
                        .clear_bad_of_other_version(dest, loaded.version);
                    let failures = self.manifest.failures(dest);
                    let before_failure = failing.remove(dest);
                    let mut reconciler =
                        Reconciler::new(now, name.clone(), loaded, &self.options, failures);
                    reconciler.exec.begin(self.exec.state_for(&name));
                    reconciler.inherit_failure(before_failure);
                    if let Some(retired) = self.retired.remove(&name) {
                        reconciler.resume(retired);
                    }
                    self.reconcilers.insert(name, reconciler);
                }
                (Err(fault), Some(reconciler)) => reconciler.load_failed(fault),
                (Err(fault), None) => {
                    let keys = was_broken.remove(&name).and_then(|broken| broken.keys);
                    self.broken.insert(name, Broken { fault, keys });
                }
            }
        }
        for (name, reconciler) in &mut self.reconcilers {
            let base = self.broken.get(reconciler.family());
            reconciler.set_base_fault(base.map(|broken| broken.fault.clone()));
            reconciler.review_load(now);
            reconciler.check_keys(self.exec.stand_in_for(name).or(self.snapshot.as_ref()));
        }
    }

    pub(super) fn drop_removed(&mut self) {
        let dropped = self
            .reconcilers
            .extract_if(.., |_, reconciler| reconciler.can_be_dropped());
        let retired = dropped.filter_map(|(name, reconciler)| Some((name, reconciler.retire()?)));
        self.retired.extend(retired);
    }
}
