//! The world of `simulate --proxies`: one confd keeps the files of a user's proxy current, while instances, settings and
//! templates change, and the proxy, confd and the host stop and start.
//!
//! There is no store, so every delay is confd's own, and the invariants of `invariants/followed.rs` can be checked between
//! the faults. This file has the events and says when each invariant is due.

mod drivers;
mod exec;
mod inputs;
mod proxy;
mod setup;
mod shell;
mod state_folder;

use std::collections::BTreeMap;

use self::inputs::Inputs;
use self::proxy::Proxy;
use self::setup::{Reload, Setup};
use self::shell::{Confd, Work};
use self::state_folder::StateFolder;
use crate::clock::Time;
use crate::invariants::followed::{self, Files, Followed, Rest};
use crate::invariants::{Check, broken};
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::run::Options;

/// The changes and faults of one run.
const EVENTS: u64 = 120;
/// confd's `--interval`.
const RESYNC: Time = 600 * SECOND;
/// After a change: confd's longest quiet period, with time for a pass that tries several files.
const CHANGE_WITHIN: Time = 10 * SECOND;
/// After a fault: confd's longest retry delay, with time for the pass.
const RECOVERY_WITHIN: Time = 45 * SECOND;
/// After an exit under `--exec`, confd applies the files that it has rolled back one at a time, up to 30 s apart.
const EXIT_WITHIN: Time = 2 * RECOVERY_WITHIN;
/// Under `--exec`, an exit undoes the changes of the last 30 s.
const TRIAL: Time = 35 * SECOND;
/// confd is at rest when it has run no step for this long. No pass waits so long for a shared reload.
const REST_AFTER: Time = 3 * SECOND;

enum Event {
    /// A random change or fault.
    Disturb,
    StartConfd,
    StartProxy,
    KillProxy,
    /// After all errors have been fixed.
    HangUp,
    /// The start with this number ends.
    FinishStart(u64),
    /// haproxy's new worker of the reload with this number has loaded.
    FinishReload(u64),
    /// Ends with the process of confd.
    Confd(Work),
    /// An invariant may be due.
    Check,
}

pub(crate) struct World {
    options: Options,
    rng: Rng,
    setup: Setup,
    pub(crate) now: Time,
    /// By time and order of creation.
    queue: BTreeMap<(Time, u64), Event>,
    created: u64,
    pub(crate) steps: u64,
    pub(crate) faults: u64,
    pub(crate) placed: u64,
    disturbed_at: Time,
    /// When confd must have dealt with all events so far.
    due_at: Time,
    /// When confd was last found at rest.
    rested_at: Time,
    is_last_hang_up_sent: bool,
    inputs: Inputs,
    disk: Files,
    proxy: Proxy,
    confd: Confd,
    state: StateFolder,
    followed: Followed,
    /// The first violation.
    result: Check,
}

