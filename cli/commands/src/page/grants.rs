//! Pure: the grants of the web UI's report, with the problems that `muster grant list` prints.

use catalog::grant::service::Service;
use serde::Serialize;
use verdict::{Kind, Verdict};

use super::problem::Problem;
use crate::grants::survey::{Survey, hosts, rights};
use crate::overview::table::Tone;

/// The Grants view.
#[derive(Debug, Serialize)]
pub(super) struct Grants {
    count: usize,
    /// One for the keys of each grant, and one for each of its services. Those that fail come first.
    rows: Vec<Row>,
    /// The calls that fail.
    problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    reaches: String,
    service: Option<String>,
    hosts: String,
    /// Such as `2 on h1`.
    open: Vec<String>,
    tone: Tone,
    state: &'static str,
    problems: Vec<Problem>,
}

impl Grants {
    pub(super) fn new(survey: &Survey, verdict: &Verdict<'_>) -> Self {
        let calls = || {
            verdict
                .findings
                .iter()
                .filter(|finding| finding.kind == Kind::Call)
        };
        let mut rows = Vec::new();
        for name in survey.grants.keys() {
            let grant = survey.grant(name).cloned().unwrap_or_default();
            let row = |reaches: String, service: Option<&Service>| {
                let open = survey.uses(name).filter_map(|(host, usage)| {
                    let count = match service {
                        Some(service) => usage.services.get(service)?.open,
                        None => usage.open,
                    };
                    (count > 0).then(|| format!("{count} on {host}"))
                });
                let hint = service
                    .map(|service| format!("`muster explain {service}` lists its instances"));
                let problems = survey.problems(name, |other| Some(other) == service);
                let (tone, state) = if problems.is_empty() {
                    (Tone::Good, "ready")
                } else {
                    (Tone::Bad, "failing")
                };
                let problem =
                    |text: &String| Problem::new(tone, text, hint.as_deref().unwrap_or_default());
                Row {
                    name: name.clone(),
                    reaches,
                    service: service.map(ToString::to_string),
                    hosts: hosts(&grant),
                    open: open.collect(),
                    tone,
                    state,
                    problems: problems.iter().map(problem).collect(),
                }
            };
            let keys = rights(&grant).filter(|(kind, _)| *kind != "connect");
            let keys: Vec<String> = keys.map(|(kind, list)| format!("{kind} {list}")).collect();
            if !keys.is_empty() || grant.connect.is_empty() {
                rows.push(row(keys.join("; "), None));
            }
            rows.extend(
                grant
                    .connect
                    .iter()
                    .map(|service| row(service.to_string(), Some(service))),
            );
        }
        rows.sort_by_key(|row| std::cmp::Reverse(row.tone));
        Self {
            count: survey.grants.len(),
            rows,
            problems: Problem::all(calls()),
        }
    }

    pub(super) fn has_problem(&self) -> bool {
        !self.problems.is_empty() || self.rows.iter().any(|row| row.tone == Tone::Bad)
    }
}
