//! [pure] Chooses the address and port to register. Both always come from the same source, so the pair is reachable.
//! Loopback and unspecified addresses are never chosen automatically, and the choice among several networks is
//! deterministic.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use syntax::spelling::nearest;

use crate::rules::container::{Binding, Container, ISOLATED_BRIDGE, Network, NetworkMode, Port};
use crate::rules::scheme::Source;

/// Addresses under which others reach this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostAddresses {
    /// Addresses set with `--ip`. They override a port's bind address.
    pub configured: Vec<IpAddr>,
    /// Addresses of the interface with the default route, or of the preferred one. Never loopback or unspecified.
    pub detected: Vec<IpAddr>,
}

/// How to choose among several addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preference {
    /// Names of container networks, best first; others come after, in the engine's order.
    pub networks: Vec<String>,
    /// Address ranges, best first; others come after.
    pub ranges: Vec<IpNet>,
    pub families: Families,
}

/// Which address families are registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Families {
    /// Both, IPv4 preferred: every consumer understands it.
    #[default]
    V4First,
    /// Both, IPv6 preferred.
    V6First,
    V4,
    V6,
}

impl Preference {
    /// The error for a container whose network would be a guess, because `--network` names none of its networks, and one that
    /// the engine lacks. `known` lists the engine's networks, and is empty if the engine does not tell.
    pub(crate) fn unknown_network(&self, container: &Container, known: &[&str]) -> Option<String> {
        let own: Vec<&str> = (container.networks.iter())
            .map(|network| network.name.as_str())
            .collect();
        let mut names = self.networks.iter().map(String::as_str);
        if own.len() < 2 || known.is_empty() || names.clone().any(|name| own.contains(&name)) {
            return None;
        }
        let name = names.find(|name| !known.contains(name))?;
        let hint = match nearest(name, known.iter().copied()) {
            Some(near) => format!("did you mean {near}?"),
            None => format!("the container is on {}", own.join(", ")),
        };
        Some(format!(
            "--network names {name}, but the engine has no such network; {hint}"
        ))
    }

    /// `addresses` without those of unwanted families, best first.
    fn ranked(&self, addresses: impl IntoIterator<Item = IpAddr>) -> Vec<IpAddr> {
        let mut ranked: Vec<IpAddr> = addresses
            .into_iter()
            .filter(|address| match self.families {
                Families::V4First | Families::V6First => true,
                Families::V4 => address.is_ipv4(),
                Families::V6 => address.is_ipv6(),
            })
            .collect();
        let v6_first = self.families == Families::V6First;
        // The sort is stable: equally ranked addresses keep their order.
        ranked.sort_by_key(|address| (self.rank(*address), address.is_ipv6() != v6_first));
        let mut seen = Vec::with_capacity(ranked.len());
        ranked.retain(|address| {
            !seen.contains(address) && {
                seen.push(*address);
                true
            }
        });
        ranked
    }

    /// Why none of `addresses` is registered, if `--family` is the cause.
    fn exclusion(&self, addresses: impl IntoIterator<Item = IpAddr>) -> Option<String> {
        let (chosen, other) = match self.families {
            Families::V4First | Families::V6First => return None,
            Families::V4 => ("ipv4", "ipv6"),
            Families::V6 => ("ipv6", "ipv4"),
        };
        let address = addresses.into_iter().next()?;
        Some(format!(
            "--family {chosen} excludes its address {address}, and it has no address of that family (--family \
             {chosen},{other} allows both)"
        ))
    }

    /// Index of the first range that contains the address.
    fn rank(&self, address: IpAddr) -> usize {
        let found = self
            .ranges
            .iter()
            .position(|range| range.contains(&address));
        found.unwrap_or(self.ranges.len())
    }

    /// The container's networks with an address, best first.
    fn networks<'a>(&self, container: &'a Container) -> Vec<(&'a Network, Vec<IpAddr>)> {
        let mut found: Vec<(&Network, Vec<IpAddr>)> = container
            .networks
            .iter()
            .map(|network| (network, self.ranked(addresses(network))))
            .filter(|(_, addresses)| !addresses.is_empty())
            .collect();
        let is_swarm_task = container.labels.contains_key(SWARM_TASK);
        found.sort_by_key(|(network, addresses)| {
            let named = self.networks.iter().position(|name| *name == network.name);
            (
                named.unwrap_or(self.networks.len()),
                is_swarm_task && named.is_none() && network.name == SWARM_INGRESS,
                self.rank(addresses[0]),
            )
        });
        found
    }
}

