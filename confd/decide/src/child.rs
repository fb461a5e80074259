//! Pure: Supervises the `--exec` child: starts it when all files are in place, signals or restarts it after a change,
//! restarts it with backoff when it exits, and stops it with confd.
//! ```text
//!   waiting ─ files ready ─► running ─ exit ─► backoff ─ delay ─► running
//!                             │   └─ change ─► signal, or stopping ─ exit ─► running
//!                             └─ stop ─► stopping ─ exit ─► stopped
//! ```
//! Level-triggered: it only tracks whether the child has seen the current files. It uses no processes and no clock.
//! It also judges whether the child is failing, and whether its files may be the cause.

use std::path::PathBuf;
use std::time::Duration;

use store_client::backoff::Backoff;

/// Restart backoff. 500 ms avoids a busy loop; 30 s bounds the delay once the service can start again.
const RESTART: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// The longest that a rollback delays a restart. The disk may hang, and the exit may have had another cause.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// A child that runs this long resets the backoff.
pub const STABLE_AFTER: Duration = Duration::from_secs(10);
/// An exit this soon after a change is attributed to the change. 30 s covers the start of a slow runtime.
pub(crate) const TRIAL: Duration = Duration::from_secs(30);
/// A child has recovered from one exit when it has run twice as long as before, and this much longer.
pub(crate) const RECOVERY_MARGIN: Duration = Duration::from_secs(1);
/// A child that outlives a reload signal by this long handles that signal.
pub const SIGNAL_SURVIVAL: Duration = Duration::from_secs(1);

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// With status 0.
    Success,
    /// With status 0, leaving processes that go on in its process group.
    Detached,
    /// While the program goes on in the background, where confd cannot reach it. A further start usually fails, because
    /// that process holds the port or lock.
    Background,
    /// By a signal that usually comes from another process.
    Interrupted,
    /// With another status, by a crash, or before it could start.
    Error,
}

/// The child has exited by itself, and has not recovered yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// How it ended, such as `exit status: 1`.
    pub cause: String,
    /// It waits for its restart.
    pub is_down: bool,
    /// It is down, and it failed after it had read the current files.
    pub blames_files: bool,
    /// Each exit in this series was an [`Ending::Error`], so nobody seems to have stopped it.
    pub is_crash: bool,
    /// The length of that run.
    pub ran: Duration,
}

