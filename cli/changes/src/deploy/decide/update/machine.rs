//! [pure] The update of one service, as a state machine. `effect.rs` lists the inputs and effects.
//!
//! ```text
//! phase   Creating → Starting → Joining → Monitoring → DrainingOld → MonitoringAlone → finished
//! old     serving    serving    serving   standby      draining      stopped           removed
//! new     held       held       serving   serving      serving       serving           serving
//! ```
//! On standby, the old containers take the requests of a new container that crashes. A caller with a connection pool or a cached
//! address may not reach the new version before the old version stops, so the result is decided after that stop.
//!
//! With `stop-first`, `Saving` and `Queueing` come first, and `MonitoringAlone` follows `Joining`. A failure of the new version
//! in any phase is handled in `machine/rollback.rs`.

mod monitor;
mod peers;
mod rollback;
mod start;

use std::collections::BTreeSet;
use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;
use catalog::traffic::Tally;

use self::rollback::Rollback;
use super::baseline::Baseline;
use super::clients::LastServed;
use super::drain::Drain;
use super::effect::{Effect, Focus, Input, Outcome};
use super::observation::{Observation, sum};
use super::options::Options;
use super::readiness::Startup;
use crate::errors::{Routed, SETTLE};

/// How long new containers must run before they take traffic from old containers. 5 s, as for `drain --unless-last`: many
/// programs listen first and then fail to reach their database.
pub(crate) const STEADY: Duration = Duration::from_secs(5);
/// The minimum time between two `waiting:` lines. The counts in a reason change with almost every observation.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    Saving,
    Queueing,
    #[default]
    Creating,
    Starting,
    Joining,
    Monitoring,
    DrainingOld,
    MonitoringAlone,
    RollingBack(Rollback),
}

/// A decision that follows from an observation of the new version. A failure is an `Err` instead, and `None` means that the
/// observations continue.
enum Decision {
    Passed,
    /// The new version has passed, provided that the update of a pending peer fixes the error with this description.
    Provisional(String),
    /// The caller with this name must be restarted. The monitoring continues afterwards.
    Restart(String),
    /// The new version is not ready, but must not be stopped, because it may be upgrading its data.
    Leave(Failure),
}

#[derive(Default)]
pub(crate) struct Update {
    options: Options,
    before: Baseline,
    phase: Phase,
    /// When the current phase began. All times count from the start of the new containers.
    since: Duration,
    /// The minimum length of the current phase.
    span: Duration,
    /// The time at the beginning of the phase during which the callers' errors do not count.
    grace: Duration,
    /// The new version's request counts when the version became ready. Earlier errors came from the proxy.
    unready: Tally,
    /// The request counts of other hosts' instances, taken before the new version got its first request.
    siblings: Tally,
    startup: Startup,
    /// When the new version began to get traffic.
    serves_since: Duration,
    /// The old version's request count at `serves_since`.
    old_requests: u64,
    last_served: LastServed,
    drain: Drain,
    /// Whether the new version has begun to serve, and no test request still shows a missing backend. Until then, the new version
    /// may be upgrading its data.
    has_started: bool,
    /// The new version's request counts when the current phase began.
    earlier: Tally,
    /// The callers' request counts at the end of `grace`, and a few seconds ago (at `callers_at`). The second sample keeps the
    /// successes of a long phase from diluting recent errors.
    callers: [Routed; 2],
    callers_at: Duration,
    /// Whether any caller got a request while the new version was monitored.
    was_called: bool,
    /// Whether a container was restarted during the service's first start.
    has_crashed: bool,
    has_released_requests: bool,
    is_interrupted: bool,
    restarted: BTreeSet<String>,
    /// The last reason for waiting that was printed, and the time of that line.
    awaited: (String, Duration),
    rollback: rollback::Facts,
    /// The effects that the current step has produced so far.
    effects: Vec<Effect>,
}

impl Update {
    pub(crate) fn new(options: Options, before: Baseline) -> Self {
        Self {
            options,
            before,
            ..Self::default()
        }
    }

