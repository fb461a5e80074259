//! Reads routes from the variables (`VIRTUAL_HOST` and others) and labels of nginx-proxy and its ACME companion. The
//! environment also belongs to the service, so only their names count.

use std::collections::BTreeMap;

use catalog::certificate::{self, NONE};
use catalog::route::{Keep, Options, Redirect, Route, Tls};

use super::mixed::Binds;
use super::policy::Policy;
use super::settings::Settings;
use super::{Claims, Context, EntryPoints, PortSelector, host, number, options, tls};
use crate::rules::scheme::spelling::is_typo;

/// Beginnings of the variables' names (nginx-proxy documentation, "Configuration summary").
const VARIABLES: [&str; 12] = [
    "ACME_",
    "CERT_NAME",
    "ENABLE_HTTP_ON_MISSING_CERT",
    "EXTERNAL_HTTPS_PORT",
    "EXTERNAL_HTTP_PORT",
    "HSTS",
    "HTTPS_METHOD",
    "LETSENCRYPT_",
    "NETWORK_ACCESS",
    "SERVER_TOKENS",
    "SSL_POLICY",
    "VIRTUAL_",
];
/// Python's variables, which many images set.
const FOREIGN_VARIABLES: &str = "VIRTUAL_ENV";
const ACCESS: &str = "NETWORK_ACCESS";
/// On nginx-proxy's own container, it sets [`ACCESS`] for the sites without one.
pub(crate) const DEFAULT_ACCESS: &str = "DEFAULT_NETWORK_ACCESS";
const LABELS: &str = "com.github.nginx-proxy.nginx-proxy.";
/// Labels that cannot restrict access.
const IGNORABLE: [&str; 8] = [
    "debug-endpoint",
    "http2.enable",
    "http3.enable",
    "keepalive",
    "loadbalance",
    "non-get-redirect",
    "ocsp-stapling.enable",
    "trust-default-cert",
];
const NOTE: &str = "files in nginx-proxy's container are not read: passwords (htpasswd/), CA files for client certificates \
    (certs/*.ca.crt) and vhost.d/ do not apply. Move passwords into the label muster.route.auth";
const HSTS_NOTE: &str = "nginx-proxy sends an HSTS header with HTTPS by default, and muster does not; to keep it, set the label \
    muster.route.response-header.Strict-Transport-Security=max-age=31536000";

/// Whether a container with these variables is an nginx-proxy that keeps the public from its sites by default.
pub(crate) fn limits_sites(env: &[String]) -> bool {
    let mut variables = env.iter().filter_map(|pair| pair.split_once('='));
    variables.any(|(name, value)| name == DEFAULT_ACCESS && !["", "external"].contains(&value))
}

/// What a container's variables define for all containers of the engine.
pub(super) fn shared(env: &[String]) -> Option<(String, Policy)> {
    limits_sites(env).then(|| (DEFAULT_ACCESS.to_owned(), Policy::default()))
}

