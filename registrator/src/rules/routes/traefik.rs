//! Labels of Traefik 2 and 3: routers, rules, service ports and middlewares. A route with an unsupported
//! middleware is rejected, because ignoring the middleware could expose the service.

use std::collections::{BTreeMap, BTreeSet};

use registrator_catalog::route::{Auth, Options, Route, add_header};

use super::{Claims, PortSelector, is_https, number, require, rule};
use crate::rules::labels::boolean;

const PREFIX: &str = "traefik.";
/// The public entry points, as Traefik's documentation names them. Others may be private.
const ENTRY_POINTS: [&str; 4] = ["web", "websecure", "http", "https"];
/// Middlewares that are safe to ignore: they affect neither access nor content.
const IGNORABLE: [&str; 11] = [
    "buffering",
    "circuitbreaker",
    "compress",
    "contenttype",
    "errors",
    "grpcweb",
    "inflightreq",
    "passtlsclientcert",
    "ratelimit",
    "redirectscheme",
    "retry",
];
/// 8: deeper nesting of middleware chains is treated as a cycle.
const CHAINS_MAX: usize = 8;

type OptionsByName<'a> = BTreeMap<String, BTreeMap<String, &'a str>>;

/// The effect of a router's middlewares and service on its routes.
#[derive(Default)]
struct MiddlewareEffects {
    /// Path prefixes to strip.
    prefixes: BTreeSet<String>,
    options: Options,
}

pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Claims) {
    let (mut routers, mut services, mut middlewares) = (
        OptionsByName::new(),
        OptionsByName::new(),
        OptionsByName::new(),
    );
    for (label, value) in labels {
        // Traefik's labels are case-insensitive.
        let lower = label.to_ascii_lowercase();
        let Some(key) = lower.strip_prefix(PREFIX) else {
            continue;
        };
        let parts: Vec<&str> = key.splitn(4, '.').collect();
        let tree = match parts.as_slice() {
            ["enable"] if boolean(value) == Some(false) => {
                return;
            }
            ["http", "routers", ..] => &mut routers,
            ["http", "services", ..] => &mut services,
            ["http", "middlewares", ..] => &mut middlewares,
            ["tcp" | "udp", "routers", _, "rule"] => {
                found.reject(label, "only HTTP routers are supported");
                continue;
            }
            ["frontend", ..] => {
                found.reject(label, "it is a label of Traefik 1");
                continue;
            }
            _ => continue,
        };
        if let [_, _, name, option] = parts.as_slice() {
            let options = tree.entry((*name).to_owned()).or_default();
            options.insert((*option).to_owned(), value);
        }
    }
    for (name, router) in &routers {
        let label = format!("traefik.http.routers.{name}.rule");
        let label = label.as_str();
        let Some(rule) = router.get("rule") else {
            found.reject(label, "it is missing");
            continue;
        };
        let mut effects = MiddlewareEffects::default();
        let names = router.get("middlewares").copied().unwrap_or_default();
        let known = apply(names, &middlewares, &mut effects, found, 0);
        let may_restrict =
            effects.options.auth.is_some() || (known.is_err() && !has_https_twin(router, &routers));
        let read = require_public(router).and_then(|()| {
            let port = port(router, &services, &mut effects.options)?;
            effects.options.priority = priority(router, rule, &routers)?;
            let routes = rule::routes(rule)?.into_iter().map(|route| {
                let options = effects.options.clone();
                stripped(Route { options, ..route }, &effects.prefixes)
            });
            known?;
            Ok((port, routes.collect::<Result<Vec<Route>, String>>()?))
        });
        match read {
            Ok((port, routes)) => routes
                .into_iter()
                .for_each(|route| found.claim(route, port.clone(), label)),
            Err(reason) => {
                found.reject(label, reason);
                match may_restrict.then(|| rule::routes(rule)) {
                    None => {}
                    Some(Ok(routes)) => found.restricted.extend(routes),
                    Some(Err(_)) => {
                        let reason = "it may restrict access to any address of the container";
                        found.default_auth = Some(found.closed(label, reason));
                    }
                }
            }
        }
    }
}

