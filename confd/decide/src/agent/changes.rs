//! Pure: Tells each resource about changes to its inputs: keys, the certificates of a proxy, and the relay's addresses.

use std::time::Duration;

use bytes::Bytes;
use store_client::mirror::{Change, KeyState, Snapshot};

use super::Machine;
use crate::reload::Driver;

impl Machine {
    /// Makes each resource render again and compare the result with its file, as after `--interval`.
    pub fn resync(&mut self, now: Duration) {
        for reconciler in self.programs.iter_mut() {
            reconciler.resync(now, true, &mut self.manifest);
        }
    }

    /// Call this when a render may choose other certificates although no key has changed.
    pub fn certificates_changed(&mut self, now: Duration) {
        for (_, unit) in self.programs.units_mut() {
            unit.on_certificates_changed(now);
        }
    }

    /// Call this when the addresses on which the relay cannot listen have changed.
    pub fn relay_changed(&mut self, now: Duration) {
        for (_, unit) in self.programs.units_mut() {
            unit.on_relay_changed(now);
        }
    }

    /// Answers [`super::Effect::AwaitService`]. `age` is that of a service that the reload would restart.
    pub fn service_appeared(&mut self, now: Duration, driver: &Driver, age: Option<Duration>) {
        let started = age.and_then(|age| now.checked_sub(age));
        for reconciler in self.programs.iter_mut() {
            reconciler.service_appeared(now, driver, started);
        }
    }

    /// Call this when the operator's additions to a resource have changed.
    pub fn additions_changed(&mut self, now: Duration, name: &str) {
        if let Some(unit) = self.programs.unit_mut(name) {
            unit.schedule.make_urgent(now);
        }
    }

    /// The status of a resource whose pass has ended.
    pub fn report_at_rest(&self, name: &str) -> Option<super::Report> {
        let unit = self
            .programs
            .unit(name)
            .filter(|unit| unit.outcome().is_some())?;
        Some(unit.report(self.scheduled_at, self.revision(), &self.manifest))
    }

    /// Whether the last pass of a resource has succeeded; `None` while one runs.
    pub fn is_applied(&self, name: &str) -> Option<bool> {
        let unit = self.programs.unit(name)?;
        (!unit.is_busy()).then(|| unit.is_applied())
    }

    /// Like [`Self::is_applied`], but the last render may have the accepted inputs.
    pub fn runs_last_render(&self, name: &str) -> Option<bool> {
        let unit = self.programs.unit(name)?;
        (!unit.is_busy()).then(|| unit.runs_last_render())
    }

    /// The keys of the current snapshot that are missing from `listing`, as deletions.
    pub(super) fn deleted_keys(&self, listing: &Snapshot) -> Vec<Change> {
        let before = self.snapshot.iter().flat_map(Snapshot::iter);
        let gone = before.filter(|(key, _)| listing.get(key).is_none());
        let change = |(key, entry): (&Bytes, &KeyState)| Change {
            key: key.clone(),
            before: Some(entry.clone()),
            after: None,
        };
        gone.map(change).collect()
    }

    pub(super) fn on_store_event(&mut self, now: Duration, snapshot: Snapshot, changes: &[Change]) {
        for (_, unit) in self.programs.units_mut() {
            unit.on_key_changed(now, changes);
            unit.check_keys(Some(&snapshot));
            unit.follow_keys(&snapshot);
        }
        // The first listing reports every key.
        if self.snapshot.is_some() && !self.is_partial {
            self.dormant
                .files
                .retain(|_, inputs| !inputs.is_outdated_by(changes));
        }
        self.snapshot = Some(snapshot);
        self.is_partial = false;
        if self.broken.values().any(|broken| broken.keys.is_none()) {
            self.regroup(now);
            self.inputs_version += 1;
        }
    }
}