pub(super) fn read(
    labels: &BTreeMap<String, String>,
    env: &[String],
    context: &Context,
    found: &mut Claims,
) {
    let is_ours = |name: &str| {
        VARIABLES.iter().any(|start| name.starts_with(start))
            && !name.starts_with(FOREIGN_VARIABLES)
    };
    let variables = env.iter().filter_map(|pair| pair.split_once('='));
    let is_mistyped = |(name, value): &(&str, &str)| {
        let upper = name.to_ascii_uppercase();
        *name != ACCESS && *value == "internal" && (upper == ACCESS || is_typo(&upper, ACCESS))
    };
    if let Some((name, _)) = variables.clone().find(is_mistyped) {
        found
            .defaults
            .access
            .close(&format!("{name}: did you mean {ACCESS}?"));
        let reason = format!("closes the routes; did you mean {ACCESS}?");
        found.shared.insert(format!("{name} {reason}"));
        found.ignore(name, reason);
    }
    let variables = variables.filter(|(name, _)| is_ours(name));
    let labels = labels.iter().filter(|(label, _)| label.starts_with(LABELS));
    let all = variables.chain(labels.map(|(label, value)| (label.as_str(), value.as_str())));
    let settings = Settings::new(all.map(|(name, value)| (name.to_owned(), name, value)));
    // An empty value is an unset one.
    for (key, _) in settings
        .unread("")
        .iter()
        .filter(|(_, setting)| setting.value.is_empty())
    {
        settings.take(key);
    }
    let (hosts, multiports) = (
        get(&settings, "VIRTUAL_HOST"),
        get(&settings, "VIRTUAL_HOST_MULTIPORTS"),
    );
    if multiports.is_some() {
        let reason = "is not supported; use the labels muster.ports.<name>.route instead";
        found.reject("VIRTUAL_HOST_MULTIPORTS", reason);
    }
    match hosts {
        Some(hosts) => claim(hosts, &settings, context, found),
        // nginx-proxy ignores such a container, but another kind of label may have replaced `VIRTUAL_HOST`.
        None if multiports.is_none() => return guard_other_kinds(&settings, found),
        None if settings.peek("NETWORK_ACCESS") == Some("internal") => {
            found.hide(Vec::new(), "NETWORK_ACCESS is internal", Binds::All);
        }
        None => {}
    }
    settings.report_unread(found);
}

/// Passes on the restrictions of a container that has no host name for nginx-proxy.
fn guard_other_kinds(settings: &Settings<'_>, found: &mut Claims) {
    let mut guard = Options::default();
    if settings.peek(ACCESS) == Some("internal") {
        guard.access.inherit(&options::private_clients());
    }
    // An application may have a variable of that name for its own purposes.
    let is_internal = |text: &str| {
        let word = text.trim_matches([' ', '"', '\'']).to_ascii_lowercase();
        word == "internal" || is_typo(&word, "internal")
    };
    let is_meant = |name: &&str| *name != ACCESS || settings.peek(ACCESS).is_some_and(is_internal);
    if let Some(name) = restriction(settings).filter(is_meant) {
        guard.access.close(&format!("{name} may restrict access"));
    }
    if guard.access.is_protected() {
        found.guard_all(&guard, Binds::All);
    }
}

fn claim(hosts: &str, settings: &Settings<'_>, context: &Context, found: &mut Claims) {
    found.notes.insert(NOTE.to_owned());
    let closure = restriction(settings)
        .map(|name| found.closed(name, "it is not supported and may restrict access"))
        .or_else(|| default_restriction(settings, context, found));
    let is_internal = settings.peek("NETWORK_ACCESS") == Some("internal");
    // A restricted route that cannot be expressed may overlap any other route of the container.
    let reject = |found: &mut Claims, name: &str, reason: String| {
        let cause = "it may restrict access to any address of the container";
        if is_internal {
            found.close_all("NETWORK_ACCESS", cause);
        }
        if let Some(closure) = &closure {
            found.default_auth.close(closure);
        }
        found.reject(name, reason);
    };
    let own_ports = own_ports(settings, &context.entry_points);
    let mut parsed = match host_options(settings) {
        Ok(parsed) => parsed,
        Err((name, reason)) => return reject(found, name, reason),
    };
    if let Some(closure) = &closure {
        parsed.options.access.close(closure);
    }
    if is_internal {
        parsed.options.access.inherit(&options::private_clients());
    }
    if parsed.options.tls != Tls::Optional && settings.peek("HSTS").is_none() {
        found.notes.insert(HSTS_NOTE.to_owned());
    }
    let ordered = ordered_names(hosts, settings, found);
    if own_ports.needs_tls {
        parsed.options.tls = Tls::Required;
    }
    for text in hosts.split(',').filter(|text| !text.trim().is_empty()) {
        match host(text).and_then(|host| Route::new(&host, parsed.path)) {
            Ok(mut route) => {
                route.exact = parsed.exact;
                route.options = parsed.options.clone();
                if !ordered.contains(&route.host) {
                    let wildcard = tls::certificate(&ordered, &route.host);
                    route.options.certificate = wildcard.or_else(|| Some(NONE.to_owned()));
                }
                let to_slash = slash_redirect(&route);
                if parsed.strip {
                    route = route.with_strip();
                }
                match &own_ports.private {
                    Some(reason) => skip(route, reason, found),
                    None => {
                        for route in [route].into_iter().chain(to_slash) {
                            found.claim(route, parsed.port.clone(), "VIRTUAL_HOST");
                        }
                    }
                }
            }
            Err(reason) => reject(found, "VIRTUAL_HOST", format!("{text:?} {reason}")),
        }
    }
}

