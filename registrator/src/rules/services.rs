//! [pure] Static services from a file, such as systemd units or other hosts. Each is converted to a container with
//! labels, so the same rules, checks, layouts and lease apply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use registrator_catalog::record::Proto;
use serde::Deserialize;
use serde_yaml::Value;

use crate::rules::container::{Container, NetworkMode, Port, Run, STOP_TIMEOUT_SECONDS_DEFAULT};
use crate::rules::signal;

#[derive(Deserialize)]
struct File {
    services: Vec<Value>,
}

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

/// Parses a services file. Returns the valid services and a message for each invalid one. Fails only if the file as a
/// whole is malformed.
pub fn read(text: &str) -> Result<(Vec<Container>, Vec<String>), String> {
    let text = &syntax::textfile::json_as_yaml(text);
    let file: File = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
    let mut found: BTreeMap<String, Container> = BTreeMap::new();
    let mut faults = Vec::new();
    for (number, value) in file.services.into_iter().enumerate() {
        let number = number + 1;
        match serde_yaml::from_value::<Service>(normalize(value)) {
            Ok(service) if service.port == 0 => {
                faults.push(format!("service {number}: port 0 is invalid"));
            }
            Ok(service) => {
                let container = container(service);
                if let Some(duplicate) = found.insert(container.id.clone(), container) {
                    faults.push(format!(
                        "service {number}: {} is listed twice with the same address and port",
                        duplicate.name
                    ));
                }
            }
            Err(error) => faults.push(format!("service {number}: {error}")),
        }
    }
    Ok((found.into_values().collect(), faults))
}

/// Normalizes quoted numbers, numeric names and tags, and an upper-case protocol.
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
            ("name" | "id", Value::Number(number)) => *value = number.to_string().into(),
            ("tags", Value::Sequence(tags)) => {
                for tag in tags.iter_mut().filter(|tag| tag.is_number()) {
                    *tag = scalar_text(tag).into();
                }
            }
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
        agent_tags: Vec::new(),
        agent_tags_fault: None,
        id: digest(&identity),
        name: service.name,
        // An empty image marks a static service; real containers always have one.
        image: String::new(),
        labels,
        env: Vec::new(),
        run: Run::Running,
        health: None,
        started_at: String::new(),
        started_nanos: None,
        exposed: BTreeSet::from([port]),
        published: BTreeMap::new(),
        network_mode: NetworkMode::Own,
        listening: None,
        networks: Vec::new(),
        stop_signal: signal::TERM,
        stop_timeout_seconds: STOP_TIMEOUT_SECONDS_DEFAULT,
    }
}

/// A YAML scalar as text.
fn scalar_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        other => serde_json::to_string(other).unwrap_or_default(),
    }
}

/// Hashes name, address and port into an id that is stable across restarts. 64-bit FNV-1a with a finalizer.
fn digest(identity: &str) -> String {
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for byte in identity.bytes() {
        hash ^= u64::from(byte);
        hash = hash.wrapping_mul(0x0000_0100_0000_01B3);
    }
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    hash ^= hash >> 33;
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use registrator_catalog::layout::{Kind, Layout};
    use registrator_catalog::record::State;

    use super::*;
    use crate::rules::desired::{Outcome, Rules, evaluate};

    #[test]
    fn services_are_read_as_people_write_them() {
        let clean =
            "services: [{name: '7', address: 10.0.0.9, port: 53, proto: udp, tags: ['1.10']}]";
        let typed =
            "services: [{name: 7, address: 10.0.0.9, port: '53', proto: UDP, tags: ['1.10']}]";
        assert_eq!(read(typed).unwrap(), read(clean).unwrap());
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
        ))
        .unwrap();
        assert_eq!((found.len(), faults.len()), (2, 4), "{faults:?}");
        assert!(
            faults[0].starts_with("service 3: ")
                && faults[3].ends_with("twice with the same address and port"),
            "{faults:?}"
        );
        let rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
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
        assert!(read("services: 1").is_err() && read(": :").is_err());
    }
}
