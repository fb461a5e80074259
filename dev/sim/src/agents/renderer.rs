//! The shell around a confd machine: the equivalent of `confd/daemon/src/daemon/run.rs` over files in memory and
//! simulated services, killed between any two steps and within them. `renderer/feed.rs` supplies the keys, and
//! `renderer/jobs.rs` performs the steps of a pass.

mod disk;
mod feed;
mod jobs;
mod resources;
mod service;
mod trial;

pub(super) use resources::PAIR;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use confd::settings::confdir::CompiledResource;
use confd_decide::agent::{Done, Effect, Input, Machine, Options};
use confd_decide::change::Participant;
use confd_decide::output::render;
use confd_decide::plan::Manifest;
use confd_deliver::files::{self, Staged};
use confd_templates::render::engine::Globals;
use confd_templates::render::hash::ContentHash;
use store_member::response::{Body, Failure};
use store_watch::batch::{Batch, StreamId};

use super::AgentEvent;
use super::context::Context;
use crate::bugs::Bug;
use crate::clock::{Clock, Time};
use crate::invariants::{Check, broken, rendered, whole};
use crate::world::World;
use disk::MemoryDisk;
use feed::{Feed, clock_time};
use service::Service;
use trial::Trial;

/// Time between two comparisons of every file with its render: longer in production.
const RESYNC: Duration = Duration::from_secs(15);

/// An event for the process of a confd.
#[derive(Debug)]
pub(crate) enum Fact {
    /// It tries to reach a member.
    Connect,
    /// A request times out.
    Timeout { ask: usize },
    /// A member answers.
    Answered {
        ask: usize,
        revision: i64,
        outcome: Result<Body, Failure>,
    },
    /// Something arrives on its watch stream.
    Shown { stream: StreamId, batch: Batch },
    /// It checks its connection.
    Look,
    /// A step of a pass is carried out.
    Perform(Box<Effect>),
    /// The step has ended.
    Done {
        name: String,
        pass: u64,
        done: Box<Done>,
    },
    /// Its machine's deadline is due.
    Wake,
    /// Its mirror's deadline is due.
    FeedWake,
    /// It reads the order of `muster config`.
    Poll,
    /// The check of proposed values has ended.
    Checked { is_rejected: bool },
}

/// A pass under way.
struct Job {
    unit: CompiledResource,
    revision: i64,
    /// The mirror could not know whether it showed all of that revision, or proposed values lay over it.
    doubted: bool,
    staged: Option<Staged>,
}

/// A process.
struct Incarnation {
    machine: Machine,
    clock: Clock,
    wake_at: Time,
    feed: Feed,
    jobs: BTreeMap<String, Job>,
    trial: Trial,
}

pub(crate) struct Renderer {
    number: usize,
    incarnation: u64,
    up: Option<Incarnation>,
    pub(crate) paused: Time,
    disk: MemoryDisk,
    services: BTreeMap<String, Service>,
    /// The manifest as it was saved last, and the time before.
    saved: [Manifest; 2],
    generations: BTreeMap<ContentHash, Vec<u8>>,
    /// Which edition of the templates is there.
    edition: usize,
    /// The incarnation and number of the latest pass that has rendered, and its revision.
    latest_render: ((u64, u64), i64),
    /// Files that were put in place.
    pub(crate) placed: u64,
    /// See the plan.
    last_edit: bool,
    bug: Option<Bug>,
}

impl Renderer {
    pub(crate) fn new(number: usize, last_edit: bool, bug: Option<Bug>) -> Self {
        Self {
            number,
            incarnation: 0,
            up: None,
            paused: 0,
            disk: MemoryDisk::default(),
            services: BTreeMap::new(),
            saved: [Manifest::default(), Manifest::default()],
            generations: BTreeMap::new(),
            edition: 0,
            latest_render: ((0, 0), 0),
            placed: 0,
            last_edit,
            bug,
        }
    }

    pub(crate) const fn is_down(&self) -> bool {
        self.up.is_none()
    }

    fn later(&self, context: &mut Context<'_>, delay: Time, fact: Fact) {
        let (renderer, incarnation) = (self.number, self.incarnation);
        let fact = Box::new(fact);
        context.after(
            delay,
            AgentEvent::Renderer {
                renderer,
                incarnation,
                fact,
            },
        );
    }

