//! `registrator lint`: checks the labels of a container,
//! or of every service in a Compose file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use catalog::instance::is_label;
use catalog::route::Auth;
use serde_json::json;

use super::compose::{self, Service};
use super::inspector::Inspector;
use super::show::{print, printable};
use super::{EXIT_SUCCESS, FAILED, VerbResult};
use crate::rules::container::Port;
use crate::rules::labels::Labels;
use crate::rules::projects;
use crate::rules::routes::{Claims, Context};
use crate::rules::scheme::Scheme;
use crate::settings::config::Config;

/// The hashes that haproxy checks.
const HAPROXY_HASH_KINDS: [&str; 2] = ["bcrypt", "sha-crypt"];

/// Warnings about what labels do not show, such as the proxy's own settings. They do not fail the check.
type Warnings = BTreeSet<String>;

/// Returns the problems in labels and environment.
fn faults(
    labels: &BTreeMap<String, String>,
    env: &[String],
    ports: &[Port],
    claims: Claims,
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
    warnings.extend(claims.notes);
    warnings.extend(labels.iter().filter_map(|(label, value)| {
        let reason = Auth::parse(value).ok()?.locked_out(&HAPROXY_HASH_KINDS)?;
        Some(format!(
            "label {label}: haproxy {reason}; use nginx, or create the hash with `htpasswd -nB USER`"
        ))
    }));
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
            text.push_str(&format!("{service}: {}\n", printable(fault)));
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
    for warning in warnings.iter().map(|warning| printable(warning)) {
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
    inspector.read_neighbours(&container).await?;
    let claims = Claims::from_container(&container, &inspector.rules.context);
    let ports: Vec<Port> = container
        .exposed
        .iter()
        .chain(container.published.keys())
        .copied()
        .collect();
    let mut warnings = Warnings::new();
    let mut faults = faults(
        &container.labels,
        &container.env,
        &ports,
        claims,
        &mut warnings,
    );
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
pub(super) fn file(path: &str, context: Context, json: bool) -> VerbResult {
    let read =
        |path: &Path| std::fs::read(path).and_then(|bytes| Ok(syntax::textfile::decode(bytes)?));
    let text = read(Path::new(path)).map_err(|error| format!("read {path}: {error}"))?;
    let folder = Path::new(path).parent().unwrap_or(Path::new(""));
    let surroundings = compose::Surroundings {
        variable: &|name| std::env::var(name).ok(),
        file: &|name| read(&folder.join(name)),
    };
    let services =
        compose::read(&text, &surroundings).map_err(|reason| format!("{path}: {reason}"))?;
    let mut warnings = Warnings::new();
    let found = check_services(services, context, &mut warnings);
    Ok(report(&found, &warnings, json))
}

/// Faults by service of a Compose file.
fn check_services(
    services: Vec<Service>,
    mut context: Context,
    warnings: &mut Warnings,
) -> BTreeMap<String, Vec<String>> {
    for service in &services {
        context.share(&service.name, Some(&service.labels), &service.environment());
        context.share_entry_points(&service.name, service.entry_points.clone());
    }
    let check = |service: &Service, warnings: &mut Warnings| {
        let env = service.environment();
        let names = [service.name.clone(), service.container_name.clone()];
        let claims = Claims::read(&service.labels, &env, &names, &context);
        faults(&service.labels, &env, &service.ports, claims, warnings)
    };
    let mut found = BTreeMap::new();
    for mut service in services {
        service.guess(&|service| check(service, &mut Warnings::new()).len());
        let faults = check(&service, warnings);
        warnings.extend(service.warnings);
        found.insert(service.name, [service.faults, faults].concat());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lints a Compose file that has `.env` and `web.env` beside it, while `TEAM` is set.
    fn lint(text: &str, warnings: &mut Warnings) -> Result<BTreeMap<String, Vec<String>>, String> {
        let surroundings = compose::Surroundings {
            variable: &|name| (name == "TEAM").then(|| "a b".to_owned()),
            file: &|name| match name {
                ".env" => Ok("TEAM=a\nDOMAIN=shop.test\n".to_owned()),
                "web.env" => Ok("VIRTUAL_HOST=a.test\nVIRTUAL_PORT=none\n".to_owned()),
                "./etc/traefik.yml" => {
                    Ok("entryPoints: {web: {http: {middlewares: login@file}}}".to_owned())
                }
                _ => Err(std::io::ErrorKind::NotFound.into()),
            },
        };
        Ok(check_services(
            compose::read(text, &surroundings)?,
            Context::default(),
            warnings,
        ))
    }

    fn compose(text: &str) -> Result<BTreeMap<String, Vec<String>>, String> {
        lint(text, &mut Warnings::new())
    }

    #[test]
    fn a_compose_file_is_read_as_compose_reads_it() {
        let common = "x-a: &a {muster.nmae: x}\nx-b: &b {labels: {<<: *a}}\n";
        for (service, fault, warning) in [
            ("labels: ['muster.route=www.${DOMAIN}']", "", ""),
            ("labels: {muster.route: '${HOST:-$DOMAIN}'}", "", ""),
            ("labels: ['muster.route=${TEAM}.test']", "whitespace", ""),
            ("labels: ['muster.route=${HOST:a}']", "Compose rejects", ""),
            ("<<: *b", "did you mean name", ""),
            (
                "labels: !override {muster.nmae: x}",
                "did you mean name",
                "",
            ),
            ("env_file: web.env", "is not a port", ""),
            ("env_file: [{path: gone.env}]", "", "read gone.env"),
            ("environment: ['PASSWORD=${SECRET}']", "", ""),
            (
                "labels: ['muster.route=a.${ZONE}', 'muster.port=$ZONE']",
                "",
                "variable ZONE is not set",
            ),
            (
                "labels: ['muster.route=a.test', 'muster.route.auth=${USERS:?}']",
                "",
                "variable USERS",
            ),
            (
                "labels: ['traefik.http.routers.$N.rule=${RULE}', 'traefik.http.routers.$N.entrypoints=${IN}']",
                "",
                "variable RULE",
            ),
            (
                "labels: ['muster.nmae=${NAME}']",
                "did you mean name",
                "variable NAME",
            ),
        ] {
            let mut warnings = Warnings::new();
            let text = format!("{common}services: {{a: {{{service}}}}}");
            let found = lint(&text, &mut warnings).unwrap()["a"].join("\n");
            assert!(
                found.contains(fault) && found.is_empty() == fault.is_empty(),
                "{service}: {found}"
            );
            warnings
                .retain(|warning| warning.starts_with("variable") || warning.starts_with("a: "));
            let warned = Vec::from_iter(warnings).join("\n");
            assert!(
                warned.contains(warning) && warned.is_empty() == warning.is_empty(),
                "{service}: {warned}"
            );
        }
    }

    #[test]
    fn the_entry_points_of_a_traefik_in_the_file_are_checked() {
        let closed = "there is no policy web@entrypoint";
        for (traefik, fault, warning) in [
            (
                "command: ['--entrypoints.web.http.middlewares=login@file']",
                closed,
                "",
            ),
            ("volumes: ['./etc:/etc/traefik:ro']", closed, ""),
            (
                "volumes: [{source: ./etc/traefik.yml, target: /traefik.yml}]",
                closed,
                "",
            ),
            (
                "volumes: ['$DIR/a.yml:/traefik.yml']",
                "",
                "cannot be read from the volume $DIR/a.yml",
            ),
            ("extends: {service: a}", "", "`extends` is not followed"),
            ("image: traefik", "", "served open (entry points: all)"),
        ] {
            let mut warnings = Warnings::new();
            let text = format!(
                "services: {{t: {{{traefik}}}, a: {{labels: ['traefik.http.routers.a.rule=Host(`a.test`)']}}}}"
            );
            let found = lint(&text, &mut warnings).unwrap()["a"].join("\n");
            assert!(
                found.contains(fault) && found.is_empty() == fault.is_empty(),
                "{traefik}: {found}"
            );
            assert!(
                warnings.iter().any(|text| text.contains(warning)),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn a_hash_that_haproxy_cannot_check_is_a_warning() {
        let text = "services: {a: {labels: [muster.route=a.test, 'muster.route.auth=ann:$$apr1$$salt$$VEpBc9VHGUKwI9.yg13Iu0']}}";
        let mut warnings = Warnings::new();
        assert_eq!(lint(text, &mut warnings).unwrap()["a"], [""; 0]);
        assert!(
            warnings
                .first()
                .unwrap()
                .contains("haproxy cannot check the hash of ann (apr1)")
        );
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
            let found = lint(&format!("services: {{a: {{{service}}}}}"), &mut warnings);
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
