//! Pure: the routes of the page's report. It adds each route's certificate to its verdict.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::FrontEnd;
use catalog::certificate::{self, names_for};
use catalog::route::{ANY_HOST, Route, lock};
use serde_json::{Value, json};
use verdict::trace::Trace;
use verdict::{Chain, Condition, Evidence, Finding, Kind, RouteVerdict, Verdict};

use super::options::options;
use super::problem::Problem;
use super::report::{CERTIFICATE_HINT, certificate};
use super::services::instance;
use crate::certificates::rows::Row;
use crate::overview::routes::tone;
use crate::overview::table::Tone;

#[derive(Debug)]
pub(super) struct Routes<'a> {
    verdict: &'a Verdict<'a>,
    /// The prefix of the records.
    registry: &'a str,
    /// By subject.
    findings: BTreeMap<&'a str, Vec<&'a Finding>>,
    /// The certificates that routes use or lack, by each of their names.
    certificates: BTreeMap<&'a str, &'a Row>,
    /// Whether the viewer may read the stored ones.
    has_certificates: bool,
    now: i64,
}

impl<'a> Routes<'a> {
    pub(super) fn new(
        verdict: &'a Verdict<'a>,
        registry: &'a str,
        rows: &'a [Row],
        has_certificates: bool,
        now: i64,
    ) -> Self {
        let mut rows = Vec::from_iter(rows.iter().filter(|row| row.is_routed));
        // A later row replaces an earlier one.
        rows.sort_by_key(|row| row.problem.is_some());
        let named = |row: &'a Row| row.names().map(move |name| (name, row));
        let mut findings = BTreeMap::<_, Vec<_>>::new();
        for finding in &verdict.findings {
            findings
                .entry(finding.subject.as_str())
                .or_default()
                .push(finding);
        }
        Self {
            verdict,
            registry,
            findings,
            certificates: rows.into_iter().flat_map(named).collect(),
            has_certificates,
            now,
        }
    }

