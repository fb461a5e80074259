//! Decides which changes of keys and certificates need a pass. `schedule.rs` decides when it runs.

use std::mem;
use std::time::Duration;

use catalog::route::lock;
use store_client::mirror::{Change, ChangeKind};

use super::{PassState, Reconciler};
use crate::render::reads::ReadSet;
use crate::render::tree::{is_shown, optional_path};

/// Most changes buffered during a render. Beyond that, the resource is rendered again unconditionally.
const BUFFERED_CHANGES_MAX: usize = 1024;

impl Reconciler {
    /// Schedules a pass if a change affects a key that the template read.
    pub(in crate::decide::agent) fn on_key_changed(&mut self, now: Duration, changes: &[Change]) {
        let Some(reads) = &self.reads else { return };
        let mut was_debouncing = self.schedule.is_debouncing();
        for change in changes {
            let kind = match (&change.before, &change.after) {
                (Some(before), Some(after)) if is_shown(before) != is_shown(after) => {
                    ChangeKind::Created
                }
                _ => change.kind(),
            };
            let path = self.versions.scope.path(&change.key);
            let Some(path) = path.or_else(|| optional_path(&change.key)) else {
                continue;
            };
            // The running render may be the first with the lock's route, so its reads decide.
            let is_undecided =
                matches!(self.state, PassState::Rendering { .. }) && path.starts_with(lock::PREFIX);
            let mut all_reads = std::iter::once(reads).chain(&self.fallback.reads);
            if is_undecided || !all_reads.any(|reads| reads.matches(path, kind)) {
                let PassState::Rendering { buffered, .. } = &mut self.state else {
                    continue;
                };
                if buffered.len() < BUFFERED_CHANGES_MAX {
                    buffered.push((path.to_owned(), kind));
                    continue;
                }
            }
            self.status.counts.coalesced += u64::from(mem::take(&mut was_debouncing));
            self.schedule.key_changed(now, path, change);
            if self.schedule.turnover.is_none() {
                return;
            }
        }
    }

    /// Schedules a pass if the template gets certificates, or may turn out to.
    pub(in crate::decide::agent) fn on_certificates_changed(&mut self, now: Duration) {
        let is_rendering = matches!(self.state, PassState::Rendering { .. });
        if is_rendering || self.shown_reads().is_some_and(ReadSet::has_certificates) {
            self.schedule.debounce(now);
        }
    }
}
