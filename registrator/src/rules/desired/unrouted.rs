//! Says why a running container lacks a route that it asks for.
//! Such a container has no record with that route, so only its registrator can report it.

use catalog::layout::Kind;
use catalog::route::Route;
use syntax::spelling::nearest;

use super::{Evaluation, Outcome, Rules, entries, exclusion_reason, labelled_ports};
use crate::rules::container::{Container, NetworkMode, Run};
use crate::rules::routes::Claims;
use crate::rules::scheme::Scheme;
use crate::rules::template::TemplateContext;

/// `None` for a container that is left out on purpose, and for an agent whose records no front end reads.
pub(super) fn reason(
    container: &Container,
    rules: &Rules,
    evaluation: &Evaluation,
) -> Option<String> {
    let is_read = rules.layouts.iter().any(|one| one.kind() == Kind::Native);
    if !is_read || container.run != Run::Running || container.is_one_off() {
        return None;
    }
    if evaluation.unrouted.is_some() {
        return evaluation.unrouted.clone();
    }
    let claims = Claims::from_container(container, &rules.context);
    let unnamed = claims.unnamed_hint().map(str::to_owned);
    if has_route(evaluation) {
        return unnamed;
    }
    let scheme = Scheme::new(&container.labels);
    let wants_route = claims.wants_route && entries::handover(container, rules).is_none();
    let reason = match (&evaluation.skipped, remedy(container)) {
        _ if !wants_route => scheme.route_fault.clone().or(unnamed)?,
        (Some(reason), Some(remedy)) => format!("{reason}; {remedy}"),
        (Some(reason), None) => reason.to_string(),
        (None, _) => [&evaluation.warnings[..], &evaluation.unsupported[..]]
            .concat()
            .join("; "),
    };
    let subject = TemplateContext::new(container, &rules.node);
    let is_excluded = exclusion_reason(&rules.admission, &scheme, &subject).is_some();
    (!is_excluded && !container.is_pod_infra() && !reason.is_empty())
        .then(|| with_addresses(reason, container))
}

/// Adds the addresses in the label `muster.route`, also if it is mistyped, so that a search for a host name finds the reason.
fn with_addresses(reason: String, container: &Container) -> String {
    let is_route = |label: &str| {
        let label = label.to_ascii_lowercase();
        let mut words = label.split(|char: char| !char.is_alphanumeric());
        let is_near = |word: Option<&str>, known| {
            word.is_some_and(|word| word == known || nearest(word, [known].into_iter()).is_some())
        };
        is_near(words.next(), "muster") && is_near(words.next_back(), "route")
    };
    let labels = container.labels.iter().filter(|(label, _)| is_route(label));
    let routes = labels
        .flat_map(|(_, value)| value.split(','))
        .filter_map(|address| Route::parse(address).ok());
    let mut addresses: Vec<String> = routes.map(|route| route.to_string()).collect();
    addresses.retain(|address| !reason.contains(address));
    if addresses.is_empty() {
        reason
    } else {
        format!("{reason} (it asks for {})", addresses.join(", "))
    }
}

pub(crate) fn has_route(evaluation: &Evaluation) -> bool {
    let is_routed = |outcome: &Outcome| matches!(outcome, Outcome::Registered(record) if !record.routes.is_empty());
    evaluation
        .verdicts
        .iter()
        .any(|one| is_routed(&one.outcome))
        || evaluation.withheld.iter().any(|one| !one.routes.is_empty())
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
