//! Lets the rollback after an exit overtake a slow render, check or reload, so that the service does not stay down for it.
//!
//! The step is abandoned, not killed, and no second one of its kind runs beside it. The old file returns at once. Its
//! reload waits for an abandoned reload, and the next pass for any abandoned step.
//!
//! A `reload_cmd` that may do more than signal and wait is never overtaken. It may be preparing the service's start, as
//! with a migration, and then needs the new file in place and must not run twice.

use std::time::Duration;

use super::{FirstFile, Next, Occasion, PassState, Reconciler};
use crate::decide::agent::Effect;
use crate::decide::agent::exec::Exits;
use crate::decide::plan::Manifest;
use crate::decide::reload::command::only_signals;

/// How long a rollback waits for a reload. Most take less, and then nothing has to be overtaken.
const PATIENCE: Duration = Duration::from_secs(1);

/// A step of an earlier pass whose result is outstanding.
#[derive(Debug, Clone, Copy)]
pub(super) struct Abandoned {
    pass: u64,
    is_reload: bool,
}

impl Reconciler {
    /// When a rollback stops waiting for the running reload. The service must have started and failed during that reload,
    /// because its first exit may be how it is reloaded.
    pub(in crate::decide::agent) fn overdue_at(&self, exits: &Exits) -> Option<Duration> {
        let since = self.reload_since;
        let is_reloading =
            matches!(self.state, PassState::Reloading(_)) || self.is_reloading_restored();
        let resource = self.resource();
        // A service that was stopped may need several attempts to start, until its port or lock is free.
        let may_overtake = || {
            resource.reload.is_some()
                || (exits.are_crashes_since(since)
                    && resource.reload_cmd.as_deref().is_some_and(only_signals))
        };
        (is_reloading && may_overtake() && exits.failed_start >= Some(since))
            .then_some(since + PATIENCE)
    }

    /// Whether no running step changes the file or reaches the service.
    pub(in crate::decide::agent) fn leaves_file_alone(&self) -> bool {
        matches!(
            self.state,
            PassState::Idle
                | PassState::Rendering {
                    candidate: None,
                    ..
                }
                | PassState::Checking(_)
                | PassState::Searching(_, Occasion::CheckFailed(_) | Occasion::Precaution)
        )
    }

    /// Puts the content of an overdue reload on trial, if it can be undone.
    pub(in crate::decide::agent) fn suspect_reload(&mut self, exits: &Exits, manifest: &Manifest) {
        if let (&PassState::Reloading(content), Some(start)) = (&self.state, exits.failed_start)
            && !self.resource().is_removed()
            && (self.first_file == FirstFile::Created
                || manifest.last_good(&self.resource().dest, content).is_some())
        {
            self.begin_trial(start, content, manifest);
        }
    }

    /// Call this before a rollback takes the place of the running pass.
    pub(super) fn abandon_step(&mut self) {
        self.fallback.abandon();
        if !matches!(self.state, PassState::Idle) {
            self.abandoned = Some(Abandoned {
                pass: self.pass,
                is_reload: matches!(self.state, PassState::Reloading(_)),
            });
        }
    }

    pub(in crate::decide::agent) fn has_abandoned_reload(&self) -> bool {
        self.abandoned.is_some_and(|step| step.is_reload)
    }

    /// Handles the end of a step of an earlier pass. Returns `None` if nothing has waited for it.
    pub(in crate::decide::agent) fn on_abandoned_done(
        &mut self,
        now: Duration,
        pass: u64,
    ) -> Option<Next> {
        if !self.abandoned.take_if(|step| step.pass == pass)?.is_reload {
            self.schedule.debounce(now);
            let name = self.name.clone();
            return Some(Next::Perform(Effect::Discard { name }));
        }
        Some(match self.is_reloading_restored() {
            true => self.reload_restored(now),
            false => Next::Nothing,
        })
    }

    /// Goes on with a rollback whose old file is back, unless an abandoned reload still runs.
    pub(super) fn reload_restored(&mut self, now: Duration) -> Next {
        self.reload_since = now;
        if self.has_abandoned_reload() {
            return Next::Nothing;
        }
        // The service may have applied part of the rejected content.
        Next::Perform(Effect::Reload {
            name: self.name.clone(),
            pass: self.pass,
            running: None,
        })
    }
}
