//! The policies in a Compose file.

use super::*;

/// The policies of a Compose file with these services, and then the incomplete ones. `.env` sets `CHOSEN` and `point`.
fn policies(services: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("compose.yml");
    std::fs::write(&path, format!("services: {{{services}}}")).unwrap();
    std::fs::write(folder.path().join(".env"), "CHOSEN=vpn@file\npoint=web\n").unwrap();
    let parsed = read(&[path]).unwrap();
    let policies = parsed.policies.iter();
    let policies = policies.map(|(name, policy)| format!("{name} {}", policy.lines().join(" ")));
    let incomplete = parsed.incomplete.iter();
    let incomplete = incomplete.map(|(name, reason)| format!("{name} left out: {reason}"));
    policies.chain(incomplete).collect::<Vec<_>>().join("; ")
}

#[test]
fn entry_points_are_read_from_flags_and_variables_as_compose_expands_them() {
    let flag = "--entrypoints.web.http.middlewares";
    let chain = |names: &str| format!("web@entrypoint chain.middlewares: {names}");
    for (settings, expected) in [
        (
            "command: ['--entryPoints.web_secure.http.middlewares=lan@file']".to_owned(),
            "web_secure@entrypoint chain.middlewares: lan@file".to_owned(),
        ),
        (format!("command: --api {flag} lan@file"), chain("lan@file")),
        (
            "environment: {TRAEFIK_ENTRYPOINTS_WEB_HTTP_TLS_OPTIONS: mtls}".to_owned(),
            "web@entrypoint entrypoint.tls.options: mtls".to_owned(),
        ),
        (
            format!("command: ['{flag}=${{UNKNOWN:-lan@file}}']"),
            chain("lan@file"),
        ),
        (
            format!("command: ['{flag}=${{CHOSEN:-lan@file}}']"),
            chain("vpn@file"),
        ),
        (
            format!("command: '${{UNKNOWN:---api {flag}=lan}}'"),
            chain("lan"),
        ),
        (
            "command: ['--entrypoints.$point.http.middlewares=lan']".to_owned(),
            chain("lan"),
        ),
        (
            "environment: [TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES=$CHOSEN]".to_owned(),
            chain("vpn@file"),
        ),
        (
            format!(
                "command: ['{flag}=lan', '--entrypoints.web.http.tls.domains[0].main=*.$UNKNOWN']"
            ),
            chain("lan"),
        ),
        (
            format!("command: ['{flag}=$UNKNOWN']"),
            "web@entrypoint left out: the variable UNKNOWN is not set".to_owned(),
        ),
    ] {
        assert_eq!(
            policies(&format!("t: {{{settings}}}")),
            expected,
            "{settings}"
        );
    }
}

#[test]
fn the_labels_of_the_replaced_proxy_become_policies() {
    let list = "labels: ['traefik.http.middlewares.lan.ipallowlist.sourcerange=${RANGE:-::1}']";
    let unset =
        "image: traefik, labels: ['traefik.http.middlewares.auth.basicauth.users=$UNKNOWN']";
    for (services, expected) in [
        (
            format!("t: {{image: 'docker.io/traefik:3', {list}}}"),
            "lan@docker ipallowlist.sourcerange: ::1",
        ),
        (format!("t: {{image: traefik/whoami, {list}}}"), ""),
        (format!("t: {{image: traefik, command: [--providers.etcd], {list}}}"), ""),
        (format!("t: {{{unset}}}"), ""),
        (
            format!("t: {{{unset}}}, a: {{labels: [traefik.http.routers.a.middlewares=auth]}}"),
            "auth@docker left out: the variable UNKNOWN is not set",
        ),
        (
            "c: {image: lucaslorentz/caddy-docker-proxy, labels: {caddy: (zip), caddy.encode: gzip}}".to_owned(),
            "zip encode gzip",
        ),
    ] {
        assert_eq!(policies(&services), expected, "{services}");
    }
}
