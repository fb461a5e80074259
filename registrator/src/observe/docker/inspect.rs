//! [pure] Converts the engine's inspections, list entries and events to our types. Differences between engines and
//! their versions are handled here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use catalog::timestamp;
use engine_client::models;

use super::wire::{Endpoint, EventMessage, Info, Inspection, ListEntry, PortBinding, State};
use crate::decide::agent::{Action, Event, Summary};
use crate::rules::advice::Isolation;
use crate::rules::container::{
    Binding, Container, Health, Network, NetworkMode, PODMAN_VARIABLE, Port, Run,
    STOP_TIMEOUT_SECONDS_DEFAULT,
};
use crate::rules::routes::static_config;
use crate::rules::setup::{Exit, HealthCheck, Mount, Restart, Setup};
use crate::rules::signal;

/// Two lines of a terminal. The engine keeps up to 4 KiB.
const HEALTH_OUTPUT_CHARS_MAX: usize = 240;

/// Treats an empty id as missing.
fn non_empty(id: Option<String>) -> Option<String> {
    id.filter(|id| !id.is_empty())
}

/// Returns the image of a container in a Podman pod. For those, Podman 4.3 omits the exposed ports and reports only the
/// pod's published ones.
pub(super) fn image_of_pod_member(response: &Inspection) -> Option<String> {
    let config = response.config.as_ref()?;
    let mode = response.host_config.as_ref()?.network_mode.as_ref()?;
    let is_podman = config
        .env
        .iter()
        .flatten()
        .any(|pair| pair == PODMAN_VARIABLE);
    let is_silent = config.exposed_ports.as_ref().is_none_or(BTreeMap::is_empty);
    let is_member = is_podman && is_silent && mode.starts_with("container:");
    response.image.clone().filter(|_| is_member)
}

/// Converts an inspected container; `None` when the engine left out its id.
pub(super) fn container(response: Inspection) -> Option<Container> {
    let setup = setup(&response).unwrap_or_default();
    let config = response.config.unwrap_or_default();
    let host = response.host_config.unwrap_or_default();
    let network = response.network_settings.unwrap_or_default();
    let state = response.state.unwrap_or_default();
    let started_at = state
        .started_at
        .clone()
        .filter(|text| timestamp::parse_nanos(text).is_some())
        .unwrap_or_default();
    let mut published: BTreeMap<Port, Vec<Binding>> = BTreeMap::new();
    for (text, bindings) in network.ports.unwrap_or_default() {
        let bindings: BTreeSet<Binding> = bindings
            .unwrap_or_default()
            .iter()
            .filter_map(binding)
            .collect();
        if let (Some(port), false) = (Port::parse(&text), bindings.is_empty()) {
            published.insert(port, bindings.into_iter().collect());
        }
    }
    let stop_signal = config.stop_signal.as_deref().and_then(signal::number);
    // Podman 4.3 reports 0 if no stop timeout was set.
    let stop_timeout = config
        .stop_timeout
        .and_then(|seconds| u64::try_from(seconds).ok())
        .filter(|seconds| *seconds > 0);
    let mut env = config.env.unwrap_or_default();
    env.extend(static_config::variables(&config.cmd.unwrap_or_default()));
    Some(Container {
        agent_tags: Vec::new(),
        agent_tags_fault: None,
        id: non_empty(response.id)?,
        name: response
            .name
            .unwrap_or_default()
            .trim_start_matches('/')
            .to_owned(),
        image: config.image.unwrap_or_default(),
        labels: config.labels.unwrap_or_default(),
        env,
        run: run(&state),
        health: state
            .health
            .and_then(|health| health_status(&health.status?)),
        started_nanos: timestamp::parse_nanos(&started_at),
        started_at,
        exposed: config
            .exposed_ports
            .unwrap_or_default()
            .keys()
            .filter_map(|text| Port::parse(text))
            .collect(),
        published,
        network_mode: match host.network_mode.as_deref() {
            Some("host") => NetworkMode::Host,
            Some("none") => NetworkMode::None,
            Some(mode) => match mode.strip_prefix("container:") {
                Some(owner) => NetworkMode::Container(owner.to_owned()),
                None => NetworkMode::Own,
            },
            None => NetworkMode::Own,
        },
        listening: None,
        process: None,
        engine: None,
        networks: networks(network.networks.unwrap_or_default()),
        stop_signal: stop_signal.unwrap_or(signal::TERM),
        stop_timeout_seconds: stop_timeout.unwrap_or(STOP_TIMEOUT_SECONDS_DEFAULT),
        setup,
    })
}

