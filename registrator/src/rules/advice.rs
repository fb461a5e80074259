//! [pure] Warns of what the registrator has guessed about a container, and of the settings that it cannot honour. Each
//! warning names the label or flag that decides. The log, `lint`, `explain` and `doctor` all print [`warnings`].
//!
//! A guess may be right. So unlike the invalid labels in [`Evaluation::warnings`], these warnings are not errors of the
//! agent, and change no record and no exit status.

mod addresses;
mod names;
mod ports;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use catalog::layout::Kind;
use catalog::record::{Proto, Record, State};

pub(crate) use self::addresses::lacks_host_address;
pub(crate) use self::ports::{dead_port, dead_port_cause};
use crate::rules::check::{CheckResult, CheckResults};
use crate::rules::container::{Container, Port, Run};
use crate::rules::desired::{
    Conditions, Evaluation, Outcome, Rules, Verdict, evaluate, evaluate_at,
};
use crate::rules::labels::{Labels, PortLabels};
use crate::rules::scheme::{self, Scheme};
use crate::rules::service_check;

/// An engine whose container addresses the host cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Rootless,
    /// Docker Desktop runs its containers in a virtual machine.
    Desktop,
}

/// What the caller knows beyond the container. The agent knows only the engine; a command looks up the rest.
#[derive(Clone, Copy, Debug, Default)]
pub struct Surroundings<'a> {
    pub isolation: Option<Isolation>,
    /// The TCP listeners in the container's network; `None` if they are not visible.
    pub listeners: Option<&'a [SocketAddr]>,
    /// The engine's running containers.
    pub containers: &'a [Container],
    /// Their records.
    pub records: Option<&'a Records>,
    /// Those of them in which a confd renders instances. Empty if such a confd runs on the host itself.
    pub proxies: &'a [&'a Container],
    /// The services whose guessed port the caller reports itself.
    pub reported_services: &'a [String],
}

/// Records by their service's name as a DNS label, so that similar names are together.
#[derive(Debug, Default)]
pub struct Records(std::collections::BTreeMap<String, Vec<Record>>);

impl Records {
    fn key(record: &Record) -> String {
        catalog::instance::label(&record.name, catalog::instance::LABEL_BYTES_MAX)
    }
}

impl<'a> Surroundings<'a> {
    /// The records whose service has the same name as that of `record`, or a similar one.
    fn namesakes(self, record: &Record) -> &'a [Record] {
        let found = self
            .records
            .and_then(|records| records.0.get(&Records::key(record)));
        found.map_or(&[], Vec::as_slice)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The finding and what to do about it, in one line.
    pub text: String,
    /// Whether its cause is the agent's set-up. The text is then the same for all containers.
    pub is_about_agent: bool,
}

/// A container with everything that the warnings are derived from.
struct Subject<'a> {
    container: &'a Container,
    rules: &'a Rules,
    /// As if its checks passed.
    evaluation: &'a Evaluation,
    surroundings: Surroundings<'a>,
    scheme: Scheme,
    labels: Labels,
    /// Whether it has a `muster.*` or `SERVICE_*` setting or a route, so that somebody wants to reach it.
    is_configured: bool,
}

/// Returns the warnings about a container. `evaluation` is the container's, before the health gate is applied.
#[must_use]
pub fn warnings(
    container: &Container,
    rules: &Rules,
    evaluation: &Evaluation,
    surroundings: Surroundings<'_>,
) -> Vec<Warning> {
    // A static service has no image, and its file leaves nothing to guess.
    if container.run != Run::Running || container.image.is_empty() || container.is_one_off() {
        return Vec::new();
    }
    let evaluation = with_passed_checks(container, rules, evaluation);
    let labels = Labels::new(&container.labels, &container.env);
    let mut keys = container.labels.keys();
    let subject = Subject {
        container,
        rules,
        evaluation: &evaluation,
        surroundings,
        scheme: Scheme::new(&container.labels),
        is_configured: !labels.is_empty()
            || keys.any(|key| key.starts_with(scheme::PREFIX))
            || evaluation.records().any(|record| !record.routes.is_empty()),
        labels,
    };
    // muster's image exposes the store's ports, whichever part it runs.
    if container.setup.is_muster && !subject.is_configured {
        return Vec::new();
    }
    let about_agent = addresses::of_agent(&subject).into_iter();
    let own = [
        names::warnings(&subject),
        ports::warnings(&subject),
        addresses::warnings(&subject),
        unrun_check(&subject).into_iter().collect(),
        secret_variables(&subject),
    ];
    let texts = (about_agent.map(|text| (text, true)))
        .chain(own.into_iter().flatten().map(|text| (text, false)));
    let mut found = Vec::new();
    for (text, is_about_agent) in texts {
        let warning = Warning {
            text,
            is_about_agent,
        };
        // Several ports may have the same problem.
        if !found.contains(&warning) {
            found.push(warning);
        }
    }
    found
}

