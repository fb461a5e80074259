//! Remembers a file's history while `muster config` tries other values, and returns to it if they are taken back.
//!
//! Ordinary passes apply those values, so they become rollback targets and clear the bad mark. Neither may outlast them.

use std::time::Duration;

use super::Reconciler;
use super::accepted::FirstFile;
use super::trial::Trial;

use crate::decide::plan::{Generation, Manifest, Record};
use crate::render::hash::ContentHash;

/// The state before the proposed values.
#[derive(Debug)]
pub(super) struct Baseline {
    record: Record,
    /// The resource version that the record's bad mark is valid for.
    version: ContentHash,
    first_file: FirstFile,
    /// Set if the service had not outlived a rollback yet, so the bad content may still turn out to be innocent.
    trial: Option<Trial>,
    /// The last pass that may have the proposed values; `None` until they are taken back.
    last_pass: Option<u64>,
}

impl Reconciler {
    /// Call this before proposed values are applied, while the manifest still has its bad mark.
    pub(in crate::decide::agent) fn remember_baseline(
        &mut self,
        now: Duration,
        manifest: &Manifest,
    ) {
        self.failure = None;
        self.history.begin_proposal();
        let record = manifest.record(&self.resource().dest);
        let mut record = record.cloned().unwrap_or_default();
        if self.awaits_retry(manifest).is_some() {
            record.bad = None;
        }
        self.baseline = Some(Baseline {
            first_file: record
                .applied
                .map_or(FirstFile::Created, |_| self.history.first_file),
            record,
            version: self.versions.active.version,
            trial: self.trial_since(now).and(self.trial.clone()),
            last_pass: None,
        });
    }

    /// Call this when the proposed values are taken back.
    pub(in crate::decide::agent) fn expect_baseline(&mut self) {
        self.failure = None;
        self.history.end_proposal(false);
        if let Some(baseline) = &mut self.baseline {
            baseline.last_pass = Some(self.pass.number);
        }
    }

    pub(in crate::decide::agent) fn keep_proposal(&mut self) {
        self.history.end_proposal(true);
    }

    /// Handles the first render of the stored keys. If that content had been rolled back, it is marked again.
    pub(super) fn return_to_baseline(
        &mut self,
        now: Duration,
        stored: ContentHash,
        manifest: &mut Manifest,
    ) {
        let is_due = |baseline: &mut Baseline| {
            baseline
                .last_pass
                .is_some_and(|last| self.pass.number > last)
        };
        let Some(baseline) = self.baseline.take_if(is_due) else {
            return;
        };
        self.drop_proposed_targets(&baseline, stored, manifest);
        if baseline.record.bad == Some(stored) && baseline.version == self.versions.active.version {
            self.trial = baseline.trial.map(|trial| trial.resumed(now));
            let dest = &self.resource().dest;
            manifest.set_bad(dest, stored, baseline.version);
            manifest.set_rejection(dest, baseline.record.rejection);
        }
    }

    /// The stored content may fail too, and its rollback must not lead to values that were never stored.
    fn drop_proposed_targets(
        &mut self,
        baseline: &Baseline,
        stored: ContentHash,
        manifest: &mut Manifest,
    ) {
        let (dest, before) = (&self.resource().dest, &baseline.record);
        let is_proposed = |good: &&Generation| {
            good.number > before.generation
                && good.hash != stored
                && Some(good.hash) != before.applied
        };
        let targets = manifest
            .record(dest)
            .into_iter()
            .flat_map(|record| &record.good);
        let (proposed, earlier): (Vec<Generation>, Vec<Generation>) =
            targets.partition(is_proposed);
        // Many changes of other keys can displace all earlier targets. A file that works is then better than none.
        if proposed.is_empty() || (earlier.is_empty() && !before.good.is_empty()) {
            return;
        }
        for good in proposed {
            manifest.remove_target(dest, good.hash);
        }
        if earlier.is_empty() {
            // Otherwise the next replacement would keep the proposed content as the original file.
            manifest.mark_unconfirmed(dest);
            self.history.first_file = baseline.first_file;
        }
    }
}
