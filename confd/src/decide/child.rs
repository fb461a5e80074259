//! Pure: Supervises the `--exec` child: starts it when all files are in place, signals or restarts it after a change,
//! restarts it with backoff when it exits, and stops it with confd.
//! ```text
//!   waiting ─ files ready ─► running ─ exit ─► backoff ─ delay ─► running
//!                             │   └─ change ─► signal, or stopping ─ exit ─► running
//!                             └─ stop ─► stopping ─ exit ─► stopped
//! ```
//! Level-triggered: it only tracks whether the child has seen the current files. It uses no processes and no clock.

use std::path::PathBuf;
use std::time::Duration;

use store_client::backoff::Backoff;

/// Restart backoff. 500 ms avoids a busy loop; 30 s bounds the delay once the service can start again.
const RESTART: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// A child that runs this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Command for `/bin/sh`.
    pub command: String,
    /// Reload signal, without `SIG`; `None` restarts the child instead.
    pub reload_signal: Option<&'static str>,
    /// Stop signal, without `SIG`.
    pub stop_signal: &'static str,
    /// Time between the stop signal and `SIGKILL`.
    pub kill_timeout: Duration,
    /// File of environment variables, read at each start.
    pub env_file: Option<PathBuf>,
    /// The only resource that the child reads; `None` means all.
    pub only: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// All files are in place for the first time, or a file that the child reads has changed.
    Changed,
    /// The child exited or failed to start.
    Exited,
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
    Backoff { until: Duration },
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
    stopping: bool,
    backoff: Backoff,
}

impl Machine {
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            phase: Phase::Waiting,
            version: 0,
            notified: 0,
            stopping: false,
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

    /// Whether the child is running and has been started or signalled since the last change.
    pub fn is_up_to_date(&self) -> bool {
        matches!(self.phase, Phase::Running { .. }) && self.notified == self.version
    }

    /// When [`Input::Tick`] is due.
    pub fn next_deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::Stopping {
                kill_at,
                killed: false,
            } => Some(kill_at),
            Phase::Backoff { until } => Some(until),
            _ => None,
        }
    }

    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Changed => self.version += 1,
            Input::Exited => self.on_exit(now),
            Input::Stop => self.stopping = true,
            Input::Tick => {}
        }
        self.reconcile(now, effects);
    }

    fn on_exit(&mut self, now: Duration) {
        self.phase = match self.phase {
            Phase::Running { since } => {
                if now.saturating_sub(since) >= STABLE_AFTER {
                    self.backoff.reset();
                }
                Phase::Backoff {
                    until: now + self.backoff.delay(),
                }
            }
            // The exit was requested, so restart without backoff.
            Phase::Stopping { .. } => Phase::Waiting,
            other => other,
        };
    }

    fn reconcile(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let may_start = match self.phase {
            Phase::Waiting => true,
            Phase::Backoff { until } => until <= now,
            _ => false,
        };
        match self.phase {
            Phase::Waiting | Phase::Backoff { .. } if self.stopping => self.phase = Phase::Stopped,
            Phase::Waiting | Phase::Backoff { .. } if may_start && self.version > 0 => {
                self.notified = self.version;
                self.phase = Phase::Running { since: now };
                effects.push(Effect::Start);
            }
            Phase::Running { .. } if self.stopping => self.stop_child(now, effects),
            Phase::Running { .. } if self.notified != self.version => {
                match self.settings.reload_signal {
                    Some(signal) => {
                        self.notified = self.version;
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
        self.phase = Phase::Stopping {
            kill_at: now + self.settings.kill_timeout,
            killed: false,
        };
        effects.push(Effect::Signal(self.settings.stop_signal));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(reload_signal: Option<&'static str>) -> Machine {
        let settings = Settings {
            command: "x".to_owned(),
            reload_signal,
            stop_signal: "TERM",
            kill_timeout: Duration::from_secs(5),
            env_file: None,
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
                (10, Input::Exited),
            ],
        );
        let term = "Signal(\"TERM\")";
        let hup = "Signal(\"HUP\")";
        assert_eq!(lines, ["", "Start", "", hup, term, "", "Kill", "", ""]);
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
                (2, Input::Exited),
                (3, Input::Tick),
            ],
        );
        assert_eq!(lines, ["Start", "Signal(\"TERM\")", "", "Start", ""]);
    }

    #[test]
    fn a_child_that_exits_is_restarted_with_growing_backoff() {
        let mut child = machine(Some("HUP"));
        let mut effects = Vec::new();
        let mut now = Duration::ZERO;
        let mut waits = Vec::new();
        child.step(now, Input::Changed, &mut effects);
        for _ in 0..8 {
            child.step(now, Input::Exited, &mut effects);
            let due = child.next_deadline().unwrap();
            waits.push(due - now);
            // A change does not start it before; it reads all when it starts.
            child.step(now, Input::Changed, &mut effects);
            now = due;
            child.step(now, Input::Tick, &mut effects);
        }
        assert_eq!(effects, [Effect::Start; 9]);
        assert!(waits[0] < Duration::from_secs(1) && waits[7] > Duration::from_secs(10));
        // A stable run resets the backoff.
        child.step(now + STABLE_AFTER, Input::Exited, &mut effects);
        let wait = child.next_deadline().unwrap() - now - STABLE_AFTER;
        assert!(wait < Duration::from_secs(1));
        child.step(now + STABLE_AFTER, Input::Stop, &mut effects);
        assert!(child.is_stopped());
    }
}
