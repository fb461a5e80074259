//! Reads routes from the environment variables of nginx-proxy (`VIRTUAL_HOST` and others).
//! The variables of its ACME companion are reported as ignored.

use registrator_catalog::route::{Options, Route, Tls};

use super::{Claims, PortSelector, host, is_https, number};

pub(super) fn read(env: &[String], found: &mut Claims) {
    if get(env, "VIRTUAL_HOST_MULTIPORTS").is_some() {
        let reason = "is not supported; use the labels muster.ports.<name>.route instead";
        found.reject("VIRTUAL_HOST_MULTIPORTS", reason);
    }
    let Some(hosts) = get(env, "VIRTUAL_HOST") else {
        return;
    };
    let parsed = match host_options(env) {
        Ok(parsed) => parsed,
        Err((name, reason)) => return found.reject(name, reason),
    };
    for text in hosts.split(',').filter(|text| !text.trim().is_empty()) {
        match host(text).and_then(|host| Route::new(&host, parsed.path)) {
            Ok(mut route) => {
                route.exact = parsed.exact;
                route.options = parsed.options.clone();
                if parsed.strip {
                    route = route.with_strip();
                }
                found.claim(route, parsed.port.clone(), "VIRTUAL_HOST");
            }
            Err(reason) => found.reject("VIRTUAL_HOST", format!("{text:?} {reason}")),
        }
    }
    for name in ["LETSENCRYPT_HOST", "ACME_HOST"] {
        if get(env, name).is_some() {
            found.ignore(name, "orders no certificate");
        }
    }
}

/// The last value of a variable, if it has one.
fn get<'a>(env: &'a [String], name: &str) -> Option<&'a str> {
    let mut pairs = env.iter().rev().filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    Some(value.trim()).filter(|value| !value.is_empty())
}

/// Settings shared by all hosts in `VIRTUAL_HOST`.
struct HostOptions<'a> {
    path: &'a str,
    exact: bool,
    strip: bool,
    port: PortSelector,
    options: Options,
}

fn host_options(env: &[String]) -> Result<HostOptions<'_>, (&'static str, String)> {
    let get = |name| get(env, name);
    if let Some(text) = get("NETWORK_ACCESS").filter(|text| *text != "external") {
        let reason =
            format!("{text} is not supported, and ignoring it would make the service public");
        return Err(("NETWORK_ACCESS", reason));
    }
    let options = Options {
        https: is_https(get("VIRTUAL_PROTO")).map_err(|reason| ("VIRTUAL_PROTO", reason))?,
        tls: match get("HTTPS_METHOD") {
            Some("noredirect" | "nohttps") => Tls::Optional,
            Some("nohttp") => Tls::Required,
            _ => Tls::Auto,
        },
        ..Options::default()
    };
    let path = get("VIRTUAL_PATH").unwrap_or("/");
    // An nginx location modifier may precede the path.
    let (exact, path) = match path.strip_prefix('=') {
        Some(path) => (true, path.trim()),
        None => (false, path),
    };
    if path.starts_with('~') {
        return Err(("VIRTUAL_PATH", "patterns are not supported".to_owned()));
    }
    let strip = match get("VIRTUAL_DEST") {
        None => false,
        Some("/") if !exact => true,
        Some(text) => {
            let reason = format!("{text:?} is not supported, only / is");
            return Err(("VIRTUAL_DEST", reason));
        }
    };
    let port = match get("VIRTUAL_PORT") {
        None => PortSelector::OnlyOr80,
        Some(text) => {
            PortSelector::Number(number(text).map_err(|reason| ("VIRTUAL_PORT", reason))?)
        }
    };
    Ok(HostOptions {
        path,
        exact,
        strip,
        port,
        options,
    })
}
