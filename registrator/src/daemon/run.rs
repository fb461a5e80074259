//! The agent's event loop. Inputs from engine, registry and timers reach the state machine through one queue; the loop
//! executes its effects and publishes its status. The loop never waits for I/O.

use std::time::Duration;

use agent::clock::unix_nanos;
use catalog::layout::{Kind, Layout};
use catalog::route::lock;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::daemon::api::{self, ExplainRequest};
use crate::daemon::backend::{backend, container_lookup};
use crate::daemon::engine_down::report_engine_down;
use crate::daemon::expected::Keeper;
use crate::daemon::file_sd;
use crate::daemon::journal::Journal;
use crate::daemon::local_proxy::LocalProxy;
use crate::daemon::saved_claims;
use crate::decide::agent::{
    Agent as Machine, Effect, Input, Level, NameInput, Now, RegistryRequest, Settings,
};
use crate::decide::status::Status;
use crate::decide::work::Work;
use crate::observe::docker::Engine;
use crate::observe::{ports, probe};
use crate::registry::{Announcer, Epoch, Registry, RouteOwners, SessionExpiry};
use crate::rules::desired::{Demand, Preference, Rules};
use crate::settings::config::{self, Config, StopPolicy};
use crate::system::clock::rand_seed;
use crate::system::host;

/// 20 ms between status updates: a change shows immediately, but a burst of a thousand changes does not build a
/// thousand statuses.
const STATUS_INTERVAL: Duration = Duration::from_millis(20);
/// 256 inputs per turn: bounds how long timers can be delayed.
const INPUTS_PER_TURN: usize = 256;
/// 5 s: an unresponsive store must not block a shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// 1,024 inputs are queued. Beyond that their senders wait, and events stay in the engine's stream.
const INPUTS_MAX: usize = 1_024;
/// Requests for the registry. The machine itself limits its commits and reloads to far fewer; only the periodic checks
/// can pile up, and they are dropped once half of the queue is used.
const REQUESTS_MAX: usize = 8 * crate::decide::agent::COMMITS_MAX;

/// 16 explain requests are queued; further ones wait in their connections.
const EXPLAIN_REQUESTS_MAX: usize = 16;

/// State that the loop shares with the HTTP API.
struct Shared {
    journal: Journal,
    expiry: SessionExpiry,
    explain_rx: mpsc::Receiver<ExplainRequest>,
}

/// A running registrator.
#[derive(Debug)]
pub struct Agent {
    status: watch::Receiver<Status>,
    stop: CancellationToken,
    policy: watch::Sender<StopPolicy>,
    main: JoinHandle<()>,
    api: Option<JoinHandle<()>>,
    listen_address: Option<std::net::SocketAddr>,
    /// Explain requests, one queue per engine.
    explain_requests: Vec<mpsc::Sender<ExplainRequest>>,
}

impl Agent {
    /// Starts the agent on the current tokio runtime and returns immediately. Connections to engine and store are
    /// retried in the background. Fails if the HTTP API's address cannot be bound.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(config: Config) -> Result<Self, StartError> {
        let (publish, status) = watch::channel(Status::default());
        let stop = CancellationToken::new();
        let (policy, policy_changes) = watch::channel(config.on_stop);
        let listener = config.listen.map(|address| {
            let listener = listen(address).map_err(|source| StartError { address, source })?;
            let at = listener.local_addr().ok();
            Ok((listener, at))
        });
        let listener = listener.transpose()?;
        let mut sources = api::Sources {
            status: status.clone(),
            journal: Journal::default(),
            expiry: Vec::new(),
            explain_requests: Vec::new(),
        };
        let mut parts = JoinSet::new();
        let mut statuses = Vec::new();
        let engines = config.per_engine();
        let is_single_engine = engines.len() == 1;
        for part in engines {
            let (explain_requests, explain_rx) = mpsc::channel(EXPLAIN_REQUESTS_MAX);
            let part_publish = if is_single_engine {
                publish.clone()
            } else {
                let (part_publish, part_status) = watch::channel(Status::default());
                statuses.push(part_status);
                part_publish
            };
            let shared = Shared {
                journal: sources.journal.clone(),
                expiry: SessionExpiry::default(),
                explain_rx,
            };
            sources.expiry.push(shared.expiry.clone());
            sources.explain_requests.push(explain_requests);
            parts.spawn(run(
                part,
                part_publish,
                stop.clone(),
                policy_changes.clone(),
                shared,
            ));
        }
        let watched = publish.subscribe();
        let main = tokio::spawn(async move {
            tokio::select! {
                // Both are safe to cancel: they only show what the parts have published.
                () = merge_statuses(statuses, publish) => {}
                () = file_sd::run(config.file_sd.as_deref(), watched) => {}
                // Safe to cancel: `join_next` loses no result. Completes when all parts have ended.
                () = async { while parts.join_next().await.is_some() {} } => {}
            }
        });
        let listen_address = listener.as_ref().and_then(|(_, at)| *at);
        let explain_requests = sources.explain_requests.clone();
        let api = listener.map(|(listener, _)| tokio::spawn(api::serve(listener, sources)));
        Ok(Self {
            status,
            stop,
            policy,
            main,
            api,
            listen_address,
            explain_requests,
        })
    }

    /// Subscribes to the status.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Where the HTTP API listens, if it does.
    #[must_use]
    pub fn listen_address(&self) -> Option<std::net::SocketAddr> {
        self.listen_address
    }

    /// Whether every engine's loop still responds. Does not return while one hangs.
    pub async fn is_alive(&self) -> bool {
        for explain_requests in &self.explain_requests {
            let (reply, reply_rx) = oneshot::channel();
            // No container has this name.
            if explain_requests.send((String::new(), reply)).await.is_err()
                || reply_rx.await.is_err()
            {
                return false;
            }
        }
        true
    }

    /// Stops the agent and waits for its tasks, about 5 s at most.
    pub async fn stop(self, policy: StopPolicy) {
        // Fails only if the main task has already ended.
        let _ = self.policy.send(policy);
        self.stop.cancel();
        if let Some(api) = self.api {
            api.abort();
        }
        let _ = self.main.await;
    }
}

