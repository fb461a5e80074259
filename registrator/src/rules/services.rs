//! [pure] Static services from a file, such as systemd units or other hosts. Each is converted to a container with
//! labels, so the same rules, checks, layouts and lease apply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use catalog::hash::fnv_1a;
use catalog::record::{Proto, State};
use serde::Deserialize;
use serde_yaml::Value;
use syntax::yaml::{self, Scalars};

use crate::rules::container::{Container, Port};
use crate::rules::desired::{Outcome, Rules, evaluate};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Service {
    name: String,
    address: IpAddr,
    port: u16,
    #[serde(default)]
    proto: Option<Proto>,
    #[serde(default)]
    id: Option<String>,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    meta: BTreeMap<String, Value>,
    #[serde(default)]
    check: BTreeMap<String, Value>,
    #[serde(default)]
    weight: Option<u32>,
    #[serde(default)]
    priority: Option<u32>,
    #[serde(default)]
    maintenance: bool,
    #[serde(default)]
    route: Option<String>,
}

/// The services in use: those of the file, and the last good ones that an error in it may hide.
#[derive(Debug, Default)]
pub struct Services {
    /// By id.
    current: BTreeMap<String, Container>,
    /// The invalid entries of the last read, each with the services that stay until it is corrected.
    held: Vec<(Value, BTreeSet<String>)>,
}

impl Services {
    /// The services, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Container> {
        self.current.values()
    }

    /// The service with this id, or else the first with this name.
    pub fn find(&self, name: &str) -> Option<&Container> {
        let by_name = || self.iter().find(|service| service.name == name);
        self.current.get(name).or_else(by_name)
    }

    /// Reads a new version of the file, and returns a message for each error. A malformed file changes nothing.
    ///
    /// Any part of an entry may be mistyped, and a file may end in the middle of one. A newly invalid entry therefore
    /// keeps every service that disappeared with the same edit. Later edits of other entries apply as usual.
    pub fn update(&mut self, text: &str, rules: &Rules) -> Vec<String> {
        let entries = match entries(text) {
            Ok(entries) => entries,
            Err(reason) => return vec![reason],
        };
        let (mut found, mut faults, mut invalid) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (at, entry) in entries.into_iter().enumerate() {
            if let Err(fault) = self.add(&entry, rules, &mut found) {
                faults.push(format!("service {}: {fault}", at + 1));
                invalid.push(entry);
            }
        }
        let mut gone = std::mem::take(&mut self.current);
        let explicit = BTreeSet::from_iter(found.values().filter_map(explicit_id));
        gone.retain(|id, old| {
            !found.contains_key(id) && explicit_id(old).is_none_or(|id| !explicit.contains(&id))
        });
        let hold = |entry: Value| {
            let known = self.held.iter().find(|(old, _)| *old == entry);
            let ids = known.map_or_else(|| gone.keys().cloned().collect(), |(_, ids)| ids.clone());
            (entry, ids)
        };
        self.held = invalid.into_iter().map(hold).collect();
        gone.retain(|id, _| self.held.iter().any(|(_, ids)| ids.contains(id)));
        found.extend(gone);
        self.current = found;
        faults
    }

    /// Adds an entry to `found`. If the rules object to it, its last good version is added instead, if there is one.
    fn add(
        &self,
        entry: &Value,
        rules: &Rules,
        found: &mut BTreeMap<String, Container>,
    ) -> Result<(), String> {
        let service = serde_yaml::from_value::<Service>(normalize(entry.clone()));
        let service = service.map_err(|error| error.to_string())?;
        if service.port == 0 {
            return Err("port 0 is invalid".to_owned());
        }
        let new = container(service);
        let fault = objection(&new, rules);
        let good = self.current.get(&new.id);
        let good = good.filter(|old| fault.is_some() && objection(old, rules).is_none());
        match found.insert(new.id.clone(), good.cloned().unwrap_or(new)) {
            Some(duplicate) => Err(format!(
                "{} is listed twice with the same address and port",
                duplicate.name
            )),
            None => fault.map_or(Ok(()), Err),
        }
    }
}

