//! The running agent: one task that owns the machine and performs its effects, and the handle to it.
//!
//! Files and commands run beside the task, each pass holding the version of the resource it began with; the task itself
//! never waits for any of them. Task, connection and status server share one thread of their own: a change goes through
//! three tasks, and waking another thread for each costs more than all their work.

pub(crate) mod copies;
mod host;
mod idle;
pub(crate) mod instances;
mod jobs;
mod kept;
mod notice;
pub(crate) mod preview;
mod publish;
pub(crate) mod redact_output;
pub(crate) mod requests;
pub(crate) mod services;
mod settings;
pub(crate) mod staging;
mod template_time;
mod versions;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diagnostics::chain;
use std::net::TcpListener;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(crate) use self::host::{globals, unix_time};
use self::host::{hostname, seed};
use self::instances::Instances;
use self::jobs::{Answer, Jobs};
use self::kept::Kept;
use self::notice::Notice;
use self::requests::{GoBack, Requests};
use crate::backends::{self, Backend, Source};
use crate::daemon::announce::Announcement;
use crate::daemon::api;
use crate::daemon::status::Status;
use crate::decide::agent::{Effect, Input, Machine, Options};
use crate::deliver::disk;
use crate::deliver::generations::Generations;
use crate::deliver::state::StateFile;
use crate::deliver::supervisor::Change;
use crate::settings::confdir::{self, Units};
use crate::settings::config::Config;
use crate::settings::layers;

/// Time that steps under way have to end when the agent stops; what runs longer is killed and done again by the next life.
const DRAIN: Duration = Duration::from_secs(5);

/// Why the agent cannot start. Everything else is waited for.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The status address cannot be used.
    #[error("listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The agent's thread cannot be started.
    #[error("start the agent's thread")]
    Thread {
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The configuration directory cannot be read.
    #[error(transparent)]
    Confdir(#[from] confdir::ConfdirError),
}

impl StartError {
    /// What to do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Listen { source, .. } if source.kind() == std::io::ErrorKind::AddrInUse => {
                Some("another program has the port; choose one with --listen".to_owned())
            }
            Self::Listen { .. } => Some("the address must be one of this machine".to_owned()),
            Self::Thread { .. } => Some("raise the limit on threads and open files".to_owned()),
            Self::Confdir(error) => error.hint(),
        }
    }
}

/// A running agent. [`Agent::stop`] waits for its end; dropping it ends it too, in the background.
#[derive(Debug)]
pub struct Agent {
    orders: mpsc::Sender<Order>,
    status: watch::Receiver<Status>,
    address: Option<SocketAddr>,
    ended: oneshot::Receiver<()>,
    /// The service that it keeps by itself.
    service: Option<Kept>,
}

/// What the handle asks of the task.
#[derive(Debug)]
enum Order {
    Reload,
    Stop,
    /// Answer: a sign that the task lives.
    Answer(oneshot::Sender<()>),
}

