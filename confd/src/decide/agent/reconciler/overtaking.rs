//! Lets the rollback after an exit overtake a slow render, check or reload, so that the service does not stay down for it.
//!
//! The step is abandoned, not killed, and no second one of its kind runs beside it. The old file returns at once. Its
//! reload waits for an abandoned reload, and the next pass for any abandoned step.
//!
//! A `reload_cmd` that may do more than signal and wait is never overtaken. It may be preparing the service's start, as
//! with a migration, and then needs the new file in place and must not run twice.

use std::time::Duration;

use super::accepted::FirstFile;
use super::{Context, Occasion, PassStep, Reconciler, State};
use crate::decide::agent::Effect;
use crate::decide::agent::exec::Exits;
use crate::decide::plan::Manifest;
use crate::decide::reload::command::only_signals;
use crate::render::hash::ContentHash;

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
        let State::Trying {
            step: PassStep::Reload(_),
            since,
            ..
        } = self.state
        else {
            return None;
        };
        let resource = self.resource();
        // A service that was stopped may need several attempts to start, until its port or lock is free.
        let may_overtake = || {
            resource.reload.is_some()
                || (exits.are_crashes_since(since)
                    && resource.reload_cmd.as_deref().is_some_and(only_signals))
        };
        (may_overtake() && exits.failed_start >= Some(since)).then_some(since + PATIENCE)
    }

    /// Whether no running step changes the file or reaches the service.
    pub(in crate::decide::agent) fn leaves_file_alone(&self) -> bool {
        let is_harmless = |(_, step): (_, &PassStep)| {
            matches!(
                step,
                PassStep::AwaitPeers
                    | PassStep::Render { edit: None, .. }
                    | PassStep::Check(_)
                    | PassStep::Search(_, Occasion::CheckFailed(_) | Occasion::Precaution)
            )
        };
        self.trying().is_none_or(is_harmless) && !self.is_rolling_back()
    }

    /// The rendered content whose reload is running.
    pub(super) fn reloading(&self) -> Option<ContentHash> {
        match self.trying()? {
            (candidate, PassStep::Reload(content)) if candidate.is_rendered() => Some(*content),
            _ => None,
        }
    }

    /// Puts the content of an overdue reload on trial, if it can be undone.
    pub(in crate::decide::agent) fn suspect_reload(&mut self, exits: &Exits, manifest: &Manifest) {
        if let (Some(content), Some(start)) = (self.reloading(), exits.failed_start)
            && !self.resource().is_removed()
            && (self.history.first_file == FirstFile::Created
                || manifest.last_good(&self.resource().dest, content).is_some())
        {
            self.begin_trial(start, content, manifest);
        }
    }

    /// Call this before a rollback takes the place of the running pass.
    pub(super) fn abandon_step(&mut self) {
        if let State::Trying { step, .. } = std::mem::replace(&mut self.state, State::Idle) {
            self.hold.end_pass();
            self.abandoned = (!matches!(step, PassStep::AwaitPeers)).then_some(Abandoned {
                pass: self.pass.number,
                is_reload: matches!(step, PassStep::Reload(_)),
            });
        }
    }

    pub(in crate::decide::agent) fn has_abandoned_reload(&self) -> bool {
        self.abandoned.is_some_and(|step| step.is_reload)
    }

    /// Handles the end of a step of an earlier pass.
    pub(in crate::decide::agent) fn on_abandoned_done(
        &mut self,
        pass: u64,
        context: &mut Context<'_>,
    ) {
        let Some(abandoned) = self.abandoned.take_if(|step| step.pass == pass) else {
            return;
        };
        let (name, pass) = self.id();
        if !abandoned.is_reload {
            self.schedule.debounce(context.now);
            context.orders.effects.push(Effect::Discard { name });
        } else if let State::Trying {
            step: PassStep::Reload(_),
            since,
            ..
        } = &mut self.state
        {
            *since = context.now;
            context.orders.effects.push(Effect::Reload {
                name,
                pass,
                running: None,
            });
        }
    }
}
