//! Logs the result of each step. A note or warning that repeats is logged once.

use std::collections::BTreeSet;

use confd_decide::agent::{Absence, Done, FaultKind, Output, Replaced};

use super::{Jobs, StepResult};
use crate::daemon::run::services::ONLY_SIGNALLED;

impl Jobs {
    pub(in crate::daemon::run) fn log(&mut self, finished: &StepResult) {
        let resource = &finished.name;
        let is_only_answer = self.answer_checks.remove(&finished.pass);
        let restored = match self.planned_restores.remove(&finished.pass) {
            true => "rollback: restored an earlier file",
            false => "the service rejected the new file: restored the last good one",
        };
        if matches!(
            finished.done,
            Done::Replaced(Ok(_)) | Done::Staged(Ok(true))
        ) {
            self.lacks_space.remove(resource);
        }
        let job = self.jobs.get(resource);
        let inputs = (job.is_some_and(|job| job.accepted.is_some()))
            .then_some("the last accepted template and settings");
        let (step, fault) = match &finished.done {
            Done::Rendered(Output {
                waits_for: Some(key),
                ..
            }) => {
                tracing::warn!(%resource, "key {key} does not exist: the file keeps its settings");
                return;
            }
            Done::Rendered(Output {
                result: Err(fault), ..
            }) => ("render", fault),
            Done::RenderedOlder(_, fault) => ("render", &**fault),
            Done::Staged(Err(fault)) | Done::Compared(Err(fault)) => ("stage", fault),
            Done::Checked(Err(fault)) => ("check", fault),
            Done::Replaced(Err(fault)) => ("replace", fault),
            Done::Reloaded(Err(fault)) if fault.absence() == Some(Absence::Accepted) => {
                tracing::info!(%resource, "the service does not run, and will read the file when it starts; confd then reloads it");
                return;
            }
            Done::Reloaded(Err(fault)) => ("reload", fault),
            Done::Verified(Err(fault)) => ("verify", fault),
            Done::Restored(Err(fault)) | Done::Withdrawn(Err(fault)) => ("restore", fault),
            // The notes would alternate with those of the ordinary render.
            Done::Rendered(_) if inputs.is_some() => return,
            Done::Rendered(output) => {
                let before = self.notes.remove(resource).unwrap_or_default();
                let notes: BTreeSet<String> = output.notes.iter().cloned().collect();
                for note in notes.difference(&before) {
                    tracing::warn!(%resource, "{note}");
                }
                self.notes
                    .extend((!notes.is_empty()).then(|| (resource.clone(), notes)));
                return;
            }
            Done::Replaced(Ok(Replaced { notes, .. })) => {
                let dest = self
                    .resource(resource)
                    .map(|resource| resource.dest.display().to_string());
                tracing::info!(%resource, dest, inputs, reload = self.missing_reload(resource), "file replaced");
                for note in notes {
                    tracing::warn!(%resource, "{note}");
                }
                return;
            }
            Done::Reloaded(Ok(())) => {
                tracing::info!(%resource, not_checked = self.not_checked(finished), "reloaded");
                return self.log_reload_warnings(finished);
            }
            Done::Verified(Ok(())) if is_only_answer => {
                tracing::info!(%resource, "the program answers");
                return;
            }
            Done::Verified(Ok(())) => {
                tracing::info!(%resource, "verified");
                return;
            }
            Done::Superseded => {
                let elapsed = finished.elapsed;
                // Only renders are timed.
                if elapsed.is_zero() && job.is_some_and(|job| job.is_ahead) {
                    tracing::debug!(%resource, "cancelled a check because more servers have changed");
                } else if elapsed.is_zero() {
                    tracing::info!(%resource, "cancelled a check or verification because a change waits for it");
                } else {
                    tracing::warn!(%resource, "cancelled a render after {elapsed:.1?} because its input has changed");
                }
                return;
            }
            Done::Withdrawn(Ok(())) => {
                tracing::warn!(%resource, "the service rejected the new file: removed it, as there is no earlier one");
                return;
            }
            Done::Restored(Ok(true)) => return,
            Done::Restored(Ok(false)) => {
                tracing::warn!(%resource, "{restored}");
                return;
            }
            Done::Staged(Ok(_))
            | Done::Sent(_)
            | Done::Checked(Ok(()))
            | Done::Probed(_)
            | Done::Compared(Ok(_))
            | Done::Started => {
                return;
            }
        };
        if fault.kind == FaultKind::NoSpace && !self.lacks_space.insert(resource.clone()) {
            return;
        }
        let output = (!finished.output.is_empty()).then_some(finished.output.as_str());
        tracing::error!(%resource, step, inputs, hint = fault.hint.as_deref(), output, "{}", fault.message);
    }

    /// What a successful reload leaves open.
    fn not_checked(&self, finished: &StepResult) -> Option<&'static str> {
        let resource = self.resource(&finished.name)?;
        let only_signals = match &resource.reload {
            Some(driver) => driver.only_signals(),
            None if resource.has_reload() => !resource.has_reload_script(),
            None => finished.output == ONLY_SIGNALLED,
        };
        (only_signals && !resource.is_verified())
            .then_some("whether the service took the file after the signal")
    }

    /// A forgotten `reload` is no error, because many programs read their files again by themselves.
    fn missing_reload(&self, name: &str) -> Option<&'static str> {
        (!self.resource(name)?.has_reload() && self.exec.is_none()).then_some("none is configured")
    }

    fn log_reload_warnings(&mut self, finished: &StepResult) {
        if finished.output.is_empty() && self.reload_warnings.is_empty() {
            return;
        }
        let Some(group) = self.resource(&finished.name).and_then(|one| one.group()) else {
            return;
        };
        let before = self.reload_warnings.remove(&group).unwrap_or_default();
        let warnings: Vec<String> = finished.output.lines().map(str::to_owned).collect();
        for warning in warnings.iter().filter(|one| !before.contains(one)) {
            tracing::warn!(resource = %finished.name, "{warning}");
        }
        self.reload_warnings
            .extend((!warnings.is_empty()).then_some((group, warnings)));
    }
}
