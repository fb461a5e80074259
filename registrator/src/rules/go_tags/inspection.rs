//! [pure] Converts an inspect response to the value that gliderlabs registrator's templates see. That is a Go struct: some
//! fields have other names than in JSON, times have methods, and an omitted field has its zero value.

use std::collections::BTreeMap;

use gotemplate::{Map, Text, Type, Value};
use serde_json::{Value as Json, json};

/// JSON names, and the Go names that are offered besides them.
const GO_NAMES: [(&str, &str); 11] = [
    ("Id", "ID"),
    ("HostIp", "HostIP"),
    ("Dns", "DNS"),
    ("DnsOptions", "DNSOptions"),
    ("DnsSearch", "DNSSearch"),
    ("CpuShares", "CPUShares"),
    ("CpuQuota", "CPUQuota"),
    ("CpuPeriod", "CPUPeriod"),
    ("CpusetCpus", "CPUSetCPUs"),
    ("CpusetMems", "CPUSetMEMs"),
    ("NanoCpus", "NanoCPUs"),
];
const TIMES: [&str; 5] = ["Created", "StartedAt", "FinishedAt", "Start", "End"];
/// Maps whose keys are chosen by users.
const STRING_MAPS: [&str; 5] = ["Labels", "Annotations", "Sysctls", "Tmpfs", "DriverOpts"];

pub(super) fn value(inspected: &Json) -> Value {
    let mut inspected = inspected.clone();
    let mut zero = json!({
        "Args": [], "Mounts": [],
        "State": {"Health": {"Status": "", "FailingStreak": 0, "Log": []}},
        "Config": {
            "Hostname": "", "Domainname": "", "User": "", "WorkingDir": "", "StopSignal": "", "MacAddress": "",
            "Env": [], "Cmd": [], "Entrypoint": [], "Labels": {}, "ExposedPorts": {}, "Volumes": {}
        },
        "NetworkSettings": {"Bridge": "", "IPPrefixLen": 0, "GlobalIPv6PrefixLen": 0, "Ports": {}, "Networks": {}}
    });
    // Until Docker 29, these repeated the fields of the default bridge.
    let bridge = &inspected["NetworkSettings"]["Networks"]["bridge"];
    for name in [
        "IPAddress",
        "Gateway",
        "MacAddress",
        "GlobalIPv6Address",
        "IPv6Gateway",
        "EndpointID",
    ] {
        zero["NetworkSettings"][name] = bridge[name].as_str().unwrap_or_default().into();
    }
    // A method in the original.
    zero["State"]["StateString"] = inspected["State"]["Status"].clone();
    complete(&mut inspected, zero);
    convert("", &inspected)
}

/// Fills missing and null fields from `zero`.
fn complete(found: &mut Json, zero: Json) {
    match (found, zero) {
        (found @ Json::Null, zero) => *found = zero,
        (Json::Object(found), Json::Object(zero)) => {
            for (name, inner) in zero {
                complete(found.entry(name).or_insert(Json::Null), inner);
            }
        }
        _ => {}
    }
}

/// Converts the field `name`. String lists and string maps keep their types, which the functions require.
fn convert(name: &str, json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => match number.as_i64() {
            Some(number) => Value::Int(number),
            None => Value::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => {
            let time = TIMES
                .contains(&name)
                .then(|| template_runtime::time::parse(text));
            time.flatten().unwrap_or_else(|| text.as_str().into())
        }
        Json::Array(items) => match items.iter().map(Json::as_str).collect::<Option<Vec<_>>>() {
            Some(texts) => Value::strings(texts),
            None => Value::list(
                items
                    .iter()
                    .map(|item| convert("", item))
                    .collect::<Vec<_>>(),
            ),
        },
        Json::Object(fields) => {
            let is_string_map = STRING_MAPS.contains(&name);
            let mut entries = BTreeMap::new();
            for (key, inner) in fields {
                let field = if is_string_map { "" } else { key.as_str() };
                let value = convert(field, inner);
                if let Some((_, go_name)) = GO_NAMES.iter().find(|(known, _)| *known == field) {
                    entries.insert(Text::from(go_name.as_bytes()), value.clone());
                }
                entries.insert(Text::from(key.as_bytes()), value);
            }
            let is_text = |value: &Value| matches!(value, Value::String(_));
            let has_texts = is_string_map || (!entries.is_empty() && entries.values().all(is_text));
            Value::Map(Map::new(
                if has_texts { &Type::String } else { &Type::Any },
                entries,
            ))
        }
    }
}
