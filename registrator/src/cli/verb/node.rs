//! This host as its running agent sees it, for `muster deploy`: the engine, and the records that a container would get.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use agent::Failure;
use agent::clock::unix_nanos;
use catalog::agent::Unrouted;
use catalog::reason::ReasonKind;
use catalog::record::{Proto, Record, State};
use verdict::Finding;

pub use super::front_ends::{drain_waits, reports};
use super::inspector::{Inspector, override_store};
pub use super::lint::planned::{Linted, Planned, Unserved};
pub use super::show::printable;
use super::{front_ends, running_agent, with_etcdctl_env};
use crate::daemon::run::rules;
use crate::observe::ports::listens;
use crate::observe::probe;
use crate::registry::override_store::read_active;
use crate::rules::container::{Container, NetworkMode};
use crate::rules::routes::Claims;
use crate::rules::scheme::Scheme;
use crate::settings::config::{Args, Config};
use crate::system::listening::{self, tcp_listeners};

/// Linux chooses the port of a listener from here on, if the program names none.
const EPHEMERAL_PORT_MIN: u16 = 32768;

pub struct Node {
    pub config: Config,
    /// The prefix of the native records.
    pub registry: String,
    inspector: Inspector,
}

/// What the agent makes of a container if its checks pass and no override applies.
pub struct Forecast {
    /// The verdict of the engine's health check. If it is `Down`, there may be no records.
    pub health: State,
    /// By key.
    pub records: BTreeMap<String, Record>,
    /// Present if it lacks a route that it asks for, and that no other proxy may serve.
    pub unrouted: Option<Finding>,
    /// The registered TCP ports on which it listens, by their numbers inside the container.
    pub open_ports: BTreeSet<u16>,
    /// All fixed TCP ports on which other containers can reach it. Empty on the host's network, and if its process is not visible.
    pub listening: BTreeSet<u16>,
    /// Its main process, if that is visible; see [`agent::process::run_name`].
    pub process: Option<String>,
    /// Whether one of its routed ports has a connection.
    pub is_called: bool,
    pub drain_delay: Duration,
    /// The time after its start by which the agent's own checks have had two chances to pass.
    pub check_time: Duration,
}

impl Node {
    /// Needs the engine. Takes the running agent's settings if the store answers.
    pub async fn open(args: &Args) -> Result<Self, Failure> {
        let args = with_etcdctl_env(args);
        let config = Config::resolve(&args)
            .map_err(|error| Failure::usage(error.to_string()).maybe_hint(error.hint()))?;
        let (config, _) = Box::pin(running_agent::merge(&args, config)).await;
        let inspector = Inspector::new(&config).await.map_err(|reason| {
            Failure::new(reason)
                .hint("check that `docker ps` works for this user, or set DOCKER_HOST")
        })?;
        let registry = front_ends::registry(&config).ok_or_else(|| {
            Failure::new("this host's registrator writes no native records")
                .hint("add the layout `native`, or update with `muster drain`")
        })?;
        Ok(Self {
            config,
            registry,
            inspector,
        })
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.inspector.rules.node
    }

    /// The client for this host's engine.
    pub fn engine(&self) -> Result<engine_client::Client, String> {
        self.inspector.engine.client()
    }

    /// Whether these labels or variables ask for a route.
    #[must_use]
    pub fn wants_route(&self, labels: &BTreeMap<String, String>, env: &[String]) -> bool {
        Claims::read(labels, env, &[], &self.inspector.rules.context).wants_route
    }

    /// The findings for each of `all`, once they have taken the place of the containers with the ids in `replaced`.
    #[must_use]
    pub fn lint(&self, all: &[Planned], replaced: &[&str]) -> Vec<Linted> {
        super::lint::planned::lint(&self.inspector.rules, all, replaced)
    }

    /// The native records that a container would get if its checks pass. Their addresses are made up.
    #[must_use]
    pub fn records_of(&self, planned: &Planned) -> Vec<Record> {
        let evaluation = self.inspector.evaluate_healthy(&planned.container());
        self.native(evaluation.wanted).into_values().collect()
    }

    fn native(&self, wanted: BTreeMap<String, String>) -> BTreeMap<String, Record> {
        let all = wanted.into_iter();
        all.filter(|(key, _)| key.starts_with(&self.registry))
            .filter_map(|(key, json)| Some((key, Record::from_json(json.as_bytes()).ok()?)))
            .collect()
    }

