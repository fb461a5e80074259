//! [pure] The phases of a rollback, which are the same after a failure and after a killed run. A container that may have requests
//! is not removed before another container can take those requests. A rollback runs nothing from the rejected Compose file, not
//! even a hook. A stop-first rollback is given up if the new version has changed the data.
//!
//! ```text
//! start-first   Inspecting → (RestartingOld → AwaitingOld) → ShiftingBack → DrainingNew
//! stop-first    Recreating → StartingRecreated → AwaitingRecreated  → AdmittingRecreated
//! ```

use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;
use catalog::record::State;

use super::{Phase, STEADY, Update, with_outcome};

use crate::deploy::decide::update::drain::{Drain, Limits, Progress};
use crate::deploy::decide::update::effect::{Effect, Focus, Input, Outcome};
use crate::deploy::decide::update::observation::{ContainerState, Observation};
use crate::deploy::decide::update::options::Options;
use crate::deploy::decide::update::readiness::Startup;
use crate::errors::SETTLE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rollback {
    Inspecting,
    RestartingOld,
    AwaitingOld,
    ShiftingBack,
    DrainingNew,
    Recreating,
    StartingRecreated,
    AwaitingRecreated,
    AdmittingRecreated,
}

/// What the phases of a rollback pass on to each other.
#[derive(Default)]
pub(super) struct Facts {
    /// The failure that caused the rollback. `None` if this run continues the rollback of a killed run.
    cause: Option<Failure>,
    /// Whether the new containers get requests.
    has_traffic: bool,
    has_restarted_old: bool,
    /// Whether the new containers are called only through links.
    is_only_linked: bool,
    /// Why the recreated containers did not become ready.
    unready: Option<Failure>,
}

impl Update {
    pub(super) fn fail(&mut self, failure: Failure) {
        if self.options.is_first {
            self.show_new_logs();
            return self.end(Outcome::Failed(with_outcome(
                failure,
                "no earlier version was running",
            )));
        }
        self.say(format!("giving up: {}", failure.message));
        self.rollback.cause = Some(failure);
        self.rollback.has_traffic = self.is_serving() || self.phase == Phase::Joining;
        if self.options.is_stop_first {
            self.show_new_logs();
            if !self.options.rolls_back {
                return self.end_rollback(
                    Outcome::Failed,
                    "the new version stays, as failure_action asks",
                );
            }
            if !self.options.has_restore_point {
                return self.end_rollback(
                    Outcome::Failed,
                    "the new version stays, because the old image is gone",
                );
            }
        }
        self.begin_rollback();
    }

    pub(super) fn resume_rollback(&mut self) {
        self.rollback.has_traffic = true;
        if self.options.is_by_hand {
            let failure = Failure::new("the rollback has failed");
            self.rollback.cause = Some(failure.hint("deploy a version that works"));
        }
        self.begin_rollback();
    }

    /// Ends a rollback before the old version starts. The restore point stays.
    pub(super) fn keep_changed_data(&mut self, reason: &str) {
        let name = &self.options.service;
        let hint = format!(
            "deploy a fixed version. To start the old version, first stop {name} and restore its data, unless that version can read it; then run `muster deploy --rollback {name}`"
        );
        self.rollback.cause = self.rollback.cause.take().map(|cause| cause.hint(hint));
        self.end_rollback(
            Outcome::Left,
            &format!("the new version stays, because {reason}"),
        );
    }

    fn begin_rollback(&mut self) {
        let (phase, effect) = if self.options.is_stop_first {
            let checks_data = self.options.checks_data;
            (Rollback::Recreating, Effect::RecreateOld { checks_data })
        } else {
            (Rollback::Inspecting, Effect::Observe(Focus::Rollback))
        };
        self.phase = Phase::RollingBack(phase);
        self.effects.push(effect);
    }

    pub(super) fn continue_rollback(&mut self, now: Duration, phase: Rollback, input: Input) {
        match (phase, input) {
            (_, Input::Observed(observation)) => self.follow_rollback(now, phase, &observation),
            // The next phase finds out whether the old version runs again.
            (Rollback::RestartingOld, Input::Failed(_)) => self.shift_back(now),
            (Rollback::RestartingOld, _) => self.turn_to(
                now,
                Rollback::AwaitingOld,
                Effect::Observe(Focus::Returning),
            ),
            (Rollback::Recreating, Input::Failed(failure)) => {
                let text = format!(
                    "the new version stays, because the old one cannot be created: {}",
                    failure.message
                );
                self.end_rollback(Outcome::Failed, &text);
            }
            (Rollback::Recreating, _) => {
                let checks_data = self.options.checks_data;
                self.turn_to(
                    now,
                    Rollback::StartingRecreated,
                    Effect::StartRecreated { checks_data },
                );
            }
            (_, Input::Failed(failure)) => self.end_restoration(Some(failure)),
            _ => self.turn_to(
                now,
                Rollback::AwaitingRecreated,
                Effect::Observe(Focus::Returning),
            ),
        }
    }