/// Publishes the merged status of several engines whenever one changes.
async fn merge_statuses(mut parts: Vec<watch::Receiver<Status>>, publish: watch::Sender<Status>) {
    if parts.is_empty() {
        return std::future::pending().await;
    }
    loop {
        let all: Vec<Status> = parts
            .iter_mut()
            .map(|part| part.borrow_and_update().clone())
            .collect();
        publish.send_replace(Status::merge(all));
        let changes = parts.iter_mut().map(|part| Box::pin(part.changed()));
        let (change, ..) = futures::future::select_all(changes).await;
        if change.is_err() {
            // A part has ended, so all are shutting down.
            return std::future::pending().await;
        }
    }
}

fn listen(address: std::net::SocketAddr) -> std::io::Result<tokio::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Why the registrator did not start.
#[derive(Debug, thiserror::Error)]
#[error("listen on {address} for the registrator's HTTP API: {source}")]
pub struct StartError {
    address: std::net::SocketAddr,
    #[source]
    source: std::io::Error,
}

impl StartError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some("choose another address with --listen".to_owned())
    }
}

async fn run(
    config: Config,
    publish: watch::Sender<Status>,
    stop: CancellationToken,
    policy: watch::Receiver<StopPolicy>,
    shared: Shared,
) {
    let (inputs, inbox) = mpsc::channel(INPUTS_MAX);
    let (latest_owners, owners_rx) = watch::channel(lock::Owners::default());
    let (requests, queued) = mpsc::channel(REQUESTS_MAX);
    let engine = Engine::new(&config, inputs.clone());
    let node = match &config.node {
        Some(node) => node.clone(),
        None => {
            tokio::select! {
                // Safe to cancel: it only reads.
                name = engine.host_name(|reason| report_engine_down(&publish, reason)) => name,
                () = stop.cancelled() => return,
            }
        }
    };
    let id = config.node_id.as_deref().unwrap_or(&node);
    let owners = catalog::layout::with_locks(&config.rules.layouts).map(|layout| {
        RouteOwners::new(
            layout.clone(),
            id,
            (config.route_hold, config.route_fall_through),
            publish.subscribe(),
            latest_owners.clone(),
        )
    });
    let overrides = backend(&config, id, &node, None, None);
    let backend = backend(&config, id, &node, owners, Some(container_lookup(&engine)));
    let announce = Announcer::new(
        publish.subscribe(),
        config.publish_status,
        config.rule_settings.clone(),
    );
    let mut registry = Registry::new(backend, announce, shared.expiry, inputs.clone(), queued);
    let rules = rules(&config, &node);
    let settings = Settings {
        resync_ms: u64::try_from(config.resync.as_millis()).unwrap_or(u64::MAX),
        seed: rand_seed(),
    };
    let mut networks = rules.networks.clone();
    let follow_networks = async {
        loop {
            networks = place::reconnected(&networks).await;
            // Fails only during shutdown.
            let _ = inputs.send(Input::Networks(networks.clone())).await;
        }
    };
    let machine = Machine::new(rules, settings);
    let mut agent_loop = EventLoop {
        machine,
        engine: engine.clone(),
        requests,
        epoch: 0,
        started_at: Instant::now(),
        inputs: inputs.clone(),
        owners: owners_rx,
        journal: shared.journal,
        explain_rx: shared.explain_rx,
        work: Work::default(),
        interface: config.interface.clone(),
        fleet_address: config.fleet_address.clone(),
        unpublished: config.unpublished.clone(),
        local_proxy: LocalProxy::new(&config, &node, inputs.clone()),
        preference: config.rules.preference.clone(),
        networks_nanos: 0,
        has_statuses: config.has_statuses(),
    };
    let claims_file = saved_claims::path(&config, &node);
    if let Some(saved) = claims_file.as_deref().and_then(saved_claims::load) {
        agent_loop.handle_input(Input::Name(NameInput::Saved(saved)), &mut Vec::new());
    }
    let keeper = Keeper {
        config: &config,
        node: &node,
        engine: &engine,
        status: publish.subscribe(),
        inputs: &inputs,
    };
    tokio::select! {
        // All are safe to cancel: a later session discovers the outcome of requests in flight.
        () = agent_loop.run(inbox, &publish) => {}
        () = engine.follow() => {}
        () = follow_networks => {}
        () = Box::pin(super::single::claim_all(&config, publish.subscribe(), &inputs)) => {}
        () = Box::pin(saved_claims::save(claims_file, publish.subscribe())) => {}
        () = Box::pin(keeper.run()) => {}
        () = Box::pin(super::drains::delete_obsolete(overrides, id, &engine, publish.subscribe())) => {}
        () = registry.run() => {}
        () = stop.cancelled() => {}
    }
    let revoke = *policy.borrow() == StopPolicy::Revoke;
    match tokio::time::timeout(CLOSE_TIMEOUT, registry.close(revoke)).await {
        Ok(Ok(())) if revoke => tracing::info!("revoked the lease: all keys are gone"),
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("{error}; the keys expire after their TTL"),
        Err(_) => {
            tracing::warn!(
                "timed out closing the registry session; the keys expire after their TTL"
            );
        }
    }
}