impl Failure {
    pub fn message(&self) -> String {
        format!("the --exec service has exited ({})", self.cause)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Command for `/bin/sh`.
    pub command: String,
    /// Reload signal, without `SIG`; `None` restarts the child instead.
    pub reload_signal: Option<&'static str>,
    /// Stop signal, without `SIG`.
    pub stop_signal: &'static str,
    /// Time between the stop signal and `SIGKILL` at a restart.
    pub kill_timeout: Duration,
    /// The same when confd stops.
    pub stop_timeout: Duration,
    /// File of environment variables, read at each start.
    pub env_file: Option<PathBuf>,
    /// The file that the resource of `--env-from` writes; `env_file` overrides it.
    pub env_from_file: Option<PathBuf>,
    /// The only resource that the child reads; `None` means all.
    pub only: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// All files are in place for the first time, or a file that the child reads has changed.
    Changed,
    /// The child exited or failed to start.
    Exited(Ending),
    /// Whether the files may be about to be rolled back. A child that has failed on them waits for that.
    Hold(bool),
    /// The child was passed the signal at which it stops. It gets no further reload, and confd ends with it.
    StopForwarded,
    /// The child was passed a signal at which some programs stop. confd ends if it soon exits with status 0.
    SignalForwarded,
    /// The child was passed any other signal, so an exit no longer answers an earlier one.
    OtherForwarded,
    /// confd is shutting down.
    Stop,
    /// [`Machine::next_deadline`] has passed.
    Tick,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Start the child, and report its exit with [`Input::Exited`].
    Start,
    /// Send this signal to the child.
    Signal(&'static str),
    /// Kill the child and all processes that it started.
    Kill,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting,
    Running { since: Duration },
    Stopping { kill_at: Duration, killed: bool },
    Backoff { until: Duration, latest: Duration },
    Stopped,
}

#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    phase: Phase,
    /// Version of the files; 0 until all are in place.
    version: u64,
    /// The version that the child was last started with or signalled for.
    notified: u64,
    /// The version that the child was last started with.
    started_with: u64,
    /// When this run got its first reload signal.
    signalled_at: Option<Duration>,
    /// Unrequested exits since the last change or the last run that outlasted [`TRIAL`].
    exits: u32,
    /// The length of the last run that ended by itself, until the child has recovered.
    failed_after: Option<Duration>,
    blames_files: bool,
    is_crash: bool,
    /// See [`Input::Hold`].
    is_held: bool,
    /// The child has ended with status 0 before any change, so that ending says nothing about its files.
    is_short_lived: bool,
    stopping: bool,
    /// See [`Input::StopForwarded`].
    is_leaving: bool,
    /// When this run last got [`Input::SignalForwarded`].
    forwarded_at: Option<Duration>,
    backoff: Backoff,
}

impl Machine {
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            phase: Phase::Waiting,
            version: 0,
            notified: 0,
            started_with: 0,
            signalled_at: None,
            exits: 0,
            failed_after: None,
            blames_files: false,
            is_crash: false,
            is_held: false,
            is_short_lived: false,
            stopping: false,
            is_leaving: false,
            forwarded_at: None,
            backoff: Backoff::new(RESTART.0, RESTART.1, seed),
        }
    }

    /// Whether the shutdown is complete.
    pub fn is_stopped(&self) -> bool {
        self.phase == Phase::Stopped
    }

    /// Whether the child was sent the stop signal and has not exited yet.
    pub fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. })
    }

    /// Whether this exit answers a forwarded signal.
    pub fn ends_with(&self, now: Duration, ending: Ending) -> bool {
        let is_soon = self
            .forwarded_at
            .is_some_and(|at| now <= at + self.settings.kill_timeout);
        self.is_leaving || (is_soon && matches!(ending, Ending::Success | Ending::Detached))
    }

    /// Replaces [`Settings::reload_signal`].
    pub fn set_reload_signal(&mut self, signal: Option<&'static str>) {
        self.settings.reload_signal = signal;
    }

    /// Whether the child is running and has been started or signalled since the last change.
    pub fn is_up_to_date(&self) -> bool {
        matches!(self.phase, Phase::Running { .. }) && self.notified == self.version
    }

    /// The child's failure, if it has one; `cause` describes its last exit.
    pub fn failure(&self, cause: &str) -> Option<Failure> {
        let is_down = matches!(self.phase, Phase::Backoff { .. });
        self.failed_after.map(|ran| Failure {
            cause: cause.to_owned(),
            is_down,
            blames_files: is_down && self.blames_files,
            is_crash: self.is_crash,
            ran,
        })
    }

    /// When the running child will have recovered from its last exit.
    fn recovers_at(&self) -> Option<Duration> {
        let (Phase::Running { since }, Some(ran)) = (self.phase, self.failed_after) else {
            return None;
        };
        let needed = match self.exits {
            _ if ran >= TRIAL => Duration::ZERO,
            0 | 1 => (ran * 2 + RECOVERY_MARGIN).min(STABLE_AFTER),
            _ => (ran * 2).max(STABLE_AFTER),
        };
        Some(since + needed)
    }

    /// When the backoff ends.
    fn restarts_at(&self) -> Option<Duration> {
        match self.phase {
            Phase::Backoff { latest, .. } if self.is_held && self.blames_files => Some(latest),
            Phase::Backoff { until, .. } => Some(until),
            _ => None,
        }
    }

    /// When [`Input::Tick`] is due.
    pub fn next_deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::Stopping {
                kill_at,
                killed: false,
            } => Some(kill_at),
            Phase::Backoff { .. } => self.restarts_at(),
            _ => self.recovers_at(),
        }
    }

    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Changed => self.on_change(),
            Input::Exited(ending) => self.on_exit(now, ending),
            Input::Hold(is_held) => self.on_hold(now, is_held),
            Input::StopForwarded => self.is_leaving = true,
            Input::SignalForwarded => self.forwarded_at = (!self.is_stopping()).then_some(now),
            Input::OtherForwarded => self.forwarded_at = None,
            Input::Stop => self.on_stop(now),
            Input::Tick => {}
        }
        self.reconcile(now, effects);
        if self.recovers_at().is_some_and(|at| at <= now) {
            self.failed_after = None;
        }
    }

    /// A restart that is under way becomes a stop, with the time of a stop.
    fn on_stop(&mut self, now: Duration) {
        let was_stopping = std::mem::replace(&mut self.stopping, true);
        if let Phase::Stopping { kill_at, .. } = &mut self.phase
            && !was_stopping
        {
            *kill_at = now + self.settings.stop_timeout;
        }
    }

    /// The new files may mend a failing child, so it starts at once.
    fn on_change(&mut self) {
        self.version += 1;
        self.exits = 0;
        self.backoff.reset();
        if matches!(self.phase, Phase::Backoff { .. }) {
            self.phase = Phase::Waiting;
        }
    }

    /// A reload follows the restored files and starts the child. The end of a hold leaves time for it, because a reload
    /// command would fail on a child that is just starting.
    fn on_hold(&mut self, now: Duration, is_held: bool) {
        let was_held = std::mem::replace(&mut self.is_held, is_held);
        if let Phase::Backoff { until, latest } = &mut self.phase
            && was_held
            && self.blames_files
        {
            *until = (now + RESTART.0).clamp(*until, *latest);
        }
    }

    /// Only a child that has read the current files can blame them: a program without a handler exits at the reload signal,
    /// and then starts well. An exit that another process may have caused has to repeat itself.
    fn judge(&mut self, now: Duration, ran: Duration, ending: Ending) {
        let has_handler = self
            .signalled_at
            .is_some_and(|at| now > at + SIGNAL_SURVIVAL);
        self.exits = match ran < TRIAL {
            true => self.exits.saturating_add(1),
            false => 1,
        };
        self.is_short_lived |= ending == Ending::Success && self.version == 1;
        self.failed_after = (ending != Ending::Detached).then_some(ran);
        self.is_crash = ending == Ending::Error && (self.exits == 1 || self.is_crash);
        self.blames_files = (self.started_with == self.version || has_handler)
            && match ending {
                Ending::Error => true,
                Ending::Interrupted => self.exits > 1,
                Ending::Success => self.exits > 1 && !self.is_short_lived,
                Ending::Detached | Ending::Background => false,
            };
    }

    fn on_exit(&mut self, now: Duration, ending: Ending) {
        self.phase = match self.phase {
            _ if self.ends_with(now, ending) => Phase::Stopped,
            Phase::Running { since } => {
                let ran = now.saturating_sub(since);
                self.judge(now, ran, ending);
                if ran >= STABLE_AFTER {
                    self.backoff.reset();
                }
                let until = now + self.backoff.delay();
                Phase::Backoff {
                    until,
                    latest: until + HOLD_MAX,
                }
            }
            // The exit was requested, so restart without backoff.
            Phase::Stopping { .. } => Phase::Waiting,
            other => other,
        };
    }

    fn reconcile(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let may_start = self.restarts_at().is_none_or(|at| at <= now);
        match self.phase {
            Phase::Waiting | Phase::Backoff { .. } if self.stopping || self.is_leaving => {
                self.phase = Phase::Stopped;
            }
            Phase::Waiting | Phase::Backoff { .. } if may_start && self.version > 0 => {
                self.notified = self.version;
                self.started_with = self.version;
                self.signalled_at = None;
                self.forwarded_at = None;
                self.phase = Phase::Running { since: now };
                effects.push(Effect::Start);
            }
            Phase::Running { .. } if self.stopping => self.stop_child(now, effects),
            Phase::Running { .. } if self.notified != self.version && !self.is_leaving => {
                // An exit may now be the answer to the reload.
                self.forwarded_at = None;
                match self.settings.reload_signal {
                    Some(signal) => {
                        self.notified = self.version;
                        self.signalled_at.get_or_insert(now);
                        effects.push(Effect::Signal(signal));
                    }
                    None => self.stop_child(now, effects),
                }
            }
            Phase::Stopping {
                kill_at,
                killed: false,
            } if kill_at <= now => {
                self.phase = Phase::Stopping {
                    kill_at,
                    killed: true,
                };
                effects.push(Effect::Kill);
            }
            _ => {}
        }
    }

    fn stop_child(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let timeout = if self.stopping {
            self.settings.stop_timeout
        } else {
            self.settings.kill_timeout
        };
        self.phase = Phase::Stopping {
            kill_at: now + timeout,
            killed: false,
        };
        effects.push(Effect::Signal(self.settings.stop_signal));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRASHED: Input = Input::Exited(Ending::Error);

    fn machine(reload_signal: Option<&'static str>) -> Machine {
        let settings = Settings {
            command: "x".to_owned(),
            reload_signal,
            stop_signal: "TERM",
            kill_timeout: Duration::from_secs(5),
            stop_timeout: Duration::from_secs(6),
            env_file: None,
            env_from_file: None,
            only: None,
        };
        Machine::new(settings, 1)
    }

    /// Feeds inputs at the given seconds. Returns the effects, one line per input.
    fn effects_of(machine: &mut Machine, inputs: &[(u64, Input)]) -> Vec<String> {
        let step = |(at, input): &(u64, Input)| {
            let mut effects = Vec::new();
            machine.step(Duration::from_secs(*at), *input, &mut effects);
            let words: Vec<String> = effects.iter().map(|effect| format!("{effect:?}")).collect();
            words.join(" ")
        };
        inputs.iter().map(step).collect()
    }

    #[test]
    fn the_child_starts_when_all_files_exist_and_is_signalled_on_changes() {
        let mut child = machine(Some("HUP"));
        let lines = effects_of(
            &mut child,
            &[
                (0, Input::Tick),
                (1, Input::Changed),
                (2, Input::Tick),
                (3, Input::Changed),
                (4, Input::Stop),
                (5, Input::Tick),
                (9, Input::Tick),
                (10, Input::Tick),
                (10, CRASHED),
            ],
        );
        let term = "Signal(\"TERM\")";
        let hup = "Signal(\"HUP\")";
        assert_eq!(lines, ["", "Start", "", hup, term, "", "", "Kill", ""]);
        assert!(child.is_stopped());
    }

    #[test]
    fn a_child_without_a_reload_signal_is_stopped_before_its_restart() {
        let mut child = machine(None);
        let lines = effects_of(
            &mut child,
            &[
                (0, Input::Changed),
                (1, Input::Changed),
                (1, Input::Changed),
                (2, CRASHED),
                (3, Input::Tick),
            ],
        );
        assert_eq!(lines, ["Start", "Signal(\"TERM\")", "", "Start", ""]);
    }

    #[test]
    fn a_stop_during_a_restart_has_its_own_timeout() {
        let mut child = machine(None);
        effects_of(&mut child, &[(0, Input::Changed), (1, Input::Changed)]);
        assert_eq!(child.next_deadline(), Some(Duration::from_secs(6)));
        effects_of(&mut child, &[(4, Input::Stop), (5, Input::Stop)]);
        assert_eq!(child.next_deadline(), Some(Duration::from_secs(10)));
    }

    #[test]
    fn a_child_that_exits_is_restarted_with_growing_backoff() {
        let mut child = machine(Some("HUP"));
        let mut effects = Vec::new();
        let mut now = Duration::ZERO;
        let mut waits = Vec::new();
        child.step(now, Input::Changed, &mut effects);
        for _ in 0..8 {
            child.step(now, CRASHED, &mut effects);
            let due = child.next_deadline().unwrap();
            waits.push(due - now);
            now = due;
            child.step(now, Input::Tick, &mut effects);
        }
        assert_eq!(effects, [Effect::Start; 9]);
        assert!(waits[0] < Duration::from_secs(1) && waits[7] > Duration::from_secs(10));
        // A stable run resets the backoff.
        child.step(now + STABLE_AFTER, CRASHED, &mut effects);
        let wait = child.next_deadline().unwrap() - now - STABLE_AFTER;
        assert!(wait < Duration::from_secs(1));
        child.step(now + STABLE_AFTER, Input::Stop, &mut effects);
        assert!(child.is_stopped());
    }

    #[test]
    fn only_an_exit_that_answers_a_forwarded_signal_ends_the_supervision() {
        use Input::{Changed, SignalForwarded, StopForwarded};
        let ended = Input::Exited(Ending::Success);
        for (inputs, expected) in [
            (
                &[
                    (1, StopForwarded),
                    (2, Changed),
                    (90, Input::Tick),
                    (90, CRASHED),
                ][..],
                true,
            ),
            (&[(1, CRASHED), (1, StopForwarded)], true),
            (&[(1, SignalForwarded), (2, ended)], true),
            (&[(1, SignalForwarded), (2, CRASHED)], false),
            (&[(1, SignalForwarded), (9, ended)], false),
        ] {
            let mut child = machine(Some("HUP"));
            effects_of(&mut child, &[(0, Changed)]);
            assert_eq!(effects_of(&mut child, inputs).concat(), "");
            assert_eq!(child.is_stopped(), expected, "{inputs:?}");
        }
    }

    #[test]
    fn a_change_ends_the_backoff() {
        let mut child = machine(None);
        let inputs = [(0, Input::Changed), (0, CRASHED), (0, Input::Changed)];
        assert_eq!(effects_of(&mut child, &inputs), ["Start", "", "Start"]);
    }

    #[test]
    fn a_hold_delays_only_the_restart_on_failed_files_and_not_for_long() {
        use Input::{Changed, Hold, Tick};
        let killed = Input::Exited(Ending::Interrupted);
        // In each case, only the last input starts the child.
        for inputs in [
            &[(0, CRASHED), (3, Tick), (3, Changed)][..],
            &[(0, CRASHED), (3, Hold(false)), (4, Tick)],
            &[(0, CRASHED), (5, Tick), (6, Tick)],
            &[
                (0, CRASHED),
                (5, Hold(false)),
                (5, Hold(true)),
                (6, Hold(false)),
            ],
            &[(0, killed), (1, Tick)],
        ] {
            let mut child = machine(None);
            effects_of(&mut child, &[(0, Changed), (0, Hold(true))]);
            let lines = effects_of(&mut child, inputs);
            let start = lines.iter().position(|line| line == "Start");
            assert_eq!(start, Some(inputs.len() - 1), "{inputs:?}");
        }
    }

    #[test]
    fn only_a_failed_start_blames_the_files() {
        use Ending::{Background, Detached, Error, Interrupted, Success};
        // The exits that follow a change, and whether each blames the files.
        for (signal, exits) in [
            (None, &[(Error, true)][..]),
            (None, &[(Interrupted, false), (Interrupted, true)]),
            (None, &[(Success, false), (Success, true)]),
            (None, &[(Detached, false), (Detached, false)]),
            (None, &[(Background, false), (Background, false)]),
            (Some("HUP"), &[(Error, false), (Error, true)]),
        ] {
            let mut child = machine(signal);
            effects_of(&mut child, &[(0, Input::Changed), (1, Input::Changed)]);
            if signal.is_none() {
                effects_of(&mut child, &[(1, Input::Exited(Interrupted))]);
                assert_eq!(child.failure(""), None, "the exit was requested");
            }
            for (at, (ending, expected)) in (1..).zip(exits) {
                effects_of(&mut child, &[(at * 2, Input::Exited(*ending))]);
                let blames = child.failure("").is_some_and(|one| one.blames_files);
                assert_eq!(blames, *expected, "{signal:?} {exits:?}");
                effects_of(&mut child, &[(at * 2 + 1, Input::Tick)]);
            }
        }
    }

    #[test]
    fn an_error_after_a_signal_blames_the_files_if_the_child_handles_that_signal() {
        for (signals, exit, expected) in [(&[5][..], 5, false), (&[5], 8, true), (&[5, 9], 9, true)]
        {
            let mut child = machine(Some("HUP"));
            for at in [0].iter().chain(signals) {
                effects_of(&mut child, &[(*at, Input::Changed)]);
            }
            effects_of(&mut child, &[(exit, CRASHED)]);
            let blames = child.failure("").is_some_and(|one| one.blames_files);
            assert_eq!(blames, expected, "{signals:?} {exit}");
        }
    }

    #[test]
    fn a_program_that_always_ends_with_0_blames_no_files() {
        let mut child = machine(None);
        let ended = Input::Exited(Ending::Success);
        let inputs = [
            Input::Changed,
            ended,
            Input::Changed,
            ended,
            Input::Tick,
            ended,
        ];
        effects_of(&mut child, &(0..).zip(inputs).collect::<Vec<_>>());
        assert!(child.failure("").is_some_and(|one| !one.blames_files));
    }

    #[test]
    fn a_child_in_a_crash_loop_is_failing_between_its_exits() {
        let mut child = machine(None);
        effects_of(&mut child, &[(0, Input::Changed)]);
        for start in [0, 4, 8] {
            let inputs = [(3, CRASHED), (4, Input::Tick), (7, Input::Tick)];
            effects_of(&mut child, &inputs.map(|(at, input)| (start + at, input)));
            assert!(child.failure("").is_some_and(|one| !one.is_down));
        }
        let recovered = child.next_deadline().unwrap();
        child.step(recovered, Input::Tick, &mut Vec::new());
        assert_eq!((child.failure(""), child.next_deadline()), (None, None));
    }
}