    fn follow_rollback(&mut self, now: Duration, phase: Rollback, observation: &Observation) {
        match phase {
            Rollback::Inspecting => self.restart_old(now, observation),
            Rollback::ShiftingBack => self.choose_version(now, observation),
            Rollback::DrainingNew => self.drain_new(now, observation),
            Rollback::AdmittingRecreated => self.release_to_recreated(now, observation),
            _ => self.await_old(now, phase, observation),
        }
    }

    fn restart_old(&mut self, now: Duration, observation: &Observation) {
        self.rollback.has_traffic &= observation
            .new
            .iter()
            .any(|state| !state.records.is_empty());
        let ended = observation.old.iter().filter(|state| state.end.is_some());
        let names: Vec<_> = ended.map(|state| state.name.clone()).collect();
        if names.is_empty() {
            return self.shift_back(now);
        }
        self.say("starting the old version again");
        self.rollback.has_restarted_old = true;
        let new = self.unless_held(Stage::Serving);
        self.turn_to(
            now,
            Rollback::RestartingOld,
            Effect::RestartOld { names, new },
        );
    }

    /// Waits until the containers that the rollback has started are as ready as the old version was before the update.
    fn await_old(&mut self, now: Duration, phase: Rollback, observation: &Observation) {
        let options = Options {
            timeout: self.options.timeout,
            ..Options::default()
        };
        let elapsed = now - self.since;
        let readiness = match lasting_crash(observation) {
            Some(crash) => Err(crash),
            None => self
                .startup
                .evaluate_known(elapsed, observation, &self.before, &options),
        };
        if let Ok(Some(reason)) = readiness {
            self.wait(now, reason);
            return self.effects.push(Effect::Observe(Focus::Returning));
        }
        if phase == Rollback::AwaitingOld {
            return self.shift_back(now);
        }
        self.rollback.has_restarted_old = readiness.is_ok();
        self.note_unready(readiness.err());
        // The recreated containers get the traffic even if they are not ready, because no other container would answer.
        self.effects.push(Effect::AdmitRecreated);
        self.turn_to(
            now,
            Rollback::AdmittingRecreated,
            Effect::Observe(Focus::Returning),
        );
    }

    fn note_unready(&mut self, failure: Option<Failure>) {
        if self.rollback.unready.is_none() && failure.is_some() {
            self.rollback.unready = failure;
            self.effects.push(Effect::ShowOldLogs);
        }
    }

    fn shift_back(&mut self, now: Duration) {
        self.stage_new(self.unless_held(Stage::Standby));
        self.turn_to(
            now,
            Rollback::ShiftingBack,
            Effect::Observe(Focus::Rollback),
        );
    }

    fn choose_version(&mut self, now: Duration, observation: &Observation) {
        let any_serves = |states: &[ContainerState]| states.iter().any(ContainerState::serves);
        if self.lacks_traffic(now, &observation.old, observation) {
            self.effects.push(Effect::Observe(Focus::Rollback));
        } else if observation.old.iter().all(|state| state.end.is_some()) {
            self.keep(
                Outcome::Failed,
                "the new version stays, because the old one has stopped",
            );
        } else if !self.rollback.has_traffic {
            self.remove_new();
        } else if !any_serves(&observation.old) && any_serves(&observation.new) {
            // Only the new version can answer requests.
            self.keep(
                Outcome::Failed,
                "the new version stays, because the old one is not healthy",
            );
        } else {
            self.say("the old version has the traffic again");
            self.withdraw_new(now, observation);
        }
    }

    /// Whether the old version must still wait for traffic, because a record is still drained, or because a restarted container
    /// has not passed its checks again.
    fn lacks_traffic(
        &self,
        now: Duration,
        old: &[ContainerState],
        observation: &Observation,
    ) -> bool {
        let (elapsed, limit) = (
            now - self.since,
            observation.ready_limit(self.options.timeout),
        );
        let mut running = old.iter().filter(|state| state.crash().is_none());
        running.any(|state| {
            // Wait only briefly for a drained record, because a drain that an operator has set does not end.
            (state.records.contains(&Some(State::Draining)) && elapsed < SETTLE)
                || (self.rollback.has_restarted_old
                    && state.unregistered().is_some()
                    && elapsed < limit)
        })
    }

