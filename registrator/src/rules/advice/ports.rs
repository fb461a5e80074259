//! Warnings about ports: several in one service, a label that names the wrong one,
//! one on which nothing listens, and a named container without any.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use catalog::record::{Proto, Record};

use super::addresses::network_of;
use super::{Subject, listed};
use crate::rules::container::{NetworkMode, Port};
use crate::rules::desired::{Outcome, SkipReason, unrouted};
use crate::rules::routes::Claims;

/// Docker's DNS server listens there in each container on a network of the user.
const ENGINE_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// A container on the host's network has all ports of the host.
const PORTS_MAX: usize = 5;

pub(super) fn warnings(subject: &Subject<'_>) -> Vec<String> {
    let mislabelled = mislabelled(subject);
    // The others would only describe the effects of such a label.
    if !mislabelled.is_empty() {
        return mislabelled;
    }
    let mut found: Vec<String> = [
        several_in_service(subject),
        lowest_for_route(subject),
        unregistered(subject),
    ]
    .into_iter()
    .flatten()
    .collect();
    found.extend(dead_ports(subject));
    found
}

/// The ports that `muster.*` labels or a `SERVICE_<port>_NAME` name, each with its label.
fn labelled(subject: &Subject<'_>) -> Vec<(String, Port)> {
    let own = subject.scheme.ports().map(|(name, port)| match name {
        Some(name) => (format!("muster.ports.{name}.port"), port),
        None => ("muster.port".to_owned(), port),
    });
    let own: Vec<_> = own.collect();
    if !own.is_empty() {
        return own;
    }
    let named = subject.labels.named_ports();
    named
        .map(|port| (format!("SERVICE_{}_NAME", port.number), port))
        .collect()
}

/// Labels that name a port which the container does not declare, and evidently mean another.
fn mislabelled(subject: &Subject<'_>) -> Vec<String> {
    let container = subject.container;
    let declared = || container.exposed.iter().chain(container.published.keys());
    let listeners = subject.surroundings.listeners.unwrap_or_default();
    let warning = |(label, port): (String, Port)| {
        let number = port.number;
        if declared().any(|own| *own == port) || listeners.iter().any(|at| at.port() == number) {
            return None;
        }
        let mut published = container.published.iter();
        let inner = published.find(|(_, bindings)| bindings.iter().any(|at| at.port == number));
        if let Some((inner, _)) = inner {
            return Some(format!(
                "{label} names {number}, which is the host's port; it must name the port inside the container, {}",
                inner.number
            ));
        }
        let other = declared().find(|own| own.number == number)?;
        (label.starts_with("muster.") && port.proto == Proto::Tcp).then(|| {
            format!("{label} names a TCP port, but the container declares {other}; write {other}")
        })
    };
    labelled(subject).into_iter().filter_map(warning).collect()
}

fn has_route(subject: &Subject<'_>) -> bool {
    let mut registered = subject.registered();
    registered.any(|(_, record)| !record.routes.is_empty())
}

fn tcp_ports(subject: &Subject<'_>) -> BTreeSet<u16> {
    let ports = subject.registered().map(|(port, _)| port);
    let tcp = ports.filter(|port| port.proto == Proto::Tcp);
    tcp.map(|port| port.number).collect()
}

/// Without a route, the port that `muster.name` stands for is a guess.
fn several_in_service(subject: &Subject<'_>) -> Option<String> {
    let (main, record) = subject
        .registered()
        .find(|(_, record)| !record.is_secondary())?;
    let mut others = tcp_ports(subject);
    others.remove(&main.number);
    let is_guessed = subject
        .registered()
        .any(|(_, record)| record.is_secondary())
        && !others.is_empty();
    let is_reported = subject
        .surroundings
        .reported_services
        .contains(&record.name);
    (is_guessed && !is_reported && !has_route(subject)).then(|| {
        format!(
            "the service {} stands for its port {}, and not for {}; select the port with the label muster.port",
            record.name,
            main.number,
            listed(others)
        )
    })
}