/// A label on every container of a Swarm task. Docker does not document it; tests verify it on a real Swarm.
const SWARM_TASK: &str = "com.docker.swarm.task.id";
/// The network over which Swarm balances published ports (Docker Engine API, EndpointPortConfig: `ingress`). Clients
/// are not attached to it, so its addresses rank last.
const SWARM_INGRESS: &str = "ingress";

fn addresses(network: &Network) -> impl Iterator<Item = IpAddr> {
    let v4 = network.v4.map(IpAddr::V4);
    v4.into_iter().chain(network.v6.map(IpAddr::V6))
}

/// Addresses and a port at which a container port is reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Preferred first; never empty.
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// True for every endpoint of a container port but the first; those need a distinct name.
    pub is_additional: bool,
    /// Whether the addresses are those of the container on one of its networks.
    pub is_own: bool,
    /// How the endpoint was chosen, for `explain`.
    pub origin: String,
}

impl Endpoint {
    /// For an evaluation whose records are not written.
    pub(crate) fn placeholder(port: Port) -> Self {
        let nowhere = IpAddr::from([192, 0, 2, 1]);
        Self::new(vec![nowhere], port.number, String::new())
    }

    fn new(addresses: Vec<IpAddr>, port: u16, origin: String) -> Self {
        Self {
            addresses,
            port,
            is_additional: false,
            is_own: false,
            origin,
        }
    }
}

/// Returns the endpoints of a container port, or a one-line reason why it is unreachable.
pub fn endpoints(
    container: &Container,
    port: Port,
    source: &Source,
    host: &HostAddresses,
    preference: &Preference,
) -> Result<Vec<Endpoint>, String> {
    if let Source::Literal(address, own) = source {
        let published = container.published.get(&port).and_then(|all| all.first());
        let at = own
            .or(published.map(|binding| binding.port))
            .unwrap_or(port.number);
        let origin = "the address from its label".to_owned();
        return Ok(vec![Endpoint::new(vec![*address], at, origin)]);
    }
    if let Source::HostAt(address) = source {
        let host = HostAddresses {
            configured: vec![*address],
            detected: Vec::new(),
        };
        return endpoints(container, port, &Source::Host, &host, preference);
    }
    if container.network_mode == NetworkMode::Host {
        let addresses = preference.ranked(host.host_addresses().iter().copied());
        if addresses.is_empty() {
            let exclusion = preference.exclusion(host.host_addresses().iter().copied());
            return Err(exclusion.unwrap_or_else(|| NO_HOST_ADDRESS.to_owned()));
        }
        let origin = "the host's address: it shares the host's network".to_owned();
        return Ok(vec![Endpoint::new(addresses, port.number, origin)]);
    }
    let network = match source {
        Source::Host | Source::HostAt(_) | Source::Literal(..) => {
            return published(container, port, host, preference);
        }
        Source::Container => None,
        Source::Network(name) => Some(name),
    };
    let all = preference.networks(container);
    let chosen = match network {
        None => all.into_iter().next(),
        Some(name) => all
            .into_iter()
            .find(|(network, _)| matches_name(&network.name, name, container)),
    };
    let (network, addresses) = chosen.ok_or_else(|| {
        let allowed = (container.networks.iter())
            .filter(|own| network.is_none_or(|name| matches_name(&own.name, name, container)));
        let exclusion = preference.exclusion(allowed.flat_map(addresses));
        exclusion.unwrap_or_else(|| match network {
            None => NO_OWN_ADDRESS.to_owned(),
            Some(name) => format!("the container has no address on network {name}"),
        })
    })?;
    let origin = format!("its own address on network {}", network.name);
    Ok(vec![Endpoint {
        is_own: true,
        ..Endpoint::new(addresses, port.number, origin)
    }])
}

/// The driver of a network whose containers the host itself cannot reach.
pub(crate) fn isolating_driver(network: &Network) -> Option<&str> {
    let driver = network.driver.as_deref();
    driver.filter(|driver| ["overlay", "macvlan", "ipvlan", ISOLATED_BRIDGE].contains(driver))
}

/// Whether the host reaches a container on some of its networks only.
pub(crate) fn has_better_bridge(container: &Container) -> bool {
    let networks = &container.networks;
    networks.iter().any(|one| isolating_driver(one).is_some())
        && networks
            .iter()
            .any(|one| one.driver.as_deref() == Some("bridge"))
}

/// The source for a container that this host's proxy or relay serves. They reach it only on a bridge, so that replaces the
/// engine's first network, but not one that the operator prefers. The clients of a Swarm task are on its overlay.
pub(crate) fn source_for_routes(container: &Container, preference: &Preference) -> Source {
    let all = preference.networks(container);
    let is_replaced = all.first().is_some_and(|(network, addresses)| {
        isolating_driver(network).is_some()
            && !preference.networks.contains(&network.name)
            && preference.rank(addresses[0]) == preference.ranges.len()
            && !container.labels.contains_key(SWARM_TASK)
    });
    let mut networks = all.iter().map(|(network, _)| network);
    match networks.find(|network| network.driver.as_deref() == Some("bridge")) {
        Some(bridge) if is_replaced => Source::Network(bridge.name.clone()),
        _ => Source::Container,
    }
}

