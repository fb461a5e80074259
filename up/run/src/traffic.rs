//! The failing traffic on the board. It is that of this host's proxy: asking the other front ends would cost each host a
//! connection to every other one each second.

use std::collections::BTreeMap;

use catalog::traffic::{Query, Summary};

use crate::board::Problem;
use crate::causes::Causes;

/// Empty on a host without a proxy.
fn summary() -> Summary {
    let query = Query::of_errors();
    Summary::new(
        &query,
        [(String::new(), Ok(proxy::traffic::sample(&query)))].into(),
    )
}

/// The services whose routes fail.
pub(super) fn failing_services() -> Vec<String> {
    let routes = summary().routes.into_iter();
    let failing = routes.filter(|route| route.problems().next().is_some());
    failing.map(|route| route.service).collect()
}

/// The messages have no figures, because each new text is printed as a new problem. `causes` replace the hints, by service.
/// Without a cause, the instances on `unreached` hosts are left out: they are not at fault, and the board names those hosts.
pub(super) fn problems(causes: &Causes, unreached: &BTreeMap<String, String>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for route in summary()
        .routes
        .iter()
        .filter(|one| !causes.intended.contains(&one.route))
    {
        for (one, _) in route.problems() {
            let is_unreached =
                (one.instance.as_ref()).is_some_and(|one| unreached.contains_key(&one.host));
            if is_unreached && !causes.of_services.contains_key(&route.service) {
                continue;
            }
            let place = one.instance.as_ref().map_or_else(
                || "and reach no instance".to_owned(),
                |one| format!("at {one}"),
            );
            let effect = match one.figures.status_5xx {
                0 => "get no response",
                _ => "fail with 5xx",
            };
            let hint = causes.of_services.get(&route.service).cloned();
            let hint =
                hint.unwrap_or_else(|| format!("{}; `muster traffic` has the figures", one.hint()));
            problems.push(Problem {
                message: cli::printable(&format!("requests for {} {effect} {place}", route.route)),
                hint: Some(cli::printable(&hint)),
            });
        }
    }
    problems
}
