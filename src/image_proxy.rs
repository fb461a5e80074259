//! Keeps the proxy in muster's image from starting under the service definition of nginx-proxy, Traefik or
//! caddy-docker-proxy, whose passwords, certificates and other settings it would drop. `image_store.rs` does this for etcd.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use agent::Failure;

use crate::image_store::Environment;

const PAGE: &str = "docs/migrate/from-traefik.md#in-place-of-the-old-proxys-container";
const NGINX_PROXY: &str = "nginx-proxy";
const CADDY: &str = "caddy-docker-proxy";

const TO_ADDITIONS: &str = "copy its directives into the folder of --proxy-include";
const TO_TRAEFIK_POLICIES: &str = "import the entry points and middlewares with `muster policy apply` before you set --labels traefik";
const TO_CADDY_POLICIES: &str =
    "import the snippets with `muster policy apply`, and repeat the sites' protections in labels";
const TO_TLS_LABEL: &str = "set the label muster.route.tls on the containers";
const TO_LISTEN: &str = "set the ports with --proxy-listen";

/// The files and folders that another proxy reads, each with that proxy and what replaces it.
const PATHS: [(&str, &str, &str); 15] = [
    (
        "/etc/nginx/htpasswd",
        NGINX_PROXY,
        "put each host's users into the label muster.route.auth of its container",
    ),
    ("/etc/nginx/vhost.d", NGINX_PROXY, TO_ADDITIONS),
    (
        CERTIFICATES,
        NGINX_PROXY,
        "pass the folder to --proxy-certs, or import it with `muster certs import`",
    ),
    ("/etc/nginx/conf.d", NGINX_PROXY, TO_ADDITIONS),
    ("/etc/nginx/toplevel.conf.d", NGINX_PROXY, TO_ADDITIONS),
    ("/etc/nginx/proxy.conf", NGINX_PROXY, TO_ADDITIONS),
    (
        "/etc/nginx/network_internal.conf",
        NGINX_PROXY,
        "put its networks into the label muster.route.allow of the internal containers",
    ),
    (
        "/app/nginx.tmpl",
        NGINX_PROXY,
        "move your changes of the template into labels, or into the folder of --proxy-include",
    ),
    ("/etc/traefik/traefik.toml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/etc/traefik/traefik.yaml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/etc/traefik/traefik.yml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/traefik.toml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/traefik.yaml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/traefik.yml", "Traefik", TO_TRAEFIK_POLICIES),
    ("/etc/caddy/Caddyfile", CADDY, TO_CADDY_POLICIES),
];
const CERTIFICATES: &str = "/etc/nginx/certs";
/// Its value `external` changes nothing.
const DEFAULT_ACCESS: &str = "DEFAULT_NETWORK_ACCESS";
/// The base image has this file, and nginx-proxy overwrites it.
const GENERATED: &str = "default.conf";

/// The variables that decide which clients get which site. A name that ends with `_` stands for all that begin with it.
const VARIABLES: [(&str, &str, &str); 13] = [
    (
        "DEFAULT_HOST",
        NGINX_PROXY,
        "add * to the label muster.route of that host's container",
    ),
    (
        DEFAULT_ACCESS,
        NGINX_PROXY,
        "set NETWORK_ACCESS=internal on each container that has no NETWORK_ACCESS",
    ),
    ("DEFAULT_ROOT", NGINX_PROXY, TO_ADDITIONS),
    ("ENABLE_HTTP_ON_MISSING_CERT", NGINX_PROXY, TO_TLS_LABEL),
    ("ENABLE_PROXY_PROTOCOL", NGINX_PROXY, "use --proxy-protocol"),
    ("HTTPS_METHOD", NGINX_PROXY, TO_TLS_LABEL),
    ("HTTPS_PORT", NGINX_PROXY, TO_LISTEN),
    ("HTTP_PORT", NGINX_PROXY, TO_LISTEN),
    (
        "SSL_POLICY",
        NGINX_PROXY,
        "set ssl_protocols and ssl_ciphers in the folder of --proxy-include",
    ),
    ("TRAEFIK_ENTRYPOINTS_", "Traefik", TO_TRAEFIK_POLICIES),
    ("TRAEFIK_PROVIDERS_", "Traefik", TO_TRAEFIK_POLICIES),
    ("CADDY_DOCKER_CADDYFILE_PATH", CADDY, TO_CADDY_POLICIES),
    (
        "CADDY_DOCKER_LABEL_PREFIX",
        CADDY,
        "rename the labels to caddy",
    ),
];

