//! Decides which changes of keys and certificates need a pass. `schedule.rs` decides when it runs.

use std::mem;
use std::time::Duration;

use confd_templates::render::reads::ReadSet;
use confd_templates::render::relayed::Way;
use confd_templates::render::tree::{is_shown, optional_path};
use store_client::mirror::{Change, ChangeKind, Snapshot};

use super::{Progress, Retry, Unit};
use crate::agent::Context;

impl Unit {
    /// Schedules a pass if a change affects a key that the template read. The reads of a running render decide when it has ended.
    pub(crate) fn on_key_changed(&mut self, now: Duration, changes: &[Change]) {
        if self.current.reads.is_none() || self.is_rendering() {
            return;
        }
        let mut was_debouncing = self.schedule.is_debouncing();
        for change in changes {
            let kind = match (&change.before, &change.after) {
                (Some(before), Some(after)) if is_shown(before) != is_shown(after) => {
                    ChangeKind::Created
                }
                _ => change.kind(),
            };
            let current = self.current.reads.iter();
            let current = current.map(|reads| (&self.versions.scope, reads));
            let followed = self.followed.iter();
            let mut views = current.chain(followed.map(|last| (&last.scope, &last.reads)));
            let Some(path) = views.find_map(|(scope, reads)| {
                let path = scope.path(&change.key).or(optional_path(&change.key))?;
                reads.matches(path, kind).then_some(path)
            }) else {
                continue;
            };
            self.status.counts.coalesced += u64::from(mem::take(&mut was_debouncing));
            self.schedule.key_changed(now, path, change);
            if self.schedule.turnover.is_none() {
                return;
            }
        }
    }

    /// Handles the changes that have come since a render got these keys.
    pub(super) fn note_changes_since(&mut self, keys: &Snapshot, context: &Context<'_>) {
        if !keys.is_clone_of(context.keys) {
            let differing = keys.differing_keys(context.keys).into_iter();
            let changes: Vec<Change> = differing
                .map(|key| Change {
                    key: key.clone(),
                    before: keys.get(key).cloned(),
                    after: context.keys.get(key).cloned(),
                })
                .collect();
            self.on_key_changed(context.now, &changes);
        }
    }

    /// The reads of a running render are unknown, so any change among the resource's keys counts.
    pub(super) fn has_missed_change(&self, newest: &Snapshot) -> bool {
        let Progress::Rendering { keys, .. } = &self.part.progress else {
            return false;
        };
        let is_in_view = |key: &[u8]| {
            self.versions
                .scope
                .path(key)
                .or(optional_path(key))
                .is_some()
        };
        !keys.is_clone_of(newest)
            && (keys.differing_keys(newest).into_iter()).any(|key| is_in_view(key))
    }

    fn is_rendering(&self) -> bool {
        matches!(self.part.progress, Progress::Rendering { .. })
    }

    /// Schedules a pass if the template gets certificates, or may turn out to.
    pub(crate) fn on_certificates_changed(&mut self, now: Duration) {
        if self.is_rendering() || self.shown_reads().is_some_and(ReadSet::has_certificates) {
            self.schedule.debounce(now);
        }
    }

    /// Schedules a pass if the resource may use the relay.
    pub(crate) fn on_relay_changed(&mut self, now: Duration) {
        if self.resource().reach != Way::Direct {
            self.schedule.debounce(now);
        }
    }

    /// Has the next pass compare the file with its render, and test again what has failed.
    pub(crate) fn resync(&mut self, now: Duration, cause: &'static str) {
        self.history.is_compared = false;
        self.culprits.expire();
        self.retry_current(Retry::Later);
        self.schedule.repeat(now, cause);
    }
}
