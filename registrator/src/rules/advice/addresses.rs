//! Warnings about the registered address: one that was chosen among several,
//! or one that the proxy cannot reach.

use std::net::IpAddr;

use catalog::record::Record;

use super::{Isolation, Subject, listed};
use crate::rules::address::isolating_driver;
use crate::rules::container::{Container, Network, NetworkMode};
use crate::rules::desired::Rules;
use crate::rules::routes::Claims;

/// Warns if the agent takes the address of its own container for the host's. `containers` are those of its engine.
pub(crate) fn lacks_host_address(rules: &Rules, containers: &[Container]) -> Option<String> {
    let address = rules.host.detected.first()?;
    (rules.host.configured.is_empty() && runs_in_container(rules, containers)).then(|| {
        format!(
            "the registrator runs in a container, and takes that container's address {address} for the host's, so no \
             published port answers at its registered address; start the registrator with --ip HOST_ADDRESS, or with \
             --internal if the proxy shares a network with the services"
        )
    })
}

/// A command may run elsewhere than the agent, whose address it has read from the store.
fn runs_in_container(rules: &Rules, containers: &[Container]) -> bool {
    rules.host.detected.first().is_some_and(|address| {
        let mut own = rules.networks.iter().map(|network| network.range.addr());
        (rules.place.is_container && own.any(|own| own == *address))
            || (containers.iter()).any(|container| network_of(container, *address).is_some())
    })
}

pub(super) fn network_of(container: &Container, address: IpAddr) -> Option<&Network> {
    container.networks.iter().find(|network| {
        network.v4.map(IpAddr::V4) == Some(address) || network.v6.map(IpAddr::V6) == Some(address)
    })
}

/// The warnings whose cause is the agent's set-up.
pub(super) fn of_agent(subject: &Subject<'_>) -> Vec<String> {
    let (rules, containers) = (subject.rules, subject.surroundings.containers);
    let is_at_host = subject.registered().any(|(_, record)| {
        rules.host.detected.contains(&record.address)
            && network_of(subject.container, record.address).is_none()
    });
    let lacks_address = is_at_host.then(|| lacks_host_address(rules, containers));
    let found = [lacks_address.flatten(), isolated_engine(subject)];
    found.into_iter().flatten().collect()
}

fn isolated_engine(subject: &Subject<'_>) -> Option<String> {
    let (container, rules) = (subject.container, subject.rules);
    let isolation = subject.surroundings.isolation?;
    // Containers reach each other on any engine.
    if container.network_mode != NetworkMode::Own
        || runs_in_container(rules, subject.surroundings.containers)
        || !subject.surroundings.proxies.is_empty()
    {
        return None;
    }
    // A container with the "host" network of rootless Docker is beside the engine's bridges. Another engine on the real
    // host may have bridges with the same ranges.
    let is_beside_bridge = |address: IpAddr| {
        isolation == Isolation::Rootless
            && container.process.is_some()
            && (container.engine.as_ref()).is_some_and(|engine| rules.place.sees_engine(engine))
            && (rules.networks.iter()).any(|network| network.range.contains(&address))
    };
    let is_unreachable = subject.registered().any(|(_, record)| {
        network_of(container, record.address).is_some() && !is_beside_bridge(record.address)
    });
    // The reasons for skipping such a port suggest --internal, or only -p.
    let lacks_address = subject.is_configured
        && subject.registered().next().is_none()
        && !subject.evaluation.verdicts.is_empty()
        && (rules.internal || container.published.is_empty());
    let engine = match isolation {
        Isolation::Rootless => "is rootless",
        Isolation::Desktop => "is Docker Desktop",
    };
    (is_unreachable || lacks_address).then(|| {
        format!(
            "the engine {engine}, so the host cannot reach a container at the container's own address; start muster with \
             --ip 127.0.0.1 and without --internal, and publish each port, as in -p 127.0.0.1:8081:80"
        )
    })
}

