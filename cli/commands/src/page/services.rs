//! Pure: the services and instances of the web UI's report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use catalog::layout::ParsedInstance;
use catalog::record::Record;
use serde_json::{Value, json};
use syntax::secret::hide;
use verdict::{Health, InstanceVerdict, Verdict};

use super::problem::Problem;
use crate::overview::services::tone;

/// The Services view.
#[derive(Debug, Default, serde::Serialize)]
pub(super) struct Services {
    /// Those that are down, stopped or fail come first. The other states pass within seconds, and would make the rows jump.
    rows: Vec<Value>,
    /// The number of instances in each state, the best state first.
    counts: Vec<Value>,
    missing: usize,
    /// The findings that belong to no row.
    problems: Vec<Problem>,
    #[serde(skip)]
    pub(super) has_problem: bool,
}

/// `entries` are the instances of the layout `registrator`, by key.
pub(super) fn services(
    verdict: &Verdict<'_>,
    registry: &str,
    entries: &BTreeMap<String, ParsedInstance>,
) -> Services {
    let plain = entries.values().map(|entry| {
        InstanceVerdict::of_entry(
            &entry.name,
            &entry.id,
            SocketAddr::new(entry.address, entry.port),
        )
    });
    let all = verdict.services(plain.collect());
    let mut counts = BTreeMap::<_, (usize, bool)>::new();
    for instance in all.values().flat_map(|service| &service.instances) {
        let (count, has_failed) = counts.entry(Reverse(instance.health)).or_default();
        *count += 1;
        *has_failed |= instance.has_failed;
    }
    let counts = counts.into_iter().map(|(Reverse(health), (count, has_failed))| {
        json!({"state": health.to_string(), "tone": tone(health, has_failed), "count": count})
    });
    let mut sorted: Vec<_> = all.iter().collect();
    sorted.sort_by_key(|(_, service)| {
        let rank = match service.health {
            Health::Stopped => Health::Down,
            health => health.min(Health::Stopped),
        };
        (!service.has_failed, rank)
    });
    let rows = sorted.into_iter().map(|(name, service)| {
        let row = |shown: &InstanceVerdict<'_>| {
            let mut value = instance(shown, registry);
            value["has_finding"] = service.findings.iter().any(|finding| finding.names(shown.host, shown.container)).into();
            value
        };
        let instances: Vec<Value> = service.instances.iter().map(row).collect();
        json!({"name": name, "state": service.health.to_string(), "tone": tone(service.health, service.has_failed),
            "up": service.up, "instances": instances, "problems": Problem::all(&service.findings)})
    });
    let findings = verdict
        .findings
        .iter()
        .filter(|finding| finding.concerns_services());
    Services {
        rows: rows.collect(),
        counts: counts.collect(),
        missing: all
            .values()
            .filter(|service| service.health == Health::Missing)
            .count(),
        has_problem: all.values().any(|service| service.has_failed)
            || findings.clone().any(verdict::Finding::is_warning),
        problems: Problem::all(findings.filter(|finding| !all.contains_key(&finding.service))),
    }
}

/// `registry` is the prefix of the records.
pub(super) fn instance(instance: &InstanceVerdict<'_>, registry: &str) -> Value {
    let service = instance.service;
    let mut value = json!({"service": service, "container": instance.container, "node": instance.host, "address": instance.address,
        "state": instance.health.to_string(), "tone": tone(instance.health, instance.has_failed), "reason": instance.reason});
    if let Some(record) = instance.record {
        let container = record.container.as_ref();
        value["key"] = format!("{registry}{service}/{}", record.instance).into();
        value["image"] = json!(container.map(|container| &container.image));
        value["since"] =
            json!(container.map_or(&record.updated_at, |container| &container.started_at));
        value["check"] = json!(
            record
                .health
                .as_ref()
                .map(|check| [&check.source, &check.since])
        );
        value["weight"] = record.weight.into();
        value["facts"] = json!(facts(record));
    } else if instance.host.is_empty() {
        value["key"] = format!("{registry}{service}/{}", instance.container).into();
    }
    value
}

/// The optional fields that are set, without secrets.
fn facts(record: &Record) -> Vec<(&str, String)> {
    let is_named = !record
        .port_name
        .starts_with(|char: char| char.is_ascii_digit())
        && !record.port_name.is_empty();
    let port = is_named.then(|| format!("{} ({})", record.port_name, record.port));
    let others = record
        .addresses
        .iter()
        .filter(|other| other.address != record.address);
    let others: Vec<String> = others.map(|other| other.address.to_string()).collect();
    let tags: Vec<String> = record.tags.iter().map(|tag| hide("", tag)).collect();
    let image = record
        .container
        .as_ref()
        .map(|container| container.image.clone());
    let fixed = [
        ("image", image.unwrap_or_default()),
        ("port", port.unwrap_or_default()),
        ("tags", tags.join(", ")),
        ("also at", others.join(", ")),
    ];
    let meta = record
        .meta
        .iter()
        .map(|(name, value)| (name.as_str(), hide(name, value)));
    fixed
        .into_iter()
        .chain(meta)
        .filter(|(_, value)| !value.is_empty())
        .collect()
}
