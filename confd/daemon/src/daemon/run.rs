//! The running agent: one task that owns the machine and performs its effects. `handle.rs` starts and stops it.
//!
//! File operations and commands run in the background, so the task never waits for them. The task, the store connection
//! and the status server share one dedicated thread: a change passes through three tasks, and waking another thread for
//! each would cost more than their work.

mod absent_services;
pub(crate) mod additions;
pub(crate) mod addresses;
mod boots;
mod certificates;
mod config_watcher;
pub(crate) mod copies;
mod drain;
mod error;
mod exec;
mod folder_poll;
mod handle;
mod host;
mod idle;
pub mod instances;
mod jobs;
mod listeners;
pub(crate) mod preview;
mod publish;
pub(crate) mod redact_output;
mod render_timer;
pub(crate) mod requests;
mod saved_inputs;
mod saved_keys;
pub(crate) mod services;
mod settings;
pub(crate) mod staging;
mod stale_lookups;
mod start_check;
mod supervised;
mod template_time;
mod trial;
pub mod versions;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_time;
use std::net::TcpListener;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::absent_services::AbsentServices;
use self::additions::AdditionWatch;
use self::addresses::Addresses;
use self::certificates::CertificateWatch;
use self::config_watcher::ConfigWatcher;
pub(crate) use self::config_watcher::is_watched;
pub use self::error::StartError;
pub use self::handle::Agent;
use self::handle::Request;
use self::host::seed;
pub(crate) use self::host::{globals, time_limit};
use self::instances::Instances;
use self::jobs::{Jobs, StepResult};
use self::listeners::RelayWatch;
use self::requests::Requests;
use self::saved_inputs::InputsSaver;
use self::saved_keys::Saved;
pub(crate) use self::settings::load;
use confd_backends::{Backend, Source};
use confd_decide::agent::{Effect, Input, Machine, Options};
use confd_deliver::disk;
use confd_deliver::generations::Generations;
use confd_deliver::state::StateFile;
use confd_deliver::supervisor::Link;

use self::supervised::Supervised;
use self::trial::Trial;
use crate::daemon::announce::orders::News;
use crate::daemon::api;
use crate::daemon::status::Status;
use crate::settings::confdir::CompiledResources;
use crate::settings::config::Config;
use crate::settings::layers;

pub(crate) fn backend(config: &Config) -> Box<dyn Backend> {
    confd_backends::from_kind(&config.backend)
}

struct Runner {
    config: Config,
    machine: Machine,
    backend: Arc<dyn Backend>,
    jobs: Jobs,
    instances: Instances,
    status_tx: watch::Sender<Status>,
    /// When the status may be published again, unless it is published eagerly.
    publish_at: Instant,
    /// The last input was not a key change, so the status is published without delay.
    publish_now: bool,
    started: Instant,
    started_unix: Duration,
    /// The key ranges that `source` watches.
    ranges: Vec<KeyRange>,
    source: Option<Box<dyn Source>>,
    source_status: watch::Receiver<FeedStatus>,
    problems: Vec<String>,
    /// The reason why changed settings were not applied.
    settings_problem: Option<String>,
    saved: Saved,
    /// `None` without a state folder, and in a single run.
    inputs: Option<InputsSaver>,
    supervised: Supervised,
    absent_services: AbsentServices,
    addresses: Option<Addresses>,
    certificates: CertificateWatch,
    relay: RelayWatch,
    additions: Option<AdditionWatch>,
    old_workers: Option<catalog::agent::OldWorkers>,
    /// When each resource whose DNS lookup has failed is rendered again.
    stale_lookups: BTreeMap<String, Instant>,
    trial: Trial,
}

