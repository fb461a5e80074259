//! Reads `muster.route` and its options, for the whole container or for one named port.
//! A policy in muster's own form has the same options.

use std::collections::BTreeMap;

use catalog::route::{
    Access, Headers, Keep, Options, Redirect, Route, TIMEOUT_SECONDS_MAX, Tls, add_header,
    parse_size,
};

use super::effects::{BOTH_SCHEMES, Effects};
use super::policy::{Definitions, Fields};
use super::{Claims, NONE, PortSelector, options, redirect, tls};
use crate::rules::labels::boolean;
use crate::rules::scheme::{PREFIX, Scheme};

/// Labels of a route, below `route.`.
pub(crate) const ROUTE_LABELS: [&str; 19] = [
    "auth",
    "allow",
    "forward-auth",
    "forward-auth.headers",
    "rate-limit",
    "rate-limit.burst",
    "redirect",
    "redirect.permanent",
    "policy",
    "priority",
    "strip",
    "add-prefix",
    "timeout",
    "body-max",
    "tls",
    "certificate",
    "scheme",
    "compress",
    "sticky",
];
/// Route labels that are followed by a header name.
pub(crate) const HEADER_LABELS: [&str; 2] = ["request-header.", "response-header."];
/// The route labels that may protect a route.
const PROTECTIONS: [&str; 4] = ["auth", "allow", "forward-auth", "policy"];

/// Returns false if the labels disable all routes of the container.
pub(super) fn read(labels: &Fields, definitions: &Definitions, found: &mut Claims) -> bool {
    read_defaults(labels, definitions, found);
    for (label, value) in labels {
        let Some(key) = label.strip_prefix(PREFIX) else {
            continue;
        };
        let port_label = key
            .strip_prefix("ports.")
            .and_then(|rest| rest.split_once('.'));
        let (port, key) = match port_label {
            Some((name, key)) => (PortSelector::Named(name.to_owned()), key),
            None => (PortSelector::Only, key),
        };
        if let Some((name, _)) = port_label
            && key
                .strip_prefix("route.")
                .is_some_and(|key| PROTECTIONS.contains(&key))
            && !labels.contains_key(&format!("{PREFIX}ports.{name}.route"))
        {
            found.close_all(label, "its port has no route label");
        }
        if key != "route" {
            continue;
        }
        if value.trim().eq_ignore_ascii_case(NONE) && port == PortSelector::Only {
            return false;
        }
        claim(label, value, &port, labels, definitions, found);
    }
    true
}

/// Closes all routes of a container that has an unknown label or an invalid `muster.enable`.
pub(super) fn close_for_invalid_label(labels: &Fields, found: &mut Claims) {
    if found.claims.is_empty() {
        return;
    }
    let Some((label, reason)) = Scheme::new(labels).closing_label else {
        return;
    };
    // `Scheme` reports the reason.
    if found.closing_labels.insert(label.clone()) {
        let fault = format!("label {label} closes the route: correct or remove the label");
        found.faults.push(fault);
    }
    let reason = format!("correct or remove the label {label}: {reason}");
    found.defaults.access.close(&reason);
}

/// Closes all routes of a container whose protection is only an environment variable, as after a slip in a Compose file.
pub(super) fn close_for_variable(labels: &Fields, env: &[String], found: &mut Claims) {
    if found.claims.is_empty() {
        return;
    }
    let is_misplaced = |(name, value): &(&str, &str)| {
        let name = dotted(name);
        !value.is_empty()
            && is_protection(&name)
            && labels.keys().all(|label| dotted(label) != name)
    };
    let mut variables = env.iter().filter_map(|variable| variable.split_once('='));
    if let Some((name, _)) = variables.find(is_misplaced) {
        let remedy = "a protection must be a label; move the variable to the labels, or remove it";
        found
            .faults
            .push(format!("variable {name} closes the route: {remedy}"));
        found
            .defaults
            .access
            .close(&format!("variable {name}: {remedy}"));
    }
}

/// The name of a label or variable in lower case, with dots between all its words.
fn dotted(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// Whether a [`dotted`] name is that of a label that protects a route.
fn is_protection(name: &str) -> bool {
    let has_option = |option: &&str| name.ends_with(&format!(".route.{}", dotted(option)));
    (name.starts_with(PREFIX) && PROTECTIONS.iter().any(has_option))
        || (name.starts_with("traefik.http.routers.") && name.ends_with(".middlewares"))
}

/// Reads the protections below `muster.route.`, which cover all routes of the container.
fn read_defaults(labels: &Fields, definitions: &Definitions, found: &mut Claims) {
    let label = format!("{PREFIX}route");
    let mut fields = below(&label, labels);
    found.default_auth = match fields.remove("auth").map(|text| options::password(&text)) {
        Some(Ok(options)) => options.access,
        Some(Err(reason)) => Access::closed(&found.closed(&format!("{label}.auth"), reason)),
        None => Access::Open,
    };
    // A redirect belongs to the label's own routes.
    fields.retain(|key, _| !matches!(key.as_str(), "redirect" | "redirect.permanent"));
    let mut effects = Effects::default();
    // The other options too, and their errors are reported with those routes.
    if let Err(reason) = apply(&label, &fields, definitions, &mut effects, found, 0)
        && !labels.contains_key(&label)
    {
        found.faults.push(format!("label {label}: {reason}"));
    }
    if fields.contains_key("tls") && effects.tls.tls.is_none() {
        let reason = "it or another option is invalid, so the route could be served without TLS";
        effects
            .options
            .access
            .close(&format!("{label}.tls: {reason}"));
    }
    found.tls = effects.tls;
    found.defaults = effects.options;
}

fn below(label: &str, labels: &Fields) -> Fields {
    let prefix = format!("{label}.");
    let all = labels.iter();
    all.filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?.to_owned(), value.clone())))
        .collect()
}

