//! `registrator lint`: checks the labels of a container,
//! or of every service in a Compose file.

use std::collections::{BTreeMap, BTreeSet};

use catalog::instance::is_label;
use catalog::route::Auth;
use serde_json::json;
use serde_yaml::Value;
use syntax::yaml::{self, Scalars};

use super::inspector::Inspector;
use super::show::print;
use super::{EXIT_SUCCESS, FAILED, VerbResult};
use crate::rules::container::Port;
use crate::rules::labels::Labels;
use crate::rules::projects;
use crate::rules::routes::Claims;
use crate::rules::scheme::Scheme;
use crate::settings::config::Config;

/// Warnings about what another proxy may have done outside of labels. They do not fail the check.
type Warnings = BTreeSet<&'static str>;

/// Returns the problems in labels and environment.
fn faults(
    labels: &BTreeMap<String, String>,
    env: &[String],
    ports: &[Port],
    warnings: &mut Warnings,
) -> Vec<String> {
    let scheme = Scheme::new(labels);
    let mut faults = scheme.faults.clone();
    for label in labels.keys().filter(|label| {
        label.to_uppercase().starts_with("SERVICE_") && !label.starts_with("SERVICE_")
    }) {
        faults.push(format!(
            "label {label}: only the upper-case prefix SERVICE_ is read"
        ));
    }
    let claims = Claims::new(labels, env);
    warnings.extend(claims.notes);
    faults.extend(claims.faults);
    faults.extend(claims.unsupported);
    let settings = Labels::new(labels, env);
    let mut all: Vec<Port> = ports.to_vec();
    all.extend(settings.ports());
    all.extend(scheme.ports().map(|(_, port)| port));
    all.sort();
    all.dedup();
    for port in all {
        let own = settings.for_port(port);
        faults.extend(
            own.warnings
                .iter()
                .map(|warning| format!("port {port}: {warning}")),
        );
        if let Some(name) = own.name.filter(|name| !is_label(name)) {
            faults.push(format!("port {port}: the name {name:?} is not a valid host name; it is rewritten for SkyDNS and Traefik"));
        }
    }
    faults
}

fn report(found: &BTreeMap<String, Vec<String>>, warnings: &Warnings, json: bool) -> u8 {
    let mut text = String::new();
    for (service, faults) in found {
        for fault in faults {
            text.push_str(&format!("{service}: {fault}\n"));
        }
    }
    let clean = found.values().all(Vec::is_empty);
    if clean {
        let scope = if warnings.is_empty() {
            ""
        } else {
            " in the labels"
        };
        text.push_str(&format!("nothing is wrong{scope}\n"));
    }
    for warning in warnings {
        match json {
            true => eprintln!("warning: {warning}"),
            false => text.push_str(&format!("warning: {warning}\n")),
        }
    }
    print(json, &json!(found), &text);
    if clean { EXIT_SUCCESS } else { FAILED }
}

/// Lints a container's labels.
pub(super) async fn container(config: &Config, name: &str, json: bool) -> VerbResult {
    let (mut inspector, container) = Inspector::find_container(config, name).await?;
    inspector.read_owners(config).await;
    let ports: Vec<Port> = container
        .exposed
        .iter()
        .chain(container.published.keys())
        .copied()
        .collect();
    let mut warnings = Warnings::new();
    let mut faults = faults(&container.labels, &container.env, &ports, &mut warnings);
    let decided = inspector.evaluate_healthy(&container);
    for fault in decided.warnings.iter().chain(&decided.unsupported) {
        if !faults.contains(fault) {
            faults.push(fault.clone());
        }
    }
    let unnamed: Vec<_> = decided
        .verdicts
        .iter()
        .filter_map(projects::unnamed)
        .collect();
    if !unnamed.is_empty() {
        let all = inspector.containers().await?;
        let verdicts = all
            .iter()
            .flat_map(|one| inspector.evaluate_healthy(one).verdicts);
        let verdicts: Vec<_> = verdicts.collect();
        let mut merged = projects::merged(verdicts.iter().filter_map(projects::unnamed));
        faults.extend(
            unnamed
                .iter()
                .filter_map(|(service, _)| merged.remove(service)),
        );
    }
    for verdict in decided.verdicts {
        let known = faults.join("\n");
        let new = verdict
            .warnings
            .iter()
            .filter(|warning| !known.contains(*warning));
        let new: Vec<String> = new
            .map(|warning| format!("port {}: {warning}", verdict.port))
            .collect();
        faults.extend(new);
    }
    Ok(report(
        &BTreeMap::from([(container.name, faults)]),
        &warnings,
        json,
    ))
}

/// Lints a Compose file.
pub(super) fn file(path: &str, json: bool) -> VerbResult {
    let text = std::fs::read(path).and_then(|bytes| Ok(syntax::textfile::decode(bytes)?));
    let text = text.map_err(|error| format!("read {path}: {error}"))?;
    let mut warnings = Warnings::new();
    compose(&text, &mut warnings)
        .map(|found| report(&found, &warnings, json))
        .map_err(|reason| format!("{path}: {reason}"))
}