impl Runner {
    fn new(
        config: Config,
        backend: Box<dyn Backend>,
        status_tx: watch::Sender<Status>,
        exec: Option<Link>,
        orders: watch::Receiver<News>,
    ) -> Self {
        let mut problems = Vec::new();
        let (state, manifest) = StateFile::open(config.state_dir.clone()).unwrap_or_else(|error| {
            let directory = config.state_dir.clone().unwrap_or_default();
            let problem = format!(
                "state directory {} cannot be used: {error}; after a crash a reload may be missed (let user {} write there, or \
                 choose another with --state-dir)",
                directory.display(),
                rustix::process::geteuid().as_raw(),
            );
            tracing::warn!("{problem}");
            problems.push(problem);
            StateFile::open(None).unwrap_or_else(|_| unreachable!("opening nothing cannot fail"))
        });
        let generations = Generations::open(config.state_dir.clone()).unwrap_or_else(|_| {
            // This is the state directory, whose error was logged above.
            Generations::open(None).unwrap_or_else(|_| unreachable!("memory cannot fail"))
        });
        let started_unix = unix_time();
        let options = Options {
            once: config.onetime,
            fail_fast: config.fail_fast,
            noop: config.noop,
            sync_only: config.sync_only,
            resync: config.interval,
            seed: seed(started_unix),
        };
        let mut machine = Machine::new(options, manifest);
        if exec.is_some() {
            let only = config.child.as_ref().and_then(|child| child.only.clone());
            machine.enable_exec(only);
            if config.built_in.as_ref().is_some_and(|one| one.is_adopted()) {
                machine.adopt_service();
            }
        }
        let certificates = CertificateWatch::start(&config);
        let relay = RelayWatch::start(&config);
        let state_dir = state.directory().filter(|_| !config.noop);
        Self {
            saved: Saved::open(&config),
            additions: AdditionWatch::start(&config),
            inputs: None,
            old_workers: None,
            stale_lookups: BTreeMap::new(),
            trial: Trial::new(seed(started_unix), orders),
            supervised: Supervised::new(exec.as_ref()),
            absent_services: AbsentServices::default(),
            addresses: state_dir.and_then(|folder| Addresses::open(&config, folder)),
            machine,
            jobs: Jobs::new(
                Arc::new(disk::OsDisk),
                Arc::new(state),
                generations,
                host::globals_with(&config, certificates.supply.clone(), relay.relay.clone()),
                config.keep_stage_file,
                config.accept_loss,
                config.noop,
            )
            .with_links(exec, relay.delivery.clone())
            .with_registrator(&config),
            backend: Arc::from(backend),
            instances: Instances::default(),
            config,
            status_tx,
            publish_at: Instant::now(),
            publish_now: true,
            started: Instant::now(),
            started_unix,
            ranges: Vec::new(),
            source: None,
            source_status: watch::channel(FeedStatus::default()).1,
            problems,
            settings_problem: None,
            certificates,
            relay,
        }
    }

