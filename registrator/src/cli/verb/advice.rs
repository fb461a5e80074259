//! Looks up what the warnings of `rules/advice.rs` need beyond one container:
//! the kind of engine, the other containers, the listeners, and where the proxies run.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX};
use catalog::layout::{Kind, Layout};
use catalog::record::State;
use tokio::time::timeout;

use super::compose::Service;
use super::inspector::{Inspector, override_store};
use super::running_agent;
use crate::daemon::local_proxy::node_names;
use crate::rules::advice::{self, Isolation, Surroundings};
use crate::rules::container::{Container, Network, NetworkMode, Port};
use crate::rules::desired::{Rules, evaluate, labelled_ports};
use crate::settings::config::{Args, Config, Registry};
use crate::system::listening::tcp_listeners;

/// 3 s for each lookup: warnings must not hold up the report of an engine or store that hangs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// 3 containers are named beside a warning that they share.
const NAMED_MAX: usize = 3;

/// The address (RFC 5737) and the image of every service in a Compose file.
const PLANNED_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const PLANNED_IMAGE: &str = "planned";

/// One engine's containers, as far as they could be read.
pub(super) struct Advisor {
    rules: Rules,
    isolation: Option<Isolation>,
    containers: Vec<Container>,
    records: advice::Records,
    /// See [`Surroundings::proxies`].
    proxies: Vec<Container>,
    /// The agent may run with other flags than `rules` has.
    has_unknown_flags: bool,
    /// See [`Surroundings::reported_services`].
    reported_services: Vec<String>,
}

impl Advisor {
    pub(super) async fn new(config: &Config, inspector: &Inspector) -> Self {
        let flags = running_agent::has_unknown_flags(config, &inspector.rules.node);
        let (has_unknown_flags, isolation, containers, readers) = tokio::join!(
            timeout(LOOKUP_TIMEOUT, Box::pin(flags)),
            timeout(LOOKUP_TIMEOUT, Box::pin(inspector.engine.isolation())),
            timeout(LOOKUP_TIMEOUT, Box::pin(inspector.containers())),
            timeout(LOOKUP_TIMEOUT, Box::pin(readers(config))),
        );
        let containers = containers.ok().and_then(Result::ok).unwrap_or_default();
        let mut rules = inspector.rules.clone();
        for container in &containers {
            (rules.context).share(&container.id, Some(&container.labels), &container.env);
        }
        Self {
            records: advice::healthy_records(&containers, &rules),
            isolation: isolation.ok().flatten(),
            proxies: proxies(
                &containers,
                &readers.ok().flatten().unwrap_or_default(),
                &rules.node,
            ),
            has_unknown_flags: has_unknown_flags.unwrap_or(true),
            reported_services: Vec::new(),
            containers,
            rules,
        }
    }

    pub(super) fn warnings(&self, container: &Container) -> Vec<String> {
        let mut listeners = container.process.as_deref().and_then(tcp_listeners);
        // On the host's network, the listeners of all other programs are visible too.
        if let (Some(listeners), Some(own)) = (&mut listeners, &container.listening) {
            let ports = || own.iter().chain(&container.exposed);
            listeners.retain(|at| ports().any(|port| port.number == at.port()));
        }
        self.warnings_with(container, listeners.as_deref())
    }

    /// For `listeners`, see [`Surroundings::listeners`].
    pub(super) fn warnings_with(
        &self,
        container: &Container,
        listeners: Option<&[SocketAddr]>,
    ) -> Vec<String> {
        let surroundings = Surroundings {
            isolation: self.isolation,
            listeners,
            containers: &self.containers,
            records: Some(&self.records),
            proxies: &self.proxies.iter().collect::<Vec<_>>(),
            reported_services: &self.reported_services,
        };
        let under = |rules: &Rules| {
            let evaluation = evaluate(container, rules, State::Up, "");
            advice::warnings(container, rules, &evaluation, surroundings)
        };
        let mut found = under(&self.rules);
        if self.has_unknown_flags && !found.is_empty() {
            let mut rules = self.rules.clone();
            rules.internal = true;
            let regardless = under(&rules);
            found.retain(|warning| regardless.contains(warning));
        }
        found.into_iter().map(|warning| warning.text).collect()
    }