/// The warnings about this container's addresses.
pub(super) fn warnings(subject: &Subject<'_>) -> Vec<String> {
    let of_record =
        |(_, record): (_, &Record)| match network_of(subject.container, record.address) {
            Some(network) => unshared_network(subject, network)
                .or_else(|| chosen_network(subject, record, network)),
            None => loopback(subject, record),
        };
    subject.registered().filter_map(of_record).collect()
}

fn is_connected(container: &Container, network: &Network) -> bool {
    let mut networks = container.networks.iter();
    networks.any(|own| own.name == network.name)
}

/// The networks on which the container has an address.
fn usable_networks(container: &Container) -> impl Iterator<Item = &Network> {
    let networks = container.networks.iter();
    networks.filter(|network| network.v4.is_some() || network.v6.is_some())
}

/// The engine passes no traffic between its bridges.
fn unshared_network(subject: &Subject<'_>, network: &Network) -> Option<String> {
    let proxies = subject.surroundings.proxies;
    let shares = |network: &Network| proxies.iter().find(|proxy| is_connected(proxy, network));
    if !subject.is_configured || shares(network).is_some() {
        return None;
    }
    let shared = usable_networks(subject.container).find_map(|own| Some((own, shares(own)?)));
    let (proxy, remedy) = match shared {
        Some((own, proxy)) => (proxy, format!("set the label muster.network={}", own.name)),
        None => {
            let proxy = proxies.first()?;
            let name = &proxy.networks.first()?.name;
            let remedy = format!(
                "connect it to the network {name}, and set the label muster.network={name}"
            );
            (proxy, remedy)
        }
    };
    Some(format!(
        "it is registered on the network {}, but the confd in container {} is not on that network, so its proxy may not \
         reach the address; {remedy}",
        network.name, proxy.name
    ))
}

fn chosen_network(subject: &Subject<'_>, record: &Record, network: &Network) -> Option<String> {
    let (container, rules) = (subject.container, subject.rules);
    let (preference, surroundings) = (&rules.preference, subject.surroundings);
    // A proxy or relay on the host reaches every bridge.
    let is_reached = (rules.has_proxy || record.is_unpublished())
        && surroundings.proxies.is_empty()
        && isolating_driver(network).is_none()
        && !runs_in_container(rules, surroundings.containers);
    // Swarm's network for published ports is never chosen over another.
    let others = usable_networks(container);
    let others = others.filter(|other| other.name != network.name && other.name != "ingress");
    let others: Vec<&str> = others.map(|other| other.name.as_str()).collect();
    let misses_flag = subject.is_configured && !preference.networks.is_empty();
    if is_reached || (others.is_empty() && !misses_flag) {
        return None;
    }
    let names_network = |(key, value): (&String, &String)| {
        key.starts_with("muster.") && key.ends_with(".source") && value.contains("network:")
    };
    let is_decided = preference.networks.contains(&network.name)
        || (preference.ranges.iter()).any(|range| range.contains(&record.address))
        || subject.has_label(record, &["network", "address"])
        || container.labels.iter().any(names_network)
        || (Claims::from_container(container, &rules.context).network).is_some();
    if is_decided {
        return None;
    }
    let name = &network.name;
    Some(if others.is_empty() {
        format!(
            "it is registered on the network {name}, because it is on no network that --network names ({}); if the proxy is \
             not on {name}, connect the container to the proxy's network; muster.network={name} confirms the choice",
            preference.networks.join(", ")
        )
    } else {
        format!(
            "it is registered on the network {name}, but is also on {}; name the network that the proxy shares in the label \
             muster.network, or in the registrator's --network",
            listed(others)
        )
    })
}

fn loopback(subject: &Subject<'_>, record: &Record) -> Option<String> {
    let proxy = subject.surroundings.proxies.first()?;
    (subject.is_configured && record.address.is_loopback()).then(|| {
        format!(
            "it is registered at {}, which for the confd in container {} is that container itself; register another address \
             with --ip, --internal or the label muster.address",
            record.address, proxy.name
        )
    })
}
