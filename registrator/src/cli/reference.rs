//! The registrator's entries for `muster reference`, other than clap's flags: verbs, compatibility flags, labels, file
//! keys, routes and metrics. Built from the parsers' tables, with valid example values.

use std::collections::BTreeSet;

use clap::ValueEnum as _;

use crate::daemon::api::ROUTES;
use crate::daemon::metrics::metrics;
use crate::decide::status::Status;
use crate::rules::scheme::{CHECK_LABELS, CONTAINER_LABELS, PORT_LABELS, PREFIX};
use crate::rules::template::{COMPOSE, SWARM};
use crate::settings::config::FILE_KEYS;
use crate::settings::config::verbs::Verb;
use crate::settings::upstream::{BOOL_FLAGS, VALUE_FLAGS};

/// Labels and variables of gliderlabs registrator. Any other `SERVICE_*` name becomes an attribute of the record. The
/// `CHECK_*` ones are used with Consul.
const UPSTREAM_ENTRIES: [(&str, &str); 26] = [
    ("NAME", "web"),
    ("ID", "web-1"),
    ("TAGS", "a,b"),
    ("IGNORE", "true"),
    ("ANYTHING", "x"),
    ("80_NAME", "web"),
    ("80_ID", "web-1"),
    ("80_TAGS", "a,b"),
    ("80_IGNORE", "true"),
    ("80_ANYTHING", "x"),
    ("80_TCP_NAME", "web"),
    ("79-81_NAME", "web"),
    ("CHECK_HTTP", "/health"),
    ("CHECK_HTTP_METHOD", "GET"),
    ("CHECK_HTTPS", "/health"),
    ("CHECK_HTTPS_METHOD", "GET"),
    ("CHECK_CMD", "/check.sh"),
    ("CHECK_SCRIPT", "nc $SERVICE_IP $SERVICE_PORT"),
    ("CHECK_TTL", "30s"),
    ("CHECK_TCP", "true"),
    ("CHECK_GRPC", "true"),
    ("CHECK_GRPC_USE_TLS", "true"),
    ("CHECK_TLS_SKIP_VERIFY", "true"),
    ("CHECK_INTERVAL", "15s"),
    ("CHECK_TIMEOUT", "3s"),
    ("CHECK_INITIAL_STATUS", "passing"),
];

/// An entry of the `--services` file that uses every key.
const SERVICE: &str = r#"{"name":"db","address":"10.0.0.9","port":5432,"proto":"tcp","id":"db-1","tags":["a"],"meta":{"k":"v"},"check":{"tcp":true},"weight":1,"priority":1,"maintenance":false,"route":"db.example.com"}"#;

/// Every entry, as its kind and its text.
#[must_use]
pub fn entries() -> Vec<(&'static str, String)> {
    let verbs = Verb::value_variants()
        .iter()
        .map(|verb| ("command", format!("muster registrator {verb}")));
    let values = VALUE_FLAGS.map(|(flag, _)| ("flag", format!("muster registrator -{flag}=1")));
    let switches = BOOL_FLAGS.map(|(flag, _)| ("flag", format!("muster registrator -{flag}")));
    let registry = [(
        "command",
        "muster registrator etcd://127.0.0.1:2379/services".to_owned(),
    )];
    let routes = ROUTES.map(|path| ("route", format!("registrator GET {path}")));
    let keys = FILE_KEYS.map(|key| ("key", format!("registrator.yaml {}", setting(key))));
    let service = [("key", format!("services.yaml {SERVICE}"))];
    let labels = labels().into_iter().map(|label| ("label", label));
    let metrics = metric_names()
        .into_iter()
        .map(|name| ("metric", format!("registrator {name}")));
    verbs
        .chain(registry)
        .chain(values)
        .chain(switches)
        .chain(routes)
        .chain(keys)
        .chain(service)
        .chain(labels)
        .chain(metrics)
        .collect()
}