fn setup(response: &Inspection) -> Option<Setup> {
    let config = response.config.as_ref()?;
    let entrypoint = config
        .entrypoint
        .iter()
        .flat_map(|value| match value.as_array() {
            Some(words) => &words[..],
            None => std::slice::from_ref(value),
        });
    let entrypoint = entrypoint.filter_map(|word| Some(word.as_str()?.to_owned()));
    let command = Vec::from_iter(entrypoint.chain(config.cmd.iter().flatten().cloned()));
    let mounts = response.mounts.iter().flatten();
    let mounts = mounts.filter(|one| one.kind.as_deref() != Some("tmpfs"));
    let mounts = Vec::from_iter(mounts.map(|one| Mount {
        source: one.source.as_deref().unwrap_or_default(),
        destination: one.destination.as_deref().unwrap_or_default(),
        is_writable: one.is_writable == Some(true),
    }));
    let mut setup = Setup::new(&command, config.env.as_deref().unwrap_or_default(), &mounts);
    setup.host_names.extend(config.hostname.clone());
    let id = response.image.as_deref().unwrap_or_default();
    setup.image_id = id.trim_start_matches("sha256:").chars().take(12).collect();
    let policy = response
        .host_config
        .as_ref()
        .and_then(|one| one.restart_policy.as_ref());
    setup.restart = match policy.and_then(|one| one.name.as_deref()) {
        Some("always" | "unless-stopped") => Restart::Always,
        Some("on-failure") => Restart::OnFailure,
        _ => Restart::Never,
    };
    let host = response.host_config.as_ref();
    setup.is_auto_removed = host.is_some_and(|host| host.auto_remove == Some(true));
    setup.is_interactive = config.tty == Some(true) && config.attach_stdin == Some(true);
    let bound = host
        .iter()
        .flat_map(|host| host.port_bindings.iter().flat_map(BTreeMap::keys));
    let publishes_all = host.is_some_and(|host| host.publish_all_ports == Some(true));
    let exposed = config.exposed_ports.iter().filter(|_| publishes_all);
    let ports = bound.chain(exposed.flat_map(BTreeMap::keys));
    setup.bound_ports = ports.filter_map(|text| Port::parse(text)).collect();
    setup.exit = response.state.as_ref().and_then(exit);
    setup.health_failure = response.state.as_ref().and_then(health_failure);
    let health =
        (response.state.as_ref()).and_then(|state| state.health.as_ref()?.status.as_deref());
    if health.and_then(health_status) == Some(Health::Starting) {
        setup.pending_check = HealthCheck::read(&config.healthcheck, &config.shell);
    }
    Some(setup)
}

/// The end of the output is kept, because a program prints its error last.
fn health_failure(state: &State) -> Option<String> {
    let health = state.health.as_ref()?;
    let last = health.log.as_ref()?.last()?;
    let is_healthy = health.status.as_deref() == Some("healthy");
    let status = last
        .exit_code
        .filter(|status| *status != 0 && !is_healthy)?;
    let words = last.output.as_deref().unwrap_or_default();
    let output = words.split_whitespace().collect::<Vec<_>>().join(" ");
    let cut = output
        .chars()
        .count()
        .saturating_sub(HEALTH_OUTPUT_CHARS_MAX);
    let end: String = output.chars().skip(cut).collect();
    Some(match (cut, &*end) {
        (_, "") => format!("status {status}, without output"),
        (0, _) => format!("status {status}: {end}"),
        _ => format!("status {status}: …{end}"),
    })
}

