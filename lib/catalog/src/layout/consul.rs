//! Service definitions for Consul's agent (`/v1/agent/service/register`), with the checks from the `SERVICE_CHECK_*`
//! attributes. The key is the service id, which is unique per agent.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{LayoutEntry, LayoutError, ParsedInstance, check_address};
use crate::record::Record;

/// Consul's limits on metadata. Keys may contain only letters, digits, dashes and underscores. The registrator reserves
/// two of the 64 pairs.
const META_KEY_BYTES_MAX: usize = 128;
const META_VALUE_BYTES_MAX: usize = 512;
const META_PAIRS_MAX: usize = 62;
/// Default check interval, as in gliderlabs registrator.
const INTERVAL_DEFAULT: &str = "10s";

/// A service with the field names and order of Consul's API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    tags: Vec<String>,
    address: String,
    port: u16,
    meta: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    enable_tag_override: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    weights: Option<Weights>,
    checks: Vec<Check>,
}

/// Weights in Consul's DNS answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u32,
    warning: u32,
}

/// A check definition of Consul's API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Check {
    #[serde(rename = "CheckID", skip_serializing_if = "String::is_empty")]
    id: String,
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    http: Option<String>,
    #[serde(rename = "Method", skip_serializing_if = "Option::is_none")]
    method: Option<String>,
    #[serde(rename = "Header", skip_serializing_if = "BTreeMap::is_empty")]
    header: BTreeMap<String, Vec<String>>,
    #[serde(rename = "Body", skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(rename = "DockerContainerID", skip_serializing_if = "Option::is_none")]
    docker_container_id: Option<String>,
    #[serde(rename = "Shell", skip_serializing_if = "Option::is_none")]
    shell: Option<String>,
    #[serde(rename = "Args", skip_serializing_if = "Option::is_none")]
    args: Option<Vec<String>>,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(rename = "TCP", skip_serializing_if = "Option::is_none")]
    tcp: Option<String>,
    #[serde(rename = "GRPC", skip_serializing_if = "Option::is_none")]
    grpc: Option<String>,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "std::ops::Not::not")]
    grpc_use_tls: bool,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "std::ops::Not::not")]
    tls_skip_verify: bool,
    #[serde(rename = "Interval", skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(rename = "Timeout", skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(rename = "Status", skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(
        rename = "DeregisterCriticalServiceAfter",
        skip_serializing_if = "Option::is_none"
    )]
    deregister_after: Option<String>,
}

pub(super) fn entries(record: &Record) -> Result<Vec<LayoutEntry>, LayoutError> {
    // The id becomes part of URL paths, which Consul normalises.
    let allows_slashes = !record.id.split('/').any(|part| matches!(part, "." | ".."));
    super::check_segment("id", &record.id, allows_slashes)?;
    check_address(record.address)?;
    let meta = record
        .meta
        .iter()
        .filter(|(key, value)| !is_consul_setting(key) && is_valid_meta(key, value))
        .take(META_PAIRS_MAX)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    let service = Service {
        id: record.id.clone(),
        name: record.name.clone(),
        tags: record.tags.clone(),
        address: record.address.to_string(),
        port: record.port,
        meta,
        enable_tag_override: is_enabled(record, "enable_tag_override"),
        // Always written: Consul's own default is 1, a hundredth of ours.
        weights: Some(Weights {
            passing: record.weight,
            warning: record.weight,
        }),
        checks: check(record).into_iter().collect(),
    };
    Ok(vec![LayoutEntry {
        key: record.id.clone(),
        // Serialising strings, numbers and string-keyed maps cannot fail.
        value: serde_json::to_string(&service).unwrap_or_default(),
    }])
}

/// Describes the attributes that are omitted because Consul would reject them.
pub(super) fn omissions(record: &Record) -> Vec<String> {
    let (valid, invalid): (Vec<_>, Vec<_>) = record
        .meta
        .iter()
        .filter(|(key, _)| !is_consul_setting(key))
        .partition(|(key, value)| is_valid_meta(key, value));
    let mut faults: Vec<String> = invalid
        .iter()
        .map(|(key, _)| {
            let key: String = key.chars().take(80).collect();
            format!("attribute {key:?}: Consul allows names of up to 128 letters, digits, - and _, and values of up to 512 bytes")
        })
        .collect();
    if valid.len() > META_PAIRS_MAX {
        let extra = valid.len() - META_PAIRS_MAX;
        faults.push(format!(
            "{extra} attributes over Consul's limit of {META_PAIRS_MAX}"
        ));
    }
    faults
}