/// Traefik's rule for a router without a port. Nobody is surprised if that is port 80.
fn lowest_for_route(subject: &Subject<'_>) -> Option<String> {
    let mut ports = tcp_ports(subject);
    let lowest = ports.pop_first().filter(|lowest| *lowest != 80)?;
    let is_guessed = !ports.is_empty()
        && has_route(subject)
        && Claims::from_container(subject.container, &subject.rules.context).takes_lowest_port();
    is_guessed.then(|| {
        format!(
            "its route leads to its lowest port, {lowest}, and not to {}; select the port with the label \
             traefik.http.services.NAME.loadbalancer.server.port or muster.port",
            listed(ports)
        )
    })
}

/// A container whose labels ask for a record that it does not get.
fn unregistered(subject: &Subject<'_>) -> Option<String> {
    let (container, rules, evaluation) = (subject.container, subject.rules, subject.evaluation);
    // The agent reports a missing route as an error, and a fleet registers unpublished ports on demand.
    if !subject.is_configured
        || evaluation.unrouted.is_some()
        || (rules.has_relay() && rules.admission.admits(container, &rules.node))
        || subject.scheme.enable == Some(false)
    {
        return None;
    }
    if subject.registered().next().is_some() {
        let is_decided = |port: &Port| {
            let mut verdicts = evaluation.verdicts.iter();
            verdicts.any(|verdict| verdict.port.number == port.number)
        };
        let (label, port) = (labelled(subject).into_iter()).find(|(_, port)| !is_decided(port))?;
        return Some(format!(
            "{label} has no effect, because the container neither exposes nor publishes port {}; name one of its ports, or \
             publish that port",
            port.number
        ));
    }
    let general = subject.general_settings();
    let is_named = container.labels.contains_key("muster.name")
        || general.name.is_some()
        || !labelled(subject).is_empty();
    if !is_named || general.ignore.is_some() {
        return None;
    }
    if !rules.admission.admits(container, &rules.node) {
        // A filter may leave the container to another registrator.
        let lacks_label = rules.admission.opt_in && subject.scheme.enable.is_none();
        return (lacks_label && rules.admission.filter.is_none()).then(|| {
            "it names a service, but is not registered because of --opt-in; add the label muster.enable=true".to_owned()
        });
    }
    if let Some(remedy) = unrouted::remedy(container) {
        let reason = evaluation.skipped.as_ref()?;
        return Some(format!("it names a service, but {reason}; {remedy}"));
    }
    evaluation.verdicts.iter().find_map(|verdict| {
        let Outcome::Skipped(SkipReason::Excluded(reason)) = &verdict.outcome else {
            return None;
        };
        let is_ignored = subject.labels.for_port(verdict.port).ignore.is_some();
        let networks = container.networks.iter().map(|network| &network.name);
        let networks = if container.labels.contains_key("muster.network") {
            format!(
                "; muster.network must name one of its networks: {}",
                listed(networks)
            )
        } else {
            String::new()
        };
        (!is_ignored).then(|| {
            let port = verdict.port;
            format!("it names a service, but its port {port} is not registered: {reason}{networks}")
        })
    })
}