/// Refuses a command line that starts a proxy beside another proxy's settings. `root` is the container's file system.
pub(crate) fn check(
    args: &[OsString],
    environment: &Environment,
    root: &Path,
) -> Result<(), Failure> {
    let words: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let has_proxy = words
        .iter()
        .any(|word| word.split('=').next() == Some("--proxy"))
        || (words.contains(&"confd") && environment.contains_key("CONFD_PROXY"));
    if !has_proxy {
        return Ok(());
    }
    let own = environment
        .iter()
        .filter(|(name, _)| name.starts_with("MUSTER_") || name.starts_with("CONFD_"));
    let values = words.iter().filter_map(|word| word.rsplit('=').next());
    let values: Vec<&str> = values.chain(own.map(|(_, value)| value.as_str())).collect();
    let (mut dropped, mut steps) = (Vec::new(), Vec::new());
    for (path, proxy, step) in PATHS {
        let files = files_at(&root.join(path.trim_start_matches('/')));
        let is_passed = values
            .iter()
            .any(|value| Path::new(value).starts_with(path));
        if !files.is_empty() && !is_passed {
            dropped.push(format!("{path} ({proxy})"));
            steps.push(format!("for {path}, {step}"));
        }
        let is_client_ca = |name: &&String| *name == "ca.crt" || name.ends_with(".ca.crt");
        if let Some(name) = files
            .iter()
            .find(is_client_ca)
            .filter(|_| path == CERTIFICATES)
        {
            dropped.push(format!("{path}/{name} ({proxy})"));
            steps.push(format!(
                "for {name}, require client certificates in the folder of --proxy-include"
            ));
        }
    }
    for (known, proxy, step) in VARIABLES {
        let is_known =
            |name: &str| name == known || (known.ends_with('_') && name.starts_with(known));
        let has_effect =
            |value: &str| !value.is_empty() && (known, value) != (DEFAULT_ACCESS, "external");
        let mut set = environment.iter().filter(|(_, value)| has_effect(value));
        if let Some((name, _)) = set.find(|(name, _)| is_known(name)) {
            dropped.push(format!("{name} ({proxy})"));
            steps.push(format!("for {name}, {step}"));
        }
    }
    if dropped.is_empty() {
        return Ok(());
    }
    let message = format!(
        "muster would serve the sites without these settings of another proxy: {}",
        dropped.join(", ")
    );
    Err(Failure::usage(message).hint(format!(
        "{}. Then remove these mounts and variables from the container; see {PAGE}",
        steps.join("; ")
    )))
}

/// The names of the files in a folder, or the name of a file. A folder that cannot be listed counts as a file.
fn files_at(path: &Path) -> Vec<String> {
    let names = match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.file_name()).collect(),
        Err(_) if path.exists() => vec![path.as_os_str().to_owned()],
        Err(_) => Vec::new(),
    };
    let names = names.iter().map(|name| name.to_string_lossy().into_owned());
    names
        .filter(|name| !name.starts_with('.') && name != GENERATED)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `setting` is a variable with its value, or the path of a file.
    fn refusal(line: &str, setting: &str) -> Option<Failure> {
        let (root, mut environment) = (tempfile::tempdir().unwrap(), Environment::new());
        if let Some((name, value)) = setting.split_once('=') {
            environment.insert(name.to_owned(), value.to_owned());
        } else {
            let path = root.path().join(setting);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        check(&args, &environment, root.path()).err()
    }

    #[test]
    fn a_dropped_setting_is_refused_with_its_replacement() {
        let with_certificates = "up --proxy nginx --proxy-certs=/etc/nginx/certs/";
        for (line, setting, step) in [
            (
                "up --proxy",
                "etc/nginx/htpasswd/a.test",
                Some("muster.route.auth"),
            ),
            (
                "confd --proxy=nginx",
                "etc/nginx/vhost.d/a.test",
                Some("--proxy-include"),
            ),
            (
                "up --proxy",
                "etc/nginx/conf.d/office.conf",
                Some("--proxy-include"),
            ),
            (
                "up --proxy",
                "etc/nginx/network_internal.conf",
                Some("muster.route.allow"),
            ),
            (
                "up --proxy",
                "etc/nginx/certs/a.test.crt",
                Some("--proxy-certs"),
            ),
            (
                with_certificates,
                "etc/nginx/certs/a.test.ca.crt",
                Some("client certificates"),
            ),
            ("up --proxy", "DEFAULT_HOST=a.test", Some("muster.route")),
            (
                "up --proxy",
                "etc/traefik/traefik.yml",
                Some("policy apply"),
            ),
            (
                "up --proxy",
                "TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES=m",
                Some("policy apply"),
            ),
            ("up --proxy", "etc/caddy/Caddyfile", Some("policy apply")),
            (with_certificates, "etc/nginx/certs/a.test.crt", None),
            ("up --proxy", "etc/nginx/conf.d/default.conf", None),
            ("up --proxy", "etc/nginx/htpasswd/.gitkeep", None),
            ("up --proxy", "etc/traefik/acme.json", None),
            ("up --proxy", "DEFAULT_HOST=", None),
            (
                "up --proxy",
                "DEFAULT_NETWORK_ACCESS=internal",
                Some("NETWORK_ACCESS=internal on each"),
            ),
            ("up --proxy", "DEFAULT_NETWORK_ACCESS=external", None),
            ("up --proxy", "HTTP_PROXY=http://a.test", None),
            (
                "certs import /etc/nginx/certs",
                "etc/nginx/htpasswd/a.test",
                None,
            ),
            ("up --proxy-stop", "DEFAULT_HOST=a.test", None),
        ] {
            let hint = refusal(line, setting).and_then(|failure| failure.hint);
            match (&hint, step) {
                (Some(hint), Some(step)) => assert!(hint.contains(step), "{setting}: {hint}"),
                _ => assert_eq!(hint.as_deref(), step, "{line} with {setting}"),
            }
        }
    }

    #[test]
    fn the_manual_lists_every_setting() {
        let page = include_str!("../docs/migrate/from-traefik.md");
        for (setting, ..) in PATHS.iter().chain(&VARIABLES) {
            let name = setting.rsplit('/').next().unwrap();
            assert!(page.contains(name), "{setting}");
        }
    }
}
