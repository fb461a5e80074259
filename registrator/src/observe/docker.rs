//! Observes the container engine: follows the event stream, lists and inspects containers, and reconnects.
//!
//! No change is missed: the stream is opened with `since` shortly before the last event seen, and containers are listed
//! only afterwards. The listing covers events that fell out of the engine's ring of 256.

mod history;
mod inspect;
mod isolation;
mod location;
mod networks;
mod project;
mod removal;
mod wire;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_nanos;
use engine_client::query_parameters::{InspectImageOptions, StopContainerOptionsBuilder};
use engine_client::{Client, Dialer, Error, PING_TIMEOUT, is_not_found, version_warning};
use futures::StreamExt;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use store_client::backoff::Backoff;
use syntax::percent;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use self::wire::{EventMessage, Info, Inspection, ListEntry};
use crate::decide::agent::{Input, Inspected, Summary, Token};
use crate::rules::container::{Container, NetworkMode};
use crate::rules::desired::{Preference, Rules};
use crate::rules::go_tags::{self, GoTags};
use crate::rules::services::Services;
use crate::settings::config::{Config, default_host};
use crate::system::clock::rand_seed;
use crate::system::{container_process, listening};

/// 5 s of events are replayed on every reconnect: more than an event's delivery lags behind its timestamp.
const OVERLAP_NANOS: i64 = 5_000_000_000;
/// 60 s of events are replayed at startup: a container that got a stop signal then may still be draining.
const STARTUP_REPLAY_NANOS: i64 = 60_000_000_000;
/// Ping after 10 s without an event: socket proxies drop idle streams silently.
const PING_AFTER_IDLE: Duration = Duration::from_secs(10);
/// 20 ms: the engine rejects a stream immediately, but sends nothing when it accepts one.
const STREAM_ACCEPT_WAIT: Duration = Duration::from_millis(20);
/// 30 s: an inspection waits for the container's lock, which a slow start holds.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// 100 ms, 2 s: an engine that restarts is back within seconds, and a try costs it nothing.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// The events to subscribe to. Others would fill the engine's queue of 1024 per listener (health probes cause exec
/// events). `health_status` switches the filter to prefix matching, which matches no unwanted event. Podman's filter
/// needs `died` and `remove` for `die` and `destroy`, although it reports `die`; Docker ignores those names.
const EVENTS: [&str; 16] = [
    "start",
    "die",
    "died",
    "kill",
    "stop",
    "pause",
    "unpause",
    "rename",
    "update",
    "destroy",
    "remove",
    "connect",
    "disconnect",
    "health_status",
    "attach",
    "prune",
];

/// A client for one engine.
#[derive(Clone, Debug)]
pub(crate) struct Engine {
    host: Arc<str>,
    /// Whether the engine runs on this host, or else readers on its host recognise its records by their node.
    is_local: bool,
    /// Whether `--ip` names the address of its host.
    has_configured_address: bool,
    /// See [`Engine::remote_addresses`]. Locked only to copy or replace them.
    remote: Arc<Mutex<Option<Vec<IpAddr>>>>,
    dialer: Arc<Dialer>,
    /// The client, while there is one. Locked only to copy it.
    client: Arc<Mutex<Option<Client>>>,
    /// The file with static services, and the rules that validate them.
    services: Option<Arc<(PathBuf, Rules)>>,
    preference: Arc<Preference>,
    /// The Go template for the tags of every container.
    go_tags: Option<Arc<GoTags>>,
    /// The static services from the last successful read. Locked only to copy or replace them.
    static_services: Arc<Mutex<StaticServices>>,
    inputs: Sender<Input>,
}

#[derive(Debug, Default)]
struct StaticServices {
    services: Services,
    /// Errors that have been logged already.
    faults: Vec<String>,
}

/// The `--docker-host` value for running with static services only.
pub(crate) const NO_ENGINE: &str = "none";