/// The entries of a services file. Fails if the file as a whole is malformed.
fn entries(text: &str) -> Result<Vec<Value>, String> {
    let select = |path: &[&str]| match path {
        ["services", "port" | "weight" | "priority" | "maintenance"] => Scalars::Typed,
        ["services", "check", _] => Scalars::Exact,
        _ => Scalars::Text,
    };
    let file = yaml::parse(text, &select).map_err(|error| yaml::describe(&error, text))?;
    let entries = file.get("services").and_then(Value::as_sequence).cloned();
    entries.ok_or_else(|| "there is no list of services; for none, write `services: []`".to_owned())
}

/// The name and the explicit id. A later service with both replaces an earlier one, because it needs the same key.
fn explicit_id(service: &Container) -> Option<(String, String)> {
    let id = service.labels.get("muster.id")?;
    Some((service.name.clone(), id.to_owned()))
}

/// The first invalid setting of a service, such as an unknown check or a name that no layout can write.
fn objection(service: &Container, rules: &Rules) -> Option<String> {
    let warnings = evaluate(service, rules, State::Up, "").warnings;
    // A check that has not run would hide the verdict of the layouts.
    let mut unchecked = service.clone();
    unchecked
        .labels
        .retain(|label, _| !label.starts_with("muster.check."));
    let verdicts = evaluate(&unchecked, rules, State::Up, "").verdicts;
    let skipped = verdicts
        .iter()
        .filter(|verdict| matches!(&verdict.outcome, Outcome::Skipped(why) if why.is_invalid()));
    warnings
        .into_iter()
        .chain(skipped.map(ToString::to_string))
        .next()
}

/// Normalizes quoted numbers and an upper-case protocol.
fn normalize(mut service: Value) -> Value {
    let Value::Mapping(fields) = &mut service else {
        return service;
    };
    for (name, value) in fields.iter_mut() {
        match (name.as_str().unwrap_or_default(), &mut *value) {
            ("port" | "weight" | "priority", Value::String(text)) => {
                if let Ok(number) = text.trim().parse::<u32>() {
                    *value = number.into();
                }
            }
            ("proto", Value::String(text)) => text.make_ascii_lowercase(),
            _ => {}
        }
    }
    service
}

fn container(service: Service) -> Container {
    let proto = service.proto.unwrap_or(Proto::Tcp);
    let port = Port {
        number: service.port,
        proto,
    };
    let identity = format!("{}\n{}\n{port}", service.name, service.address);
    let mut labels = BTreeMap::new();
    let mut set = |key: &str, value: String| labels.insert(format!("muster.{key}"), value);
    set("port", port.to_string());
    set(
        "address",
        match service.address {
            IpAddr::V4(v4) => format!("{v4}:{}", port.number),
            IpAddr::V6(v6) => format!("[{v6}]:{}", port.number),
        },
    );
    set("name", service.name.clone());
    if let Some(id) = service.id {
        set("id", id);
    }
    if !service.tags.is_empty() {
        let tags: Vec<String> = service
            .tags
            .iter()
            .map(|tag| tag.replace(',', "\\,"))
            .collect();
        set("tags", tags.join(","));
    }
    for (key, value) in service.meta {
        set(&format!("meta.{key}"), scalar_text(&value));
    }
    for (key, value) in service.check {
        set(&format!("check.{key}"), scalar_text(&value));
    }
    if let Some(weight) = service.weight {
        set("weight", weight.to_string());
    }
    if let Some(priority) = service.priority {
        set("priority", priority.to_string());
    }
    if let Some(route) = service.route {
        set("route", route);
    }
    if service.maintenance {
        set("maintenance", "true".to_owned());
    }
    set("enable", "true".to_owned());
    Container {
        labels,
        exposed: BTreeSet::from([port]),
        ..Container::running(digest(&identity), service.name)
    }
}

/// A YAML scalar as text.
fn scalar_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        other => serde_json::to_string(other).unwrap_or_default(),
    }
}