fn exit(state: &State) -> Option<Exit> {
    let error = non_empty(state.error.clone());
    let has_ended = matches!(run(state), Run::Stopped | Run::Restarting)
        && (state.status.as_deref() != Some("created") || error.is_some());
    let status = state.exit_code.filter(|_| has_ended)?;
    // The flag is also set if only a child process was killed.
    let lacked_memory = state.oom_killed == Some(true) && status == 137;
    Some(Exit {
        status,
        fault: error.or_else(|| lacked_memory.then(|| "out of memory".to_owned())),
        at_nanos: state
            .finished_at
            .as_deref()
            .and_then(timestamp::parse_nanos),
    })
}

/// "Running" is true while a restart is awaited, so the status decides (engine docs, ContainerState).
fn run(state: &State) -> Run {
    if state.paused == Some(true) {
        return Run::Paused;
    }
    if state.restarting == Some(true) {
        return Run::Restarting;
    }
    let by_flag = match state.running {
        Some(true) => Run::Running,
        _ => Run::Stopped,
    };
    state
        .status
        .as_deref()
        .and_then(known_state)
        .unwrap_or(by_flag)
}

/// The states of Docker and Podman; `None` for any other.
fn known_state(status: &str) -> Option<Run> {
    match status {
        "running" => Some(Run::Running),
        "paused" => Some(Run::Paused),
        "restarting" => Some(Run::Restarting),
        "created" | "configured" | "initialized" | "stopping" | "stopped" | "exited"
        | "removing" | "dead" => Some(Run::Stopped),
        _ => None,
    }
}

fn health_status(status: &str) -> Option<Health> {
    match status {
        "" | "none" => None,
        "healthy" => Some(Health::Healthy),
        "unhealthy" => Some(Health::Unhealthy),
        // Also Podman's `reset` and `stopped`: the check has neither passed nor failed.
        _ => Some(Health::Starting),
    }
}

fn binding(binding: &PortBinding) -> Option<Binding> {
    let port = binding
        .host_port
        .as_deref()?
        .parse()
        .ok()
        .filter(|port| *port > 0)?;
    let address = match binding.host_ip.as_deref() {
        // Engines before IPv6 bindings wrote nothing for "all addresses".
        None | Some("") => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        Some(text) => text.parse().ok()?,
    };
    Some(Binding { address, port })
}

/// The engine's own preference: highest gateway priority, then name (API 1.48).
fn networks(all: impl IntoIterator<Item = (String, Endpoint)>) -> Vec<Network> {
    let mut ranked: Vec<(i64, Network)> = all
        .into_iter()
        .map(|(name, endpoint)| {
            let network = Network {
                name,
                v4: endpoint.ip_address.and_then(|text| text.parse().ok()),
                v6: endpoint
                    .global_ipv6_address
                    .and_then(|text| text.parse().ok()),
                driver: None,
            };
            (endpoint.gw_priority.unwrap_or(0), network)
        })
        .collect();
    ranked.sort_by(|(a_rank, a), (b_rank, b)| b_rank.cmp(a_rank).then(a.name.cmp(&b.name)));
    ranked.into_iter().map(|(_, network)| network).collect()
}

/// The value for [`Network::driver`]. The options are those of Docker's "Bridge network driver".
pub(super) fn driver(listed: &models::Network, network: &Network) -> Option<String> {
    let option = |name: &str| {
        let name = format!("com.docker.network.bridge.{name}");
        listed.options.as_ref()?.get(&name).map(String::as_str)
    };
    let is_isolated = match network.v4 {
        Some(_) => {
            option("gateway_mode_ipv4") == Some("isolated")
                || option("inhibit_ipv4") == Some("true")
        }
        None => option("gateway_mode_ipv6") == Some("isolated"),
    };
    match listed.driver.as_deref()? {
        "bridge" if is_isolated => Some(crate::rules::container::ISOLATED_BRIDGE.to_owned()),
        other => Some(other.to_owned()),
    }
}

/// Docker lists `rootless` among its security options. Podman 4.3 has only a field of its own.
pub(super) fn isolation(info: &Info) -> Option<Isolation> {
    let mut options = info.security_options.iter().flatten();
    let system = info.operating_system.as_deref().unwrap_or_default();
    if system.starts_with("Docker Desktop") {
        return Some(Isolation::Desktop);
    }
    let is_rootless = options.any(|option| option.split(',').next() == Some("name=rootless"));
    (is_rootless || info.rootless == Some(true)).then_some(Isolation::Rootless)
}

