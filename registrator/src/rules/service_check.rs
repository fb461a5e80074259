//! [pure] The `SERVICE_CHECK_*` settings, which gliderlabs registrator leaves to Consul. With any other registry, their
//! HTTP and TCP checks become checks of the agent.

use std::collections::BTreeMap;

use catalog::layout::Kind;

use crate::rules::check::CheckSpec;
use crate::rules::container::Container;
use crate::rules::desired::{Evaluation, Outcome, Rules};
use crate::rules::gate::Policy;
use crate::rules::labels::{Labels, boolean};

/// The types of check, in the order in which Consul's layout chooses one.
const TYPES: [&str; 8] = [
    "http", "https", "cmd", "script", "ttl", "tcp", "docker", "grpc",
];

/// Consul waits 10 s for an answer, and takes an instance out after one failure. 30 s, the time of three default checks,
/// keep a service that does not listen yet from being reported as failing. It gets no traffic meanwhile.
const DEFAULTS: [(&str, &str); 3] = [("timeout", "10s"), ("fall", "1"), ("grace", "30s")];

/// Whether the agent leaves these checks to Consul.
pub(super) fn has_consul(rules: &Rules) -> bool {
    (rules.layouts.iter()).any(|layout| layout.kind() == Kind::Consul)
}

/// Whether a registered port of the container has a `SERVICE_CHECK_*` check that only Consul could run. A port with
/// another check does not count, and neither does a container whose gate is off.
#[must_use]
pub fn needs_consul(container: &Container, rules: &Rules, evaluation: &Evaluation) -> bool {
    if has_consul(rules) || rules.gate.policy_of(container) == Policy::Off {
        return false;
    }
    evaluation.verdicts.iter().any(|verdict| {
        let Outcome::Registered(record) = &verdict.outcome else {
            return false;
        };
        let mut checks = evaluation.checks.iter();
        if checks.any(|check| check.instance == record.instance) {
            return false;
        }
        // The record lacks the settings that come from variables.
        let labels = Labels::new(&container.labels, &container.env);
        let mut attributes = labels.for_port(verdict.port).attributes;
        attributes.extend(record.meta.clone());
        check_type(&attributes).is_some()
    })
}

/// Returns the check that a port's attributes define, if the agent can run it. The port's `check.*` labels override its
/// timing. Invalid values are reported in `warnings`.
pub(super) fn spec(
    attributes: &BTreeMap<String, String>,
    check_labels: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Option<CheckSpec> {
    let kind = check_type(attributes).filter(|kind| can_run(kind, attributes))?;
    let defaults = DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut labels = BTreeMap::from(defaults);
    for name in [kind, "interval", "timeout"] {
        labels.extend(setting(attributes, name).map(|value| (name.to_owned(), value.to_owned())));
    }
    labels.extend(check_labels.clone());
    let mut faults = Vec::new();
    let spec = CheckSpec::read(&labels, false, &mut faults);
    for name in ["interval", "timeout"] {
        if !check_labels.contains_key(name) {
            let variable = format!("SERVICE_CHECK_{}:", name.to_uppercase());
            for fault in &mut faults {
                *fault = fault.replacen(&format!("label check.{name}:"), &variable, 1);
            }
        }
    }
    faults.retain(|fault| !warnings.contains(fault));
    warnings.append(&mut faults);
    spec
}

/// Whether an attribute says what a check requests or runs, so that an empty value would change the check or remove it.
pub(super) fn defines_check(key: &str) -> bool {
    let name = key.strip_prefix("check_");
    name.is_some_and(|name| TYPES.contains(&name) || matches!(name, "header" | "body"))
}

fn setting<'a>(attributes: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    let value = attributes.get(&format!("check_{name}"))?;
    Some(value.as_str()).filter(|value| !value.is_empty())
}

fn check_type(attributes: &BTreeMap<String, String>) -> Option<&'static str> {
    TYPES.into_iter().find(|kind| {
        setting(attributes, kind)
            .is_some_and(|value| *kind != "tcp" || boolean(value) != Some(false))
    })
}

/// The agent sends a plain GET. In place of another request, that could take a healthy instance out.
fn can_run(kind: &str, attributes: &BTreeMap<String, String>) -> bool {
    match kind {
        "tcp" => true,
        "http" | "https" => {
            let method = setting(attributes, &format!("{kind}_method"));
            matches!(method, None | Some("GET" | "HEAD"))
                && setting(attributes, "header").is_none()
                && setting(attributes, "body").is_none()
        }
        _ => false,
    }
}