    /// Reads what labels refer to: policies, the owners of routes, and other containers' definitions.
    pub async fn refresh(&mut self) -> Result<(), String> {
        self.inspector.rules = rules(&self.config, self.name());
        Box::pin(self.inspector.read_owners(&self.config)).await;
        let all = self.inspector.containers().await?;
        self.inspector.share(&all);
        Ok(())
    }

    /// The state that an operator has given to this whole host. `None` also if the store does not answer.
    pub async fn overridden_state(&self) -> Option<State> {
        let stored = override_store(&self.config).await.ok()?.read().await.ok()?;
        let (overrides, _) = read_active(&stored);
        overrides.for_instance(self.name(), ("", ""), "").0.state
    }

    /// `None` if the container does not exist.
    pub async fn forecast(&self, id: &str) -> Result<Option<Forecast>, String> {
        let Some(container) = self.inspector.engine.inspect_now(id).await? else {
            return Ok(None);
        };
        let container = self.inspector.with_shared_network(container).await?;
        let health = self
            .inspector
            .rules
            .gate
            .evaluate(&container, unix_nanos())
            .state;
        let evaluation = self.inspector.evaluate_healthy(&container);
        let check_ms = evaluation.checks.iter().map(|check| {
            let rounds = 2 * u64::from(check.spec.rise);
            (check.spec.interval_ms.saturating_mul(rounds)).saturating_add(check.spec.grace_ms)
        });
        let check_time = Duration::from_millis(check_ms.max().unwrap_or(0));
        let records = self.native(evaluation.wanted);
        let (mut open_ports, mut is_called) = (BTreeSet::new(), false);
        for record in records.values().filter(|one| one.proto == Proto::Tcp) {
            let port = record
                .container
                .as_ref()
                .map_or(record.port, |one| one.port);
            is_called |= !record.routes.is_empty()
                && container
                    .process
                    .as_deref()
                    .is_some_and(|run| listening::is_called(run, port));
            if listens(&container, port, (record.address, record.port).into()).await == Some(true) {
                open_ports.insert(port);
            }
        }
        let delay_ms = Scheme::new(&container.labels).drain_delay_ms;
        let reason = evaluation.unrouted;
        let reason = reason.filter(|reason| reason.kind != ReasonKind::OtherProxy);
        let unrouted = reason.map(|reason| Unrouted {
            container: container.name.clone(),
            reason,
            routes: evaluation.missing_routes,
        });
        Ok(Some(Forecast {
            health,
            records,
            unrouted: unrouted.map(|unrouted| Finding::unrouted(self.name(), &unrouted)),
            listening: fixed_ports(&container),
            process: container.process.clone(),
            open_ports,
            is_called,
            check_time,
            drain_delay: Duration::from_millis(delay_ms.unwrap_or(0)),
        }))
    }
}

/// Sends a GET to an instance as a proxy would, and returns the status.
pub async fn get(at: SocketAddr, is_tls: bool, host: &str, path: &str) -> Result<u16, String> {
    let request = hyper::Request::get(path)
        .header("host", host)
        .header("user-agent", "muster-deploy")
        // Otherwise many applications only redirect to HTTPS.
        .header("x-forwarded-proto", "https")
        .header("connection", "close")
        .body(http_body_util::Full::default())
        .map_err(|error| error.to_string())?;
    let response = match is_tls {
        true => http_client::send_once(probe::connect_tls(at, Some(host)).await?, request).await,
        false => http_client::send_once(probe::connect(at).await?, request).await,
    };
    Ok(response
        .map_err(|error| error.to_string())?
        .status()
        .as_u16())
}

/// The connection to the store, from these flags and the variables that `muster ctl` reads.
pub fn store(
    connection: store_client::access::ConnectionArgs,
) -> Result<store_client::connect::Options, Failure> {
    let args = with_etcdctl_env(&Args {
        connection: connection.without_stray_password(),
        ..Args::default()
    });
    let config = Config::resolve(&args)
        .map_err(|error| Failure::usage(error.to_string()).maybe_hint(error.hint()))?;
    Ok(config.store)
}

fn fixed_ports(container: &Container) -> BTreeSet<u16> {
    let run = container
        .process
        .as_deref()
        .filter(|_| container.network_mode != NetworkMode::Host);
    let all = run.and_then(tcp_listeners).into_iter().flatten();
    all.filter(|at| !at.ip().is_loopback() && at.port() < EPHEMERAL_PORT_MIN)
        .map(|at| at.port())
        .collect()
}