    pub(crate) fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        match (self.phase, input) {
            (_, Input::Interrupted) => self.is_interrupted = true,
            (_, Input::CallerRestarted) => self.excuse_callers(now),
            (_, Input::Start) => self.start(),
            (_, Input::ResumeRollback) => self.resume_rollback(),
            (_, Input::DataChanged(reason)) => self.keep_changed_data(&reason),
            (Phase::RollingBack(phase), input) => self.continue_rollback(now, phase, input),
            (_, Input::Saved { has_restore_point }) => self.queue_requests(has_restore_point),
            (Phase::Saving, Input::Failed(failure)) => self.refuse_unsaved(&failure),
            (_, Input::Done) => self.replace(),
            (
                _,
                Input::Created {
                    peers,
                    has_data,
                    restarts,
                },
            ) => {
                (self.options.peers, self.options.has_data) = (peers, has_data);
                (self.options.restarts, self.phase) = (restarts, Phase::Starting);
                self.observe_again();
            }
            (_, Input::Observed(_) | Input::RollBack(_)) if self.is_interrupted => {
                self.interrupt(now);
            }
            (_, Input::Observed(observation)) => self.follow(now, *observation),
            (_, Input::Finish) => self.finish(),
            (_, Input::Failed(failure) | Input::RollBack(failure)) => self.fail(failure),
        }
        effects.append(&mut self.effects);
    }

    pub(crate) const fn baseline(&self) -> &Baseline {
        &self.before
    }

    /// Whether observations should include activity samples, which show if the new containers are working on their data.
    pub(crate) const fn wants_activity(&self) -> bool {
        !self.has_started
    }

    fn follow(&mut self, now: Duration, mut observation: Observation) {
        if self.is_serving() {
            self.last_served
                .credit(now, &observation.served, &mut observation.probes);
        }
        match self.advance(now, &observation) {
            Ok(None) => {
                if !self.has_released_requests && self.is_reached(&observation) {
                    self.has_released_requests = true;
                    self.effects.push(Effect::ReleaseRequests);
                }
                self.observe_again();
            }
            Ok(Some(Decision::Restart(caller))) => {
                self.effects.push(Effect::RestartCaller(caller));
                self.effects.push(Effect::Observe(Focus::Update));
            }
            Ok(Some(Decision::Provisional(text))) => {
                self.say(format!(
                    "{text}; a rollback stays possible, since the update of that service may fix it"
                ));
                self.pause(true);
            }
            Ok(Some(Decision::Passed)) if self.options.shares_image && !self.options.has_data => {
                if !self.options.is_stop_first {
                    self.effects
                        .extend([Effect::StopOld, Effect::ReloadCallers]);
                }
                self.say("it can still be rolled back, until the other services with its image have passed");
                self.pause(false);
            }
            Ok(Some(Decision::Passed)) => self.finish(),
            Ok(Some(Decision::Leave(failure))) => self.leave(failure),
            Err(failure) => self.fail(failure),
        }
    }

    /// Sets the stages of the current phase, and asks for the next observation. The stages precede the step's other effects, so
    /// that a line about a new phase is already true when printed.
    fn observe_again(&mut self) {
        let (old, new) = match self.phase {
            Phase::Joining => (Stage::Serving, Stage::Serving),
            Phase::Monitoring => (Stage::Standby, Stage::Serving),
            Phase::DrainingOld | Phase::MonitoringAlone => (Stage::Draining, Stage::Serving),
            _ => (Stage::Serving, Stage::Held),
        };
        self.effects.insert(0, Effect::Stage { old, new });
        self.effects.push(Effect::Observe(Focus::Update));
    }

    fn pause(&mut self, awaits_caller: bool) {
        self.effects.extend([
            Effect::ReleaseRequests,
            Effect::End(Outcome::Pending { awaits_caller }),
        ]);
    }

    fn finish(&mut self) {
        if self.options.is_stop_first {
            self.effects.push(Effect::DiscardRestorePoint);
        } else if !self.options.is_first {
            self.effects.extend([
                Effect::ClearUnproven,
                Effect::RemoveOld,
                Effect::ReloadCallers,
            ]);
        }
        self.end(Outcome::Finished);
    }

    fn interrupt(&mut self, now: Duration) {
        let failure =
            Failure::new("the command was interrupted").hint("run it again to update the service");
        let is_ready = self.is_serving() || self.phase == Phase::Joining;
        if !self.has_started && self.startup.is_working(now) {
            self.leave(failure);
        } else if is_ready
            && self.options.has_restore_point
            && self.options.rolls_back
            && self.options.has_data
        {
            let outcome = "the new version is ready and keeps running, because the old one may not read what it has written to its volume";
            let hint = "run `muster deploy` again to finish the update, or deploy the earlier version to roll back";
            self.end(Outcome::Left(with_outcome(failure.hint(hint), outcome)));
        } else {
            self.fail(failure);
        }
    }

    /// Ends the update without a result, and leaves the new version running. The next run finds the same state as after a killed
    /// run. A first start fails instead.
    fn leave(&mut self, failure: Failure) {
        if self.options.is_first {
            return self.fail(failure);
        }
        self.show_new_logs();
        let name = &self.options.service;
        let hint = format!(
            "once `docker compose logs --follow {name}` shows the end of that, run `muster deploy` again; to roll back, run `docker compose stop {name}`, restore the data, and deploy the earlier version"
        );
        let failure = with_outcome(
            failure,
            "it is left running, because it may be upgrading its data",
        );
        self.end(Outcome::Left(failure.hint(hint)));
    }

    fn end(&mut self, outcome: Outcome) {
        self.effects.extend([Effect::Close, Effect::End(outcome)]);
    }

    fn show_new_logs(&mut self) {
        if !self.is_interrupted {
            self.effects.push(Effect::ShowNewLogs);
        }
    }

    /// Whether the new containers are ready and have their records.
    const fn is_serving(&self) -> bool {
        matches!(
            self.phase,
            Phase::Monitoring | Phase::DrainingOld | Phase::MonitoringAlone
        )
    }

    fn say(&mut self, line: impl Into<String>) {
        self.effects.push(Effect::Say(line.into()));
    }

    /// Prints the reason for a wait that takes longer than usual. A short wait is normal, because agents report every 3 s.
    fn wait(&mut self, now: Duration, reason: String) {
        let (last, told_at) = &self.awaited;
        let is_due = last.is_empty() || (*last != reason && now >= *told_at + REPEAT_INTERVAL);
        if now - self.since >= 2 * SETTLE && is_due {
            self.say(format!("waiting: {reason}"));
            self.awaited = (reason, now);
        }
    }

    fn enter(&mut self, phase: Phase, span: Duration, now: Duration, observation: &Observation) {
        (self.phase, self.since, self.span, self.grace) = (phase, now, span, Duration::ZERO);
        (self.earlier, self.awaited) = (sum(&observation.new), Default::default());
        self.callers = [observation.callers.clone(), observation.callers.clone()];
    }
}

/// Appends `outcome`, which says which version runs now, to the failure's message. Adds a hint if the failure has none.
pub(crate) fn with_outcome(failure: Failure, outcome: &str) -> Failure {
    let hint = failure.hint.unwrap_or_else(|| "correct the image or the file, and deploy again; `docker compose up` would start this version".to_owned());
    Failure::new(format!("{}; {outcome}", failure.message)).hint(hint)
}
