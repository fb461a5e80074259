//! `--exec` in `simulate --proxies`: confd's real supervisor machine runs the proxy. This file plays
//! `confd/deliver/src/supervisor.rs` and `confd/daemon/src/daemon/run/supervised.rs`. Without `--exec`, its methods do nothing.

use std::time::Duration;

use confd_decide::agent::{Effect, LastGood};
use confd_decide::child::{self, Ending, Failure, Input, Settings};

use super::setup::Reload;
use super::shell::Work;
use super::{EXIT_WITHIN, World};
use crate::invariants::followed::Files;

/// How long the proxy waits for new files before it starts on its last good ones.
const NEW_FILES_WAIT: Duration = Duration::from_secs(2);
const STOP_SIGNAL: &str = "TERM";

pub(super) struct Supervisor {
    machine: child::Machine,
    is_held: bool,
    /// The agent has not heard of the last start yet.
    has_started: bool,
}

impl World {
    pub(super) fn enable_exec(&mut self) {
        if !self.setup.is_exec() {
            return;
        }
        let settings = Settings {
            command: "proxy".to_owned(),
            reload_signal: (self.setup.reload == Reload::ExecSignal).then_some("HUP"),
            stop_signal: STOP_SIGNAL,
            kill_timeout: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(10),
            env_file: None,
            env_from_file: None,
            only: None,
        };
        self.confd.machine.enable_exec(None);
        self.confd.supervisor = Some(Supervisor {
            machine: child::Machine::new(settings, self.rng.next()),
            is_held: false,
            has_started: false,
        });
    }

    /// The first start by this confd.
    pub(super) fn start_child(&mut self) {
        self.report(self.followed.check_start(&self.disk));
        self.notify_child();
    }

    pub(super) fn notify_child(&mut self) {
        self.supervise(Input::Changed);
    }

    pub(super) fn revive(&mut self) {
        if self.child_failure().is_some_and(|failure| failure.is_down) {
            self.notify_child();
        }
    }

    pub(super) fn child_failed(&mut self) {
        if self.confd.supervisor.is_some() {
            self.note_failure();
            self.followed.crashed();
            self.postpone_to(self.disturbed_at + EXIT_WITHIN);
            self.supervise(Input::Exited(Ending::Error));
        }
    }

    pub(super) fn child_killed(&mut self) {
        if self.confd.supervisor.is_some() {
            self.followed.failed(&Files::new());
            self.followed.crashed();
            self.postpone_to(self.now + EXIT_WITHIN);
            self.supervise(Input::Exited(Ending::Interrupted));
        }
    }

    pub(super) fn tick_supervisor(&mut self) {
        self.supervise(Input::Tick);
    }

    pub(super) fn child_failure(&self) -> Option<Failure> {
        self.confd.supervisor.as_ref()?.machine.failure("an error")
    }

    fn supervise(&mut self, input: Input) {
        let (now, mut effects) = (self.uptime(), Vec::new());
        let Some(supervisor) = &mut self.confd.supervisor else {
            return;
        };
        supervisor.machine.step(now, input, &mut effects);
        supervisor.has_started |= effects.contains(&child::Effect::Start);
        for effect in effects {
            match effect {
                child::Effect::Start => self.start_proxy(),
                child::Effect::Signal(STOP_SIGNAL) | child::Effect::Kill => {
                    self.proxy.stop();
                    self.supervise(Input::Exited(Ending::Success));
                }
                // `drivers.rs` reloads the proxy, because it needs the result.
                child::Effect::Signal(_) => {}
            }
        }
        if input != Input::Tick {
            self.soon(Work::Tick);
        }
    }

    /// Passes the supervisor's newest report to the agent.
    pub(super) fn follow_service(&mut self) {
        let (now, failure) = (self.uptime(), self.child_failure());
        let machine = &mut self.confd.machine;
        if failure.as_ref() != machine.service_failure() {
            machine.set_service_failure(now, failure);
        }
        let supervisor = self.confd.supervisor.as_mut();
        if supervisor.is_some_and(|supervisor| std::mem::take(&mut supervisor.has_started)) {
            machine.expect_start_checks();
        }
    }

    /// Ends each step of the agent. Returns when the next is due, if nothing happens before.
    pub(super) fn run_exec(&mut self, effects: &mut Vec<Effect>) -> Option<Duration> {
        self.confd.supervisor.as_ref()?;
        let now = self.uptime();
        let due = if self.confd.machine.awaits_service() {
            self.start_when_ready(effects)
        } else {
            self.confd.machine.record_trials(now, effects)
        };
        let is_held = self.confd.machine.holds_restart(now);
        if std::mem::replace(&mut self.confd.supervisor.as_mut()?.is_held, is_held) != is_held {
            self.supervise(Input::Hold(is_held));
        }
        let restart = self.confd.supervisor.as_ref()?.machine.next_deadline();
        due.into_iter().chain(restart).min()
    }

    fn start_when_ready(&mut self, effects: &mut Vec<Effect>) -> Option<Duration> {
        self.confd.machine.snapshot()?;
        self.confd.machine.start_service(effects);
        if !self.confd.machine.awaits_service() {
            return None;
        }
        if self.uptime() < NEW_FILES_WAIT {
            return Some(NEW_FILES_WAIT);
        }
        let files = self.confd.machine.last_good_files()?;
        if files.unclaimed.len() >= files.broken
            && files.resources.iter().all(|last| self.reinstate(last))
        {
            self.confd.machine.start_service_now(effects);
        }
        None
    }

    /// Makes sure that the last good content is in place, and returns whether it is.
    fn reinstate(&mut self, last: &LastGood) -> bool {
        if last.content.is_some() && last.is_newest && self.disk.contains_key(&last.name) {
            return true;
        }
        let copy = last
            .content
            .and_then(|content| self.state.copies.get(&content))
            .cloned();
        let is_found = copy.is_some() == last.content.is_some();
        if is_found {
            self.place(&last.name, copy);
        }
        is_found
    }
}