/// Whether the router is for plain HTTP, and another one serves its rule over HTTPS. That one then decides on access.
fn has_https_twin(router: &BTreeMap<String, &str>, all: &OptionsByName<'_>) -> bool {
    let is_on = |router: &BTreeMap<String, &str>, points: [&str; 2]| {
        router
            .get("entrypoints")
            .is_some_and(|point| points.contains(&point.trim()))
    };
    is_on(router, ["web", "http"])
        && all.values().any(|candidate| {
            candidate.get("rule") == router.get("rule") && is_on(candidate, ["websecure", "https"])
        })
}

/// Once a router of the container has a priority, the others get Traefik's default: the length of their rule.
fn priority(
    router: &BTreeMap<String, &str>,
    rule: &str,
    all: &OptionsByName<'_>,
) -> Result<i64, String> {
    match router.get("priority").map_or("0", |text| text.trim()) {
        "0" if all.values().any(|other| other.contains_key("priority")) => {
            Ok(i64::try_from(rule.len()).unwrap_or(i64::MAX))
        }
        text => text
            .parse()
            .map_err(|_| format!("its priority {text:?} is not an integer")),
    }
}

fn require_public(router: &BTreeMap<String, &str>) -> Result<(), String> {
    let points = router.get("entrypoints").copied().unwrap_or("web");
    let mut points = points.split(',').map(str::trim);
    match points.find(|point| !ENTRY_POINTS.contains(&point.to_ascii_lowercase().as_str())) {
        Some(invalid) => Err(format!(
            "its entry point {invalid} is not known; expected one of {}",
            ENTRY_POINTS.join(", ")
        )),
        None => Ok(()),
    }
}

/// Returns the port of the router's service, which defaults to the container's only service.
fn port(
    router: &BTreeMap<String, &str>,
    services: &OptionsByName<'_>,
    options: &mut Options,
) -> Result<PortSelector, String> {
    let named = router.get("service").map(|name| name.trim());
    let service = match (named, services.len()) {
        (Some(name), _) => {
            let own = name.to_ascii_lowercase();
            let own = own.strip_suffix("@docker").unwrap_or(&own);
            let service = services.get(own);
            Some(
                service.ok_or_else(|| {
                    format!("its service {name} is not defined on this container")
                })?,
            )
        }
        (None, 0) => None,
        (None, 1) => services.values().next(),
        (None, _) => {
            return Err("the container has several services, and the router names none".to_owned());
        }
    };
    let Some(service) = service else {
        return Ok(PortSelector::Lowest);
    };
    let scheme = service.get("loadbalancer.server.scheme").copied();
    options.https =
        is_https(scheme).map_err(|reason| format!("the scheme of its service: {reason}"))?;
    if service.contains_key("loadbalancer.server.url") {
        return Err("its service uses loadbalancer.server.url, which is not supported".to_owned());
    }
    match service.get("loadbalancer.server.port") {
        Some(text) => Ok(PortSelector::Number(number(text)?)),
        None => Ok(PortSelector::Lowest),
    }
}

/// Applies the named middlewares. Fails on one that may restrict access.
fn apply(
    names: &str,
    known: &OptionsByName<'_>,
    effects: &mut MiddlewareEffects,
    found: &mut Claims,
    depth: usize,
) -> Result<(), String> {
    if depth > CHAINS_MAX {
        return Err("its middleware chains form a cycle".to_owned());
    }
    for name in names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
    {
        let own = name.to_ascii_lowercase();
        let own = own.strip_suffix("@docker").unwrap_or(&own);
        let Some(options) = known.get(own) else {
            return Err(format!(
                "its middleware {name} is not defined on this container and may restrict access"
            ));
        };
        for (option, value) in options {
            let (kind, field) = option.split_once('.').unwrap_or((option, ""));
            match (kind, field) {
                ("stripprefix", "prefixes") => {
                    let paths = value
                        .split(',')
                        .map(|path| path.trim().trim_end_matches('/'));
                    effects.prefixes.extend(paths.map(str::to_owned));
                }
                ("stripprefix", _) => {}
                ("basicauth", _) => basic_auth(own, options, &mut effects.options, found),
                ("headers", "allowedhosts") => {
                    return Err(format!(
                        "its middleware {name} (headers.allowedhosts) is not supported"
                    ));
                }
                ("headers", field) => {
                    if let Err(reason) = header(field, value, options, &mut effects.options) {
                        found.ignore(&format!("traefik.http.middlewares.{own}.{option}"), reason);
                    }
                }
                // Every host with a certificate is redirected.
                ("redirectscheme", "scheme") if value.trim() == "https" => {}
                ("redirectscheme", "permanent") => {}
                ("chain", "middlewares") => apply(value, known, effects, found, depth + 1)?,
                (kind, _) if IGNORABLE.contains(&kind) => {
                    let label = format!("traefik.http.middlewares.{own}.{kind}");
                    found.ignore(&label, "is not applied");
                }
                (kind, _) => {
                    return Err(format!("its middleware {name} ({kind}) is not supported"));
                }
            }
        }
    }
    Ok(())
}