impl Engine {
    /// Creates a client for the first configured engine. Events and responses are sent to `inputs`.
    #[must_use]
    pub(crate) fn new(config: &Config, inputs: Sender<Input>) -> Self {
        Self {
            host: config.docker_host.as_str().into(),
            is_local: config.docker_host.starts_with("unix:") || config.node.is_none(),
            has_configured_address: !config.rules.host.configured.is_empty(),
            remote: Arc::default(),
            dialer: Arc::new(Dialer::new(
                (!config.searches_engine).then(|| config.docker_host.clone()),
                default_host,
                config.docker_tls.clone(),
                config.docker_ssh_config.clone(),
            )),
            client: Arc::new(Mutex::new(None)),
            services: config.services.clone().map(|path| {
                // The host's name may not be known yet, and any valid one will do.
                let node = "node".to_owned();
                Arc::new((
                    path,
                    Rules {
                        node,
                        ..config.rules.clone()
                    },
                ))
            }),
            preference: Arc::new(config.rules.preference.clone()),
            go_tags: config.go_tags.clone().map(Arc::new),
            static_services: Arc::default(),
            inputs,
        }
    }

    /// Reloads the static services. Keeps the previous ones that an error may hide.
    fn read_services(&self) -> Vec<Container> {
        let Some((path, rules)) = self.services.as_deref() else {
            return Vec::new();
        };
        let text = agent::input::read_text(path);
        let mut known = self.static_services.lock();
        let faults = match text {
            Ok(text) => known.services.update(&text, rules),
            Err(error) => vec![error.to_string()],
        };
        for fault in faults.iter().filter(|fault| !known.faults.contains(fault)) {
            tracing::warn!("{}: {fault}", path.display());
        }
        known.faults = faults;
        known.services.iter().cloned().collect()
    }

    /// Fails if the last read of the static services found errors.
    pub(crate) fn check_services(&self) -> Result<(), String> {
        let known = self.static_services.lock();
        let faults = &known.faults;
        match self.services.as_deref() {
            Some((path, _)) if !faults.is_empty() => {
                Err(format!("{}: {}", path.display(), faults.join("; ")))
            }
            _ => Ok(()),
        }
    }

    /// Whether the agent runs without an engine.
    pub(crate) fn is_absent(&self) -> bool {
        &*self.host == NO_ENGINE
    }

    /// The service from the file with this id or name.
    fn service(&self, name: &str) -> Option<Container> {
        let known = self.static_services.lock();
        known.services.find(name).cloned()
    }