    /// The warnings about all containers. Each comes once, after the names of its containers.
    fn summary(&self, with_invalid_labels: bool) -> Vec<String> {
        let mut found: Vec<(String, Vec<&str>)> = Vec::new();
        for container in &self.containers {
            let mut texts = self.warnings(container);
            if with_invalid_labels {
                let evaluation = evaluate(container, &self.rules, State::Up, "");
                let of_ports = (evaluation.verdicts.into_iter()).flat_map(|port| port.warnings);
                let invalid: BTreeSet<String> = of_ports.chain(evaluation.warnings).collect();
                texts.extend(invalid);
            }
            for text in texts {
                match found.iter_mut().find(|(known, _)| *known == text) {
                    Some((_, names)) => names.push(&container.name),
                    None => found.push((text, vec![&container.name])),
                }
            }
        }
        // This warning needs no published port.
        let lacks_address = advice::lacks_host_address(&self.rules, &self.containers)
            .filter(|_| !self.rules.internal && !self.has_unknown_flags)
            .filter(|text| found.iter().all(|(known, _)| known != text));
        let lines = found.into_iter().map(|(text, mut names)| {
            names.sort_unstable();
            let more = match names.len().saturating_sub(NAMED_MAX) {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            names.truncate(NAMED_MAX);
            format!("{}{more}: {text}", names.join(", "))
        });
        lacks_address.into_iter().chain(lines).collect()
    }
}

/// The containers in which one of the `readers` runs. A container with a grant reaches services through that.
fn proxies(containers: &[Container], readers: &BTreeSet<String>, node: &str) -> Vec<Container> {
    let is_reader = |container: &&Container| {
        container.setup.grants.is_empty()
            && node_names(container).any(|name| readers.contains(name))
    };
    let found: Vec<Container> = containers.iter().filter(is_reader).cloned().collect();
    let is_on_host = (readers.contains(node)
        && found.iter().flat_map(node_names).all(|name| name != node))
        || (found.iter()).any(|container| container.network_mode == NetworkMode::Host);
    if is_on_host { Vec::new() } else { found }
}

/// The node names of the confds that render instances.
async fn readers(config: &Config) -> Option<BTreeSet<String>> {
    if config.registry != Registry::Etcd {
        return None;
    }
    let store = override_store(config).await.ok()?;
    let statuses = store.read_prefix(CONFD_PREFIX).await.ok()?;
    let reader = |status: &Vec<u8>| {
        let Agent::Confd(confd) = Agent::from_json(status)? else {
            return None;
        };
        let serves_routes = (confd.resources.iter()).any(|resource| resource.proxy.is_some());
        (serves_routes || !confd.listings.is_empty()).then_some(confd.node)
    };
    Some(statuses.values().filter_map(reader).collect())
}

/// The warnings about the services of a Compose file, each after its service's name. The file tells neither the ports of an
/// image nor the agent's flags, so this assumes those that cause the fewest warnings.
pub(super) fn of_services(services: &[Service]) -> Vec<String> {
    let mut rules = Rules::new("node", vec![Layout::new(Kind::Native, "services")]);
    rules.internal = true;
    let containers: Vec<Container> = services.iter().map(planned_container).collect();
    let records = advice::healthy_records(&containers, &rules);
    let surroundings = Surroundings {
        records: Some(&records),
        ..Surroundings::default()
    };
    let mut found = Vec::new();
    for container in &containers {
        let evaluation = evaluate(container, &rules, State::Up, "");
        for warning in advice::warnings(container, &rules, &evaluation, surroundings) {
            found.push(format!("{}: {}", container.name, warning.text));
        }
    }
    found
}

fn planned_container(service: &Service) -> Container {
    // The file does not tell the full names of networks, so each container is on the one that it asks for.
    let asked = service.labels.iter().find_map(|(key, value)| {
        let name = value.trim();
        (key == "muster.network")
            .then_some(name)
            .or(name.strip_prefix("network:"))
    });
    let network = Network {
        name: asked.unwrap_or("default").to_owned(),
        v4: Some(PLANNED_ADDRESS),
        v6: None,
        driver: None,
    };
    let mut container = Container {
        image: PLANNED_IMAGE.to_owned(),
        labels: service.labels.clone(),
        env: service.environment(),
        exposed: service
            .ports
            .iter()
            .chain(service.published.keys())
            .copied()
            .collect(),
        published: service.published.clone(),
        networks: vec![network],
        ..Container::running(service.name.clone(), service.name.clone())
    };
    container.setup.is_muster = service.image == "muster";
    if container.exposed.is_empty() && labelled_ports(&container).is_empty() {
        container.exposed.extend(Port::parse("80"));
    }
    container
}

/// The warnings about the containers of every engine that answers.
pub(super) async fn of_engines(
    config: &Config,
    with_invalid_labels: bool,
    reported_services: &[String],
) -> Vec<String> {
    let mut found = Vec::new();
    for config in config.per_engine() {
        if let Ok(inspector) = Inspector::new(&config).await {
            let mut advisor = Advisor::new(&config, &inspector).await;
            advisor.reported_services = reported_services.to_vec();
            found.extend(advisor.summary(with_invalid_labels));
        }
    }
    found
}

/// For `muster doctor`: the warnings about this host's containers. Empty unless a registrator runs for them.
/// That command names the guessed ports of the `reported_services` itself.
pub async fn of_host(args: &Args, reported_services: &[String]) -> Vec<String> {
    let Ok(config) = Config::resolve(args) else {
        return Vec::new();
    };
    match running_agent::settings(args, &config).await {
        // That command has the invalid labels from the agent's status.
        Some((config, _)) => of_engines(&config, false, reported_services).await,
        None => Vec::new(),
    }
}