/// Hashes name, address and port into an id that is stable across restarts. 64-bit FNV-1a with a finalizer.
fn digest(identity: &str) -> String {
    let mut hash = fnv_1a(identity.bytes());
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    hash ^= hash >> 33;
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use catalog::layout::{Kind, Layout};

    use super::*;

    fn rules() -> Rules {
        Rules::new("n", vec![Layout::new(Kind::Native, "s")])
    }

    fn read(text: &str) -> (Vec<Container>, Vec<String>) {
        let mut services = Services::default();
        let faults = services.update(text, &rules());
        (services.iter().cloned().collect(), faults)
    }

    /// A scan would stop at the first service, whose name is the id of the second.
    #[test]
    fn a_service_is_found_by_its_id_without_a_scan() {
        let text = "services: [{name: a, address: 10.0.0.1, port: 1}, {name: b, address: 10.0.0.1, port: 2}]";
        let mut services = Services::default();
        services.update(text, &rules());
        let last = services.iter().last().unwrap().clone();
        services
            .current
            .values_mut()
            .next()
            .unwrap()
            .name
            .clone_from(&last.id);
        assert_eq!(services.find(&last.id).unwrap().id, last.id);
        assert_eq!(services.find(&last.name).unwrap().id, last.id);
    }

    #[test]
    fn an_invalid_entry_keeps_only_the_services_that_disappeared_with_it() {
        let mut services = Services::default();
        for (entries, ports) in [
            ("port: 1; port: 2; port: 3, id: c", [1, 2, 3].as_slice()),
            ("prot: 1; port: 2; port: 4, id: c", &[1, 2, 4]),
            ("prot: 1; port: 5", &[1, 5]),
            ("port: l; port: 5", &[1, 5]),
            ("port: 5; port: 5", &[1, 5]),
            ("port: 5", &[5]),
        ] {
            let entry = |rest| format!("- {{name: a, address: 10.0.0.1, {rest}}}\n");
            let list: String = entries.split("; ").map(entry).collect();
            services.update(&format!("services:\n{list}"), &rules());
            let found = services.iter().flat_map(|service| &service.exposed);
            let found: BTreeSet<u16> = found.map(|port| port.number).collect();
            assert_eq!(Vec::from_iter(found), ports, "{entries}");
        }
    }

    #[test]
    fn static_service_entries_are_parsed() {
        let clean =
            "services: [{name: '7', address: 10.0.0.9, port: 53, proto: udp, tags: ['1.10']}]";
        let typed =
            "services: [{name: 7, address: 10.0.0.9, port: '53', proto: UDP, tags: ['1.10']}]";
        assert_eq!(read(typed), read(clean));
    }

    #[test]
    fn services_become_records_like_any_other() {
        let (found, faults) = read(concat!(
            "services:\n",
            "  - {name: db, address: 10.0.0.9, port: 5432, tags: ['a,b', c], meta: {tier: 1}, weight: 7}\n",
            "  - {name: dns, address: 'fd00::9', port: 53, proto: udp, id: one, check: {interval: 5s, tcp: true}}\n",
            "  - {name: db, address: nowhere, port: 1}\n",
            "  - {name: db, address: 10.0.0.9, port: 0}\n",
            "  - {name: db, address: 10.0.0.9, port: 1, colour: red}\n",
            "  - {name: db, address: 10.0.0.9, port: 5432}\n",
        ));
        assert_eq!((found.len(), faults.len()), (2, 4), "{faults:?}");
        assert!(
            faults[0].starts_with("service 3: ")
                && faults[3].ends_with("twice with the same address and port"),
            "{faults:?}"
        );
        let rules = rules();
        let mut records = Vec::new();
        for container in &found {
            let evaluation = evaluate(container, &rules, State::Up, "now");
            assert_eq!(evaluation.warnings, [""; 0]);
            match &evaluation.verdicts[0].outcome {
                Outcome::Registered(record) => records.push((**record).clone()),
                // Its check has not run yet.
                Outcome::Skipped(why) => {
                    assert!(why.to_string().contains("has not passed yet"), "{why}");
                }
            }
        }
        let db = records.iter().find(|record| record.name == "db").unwrap();
        assert_eq!(
            (db.address.to_string().as_str(), db.port, db.weight),
            ("10.0.0.9", 5432, 100)
        );
        assert_eq!(db.container, None);
        assert!(read("services: 1").1.len() == 1 && read(": :").1.len() == 1);
    }
}
