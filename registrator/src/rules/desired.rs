//! [pure] Computes the records that a container should have: which ports to register, and at which address. Every port
//! gets a verdict with a reason, because "why is my container not registered?" is the most frequent question. Uses no
//! store and no clock.

mod demand;
mod draft;
mod entries;
mod evaluation;
mod exclusion;
mod main_port;
mod network;
mod serving_copy;
mod skip_reason;
mod unpublished;
pub(crate) mod unrouted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use catalog::layout::Layout;
use catalog::overrides::Overrides;
use catalog::reach::{Network, Place};
use catalog::record::State;
use catalog::route::Route;
use catalog::route::lock::Owners;
use catalog::single::Holder;

use crate::rules::address::{Endpoint, endpoints};
pub use crate::rules::address::{HostAddresses, Preference};
use crate::rules::check::{Check, CheckResults};
use crate::rules::container::{Container, NetworkMode, Port};
use crate::rules::custom_layout::CustomLayout;
use crate::rules::gate::Gate;
use crate::rules::labels::{Labels, PortLabels};
use crate::rules::name_claims::NameRules;
use crate::rules::routes::{AllowedRoutes, Claims, Context, RegisteredPort};
use crate::rules::scheme::{Scheme, Source};
use crate::rules::template::TemplateContext;
pub use demand::Demand;
use draft::Draft;
use entries::{SelectedLayouts, layouts, write};
pub use evaluation::{Evaluation, Outcome, Verdict};
pub use exclusion::Admission;
use exclusion::{exclusion_reason, not_serving_reason, port_exclusion_reason};
pub use skip_reason::SkipReason;

/// Settings that apply to all containers of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Name of this host in records and ids.
    pub node: String,
    /// Register container addresses and container ports instead of published ones.
    pub internal: bool,
    /// Present under `muster up` without a proxy. Without `internal`, the unpublished ports that it asks for are registered too.
    pub unpublished: Option<Demand>,
    /// Whether a proxy on this host serves the routes.
    pub has_proxy: bool,
    /// See [`catalog::agent::Registrator::stand_ins`].
    pub has_stand_ins: bool,
    /// The host's own addresses.
    pub host: HostAddresses,
    pub preference: Preference,
    /// Where and how records are written. Never empty.
    pub layouts: Vec<Layout>,
    /// Additional layouts defined by templates.
    pub custom_layouts: Vec<CustomLayout>,
    /// The default health gate; a container's labels can override it.
    pub gate: Gate,
    pub admission: Admission,
    /// Tags of every instance; templates.
    pub tags: Vec<String>,
    /// Whether the agent has gliderlabs registrator's command line, and so writes its records: an ignored port still counts
    /// when it decides whether a container has several.
    pub upstream_names: bool,
    /// Prefix for the service names and ids of containers.
    pub service_prefix: Option<String>,
    /// How long a failed container stays registered; `None` removes it immediately.
    pub keep_failed_ms: Option<u64>,
    /// Whether checks may run scripts on the host.
    pub scripts: bool,
    /// The routes that containers may claim; `None` allows all.
    pub routes: Option<AllowedRoutes>,
    /// What the route labels of a container refer to.
    pub context: Context,
    /// Owners of routes, as the store has them.
    pub owners: Owners,
    /// Manual overrides.
    pub overrides: Overrides,
    pub names: NameRules,
    /// The single services that served before they had a holder, each with its place.
    pub serving_copies: BTreeSet<(String, Holder)>,
    /// Where the agent runs.
    pub place: Place,
    /// The container networks that it sees there.
    pub networks: Vec<Network>,
}

impl Rules {
    /// Whether other hosts may ask for this host's unpublished ports.
    pub(crate) fn has_relay(&self) -> bool {
        self.unpublished
            .as_ref()
            .is_some_and(|demand| !demand.is_local)
    }