impl Agent {
    /// Starts the agent, and the service it is to keep, if there is one. Returns as soon as its directory was read and its port
    /// is open; the store need not be there.
    ///
    /// # Errors
    /// See [`StartError`]. Faulty resources are no error: they are in the status, the others run.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let backend = backend(&config);
        let Some(settings) = config
            .child
            .clone()
            .filter(|_| !config.noop && !config.onetime)
        else {
            return Self::start_with(config, backend).await;
        };
        // 1: a sender that finds the channel full waits; it would wait for the answer anyway.
        let (change, changes) = mpsc::channel(1);
        let front = config.front.clone();
        let agent = Self::start_for(config, backend, Some(change)).await?;
        Ok(Self {
            service: Some(Kept::start(settings, changes, front)),
            ..agent
        })
    }

    /// As [`Agent::start`], with keys from any backend.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_with(config: Config, backend: Box<dyn Backend>) -> Result<Self, StartError> {
        Self::start_for(config, backend, None).await
    }

    /// As [`Agent::start_with`], for a service that confd keeps and that is started and told by these changes.
    pub(crate) async fn start_for(
        config: Config,
        backend: Box<dyn Backend>,
        kept: Option<mpsc::Sender<Change>>,
    ) -> Result<Self, StartError> {
        let listener = config
            .listen
            .map(|address| {
                api::bind(address).map_err(|source| StartError::Listen { address, source })
            })
            .transpose()?;
        let address = listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        let (tell, status) = watch::channel(Status::default());
        // Orders are rare; two fit so that a stop never waits behind a reload.
        let (orders, receive) = mpsc::channel(2);
        let (tell_end, ended) = oneshot::channel();
        let (tell_begun, begun) = oneshot::channel();
        let live = move |runtime: Runtime| {
            runtime.block_on(async {
                // Before the first look, so that no change falls between.
                let notice = match config.onetime {
                    true => Notice::none(),
                    false => {
                        Notice::watch(&config.confdir, config.config_file(), config.certificates())
                    }
                };
                let units = match load(&config) {
                    Ok(units) => units,
                    // Fails only if nobody waits for it.
                    Err(error) => return drop(tell_begun.send(Err(error))),
                };
                let status = tell.subscribe();
                let started = unix_time();
                let said = Announcement::start(&config, hostname(), started, status, seed(started));
                let mut runner = Runner::new(config, backend, tell, kept);
                let mut effects = Vec::new();
                runner.loaded(units, &mut effects);
                runner.publish();
                // Fails only if nobody waits for it.
                let _ = tell_begun.send(Ok(()));
                runner.run(effects, notice, listener, receive).await;
                if let Some(said) = said {
                    said.stop().await;
                }
            });
            // A file operation that hangs must not hold up the end.
            runtime.shutdown_timeout(Duration::from_secs(1));
            let _ = tell_end.send(());
        };
        let thread = |source| StartError::Thread { source };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_park(idle::take)
            .build()
            .map_err(thread)?;
        std::thread::Builder::new()
            .name("confd".to_owned())
            .spawn(move || live(runtime))
            .map_err(thread)?;
        // Fails only if the thread has died, which the status then tells by its silence.
        if let Ok(begun) = begun.await {
            begun?;
        }
        Ok(Self {
            orders,
            status,
            address,
            ended,
            service: None,
        })
    }

    /// How the agent is doing, updated as it changes.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// The address of the status server, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Reads the configuration directory again, as it does by itself when files change.
    pub async fn reload(&self) {
        // Fails only if the task has ended.
        let _ = self.orders.send(Order::Reload).await;
    }

    /// Whether its task still takes orders; does not return while that hangs.
    pub(crate) async fn answers(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        self.orders.send(Order::Answer(answer)).await.is_ok() && answered.await.is_ok()
    }

    /// Lets steps under way end, for a few seconds at most, and stops.
    pub async fn stop(self) {
        if let Some(service) = self.service {
            service.end().await;
        }
        // Both fail only if it has ended already.
        let _ = self.orders.send(Order::Stop).await;
        let _ = self.ended.await;
    }
}

/// The resources that the configuration asks for.
pub(crate) fn load(config: &Config) -> Result<Units, confdir::ConfdirError> {
    let mut units = confdir::load(&config.confdir, &config.defaults)?;
    kept::add_front(&mut units, config);
    if let Some(only) = &config.only {
        confdir::only_of(&mut units, only);
    }
    layers::refuse(config, &mut units);
    let child = config.child.as_ref();
    if let Some(file) = child.and_then(|child| child.env_file.as_ref()) {
        confdir::hold_environment(&mut units, file);
    }
    Ok(units)
}

/// The backend that the configuration asks for.
pub(crate) fn backend(config: &Config) -> Box<dyn Backend> {
    backends::of(&config.backend)
}

struct Runner {
    config: Config,
    machine: Machine,
    backend: Arc<dyn Backend>,
    jobs: Jobs,
    instances: Instances,
    tell: watch::Sender<Status>,
    /// When others heard last how it is doing.
    told: Instant,
    /// More has happened than that keys changed.
    is_news: bool,
    started: Instant,
    started_unix: Duration,
    /// Ranges of the source that is open.
    ranges: Vec<KeyRange>,
    source: Option<Box<dyn Source>>,
    source_status: watch::Receiver<FeedStatus>,
    problems: Vec<String>,
    /// Why changed settings are not in force.
    unsettled: Option<String>,
}

