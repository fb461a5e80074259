//! Lints the containers that `muster deploy` is about to create, with the settings of this host's agent.
//! Errors that depend on a container's networks show only once it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use catalog::layout::Kind;
use catalog::record::State;
use catalog::route::Route;

use super::{Remarks, faults};
use crate::cli::verb::compose::unread_labels;
use crate::rules::container::{Binding, Container, Network, NetworkMode, Port};
use crate::rules::desired::{Rules, evaluate, unrouted};
use crate::rules::routes::{Claims, Context, static_config};
use crate::rules::scheme::Scheme;

/// A service's container, from its file and its image.
#[derive(Debug, Default)]
pub struct Planned {
    pub project: String,
    pub service: String,
    pub container_name: String,
    pub image: String,
    /// The names at which other containers reach it.
    pub names: Vec<String>,
    pub labels: BTreeMap<String, String>,
    /// The names under `deploy.labels`.
    pub swarm_labels: Vec<String>,
    pub env: Vec<String>,
    pub command: Vec<String>,
    /// The ports that its image and its file declare.
    pub exposed: BTreeSet<Port>,
    pub published: BTreeSet<Port>,
    /// As Compose or the engine writes it, such as `host` or `service:vpn`.
    pub network_mode: String,
    /// The engine's names of its networks.
    pub networks: Vec<String>,
}

impl Planned {
    /// The further names of a container on the host's network.
    pub const HOST_NAMES: [&str; 3] = crate::rules::routes::HOST_NAMES;

    /// The running container, with made-up addresses. It listens on all its ports.
    pub(in crate::cli::verb) fn container(&self) -> Container {
        let binding = |port: &Port| Binding {
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: port.number,
        };
        let network = |name: &str| Network {
            name: name.to_owned(),
            v4: Some(Ipv4Addr::new(172, 18, 0, 2)),
            v6: Some(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 2)),
            driver: None,
        };
        let networks = self.networks.iter().map(String::as_str);
        let networks = networks.chain(self.networks.is_empty().then_some("default"));
        let mut labels = self.labels.clone();
        for (key, value) in [("project", &self.project), ("service", &self.service)] {
            labels.insert(format!("com.docker.compose.{key}"), value.clone());
        }
        let (ports, published) = (&self.exposed | &self.published, self.published.iter());
        Container {
            image: self.image.clone(),
            labels,
            env: self.env.clone(),
            listening: (self.network_mode == "host").then(|| ports.clone()),
            exposed: ports,
            published: published.map(|port| (*port, vec![binding(port)])).collect(),
            network_mode: match self.network_mode.as_str() {
                "host" => NetworkMode::Host,
                "none" => NetworkMode::None,
                _ => NetworkMode::Own,
            },
            networks: networks.map(network).collect(),
            ..Container::running("planned".to_owned(), self.container_name.clone())
        }
    }
}

/// The findings for one [`Planned`] container.
#[derive(Debug, Default)]
pub struct Linted {
    pub faults: Vec<String>,
    /// Ignored settings, and warnings about what labels do not show.
    pub remarks: Vec<String>,
    /// The routes that it would serve.
    pub open: Vec<Route>,
    /// Present if it asks for routes, and is certain to serve none.
    pub unserved: Option<Unserved>,
}

#[derive(Debug)]
pub enum Unserved {
    /// The first of its routes, which are all closed.
    Closed(Box<Route>),
    Missing,
}

/// `replaced` has the ids of the containers whose definitions give way to those of `all`.
pub(in crate::cli::verb) fn lint(rules: &Rules, all: &[Planned], replaced: &[&str]) -> Vec<Linted> {
    let mut found = lint_together(rules.context.clone(), all, replaced);
    // Traefik may serve the labels that muster cannot, and a filter needs the real container.
    let is_certain = !rules.context.definitions.lacks_policies
        && rules.admission.filter.is_none()
        && rules.layouts.iter().all(|one| one.kind() != Kind::Traefik);
    for (linted, one) in found.iter_mut().zip(all) {
        let is_enabled = Scheme::new(&one.labels)
            .enable
            .unwrap_or(!rules.admission.opt_in);
        if !linted.open.is_empty()
            && let Some(reason) = ambiguous_port(rules, one)
        {
            linted.faults.push(reason);
            linted.unserved = Some(Unserved::Missing);
        }
        linted.unserved.take_if(|_| !is_certain || !is_enabled);
    }
    found
}

/// Why it gets no route, if it would get one with a single port. Other reasons may come from the made-up addresses.
fn ambiguous_port(rules: &Rules, planned: &Planned) -> Option<String> {
    // The ports of a shared network show only once the container runs.
    if planned.network_mode == "host" || planned.network_mode.contains(':') {
        return None;
    }
    let mut rules = rules.clone();
    // A dry run may not know the agent's settings, and no other port could serve the route.
    rules.internal |= planned.published.is_empty();
    let missing_route = |ports: &BTreeSet<Port>| {
        let mut container = planned.container();
        container.exposed.clone_from(ports);
        container.published.retain(|port, _| ports.contains(port));
        let evaluation = evaluate(&container, &rules, State::Up, "");
        (!unrouted::has_route(&evaluation)).then_some(evaluation.unrouted)
    };
    let ports = &planned.exposed | &planned.published;
    let reason = missing_route(&ports)??;
    let mut single_ports = ports.iter().map(|port| BTreeSet::from([*port]));
    single_ports
        .any(|port| missing_route(&port).is_none())
        .then_some(reason.text)
}