fn claim(
    label: &str,
    list: &str,
    port: &PortSelector,
    labels: &Fields,
    definitions: &Definitions,
    found: &mut Claims,
) {
    let (fields, mut effects) = (below(label, labels), Effects::default());
    let applied = apply(label, &fields, definitions, &mut effects, found, 0);
    if let Some(sticky) = &mut effects.options.sticky
        && sticky.cookie == options::cookie_name("")
    {
        sticky.cookie = options::cookie_name(list);
    }
    let mut all = Vec::new();
    for text in list.split(',') {
        let mut route = match Route::parse(text) {
            Ok(route) => route,
            Err(reason) => {
                let meant = nearest(text).filter(|_| effects.options.access.is_protected());
                found.restricted.extend(meant.map(|route| Route {
                    options: effects.options.clone(),
                    ..route
                }));
                found.reject(label, format!("{text:?} {reason}"));
                continue;
            }
        };
        let routes = applied.clone();
        match routes.and_then(|()| effects.routes(route.clone(), &BOTH_SCHEMES, label, found)) {
            Ok(routes) => all.extend(routes),
            Err(reason) => {
                route.options = effects.options.clone();
                found
                    .restricted
                    .extend(route.options.access.is_protected().then_some(route));
                found.reject(label, reason);
            }
        }
    }
    let has_certificate = |route: &Route| route.options.certificate.is_some();
    if fields.contains_key("certificate") && !all.is_empty() && !all.iter().any(has_certificate) {
        let reason = "it covers none of the hosts, so each gets a certificate of its own";
        found
            .faults
            .push(format!("label {label}.certificate: {reason}"));
    }
    // With `a.test,a.test/old` and the target `/new`, the redirect is meant for the second route only.
    let replaces = |route: &Route| route.options.redirect.is_some() && !route.exact;
    if fields.contains_key("redirect") && all.iter().any(replaces) {
        all.retain(|route| !route.exact);
    }
    for route in all {
        found.claim(route, port.clone(), label);
    }
}

/// A route that covers what an invalid one may mean; `None` if its host is invalid.
fn nearest(text: &str) -> Option<Route> {
    let text = text.trim().trim_matches(['"', '\'', '`']);
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let host = host.split(':').next()?;
    let mut starts = (2..=path.len()).rev().filter_map(|end| path.get(..end));
    let longest = starts.find_map(|start| Route::new(host, start.trim_end_matches('/')).ok());
    longest.or_else(|| Route::new(host, "/").ok())
}

/// Applies the options below a route label or of a policy. An invalid option that may restrict access closes the route;
/// any other is an error.
pub(super) fn apply(
    label: &str,
    fields: &Fields,
    definitions: &Definitions,
    effects: &mut Effects,
    found: &mut Claims,
    depth: usize,
) -> Result<(), String> {
    for (key, value) in fields {
        let label = format!("{label}.{key}");
        let field = |name: &str| fields.get(&format!("{key}.{name}")).map(|text| text.trim());
        let more = match key.as_str() {
            "auth" => options::password(value),
            "allow" => options::allow(value),
            "forward-auth" => {
                options::forward_auth(value, field("headers").unwrap_or_default(), Headers::new())
            }
            "rate-limit" => rate_limit(value, field("burst")),
            "redirect" => redirect(value, field("permanent")).map(|rule| {
                effects.redirects.insert(0, rule);
                Options::default()
            }),
            "policy" => policies(value, definitions, effects, found, depth),
            _ if HEADER_LABELS.iter().any(|kind| key.starts_with(kind)) => continue,
            _ if !ROUTE_LABELS.contains(&key.as_str()) => {
                let near = syntax::spelling::nearest(key, ROUTE_LABELS.into_iter());
                let fix = if key.contains(':') {
                    "; write = between the name and the value".to_owned()
                } else {
                    near.map(|name| format!("; did you mean {name}?"))
                        .unwrap_or_default()
                };
                Err(format!(
                    "an unknown option may be a misspelled protection{fix}"
                ))
            }
            _ => match key.split_once('.') {
                Some((parent, _)) if !fields.contains_key(parent) => {
                    Err(format!("the option {parent} is missing"))
                }
                _ => continue,
            },
        };
        effects.add(more, &label, found);
    }
    apply_plain(fields, effects)
}