impl Runner {
    fn new(
        config: Config,
        backend: Box<dyn Backend>,
        tell: watch::Sender<Status>,
        kept: Option<mpsc::Sender<Change>>,
    ) -> Self {
        let mut problems = Vec::new();
        let (state, book) = StateFile::open(config.state_dir.clone()).unwrap_or_else(|error| {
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
            // Told of above: it is the same directory.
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
        let mut machine = Machine::new(options, book);
        if kept.is_some() {
            let only = config.child.as_ref().and_then(|child| child.only.clone());
            machine.keep_service(only);
        }
        Self {
            machine,
            jobs: Jobs::new(
                Arc::new(disk::OsDisk),
                Arc::new(state),
                generations,
                globals(&config),
                config.keep_stage_file,
                config.accept_loss,
                config.noop,
            )
            .keeping(kept),
            backend: Arc::from(backend),
            instances: Instances::default(),
            config,
            tell,
            told: Instant::now(),
            is_news: true,
            started: Instant::now(),
            started_unix,
            ranges: Vec::new(),
            source: None,
            source_status: watch::channel(FeedStatus::default()).1,
            problems,
            unsettled: None,
        }
    }

    async fn run(
        mut self,
        mut effects: Vec<Effect>,
        mut notice: Notice,
        listener: Option<TcpListener>,
        mut orders: mpsc::Receiver<Order>,
    ) {
        let stale_max = self.config.stale_max;
        let serve = |listener| api::serve(listener, self.tell.subscribe(), stale_max);
        let server = listener.map(|listener| tokio::spawn(serve(listener)));
        self.problems.extend(notice.problem());
        let mut requests = match &self.config.state_dir {
            Some(state) if !self.config.onetime && !self.config.noop => {
                Requests::listen(state).await
            }
            _ => Requests::none(),
        };
        loop {
            if self.machine.awaits_service() && self.is_named() {
                self.machine.start_service(&mut effects);
            }
            for effect in effects.drain(..) {
                self.jobs.perform(effect);
            }
            // All but keys is news, see `event`.
            let is_news = std::mem::replace(&mut self.is_news, true);
            let untold = self.publish_now_or_at(is_news);
            let deadline = self
                .machine
                .next_deadline()
                .map(|deadline| self.started + deadline);
            let gathers = self.jobs.busy() == 0 && self.machine.gathers();
            idle::allow(deadline.filter(|_| gathers).map(Instant::into_std));
            let deadline = untold.into_iter().chain(deadline).min();
            tokio::select! {
                // The source keeps an event until it is polled.
                event = next_event(&mut self.source) => self.event(event, &mut effects),
                // An answer stays in the channel until received.
                Some(answer) = self.jobs.answered() => self.answered(answer, &mut effects),
                // Holds no state.
                () = sleep_until(deadline) => self.step(Input::Tick, &mut effects),
                // A notice stays pending until taken.
                () = notice.changed() => {
                    notice.refresh();
                    self.reload(&mut effects).await;
                }
                // A request stays in the channel until received.
                asked = requests.next() => {
                    // Fails only if nobody waits any more.
                    let _ = asked.answer.send(self.go_back(&asked.request, &mut effects));
                }
                // The newest value is read by `publish`.
                Ok(()) = self.source_status.changed() => {}
                // An order stays in the channel until received; `None` means that the handle is gone.
                order = orders.recv() => match order {
                    Some(Order::Reload) => self.reload(&mut effects).await,
                    // Fails only if nobody waits any more.
                    Some(Order::Answer(answer)) => _ = answer.send(()),
                    Some(Order::Stop) | None => break,
                },
            }
        }
        self.drain().await;
        if let Some(server) = server {
            server.abort();
        }
    }

    /// Lets steps under way end and does what must follow them at once: nothing is begun.
    async fn drain(&mut self) {
        let end = Instant::now() + DRAIN;
        while self.jobs.busy() > 0 {
            match tokio::time::timeout_at(end, self.jobs.answered()).await {
                Ok(Some(answer)) => {
                    let mut effects = Vec::new();
                    self.answered(answer, &mut effects);
                    effects.retain(|effect| {
                        matches!(
                            effect,
                            Effect::Save { .. } | Effect::Keep { .. } | Effect::Discard { .. }
                        )
                    });
                    effects
                        .into_iter()
                        .for_each(|effect| self.jobs.perform(effect));
                }
                _ => break,
            }
        }
        let book = Arc::new(self.machine.book().clone());
        self.jobs.perform(Effect::Save { book });
        self.publish();
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        self.machine.step(self.now(), input, effects);
    }

    fn event(&mut self, event: Option<Event>, effects: &mut Vec<Effect>) {
        match event {
            Some(event) => {
                self.is_news = false;
                self.step(Input::Store(event), effects);
                self.follow_names(effects);
            }
            // Nothing will change again; asking on would spin.
            None => self.source = None,
        }
    }

    fn answered(&mut self, mut answer: Answer, effects: &mut Vec<Effect>) {
        self.jobs.hide(&mut answer, self.machine.snapshot());
        self.jobs.log(&answer);
        self.step(
            Input::Done {
                name: answer.name,
                pass: answer.pass,
                done: answer.done,
            },
            effects,
        );
        // What was left over may be gone.
        self.follow_names(effects);
    }

    fn go_back(&mut self, request: &GoBack, effects: &mut Vec<Effect>) -> Result<String, String> {
        let good = self.machine.go_back(&request.name, request.to, effects)?;
        tracing::info!(
            resource = request.name,
            generation = good.number,
            "going back, as asked"
        );
        Ok(format!("going back to generation {}", good.number))
    }

    async fn reload(&mut self, effects: &mut Vec<Effect>) {
        let config = self.config.clone();
        let loaded = tokio::task::spawn_blocking(move || settings::reload(&config)).await;
        match loaded {
            Ok(Ok(found)) => {
                if let Some(problem) = &found.problem
                    && self.unsettled != found.problem
                {
                    tracing::warn!("{problem}");
                }
                self.unsettled = found.problem;
                if let Some(config) = found.config {
                    tracing::info!("changed settings are in force");
                    self.backend = Arc::from(backend(&config));
                    self.config = config;
                    // Opened anew with the resources; the files stay as they are until it was read.
                    self.source = None;
                }
                self.loaded(found.units, effects);
            }
            Ok(Err(error)) => {
                tracing::warn!(error = %chain(&error), "configuration not reloaded");
            }
            Err(error) => tracing::error!(%error, "configuration not reloaded"),
        }
    }

    fn loaded(&mut self, units: Units, effects: &mut Vec<Effect>) {
        self.instances.tell_news(&units);
        self.instances.load(units);
        self.expand(effects);
    }

    /// Makes the files' resources anew if there are other names than before.
    fn follow_names(&mut self, effects: &mut Vec<Effect>) {
        let (snapshot, book) = (self.machine.snapshot(), self.machine.book());
        if self.instances.moved(snapshot, book) {
            self.expand(effects);
        }
    }

    fn expand(&mut self, effects: &mut Vec<Effect>) {
        let (snapshot, book) = (self.machine.snapshot(), self.machine.book());
        let units = self.instances.make(snapshot, book);
        self.jobs.load(&units);
        let ranges = self
            .jobs
            .units()
            .flat_map(|unit| unit.resource.scope().ranges());
        let ranges = KeyRange::normalise(ranges.chain(self.instances.ranges()).collect());
        let inputs: BTreeMap<_, _> = units
            .into_iter()
            .map(|(name, unit)| (name, unit.map(|unit| (&unit).into())))
            .collect();
        if self.source.is_none() || ranges != self.ranges {
            tracing::info!(
                resources = inputs.len(),
                ranges = ranges.len(),
                "configuration loaded"
            );
            if inputs.is_empty() {
                let folder = self.config.confdir.join("conf.d");
                tracing::warn!(folder = %folder.display(), "there is nothing to do: no resource is in this folder");
            }
            // The new source lists from the start; what is already known is compared away.
            // Those in force: a faulty one has its older good version.
            let resources = self.jobs.units().map(|unit| &*unit.resource);
            let resources = resources.chain(self.instances.bases());
            let chance = seed(self.started_unix);
            let source = layers::open(
                &self.backend,
                &self.config,
                resources,
                ranges.clone(),
                chance,
            );
            self.source_status = source.status();
            self.source = Some(source);
            self.ranges = ranges;
            self.machine.expect_listing();
        }
        self.step(Input::Resources(inputs), effects);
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
