//! `registrator lint`: checks the labels of a container,
//! or of every service in a Compose file.

mod mounted;
pub(super) mod planned;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use catalog::certificate::{self, is_private, is_public};
use catalog::instance::is_label;
use catalog::route::{ANY_HOST, Auth, Route, Tls};
use serde_json::json;

use super::advice::{self, Advisor};
use super::compose::{self, Service};
use super::inspector::Inspector;
use super::show::{print, printable};
use super::{EXIT_SUCCESS, FAILED, VerbResult};
use crate::rules::container::Port;
use crate::rules::labels::Labels;
use crate::rules::routes::{Claims, Context, RegisteredPort, nginx_proxy, policy};
use crate::rules::scheme::Scheme;
use crate::settings::config::Config;

/// The hashes that haproxy checks.
const HAPROXY_HASH_KINDS: [&str; 2] = ["bcrypt", "sha-crypt"];

/// Warnings about what labels do not show, such as the proxy's own settings. They do not fail the check.
type Warnings = BTreeSet<String>;

/// What is printed apart from the faults that change a route.
#[derive(Default)]
struct Remarks {
    warnings: Warnings,
    /// The faults that change neither the routes nor who may use them.
    harmless: BTreeSet<String>,
    /// The warnings of `rules/advice.rs`, each after its container's name. They do not fail the check.
    advice: Vec<String>,
}

/// Warns of a route that needs HTTPS, and gets a certificate neither from the local CA nor from `--acme`.
fn missing_certificate(route: &Route) -> Option<String> {
    let host = route.host.trim_start_matches("*.");
    let is_ordered =
        is_public(host, &[]) && route.options.certificate.as_deref() != Some(certificate::NONE);
    let is_name = host != ANY_HOST && host.parse::<std::net::IpAddr>().is_err();
    (route.options.tls == Tls::Required && is_name && !is_ordered && !is_private(host, &[])).then(|| {
        format!(
            "{host} requires HTTPS, and no certificate is ordered for it; for one from the local CA, set --private-domains \
             {host}, or else run `muster certs import`"
        )
    })
}