/// Many images expose ports that they use only in some set-ups. So a dead port beside a live one counts only if it has a
/// route or a label, or shares its service.
fn dead_ports(subject: &Subject<'_>) -> Vec<String> {
    let container = subject.container;
    let Some(listeners) = subject.surroundings.listeners else {
        return Vec::new();
    };
    let is_here = |(port, record): &(Port, &Record)| {
        let is_host_loopback =
            container.network_mode == NetworkMode::Host && record.address.is_loopback();
        let is_containers = subject
            .rules
            .host
            .host_addresses()
            .contains(&record.address)
            || network_of(container, record.address).is_some()
            || !subject.has_label(record, &["source", "address"]);
        port.proto == Proto::Tcp && is_containers && !is_host_loopback
    };
    let checked = subject.registered().filter(is_here);
    let (dead, live): (Vec<_>, Vec<_>) = checked
        .map(|(port, record)| {
            (
                port,
                record,
                dead_port(&container.name, port.number, listeners),
            )
        })
        .partition(|(.., found)| found.is_some());
    let has_udp = (subject.registered()).any(|(port, _)| port.proto != Proto::Tcp);
    let labelled = labelled(subject);
    let warning = |(port, record, found): (Port, &Record, Option<(String, String)>)| {
        let matters = (live.is_empty() && !has_udp)
            || !record.routes.is_empty()
            || labelled.iter().any(|(_, own)| *own == port)
            || live.iter().any(|(_, other, _)| other.name == record.name);
        let (text, hint) = found.filter(|_| matters)?;
        let is_published = container.published.contains_key(&port) && !subject.rules.internal;
        let mut own = listeners
            .iter()
            .filter(|at| at.ip() != ENGINE_DNS)
            .peekable();
        let listens_elsewhere = own.peek().is_some() && own.all(|at| at.port() != port.number);
        Some(if is_published && listens_elsewhere && live.is_empty() {
            format!(
                "{text}; publish the port on which it listens, as in -p HOST_PORT:CONTAINER_PORT"
            )
        } else {
            format!("{text}; {hint}")
        })
    };
    dead.into_iter().filter_map(warning).collect()
}

/// Returns the cause and a hint, unless something listens on `port` beyond loopback. `name` is the container's.
pub(crate) fn dead_port(
    name: &str,
    port: u16,
    listeners: &[SocketAddr],
) -> Option<(String, String)> {
    let (reason, fix) = dead_port_cause(port, listeners)?;
    let hint = fix.unwrap_or_else(|| format!("it may still be starting; see `docker logs {name}`"));
    Some((format!("{name} {reason}"), hint))
}

/// Like [`dead_port`], with a cause that follows the container's name in a sentence. Without any listener, no fix is known.
pub(crate) fn dead_port_cause(
    port: u16,
    listeners: &[SocketAddr],
) -> Option<(String, Option<String>)> {
    let own = listeners.iter().filter(|at| at.ip() != ENGINE_DNS);
    let (same, others): (Vec<SocketAddr>, Vec<SocketAddr>) = own.partition(|at| at.port() == port);
    if same.iter().any(|at| !at.ip().is_loopback()) {
        return None;
    }
    let ports: BTreeSet<u16> = others.iter().map(SocketAddr::port).collect();
    let ports: Vec<String> = ports.iter().take(PORTS_MAX).map(u16::to_string).collect();
    Some(match (same.first(), &ports[..]) {
        (Some(at), _) => (
            format!("listens only on {at}, which is not reachable from outside the container"),
            Some(format!("make its program listen on 0.0.0.0:{port}")),
        ),
        (None, []) => ("listens on no TCP port".to_owned(), None),
        (None, ports) => (
            format!(
                "does not listen on port {port}, but on {}",
                ports.join(", ")
            ),
            Some(match ports {
                [only] => format!("set its label muster.port={only}"),
                _ => "set its label muster.port to the one that serves HTTP".to_owned(),
            }),
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_cannot_accept_connections_gets_the_cause() {
        let found = |listeners: &[&str]| {
            let listeners = Vec::from_iter(listeners.iter().map(|at| at.parse().unwrap()));
            dead_port("web", 80, &listeners).map(|(text, hint)| format!("{text}: {hint}"))
        };
        assert_eq!(found(&["127.0.0.1:80", "[::]:80"]), None);
        for (listeners, part) in [
            (&["127.0.0.1:80", "0.0.0.0:90"][..], "only on 127.0.0.1:80"),
            (&["127.0.0.11:40000"], "no TCP port"),
            (
                &["0.0.0.0:3000", "[::]:3000"],
                "but on 3000: set its label muster.port=3000",
            ),
            (&["0.0.0.0:3000", "0.0.0.0:90"], "but on 90, 3000: "),
        ] {
            let text = found(listeners).unwrap();
            assert!(text.contains(part), "{text}");
        }
    }
}