    /// A process starts, unless one runs.
    pub(crate) fn start(&mut self, context: &mut Context<'_>) {
        if self.up.is_some() {
            return;
        }
        self.incarnation += 1;
        self.disk.revive();
        let options = Options {
            once: false,
            fail_fast: false,
            noop: false,
            sync_only: false,
            resync: RESYNC,
            seed: context.rng.next(),
        };
        // As it comes from its file.
        let manifest = Manifest::from_json(&self.saved[1].to_json());
        let skew = context.plan.skew * 1_000;
        let rate = context.rng.between(1_000_000 - skew, 1_000_000 + skew);
        self.up = Some(Incarnation {
            machine: Machine::new(options, manifest),
            clock: Clock::new(context.now, rate),
            wake_at: Time::MAX,
            feed: Feed::new(context.rng.next()),
            jobs: BTreeMap::new(),
            trial: Trial {
                participant: Participant::new(format!("{}.{}", self.number, self.incarnation)),
                rests: self.bug.is_some(),
                ..Trial::default()
            },
        });
        context
            .world
            .trace_line(|| format!("confd {} starts", self.number));
        self.load(context);
        self.later(context, 1_000, Fact::Connect);
        self.later(context, 1_000_000, Fact::Look);
        if self.bug.is_none() {
            self.later(context, 1_000, Fact::Poll);
        }
    }

    /// The process is gone; commands that it started may keep running.
    pub(crate) fn crash(&mut self, context: &mut Context<'_>) {
        if let Some(mut incarnation) = self.up.take() {
            incarnation.feed.hang_up(context);
            context
                .world
                .trace_line(|| format!("confd {} is gone", self.number));
        }
        self.paused = 0;
    }

    /// Its host reboots: services read the current files, and data that was saved but not synced may differ afterwards.
    pub(crate) fn reboot(&mut self, context: &mut Context<'_>) {
        self.crash(context);
        for (name, service) in &mut self.services {
            service.start(self.disk.content(&resources::dest(name)));
        }
        match context.rng.below(3) {
            0 => self.saved[1] = self.saved[0].clone(),
            1 => self.saved = [Manifest::default(), Manifest::default()],
            _ => {}
        }
        if context.rng.once_in(2) {
            self.generations.clear();
        }
    }

    /// Simulates a manual edit of a file.
    pub(crate) fn edit(&mut self, context: &mut Context<'_>) {
        let names = resources::NAMES;
        let name = names[context.rng.place(names.len())];
        self.disk.edit(&resources::dest(name), b"edited");
    }

    /// The templates change.
    pub(crate) fn new_edition(&mut self, context: &mut Context<'_>) {
        self.edition = (self.edition + 1) % resources::EDITIONS;
        if self.up.is_some() {
            self.load(context);
        }
    }

    /// A file operation will fail, or be the last of the process.
    pub(crate) fn fail_disk(&mut self, context: &mut Context<'_>) {
        let nth = context.rng.between(1, 12);
        if context.rng.once_in(2) {
            self.disk.fail_after(nth);
        } else {
            self.disk.die_after(nth);
        }
    }

    /// Cancels the pending faults.
    pub(crate) fn end_faults(&mut self) {
        self.paused = 0;
        self.disk.revive();
    }

    fn load(&mut self, context: &mut Context<'_>) {
        let loaded = resources::edition(self.edition).iter().map(|(name, unit)| {
            let loaded = Ok(confd_decide::agent::LoadedResource::from(unit));
            ((*name).to_owned(), loaded)
        });
        let input = Input::Resources(loaded.collect());
        self.step(context, input);
    }

    /// Delivers an event to that incarnation of the process.
    pub(crate) fn deliver(&mut self, context: &mut Context<'_>, number: u64, fact: Fact) -> Check {
        if number != self.incarnation || self.up.is_none() {
            if let Fact::Perform(effect) = fact
                && let Effect::Reload { name, .. } = *effect
            {
                // The command outlives the process that started it.
                let _ = self.command(context, &name);
            }
            return Ok(());
        }
        match fact {
            Fact::Perform(effect) => return self.perform(context, *effect),
            Fact::Done { name, pass, done } => {
                let done = *done;
                self.step(context, Input::Done { name, pass, done });
            }
            Fact::Wake => self.wake(context),
            Fact::Connect => self.connect(context),
            Fact::Timeout { ask } => self.on_timeout(context, ask),
            Fact::Poll => self.poll(context),
            Fact::Checked { is_rejected } => self.checked(context, is_rejected),
            Fact::Answered {
                ask,
                outcome: Ok(Body::Range(found)),
                ..
            } if self
                .up
                .as_ref()
                .is_some_and(|up| up.trial.reading == Some(ask)) =>
            {
                self.polled(context, &found.kvs);
            }
            Fact::Answered {
                ask,
                revision,
                outcome,
            } => self.answered(context, ask, revision, outcome),
            Fact::Shown { stream, batch } => self.shown(context, stream, &batch),
            Fact::Look => self.look(context),
            Fact::FeedWake => self.feed_wake(context),
        }
        Ok(())
    }

