//! The world of `simulate --proxies`: one confd keeps the files of a user's proxy current, while instances, settings and
//! templates change, and the proxy starts and stops.
//!
//! There is no store, so every delay is confd's own, and the invariants of `invariants/followed.rs` can be checked between
//! any two events.

mod inputs;
mod proxy;
mod shell;

use std::collections::{BTreeMap, BTreeSet};

use confd::decide::agent::{Done, Effect};

use self::inputs::{Inputs, Setup, TIMEOUTS, UPSTREAMS};
use self::proxy::{Proxy, check_file};
use self::shell::Shell;
use crate::clock::Time;
use crate::invariants::Check;
use crate::invariants::followed::{self, Content};
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::run::Options;

/// The changes and faults of one run.
const EVENTS: u64 = 120;
/// confd's longest retry delay, with time for the pass.
const RELOAD_WITHIN: Time = 45 * SECOND;
/// confd's longest quiet period, with time for a rollback and two more passes.
const RENDER_WITHIN: Time = 10 * SECOND;

#[derive(Debug)]
enum Event {
    /// A random change or fault.
    Disturb,
    /// The proxy that was started with this number becomes reachable.
    Appear(u64),
    Perform(Box<Effect>),
    Done(String, u64, Box<Done>),
    /// confd's deadline is due, or the invariants are.
    Tick,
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
    inputs: Inputs,
    proxy: Proxy,
    shell: Shell,
    /// The services that every file since an accepted one has listed. `None` until the running confd has had a file accepted.
    known: Option<BTreeSet<String>>,
    /// The services that have had an instance whenever the keys of [`TIMEOUTS`] were valid since then. While that file fails,
    /// it holds back all others.
    known_to_timeouts: BTreeSet<String>,
}

impl World {
    pub(crate) fn new(seed: u64, options: Options) -> Self {
        let mut rng = Rng::new(seed);
        let setup = Setup::draw(&mut rng);
        Self {
            options,
            now: 0,
            queue: BTreeMap::new(),
            created: 0,
            steps: 0,
            faults: 0,
            placed: 0,
            disturbed_at: 0,
            inputs: Inputs::new(&setup),
            proxy: Proxy::default(),
            shell: Shell::new(seed),
            known: None,
            known_to_timeouts: BTreeSet::new(),
            setup,
            rng,
        }
    }

    pub(crate) fn live(&mut self) -> Check {
        self.trace(format_args!("{:?}", self.setup));
        self.start_confd();
        self.after(SECOND, Event::Disturb);
        while let Some(((at, _), event)) = self.queue.pop_first() {
            if at > self.disturbed_at + 3 * RELOAD_WITHIN {
                break;
            }
            (self.now, self.steps) = (at, self.steps + 1);
            match event {
                Event::Disturb => self.disturb(),
                Event::Appear(start) => self.appear(start),
                Event::Perform(effect) => self.perform(*effect)?,
                Event::Done(name, pass, done) => self.step_done(name, pass, *done),
                Event::Tick => self.tick(),
            }
            self.check()?;
        }
        Ok(())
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

    fn note_event(&mut self) {
        self.disturbed_at = self.now;
        self.after(RENDER_WITHIN, Event::Tick);
        self.after(RELOAD_WITHIN, Event::Tick);
    }

    fn disturb(&mut self) {
        self.faults += 1;
        self.note_event();
        // Most events fall into the pass of the previous one, or into the proxy's start.
        let longest = [50 * MS, SECOND, SECOND, 20 * SECOND, 2 * RELOAD_WITHIN][self.rng.place(5)];
        if self.faults < EVENTS {
            let delay = self.rng.between(MS, longest);
            self.after(delay, Event::Disturb);
        }
        match self.rng.below(40) {
            0..18 => self.change_keys(Inputs::change_instances),
            18..24 => self.change_keys(Inputs::change_setting),
            24..27 => {
                self.inputs.edit_template(&mut self.rng);
                self.trace(format_args!("the template is edited"));
                self.load();
            }
            27..36 if self.proxy.is_stopped() => self.start_proxy(),
            27..31 => {
                self.proxy.stop();
                self.trace(format_args!("the proxy stops"));
            }
            36..39 if self.proxy.has_broken_file || self.rng.once_in(3) => {
                self.proxy.has_broken_file ^= true;
                let is_broken = self.proxy.has_broken_file;
                self.trace(format_args!("another file is broken: {is_broken}"));
            }
            39 => self.start_confd(),
            _ => {}
        }
        // confd may accept a file in which a service has no instance. That service is new when it returns.
        let on_disk = self.shell.disk.get(UPSTREAMS);
        if self.inputs.are_upstreams_valid()
            || on_disk.is_some_and(|file| check_file(file).is_err())
        {
            let serving = self.inputs.content.services();
            if let Some(known) = &mut self.known {
                known.retain(|service| serving.contains(service));
            }
        }
        if self.inputs.are_timeouts_valid() {
            self.known_to_timeouts = &self.known_to_timeouts & &self.inputs.content.services();
        }
    }

    fn start_proxy(&mut self) {
        let started = self.proxy.start(&self.shell.disk);
        self.trace(format_args!("the proxy starts: {started:?}"));
        if let Ok(start) = started {
            let delay = self.rng.between(10 * MS, 2 * SECOND);
            self.after(delay, Event::Appear(start));
        }
    }

    fn appear(&mut self, start: u64) {
        if self.proxy.appear(start) {
            self.trace(format_args!("the proxy is reachable"));
            self.note_event();
            self.look_for_proxy();
        }
    }

    /// Checks what confd has left behind, once no step is running.
    fn check(&mut self) -> Check {
        let Some(on_disk) = self.shell.disk.get(UPSTREAMS) else {
            return Ok(());
        };
        if !self.shell.is_at_rest() {
            return Ok(());
        }
        let (file, current) = (Content::parse(on_disk), &self.inputs.content);
        let (calm, is_valid) = (self.now - self.disturbed_at, self.inputs.is_valid());
        if is_valid && file == *current && self.shell.is_confirmed() {
            self.known = Some(file.services());
            self.known_to_timeouts = file.services();
        } else if let Some(known) = self.known.as_mut().filter(|_| check_file(on_disk).is_err()) {
            // Without a check or a running proxy, confd cannot know that this file is invalid.
            known.retain(|service| file.services().contains(service));
        }
        // A confd that has started with the error has no accepted inputs, so its files are frozen.
        if self.known.is_none() && !is_valid {
            return Ok(());
        }
        if let Some(loaded) = self.proxy.loaded()
            && calm >= RELOAD_WITHIN
            && !self.proxy.has_broken_file
        {
            followed::loaded(&self.shell.disk, loaded)?;
        }
        let Some(known) = &self.known else {
            return Ok(());
        };
        followed::dropped(&file, &self.shell.rendered)?;
        if let Some(loaded) = self.proxy.loaded() {
            let content = |name| Content::parse(loaded.get(name).map_or(&[], |file| file));
            followed::protected(&content(UPSTREAMS), &content(TIMEOUTS))?;
        }
        if calm >= RENDER_WITHIN && !is_valid {
            if self.inputs.are_timeouts_valid() {
                followed::current(&file, current, known)?;
            } else {
                followed::current(&file, current, &(known & &self.known_to_timeouts))?;
            }
        }
        Ok(())
    }
}