    /// Returns the default rules for a host named `node` that writes `layouts`.
    #[must_use]
    pub fn new(node: &str, layouts: Vec<Layout>) -> Self {
        Self {
            node: node.to_owned(),
            internal: false,
            unpublished: None,
            has_proxy: false,
            has_stand_ins: false,
            host: HostAddresses::default(),
            preference: Preference::default(),
            layouts,
            custom_layouts: Vec::new(),
            gate: Gate::default(),
            admission: Admission::default(),
            tags: Vec::new(),
            upstream_names: false,
            service_prefix: None,
            keep_failed_ms: None,
            scripts: false,
            routes: None,
            context: Context::default(),
            owners: Owners::new(),
            overrides: Overrides::default(),
            names: NameRules::default(),
            serving_copies: BTreeSet::new(),
            place: Place::default(),
            networks: Vec::new(),
        }
    }
}

/// A port to decide about.
struct Candidate {
    port: Port,
    settings: PortLabels,
    endpoints: Vec<Endpoint>,
}

/// Inputs of an evaluation that change while the container's settings stay the same.
#[derive(Clone, Copy, Debug)]
pub struct Conditions<'a> {
    /// The state derived from the engine's health check.
    pub state: State,
    /// Results of the agent's own checks.
    pub check_results: &'a CheckResults,
    /// The time, RFC 3339 with milliseconds.
    pub updated_at: &'a str,
}

/// Evaluates every port of `container` as if none of the agent's checks had run yet.
#[must_use]
pub fn evaluate(
    container: &Container,
    rules: &Rules,
    state: State,
    updated_at: &str,
) -> Evaluation {
    let check_results = CheckResults::new();
    let conditions = Conditions {
        state,
        check_results: &check_results,
        updated_at,
    };
    evaluate_at(container, rules, conditions)
}

/// Evaluates every port of `container`.
#[must_use]
pub fn evaluate_at(container: &Container, rules: &Rules, conditions: Conditions<'_>) -> Evaluation {
    evaluate_with_routes(container, rules, conditions, None)
}

/// Like [`evaluate_at`]. The routes in `kept` replace those of the labels.
#[must_use]
pub fn evaluate_with_routes(
    container: &Container,
    rules: &Rules,
    conditions: Conditions<'_>,
    kept: Option<BTreeMap<Port, Vec<Route>>>,
) -> Evaluation {
    let again = (rules.unpublished.is_some() && !rules.internal).then(|| kept.clone());
    let mut evaluation = evaluate_ports(container, rules, conditions, kept, Reach::of(rules));
    if let Some(kept) = again {
        let inside = evaluate_ports(container, rules, conditions, kept, Reach::Own);
        unpublished::add(&mut evaluation, inside, container, rules);
    }
    unrouted::describe(container, rules, &mut evaluation);
    evaluation
}

/// Evaluates a container as if its ports had addresses and valid settings. The records only show which routes it wants, and for
/// which service.
#[must_use]
pub(crate) fn evaluate_as_reachable(container: &Container, rules: &Rules) -> Evaluation {
    let actual = evaluate(container, rules, State::Up, "");
    // The relay may still ask for an unpublished port, under another name.
    if unrouted::has_route(&actual) || (rules.has_relay() && !rules.internal) {
        return actual;
    }
    let conditions = Conditions {
        state: State::Up,
        check_results: &CheckResults::new(),
        updated_at: "",
    };
    evaluate_ports(container, rules, conditions, None, Reach::Assumed)
}

/// The addresses at which ports are registered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Published,
    Own,
    /// A placeholder for each port.
    Assumed,
}

impl Reach {
    const fn of(rules: &Rules) -> Self {
        if rules.internal {
            Self::Own
        } else {
            Self::Published
        }
    }
}