    /// Gives the machine an input; its effects take simulated time.
    fn step(&mut self, context: &mut Context<'_>, input: Input) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let now = Duration::from_millis(incarnation.clock.moment(context.now).0);
        let mut effects = Vec::new();
        incarnation.machine.step(now, input, &mut effects);
        let action = incarnation
            .trial
            .participant
            .step(now, &mut incarnation.machine);
        for effect in effects {
            self.order(context, effect);
        }
        if let Some(action) = action {
            self.act(context, action);
        }
        self.plan_wake(context);
    }

    fn order(&mut self, context: &mut Context<'_>, effect: Effect) {
        match effect {
            Effect::Save { manifest } => self.save(Some(&manifest)),
            Effect::SaveCopy { name, manifest, .. } => {
                if let Some(content) = self.disk.content(&resources::dest(&name)) {
                    self.generations.insert(ContentHash::of(&content), content);
                }
                self.retain(&manifest.rollback_targets().collect());
            }
            Effect::Discard { name } => {
                let job = self
                    .up
                    .as_mut()
                    .and_then(|incarnation| incarnation.jobs.get_mut(&name));
                if let Some(staged) = job.and_then(|job| job.staged.take()) {
                    files::discard(&self.disk, &staged);
                }
            }
            effect => {
                let longest = match effect {
                    Effect::Render { .. } => 2_000,
                    Effect::Check { .. } | Effect::Reload { .. } | Effect::Verify { .. } => {
                        2_000_000
                    }
                    _ => 50_000,
                };
                let delay = context.rng.skewed(10, longest);
                self.later(context, delay, Fact::Perform(Box::new(effect)));
            }
        }
    }

    fn retain(&mut self, kept: &BTreeSet<ContentHash>) {
        self.generations.retain(|hash, _| kept.contains(hash));
    }

    /// An older manifest does not replace a newer one.
    fn save(&mut self, manifest: Option<&Manifest>) {
        if let Some(manifest) = manifest.filter(|new| new.version() > self.saved[1].version()) {
            self.saved.swap(0, 1);
            self.saved[1] = manifest.clone();
        }
    }

    fn plan_wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let Some(due) = incarnation.machine.next_deadline() else {
            return;
        };
        let Some(at) = clock_time(incarnation.clock, due) else {
            return;
        };
        let at = at.max(context.now + 1);
        if at < incarnation.wake_at {
            incarnation.wake_at = at;
            self.later(context, at - context.now, Fact::Wake);
        }
    }

    fn wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation.wake_at > context.now {
            return;
        }
        incarnation.wake_at = Time::MAX;
        self.step(context, Input::Tick);
    }

    /// Whether every file equals a fresh render, and its service runs on it.
    pub(crate) fn unsettled(&self, world: &World) -> Check {
        if self.up.as_ref().is_some_and(|up| !up.trial.rests) {
            return broken(
                "every change ends",
                format!("confd {} still takes part in one", self.number),
            );
        }
        let revision = world.reference.model.revision();
        for (name, unit) in resources::edition(self.edition) {
            let fresh = fresh(world, unit, revision);
            let file = self.disk.content(&unit.resource.dest);
            let runs = self.services.get(*name).and_then(Service::runs);
            let hash = ContentHash::of(fresh.as_bytes());
            let taken_back = self.up.as_ref().is_some_and(|incarnation| {
                let manifest = incarnation.machine.manifest();
                manifest.is_bad(&unit.resource.dest, hash)
            });
            if taken_back && !self.last_edit {
                rendered::taken_back(name, file.as_deref(), runs)?;
            } else {
                rendered::converged(name, &fresh, file.as_deref(), runs)?;
            }
        }
        Ok(())
    }
}

/// A template's output at a revision, by the model's keys.
fn fresh(world: &World, unit: &CompiledResource, revision: i64) -> String {
    let snapshot = whole::snapshot(&world.reference.model, resources::ranges(), revision);
    let output = render(
        &unit.resource,
        &*unit.template,
        &snapshot,
        &Globals::default(),
    );
    match output.result {
        Ok(text) => String::from_utf8_lossy(&text).into_owned(),
        Err(fault) => fault.message,
    }
}