/// The rules that follow from the settings, for a host called `node`.
pub(crate) fn rules(config: &Config, node: &str) -> Rules {
    let mut rules = config.rules.clone();
    node.clone_into(&mut rules.node);
    rules.context.definitions.lacks_policies = config.registry == config::Registry::Etcd;
    let native = rules
        .layouts
        .iter()
        .find(|layout| layout.kind() == Kind::Native);
    rules.names.registry = native.map(Layout::root);
    config
        .node_id
        .as_deref()
        .unwrap_or(node)
        .clone_into(&mut rules.names.host);
    rules.names.hold = config.route_hold;
    rules.place = place::here(node);
    rules.networks = place::networks();
    rules.unpublished.clone_from(&config.unpublished.borrow());
    let in_fleet = *config.fleet_address.borrow();
    rules.host.detected = host::addresses(config.interface.as_deref(), &rules.preference, in_fleet);
    rules
}

/// The loop around the machine.
struct EventLoop {
    machine: Machine,
    engine: Engine,
    requests: mpsc::Sender<(Epoch, RegistryRequest)>,
    /// Number of [`Input::Leased`] handled so far.
    epoch: Epoch,
    /// Zero of the machine's clock.
    started_at: Instant,
    /// Receives probe results.
    inputs: mpsc::Sender<Input>,
    owners: watch::Receiver<lock::Owners>,
    journal: Journal,
    explain_rx: mpsc::Receiver<ExplainRequest>,
    work: Work,
    /// The interface whose addresses are the host's.
    interface: Option<String>,
    fleet_address: watch::Receiver<Option<std::net::IpAddr>>,
    unpublished: watch::Receiver<Option<Demand>>,
    local_proxy: LocalProxy,
    preference: Preference,
    /// Wall time at which the container networks were last read.
    networks_nanos: i64,
    has_statuses: bool,
}

impl EventLoop {
    async fn run(&mut self, mut inbox: mpsc::Receiver<Input>, publish: &watch::Sender<Status>) {
        let mut effects = Vec::new();
        let mut next_status: Option<Instant> = Some(Instant::now());
        let mut last_status = Instant::now();
        loop {
            let deadline = self
                .machine
                .next_deadline()
                .map(|ms| self.started_at + Duration::from_millis(ms));
            tokio::select! {
                // Safe to cancel: `recv` loses no message.
                input = inbox.recv() => {
                    let Some(input) = input else { return };
                    self.handle_input(input, &mut effects);
                    for _ in 1..INPUTS_PER_TURN {
                        let Ok(input) = inbox.try_recv() else { break };
                        self.handle_input(input, &mut effects);
                    }
                    next_status.get_or_insert(last_status + STATUS_INTERVAL);
                }
                // Safe to cancel: a change stays pending.
                Ok(()) = self.owners.changed() => {
                    self.owners.mark_changed();
                    self.handle_input(Input::Tick, &mut effects);
                    next_status.get_or_insert(last_status + STATUS_INTERVAL);
                }
                // Safe to cancel: a change stays pending.
                Ok(()) = self.fleet_address.changed() => {
                    self.handle_input(self.host_addresses(), &mut effects);
                    next_status.get_or_insert(last_status + STATUS_INTERVAL);
                }
                // Safe to cancel: a change stays pending.
                Ok(()) = self.unpublished.changed() => {
                    let unpublished = self.unpublished.borrow().clone();
                    self.handle_input(Input::Unpublished(unpublished), &mut effects);
                    next_status.get_or_insert(last_status + STATUS_INTERVAL);
                }
                // Safe to cancel: they only wait.
                () = sleep_until_some(deadline) => {
                    self.handle_input(Input::Tick, &mut effects);
                    next_status.get_or_insert(last_status + STATUS_INTERVAL);
                }
                // Safe to cancel: `recv` loses no message.
                Some((name, reply)) = self.explain_rx.recv() => {
                    // The client may have disconnected.
                    let _ = reply.send(self.machine.explain(&name));
                }
                () = sleep_until_some(next_status) => {
                    let mut status = self.machine.status();
                    status.work = self.work;
                    publish.send_replace(status);
                    last_status = Instant::now();
                    next_status = None;
                }
            }
        }
    }

