//! Converts etcd's YAML (or JSON) configuration file to flags.
//!
//! Keys are flag names, except that TLS settings are nested in two groups. A list may be a sequence or a
//! comma-separated string. A duration may be a number of nanoseconds, as Go writes it, or a string such as `5s`.

use std::any::TypeId;
use std::path::PathBuf;

use clap::{Command, CommandFactory as _};
use serde_yaml::{Mapping, Value};
use syntax::yaml::{self, Scalars};

use super::args::Args;
use super::error::ConfigError;

/// Far larger than any real configuration.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The TLS groups and the prefixes of their flags.
const GROUPS: [(&str, &str); 2] = [
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
];

/// Group keys with irregular flag names: (key, client flag, peer flag).
const IN_GROUP: [(&str, &str, &str); 7] = [
    (
        "allowed-cn",
        "client-cert-allowed-cn",
        "peer-cert-allowed-cn",
    ),
    (
        "allowed-cns",
        "client-cert-allowed-cn",
        "peer-cert-allowed-cn",
    ),
    (
        "allowed-hostname",
        "client-cert-allowed-hostname",
        "peer-cert-allowed-hostname",
    ),
    (
        "allowed-hostnames",
        "client-cert-allowed-hostname",
        "peer-cert-allowed-hostname",
    ),
    ("crl-file", "client-crl-file", "peer-crl-file"),
    ("ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    (
        "skip-client-san-verification",
        "skip-client-san-verification",
        "peer-skip-client-san-verification",
    ),
];

/// Lists every group key as a minimal JSON document, which is also valid YAML.
pub(crate) fn groups() -> Vec<String> {
    let irregular = IN_GROUP.iter().map(|(name, ..)| *name);
    let regular = [
        "cert-file",
        "key-file",
        "client-cert-auth",
        "trusted-ca-file",
        "auto-tls",
    ];
    let names = regular.into_iter().chain(irregular);
    let all = names
        .flat_map(|name| GROUPS.map(|(group, _)| format!("{{\"{group}\":{{\"{name}\":\"\"}}}}")));
    all.collect()
}