    async fn run(
        mut self,
        mut effects: Vec<Effect>,
        mut watcher: ConfigWatcher,
        listener: Option<TcpListener>,
        mut control: mpsc::Receiver<Request>,
    ) {
        let stale_max = self.config.stale_max;
        let serve = |listener| {
            api::serve(
                listener,
                self.status_tx.subscribe(),
                stale_max,
                self.config.built_in.clone(),
            )
        };
        let server = listener.map(|listener| tokio::spawn(serve(listener)));
        self.problems.extend(watcher.problem());
        let mut requests = requests(&self.config).await;
        let built_in = self.config.built_in.as_ref();
        let mut old_workers = built_in.map_or(watch::channel(Default::default()).1, |one| {
            one.old_workers()
        });
        self.old_workers = built_in.map(|_| *old_workers.borrow());
        let halted = loop {
            let lookup_at = self.repeat_stale_lookups();
            let trial_at = self.advance_trial(&mut effects);
            let start_at = self.start_service(&mut effects);
            self.perform(&mut effects);
            let save_at = self.save_inputs_when_due();
            let slow_at = self.machine.next_long_render().map(|at| self.started + at);
            // Only `event` clears this flag.
            let publish_now = std::mem::replace(&mut self.publish_now, true);
            let publish_at = self.publish_now_or_at(publish_now);
            let deadline = self
                .machine
                .next_deadline()
                .map(|deadline| self.started + deadline);
            let is_debouncing = self.jobs.running_steps() == 0 && self.machine.is_debouncing();
            idle::allow(deadline.filter(|_| is_debouncing).map(Instant::into_std));
            let deadline = [
                publish_at, save_at, slow_at, start_at, trial_at, lookup_at, deadline,
            ]
            .into_iter()
            .flatten()
            .min();
            tokio::select! {
                // The source keeps an event until it is polled.
                event = next_event(&mut self.source) => self.received(event, &mut effects),
                // News stay in their channel, and results in their tasks.
                fact = self.trial.next() => self.trial_learned(fact, &mut effects),
                // A result stays in the channel until received.
                Some(result) = self.jobs.step_finished() => self.step_finished(result, &mut effects),
                // Holds no state.
                () = sleep_until(deadline) => self.step(Input::Tick, &mut effects),
                // The newest report stays in its channel.
                () = self.supervised.changed() => {
                    self.follow_service();
                    self.step(Input::Tick, &mut effects);
                }
                // A result stays in its task.
                Some((driver, age)) = self.absent_services.appeared() => {
                    self.machine.service_appeared(self.now(), &driver, age);
                    self.step(Input::Tick, &mut effects);
                }
                // Only observes.
                () = self.saved.changed() => self.stored(None, &mut effects),
                // A change stays pending until received.
                () = self.certificates.changed() => {
                    self.machine.certificates_changed(self.now());
                    self.step(Input::Tick, &mut effects);
                }
                // A change stays pending until received.
                () = self.relay.changed() => {
                    self.machine.relay_changed(self.now());
                    self.step(Input::Tick, &mut effects);
                }
                // A change stays pending until received.
                Some(()) = additions::changed(&mut self.additions) => {
                    self.pass_additions();
                    self.step(Input::Tick, &mut effects);
                }
                // A change stays pending until received.
                Ok(()) = old_workers.changed() => {
                    let found = *old_workers.borrow();
                    self.follow_old_workers(found, &mut effects).await;
                }
                // A change stays pending until received.
                () = watcher.changed() => {
                    watcher.refresh();
                    self.reload(&mut effects).await;
                }
                // A request stays in the channel until received.
                incoming = requests.next() => {
                    // Fails only if the client has stopped waiting.
                    let _ = incoming.reply.send(self.start_rollback(&incoming.request, &mut effects));
                }
                // The newest value is read by `publish`.
                Ok(()) = self.source_status.changed() => {}
                // A request stays in the channel until received; `None` means that the handle was dropped.
                order = control.recv() => match order {
                    Some(Request::Reload) => {
                        self.machine.resync(self.now());
                        self.reload(&mut effects).await;
                        self.step(Input::Tick, &mut effects);
                    }
                    // Fails only if the caller has stopped waiting.
                    Some(Request::Ping(reply)) => _ = reply.send(()),
                    Some(Request::Halt(reply)) => break Some(reply),
                    Some(Request::Stop) | None => break None,
                },
            }
        };
        self.drain().await;
        drain::await_stop(halted, control).await;
        server.iter().for_each(tokio::task::JoinHandle::abort);
    }

    /// Starts the effects, then releases the data of the resources that are gone.
    fn perform(&mut self, effects: &mut Vec<Effect>) {
        self.hold_restart();
        self.jobs.follow_keys(self.machine.snapshot());
        for effect in effects.drain(..) {
            if let Effect::AwaitService { driver } = &effect {
                self.absent_services.watch(driver.clone());
            }
            self.jobs.perform(effect);
        }
        self.jobs
            .mark_outdated(|name| self.machine.is_render_outdated(name));
        self.jobs.hurry(|name| self.machine.should_give_way(name));
        if self.jobs.remembered() > self.machine.resource_count() {
            self.jobs.retain(|name| self.machine.has_resource(name));
        }
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        self.machine.step(self.now(), input, effects);
    }

    fn received(&mut self, event: Option<Event>, effects: &mut Vec<Effect>) {
        if event.is_some() {
            self.stored(event, effects);
        } else {
            // The source has ended; polling it again would spin.
            self.source = None;
        }
    }

    fn event(&mut self, event: Event, effects: &mut Vec<Effect>) {
        self.publish_now = false;
        self.note_new_inputs(Some(&event));
        let (before, manifest) = (self.machine.snapshot(), self.machine.manifest());
        let is_outdated = (self.instances).is_outdated_by(before, event.snapshot(), manifest);
        self.machine
            .observe(self.now(), Input::Store(event), effects);
        self.expand_or_start(is_outdated, effects);
    }