/// Converts a list entry; `None` when the engine left out its id.
pub(super) fn summary(entry: ListEntry) -> Option<Summary> {
    let names = entry.names.unwrap_or_default();
    // Links add names with a second slash; the container's own has one.
    let own = names
        .iter()
        .find(|name| name.matches('/').count() == 1)
        .or(names.first());
    let ports: BTreeSet<String> = entry
        .ports
        .unwrap_or_default()
        .into_iter()
        .map(|port| {
            format!(
                "{}:{}->{}/{:?}",
                port.ip.unwrap_or_default(),
                port.public_port.unwrap_or(0),
                port.private_port.unwrap_or(0),
                port.kind
            )
        })
        .collect();
    let attached = entry
        .network_settings
        .and_then(|settings| settings.networks);
    let networks: BTreeSet<String> = attached
        .unwrap_or_default()
        .into_iter()
        .map(|(name, endpoint)| {
            format!(
                "{name}={},{}",
                endpoint.ip_address.unwrap_or_default(),
                endpoint.global_ipv6_address.unwrap_or_default()
            )
        })
        .collect();
    // "Up 5 minutes (healthy)": the only health field that the listings of all engines have.
    let status = entry.status.unwrap_or_default();
    let health = status.split_once('(').map_or("", |(_, health)| health);
    Some(Summary {
        id: non_empty(entry.id)?,
        name: own
            .map(|name| name.trim_start_matches('/').to_owned())
            .unwrap_or_default(),
        running: entry
            .state
            .is_some_and(|state| known_state(&state).is_none_or(|run| run == Run::Running)),
        fingerprint: format!("{ports:?}{networks:?}{health}"),
    })
}

/// Converts an event; `None` if it cannot affect a registration or an expectation.
pub(super) fn event(message: EventMessage) -> Option<Event> {
    let actor = message.actor.unwrap_or_default();
    let attributes = actor.attributes.unwrap_or_default();
    let action = message.action?;
    let time_nanos = message
        .time_nano
        .unwrap_or_else(|| message.time.unwrap_or(0).saturating_mul(1_000_000_000));
    if message.kind.as_deref() == Some("network") {
        return Some(Event {
            time_nanos,
            id: non_empty(attributes.get("container").cloned())?,
            action: match action.as_str() {
                "connect" | "disconnect" => Action::Update,
                _ => return None,
            },
            exit_status: None,
        });
    }
    if action == "prune" {
        // Docker sends this event once, without an id, after it has removed the containers.
        return Some(Event {
            time_nanos,
            id: String::new(),
            action: Action::Prune,
            exit_status: None,
        });
    }
    let status = attributes
        .get("exitCode")
        .or(attributes.get("containerExitCode"));
    let exit_status = status.and_then(|text| text.trim().parse().ok());
    Some(Event {
        time_nanos,
        id: non_empty(actor.id)?,
        action: match action.as_str() {
            "start" => Action::Start,
            // Podman wrote "died" for a while.
            // A status from 128 on stands for a signal.
            "die" | "died" if matches!(exit_status, Some(1..=127)) => Action::Fail,
            "die" | "died" => Action::Die,
            "stop" => Action::Stop,
            // Podman's event does not name the signal, so it is ignored; the exit that follows is handled.
            "kill" => Action::Kill {
                signal: attributes
                    .get("signal")
                    .and_then(|text| signal::number(text))?,
            },
            "attach" => Action::Attach,
            "pause" => Action::Pause,
            "unpause" => Action::Unpause,
            "rename" => Action::Rename,
            "update" => Action::Update,
            "destroy" | "remove" => Action::Destroy,
            // Docker appends the result to the action; Podman puts it in the attributes.
            other if other.starts_with("health_status") => Action::Health,
            _ => return None,
        },
        exit_status,
    })
}

#[cfg(test)]
#[path = "inspect_tests.rs"]
mod tests;