/// Duration settings, where a bare number means nanoseconds.
const DURATIONS: [&str; 13] = [
    "compact-hash-check-time",
    "corrupt-check-time",
    "discovery-dial-timeout",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-request-timeout",
    "downgrade-check-time",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "grpc-keepalive-timeout",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Returns flag names and values in file order.
pub(super) fn settings(
    path: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<(String, String)>, ConfigError> {
    let failed = |reason: String| ConfigError::File {
        path: path.to_owned(),
        reason,
    };
    let text = agent::input::read_at_most(path, FILE_BYTES_MAX)
        .and_then(|bytes| Ok(syntax::textfile::decode(bytes)?));
    let text = text.map_err(|error| failed(error.to_string()))?;
    read(&text, warnings).map_err(failed)
}

fn read(text: &str, warnings: &mut Vec<String>) -> Result<Vec<(String, String)>, String> {
    let command = Args::command();
    let select = |path: &[&str]| match is_text(&command, path) {
        true => Scalars::Text,
        false => Scalars::Typed,
    };
    let document = yaml::parse(text, &select).map_err(|error| yaml::describe(&error, text))?;
    let mut settings = Vec::new();
    let document = match document {
        Value::Null => return Ok(settings),
        Value::Mapping(document) => document,
        _ => return Err("expected a mapping of names to values".to_owned()),
    };
    for (name, value) in &document {
        let name = text_of_name(name)?;
        if let Some((_, prefix)) = GROUPS.iter().find(|(group, _)| *group == name) {
            match value {
                Value::Mapping(group) => group_settings(prefix, group, &mut settings)?,
                Value::Null => {}
                _ => return Err(format!("{name} must be a mapping of names to values")),
            }
        } else if let Some(value) = flag_value(name, value)? {
            settings.push((name.to_owned(), value));
        }
    }
    if settings.is_empty() {
        warnings.push("the configuration file contains no settings".to_owned());
    }
    Ok(settings)
}

/// Whether a setting is a name, path or secret, which must stay as written even if it looks like a number.
fn is_text(command: &Command, path: &[&str]) -> bool {
    match path {
        [name] if !is_duration(name) => command.get_arguments().any(|flag| {
            let kind = flag.get_value_parser().type_id();
            flag.get_long() == Some(name)
                && (kind == TypeId::of::<String>() || kind == TypeId::of::<PathBuf>())
        }),
        [_, name] => name.ends_with("-file") || name.starts_with("allowed-"),
        _ => false,
    }
}

fn group_settings(
    prefix: &str,
    group: &Mapping,
    settings: &mut Vec<(String, String)>,
) -> Result<(), String> {
    for (name, value) in group {
        let name = text_of_name(name)?;
        let irregular = IN_GROUP.iter().find(|(within, ..)| *within == name);
        let flag = match (irregular, prefix) {
            (Some((_, client, _)), "") => (*client).to_owned(),
            (Some((.., peer)), _) => (*peer).to_owned(),
            (None, prefix) => format!("{prefix}{name}"),
        };
        if let Some(value) = flag_value(&flag, value)? {
            settings.push((flag, value));
        }
    }
    Ok(())
}

fn text_of_name(name: &Value) -> Result<&str, String> {
    name.as_str()
        .filter(|name| !name.starts_with(|first: char| first.is_ascii_digit()))
        .ok_or_else(|| format!("{name:?} is not a valid setting name"))
}

fn is_duration(name: &str) -> bool {
    let stable = name.strip_prefix("experimental-").unwrap_or(name);
    DURATIONS.contains(&stable)
}

/// Converts a YAML value to flag syntax. Returns `None` for null.
fn flag_value(name: &str, value: &Value) -> Result<Option<String>, String> {
    Ok(Some(match value {
        Value::Null => return Ok(None),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) if is_duration(name) && number.as_f64() != Some(0.0) => {
            format!("{number}ns")
        }
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Sequence(list) => {
            let items = list.iter().map(|item| flag_value(name, item));
            let items: Vec<Option<String>> = items.collect::<Result<_, _>>()?;
            items.into_iter().flatten().collect::<Vec<_>>().join(",")
        }
        Value::Mapping(_) | Value::Tagged(_) => {
            return Err(format!("{name} must be a scalar or a list of scalars"));
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_values_groups_and_lists() {
        let text = "
name: n
data-dir: /var/lib/d
snapshot-count: 7
pre-vote: false
wal-dir:
grpc-keepalive-timeout: 5000000000
cipher-suites: [A, B]
client-transport-security:
  cert-file: c.pem
  client-cert-auth: true
peer-transport-security:
  trusted-ca-file: ca.pem
  allowed-cns: [a, b]
";
        let settings = read(text, &mut Vec::new()).unwrap();
        let wanted = [
            ("name", "n"),
            ("data-dir", "/var/lib/d"),
            ("snapshot-count", "7"),
            ("pre-vote", "false"),
            ("grpc-keepalive-timeout", "5000000000ns"),
            ("cipher-suites", "A,B"),
            ("cert-file", "c.pem"),
            ("client-cert-auth", "true"),
            ("peer-trusted-ca-file", "ca.pem"),
            ("peer-cert-allowed-cn", "a,b"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(settings, wanted);
        let json = read(r#"{"name": "n", "max-txn-ops": 3}"#, &mut Vec::new()).unwrap();
        assert_eq!(json.len(), 2);
        assert_eq!(read("", &mut Vec::new()), Ok(vec![]));
    }

    #[test]
    fn an_invalid_config_file_is_an_error() {
        for text in [
            "- a",
            "name: [",
            "name: {a: b}",
            "1: x",
            "client-transport-security: x",
        ] {
            assert!(read(text, &mut Vec::new()).is_err(), "{text}");
        }
    }
}