fn lint_together(mut context: Context, all: &[Planned], replaced: &[&str]) -> Vec<Linted> {
    // Without a store, `lint` assumes that there are no policies.
    context.definitions.lacks_policies = false;
    for id in replaced {
        context.share(id, None, &[]);
    }
    for one in all {
        let env = [one.env.clone(), static_config::variables(&one.command)].concat();
        context.share(&one.names.join(" "), Some(&one.labels), &env);
    }
    all.iter().map(|one| lint_one(one, &context)).collect()
}

fn lint_one(planned: &Planned, context: &Context) -> Linted {
    let Planned { labels, env, .. } = planned;
    let claims = Claims::read(labels, env, &planned.names, context);
    let (closed, mut open): (Vec<_>, Vec<_>) = claims
        .routes()
        .partition(|route| route.options.access.is_closed());
    // The routers for HTTP and HTTPS become one route.
    open.retain(|route| {
        closed
            .iter()
            .all(|other| other.match_key() != route.match_key())
    });
    let wants_route = claims.wants_route || Scheme::new(labels).route_fault.is_some();
    let unserved = (wants_route && open.is_empty()).then(|| {
        let first = closed.into_iter().next().map(Box::new);
        first.map_or(Unserved::Missing, Unserved::Closed)
    });
    let mut remarks = Remarks::default();
    let mut faults = faults(labels, env, &[], claims, &mut remarks);
    faults.retain(|fault| !remarks.harmless.contains(fault));
    faults.extend(unread_labels(&planned.swarm_labels, labels));
    Linted {
        faults,
        remarks: remarks
            .harmless
            .into_iter()
            .chain(remarks.warnings)
            .collect(),
        open,
        unserved,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `text` has labels below `traefik.http.`, separated by `;`.
    fn planned(name: &str, text: &str) -> Planned {
        let pairs = text.split(';').filter_map(|pair| pair.split_once('='));
        Planned {
            names: vec![name.to_owned()],
            labels: pairs
                .map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned()))
                .collect(),
            ..Planned::default()
        }
    }

    #[test]
    fn a_route_needs_a_choice_among_several_ports() {
        let rules = Rules::new("n", vec![catalog::layout::Layout::new(Kind::Native, "s")]);
        for (ports, label, is_refused) in [
            ("22 3000", ("muster.name", "git"), true),
            ("22 3000", ("muster.port", "3000"), false),
            ("22 3000", ("SERVICE_22_IGNORE", "true"), false),
            ("22 3000", ("muster.route", "none"), false),
            ("53/udp 3000", ("muster.name", "git"), false),
            ("", ("muster.name", "git"), false),
        ] {
            let labels = [("muster.route", "a.test"), label];
            let planned = Planned {
                container_name: "git".to_owned(),
                image: "gitea".to_owned(),
                labels: labels
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
                exposed: ports.split(' ').filter_map(Port::parse).collect(),
                ..Planned::default()
            };
            let reason = ambiguous_port(&rules, &planned);
            assert_eq!(reason.is_some(), is_refused, "{ports} {label:?} {reason:?}");
        }
    }

    #[test]
    fn a_service_is_unserved_only_if_none_of_its_routes_is_open() {
        let office = |range: &str| {
            planned(
                "other",
                &format!("middlewares.office.ipallowlist.sourcerange={range}"),
            )
        };
        let mut context = Context::for_all_proxies();
        context.share("old", Some(&office("10.1.0.0/16").labels), &[]);
        for (labels, is_unserved, has_fault) in [
            ("", false, false),
            ("RULE", false, false),
            ("RULE && !PathPrefix(`/a`)", true, true),
            ("RULE;routers.a.middlewares=office", false, false),
            ("RULE;routers.a.middlewares=headers@file", true, true),
            (
                "RULE;routers.a.middlewares=headers@file;routers.b.rule=Host(`a.test`)",
                true,
                true,
            ),
            (
                "RULE;routers.a.middlewares=headers@file;routers.b.rule=Host(`b.test`)",
                false,
                true,
            ),
        ] {
            let own = planned(
                "web",
                &labels.replace("RULE", "routers.a.rule=Host(`a.test`)"),
            );
            let found = &lint_together(context.clone(), &[own, office("10.2.0.0/16")], &["old"])[0];
            assert_eq!(
                (found.unserved.is_some(), !found.faults.is_empty()),
                (is_unserved, has_fault),
                "{labels}: {found:?}"
            );
        }
    }
}
