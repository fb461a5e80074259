//! Pure: What the trial of proposed values needs from the agent's machine.
//! `change.rs` runs that trial.

use std::time::Duration;

use confd_templates::render::hash::ContentHash;
use confd_templates::render::left_out::LeftOut;

use super::Machine;
use crate::resource::Resource;

/// The values that the next passes render.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Values {
    /// They are tried even if their content was rolled back earlier.
    Proposed,
    /// Their content stays rolled back if it was before the proposal.
    Stored,
}

impl Machine {
    /// Starts no more passes of the programs with the selected resources. Returns whether none of them has one running.
    pub fn pause(&mut self, is_selected: impl Fn(&Resource) -> bool) -> bool {
        let selected: Vec<_> = (self.programs.iter())
            .filter(|(_, program)| {
                (program.units.values()).any(|unit| is_selected(unit.resource()))
            })
            .collect();
        self.paused = selected.iter().map(|(link, _)| (*link).clone()).collect();
        !self.is_partial && !selected.iter().any(|(_, program)| program.is_busy())
    }

    pub(crate) fn resume(&mut self) {
        self.paused.clear();
    }

    pub fn left_out(&self, name: &str) -> LeftOut {
        let unit = self.programs.unit(name);
        unit.map(|unit| unit.culprits.left_out())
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
            if let Some(unit) = self.programs.unit_mut(name) {
                match values {
                    Values::Proposed => unit.begin_proposal(&self.manifest),
                    Values::Stored => unit.withdraw_proposal(),
                }
                unit.schedule.debounce(now);
            }
        }
        self.passes
    }

    /// Call this when the proposed values have been stored.
    pub(crate) fn keep_proposal(&mut self) {
        for (_, unit) in self.programs.units_mut() {
            unit.keep_proposal();
        }
        self.inputs_version += 1;
    }

    /// The result of a resource's passes after number `pass`; `None` until one has ended. A resource that is gone has
    /// succeeded, as after the removal of a `for_each` file.
    pub(crate) fn result_after(&self, name: &str, pass: u64) -> Option<Result<(), String>> {
        let Some(unit) = self.programs.unit(name) else {
            return Some(Ok(()));
        };
        let exit = self
            .service_failure()
            .filter(|exit| exit.blames_files && unit.exec.state.is_enabled());
        let error = match (unit.result_after(pass)?, exit) {
            (Err(fault), _) => fault.message.clone(),
            (Ok(()), Some(exit)) => exit.message(),
            (Ok(()), None) => return Some(Ok(())),
        };
        Some(Err(format!("{}: {error}", unit.resource().dest.display())))
    }

    /// Whether the last render gave a file that its check did not reject.
    pub(crate) fn has_rendered(&self, name: &str) -> bool {
        self.programs
            .unit(name)
            .is_none_or(|unit| unit.status.has_file())
    }

    /// The content that was last put in place.
    pub fn content(&self, name: &str) -> Option<ContentHash> {
        self.manifest
            .record(&self.programs.unit(name)?.resource().dest)?
            .applied
    }
}