    fn handle_input(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let Some(input) = self.local_proxy.pass(input) else {
            return;
        };
        // First, because a session reads the owners before it allows writes.
        if self.owners.has_changed().unwrap_or(false) {
            let owners = self.owners.borrow_and_update().clone();
            self.handle_input(Input::Owners(owners), effects);
        }
        self.epoch += u64::from(matches!(input, Input::Leased { .. }));
        if matches!(input, Input::EngineUp | Input::Listed { .. }) {
            // Addresses can change, and detecting them takes microseconds.
            self.step(self.host_addresses(), effects);
        }
        if input.may_bring_networks(self.networks_nanos) {
            self.networks_nanos = unix_nanos();
            self.step(Input::Networks(place::networks()), effects);
        }
        self.step(input, effects);
        for effect in effects.drain(..) {
            self.perform(effect);
        }
    }

    fn host_addresses(&self) -> Input {
        let (interface, in_fleet) = (self.interface.as_deref(), *self.fleet_address.borrow());
        let own = || host::addresses(interface, &self.preference, in_fleet);
        Input::HostAddresses(self.engine.remote_addresses().unwrap_or_else(own))
    }

    fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let now = Now {
            mono_ms: u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            wall_nanos: unix_nanos(),
        };
        let started = std::time::Instant::now();
        self.machine.step(now, input, effects);
        let elapsed = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.work.record(elapsed);
    }

    fn perform(&self, effect: Effect) {
        match effect {
            Effect::List { token } => self.engine.list(token),
            Effect::Inspect { token, id } => self.engine.inspect(token, id),
            Effect::Registry(RegistryRequest::ListKeys)
                if self.requests.capacity() < REQUESTS_MAX / 2 => {}
            // Fails only during shutdown.
            Effect::Registry(request) => drop(self.requests.try_send((self.epoch, request))),
            Effect::Probe { token, check } => {
                let (engine, inputs) = (self.engine.clone(), self.inputs.clone());
                tokio::spawn(async move {
                    let result = probe::run(&engine, &check).await;
                    // Fails only during shutdown.
                    let _ = inputs
                        .send(Input::Probed {
                            token,
                            instance: check.instance,
                            result,
                        })
                        .await;
                });
            }
            Effect::CheckEarly { token, request } => {
                let (engine, inputs) = (self.engine.clone(), self.inputs.clone());
                tokio::spawn(async move {
                    let result = probe::run_early(&engine, &request).await;
                    let id = request.container.id;
                    // Fails only during shutdown.
                    let _ = inputs.send(Input::CheckedEarly { token, id, result }).await;
                });
            }
            // Only the status would show the result.
            Effect::CheckPorts { .. } if !self.has_statuses => {}
            Effect::CheckPorts { token, check } => {
                let inputs = self.inputs.clone();
                tokio::spawn(async move {
                    let dead = ports::find_dead(&check).await;
                    // Fails only during shutdown.
                    let _ = inputs
                        .send(Input::PortsChecked { token, check, dead })
                        .await;
                });
            }
            Effect::FindListener { id, process, ports } => {
                let inputs = self.inputs.clone();
                tokio::spawn(async move {
                    let listens = ports::has_listener(process, ports).await;
                    // Fails only during shutdown.
                    let _ = inputs
                        .send(Input::Name(NameInput::Listens { id, listens }))
                        .await;
                });
            }
            Effect::Note(note) => {
                self.journal.add(unix_nanos(), &note);
                match note.level {
                    Level::Info => tracing::info!("{}: {}", note.subject, note.text),
                    Level::Warn => tracing::warn!("{}: {}", note.subject, note.text),
                }
            }
        }
    }
}

/// Sleeps until `deadline`; forever if it is `None`.
async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