fn evaluate_ports(
    container: &Container,
    rules: &Rules,
    conditions: Conditions<'_>,
    kept: Option<BTreeMap<Port, Vec<Route>>>,
    reach: Reach,
) -> Evaluation {
    let internal = rules.internal || reach == Reach::Own;
    let mut evaluation = Evaluation::default();
    if let Some(reason) = not_serving_reason(container) {
        evaluation.skipped = Some(reason.into());
        return evaluation;
    }
    let scheme = Scheme::new(&container.labels);
    evaluation.warnings.clone_from(&scheme.faults);
    if container.is_pod_infra() && scheme.enable != Some(true) {
        let reason =
            "it holds the network of a Podman pod; the pod's other containers are registered";
        evaluation.skipped = Some(reason.to_owned().into());
        return evaluation;
    }
    let subject = TemplateContext::new(container, &rules.node);
    if let Some(reason) = exclusion_reason(&rules.admission, &scheme, &subject) {
        evaluation.skipped = Some(reason);
        return evaluation;
    }
    let labels = Labels::new(&container.labels, &container.env);
    let mut claims = Claims::from_container(container, &rules.context);
    evaluation.references = claims.references.clone();
    let source = match internal {
        true => network::own_source(container, rules, &mut claims),
        false => Source::Host,
    };
    let ports = candidates(
        container,
        internal && !rules.upstream_names,
        &labels,
        &scheme,
    );
    let handover = entries::handover(container, rules);
    let widest = handover.as_ref().map_or(&claims, |(_, claims)| claims);
    evaluation.references.join(widest.references.clone());
    let claimed = claimed_ports(container, rules, internal, &scheme, widest, &ports);
    let ports = ports
        .into_iter()
        .chain(claimed.iter().map(|port| (None, *port)));
    let ports: Vec<_> = ports.collect();
    if ports.is_empty() {
        evaluation.skipped = Some("it exposes and publishes no port".to_owned().into());
        return evaluation;
    }
    let mut layouts = layouts(rules, &scheme, &mut evaluation.warnings);
    let mut eligible: Vec<Candidate> = Vec::new();
    let mut ignored = 0;
    for (name, port) in ports {
        let settings = scheme.apply(name.as_deref(), &subject, labels.for_port(port));
        let (settings, fault) = match settings {
            Ok(settings) => (settings, None),
            Err(reason) => (labels.for_port(port), Some(reason)),
        };
        ignored += usize::from(settings.ignore.is_some() && rules.upstream_names);
        let decided = match (fault, port_exclusion_reason(&settings, &rules.admission)) {
            (_, None) if reach == Reach::Assumed => Ok(vec![Endpoint::placeholder(port)]),
            (Some(reason), _) => Err(SkipReason::Invalid(reason)),
            (None, Some(reason)) => Err(reason.into()),
            (None, None) => endpoints_of(container, port, &settings, rules, &labels, &source),
        };
        match decided {
            Ok(endpoints) => eligible.push(Candidate {
                port,
                settings,
                endpoints,
            }),
            Err(reason) => {
                claims.skip(name, port, &reason);
                evaluation.verdicts.push(Verdict {
                    port,
                    outcome: Outcome::Skipped(reason),
                    warnings: settings.warnings,
                    keys: Vec::new(),
                    reasons: Vec::new(),
                });
            }
        }
    }
    let registered = eligible.iter().map(|candidate| RegisteredPort {
        name: candidate.settings.port_name.as_deref(),
        port: candidate.port,
    });
    let registered: Vec<_> = registered.collect();
    let routes = claims.assign(&registered, rules.routes.as_ref());
    let mut routes = kept.unwrap_or(routes);
    let proxy_checks = claims.checks(&registered);
    let has_protection = claims.has_protection() || scheme.may_protect;
    for own in routes.values_mut() {
        own.retain(|route| {
            rules
                .routes
                .as_ref()
                .is_none_or(|allowed| allowed.covers(route))
        });
    }
    evaluation.warnings.append(&mut claims.faults);
    (evaluation.unsupported, evaluation.unrouted) = (claims.unsupported, claims.rejection);
    layouts.hand_over(handover, &registered, rules, &mut evaluation.unsupported);
    let has_one_name = scheme.names_all_ports() && !rules.upstream_names;
    let main_ports = has_one_name.then(|| main_port::numbers(&registered, &routes));
    // A port that appears only in a route label must not add a suffix to the names of other ports.
    let declared = eligible.iter().filter(|one| !claimed.contains(&one.port));
    let has_several_ports = declared.count() + ignored > 1;
    let is_only_port = eligible.len() == 1;
    let protected_paths = draft::protected_paths(&routes);
    let draft = Draft {
        container,
        rules,
        subject: &subject,
        has_several_ports,
        conditions,
        policy: rules.gate.policy_of(container),
        routes: Vec::new(),
        proxy_check: None,
        main_ports: main_ports.as_ref(),
        protected_paths: &protected_paths,
        is_protected_without_route: has_protection && routes.values().all(Vec::is_empty),
    };
    for candidate in eligible {
        let draft = Draft {
            has_several_ports: has_several_ports
                || (claimed.contains(&candidate.port) && !is_only_port),
            routes: routes.remove(&candidate.port).unwrap_or_default(),
            proxy_check: proxy_checks.get(&candidate.port),
            ..draft
        };
        for endpoint in &candidate.endpoints {
            let (verdict, check) = decide(&draft, &candidate, endpoint, &layouts, &mut evaluation);
            evaluation.verdicts.push(verdict);
            evaluation.checks.extend(check);
        }
    }
    evaluation.verdicts.sort_by_key(|verdict| verdict.port);
    evaluation
}

