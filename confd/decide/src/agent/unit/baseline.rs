//! Remembers a file's history while `muster config` tries other values, and returns to it if they are taken back.
//!
//! Ordinary passes apply those values, so they become rollback targets and clear the bad mark. Neither may outlast them.

use super::{History, Unit};
use crate::agent::Context;
use crate::plan::{Manifest, Record};

/// The state before the proposed values.
#[derive(Debug)]
pub(super) struct Baseline {
    record: Record,
    pub(super) history: History,
    /// The values were taken back, and the next pass has the stored ones.
    is_over: bool,
}

impl Unit {
    pub(super) fn is_proposing(&self) -> bool {
        (self.baseline.as_ref()).is_some_and(|baseline| !baseline.is_over)
    }

    pub(crate) fn has_baseline(&self) -> bool {
        self.baseline.is_some()
    }

    pub(crate) fn begin_proposal(&mut self, manifest: &Manifest) {
        let record = self.record(manifest).cloned().unwrap_or_default();
        let history = self.history.clone();
        let baseline = self.baseline.get_or_insert(Baseline {
            record,
            history,
            is_over: false,
        });
        baseline.is_over = false;
    }

    pub(crate) fn withdraw_proposal(&mut self) {
        if let Some(baseline) = &mut self.baseline {
            baseline.is_over = true;
        }
    }

    pub(crate) fn keep_proposal(&mut self) {
        self.baseline.take_if(|baseline| !baseline.is_over);
    }

    /// The stored values may fail too, and their rollback must not lead to values that were never stored.
    pub(super) fn return_to_baseline(&mut self, context: &mut Context<'_>) {
        let Some(Baseline {
            record, history, ..
        }) = self.baseline.take_if(|baseline| baseline.is_over)
        else {
            return;
        };
        let (manifest, dest) = (&mut *context.manifest, self.resource().dest.clone());
        manifest.return_to(&dest, &record);
        manifest.clear_bad_of_other_version(&dest, self.versions.active.version);
        let applied = self.applied(manifest);
        self.part.is_unwanted =
            applied != record.applied && applied != manifest.newest_target(&dest);
        self.history = History {
            is_created: history.is_created || record.applied.is_none(),
            settled: None,
            ..history
        };
        self.setback = None;
        context.orders.must_save = true;
    }
}