/// Returns the problems in labels and environment.
fn faults(
    labels: &BTreeMap<String, String>,
    env: &[String],
    ports: &[Port],
    claims: Claims,
    remarks: &mut Remarks,
) -> Vec<String> {
    let warnings = &mut remarks.warnings;
    warnings.extend(
        claims
            .routes()
            .filter_map(|route| missing_certificate(&route)),
    );
    remarks.harmless.extend(claims.harmless);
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
    if nginx_proxy::limits_sites(env) {
        faults.push(format!(
            "{} is not applied; give each container NETWORK_ACCESS=internal or =external, then remove it",
            nginx_proxy::DEFAULT_ACCESS
        ));
    }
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

/// Lists the faults, and then the settings that are only ignored. Both fail the check.
fn report(found: &BTreeMap<String, Vec<String>>, remarks: &Remarks, json: bool) -> u8 {
    let (mut text, mut ignored, warnings) = (String::new(), String::new(), &remarks.warnings);
    for (service, faults) in found {
        for fault in faults {
            let list = match remarks.harmless.contains(fault) {
                true => &mut ignored,
                false => &mut text,
            };
            list.push_str(&format!("{service}: {}\n", printable(fault)));
        }
    }
    if !ignored.is_empty() {
        let only = if text.is_empty() { "only " } else { "also " };
        text.push_str(&format!(
            "{only}ignored settings, which change neither the routes nor who may use them:\n{ignored}"
        ));
    }
    let clean = found.values().all(Vec::is_empty);
    if clean && warnings.is_empty() && remarks.advice.is_empty() {
        text.push_str("nothing is wrong\n");
    } else if clean {
        text.push_str("no label is invalid\n");
    }
    let all = remarks.advice.iter().chain(warnings);
    for warning in all.map(|warning| printable(warning)) {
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
    let mut remarks = Remarks::default();
    let mut faults = faults(
        &container.labels,
        &container.env,
        &ports,
        claims,
        &mut remarks,
    );
    faults.extend(default_host(&container.image, &container.env));
    let decided = inspector.evaluate_healthy(&container);
    for fault in decided.warnings.iter().chain(&decided.unsupported) {
        if !faults.contains(fault) {
            faults.push(fault.clone());
        }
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
    let warnings = Advisor::new(config, &inspector).await.warnings(&container);
    let new = warnings.iter().filter(|warning| !faults.contains(warning));
    remarks.advice = new
        .map(|warning| format!("{}: {warning}", container.name))
        .collect();
    Ok(report(
        &BTreeMap::from([(container.name, faults)]),
        &remarks,
        json,
    ))
}

/// Lints a Compose file.
pub(super) fn file(path: &str, context: Context, json: bool) -> VerbResult {
    let text = agent::input::read_text(path).map_err(|error| format!("read {path}: {error}"))?;
    let services = compose::read_at(path.as_ref(), &text, compose::valid_stand_in)?;
    let folder = Path::new(path).parent().unwrap_or(Path::new(""));
    let mut remarks = Remarks::default();
    let found = check_services(services, folder, context, &mut remarks);
    Ok(report(&found, &remarks, json))
}

/// Faults by service of a Compose file in `folder`.
fn check_services(
    mut services: Vec<Service>,
    folder: &Path,
    mut context: Context,
    remarks: &mut Remarks,
) -> BTreeMap<String, Vec<String>> {
    for service in &services {
        context.share(&service.name, Some(&service.labels), &service.environment());
        context.share_entry_points(&service.name, service.entry_points.clone());
    }
    let check = |service: &Service, remarks: &mut Remarks| {
        let (claims, env) = (claims_of(service, &context), service.environment());
        faults(&service.labels, &env, &service.ports, claims, remarks)
    };
    for service in &mut services {
        service.guess(&|service| check(service, &mut Remarks::default()).len());
    }
    let claims = services.iter().map(|one| (one, claims_of(one, &context)));
    let claims: Vec<(&Service, Claims)> = claims.collect();
    remarks.advice = advice::of_services(&services);
    let files = mounted::read(&claims, folder, remarks);
    let has_default =
        (claims.iter().flat_map(|(_, claims)| claims.routes())).any(|route| route.host == ANY_HOST);
    let (mut found, leaving) = (BTreeMap::new(), departing(&services, &context));
    for (service, claims) in &claims {
        remarks.warnings.extend(service.warnings.iter().cloned());
        let all = [
            service.faults.clone(),
            check(service, remarks),
            mounted::faults(&files, claims, remarks),
            (leaving.iter())
                .filter(|(key, _)| {
                    !service.is_replaced_proxy() && claims.references.names.contains(key)
                })
                .map(|(_, text)| text.clone())
                .collect(),
            default_host(&service.image, &service.environment())
                .filter(|_| !has_default)
                .into_iter()
                .collect(),
        ];
        note_login_ports(claims, &services, remarks);
        found.insert(service.name.clone(), all.concat());
    }
    found
}

/// The claims of a service, as far as the file names its ports.
fn claims_of(service: &Service, context: &Context) -> Claims {
    let names = [service.name.clone(), service.container_name.clone()];
    let mut claims = Claims::read(&service.labels, &service.environment(), &names, context);
    let scheme = Scheme::new(&service.labels);
    let mut ports: Vec<(Option<&str>, Port)> = scheme.ports().collect();
    if ports.is_empty() {
        let all = service.ports.iter().copied().chain(claims.ports());
        ports.extend(all.map(|port| (None, port)));
    }
    let ports = ports.into_iter();
    let ports = ports.map(|(name, port)| RegisteredPort { name, port });
    claims.guard_other_kinds(&ports.collect::<Vec<_>>());
    claims
}

/// The middlewares and snippets that only the labels of the proxy that muster replaces define, each with the report for a
/// service that uses it.
fn departing(all: &[Service], context: &Context) -> Vec<(String, String)> {
    let (proxies, staying): (Vec<&Service>, Vec<&Service>) =
        all.iter().partition(|one| one.is_replaced_proxy());
    let kept = staying
        .iter()
        .flat_map(|one| policy::in_labels(&one.labels));
    let kept: BTreeSet<String> = kept.map(|(key, ..)| key).collect();
    let mut faults = Vec::new();
    for proxy in proxies {
        for (key, name, _) in policy::in_labels(&proxy.labels) {
            if !kept.contains(&key) && !context.definitions.policies.contains_key(&name) {
                faults.push((key, format!(
                    "{name} is defined in the labels of {}, so the routes that use it close when that container stops; run \
                     `muster policy apply` on this file",
                    proxy.name
                )));
            }
        }
    }
    faults
}

/// Reports `DEFAULT_HOST` on nginx-proxy's own container. Applications have variables of that name too.
fn default_host(image: &str, env: &[String]) -> Option<String> {
    let host = env
        .iter()
        .find_map(|pair| pair.strip_prefix("DEFAULT_HOST="))?;
    let is_proxy = image.contains("nginx-proxy") || image.contains("docker-gen");
    (is_proxy && !host.is_empty()).then(|| {
        format!("DEFAULT_HOST is not applied, so unknown host names get 404; add the label muster.route=* to the container of {host}")
    })
}

/// Warns of a login service whose port the file does not name. Its image may expose it.
fn note_login_ports(claims: &Claims, all: &[Service], remarks: &mut Remarks) {
    for login in claims
        .routes()
        .filter_map(|route| route.options.access.login().cloned())
    {
        let (host, port) = (&login.host, login.port);
        let has_other_ports = |one: &&Service| {
            let scheme = Scheme::new(&one.labels);
            let claims = Claims::new(&one.labels, &one.environment());
            let labelled = scheme.ports().map(|(_, port)| port).chain(claims.ports());
            let ports: Vec<Port> = labelled.chain(one.ports.iter().copied()).collect();
            (claims.wants_route || !ports.is_empty()) && ports.iter().all(|one| one.number != port)
        };
        let mut named = all
            .iter()
            .filter(|one| one.name == *host || one.container_name == *host);
        if named.find(has_other_ports).is_some() {
            remarks.warnings.insert(format!(
                "the forward auth service {host} needs port {port}; unless its image exposes that port, add `expose: [{port}]`"
            ));
        }
    }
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
            stand_in: compose::valid_stand_in,
        };
        let (services, mut remarks) = (compose::read(text, &surroundings)?, Remarks::default());
        let found = check_services(
            services,
            Path::new(""),
            Context::for_all_proxies(),
            &mut remarks,
        );
        *warnings = remarks.warnings;
        warnings.extend(remarks.advice);
        Ok(found)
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
            (
                "deploy: {labels: [muster.route=a.test]}",
                "deploy.labels is not read",
                "",
            ),
            (
                "deploy: {labels: {team: a, muster.name: a}}, labels: [muster.name=a]",
                "",
                "",
            ),
            ("<<: *b", "did you mean muster.name", ""),
            (
                "labels: !override {muster.nmae: x}",
                "did you mean muster.name",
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
                "did you mean muster.name",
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
    fn the_default_host_of_nginx_proxy_is_reported_until_a_route_replaces_it() {
        for (image, label, is_reported) in [
            ("nginxproxy/nginx-proxy:1.6", "", true),
            ("nginxproxy/nginx-proxy:1.6", "'muster.route=*'", false),
            ("my/app", "", false),
        ] {
            let text = format!(
                "services: {{a: {{image: '{image}', environment: [DEFAULT_HOST=b.test]}}, \
                 b: {{environment: [VIRTUAL_HOST=b.test], labels: [{label}]}}}}"
            );
            let faults = compose(&text).unwrap()["a"].concat();
            assert_eq!(
                faults.contains("muster.route=* to the container of b.test"),
                is_reported,
                "{text}: {faults}"
            );
        }
    }

    #[test]
    fn the_default_access_of_nginx_proxy_closes_the_sites_that_rely_on_it() {
        for (default, own, is_reported, is_closed) in [
            ("internal", "", true, true),
            ("internal", "internal", true, false),
            ("internal", "external", true, false),
            ("external", "", false, false),
            ("", "", false, false),
        ] {
            let text = format!(
                "services: {{proxy: {{environment: [DEFAULT_NETWORK_ACCESS={default}]}}, \
                 site: {{environment: [VIRTUAL_HOST=a.test, NETWORK_ACCESS={own}]}}, \
                 native: {{labels: [muster.route=b.test]}}}}"
            );
            let found = compose(&text).unwrap();
            let closes = found["site"]
                .concat()
                .contains("DEFAULT_NETWORK_ACCESS closes the route");
            assert_eq!(
                (!found["proxy"].is_empty(), closes),
                (is_reported, is_closed),
                "{text}: {found:?}"
            );
            assert_eq!(found["native"], [""; 0]);
        }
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
    fn a_guess_in_a_compose_file_is_a_warning_and_not_an_error() {
        for (service, expected) in [
            (
                "ports: ['127.0.0.1:8080:80'], labels: [muster.port=8080]",
                "the host's port",
            ),
            (
                "ports: [{published: 81, target: 80}], labels: [muster.port=81]",
                "the host's port",
            ),
            (
                "expose: [80, 9090], labels: [muster.name=shop]",
                "its port 80, and not for 9090",
            ),
            ("labels: [muster.name=\"shop\"]", "the quotes are part"),
            (
                "labels: [muster.name=Web]",
                "the service web of container b",
            ),
            (
                "environment: {MUSTER_NAME: shop}",
                "set the label muster.name",
            ),
            ("labels: [muster.name=shop, muster.network=back]", ""),
            (
                "ports: ['8080:80'], labels: [muster.name=shop, muster.port=80]",
                "",
            ),
        ] {
            let text = format!("services: {{a: {{{service}}}, b: {{labels: [muster.name=web]}}}}");
            let mut warnings = Warnings::new();
            assert_eq!(lint(&text, &mut warnings).unwrap()["a"], [""; 0]);
            let warned = warnings.first().map_or("", String::as_str);
            assert!(
                warned.contains(expected) && warned.is_empty() == expected.is_empty(),
                "{service}: {warned}"
            );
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
                "label muster.nmae: is unknown; did you mean muster.name?",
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