/// Whether an attribute is a Consul setting rather than service metadata.
fn is_consul_setting(key: &str) -> bool {
    key.starts_with("check_") || key == "enable_tag_override"
}

fn is_valid_meta(key: &str, value: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    key.len() <= META_KEY_BYTES_MAX
        && value.len() <= META_VALUE_BYTES_MAX
        && key.bytes().all(plain)
        // Reserved by Consul.
        && !key.starts_with("consul-")
}

fn is_enabled(record: &Record, key: &str) -> bool {
    record
        .meta
        .get(key)
        .is_some_and(|text| text == "true" || text == "1")
}

/// Builds the check from the attributes. If they define several, the first in gliderlabs registrator's order wins.
fn check(record: &Record) -> Option<Check> {
    let attribute = |key: &str| {
        let value = record.meta.get(key).filter(|value| !value.is_empty());
        value.cloned()
    };
    let at = SocketAddr::new(record.address, record.port).to_string();
    let skip_verify = is_enabled(record, "check_tls_skip_verify");
    let mut check = if let Some(path) = attribute("check_http") {
        Check {
            http: Some(format!("http://{at}{path}")),
            method: attribute("check_http_method"),
            ..Check::default()
        }
    } else if let Some(path) = attribute("check_https") {
        Check {
            http: Some(format!("https://{at}{path}")),
            method: attribute("check_https_method"),
            tls_skip_verify: skip_verify,
            ..Check::default()
        }
    } else if let Some(command) = attribute("check_cmd") {
        let container = record.container.as_ref();
        let id = container.map_or("", |container| &container.id);
        let port = container.map_or(0, |container| container.port);
        Check {
            args: Some(vec![
                "check-cmd".to_owned(),
                id.chars().take(12).collect(),
                port.to_string(),
                command,
            ]),
            ..Check::default()
        }
    } else if let Some(script) = attribute("check_script") {
        let script = script
            .replace("$SERVICE_IP", &record.address.to_string())
            .replace("$SERVICE_PORT", &record.port.to_string());
        Check {
            args: Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), script]),
            ..Check::default()
        }
    } else if let Some(ttl) = attribute("check_ttl") {
        Check {
            ttl: Some(ttl),
            ..Check::default()
        }
    } else if attribute("check_tcp").is_some() {
        Check {
            tcp: Some(at),
            ..Check::default()
        }
    } else if let Some(command) = attribute("check_docker") {
        // From metabrainz' registrator: Consul's agent runs the command inside the container.
        let shell = attribute("check_shell").unwrap_or_else(|| "/bin/sh".to_owned());
        let container = record.container.as_ref();
        Check {
            docker_container_id: container.map(|container| container.id.chars().take(12).collect()),
            args: Some(vec![shell.clone(), "-c".to_owned(), command]),
            shell: Some(shell),
            ..Check::default()
        }
    } else if attribute("check_grpc").is_some() {
        Check {
            grpc: Some(at),
            grpc_use_tls: is_enabled(record, "check_grpc_use_tls"),
            tls_skip_verify: skip_verify,
            ..Check::default()
        }
    } else {
        return None;
    };
    if check.http.is_some() {
        // From metabrainz' registrator: headers are a JSON object of lists. An invalid value is ignored.
        let header = attribute("check_header");
        let header = header.and_then(|text| serde_json::from_str(&text).ok());
        check.header = header.unwrap_or_default();
        check.body = attribute("check_body");
    }
    if check.ttl.is_none() {
        let interval = attribute("check_interval");
        check.interval = Some(interval.unwrap_or_else(|| INTERVAL_DEFAULT.to_owned()));
        check.timeout = attribute("check_timeout");
    }
    // Consul's default id for a service's only check. Applications send heartbeats to it (`PUT
    // /v1/agent/check/pass/service:<id>`), so keep it although the registrator adds a second check.
    check.id = format!("service:{}", record.id);
    check.status = attribute("check_initial_status");
    check.deregister_after = attribute("check_deregister_after");
    Some(check)
}

