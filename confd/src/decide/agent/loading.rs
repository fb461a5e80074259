//! Pure: Keeps one reconciler for each resource that has loaded, and the error of each that has not.

use std::collections::BTreeMap;
use std::time::Duration;

use store_client::mirror::Snapshot;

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
        for (name, reconciler) in self.reconcilers.iter_mut() {
            if !resources.contains_key(name) {
                reconciler.mark_removed();
                let keys = reconciler.keys_before_failure().cloned();
                failing.extend(keys.map(|keys| (reconciler.resource().dest.clone(), keys)));
            }
        }
        self.refresh();
        let mut was_broken = std::mem::take(&mut self.broken);
        for (name, result) in resources {
            match (result, self.reconcilers.get_mut(&name)) {
                (Ok(loaded), Some(reconciler)) => reconciler.on_loaded(now, loaded),
                (Ok(loaded), None) => {
                    let dest = &loaded.resource.dest;
                    self.manifest
                        .clear_bad_of_other_version(dest, loaded.version);
                    let before_failure = failing.remove(dest);
                    let first = self.restored_version(&name);
                    let mut reconciler = self.reconciler(
                        now,
                        &name,
                        first.unwrap_or_else(|| loaded.clone()),
                        before_failure,
                    );
                    reconciler.on_loaded(now, loaded);
                    self.add(&name, reconciler);
                }
                (Err(fault), Some(reconciler)) => reconciler.load_failed(fault),
                (Err(fault), None) => {
                    if let Some(saved) = self.restored_version(&name) {
                        let mut reconciler = self.reconciler(now, &name, saved, None);
                        reconciler.load_failed(fault);
                        self.add(&name, reconciler);
                    } else {
                        let keys = was_broken.remove(&name).and_then(|broken| broken.keys);
                        let keys = keys.or_else(|| self.dormant.failing.remove(&name));
                        self.broken.insert(name, Broken { fault, keys });
                    }
                }
            }
        }
        // The files of a `for_each` appear later, and have their own inputs.
        self.dormant.failing.clear();
        let review = &mut self.reconcilers.index.review;
        review.has_new_failure |= !was_broken.is_empty() || !self.broken.is_empty();
        for reconciler in self.reconcilers.values_mut() {
            let base = self.broken.get(&**reconciler.family());
            reconciler.set_base_fault(base.map(|broken| broken.fault.clone()));
            reconciler.review_load(now);
            reconciler.check_keys(self.snapshot.as_ref());
        }
    }

    /// The version that the previous run has accepted. A newer one is then an edit like any other.
    fn restored_version(&self, name: &str) -> Option<LoadedResource> {
        let inputs = self
            .dormant
            .files
            .get(name)
            .filter(|inputs| inputs.vanished_with.is_none())?;
        Some(inputs.accepted.last()?.version.clone())
    }

    fn reconciler(
        &mut self,
        now: Duration,
        name: &str,
        loaded: LoadedResource,
        before_failure: Option<Snapshot>,
    ) -> Reconciler {
        let failures = self.manifest.failures(&loaded.resource.dest);
        let mut reconciler = Reconciler::new(now, name.to_owned(), loaded, &self.options, failures);
        reconciler.exec.begin(self.exec.state_for(name));
        reconciler.inherit_record(&self.manifest);
        reconciler.inherit_failure(before_failure.or_else(|| self.dormant.failing.remove(name)));
        reconciler
    }

    fn add(&mut self, name: &str, reconciler: Reconciler) {
        self.reconcilers.insert(name.to_owned(), reconciler);
        self.return_inputs(name);
    }

    /// Gives a resource its dormant inputs, unless its name has vanished and not returned.
    pub(super) fn return_inputs(&mut self, name: &str) {
        let (Some(inputs), Some(reconciler)) =
            (self.dormant.files.get(name), self.reconcilers.get_mut(name))
        else {
            return;
        };
        if (inputs.vanished_with.is_none() || !reconciler.is_vanishing())
            && let Some(inputs) = self.dormant.files.remove(name)
        {
            reconciler.inherit_inputs(inputs, &self.manifest);
        }
    }
}
