//! Remembers a rollback while `muster config` tries other values. If those fail too, the stored keys give the rejected
//! content again, and the manifest no longer marks it bad.

use std::time::Duration;

use super::rollback::Cause;
use super::trial::Trial;
use super::{Next, Reconciler};
use crate::decide::plan::{Generation, Manifest};
use crate::render::hash::ContentHash;

/// The rollback that was in effect before the proposed values.
#[derive(Debug)]
pub(super) struct Rejection {
    bad: ContentHash,
    /// `None` if the file was removed.
    good: Option<Generation>,
    /// Set if the service had not outlived the rollback yet, so the content may still turn out to be innocent.
    trial: Option<Trial>,
    /// The last pass that may have the proposed values; `None` until they are taken back.
    last_pass: Option<u64>,
}

impl Reconciler {
    /// Call this before proposed values are applied, while the manifest still has its bad mark.
    pub(in crate::decide::agent) fn remember_rejection(
        &mut self,
        now: Duration,
        manifest: &Manifest,
    ) {
        let dest = &self.resource().dest;
        let bad = manifest.record(dest).and_then(|record| record.bad);
        let bad = bad.filter(|_| self.awaits_retry(manifest).is_none());
        self.rejection = bad.map(|bad| Rejection {
            bad,
            good: manifest.last_good(dest, bad),
            trial: self.trial_since(now).and(self.trial.clone()),
            last_pass: None,
        });
    }

    /// Call this when the proposed values are taken back.
    pub(in crate::decide::agent) fn expect_rejected(&mut self) {
        if let Some(rejection) = &mut self.rejection {
            rejection.last_pass = Some(self.pass);
        }
    }

    /// Repeats the rollback if the first render of the stored keys gives the rejected content.
    pub(super) fn repeat_rejection(
        &mut self,
        now: Duration,
        hash: ContentHash,
        manifest: &mut Manifest,
    ) -> Option<Next> {
        let is_due = |one: &mut Rejection| one.last_pass.is_some_and(|last| self.pass > last);
        let rejection = self
            .rejection
            .take_if(is_due)
            .filter(|one| one.bad == hash)?;
        let dest = &self.resource().dest;
        match (manifest.record(dest)?.applied, rejection.good) {
            // A file with the proposed content must not stay.
            (Some(_), None) => return None,
            // Nor may a retry of this pass return to that content.
            (Some(proposed), Some(good)) if proposed != good.hash => {
                manifest.remove_target(dest, proposed);
            }
            _ => {}
        }
        manifest.set_bad(dest, hash);
        self.trial = rejection.trial.map(|trial| trial.resumed(now));
        Some(match rejection.good {
            Some(good) => Next::Perform(self.restore(hash, good, Cause::Recheck, manifest)),
            None => {
                self.end_rolled_back(now);
                Next::Save
            }
        })
    }
}