/// A wrong address or port makes a check fail, and the failure must not hide the warning about it.
fn with_passed_checks<'a>(
    container: &Container,
    rules: &Rules,
    evaluation: &'a Evaluation,
) -> Cow<'a, Evaluation> {
    if evaluation.withheld.is_empty() || evaluation.checks.is_empty() {
        return Cow::Borrowed(evaluation);
    }
    let passed = CheckResult {
        state: State::Up,
        since: String::new(),
        reason: String::new(),
    };
    let checks = evaluation.checks.iter();
    let check_results: CheckResults = checks
        .map(|check| (check.instance.clone(), passed.clone()))
        .collect();
    let conditions = Conditions {
        state: State::Up,
        check_results: &check_results,
        updated_at: "",
    };
    Cow::Owned(evaluate_at(container, rules, conditions))
}

/// The records that the containers have while they are healthy.
pub(crate) fn healthy_records(containers: &[Container], rules: &Rules) -> Records {
    let mut found = Records::default();
    for container in containers {
        let evaluation = evaluate(container, rules, State::Up, "");
        let evaluation = with_passed_checks(container, rules, &evaluation);
        for record in evaluation.records() {
            found
                .0
                .entry(Records::key(record))
                .or_default()
                .push(record.clone());
        }
    }
    found
}

fn record(verdict: &Verdict) -> Option<&Record> {
    match &verdict.outcome {
        Outcome::Registered(record) => Some(record),
        Outcome::Skipped(_) => None,
    }
}

impl Subject<'_> {
    /// The container's records, each with its port inside the container.
    fn registered(&self) -> impl Iterator<Item = (Port, &Record)> {
        let verdicts = self.evaluation.verdicts.iter();
        verdicts.filter_map(|verdict| Some((verdict.port, record(verdict)?)))
    }

    /// The `SERVICE_*` settings that name no port. No container has a port 0.
    fn general_settings(&self) -> PortLabels {
        self.labels.for_port(Port {
            number: 0,
            proto: Proto::Tcp,
        })
    }

    /// Whether one of these `muster.*` labels is set for a record's port.
    fn has_label(&self, record: &Record, keys: &[&str]) -> bool {
        keys.iter().any(|key| {
            let of_port = format!("{}ports.{}.{key}", scheme::PREFIX, record.port_name);
            let labels = &self.container.labels;
            labels.contains_key(&format!("{}{key}", scheme::PREFIX))
                || labels.contains_key(&of_port)
        })
    }
}

fn unrun_check(subject: &Subject<'_>) -> Option<String> {
    service_check::needs_consul(subject.container, subject.rules, subject.evaluation).then(|| {
        "only Consul can run its SERVICE_CHECK_* check, so it stays registered when it fails; muster runs plain HTTP and TCP \
         checks only, so use a muster.check.* label or a HEALTHCHECK"
            .to_owned()
    })
}

/// Names the variables that look secret, and never their values. Most layouts store no variables, and so need no warning.
fn secret_variables(subject: &Subject<'_>) -> Vec<String> {
    let rules = subject.rules;
    let has_layout = |kind| rules.layouts.iter().any(|layout| layout.kind() == kind);
    let with_attributes = [Kind::Consul, Kind::ZooKeeper];
    if rules.custom_layouts.is_empty() && !with_attributes.into_iter().any(has_layout) {
        return Vec::new();
    }
    let (mut of_checks, mut others) = (BTreeSet::new(), BTreeSet::new());
    for (port, record) in subject.registered() {
        let settings = subject.labels.for_port(port);
        for (key, name) in settings
            .variables
            .iter()
            .filter(|(key, _)| settings.is_secret(key))
        {
            // Consul needs these for its check, and they are not among the service's metadata.
            let is_for_consul = has_layout(Kind::Consul) && key.starts_with("check_");
            if is_for_consul || subject.has_label(record, &[&format!("meta.{key}")]) {
                continue;
            }
            if service_check::defines_check(key) {
                of_checks.insert(name.clone());
            } else {
                others.insert(name.clone());
            }
        }
    }
    let warnings = [
        secret_warning(&others, false),
        secret_warning(&of_checks, true),
    ];
    warnings.into_iter().flatten().collect()
}

fn secret_warning(names: &BTreeSet<String>, is_check: bool) -> Option<String> {
    let first = names.first()?;
    let found = match names.len() {
        1 => format!("the variable {first} looks secret, and is"),
        _ => format!("the variables {} look secret, and are", listed(names)),
    };
    let hint = if is_check {
        "use a check that needs no secret, or set the same value as a label if it may be public; do not empty it, which \
         would change the check or turn it off"
            .to_owned()
    } else {
        format!(
            "a label of the same name is published instead, and an empty one, such as {first}=, ends this warning"
        )
    };
    Some(format!("{found} left out of the record; {hint}"))
}

/// `a`, `a and b`, or `a, b and c`.
fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match items.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => items.concat(),
    }
}

#[cfg(test)]
#[path = "advice_tests.rs"]
mod tests;