fn decide(
    draft: &Draft<'_>,
    candidate: &Candidate,
    endpoint: &Endpoint,
    layouts: &SelectedLayouts<'_>,
    evaluation: &mut Evaluation,
) -> (Verdict, Option<Check>) {
    let mut verdict = Verdict {
        port: candidate.port,
        outcome: Outcome::Skipped(SkipReason::NotListening),
        warnings: candidate.settings.warnings.clone(),
        keys: Vec::new(),
        reasons: vec![match &candidate.settings.name_origin {
            Some(origin) => format!("name from {origin}"),
            None => "name from the image, or from Compose where the image has none".to_owned(),
        }],
    };
    verdict
        .reasons
        .push(format!("address: {}", endpoint.origin));
    let routes = draft
        .routes
        .iter()
        .map(|route| format!("route: {route}{}", route.notes()));
    verdict.reasons.extend(routes);
    verdict
        .reasons
        .extend(layouts.variables_left_out(&candidate.settings));
    let (mut record, out) = draft.record(
        candidate.port,
        &candidate.settings,
        endpoint,
        &mut verdict.warnings,
    );
    verdict.reasons.extend(out);
    verdict
        .reasons
        .extend(catalog::merged::wait_in_words(&record));
    if record.is_secondary() {
        let text =
            "secondary port: muster.name stands for another port, so templates do not get this one";
        verdict.reasons.push(text.to_owned());
    }
    let names = draft.single_names(&record.name, candidate.port, &candidate.settings);
    evaluation.single_names.extend(names);
    let second_copy = draft.apply_holder(&mut record, &mut verdict.reasons);
    let check = draft.check(
        &record,
        (candidate, endpoint),
        &mut verdict.warnings,
        evaluation,
    );
    if let Some(reason) = second_copy.or_else(|| draft.apply_check(&mut record, check.as_ref()?)) {
        evaluation.withhold_instance(&record, reason.check_state(), &reason);
        verdict.outcome = Outcome::Skipped(reason);
        return (verdict, check);
    }
    let wanted = &mut evaluation.wanted;
    let mut written = write(&record, &candidate.settings, layouts, wanted);
    if matches!(written, Err(SkipReason::Excluded(_))) && candidate.settings.port_name.is_some() {
        // Named ports with one number have the same id, which some layouts use as the key.
        record.id = format!("{}-{}", record.id, record.port_name);
        written = write(&record, &candidate.settings, layouts, wanted);
    }
    verdict.outcome = match written {
        Ok((keys, faults)) => {
            verdict.warnings.extend(faults);
            verdict.keys = keys;
            Outcome::Registered(Arc::new(record))
        }
        Err(reason) => Outcome::Skipped(reason),
    };
    (verdict, check)
}