    /// One row for each route: those whose requests fail, and then the worst first.
    pub(super) fn rows(&self) -> Vec<Value> {
        let listed = self.verdict.routes.values().filter(|one| one.is_listed());
        let failing = self.verdict.failing_requests.iter();
        let failing: BTreeSet<&str> = failing.map(|requests| &*requests.finding.subject).collect();
        let ranked = |route: &'a RouteVerdict<'a>| {
            let (tone, row) = self.row(route);
            ((failing.contains(&*route.route.to_string()), tone), row)
        };
        let mut rows: Vec<_> = listed.map(ranked).collect();
        rows.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// The warnings about routes, proxies and hosts that no row shows.
    pub(super) fn other_problems(&self) -> Vec<Problem> {
        let listed = self
            .verdict
            .routes
            .values()
            .filter(|route| route.is_listed());
        let shown: BTreeSet<&Finding> = listed.flat_map(|route| self.findings_of(route)).collect();
        Problem::all(self.verdict.findings.iter().filter(|finding| {
            matches!(
                finding.kind,
                Kind::Route | Kind::Traffic | Kind::FrontEnd | Kind::Engine
            ) && finding.is_warning()
                && !shown.contains(finding)
        }))
    }

    /// The findings on a route, its requests and its containers, the worst first.
    fn findings_of(&self, route: &'a RouteVerdict<'a>) -> Vec<&'a Finding> {
        let about = |subject: String, kinds: &'static [Kind]| {
            let all = self
                .findings
                .get(subject.as_str())
                .into_iter()
                .flatten()
                .copied();
            all.filter(move |finding| kinds.contains(&finding.kind))
        };
        let containers = route.outages.iter().flat_map(|(host, outage)| {
            about(format!("{host}/{}", outage.container), &[Kind::Container])
        });
        let others =
            about(route.route.to_string(), &[Kind::Route, Kind::Traffic]).chain(containers);
        let others = others.filter(|finding| Some(*finding) != route.finding.as_ref());
        let mut all: Vec<&Finding> = route.finding.iter().chain(others).collect();
        all.sort_by_key(|finding| !finding.is_warning());
        all
    }

    /// What the page of a route begins with: the failing calls behind it, and then its findings, unless they repeat those.
    fn problems(
        &self,
        route: &'a RouteVerdict<'a>,
        chain: &Chain,
        trace: &Trace,
        tone: Tone,
    ) -> Vec<Problem> {
        let causes = chain
            .causes
            .iter()
            .filter(|cause| tone == Tone::Bad || cause.evidence != Evidence::Possible);
        let (possible, certain): (Vec<_>, Vec<_>) =
            causes.partition(|cause| cause.evidence == Evidence::Possible);
        let mut all: Vec<Problem> = certain
            .iter()
            .map(|cause| Problem::new(Tone::Bad, &cause.text, &cause.hint))
            .collect();
        // The section on traffic has the errors that have ended.
        let is_current = |finding: &&Finding| finding.is_warning() || finding.kind != Kind::Traffic;
        let findings = self.findings_of(route).into_iter().filter(is_current);
        all.extend(
            findings
                .filter(|finding| !finding.is_effect)
                .map(Problem::from),
        );
        if all.is_empty() && tone != Tone::Good {
            all.extend(
                trace
                    .worst()
                    .map(|(text, hint)| Problem::new(tone, text, hint)),
            );
        }
        all.extend(possible.iter().map(|cause| {
            Problem::new(Tone::Warn, &format!("Perhaps: {}", cause.text), &cause.hint)
        }));
        // Without a cause, the first step says where to look.
        let first = trace
            .steps
            .first()
            .filter(|step| tone == Tone::Bad && step.name == "calls");
        all.extend(first.map(|step| Problem::new(Tone::Warn, &step.text, "")));
        all
    }

    /// The row of one route, with its steps, instances, front ends, certificate and options.
    pub(super) fn describe(&self, name: &str) -> Option<Value> {
        let all = &self.verdict.routes;
        let printed = || all.values().find(|one| one.route.to_string() == name);
        let judged = all
            .get(name)
            .or_else(printed)
            .filter(|one| one.is_listed())?;
        let (route, chain) = (judged.route, self.verdict.graph.chain(judged.service));
        let mut trace = self.verdict.trace(judged);
        if judged.up > 0 {
            self.certificate_step(&mut trace, route);
        }
        trace.calls(&chain, self.now.saturating_mul(1_000_000_000));
        if !trace.has_failed {
            trace.note("response", "not checked: this page sends no request");
        }
        let (tone, mut value) = self.row(judged);
        value["problems"] = json!(self.problems(judged, &chain, &trace, tone));
        let front_end = |one: &FrontEnd| {
            let mut trace = trace.without_steps();
            let passed = match &judged.served {
                Some(served) => trace.front_end(one, served),
                None => trace.configuration(one, route),
            };
            let failure = trace.worst().filter(|_| passed.is_none());
            let (tone, state) = failure.map_or((Tone::Good, "ok"), |_| (Tone::Bad, "failing"));
            json!({"name": one.name, "node": one.name.split('/').next(), "http": one.proxy.http, "https": one.proxy.https,
                "tone": tone, "state": state, "problems": failure.map(|(text, hint)| Problem::new(tone, text, hint)).as_slice()})
        };
        let host = if route.host == ANY_HOST {
            ""
        } else {
            &route.host
        };
        // An invalid route may contain a quote.
        let command = route
            .check()
            .ok()
            .map(|()| format!("muster explain '{host}{}'", route.path));
        value["command"] = command.into();
        value["chain"] = json!(chain);
        value["steps"] = json!(trace.steps);
        let instances = self.verdict.instances_of(judged);
        value["instances"] = instances
            .iter()
            .map(|one| instance(one, self.registry))
            .collect();
        value["front_ends"] = self.verdict.front_ends.iter().map(front_end).collect();
        value["certificate"] = json!(
            self.certificate(route)
                .map(|row| certificate(row, self.now))
        );
        value["options"] = json!(options(route));
        value["protected_paths"] = self.protected_paths(route).into();
        Some(value)
    }

    /// The rows of the narrower routes that have a protection or are closed.
    fn protected_paths(&self, route: &Route) -> Vec<Value> {
        let narrower = self.verdict.routes.values().filter(|other| {
            other.route.host == route.host
                && other.route.match_key() != route.match_key()
                && route.matches(&other.route.host, &other.route.path)
        });
        narrower
            .filter(|other| other.is_listed() && self.verdict.is_protected(other))
            .map(|other| self.row(other).1)
            .collect()
    }

    fn row(&self, judged: &'a RouteVerdict<'a>) -> (Tone, Value) {
        let (route, mut trace) = (judged.route, Trace::default());
        if judged.finding.is_none() && judged.serves {
            self.certificate_step(&mut trace, route);
        }
        let findings = self.findings_of(judged);
        let (state, problem, hint) = match trace.worst() {
            Some((text, hint)) => (
                Condition::Failing,
                Some(catalog::agent::line(text)),
                Some(hint),
            ),
            None => (
                judged.condition,
                judged.reason.clone(),
                findings.first().map(|finding| &*finding.hint),
            ),
        };
        let problems = problem
            .as_ref()
            .map(|text| Problem::new(tone(state), text, hint.unwrap_or_default()));
        let instances = self.verdict.instances_of(judged);
        let own = instances
            .iter()
            .filter(|instance| instance.service == judged.service);
        let words = instances.iter().flat_map(|instance| {
            let address = instance.address.map(|address| address.to_string());
            [instance.container.to_owned(), instance.host.to_owned()]
                .into_iter()
                .chain(address)
        });
        let rivals = judged.rejected.iter();
        let rivals: BTreeMap<&str, &str> = rivals
            .filter(|one| judged.served.is_none() || one.record.name != judged.service)
            .map(|one| (&*one.record.name, &*one.reason))
            .collect();
        let value = json!({
            "problems": problems.as_slice(), "words": words.collect::<Vec<_>>(),
            "name": lock::name(route), "text": route.to_string(), "notes": route.notes(), "url": self.url(route),
            "service": judged.service, "rivals": rivals, "up": judged.up, "total": own.count(),
            "https": self.certificate(route).map(|row| row.source),
            "tone": tone(state), "state": state,
        });
        (tone(state), value)
    }

    fn certificate_step(&self, trace: &mut Trace, route: &Route) -> Option<()> {
        let Some(row) = self.certificate(route) else {
            let text = match self.has_certificates {
                true => "none is known for this host".to_owned(),
                false => format!(
                    "not checked: this user may not read {}",
                    certificate::PREFIX
                ),
            };
            trace.note("certificate", text);
            return Some(());
        };
        let state = row.state(self.now);
        match (state.tone, row.issuer()) {
            (Tone::Bad, _) => {
                trace.fail("certificate", state.text, CERTIFICATE_HINT)?;
            }
            (_, Some(issuer)) => trace.pass("certificate", format!("from {issuer}")),
            (_, None) => trace.note("certificate", state.text),
        }
        Some(())
    }

    fn certificate(&self, route: &Route) -> Option<&'a Row> {
        let mut names = names_for(&route.host).into_iter();
        names.find_map(|name| self.certificates.get(&*name).copied())
    }

    /// The address for a browser; `None` for a wildcard or an invalid route.
    fn url(&self, route: &Route) -> Option<String> {
        if route.check().is_err() || route.host == ANY_HOST || route.host.starts_with('*') {
            return None;
        }
        let mut proxies = self.verdict.front_ends.iter().map(|one| &one.proxy);
        let is_secure = self.certificate(route).and_then(Row::issuer).is_some();
        let secure = proxies
            .clone()
            .find_map(|one| one.https.filter(|_| is_secure));
        let (scheme, address, default) = match secure {
            Some(address) => ("https", Some(address), 443),
            None => ("http", proxies.find_map(|one| one.http), 80),
        };
        let port = address
            .map(|one| one.port())
            .filter(|port| *port != default);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        Some(format!("{scheme}://{}{port}{}", route.host, route.path))
    }
}