/// Faults by service of a Compose file.
fn compose(text: &str, warnings: &mut Warnings) -> Result<BTreeMap<String, Vec<String>>, String> {
    let parse =
        |scalars| yaml::parse(text, &|_| scalars).map_err(|error| yaml::describe(&error, text));
    let (file, typed) = (parse(Scalars::Text)?, parse(Scalars::Typed)?);
    let services = file
        .get("services")
        .and_then(Value::as_mapping)
        .ok_or("it has no services")?;
    let mut found = BTreeMap::new();
    for (name, service) in services {
        let unquoted = unquoted(service, &typed["services"][name]);
        let name = scalar_text(name).unwrap_or_default();
        let mut labels = pairs(service.get("labels"));
        let unescaped = unescape(&mut labels);
        let env: Vec<String> = pairs(service.get("environment"))
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        let ports: Vec<Port> = string_list(service.get("expose"))
            .iter()
            .filter_map(|text| Port::parse(text))
            .collect();
        found.insert(
            name,
            [unquoted, unescaped, faults(&labels, &env, &ports, warnings)].concat(),
        );
    }
    Ok(found)
}

/// Reports our labels and variables with a number that Compose would rewrite, such as `1.10` to `1.1`.
fn unquoted(service: &Value, typed: &Value) -> Vec<String> {
    let mut faults = Vec::new();
    for (section, kind) in [("labels", "label"), ("environment", "variable")] {
        for (name, text) in pairs(service.get(section)) {
            let is_ours = name.starts_with("muster.") || name.starts_with("SERVICE_");
            if let Value::Number(number) = &typed[section][&name]
                && is_ours
                && number.to_string() != text
            {
                faults.push(format!(
                    "{kind} {name}: Compose reads {text} as the number {number}; put it in quotes"
                ));
            }
        }
    }
    faults
}

/// Replaces `$$` with `$`, as Compose does. Reports password hashes in which Compose would expand variables.
fn unescape(labels: &mut BTreeMap<String, String>) -> Vec<String> {
    let mut faults = Vec::new();
    for (label, value) in labels {
        if value.contains('$') && Auth::parse(value).is_ok() {
            faults.push(format!(
                "label {label}: write each $ as $$ in a Compose file"
            ));
        }
        *value = value.replace("$$", "$");
    }
    faults
}

/// A mapping, or a list of `name=value`.
fn pairs(value: Option<&Value>) -> BTreeMap<String, String> {
    match value {
        Some(Value::Mapping(map)) => map
            .iter()
            .filter_map(|(key, value)| {
                Some((scalar_text(key)?, scalar_text(value).unwrap_or_default()))
            })
            .collect(),
        other => string_list(other)
            .iter()
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
    }
}

fn string_list(value: Option<&Value>) -> Vec<String> {
    let items = value.and_then(Value::as_sequence);
    items
        .into_iter()
        .flatten()
        .filter_map(scalar_text)
        .collect()
}

/// A scalar as it was written.
fn scalar_text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compose(text: &str) -> Result<BTreeMap<String, Vec<String>>, String> {
        super::compose(text, &mut Warnings::new())
    }

    #[test]
    fn labels_of_another_proxy_warn_of_its_own_configuration() {
        for (service, expected) in [
            ("environment: [VIRTUAL_HOST=a.test]", Some("htpasswd")),
            (
                "labels: ['traefik.http.routers.a.rule=Host(`a.test`)']",
                Some("entry points"),
            ),
            (
                "labels: [caddy=a.test, 'caddy.reverse_proxy={{upstreams}}']",
                Some("Caddyfile"),
            ),
            ("labels: [muster.route=a.test]", None),
        ] {
            let mut warnings = Warnings::new();
            let found = super::compose(&format!("services: {{a: {{{service}}}}}"), &mut warnings);
            assert_eq!(found.unwrap()["a"], [""; 0]);
            let text = warnings
                .first()
                .map(|warning| warning.contains(expected.unwrap_or("no warning")));
            assert_eq!(text, expected.map(|_| true), "{warnings:?}");
        }
    }

    #[test]
    fn a_hash_in_a_compose_file_needs_doubled_dollars() {
        let text = "services: {a: {labels: [muster.route=a.test, 'muster.route.auth=a:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0']}}";
        assert!(compose(text).unwrap()["a"][0].contains("write each $ as $$"));
        assert_eq!(compose(&text.replace('$', "$$")).unwrap()["a"], [""; 0]);
    }

    #[test]
    fn a_compose_file() {
        let found = compose(concat!(
            "services:\n",
            "  good:\n    image: x\n    labels:\n      muster.name: web\n      SERVICE_80_NAME: web\n",
            "  listed:\n    labels: [\"muster.nmae=x\", \"muster.weight=900000\"]\n",
            "  old:\n    expose: [80]\n    environment:\n      SERVICE_IGNORE: false\n      SERVICE_NAME: My_Web\n",
            "    labels:\n      service_name: x\n",
        ))
        .unwrap();
        assert_eq!(found["good"], [""; 0]);
        assert_eq!(
            found["listed"],
            [
                "label muster.nmae: is unknown; did you mean name?",
                "label muster.weight: \"900000\" is not a number from 0 to 65535"
            ]
        );
        assert_eq!(
            found["old"],
            [
                "label service_name: only the upper-case prefix SERVICE_ is read",
                "port 80/tcp: SERVICE_IGNORE=false keeps the service; registrator would have ignored it",
                "port 80/tcp: the name \"My_Web\" is not a valid host name; it is rewritten for SkyDNS and Traefik",
            ]
        );
        assert!(compose("a: 1").is_err() && compose(": :").is_err());
    }
}