    /// Follows the event stream forever. Safe to cancel at any time.
    pub(crate) async fn follow(&self) {
        if &*self.host == NO_ENGINE {
            self.send(Input::EngineUp).await;
            return std::future::pending().await;
        }
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rand_seed());
        let mut last_nanos = unix_nanos() - STARTUP_REPLAY_NANOS + OVERLAP_NANOS;
        loop {
            let reason = match self.connect().await {
                Ok(client) => {
                    let opened = tokio::time::Instant::now();
                    let reason = self.read_events(&client, &mut last_nanos).await;
                    if opened.elapsed() > RETRY_MAX {
                        backoff.reset();
                    }
                    reason
                }
                Err(reason) => reason,
            };
            *self.client.lock() = None;
            self.send(Input::EngineDown { reason }).await;
            sleep(backoff.delay()).await;
        }
    }

    /// Returns the engine's host name, retrying until it responds. Calls `missing` with each error.
    pub(crate) async fn host_name(&self, mut missing: impl FnMut(String)) -> String {
        if &*self.host == NO_ENGINE
            && let Some(name) = kernel_hostname()
        {
            return name;
        }
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rand_seed());
        loop {
            let reason = match self.connect().await {
                Ok(client) => match timeout(PING_TIMEOUT, client.json::<Info>("/info")).await {
                    Ok(Ok(info)) => match info.name.filter(|name| !name.is_empty()) {
                        Some(name) => return name,
                        None => "the engine does not know the name of its host".to_owned(),
                    },
                    Ok(Err(error)) => {
                        engine_client::reason(&error) + "; with --node, /info is not needed"
                    }
                    Err(_) => format!("no answer within {PING_TIMEOUT:?}"),
                },
                Err(reason) => reason,
            };
            missing(reason);
            sleep(backoff.delay()).await;
        }
    }

    /// Connects for calls without an event stream; returns the engine's name for its host.
    pub(crate) async fn connect_once(&self) -> Result<Option<String>, String> {
        self.read_services();
        if &*self.host == NO_ENGINE {
            return Ok(kernel_hostname());
        }
        let client = self.connect().await?;
        let info = timeout(PING_TIMEOUT, client.json::<Info>("/info")).await;
        *self.client.lock() = Some(client);
        match info {
            Ok(Ok(info)) => Ok(info.name.filter(|name| !name.is_empty())),
            // A socket proxy may forbid it; the name can be set by hand.
            Ok(Err(_)) => Ok(None),
            Err(_) => Err(format!("no answer within {PING_TIMEOUT:?}")),
        }
    }

    /// Returns the engine's version. A version older than the oldest tested one is an error.
    pub(crate) async fn version(&self) -> Result<String, String> {
        let (version, api) = version(&self.connect().await?).await?;
        match version_warning(&api) {
            None => Ok(format!("version {version}, API {api}")),
            Some(reason) => Err(format!("version {version} {reason}")),
        }
    }

    /// Stops a container with its own signal, and kills it when it still runs after `grace_seconds`, or else after the engine's
    /// timeout for it.
    pub(crate) async fn stop_now(
        &self,
        name: &str,
        grace_seconds: Option<u64>,
    ) -> Result<(), String> {
        let client = self.connect().await?;
        let options = grace_seconds.map(|seconds| {
            let grace = i32::try_from(seconds).unwrap_or(i32::MAX);
            StopContainerOptionsBuilder::new().t(grace).build()
        });
        let stopped = client.library.stop_container(name, options).await;
        stopped
            .map(drop)
            .map_err(|error| format!("stop {name}: {}", engine_client::reason(&error)))
    }

    /// Runs a shell command in a container. Fails unless it exits with 0.
    pub(crate) async fn exec(&self, id: &str, command: &str) -> Result<(), String> {
        let response = self.call(async |client| client.shell(id, command).await);
        match response.await {
            Ok(Some(0)) => Ok(()),
            // The statuses of a shell, and of the engine, for a program that does not start.
            Ok(Some(status @ (126 | 127))) => Err(format!(
                "the command ended with {status}: the image cannot run it, or has no /bin/sh"
            )),
            Ok(Some(status)) => Err(format!("the command ended with {status}")),
            Ok(None) => Err("the command has not ended".to_owned()),
            Err(failure) => Err(failure.reason),
        }
    }

    /// Runs a program in a container, and returns whether it has exited with 0. Fails if the engine does not run it to its end.
    pub(crate) async fn run(&self, id: &str, words: Vec<String>) -> Result<bool, String> {
        let response = self.call(async |client| client.run(id, words).await).await;
        let status = response.map_err(|failure| failure.reason)?;
        Ok(status == Some(0))
    }

    /// Lists the containers.
    pub(crate) async fn list_now(&self) -> Result<Vec<Summary>, String> {
        let services = self.read_services().into_iter().map(|service| Summary {
            fingerprint: format!("{:?}", service.labels),
            id: service.id,
            name: service.name,
            running: true,
        });
        if &*self.host == NO_ENGINE {
            return Ok(services.collect());
        }
        let response =
            self.call(async |client| client.json::<Vec<ListEntry>>("/containers/json").await);
        match response.await {
            Ok(entries) => {
                let entries = entries.into_iter().filter_map(inspect::summary);
                Ok(entries.chain(services).collect())
            }
            Err(failure) => Err(failure.reason),
        }
    }

    /// The ids of the `limit` newest containers that do not run. Empty if the engine does not tell.
    pub(crate) async fn stopped_now(&self, limit: usize) -> Vec<String> {
        self.not_running(r#"{"status":["created","exited"]}"#, limit)
            .await
    }

    /// The same for those that have never run.
    pub(crate) async fn unstarted_now(&self, limit: usize) -> Vec<String> {
        self.not_running(r#"{"status":["created"]}"#, limit).await
    }

    async fn not_running(&self, filters: &str, limit: usize) -> Vec<String> {
        if &*self.host == NO_ENGINE {
            return Vec::new();
        }
        let filters = percent::component(filters);
        let path = format!("/containers/json?all=true&limit={limit}&filters={filters}");
        let response = self.call(async |client| client.json::<Vec<ListEntry>>(&path).await);
        let entries = response.await.unwrap_or_default().into_iter();
        let summaries = entries.filter_map(inspect::summary);
        summaries
            .filter(|one| !one.running)
            .map(|summary| summary.id)
            .collect()
    }

    /// Inspects one container; `None` if it does not exist.
    pub(crate) async fn inspect_now(&self, name: &str) -> Result<Option<Container>, String> {
        if let Some(service) = self.service(name) {
            return Ok(Some(service));
        }
        if &*self.host == NO_ENGINE {
            return Ok(None);
        }
        let path = format!(
            "/containers/{}/json",
            percent::component(name.trim_start_matches('/'))
        );
        let body = match self.call(async |client| client.get(&path).await).await {
            Ok(body) => body,
            Err(failure) if failure.not_found => return Ok(None),
            Err(failure) => return Err(failure.reason),
        };
        let mut found: Inspection =
            serde_json::from_slice(&body).map_err(|error| error.to_string())?;
        if let Some(image) = inspect::image_of_pod_member(&found) {
            let options = None::<InspectImageOptions>;
            let response =
                self.call(async |client| client.library.inspect_image(&image, options).await);
            let declared = match response.await {
                Ok(image) => image.config.and_then(|config| config.exposed_ports),
                Err(failure) if failure.not_found => None,
                Err(failure) => return Err(failure.reason),
            };
            if let Some(config) = &mut found.config {
                let ports = declared.into_iter().flatten();
                config.exposed_ports = Some(ports.map(|port| (port, IgnoredAny)).collect());
            }
        }
        let pid = found.state.as_ref().and_then(|state| state.pid);
        let config = found.config.as_ref();
        let own_templates = config.is_some_and(|config| {
            let env = config.env.as_deref().unwrap_or_default();
            go_tags::has_templates(config.labels.iter().flatten(), env)
        });
        let json = (own_templates || self.go_tags.is_some())
            .then(|| serde_json::from_slice::<serde_json::Value>(&body));
        let json = json.transpose().map_err(|error| error.to_string())?;
        let container = inspect::container(found);
        let mut container = container.ok_or("the engine's answer has no id")?;
        container.setup.project_services = self.project_services(&container).await?;
        if let Some(json) = json {
            let mut faults = go_tags::render_tags(&mut container, &json);
            if let Some((tags, fault)) = self.go_tags.as_ref().map(|tags| tags.render(&json)) {
                container.agent_tags = tags;
                faults.extend(fault);
            }
            container.agent_tags_fault = (!faults.is_empty()).then(|| faults.join("; "));
        }
        container.process = container_process::name(pid.unwrap_or(0), &container);
        let visible = pid.filter(|_| container.process.is_some());
        if self.is_local || visible.is_some() {
            container.engine = container_process::engine(visible);
        }
        if container.network_mode == NetworkMode::Host {
            container.listening = listening::ports(pid.unwrap_or(0), &container.id);
        }
        if container.networks.len() > 1 {
            self.read_drivers(&mut container).await?;
        }
        Ok(Some(container))
    }

    /// Lists the containers in a task and sends the result to the agent.
    pub(crate) fn list(&self, token: Token) {
        let engine = self.clone();
        tokio::spawn(async move {
            engine
                .send(match engine.list_now().await {
                    Ok(containers) => Input::Listed { token, containers },
                    Err(reason) => Input::ListFailed { token, reason },
                })
                .await;
        });
    }

    /// Inspects one container in a task and sends the result to the agent.
    pub(crate) fn inspect(&self, token: Token, id: String) {
        let engine = self.clone();
        tokio::spawn(async move {
            let result = match engine.inspect_now(&id).await {
                Ok(Some(container)) => Inspected::Found(Box::new(container)),
                Ok(None) => Inspected::NotFound,
                Err(reason) => Inspected::Failed(reason),
            };
            engine.send(Input::Inspected { token, id, result }).await;
        });
    }

    /// The client, while the engine is connected.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let client = self.client.lock().clone();
        client.ok_or_else(|| "not connected".to_owned())
    }

    async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, EngineError> {
        let client = self.client().map_err(EngineError::new)?;
        match timeout(CALL_TIMEOUT, call(&client)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(EngineError {
                not_found: is_not_found(&error),
                reason: engine_client::reason(&error),
            }),
            Err(_) => Err(EngineError::new(format!(
                "no answer within {CALL_TIMEOUT:?}"
            ))),
        }
    }

    async fn connect(&self) -> Result<Client, String> {
        let client = self.dialer.connect().await?;
        self.locate().await?;
        Ok(client)
    }

    /// Reads until the stream ends; returns why. `last_nanos` follows the newest event.
    async fn read_events(&self, client: &Client, last_nanos: &mut i64) -> String {
        let since = last_nanos.saturating_sub(OVERLAP_NANOS);
        let (seconds, nanos) = (since / 1_000_000_000, since % 1_000_000_000);
        let filters = serde_json::json!({"type": ["container", "network"], "event": EVENTS});
        let filters = percent::component(&filters.to_string());
        let path = format!("/events?since={seconds}.{nanos:09}&filters={filters}");
        let mut stream = client.json_lines::<EventMessage>(&path);
        // The request goes out with the first poll, and a refusal comes back at once.
        let first = match timeout(STREAM_ACCEPT_WAIT, stream.next()).await {
            Ok(Some(Ok(message))) => Some(message),
            Ok(Some(Err(error))) => {
                return format!("event stream: {}", engine_client::reason(&error));
            }
            Ok(None) => return "event stream: the engine closed it".to_owned(),
            Err(_) => None,
        };
        *self.client.lock() = Some(client.clone());
        self.send(Input::EngineUp).await;
        self.report_isolation();
        let request_client = client.clone();
        // In a separate task, because a socket proxy may delay or forbid this request.
        tokio::spawn(async move {
            if let Ok(Ok((version, api))) = timeout(PING_TIMEOUT, version(&request_client)).await
                && let Some(reason) = version_warning(&api)
            {
                tracing::warn!("the engine's version {version} {reason}");
            }
        });
        if let Some(message) = first {
            self.send_event(message, last_nanos).await;
        }
        let mut pong = std::pin::pin!(None);
        loop {
            tokio::select! {
                biased;
                // Safe to cancel: `next` loses no item.
                message = stream.next() => match message {
                    Some(Ok(message)) => self.send_event(message, last_nanos).await,
                    Some(Err(error)) => return format!("event stream: {}", engine_client::reason(&error)),
                    None => return "event stream: the engine closed it".to_owned(),
                },
                // Safe to cancel: the ping is pinned outside the loop.
                response = poll_some(pong.as_mut()) => {
                    pong.set(None);
                    if let Err(reason) = response {
                        return reason;
                    }
                }
                // Safe to cancel: it only waits.
                () = sleep(PING_AFTER_IDLE), if pong.is_none() => pong.set(Some(self.dialer.ping(client))),
            }
        }
    }

    async fn send_event(&self, message: EventMessage, last_nanos: &mut i64) {
        if let Some(event) = inspect::event(message) {
            *last_nanos = (*last_nanos).max(event.time_nanos);
            self.send(Input::Event(event)).await;
        }
    }

    async fn send(&self, input: Input) {
        // Fails only during shutdown.
        let _ = self.inputs.send(input).await;
    }
}

/// The kernel's host name, used when there is no engine.
fn kernel_hostname() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

struct EngineError {
    not_found: bool,
    reason: String,
}

impl EngineError {
    fn new(reason: String) -> Self {
        Self {
            not_found: false,
            reason,
        }
    }
}

/// Version of the engine, and of its API.
async fn version(client: &Client) -> Result<(String, String), String> {
    let found = client
        .library
        .version()
        .await
        .map_err(|error| engine_client::reason(&error))?;
    Ok((
        found.version.unwrap_or_default(),
        found.api_version.unwrap_or_default(),
    ))
}

/// Awaits the future; never completes for `None`.
async fn poll_some<F: Future>(future: std::pin::Pin<&mut Option<F>>) -> F::Output {
    match future.as_pin_mut() {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