/// Closes a site that relies on nginx-proxy's default. A limit would end unnoticed together with that container.
fn default_restriction(
    settings: &Settings<'_>,
    context: &Context,
    found: &mut Claims,
) -> Option<String> {
    let relies = get(settings, ACCESS).is_none()
        && !context
            .definitions
            .of_containers(DEFAULT_ACCESS, found)
            .is_empty();
    let reason = "nginx-proxy's container has it; give this container NETWORK_ACCESS=internal, or =external for all clients";
    relies.then(|| found.closed(DEFAULT_ACCESS, reason))
}

/// nginx redirects `/shop` to a proxied location `/shop/`, with the query.
fn slash_redirect(route: &Route) -> Option<Route> {
    let path = route.path.strip_suffix('/').filter(|path| !path.is_empty());
    let path = path.filter(|_| !route.exact && !route.options.access.is_closed())?;
    let options = Options {
        tls: route.options.tls,
        certificate: route.options.certificate.clone(),
        access: route.options.access.clone(),
        redirect: Some(Redirect {
            to: route.path.clone(),
            keep: Keep::Rest,
            permanent: true,
        }),
        ..Options::default()
    };
    Some(Route {
        exact: true,
        options,
        ..Route::new(&route.host, path).ok()?
    })
}

/// What `EXTERNAL_HTTP_PORT` and `EXTERNAL_HTTPS_PORT` mean for the proxy's public ports.
struct OwnPorts {
    /// Why the hosts get no route.
    private: Option<String>,
    /// Whether only HTTPS is public.
    needs_tls: bool,
}

/// A port of the container's own may be private, like an entry point of Traefik, unless the operator has named it.
fn own_ports(settings: &Settings<'_>, public: &EntryPoints) -> OwnPorts {
    let own = |name: &'static str, usual: u16| {
        let port = number(settings.peek(name)?).ok();
        let port = port.filter(|port| *port != usual)?;
        settings.take(name);
        public
            .kind(&port.to_string())
            .is_none()
            .then_some((name, port))
    };
    let (http, https) = (
        own("EXTERNAL_HTTP_PORT", 80),
        own("EXTERNAL_HTTPS_PORT", 443),
    );
    let method = settings.peek("HTTPS_METHOD").map(str::to_ascii_lowercase);
    let has_certificate = ["ACME_HOST", "LETSENCRYPT_HOST", "CERT_NAME"]
        .iter()
        .any(|name| settings.peek(name).is_some_and(|value| !value.is_empty()));
    let private = match method.as_deref() {
        Some("nohttps") => http,
        Some("nohttp") => https,
        Some("noredirect") if http.is_none() => None,
        _ => https.or(http.filter(|_| !has_certificate)),
    };
    OwnPorts {
        private: private.map(|(name, port)| {
            format!(
                "its port {port} in {name} may be private; if it is public, set --traefik-entry-points {port}=https (or =http)"
            )
        }),
        needs_tls: http.is_some(),
    }
}

/// Leaves out the route of a private port.
fn skip(route: Route, reason: &str, found: &mut Claims) {
    found.reject("VIRTUAL_HOST", reason);
    let cause = format!("{route} has a port of its own");
    found.hide(vec![route.clone()], &cause, Binds::Foreign);
    found
        .restricted
        .extend(route.options.access.is_protected().then_some(route));
}