fn policies(
    names: &str,
    definitions: &Definitions,
    effects: &mut Effects,
    found: &mut Claims,
    depth: usize,
) -> Result<Options, String> {
    if options::items(names).next().is_none() {
        return Err("it names no policy".to_owned());
    }
    for name in options::items(names) {
        let policy = definitions.policy(name, found)?;
        policy.apply(name, definitions, effects, found, depth)?;
    }
    Ok(Options::default())
}

/// Parses `100/s`, `5/m` or `20/10m`. Without a burst, all requests of a period may arrive at once.
fn rate_limit(text: &str, burst: Option<&str>) -> Result<Options, String> {
    let parts = text.split_once('/');
    let (requests, period) =
        parts.ok_or_else(|| format!("{text:?} is not a rate such as 100/s"))?;
    let period = match period.trim().to_ascii_lowercase().as_str() {
        "s" | "sec" | "second" => "1s".to_owned(),
        "m" | "min" | "minute" => "1m".to_owned(),
        "h" | "hour" => "1h".to_owned(),
        other => other.to_owned(),
    };
    options::rate_limit(requests, &period, burst.unwrap_or(requests))
}

/// A target without a path keeps the request's; one that ends with `*` keeps what follows the route's path.
fn redirect(text: &str, permanent: Option<&str>) -> Result<redirect::Rule, String> {
    let to = options::target(text);
    let has_path = to
        .split_once("//")
        .is_none_or(|(_, rest)| rest.contains(['/', '?', '#']));
    let (to, keep) = match to.strip_suffix('*') {
        Some(to) => (to.to_owned(), Keep::Rest),
        None if has_path => (to, Keep::Nothing),
        None => (to, Keep::All),
    };
    let permanent = permanent.map_or(Some(false), boolean);
    redirect::Rule::target(Redirect {
        to,
        keep,
        permanent: permanent.ok_or("its option permanent is not true or false")?,
    })
}

/// Applies the options that cannot restrict access. They replace those of a policy.
fn apply_plain(fields: &BTreeMap<String, String>, effects: &mut Effects) -> Result<(), String> {
    let option = |key: &str| fields.get(key).map(|text| text.trim());
    let invalid = |key: &str, text: &str, expected: &str| {
        format!("its option {key}: {text:?} is not {expected}")
    };
    if let Some(text) = option("timeout") {
        let seconds = syntax::duration::parse_setting(text)
            .and_then(|duration| u32::try_from(duration.as_secs()).ok());
        let seconds = seconds.filter(|seconds| (1..=TIMEOUT_SECONDS_MAX).contains(seconds));
        let expected = "a duration from 1s to 24h";
        effects.timeout_seconds = Some(seconds.ok_or_else(|| invalid("timeout", text, expected))?);
    }
    if let Some(text) = option("body-max") {
        let expected = "a size such as 64m, or 0 for no limit";
        effects.body_bytes_max =
            Some(parse_size(text).ok_or_else(|| invalid("body-max", text, expected))?);
    }
    let options = &mut effects.options;
    if let Some(text) = option("priority") {
        options.priority = text
            .parse()
            .map_err(|_| invalid("priority", text, "an integer"))?;
    }
    if let Some(text) = option("tls") {
        options.tls = match text.to_ascii_lowercase().as_str() {
            "auto" => Tls::Auto,
            "optional" => Tls::Optional,
            "required" => Tls::Required,
            _ => return Err(invalid("tls", text, "auto, optional or required")),
        };
        effects.tls.tls = Some(options.tls);
    }
    if let Some(text) = option("certificate") {
        let expected = "none or a wildcard such as *.example.com";
        effects.tls.certificates =
            tls::certificates(text).ok_or_else(|| invalid("certificate", text, expected))?;
    }
    if let Some(text) = option("scheme") {
        (options.https, options.http2) =
            options::scheme(text).map_err(|reason| format!("its option scheme: {reason}"))?;
    }
    if let Some(text) = option("add-prefix") {
        options.prefix =
            options::prefix(text).map_err(|_| invalid("add-prefix", text, "a path such as /v2"))?;
    }
    if let Some(text) = option("sticky") {
        let cookie = match boolean(text) {
            Some(is_on) => is_on.then(|| options::cookie_name("")),
            None => Some(text.to_owned()),
        };
        options.sticky = cookie.as_deref().map(options::sticky).transpose()?;
    }
    for (kind, headers) in HEADER_LABELS
        .iter()
        .zip([&mut options.request_headers, &mut options.response_headers])
    {
        for (key, value) in fields {
            if let Some(name) = key.strip_prefix(kind) {
                add_header(headers, name, value).map_err(|reason| reason.to_string())?;
            }
        }
    }
    for (key, flag) in [
        ("strip", &mut effects.strip),
        ("compress", &mut options.compress),
    ] {
        if let Some(text) = option(key) {
            *flag = boolean(text).ok_or_else(|| invalid(key, text, "true or false"))?;
        }
    }
    Ok(())
}
