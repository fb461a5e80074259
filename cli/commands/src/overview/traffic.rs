//! Pure: the tables of `muster traffic`, followed by the problems and by the front ends whose requests are missing.
//! The figures and verdicts come from [`catalog::traffic`].

use catalog::route::Route;
use catalog::traffic::{Figures, InstanceSummary, RouteSummary, Summary};
use verdict::trace;
use verdict::{Cause, Graph};

use super::table::{Cell, Style, Tone, printable, render_table};

const FIGURES: [&str; 6] = ["REQUESTS", "PER SECOND", "4XX", "5XX", "MEDIAN", "P99"];

/// The route that has this name, the first one of this service, or else the narrowest one that covers this address.
pub(crate) fn find<'a>(summary: &'a Summary, text: &str) -> Option<&'a str> {
    let names = || summary.routes.iter().map(|one| one.route.as_str());
    let of_service = summary
        .routes
        .iter()
        .find(|one| one.service == text)
        .map(|one| one.route.as_str());
    names()
        .find(|name| *name == text)
        .or(of_service)
        .or_else(|| {
            let wanted = trace::request(text).ok()?;
            let exact = Route {
                exact: true,
                ..wanted.clone()
            }
            .to_string();
            let routes = names().filter_map(|name| Some((Route::parse(name).ok()?, name)));
            let covering = routes.filter(|(route, _)| route.matches(&wanted.host, &wanted.path));
            let narrowest = covering.max_by_key(|(route, _)| {
                (
                    route.host == wanted.host,
                    route.host.len(),
                    route.path.len(),
                )
            });
            names()
                .find(|name| *name == exact)
                .or(narrowest.map(|(_, name)| name))
        })
}

/// What most likely makes a route's requests fail, if they do.
pub(crate) fn first_cause(graph: &Graph<'_>, route: &RouteSummary) -> Option<Cause> {
    route.problems().next()?;
    graph.chain(&route.service).causes.into_iter().next()
}

/// The routes in `explained` have a cause elsewhere, so their instances get no hint.
pub(crate) fn page(
    summary: &Summary,
    has_instances: bool,
    explained: &[&str],
    style: Style,
) -> String {
    let table =
        |names: &[&str], rows: Vec<_>| render_table(&[names, &FIGURES].concat(), &rows, style);
    let routes = || summary.routes.iter();
    let mut parts = vec![match summary.routes.is_empty() {
        true => "no routes\n".to_owned(),
        false => table(&["ROUTE", "SERVICE"], routes().map(route_row).collect()),
    }];
    if has_instances {
        let all = routes().flat_map(|route| &route.instances);
        let shown =
            all.filter(|one| one.figures.requests > 0 || (one.serves && one.instance.is_some()));
        parts.push(table(
            &["HOST", "CONTAINER", "IMAGE"],
            shown.map(instance_row).collect(),
        ));
    }
    // These come first, because a live page loses its end.
    let mut lines = vec![format!(
        "last {} s at {}",
        summary.seconds,
        summary.front_ends.join(", ")
    )];
    lines.extend(
        summary
            .silent
            .iter()
            .map(|(name, reason)| format!("not included: {name}: {reason}")),
    );
    lines.extend(
        summary
            .partial
            .iter()
            .map(|(name, reason)| format!("note: {name} {reason}")),
    );
    parts.insert(0, text(lines));
    let problems = routes().flat_map(|route| {
        route.problems().flat_map(|(one, problem)| {
            let hint =
                (!explained.contains(&&*route.route)).then(|| format!("  hint: {}", one.hint()));
            std::iter::once(format!("{}: {problem}", route.route)).chain(hint)
        })
    });
    parts.push(text(problems));
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

pub(super) fn text(lines: impl IntoIterator<Item = String>) -> String {
    lines
        .into_iter()
        .map(|line| printable(&line) + "\n")
        .collect()
}

fn route_row(route: &RouteSummary) -> Vec<Cell> {
    row(
        &[&route.route, &route.service],
        &route.figures,
        route.problems().next().is_some(),
    )
}

fn instance_row(one: &InstanceSummary) -> Vec<Cell> {
    let Some(instance) = &one.instance else {
        return row(
            &["", "(the proxy)", ""],
            &one.figures,
            one.problem.is_some(),
        );
    };
    let container = instance.container.clone() + if one.serves { "" } else { " (out)" };
    row(
        &[&instance.host, &container, &instance.image],
        &one.figures,
        one.problem.is_some(),
    )
}

fn row(names: &[&str], figures: &Figures, is_failing: bool) -> Vec<Cell> {
    let share = |count: u64| match figures.requests {
        0 => "-".to_owned(),
        all => decimal(count as f64 * 100.0 / all as f64) + "%",
    };
    let names = names
        .iter()
        .map(|name| Cell::from(if name.is_empty() { "-" } else { name }));
    let cells = [
        figures.requests.to_string().into(),
        decimal(figures.per_second).into(),
        share(figures.status_4xx).into(),
        Cell::new(
            &share(figures.status_5xx),
            if is_failing { Tone::Bad } else { Tone::Plain },
        ),
        duration(figures.median_ms).into(),
        duration(figures.p99_ms).into(),
    ];
    names.chain(cells).collect()
}

/// Only zero is printed as 0.
fn decimal(value: f64) -> String {
    match value {
        0.1.. => format!("{value:.1}").trim_end_matches(".0").to_owned(),
        _ if value > 0.0 => "<0.1".to_owned(),
        _ => "0".to_owned(),
    }
}

fn duration(ms: Option<u64>) -> String {
    match ms {
        None => "-".to_owned(),
        Some(0) => "<1ms".to_owned(),
        Some(ms @ ..1000) => format!("{ms}ms"),
        Some(ms) => decimal(ms as f64 / 1000.0) + "s",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(names: &[&str]) -> Summary {
        let route = |name: &&str| RouteSummary {
            route: (*name).to_owned(),
            ..RouteSummary::default()
        };
        Summary {
            routes: names.iter().map(route).collect(),
            ..Summary::default()
        }
    }

    #[test]
    fn an_address_finds_its_route() {
        let all = summary(&[
            "(no route)",
            "*.a.test",
            "b.a.test",
            "b.a.test/api",
            "b.a.test/x (this path only)",
        ]);
        for (text, expected) in [
            ("(no route)", Some("(no route)")),
            ("https://B.a.test:8443/", Some("b.a.test")),
            ("b.a.test/api/users", Some("b.a.test/api")),
            ("b.a.test/x", Some("b.a.test/x (this path only)")),
            ("c.a.test", Some("*.a.test")),
            ("other.test", None),
        ] {
            assert_eq!(find(&all, text), expected, "{text}");
        }
    }

    #[test]
    fn rare_errors_and_silent_front_ends_are_not_shown_as_zero() {
        let mut all = summary(&["a.test", "b.test"]);
        (all.seconds, all.front_ends) = (60, vec!["h1".to_owned()]);
        all.silent.insert("h2".to_owned(), "off\x1b[2J".to_owned());
        all.routes[0].figures = Figures {
            requests: 6000,
            per_second: 100.0,
            status_4xx: 90,
            status_5xx: 1,
            abandoned: 0,
            median_ms: Some(0),
            p99_ms: Some(1520),
        };
        let expected = "\
last 60 s at h1
not included: h2: off?[2J

ROUTE   SERVICE  REQUESTS  PER SECOND  4XX   5XX    MEDIAN  P99
a.test  -        6000      100         1.5%  <0.1%  <1ms    1.5s
b.test  -        0         0           -     -      -       -
";
        assert_eq!(page(&all, false, &[], Style::default()), expected);
    }
}