/// Returns the candidate ports with their optional names. If `muster.*` labels name ports, only those; otherwise the
/// exposed and published ports and those with a `SERVICE_<port>_NAME` label.
fn candidates(
    container: &Container,
    internal: bool,
    labels: &Labels,
    scheme: &Scheme,
) -> Vec<(Option<String>, Port)> {
    let named: Vec<(Option<String>, Port)> = scheme
        .ports()
        .map(|(name, port)| (name.map(str::to_owned), port))
        .collect();
    if !named.is_empty() {
        return named;
    }
    let mut ports: BTreeSet<Port> = container.exposed.clone();
    ports.extend(container.published.keys());
    // A label may give a name to a port that the image does not declare. That port is reachable in host mode and
    // between containers; a published port is declared by being published. Other settings of an undeclared port (tags,
    // `IGNORE`) do not say that anything listens there. gliderlabs registrator registers declared ports only.
    if internal || container.network_mode == NetworkMode::Host {
        for port in labels.named_ports() {
            if !ports.iter().any(|known| known.number == port.number) {
                ports.insert(port);
            }
        }
    }
    ports.into_iter().map(|port| (None, port)).collect()
}

/// Returns the ports named only by labels of other proxies. Those proxies connect to the container's address, whether
/// or not the image exposes the port.
fn claimed_ports(
    container: &Container,
    rules: &Rules,
    internal: bool,
    scheme: &Scheme,
    claims: &Claims,
    known: &[(Option<String>, Port)],
) -> BTreeSet<Port> {
    let own_address = internal || container.network_mode == NetworkMode::Host;
    if !own_address || rules.upstream_names || scheme.ports().next().is_some() {
        return BTreeSet::new();
    }
    let is_new = |port: &Port| known.iter().all(|(_, known)| known != port);
    claims.ports().filter(is_new).collect()
}

/// Ports that the container's labels name.
#[must_use]
pub fn labelled_ports(container: &Container) -> BTreeSet<Port> {
    let scheme = Scheme::new(&container.labels);
    let labels = Labels::new(&container.labels, &container.env);
    labels
        .ports()
        .chain(scheme.ports().map(|(_, port)| port))
        .collect()
}

/// Returns the endpoints of a port, or the reason to skip it.
fn endpoints_of(
    container: &Container,
    port: Port,
    settings: &PortLabels,
    rules: &Rules,
    labels: &Labels,
    default: &Source,
) -> Result<Vec<Endpoint>, SkipReason> {
    if container.network_mode == NetworkMode::Host && settings.port_name.is_none() {
        let labelled = labels.ports().any(|own| own.number == port.number)
            || (container.exposed.len() == 1 && settings.name.is_some());
        let listens = container
            .listening
            .as_ref()
            .map(|found| found.contains(&port));
        match (labelled, listens) {
            (true, _) | (false, Some(true)) => {}
            (false, Some(false)) => return Err(SkipReason::NotListening),
            (false, None) => {
                return Err(SkipReason::Excluded(format!(
                    "it shares the host's network, and the agent cannot see whether it listens (label SERVICE_{}_NAME registers it)",
                    port.number
                )));
            }
        }
    }
    let configured = settings.source.as_ref();
    let source = configured
        .filter(|configured| !matches!(configured, Source::HostAt(_)) || *default == Source::Host)
        .unwrap_or(default);
    if let (Source::Container, Some(reason)) = (source, &container.setup.unknown_network) {
        return Err(SkipReason::Invalid(reason.clone()));
    }
    let mut found = endpoints(container, port, source, &rules.host, &rules.preference)?;
    let label = rules.admission.address_label.as_ref();
    if let Some(text) = label.and_then(|label| container.labels.get(label)) {
        // Some tools append a prefix length or a path to the address.
        let address = text.split('/').next().unwrap_or_default().trim();
        let address: IpAddr = address.parse().map_err(|_| {
            SkipReason::Invalid(format!("its address label {text:?} is not an IP address"))
        })?;
        for endpoint in &mut found {
            endpoint.addresses = vec![address];
            endpoint.is_own = false;
            "the address from its label".clone_into(&mut endpoint.origin);
        }
    }
    Ok(found)
}

#[cfg(test)]
#[path = "desired_tests.rs"]
mod tests;
