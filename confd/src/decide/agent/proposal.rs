//! Pure: What the trial of proposed values needs from the agent's machine.
//! `decide/change.rs` runs that trial.

use std::time::Duration;

use super::{Effect, Machine};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::left_out::LeftOut;

/// The values that the next passes render.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Values {
    /// They are tried even if their content was rolled back earlier.
    Proposed,
    /// Their content stays rolled back if it was before the proposal.
    Stored,
}

impl Machine {
    /// Starts no more passes of the selected resources. Returns whether none of them has one running.
    pub(crate) fn pause(&mut self, is_selected: impl Fn(&Resource) -> bool) -> bool {
        let selected = self
            .reconcilers
            .iter()
            .filter(|(_, one)| is_selected(one.resource()));
        self.paused = selected.clone().map(|(name, _)| name.clone()).collect();
        !self.is_partial && !selected.clone().any(|(_, one)| one.is_busy())
    }

    pub(crate) fn resume(&mut self) {
        self.paused.clear();
    }

    pub(crate) fn left_out(&self, name: &str) -> LeftOut {
        self.reconcilers
            .get(name)
            .map(|one| one.culprits.left_out())
            .unwrap_or_default()
    }

    /// Schedules a pass of each resource. Returns the number of the last pass before these.
    pub(crate) fn render_again<'a>(
        &mut self,
        now: Duration,
        names: impl Iterator<Item = &'a String>,
        values: Values,
    ) -> u64 {
        for name in names {
            if let Some(one) = self.reconcilers.get_mut(name) {
                match values {
                    Values::Proposed => one.remember_baseline(now, &self.manifest),
                    Values::Stored => one.expect_baseline(),
                }
                self.manifest.clear_bad(&one.resource().dest);
                one.schedule.debounce(now);
            }
        }
        self.passes
    }

    /// Call this when the proposed values have been stored.
    pub(crate) fn keep_proposal(&mut self) {
        for reconciler in self.reconcilers.values_mut() {
            reconciler.keep_proposal();
        }
    }

    /// The result of a resource's passes after number `pass`; `None` until one has ended. A resource that is gone has
    /// succeeded, as after the removal of a `for_each` file.
    pub(crate) fn result_after(&self, name: &str, pass: u64) -> Option<Result<(), String>> {
        let Some(one) = self.reconcilers.get(name) else {
            return Some(Ok(()));
        };
        let exit = self
            .service_failure()
            .filter(|exit| exit.blames_files && one.exec.state.is_enabled());
        let error = match (one.result_after(pass)?, exit) {
            (Err(fault), _) => fault.message.clone(),
            (Ok(()), Some(exit)) => exit.message(),
            (Ok(()), None) => return Some(Ok(())),
        };
        Some(Err(format!("{}: {error}", one.resource().dest.display())))
    }

    /// Whether the last render gave a file that its check did not reject.
    pub(crate) fn has_rendered(&self, name: &str) -> bool {
        self.reconcilers
            .get(name)
            .is_none_or(|one| one.status.has_file())
    }

    /// The content that was last put in place.
    pub(crate) fn content(&self, name: &str) -> Option<ContentHash> {
        self.manifest
            .record(&self.reconcilers.get(name)?.resource().dest)?
            .applied
    }

    /// Makes sure that no later rollback returns to this content.
    pub(crate) fn forget(&mut self, name: &str, content: ContentHash) {
        if let Some(one) = self.reconcilers.get(name) {
            self.manifest.remove_target(&one.resource().dest, content);
        }
    }

    /// Puts earlier content back. Returns false if there is no copy of it.
    pub(crate) fn reinstate(
        &mut self,
        name: &str,
        content: ContentHash,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(reconciler) = self.reconcilers.get(name) else {
            return false;
        };
        let record = self.manifest.record(&reconciler.resource().dest);
        let number = record
            .and_then(|record| record.good.iter().find(|one| one.hash == content))
            .map(|one| one.number);
        number.is_some() && self.roll_back(name, number, effects).is_ok()
    }
}