    fn step_finished(&mut self, mut result: StepResult, effects: &mut Vec<Effect>) {
        self.note_stale_lookups(&result);
        self.jobs.redact(&mut result, self.machine.snapshot());
        self.jobs.log(&result);
        self.save_addresses(&result);
        self.follow_service();
        let done = Input::Done {
            name: result.name.clone(),
            pass: result.pass,
            done: result.done,
        };
        self.machine.observe(self.now(), done, effects);
        self.follow_passes();
        self.follow_additions(&result.name);
        let (snapshot, manifest) = (self.machine.snapshot(), self.machine.manifest());
        let is_idle = self.jobs.running_steps() == 0;
        let is_outdated =
            (self.instances).is_outdated_after(&result.name, is_idle, snapshot, manifest);
        self.expand_or_start(is_outdated, effects);
    }

    fn loaded(&mut self, compiled_resources: CompiledResources, effects: &mut Vec<Effect>) {
        self.note_new_inputs(None);
        self.instances.log_new_problems(&compiled_resources);
        if let Some(addresses) = &mut self.addresses {
            addresses.retain(&compiled_resources);
        }
        self.instances.load(compiled_resources);
        self.expand(effects);
    }

    /// Follows an input that may change the `for_each` names. Passes start only after the new expansion, which may drop
    /// or replace their resource.
    fn expand_or_start(&mut self, is_outdated: bool, effects: &mut Vec<Effect>) {
        if is_outdated {
            self.expand(effects);
        } else {
            self.machine.start_due(self.now(), effects);
        }
    }

    fn expand(&mut self, effects: &mut Vec<Effect>) {
        let (snapshot, manifest) = (self.machine.snapshot(), self.machine.manifest());
        let compiled_resources = self.instances.expand(snapshot, manifest);
        self.jobs.load(&compiled_resources);
        self.absent_services.retain(|driver| {
            let mut all = self.jobs.compiled_resources();
            all.any(|compiled| compiled.resource.reload.as_ref() == Some(driver))
        });
        self.retain_listeners(&compiled_resources);
        self.ask_for_ports();
        self.list_settings();
        let ranges = self
            .jobs
            .compiled_resources()
            .map(|compiled| &*compiled.resource)
            .chain(self.machine.accepted_resources())
            .flat_map(|resource| resource.scope().ranges());
        let optional = layers::optional_ranges(&self.config, self.jobs.compiled_resources());
        let wanted: Vec<_> = ranges
            .chain(self.instances.ranges())
            .chain(optional)
            .collect();
        let ranges = KeyRange::normalise(wanted.clone());
        let mut feed = None;
        let inputs: BTreeMap<_, _> = compiled_resources
            .into_iter()
            .map(|(name, compiled)| (name, compiled.map(|compiled| (&compiled).into())))
            .collect();
        if self.source.is_none() || ranges != self.ranges {
            tracing::info!(
                resources = inputs.len(),
                ranges = ranges.len(),
                "configuration loaded"
            );
            if inputs.is_empty() && self.instances.bases().next().is_none() {
                let folder = self.config.confdir.join("conf.d");
                tracing::warn!(folder = %folder.display(), "nothing to do: this folder contains no resources");
            }
            // The new source lists all keys again; unchanged output causes no write. An invalid resource is represented
            // by its last valid version.
            let resources = self
                .jobs
                .compiled_resources()
                .map(|compiled| &*compiled.resource);
            let resources = resources
                .chain(self.instances.bases())
                .chain(self.machine.accepted_resources());
            let source_seed = seed(self.started_unix);
            let source = layers::open(
                &self.backend,
                &self.config,
                resources,
                ranges.clone(),
                source_seed,
            );
            self.source_status = source.status();
            feed = Some(source.default_status());
            self.source = Some(source);
            self.ranges = ranges;
            self.machine.expect_listing();
        }
        self.want_ranges(wanted, feed);
        self.step(Input::Resources(inputs), effects);
    }
}

async fn requests(config: &Config) -> Requests {
    match &config.state_dir {
        Some(state) if !config.onetime && !config.noop => Requests::listen(state).await,
        _ => Requests::disabled(),
    }
}

async fn next_event(source: &mut Option<Box<dyn Source>>) -> Option<Event> {
    match source {
        Some(source) => std::future::poll_fn(|context| source.poll_next(context)).await,
        None => std::future::pending().await,
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
#[path = "run_tests.rs"]
mod tests;