/// Applies the middleware `basicauth` with this name and these fields (Traefik documentation, "BasicAuth").
fn basic_auth(
    name: &str,
    fields: &BTreeMap<String, &str>,
    options: &mut Options,
    found: &mut Claims,
) {
    let label = format!("traefik.http.middlewares.{name}.basicauth");
    let mut auth = Auth::parse(fields.get("basicauth.users").copied().unwrap_or_default());
    for (field, value) in fields {
        match (field.trim_start_matches("basicauth."), boolean(value)) {
            ("users", _) | ("removeheader", Some(false)) => {}
            ("removeheader", Some(true)) => {
                options
                    .request_headers
                    .insert("authorization".to_owned(), String::new());
            }
            ("realm", _) => found.ignore(&format!("{label}.realm"), "is not applied"),
            (field, _) => auth = Err(format!("{field} is not supported")),
        }
    }
    let auth = auth.unwrap_or_else(|reason| found.closed(&label, reason));
    if let Err(reason) = require(&mut options.auth, auth) {
        found.closed(&label, reason);
    }
}

/// Applies one field of the middleware `headers`; `all` are its fields (Traefik documentation, "Headers").
fn header(
    field: &str,
    value: &str,
    all: &BTreeMap<String, &str>,
    options: &mut Options,
) -> Result<(), String> {
    let is_on = |field: &str| {
        all.get(&format!("headers.{field}"))
            .and_then(|text| boolean(text))
            == Some(true)
    };
    let (name, value) = match field.split_once('.').unwrap_or((field, "")) {
        ("customrequestheaders", name) => {
            return add_header(&mut options.request_headers, name, value)
                .map_err(|reason| reason.to_string());
        }
        ("customresponseheaders", name) => (name, value),
        ("framedeny" | "contenttypenosniff" | "browserxssfilter", _) if !is_on(field) => {
            return Ok(());
        }
        ("framedeny", _) if all.contains_key("headers.customframeoptionsvalue") => return Ok(()),
        ("framedeny", _) => ("x-frame-options", "DENY"),
        ("customframeoptionsvalue", _) => ("x-frame-options", value),
        ("contenttypenosniff", _) => ("x-content-type-options", "nosniff"),
        ("browserxssfilter", _) => ("x-xss-protection", "1; mode=block"),
        ("contentsecuritypolicy", _) => ("content-security-policy", value),
        ("referrerpolicy", _) => ("referrer-policy", value),
        ("permissionspolicy", _) => ("permissions-policy", value),
        ("stsincludesubdomains" | "stspreload" | "forcestsheader", _) => return Ok(()),
        ("stsseconds", _) => {
            let part = |field, text| if is_on(field) { text } else { "" };
            let extra = [
                part("stsincludesubdomains", "; includeSubDomains"),
                part("stspreload", "; preload"),
            ];
            (
                "strict-transport-security",
                &*format!("max-age={}{}", value.trim(), extra.concat()),
            )
        }
        _ => return Err("is not applied".to_owned()),
    };
    add_header(&mut options.response_headers, name, value).map_err(|reason| reason.to_string())
}

/// Traefik strips the first matching prefix. Only stripping the route's own path is supported here.
fn stripped(route: Route, prefixes: &BTreeSet<String>) -> Result<Route, String> {
    let path = route.path.trim_end_matches('/');
    let overlaps = |prefix: &&String| {
        !prefix.is_empty() && (prefix.starts_with(path) || path.starts_with(prefix.as_str()))
    };
    let overlapping: Vec<&String> = prefixes.iter().filter(overlaps).collect();
    match overlapping.as_slice() {
        [] => Ok(route),
        [prefix] if *prefix == path && !route.exact => Ok(route.with_strip()),
        [prefix, ..] => Err(format!(
            "stripprefix {prefix} differs from the route's path {}, which is not supported",
            route.path
        )),
    }
}