/// The names for which acme-companion orders a trusted certificate that nginx-proxy serves.
fn ordered_names(hosts: &str, settings: &Settings<'_>, found: &mut Claims) -> Vec<String> {
    let either = |new: &'static str, old: &'static str| {
        let [new, old] = [new, old].map(|name| Some((name, get(settings, name)?)));
        new.or(old)
    };
    // The account is that of --acme, and each name gets a certificate of its own.
    either("ACME_EMAIL", "LETSENCRYPT_EMAIL");
    either(
        "ACME_SINGLE_DOMAIN_CERTS",
        "LETSENCRYPT_SINGLE_DOMAIN_CERTS",
    );
    let is_test =
        get(settings, "LETSENCRYPT_TEST").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let Some((variable, list)) = either("ACME_HOST", "LETSENCRYPT_HOST") else {
        return Vec::new();
    };
    if is_test {
        let text = "LETSENCRYPT_TEST orders nothing; for test certificates, use --acme-directory staging without it";
        found.notes.insert(text.to_owned());
    }
    if is_test
        || settings
            .peek("HTTPS_METHOD")
            .is_some_and(|text| text.eq_ignore_ascii_case("nohttps"))
    {
        return Vec::new();
    }
    found.notes.insert(tls::ACME_NOTE.to_owned());
    let served: Vec<String> = hosts
        .split(',')
        .filter_map(|text| host(text).ok())
        .collect();
    let mut names = Vec::new();
    for text in options::items(list) {
        match host(text) {
            Ok(name) if served.iter().any(|host| certificate::covers(&name, host)) => {
                names.push(name);
            }
            _ => found.ignore(
                variable,
                format!("orders nothing for {text:?}, which is not in VIRTUAL_HOST"),
            ),
        }
    }
    names
}

/// The name of a setting that may restrict access.
fn restriction<'a>(settings: &Settings<'a>) -> Option<&'a str> {
    if get(settings, "NETWORK_ACCESS").is_some_and(|text| !["external", "internal"].contains(&text))
    {
        return Some("NETWORK_ACCESS");
    }
    let mut labels = settings.unread(LABELS).into_iter();
    let (_, setting) = labels.find(|(key, setting)| {
        !IGNORABLE.contains(key) && (*key, setting.value) != ("ssl_verify_client", "off")
    })?;
    settings.take(setting.name);
    Some(setting.name)
}

/// Reads a variable, if it has a value.
fn get<'a>(settings: &Settings<'a>, name: &str) -> Option<&'a str> {
    settings.take(name).filter(|value| !value.is_empty())
}

/// Settings shared by all hosts in `VIRTUAL_HOST`.
struct HostOptions<'a> {
    path: &'a str,
    exact: bool,
    strip: bool,
    port: PortSelector,
    options: Options,
}

fn host_options<'a>(settings: &Settings<'a>) -> Result<HostOptions<'a>, (&'static str, String)> {
    let get = |name| get(settings, name);
    let is_off = |text: &str| text.eq_ignore_ascii_case("false") || text == "0";
    let needs_certificate = get("ENABLE_HTTP_ON_MISSING_CERT").is_some_and(is_off);
    let method = settings
        .peek("HTTPS_METHOD")
        .unwrap_or("redirect")
        .to_ascii_lowercase();
    let tls = match method.as_str() {
        "noredirect" | "nohttps" => Some(Tls::Optional),
        "nohttp" => Some(Tls::Required),
        "redirect" if needs_certificate => Some(Tls::Required),
        "redirect" => Some(Tls::Auto),
        _ => None,
    };
    let (https, http2) = options::scheme(get("VIRTUAL_PROTO").unwrap_or("http"))
        .map_err(|reason| ("VIRTUAL_PROTO", reason))?;
    let mut options = Options {
        https,
        http2,
        // An unknown method stays unread, and so is reported.
        tls: tls.inspect(|_| _ = get("HTTPS_METHOD")).unwrap_or_default(),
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
        Some(_) if exact => {
            return Err((
                "VIRTUAL_DEST",
                "it is not supported for an exact path".to_owned(),
            ));
        }
        Some(text) => {
            options.prefix = options::prefix(text).map_err(|reason| ("VIRTUAL_DEST", reason))?;
            true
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