pub(crate) fn is_on_network(container: &Container, name: &str) -> bool {
    let mut networks = container.networks.iter();
    networks.any(|network| {
        matches_name(&network.name, name, container) && addresses(network).next().is_some()
    })
}

/// Also matches the short name: Compose names network `back` of project `shop` `shop_back`.
fn matches_name(network: &str, name: &str, container: &Container) -> bool {
    let project = container.labels.get("com.docker.compose.project");
    network == name
        || project.is_some_and(|project| {
            let rest = network.strip_prefix(project.as_str());
            rest.and_then(|rest| rest.strip_prefix('_')) == Some(name)
        })
}

fn published(
    container: &Container,
    port: Port,
    host: &HostAddresses,
    preference: &Preference,
) -> Result<Vec<Endpoint>, String> {
    let bindings = container
        .published
        .get(&port)
        .ok_or("it is not published (publish it with -p, or start the agent with --internal)")?;
    let mut by_port: BTreeMap<u16, Vec<Binding>> = BTreeMap::new();
    for binding in bindings {
        by_port.entry(binding.port).or_default().push(*binding);
    }
    let mut found: Vec<Endpoint> = Vec::new();
    let mut refused = String::new();
    for (host_port, bindings) in by_port {
        match host.binding_addresses(&bindings, preference) {
            Ok(addresses) => found.push(Endpoint {
                is_additional: !found.is_empty(),
                ..Endpoint::new(
                    addresses,
                    host_port,
                    format!("published at port {host_port} of this host"),
                )
            }),
            Err(reason) => refused = reason,
        }
    }
    if found.is_empty() {
        Err(refused)
    } else {
        Ok(found)
    }
}

const NO_OWN_ADDRESS: &str = "the container has no address on any network (with a rootless engine, publish the port \
                              with -p and add the label muster.source=host)";
const NO_HOST_ADDRESS: &str = "no address of this host is known (set one with --ip)";

impl HostAddresses {
    /// Addresses of a service that listens in the host's network.
    pub(crate) fn host_addresses(&self) -> &[IpAddr] {
        if self.configured.is_empty() {
            &self.detected
        } else {
            &self.configured
        }
    }

    /// Addresses under which bindings of one host port are reachable from elsewhere.
    fn binding_addresses(
        &self,
        bindings: &[Binding],
        preference: &Preference,
    ) -> Result<Vec<IpAddr>, String> {
        let local_only = bindings.iter().all(|binding| binding.address.is_loopback());
        if !self.configured.is_empty() {
            // `--ip` may be a NAT address, so it need not be the bind address. But the port must be bound in its
            // family, and not only on loopback.
            if local_only && !self.configured.iter().any(IpAddr::is_loopback) {
                return Err(loopback_only_reason(bindings));
            }
            let served = self.configured.iter().copied().filter(|configured| {
                let mut bound = bindings.iter().map(|binding| binding.address);
                bound.any(|bound| bound.is_ipv4() == configured.is_ipv4())
            });
            let ranked = preference.ranked(served.clone());
            return if ranked.is_empty() {
                Err(preference.exclusion(served).unwrap_or_else(|| {
                    "it is not published for the address family of --ip".to_owned()
                }))
            } else {
                Ok(ranked)
            };
        }
        if local_only {
            return Err(loopback_only_reason(bindings));
        }
        let mut addresses: Vec<IpAddr> = Vec::new();
        for binding in bindings {
            let family = |address: &&IpAddr| address.is_ipv4() == binding.address.is_ipv4();
            let address = if binding.address.is_unspecified() {
                self.detected.iter().find(family).copied()
            } else {
                Some(binding.address).filter(|address| !address.is_loopback())
            };
            addresses.extend(address);
        }
        addresses.sort();
        let ranked = preference.ranked(addresses.iter().copied());
        if ranked.is_empty() {
            let exclusion = preference.exclusion(addresses);
            return Err(exclusion.unwrap_or_else(|| NO_HOST_ADDRESS.to_owned()));
        }
        Ok(ranked)
    }
}

fn loopback_only_reason(bindings: &[Binding]) -> String {
    let at: Vec<String> = bindings
        .iter()
        .map(|binding| binding.address.to_string())
        .collect();
    format!(
        "it is published on {} only, which other hosts cannot reach (--ip 127.0.0.1 registers it anyway)",
        at.join(" and ")
    )
}
