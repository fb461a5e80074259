//! Decides which changes of keys and certificates need a pass. `schedule.rs` decides when it runs.

use std::mem;
use std::time::Duration;

use catalog::route::lock;
use store_client::mirror::{Change, ChangeKind};

use super::{PassStep, Reconciler, State};
use crate::render::reads::ReadSet;
use crate::render::tree::{is_shown, optional_path};

/// Most changes buffered during a render. Beyond that, the resource is rendered again unconditionally.
const BUFFERED_CHANGES_MAX: usize = 1024;

impl Reconciler {
    /// Schedules a pass if a change affects a key that the template read.
    pub(in crate::decide::agent) fn on_key_changed(&mut self, now: Duration, changes: &[Change]) {
        let Some(reads) = &self.current.reads else {
            return;
        };
        let mut was_debouncing = self.schedule.is_debouncing();
        for change in changes {
            let kind = match (&change.before, &change.after) {
                (Some(before), Some(after)) if is_shown(before) != is_shown(after) => {
                    ChangeKind::Created
                }
                _ => change.kind(),
            };
            let followed = self.followed.as_ref().and_then(|followed| {
                let path = followed.scope.path(&change.key)?;
                followed.reads.matches(path, kind).then_some(path)
            });
            let path = followed.or_else(|| self.versions.scope.path(&change.key));
            let Some(path) = path.or_else(|| optional_path(&change.key)) else {
                continue;
            };
            // The running render may be the first with the lock's route, so its reads decide.
            let is_undecided = self.is_rendering() && path.starts_with(lock::PREFIX);
            let mut all_reads =
                std::iter::once(reads).chain(self.followed.iter().map(|last| &last.reads));
            if is_undecided || !all_reads.any(|reads| reads.matches(path, kind)) {
                let State::Trying {
                    step: PassStep::Render { buffered, .. },
                    ..
                } = &mut self.state
                else {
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

    fn is_rendering(&self) -> bool {
        matches!(self.trying(), Some((_, PassStep::Render { .. })))
    }

    /// Schedules a pass if the template gets certificates, or may turn out to.
    pub(in crate::decide::agent) fn on_certificates_changed(&mut self, now: Duration) {
        if self.is_rendering() || self.shown_reads().is_some_and(ReadSet::has_certificates) {
            self.schedule.debounce(now);
        }
    }
}