    /// Starts the drain of the failed version. The drain does not wait for connections through links, because a connection pool
    /// would keep calling that version.
    fn withdraw_new(&mut self, now: Duration, observation: &Observation) {
        let old_routes: Vec<_> = observation
            .old
            .iter()
            .flat_map(ContainerState::routes)
            .collect();
        // A draining record would still apply the failed version's options to the route, so changed routes lose their records.
        let is_same = observation
            .new_routes()
            .all(|route| old_routes.contains(&route));
        self.stage_new(if is_same {
            Stage::Draining
        } else {
            Stage::Held
        });
        let mut limits = Limits::new(self.options.drain.requests, Some(Duration::ZERO));
        // The requests of a version that hangs would never end.
        if observation.stall(&self.before).is_some() {
            limits.requests = STEADY;
        }
        self.span = SETTLE;
        self.rollback.is_only_linked = observation.is_linked()
            && observation
                .new
                .iter()
                .all(|state| state.routes().next().is_none() && state.proxied.is_empty());
        if self.rollback.is_only_linked {
            (limits.confirmation, self.span) = (SETTLE / 2, Duration::ZERO);
        }
        self.drain = Drain::new(limits);
        self.turn_to(now, Rollback::DrainingNew, Effect::Observe(Focus::Leaving));
    }

    fn drain_new(&mut self, now: Duration, observation: &Observation) {
        let elapsed = now - self.since;
        if let Progress::Waiting(reason) = self.drain.evaluate(observation, elapsed) {
            self.wait(now, reason);
            return self.effects.push(Effect::Observe(Focus::Leaving));
        }
        for caveat in &observation.caveats {
            self.say(caveat.to_string());
        }
        // Pause in any case, because some readers of the registry do not confirm a drain.
        let pause = self.span.saturating_sub(elapsed) + observation.drain_delay();
        self.effects.push(Effect::Sleep(pause));
        // Calls through links fail until the failed version has stopped, and many programs ignore SIGTERM as process 1.
        if self.rollback.is_only_linked {
            self.effects.push(Effect::StopNewQuickly);
        }
        self.remove_new();
    }

    fn remove_new(&mut self) {
        self.show_new_logs();
        self.effects.push(Effect::RemoveNew);
        self.keep(Outcome::RolledBack, "the old version stays");
    }

    /// Ends the rollback of a start-first update.
    fn keep(&mut self, outcome: fn(Failure) -> Outcome, text: &str) {
        self.effects
            .extend([Effect::ClearUnproven, Effect::ReloadCallers]);
        self.end_rollback(outcome, text);
    }

    fn release_to_recreated(&mut self, now: Duration, observation: &Observation) {
        self.note_unready(lasting_crash(observation));
        if self.rollback.unready.is_none() && self.lacks_traffic(now, &observation.new, observation)
        {
            return self.effects.push(Effect::Observe(Focus::Returning));
        }
        let unready = self.rollback.unready.take();
        self.end_restoration(unready);
    }

    /// Ends the rollback of a stop-first update.
    fn end_restoration(&mut self, unready: Option<Failure>) {
        let Some(unready) = unready else {
            self.rollback.cause.take_if(|_| self.options.is_by_hand);
            return self.end_rollback(Outcome::RolledBack, "the old version runs again");
        };
        let text = format!("the old version is back, but {}", unready.message);
        let name = &self.options.service;
        if let Some(cause) = self
            .rollback
            .cause
            .as_mut()
            .filter(|_| self.options.has_data)
        {
            cause.hint = Some(format!(
                "the old version may not read what the new one has written; to return to the new version, run `docker compose up --detach {name}` with the same variables; to keep the old one, restore its data from a backup"
            ));
        }
        self.end_rollback(Outcome::RolledBack, &text);
    }

    /// Ends the rollback. `text` says which version runs now. The rollback of a killed run only prints `text` and reports no
    /// failure, because a failure would block the deployment of a fix.
    fn end_rollback(&mut self, outcome: fn(Failure) -> Outcome, text: &str) {
        match self.rollback.cause.take() {
            Some(cause) => self.end(outcome(with_outcome(cause, text))),
            None => {
                self.say(text);
                self.end(Outcome::Finished);
            }
        }
    }

    fn unless_held(&self, stage: Stage) -> Stage {
        if self.rollback.has_traffic {
            stage
        } else {
            Stage::Held
        }
    }

    fn stage_new(&mut self, new: Stage) {
        self.effects.push(Effect::Stage {
            old: Stage::Serving,
            new,
        });
    }

    fn turn_to(&mut self, now: Duration, phase: Rollback, effect: Effect) {
        (self.phase, self.since) = (Phase::RollingBack(phase), now);
        (self.startup, self.awaited) = (Startup::default(), Default::default());
        self.effects.push(effect);
    }
}

/// Describes a container that the rollback has started, and that has exited for good or keeps exiting after restarts.
fn lasting_crash(observation: &Observation) -> Option<Failure> {
    let mut states = observation.new.iter();
    let crashed =
        states.find(|state| state.end.is_some() && (!state.is_restarting || state.restarts > 1))?;
    crashed.crash().map(Failure::new)
}
