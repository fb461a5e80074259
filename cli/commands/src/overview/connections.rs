//! Pure: the whole output of `muster traffic`: the causes of failing routes, the requests from `traffic.rs`, and the connections
//! through links for each caller.

use std::collections::{BTreeMap, BTreeSet};

use catalog::grant::service::Service;
use catalog::report::Caller;
use catalog::traffic::{Connections, Summary};
use serde::Serialize;
use serde_json::{Value, json};
use verdict::{Cause, Evidence, Finding, Graph, listed};

use super::table::{Cell, Style, Tone, render_table};
use super::traffic::{first_cause, page, text};

pub(crate) struct Figures {
    summary: Summary,
    /// Whether the requests are shown, and whether with their instances.
    requests: Option<bool>,
    /// By route.
    causes: BTreeMap<String, Cause>,
    rows: Vec<Row>,
    /// The calls that fail, and the services that are missing.
    findings: BTreeSet<Finding>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    counts: Connections,
    /// The containers that use the socket.
    callers: BTreeSet<String>,
    /// `ok`, `missing`, `failing` or `not granted`.
    state: &'static str,
}

impl Figures {
    /// `is_route` says that one route was asked for, and `service` names the only service.
    pub(crate) fn new(
        mut summary: Summary,
        graph: &Graph<'_>,
        (is_route, service): (bool, Option<&str>),
    ) -> Self {
        let requests = (is_route || service.is_none()).then_some(is_route);
        summary.routes.retain(|_| requests.is_some());
        let causes = summary
            .routes
            .iter()
            .filter_map(|route| Some((route.route.clone(), first_cause(graph, route)?)));
        let is_wanted = |name: &str| service.map_or(!is_route, |only| only == name);
        let mut findings = graph.missing();
        findings.extend(graph.broken_calls());
        findings.retain(|one| is_wanted(&one.service));
        let causes = causes.collect();
        let counted = summary.connections.take().unwrap_or_default();
        Self {
            rows: rows(counted, graph, is_wanted),
            summary,
            requests,
            causes,
            findings,
        }
    }

    pub(crate) fn json(&self) -> Value {
        let mut value = json!(self.summary);
        if !self.rows.is_empty() {
            value["connections"] = json!(self.rows);
        }
        if !self.causes.is_empty() {
            value["causes"] = json!(self.causes);
        }
        value
    }

    pub(crate) fn page(&self, style: Style) -> String {
        let causes = self.causes.iter();
        let causes = causes.flat_map(|(route, one)| {
            [
                format!("{route} fails; {}", one.sentence()),
                format!("  hint: {}", one.hint),
            ]
        });
        let shown: BTreeSet<Finding> = self.causes.values().cloned().map(Finding::from).collect();
        let findings = self.findings.difference(&shown);
        let findings = findings.flat_map(|one| [one.text.clone(), format!("  hint: {}", one.hint)]);
        let mut parts = vec![text(causes.chain(findings))];
        let explained = self
            .causes
            .iter()
            .filter(|(_, one)| one.evidence > Evidence::Possible);
        let explained = Vec::from_iter(explained.map(|(route, _)| route.as_str()));
        parts.push(
            match self
                .requests
                .filter(|_| !self.summary.front_ends.is_empty())
            {
                Some(has_instances) => page(&self.summary, has_instances, &explained, style),
                None => format!("last {} s\n", self.summary.seconds),
            },
        );
        if !self.rows.is_empty() {
            let head = [
                "SERVICE", "STATE", "FROM", "GRANT", "CALLER", "OPENED", "OPEN", "REFUSED",
            ];
            parts.push(render_table(
                &head,
                &Vec::from_iter(self.rows.iter().map(Row::cells)),
                style,
            ));
        }
        let uncounted = self.summary.uncounted.iter();
        parts.push(text(uncounted.map(|(host, reason)| {
            format!("connections not included: {host}: {reason}")
        })));
        parts.retain(|part| !part.is_empty());
        parts.join("\n")
    }
}

/// One row for each socket that has a caller or connections, for each refused link, and for each granted service that has none.
fn rows(
    counted: Vec<Connections>,
    graph: &Graph<'_>,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<Row> {
    let state = |service: &Service, refused: bool| match graph.absence(service) {
        Some(_) => "missing",
        None if refused => "failing",
        None => "ok",
    };
    let mut rows = Vec::new();
    for counts in counted {
        let Some(service) = counts
            .service
            .parse::<Service>()
            .ok()
            .filter(|one| is_wanted(&one.name))
        else {
            continue;
        };
        let uses =
            |(host, caller): &(&str, &Caller)| *host == counts.host && caller.grant == counts.grant;
        let callers = graph
            .all_callers()
            .filter(uses)
            .filter(|(_, caller)| graph.called_by(caller).contains(&&service));
        let callers = Vec::from_iter(callers.map(|(_, caller)| caller));
        let is_stopped = callers.iter().any(|one| one.is_missed);
        let callers = BTreeSet::from_iter(callers.iter().map(|one| one.container.clone()));
        if !callers.is_empty() || [counts.opened, counts.open, counts.refused] != [0; 3] {
            let state = state(&service, is_stopped || counts.refused > counts.opened);
            rows.push(Row {
                counts,
                callers,
                state,
            });
        }
    }
    let unused = |service: &Service| Connections {
        service: service.to_string(),
        ..Connections::default()
    };
    for (host, caller) in graph
        .all_callers()
        .filter(|(host, caller)| graph.refusal(host, caller).is_some())
    {
        if let Some(service) = caller.link.as_ref().filter(|one| is_wanted(&one.name)) {
            let counts = Connections {
                host: host.to_owned(),
                grant: caller.grant.clone(),
                ..unused(service)
            };
            rows.push(Row {
                counts,
                callers: [caller.container.clone()].into(),
                state: "not granted",
            });
        }
    }
    for service in graph
        .granted()
        .into_iter()
        .filter(|one| is_wanted(&one.name))
    {
        if rows
            .iter()
            .all(|row| row.counts.service != service.to_string())
        {
            rows.push(Row {
                counts: unused(service),
                callers: BTreeSet::new(),
                state: state(service, false),
            });
        }
    }
    rows.sort_by_cached_key(|row| (row.state == "ok", row.counts.service.clone()));
    rows
}

impl Row {
    fn cells(&self) -> Vec<Cell> {
        let counts = &self.counts;
        let name = |text: &str| Cell::from(if text.is_empty() { "-" } else { text });
        let tone = if self.state == "ok" {
            Tone::Good
        } else {
            Tone::Bad
        };
        let names = [
            name(&counts.service),
            Cell::new(self.state, tone),
            name(&counts.host),
            name(&counts.grant),
            name(&listed(&self.callers)),
        ];
        let figures =
            [counts.opened, counts.open, counts.refused].map(|count| Cell::from(count.to_string()));
        names.into_iter().chain(figures).collect()
    }
}