impl World {
    pub(crate) fn new(seed: u64, options: Options) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            options,
            setup: Setup::draw(&mut rng),
            now: 0,
            queue: BTreeMap::new(),
            created: 0,
            steps: 0,
            faults: 0,
            placed: 0,
            disturbed_at: 0,
            due_at: 0,
            rested_at: 0,
            is_last_hang_up_sent: false,
            inputs: Inputs::new(&mut rng),
            disk: Files::new(),
            proxy: Proxy::default(),
            confd: Confd::stopped(),
            state: StateFolder::default(),
            followed: Followed::default(),
            result: Ok(()),
            rng,
        }
    }

    pub(crate) fn live(&mut self) -> Check {
        self.trace(format_args!("{:?}", self.setup));
        self.change(|_, _| {});
        self.boot();
        // One run in four has its first errors before any file is accepted.
        let delay = if self.rng.once_in(4) {
            MS
        } else {
            2 * RECOVERY_WITHIN
        };
        self.after(delay, Event::Disturb);
        while let Some(((at, _), event)) = self.queue.pop_first() {
            if at > self.due_at + RESYNC + 2 * RECOVERY_WITHIN || self.result.is_err() {
                break;
            }
            (self.now, self.steps) = (at, self.steps + 1);
            match event {
                Event::Disturb => self.disturb(),
                Event::StartConfd if !self.confd.is_running => self.start_confd(),
                Event::StartProxy if self.proxy.is_stopped() => self.start_proxy(),
                Event::KillProxy if !self.proxy.is_stopped() => self.kill_proxy(),
                Event::StartConfd | Event::StartProxy | Event::KillProxy => {}
                Event::HangUp => {
                    self.is_last_hang_up_sent = true;
                    self.hang_up();
                }
                Event::FinishStart(start) => self.finish_start(start),
                Event::FinishReload(reload) => {
                    self.proxy.finish_reload(reload);
                    self.check_loaded();
                }
                Event::Confd(work) => self.work(work),
                Event::Check => self.check(),
            }
        }
        self.result.clone()
    }

    fn after(&mut self, delay: Time, event: Event) {
        self.created += 1;
        self.queue.insert((self.now + delay, self.created), event);
    }

    #[expect(clippy::print_stderr, reason = "the trace was asked for")]
    fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.options.trace {
            eprintln!("{:>9} ms  {line}", self.now / MS);
        }
    }

    /// Ends the run at the first violation.
    fn report(&mut self, check: Check) {
        let Err(mut violation) = check else { return };
        let is_wanted = |number: u8| violation.invariant.starts_with(&number.to_string());
        if self.result.is_ok() && self.options.invariant.is_none_or(is_wanted) {
            violation.detail = format!("{}; {:?}", violation.detail, self.setup);
            self.result = Err(violation);
        }
    }

    /// Gives confd this long to deal with an event.
    fn allow(&mut self, time: Time) {
        self.disturbed_at = self.now;
        self.after(TRIAL, Event::Check);
        self.postpone_to(self.now + time);
    }

    fn postpone_to(&mut self, time: Time) {
        if time <= self.due_at.max(self.now) {
            return;
        }
        self.due_at = time;
        let wait = time - self.now;
        for delay in [
            wait,
            wait + RECOVERY_WITHIN,
            wait + RESYNC + RECOVERY_WITHIN,
        ] {
            self.after(delay, Event::Check);
        }
    }

    fn fault(&mut self, what: &str) {
        self.trace(format_args!("* {what}"));
        self.allow(RECOVERY_WITHIN);
    }

    fn disturb(&mut self) {
        self.faults += 1;
        if self.faults == EVENTS {
            if self.setup.is_exec() {
                self.after(RESYNC, Event::HangUp);
            }
            return self.repair();
        }
        // Half of the events fall into the pass of the previous one, or into the proxy's start.
        let longest = [50 * MS, SECOND, SECOND, 20 * SECOND, 3 * RECOVERY_WITHIN];
        let longest = longest[self.rng.place(longest.len())];
        let mut delay = self.rng.between(MS, longest);
        let (is_running, is_exec) = (self.proxy.loaded().is_some(), self.setup.is_exec());
        match self.rng.below(64) {
            0..5 if self.setup.renews_pair => self.change(Inputs::renew_pair),
            0..26 => self.change(Inputs::change_instances),
            26..33 => self.change(Inputs::change_setting),
            33..36 => self.change(Inputs::edit_template),
            36..39 => self.change(Inputs::fix),
            39..42 => {
                self.repair();
                delay += self.rng.below(2) * 2 * RECOVERY_WITHIN;
            }
            42..52 if self.proxy.is_stopped() && !is_exec => self.start_proxy(),
            42..45 if !self.proxy.is_stopped() => self.kill_proxy(),
            45..52 if self.proxy.is_paused => self.resume_proxy(),
            45 | 46 if is_running => {
                self.fault("the proxy is paused");
                self.proxy.is_paused = true;
            }
            47..52 if is_exec && !self.proxy.is_stopped() && self.rng.once_in(2) => {
                self.kill_proxy();
            }
            52..59 if self.proxy.has_broken_file => self.set_broken_file(false),
            52 | 53 => self.set_broken_file(true),
            59 => self.hang_up(),
            60 | 61 => {
                self.kill_confd();
                self.start_soon(Event::StartConfd);
            }
            63 if is_exec => {
                // A second exit makes confd blame the files.
                for seconds in [5, 10] {
                    self.after(seconds * SECOND, Event::KillProxy);
                }
            }
            62 => {
                self.kill_confd();
                self.fault("the host restarts");
                self.proxy.stop();
                self.boot();
            }
            _ => {}
        }
        self.after(delay, Event::Disturb);
    }

    fn change(&mut self, change: fn(&mut Inputs, &mut Rng)) {
        let before = self.inputs.load(&self.setup);
        change(&mut self.inputs, &mut self.rng);
        let truth = &self.inputs.truth;
        self.followed.changed(truth);
        let settings = followed::Resource::ALL.map(|resource| truth.settings(resource));
        self.trace(format_args!(
            "* inputs: {settings:?} {:?} {:?}",
            truth.pairs, truth.servers
        ));
        self.allow(CHANGE_WITHIN);
        self.pass_changes(&before);
    }

    /// Ends all errors and faults.
    fn repair(&mut self) {
        self.change(Inputs::fix);
        if self.proxy.has_broken_file {
            self.set_broken_file(false);
        }
        if self.proxy.is_paused {
            self.resume_proxy();
        }
        if !self.setup.is_exec() {
            self.after(CHANGE_WITHIN, Event::StartProxy);
        }
    }

    /// Starts confd and the proxy, in any order.
    fn boot(&mut self) {
        self.start_soon(Event::StartConfd);
        if !self.setup.is_exec() {
            self.start_soon(Event::StartProxy);
        }
    }

    fn start_soon(&mut self, start: Event) {
        let delay = self.rng.skewed(MS, 20 * SECOND);
        self.after(delay, start);
    }

    fn set_broken_file(&mut self, is_broken: bool) {
        self.fault(&format!("another file is broken: {is_broken}"));
        self.proxy.has_broken_file = is_broken;
    }

    fn start_proxy(&mut self) {
        self.trace(format_args!("the proxy starts"));
        let start = self.proxy.start(&self.disk);
        let delay = self.rng.between(10 * MS, 1_500 * MS);
        self.after(delay, Event::FinishStart(start));
    }

    fn finish_start(&mut self, start: u64) {
        let Some(result) = self.proxy.finish_start(start) else {
            return;
        };
        self.trace(format_args!("the proxy has started: {result:?}"));
        self.check_loaded();
        match result {
            Ok(()) if self.setup.is_exec() => {}
            Ok(()) => {
                self.allow(RECOVERY_WITHIN);
                self.look_for_proxy();
            }
            Err(_) => self.child_failed(),
        }
    }

    /// A stop and a kill look the same to a confd that does not supervise the proxy.
    fn kill_proxy(&mut self) {
        self.fault("the proxy is killed");
        self.proxy.stop();
        self.child_killed();
    }

    fn resume_proxy(&mut self) {
        self.fault("the proxy resumes");
        self.proxy.is_paused = false;
        self.look_for_proxy();
        if std::mem::take(&mut self.proxy.has_signal) {
            // Only a verification shows the result of a signal.
            _ = self.reload_proxy();
        }
    }

    fn reload_proxy(&mut self) -> Result<(), String> {
        self.proxy.reload(&self.disk)?;
        self.check_loaded();
        Ok(())
    }

    fn check_loaded(&mut self) {
        if let Some(loaded) = self.proxy.loaded() {
            self.report(followed::check_loaded(loaded, &self.inputs.truth));
        }
    }

    /// Checks what confd has left behind.
    fn check(&mut self) {
        let is_sound =
            self.confd.is_running && !self.proxy.is_paused && !self.proxy.has_broken_file;
        let mut loaded = self.proxy.loaded().filter(|_| is_sound).cloned();
        // A signal has no result, and a file that is gone has no hash to verify.
        if let (Some(loaded), Reload::Signal) = (&mut loaded, self.setup.reload) {
            loaded.retain(|name, _| self.disk.contains_key(name));
        }
        let loaded = loaded.as_ref();
        let is_overdue = is_sound && self.now >= self.due_at + RECOVERY_WITHIN;
        if is_overdue
            && self.setup.is_exec()
            && self.followed.has_settled
            && self.disk.len() >= followed::Resource::ALL.len()
            && self.proxy.is_stopped()
        {
            return self.report(broken(
                followed::CURRENT,
                "confd does not get its proxy to run".to_owned(),
            ));
        }
        if !self
            .confd
            .is_idle_since(self.now.saturating_sub(REST_AFTER))
        {
            if is_overdue && loaded.is_some() && self.rested_at < self.due_at {
                self.report(broken(
                    followed::CURRENT,
                    "confd never comes to rest".to_owned(),
                ));
            }
            return;
        }
        self.rested_at = self.now;
        let rest = Rest {
            truth: &self.inputs.truth,
            disk: &self.disk,
            loaded,
        };
        self.followed.rested(&rest);
        let mut checks = vec![self.followed.check_start(&self.disk)];
        // While another file is broken, an exit or a failed `verify_hash` looks like the rejection of each new file, and the
        // accepted one seems to work. confd then alternates between them.
        let is_in_refuge = self.proxy.has_broken_file
            && (self.setup.is_exec() || self.setup.reload == Reload::Signal);
        // The same holds if the proxy has never run on any.
        let is_in_refuge = is_in_refuge
            || (self.setup.is_exec() && !self.followed.has_settled && loaded.is_none());
        if self.now >= self.due_at && !is_in_refuge && !self.confd.lacks_template {
            // Under `--exec`, a resync does not risk another exit.
            let has_resynced = self.is_last_hang_up_sent
                || (!self.setup.is_exec() && self.now >= self.due_at + RESYNC + RECOVERY_WITHIN);
            if self.setup.reload == Reload::Runtime {
                checks.push(followed::check_servers(&rest));
            }
            if self.now >= self.due_at + RECOVERY_WITHIN {
                checks.push(self.followed.check_together(&rest, has_resynced));
            }
            checks.push(followed::check_current(&rest));
            checks.push(self.followed.check_admitted(&rest, has_resynced));
            if !self.setup.is_exec() || self.now >= self.disturbed_at + TRIAL {
                self.followed.settled(&rest);
            }
        }
        for check in checks {
            self.report(check);
        }
    }
}