pub(super) fn read(key: &str, value: &[u8]) -> Option<ParsedInstance> {
    let service: Service = serde_json::from_slice(value).ok()?;
    (service.id == key).then_some(())?;
    Some(ParsedInstance {
        name: service.name,
        id: service.id,
        address: service.address.parse().ok()?,
        port: service.port,
        record: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{Kind, Layout};
    use crate::record::tests::example;

    fn value(record: &Record) -> String {
        let layout = Layout::new(Kind::Consul, "");
        let mut entries = layout.entries(record).unwrap();
        assert_eq!(entries.len(), 1);
        let entry = entries.remove(0);
        let found = layout.read(&entry.key, entry.value.as_bytes()).unwrap();
        assert_eq!((found.id, found.port), (record.id.clone(), record.port));
        entry.value
    }

    #[test]
    fn a_service_without_checks() {
        assert_eq!(
            value(&example()),
            concat!(
                r#"{"ID":"node-1:web:80","Name":"web","Tags":["blue","a,b"],"Address":"10.0.0.5","#,
                r#""Port":32768,"Meta":{"region":"us2"},"Weights":{"Passing":100,"Warning":100},"Checks":[]}"#
            )
        );
    }

    #[test]
    fn every_kind_of_check() {
        for (attributes, want) in [
            (
                "check_http=/health check_timeout=2s",
                r#"{"CheckID":"service:node-1:web:80","HTTP":"http://10.0.0.5:32768/health","Interval":"10s","Timeout":"2s"}"#,
            ),
            (
                "check_http=/ check_http_method=HEAD check_interval=3s check_tcp=true",
                r#"{"CheckID":"service:node-1:web:80","HTTP":"http://10.0.0.5:32768/","Method":"HEAD","Interval":"3s"}"#,
            ),
            (
                "check_https=/ check_tls_skip_verify=true check_initial_status=passing",
                r#"{"CheckID":"service:node-1:web:80","HTTP":"https://10.0.0.5:32768/","TLSSkipVerify":true,"Interval":"10s","Status":"passing"}"#,
            ),
            (
                "check_cmd=/bin/look",
                r#"{"CheckID":"service:node-1:web:80","Args":["check-cmd","0123456789ab","80","/bin/look"],"Interval":"10s"}"#,
            ),
            (
                "check_script=nc,$SERVICE_IP,$SERVICE_PORT",
                r#"{"CheckID":"service:node-1:web:80","Args":["/bin/sh","-c","nc,10.0.0.5,32768"],"Interval":"10s"}"#,
            ),
            (
                "check_ttl=30s check_interval=5s check_deregister_after=2m",
                r#"{"CheckID":"service:node-1:web:80","TTL":"30s","DeregisterCriticalServiceAfter":"2m"}"#,
            ),
            (
                "check_tcp=true",
                r#"{"CheckID":"service:node-1:web:80","TCP":"10.0.0.5:32768","Interval":"10s"}"#,
            ),
            (
                "check_grpc=true check_grpc_use_tls=true",
                r#"{"CheckID":"service:node-1:web:80","GRPC":"10.0.0.5:32768","GRPCUseTLS":true,"Interval":"10s"}"#,
            ),
            (
                r#"check_http=/ check_header={"x-a":["b"]} check_body={}"#,
                r#"{"CheckID":"service:node-1:web:80","HTTP":"http://10.0.0.5:32768/","Header":{"x-a":["b"]},"Body":"{}","Interval":"10s"}"#,
            ),
            (
                "check_docker=/bin/look",
                r#"{"CheckID":"service:node-1:web:80","DockerContainerID":"0123456789ab","Shell":"/bin/sh","Args":["/bin/sh","-c","/bin/look"],"Interval":"10s"}"#,
            ),
            ("check_interval=5s", ""),
        ] {
            let mut record = example();
            record.meta = attributes
                .split(' ')
                .filter_map(|pair| pair.split_once('='))
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect();
            let value = value(&record);
            let tail = format!(
                r#""Meta":{{}},"Weights":{{"Passing":100,"Warning":100}},"Checks":[{want}]}}"#
            );
            assert!(value.ends_with(&tail), "{attributes}: {value}");
        }
    }

    #[test]
    fn attributes_that_consul_would_refuse_are_omitted() {
        let mut record = example();
        record.address = "fd00::5".parse().unwrap();
        record.weight = 5;
        record.meta = BTreeMap::from([
            ("check_http".into(), "/".into()),
            ("good".into(), "1".into()),
            ("with.dot".into(), "1".into()),
            ("long".into(), "x".repeat(513)),
        ]);
        let value = value(&record);
        assert!(value.contains(r#""Meta":{"good":"1"}"#), "{value}");
        assert!(
            value.contains(r#""Weights":{"Passing":5,"Warning":5}"#),
            "{value}"
        );
        assert!(
            value.contains(r#""HTTP":"http://[fd00::5]:32768/""#),
            "{value}"
        );
        let faults = Layout::new(Kind::Consul, "").omissions(&record);
        assert_eq!(faults.len(), 2, "{faults:?}");
        record.meta = (0..70).map(|n| (format!("k{n}"), String::new())).collect();
        let faults = Layout::new(Kind::Consul, "").omissions(&record);
        assert_eq!(faults, ["8 attributes over Consul's limit of 62"]);
    }
}
