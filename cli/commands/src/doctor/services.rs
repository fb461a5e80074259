//! Reports the findings of [`verdict::judge`]: routes, containers, engines, calls and requests that fail.

use verdict::{Condition, Kind, Verdict};

use super::finding::Finding;
use crate::overview::table::printable;

/// The checks that may have hundreds of findings, and how many of each severity the text shows.
const SHORTENED: [&str; 4] = ["routes", "containers", "traffic", "engine"];
const SHOWN_MAX: usize = 5;

/// If `is_strict`, a drained route is a warning, like a drained host.
pub(super) fn check(verdict: &Verdict<'_>, is_strict: bool) -> Vec<Finding> {
    let drained = verdict
        .routes
        .values()
        .filter(|one| is_strict && one.condition == Condition::Drained);
    let drained = Vec::from_iter(drained.filter_map(|one| one.finding.as_ref()));
    // The check of the hosts names a silent one already.
    let all = verdict.findings.iter();
    let all = all.filter(|one| one.kind != Kind::Host || !one.service.is_empty());
    let all = all.map(|one| {
        let check = match one.kind {
            Kind::Engine => "engine",
            Kind::Host | Kind::FrontEnd | Kind::Route | Kind::Label => "routes",
            Kind::Traffic => "traffic",
            Kind::Container => "containers",
            Kind::Call => "calls",
            Kind::Single => "single",
            Kind::Update => "updates",
            Kind::Doubt => "services",
        };
        let (text, hint) = (printable(&one.text), printable(&one.hint));
        let found = match one.is_warning() || drained.contains(&one) {
            true => Finding::warning(check, text, hint),
            false => Finding::ok(check, format!("note: {text}; {hint}")),
        };
        found.about(one.kind.into(), printable(&one.subject))
    });
    all.collect()
}

/// Replaces the end of each long run of like findings with their number.
pub(super) fn shorten(found: &[Finding]) -> Vec<Finding> {
    let mut shown = Vec::new();
    for run in found.chunk_by(|one, next| {
        SHORTENED.contains(&one.check) && (one.check, one.state) == (next.check, next.state)
    }) {
        shown.extend(run.iter().take(SHOWN_MAX).cloned());
        shown.extend(run.get(SHOWN_MAX).map(|next| Finding {
            detail: format!("and {} more; --json lists all", run.len() - SHOWN_MAX),
            advice: String::new(),
            ..next.clone()
        }));
    }
    shown
}