/// Every label that is read, with a value.
fn labels() -> Vec<String> {
    let own = |key: &str| format!("{PREFIX}{key}={}", value(key));
    let container_labels = CONTAINER_LABELS.iter().map(|key| own(key));
    let common_labels = PORT_LABELS.iter().map(|key| own(key));
    let port_labels = PORT_LABELS
        .iter()
        .map(|key| format!("{PREFIX}ports.web.{key}={}", value(key)));
    let meta = [own("meta.key"), own("ports.web.meta.key")];
    let routes = [
        ("auth", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
        ("allow", "10.0.0.0/8"),
        ("forward-auth", "http://login:9091/verify"),
        ("forward-auth.headers", "Remote-User"),
        ("rate-limit", "100/s"),
        ("rate-limit.burst", "200"),
        ("redirect", "https://example.com"),
        ("redirect.permanent", "true"),
        ("policy", "office"),
        ("compress", "true"),
        ("sticky", "true"),
        ("priority", "1"),
        ("strip", "true"),
        ("add-prefix", "/v2"),
        ("timeout", "90s"),
        ("body-max", "64m"),
        ("tls", "required"),
        ("certificate", "*.example.com"),
        ("scheme", "https"),
        ("request-header.x-name", "a"),
        ("response-header.x-name", "a"),
    ];
    let routes = routes.map(|(key, value)| format!("{PREFIX}route.{key}={value}"));
    let checks = CHECK_LABELS.iter().map(|key| own(&format!("check.{key}")));
    let upstream = UPSTREAM_ENTRIES
        .iter()
        .map(|(key, value)| format!("SERVICE_{key}={value}"));
    let engines = COMPOSE.iter().chain(&SWARM);
    let engines = engines.map(|(_, label)| format!("{label}=x"));
    container_labels
        .chain(common_labels)
        .chain(port_labels)
        .chain(meta)
        .chain(routes)
        .chain(checks)
        .chain(upstream)
        .chain(engines)
        .collect()
}

/// Returns a valid example value for a label.
fn value(key: &str) -> &'static str {
    match key {
        "enable" | "maintenance" | "single" => "true",
        "layout" => "native",
        "gate" => "off",
        "drain.delay" | "gate.timeout" | "check.interval" | "check.timeout" | "check.grace" => "5s",
        "port" => "80",
        "source" => "container",
        "network" => "front",
        "address" => "10.0.0.5",
        "weight" | "priority" | "check.rise" | "check.fall" => "2",
        "check.http" | "check.https" => "/health",
        "route" => "shop.example.com",
        "check.tcp" => "true",
        "check.exec" | "check.script" => "true",
        _ => "x",
    }
}

/// A setting of the configuration file, in JSON, which is YAML too.
fn setting(key: &str) -> String {
    let value = match key {
        "docker-host" => "tcp://127.0.0.1:1",
        "endpoints" => "http://127.0.0.1:1",
        "registry" => "etcd://127.0.0.1:1/services",
        "ttl" | "resync" | "gate-timeout" | "route-hold" => "30s",
        "layout" => "native",
        "prefix" => "/services",
        "gate" => "wait",
        "ip" => "10.0.0.5",
        "on-stop" => "keep",
        "listen" => "127.0.0.1:0",
        "filter" => "name == \\\"web\\\"",
        "prefer" => "10.0.0.0/8",
        "family" => "ipv4",
        "deregister" => "always",
        "routes" => "shop.example.com,*.internal",
        "labels" => "traefik",
        "traefik-entry-points" => "lan=http",
        "internal"
        | "explicit"
        | "opt-in"
        | "require-traefik-enable"
        | "allow-scripts"
        | "route-fall-through"
        | "publish-status" => {
            return format!("{{\"{key}\":true}}");
        }
        "layout-template" => {
            return format!("{{\"{key}\":[\"/own/{{{{ name }}}} = {{{{ port }}}}\"]}}");
        }
        _ => "x",
    };
    format!("{{\"{key}\":\"{value}\"}}")
}

/// Reads the names from the metrics of an empty status, which already has all of them.
fn metric_names() -> BTreeSet<String> {
    let page = metrics(&Status::default(), None);
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types
        .filter_map(|line| line.split(' ').next().map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rules::scheme::Scheme;

    #[test]
    fn every_muster_label_accepts_its_example() {
        let mut taken = 0;
        for label in labels() {
            let (name, value) = label.split_once('=').unwrap();
            if !name.starts_with(PREFIX) {
                continue;
            }
            let port = ("muster.ports.web.port".to_owned(), "80".to_owned());
            let labels = BTreeMap::from([port, (name.to_owned(), value.to_owned())]);
            assert_eq!(Scheme::new(&labels).faults, [""; 0], "{label}");
            taken += 1;
        }
        assert!(taken > 30, "{taken}");
    }
}
