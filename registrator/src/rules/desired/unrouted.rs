//! Says why a running container lacks a route that it asks for.
//! Such a container has no record with that route, so only its registrator can report it.

use std::collections::BTreeSet;

use catalog::agent::MISSING_ROUTES_MAX;
use catalog::layout::Kind;
use catalog::reason::{Reason, ReasonKind};
use catalog::route::{Route, RouteError, lock};
use syntax::spelling::nearest;

use super::{Evaluation, Rules, entries, exclusion_reason, labelled_ports};
use crate::rules::container::{Container, NetworkMode, Run};
use crate::rules::routes::{Claims, Context};
use crate::rules::scheme::Scheme;
use crate::rules::template::TemplateContext;

/// Sets `unrouted` and `missing_routes`. The reason names those routes, so that a search for a host name finds it.
pub(super) fn describe(container: &Container, rules: &Rules, evaluation: &mut Evaluation) {
    let Some(mut reason) = reason(container, rules, evaluation) else {
        evaluation.unrouted = None;
        return;
    };
    evaluation.missing_routes = missing_routes(container, evaluation);
    let addresses: Vec<String> = evaluation
        .missing_routes
        .iter()
        .map(Route::to_string)
        .collect();
    if !addresses.is_empty() {
        reason.text = format!("{reason} (it asks for {})", addresses.join(", "));
    }
    evaluation.unrouted = Some(reason);
}

/// `None` for a container that is left out on purpose, and for an agent whose records no front end reads.
fn reason(container: &Container, rules: &Rules, evaluation: &Evaluation) -> Option<Reason> {
    let is_read = rules.layouts.iter().any(|one| one.kind() == Kind::Native);
    if !is_read || container.run != Run::Running || container.is_one_off() {
        return None;
    }
    if evaluation.unrouted.is_some() {
        return evaluation.unrouted.clone();
    }
    let claims = Claims::from_container(container, &rules.context);
    let unnamed = claims
        .unnamed_hint()
        .map(|hint| Reason::new(ReasonKind::OtherProxy, hint));
    if has_route(evaluation) {
        return unnamed;
    }
    let scheme = Scheme::new(&container.labels);
    let wants_route = claims.wants_route && entries::handover(container, rules).is_none();
    let reason = match (&evaluation.skipped, remedy(container)) {
        _ if !wants_route => scheme.route_fault.clone().or(unnamed)?,
        (Some(reason), Some(remedy)) => {
            Reason::new(ReasonKind::Skipped, format!("{reason}; {remedy}"))
        }
        (Some(reason), None) => Reason::new(ReasonKind::Skipped, reason.to_string()),
        (None, _) => {
            let reports = [&evaluation.warnings[..], &evaluation.unsupported[..]].concat();
            Reason::new(ReasonKind::Settings, reports.join("; "))
        }
    };
    let subject = TemplateContext::new(container, &rules.node);
    let is_excluded = exclusion_reason(&rules.admission, &scheme, &subject).is_some();
    (!is_excluded && !container.is_pod_infra() && !reason.text.is_empty()).then_some(reason)
}

/// The routes in the labels of any proxy that the container does not serve. `muster.route` counts also if it is mistyped.
fn missing_routes(container: &Container, evaluation: &Evaluation) -> Vec<Route> {
    let is_route = |label: &str| {
        let label = label.to_ascii_lowercase();
        let mut words = label.split(|char: char| !char.is_alphanumeric());
        let is_near = |word: Option<&str>, known| {
            word.is_some_and(|word| word == known || nearest(word, [known].into_iter()).is_some())
        };
        is_near(words.next(), "muster") && is_near(words.next_back(), "route")
    };
    let labels = container.labels.iter().filter(|(label, _)| is_route(label));
    let labelled = labels
        .flat_map(|(_, value)| value.split(','))
        .filter_map(meant_route);
    let claims = Claims::from_container(container, &Context::for_all_proxies());
    let served = routes(evaluation).filter(|route| !route.options.access.is_closed());
    let mut known: BTreeSet<String> = served.map(lock::name).collect();
    let asked = claims.routes().chain(labelled);
    asked
        .filter(|route| known.insert(lock::name(route)))
        .filter_map(|route| route.without_options())
        .take(MISSING_ROUTES_MAX)
        .collect()
}

/// The route at an address that may be written in quotes, as a URL or with a port.
fn meant_route(address: &str) -> Option<Route> {
    match Route::parse(address) {
        Err(RouteError::Quoted(plain) | RouteError::Url(plain) | RouteError::Port(plain)) => {
            Route::parse(&plain).ok()
        }
        parsed => parsed.ok(),
    }
}

/// The routes of its registered and withheld instances.
fn routes(evaluation: &Evaluation) -> impl Iterator<Item = &Route> {
    let registered = evaluation.records().flat_map(|record| &record.routes);
    let withheld = evaluation.withheld.iter();
    registered.chain(withheld.flat_map(|instance| &instance.routes))
}

pub(crate) fn has_route(evaluation: &Evaluation) -> bool {
    routes(evaluation).next().is_some()
}

/// What to do about a running container without a network or a port.
pub(crate) fn remedy(container: &Container) -> Option<&'static str> {
    let has_port = !container.exposed.is_empty()
        || !container.published.is_empty()
        || !labelled_ports(container).is_empty();
    match container.network_mode {
        NetworkMode::None => Some("create it again without --network none"),
        NetworkMode::Own | NetworkMode::Host if !has_port => {
            Some("set the label muster.port to the port on which it listens")
        }
        _ => None,
    }
}
