//! Labels of Traefik 2 and 3: routers, their rules and their services. A router with a setting that may restrict access
//! and cannot be applied gets closed routes. `rule.rs` parses rules, and `middlewares.rs` applies middlewares.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::Route;

use super::middlewares::{self, Effects, local_name};
use super::settings::Settings;
use super::{Claims, PLAIN_HTTP, PortSelector, is_https, number, rule};

const PREFIX: &str = "traefik.";
/// The public entry points, as Traefik's documentation names them. Others may be private.
const PLAIN_POINTS: [&str; 2] = ["web", "http"];
const TLS_POINTS: [&str; 2] = ["websecure", "https"];
/// Beginnings of router settings that cannot restrict access.
const IGNORABLE: [&str; 4] = [
    "observability.",
    "rulesyntax",
    "tls.certresolver",
    "tls.domains",
];
/// The values that Traefik reads as true (Go's `strconv.ParseBool`), and as false.
const TRUE: [&str; 6] = ["1", "t", "T", "true", "True", "TRUE"];
const FALSE: [&str; 6] = ["0", "f", "F", "false", "False", "FALSE"];

const NOTE: &str = "Traefik's own configuration is not read: middlewares and TLS options on its entry points, its \
    constraints and exposedByDefault=false do not apply. Move passwords into labels, and see --require-traefik-enable";

/// `needs_enable` is Traefik's `exposedByDefault=false`.
pub(super) fn read(labels: &BTreeMap<String, String>, needs_enable: bool, found: &mut Claims) {
    // Traefik's labels are case-insensitive.
    let settings = Settings::new(labels.iter().filter_map(|(label, value)| {
        let key = label.to_ascii_lowercase().strip_prefix(PREFIX)?.to_owned();
        Some((key, label.as_str(), value.as_str()))
    }));
    let routers = settings.groups("http.routers.");
    match settings.take("enable") {
        Some(value) if FALSE.contains(&value) => return,
        Some(value) if !TRUE.contains(&value) => {
            let reason = format!("{value:?} is not true, which disables all labels for Traefik");
            return found.reject("traefik.enable", reason);
        }
        Some(_) if routers.is_empty() => {
            found.ignore(
                "traefik.enable",
                "gives no route without a router that has a rule",
            );
        }
        None if needs_enable && !settings.below("").is_empty() => {
            let reason = "it is missing, and --require-traefik-enable is set";
            return found.reject("traefik.enable", reason);
        }
        _ => {}
    }
    for name in &routers {
        found.notes.insert(NOTE);
        let router = Router {
            name,
            all: &routers,
            settings: &settings,
        };
        router.claim(found);
    }
    for (key, setting) in settings.unread("") {
        let reason = match key.split('.').collect::<Vec<_>>()[..] {
            ["tcp" | "udp", "routers", _, "rule"] => "only HTTP routers are supported",
            ["frontend", ..] => "it is a label of Traefik 1",
            _ => continue,
        };
        settings.take(key);
        found.reject(setting.name, reason);
    }
    settings.report_unread(found);
}

#[derive(Clone, Copy)]
struct Router<'s> {
    name: &'s str,
    /// The names of all routers of the container.
    all: &'s BTreeSet<&'s str>,
    settings: &'s Settings<'s>,
}

impl<'s> Router<'s> {
    fn key(&self, option: &str) -> String {
        format!("http.routers.{}.{option}", self.name)
    }

    fn take(&self, option: &str) -> Option<&'s str> {
        self.settings.take(&self.key(option))
    }

    fn peek(&self, option: &str) -> Option<&'s str> {
        self.settings.peek(&self.key(option))
    }

    fn siblings(self) -> impl Iterator<Item = Self> {
        self.all.iter().map(move |name| Self { name, ..self })
    }

    fn claim(self, found: &mut Claims) {
        let label = format!("{PREFIX}{}", self.key("rule"));
        let Some(rule) = self.take("rule") else {
            return found.reject(&label, "it is missing");
        };
        let mut effects = Effects::default();
        let names = self.take("middlewares").unwrap_or_default();
        let applied = middlewares::apply(names, self.settings, &mut effects, found, 0);
        let service = self.service_name();
        // From Traefik 3.7 on, a service has middlewares too.
        let of_service = service.iter().flatten().find_map(|name| {
            self.settings
                .take(&format!("http.services.{name}.middlewares"))
        });
        let applied = applied.and(middlewares::apply(
            of_service.unwrap_or_default(),
            self.settings,
            &mut effects,
            found,
            0,
        ));
        let (public, priority) = (self.require_public(), self.priority(rule));
        // Traefik keeps these requests from the container. A router that only redirects HTTP does not count.
        if public.is_ok()
            && service.is_err()
            && !effects.redirects
            && !self.is_only_on(PLAIN_POINTS)
        {
            found
                .restricted
                .extend(rule::routes(rule).unwrap_or_default());
        }
        let own_service = service.clone().unwrap_or_default();
        let service = service.and_then(|name| self.service(name.as_deref()));
        self.report_tls(found);
        let mut restriction = self
            .unknown_restriction(own_service.as_deref())
            .or(applied.err());
        // The HTTP router of such a pair usually redirects, and the other one decides on access.
        let redirect = restriction.take_if(|_| self.has_https_twin());
        if let Some(reason) = restriction {
            effects.options.auth = Some(found.closed(&label, reason));
        }
        let read = public.and_then(|()| {
            let (port, https) = service?;
            (effects.options.https, effects.options.priority) = (https, priority?);
            let routes = rule::routes(rule)?.into_iter().map(|route| {
                let options = effects.options.clone();
                stripped(Route { options, ..route }, &effects.prefixes)
            });
            redirect.map_or(Ok(()), Err)?;
            Ok((port, routes.collect::<Result<Vec<Route>, String>>()?))
        });
        match read {
            Ok((port, routes)) => routes
                .into_iter()
                .for_each(|route| found.claim(route, port.clone(), &label)),
            Err(reason) => {
                found.reject(&label, reason);
                match effects.options.auth.is_some().then(|| rule::routes(rule)) {
                    None => {}
                    Some(Ok(routes)) => found.restricted.extend(routes),
                    Some(Err(_)) => {
                        let reason = "it may restrict access to any address of the container";
                        found.default_auth = Some(found.closed(&label, reason));
                    }
                }
            }
        }
    }

    /// Names a setting that was not read and may restrict access. Traefik itself rejects all labels of a container with
    /// an unknown section.
    fn unknown_restriction(&self, service: Option<&str>) -> Option<String> {
        if matches!(self.peek("tls.options"), Some("" | "default")) {
            self.take("tls.options");
        }
        let own = self.settings.unread(&self.key("")).into_iter();
        let own = own.filter(|(key, _)| !IGNORABLE.iter().any(|start| key.starts_with(start)));
        let is_known = |key: &str| {
            let parts: Vec<&str> = key.splitn(3, '.').collect();
            matches!(
                parts[..],
                [
                    "routers" | "services" | "middlewares" | "serverstransports",
                    _,
                    _
                ]
            )
        };
        let sections = self.settings.below("http.").into_iter();
        let sections = sections.filter(|(key, _)| !is_known(key));
        let tls = self.settings.below("tls.options");
        let of_service = service
            .into_iter()
            .flat_map(|name| self.settings.unread(&format!("http.services.{name}.")));
        let own = own.chain(of_service.filter(|(key, _)| !key.starts_with("loadbalancer.")));
        let (_, setting) = own.chain(sections).chain(tls).next()?;
        Some(format!(
            "{} is not supported and may restrict access",
            setting.name
        ))
    }

    fn is_only_on(&self, points: [&str; 2]) -> bool {
        self.peek("entrypoints").is_some_and(|list| {
            list.split(',')
                .all(|point| points.contains(&point.trim().to_ascii_lowercase().as_str()))
        })
    }

    /// Whether the router is for plain HTTP, and another one serves its rule over HTTPS.
    fn has_https_twin(self) -> bool {
        let is_twin =
            |other: Self| other.peek("rule") == self.peek("rule") && other.is_only_on(TLS_POINTS);
        self.is_only_on(PLAIN_POINTS) && self.siblings().any(is_twin)
    }

    /// Reports a router that Traefik would serve over TLS only.
    fn report_tls(&self, found: &mut Claims) {
        let has_tls = self
            .take("tls")
            .is_some_and(|value| !FALSE.contains(&value))
            || !self.settings.below(&self.key("tls.")).is_empty();
        if has_tls || self.is_only_on(TLS_POINTS) {
            let option = if has_tls { "tls" } else { "entrypoints" };
            found.ignore(&format!("{PREFIX}{}", self.key(option)), PLAIN_HTTP);
        }
    }

    /// Once a router of the container has a priority, the others get Traefik's default: the length of their rule.
    fn priority(self, rule: &str) -> Result<i64, String> {
        match self.take("priority").unwrap_or("0") {
            "0" if self
                .siblings()
                .any(|other| other.peek("priority").is_some()) =>
            {
                Ok(i64::try_from(rule.len()).unwrap_or(i64::MAX))
            }
            text => text
                .parse()
                .map_err(|_| format!("its priority {text:?} is not an integer")),
        }
    }

    fn require_public(&self) -> Result<(), String> {
        let mut points = self
            .take("entrypoints")
            .unwrap_or("web")
            .split(',')
            .map(str::trim);
        let known = [
            PLAIN_POINTS[0],
            TLS_POINTS[0],
            PLAIN_POINTS[1],
            TLS_POINTS[1],
        ];
        match points.find(|point| !known.contains(&point.to_ascii_lowercase().as_str())) {
            Some(invalid) => Err(format!(
                "its entry point {invalid} is not known; expected one of {}",
                known.join(", ")
            )),
            None => Ok(()),
        }
    }

    /// The name of the router's service, which defaults to the container's only one. `None` if it defines none.
    fn service_name(&self) -> Result<Option<String>, String> {
        let services = self.settings.groups("http.services.");
        match self.take("service") {
            Some(name) if services.contains(local_name(name).as_str()) => {
                Ok(Some(local_name(name)))
            }
            Some(name) => Err(format!(
                "its service {name} is not defined on this container"
            )),
            None if services.len() > 1 => {
                Err("the container has several services, and the router names none".to_owned())
            }
            None => Ok(services.first().map(|only| (*only).to_owned())),
        }
    }

    /// Returns the port of a service, and whether it speaks HTTPS.
    fn service(&self, name: Option<&str>) -> Result<(PortSelector, bool), String> {
        let Some(name) = name else {
            return Ok((PortSelector::Lowest, false));
        };
        let key = |option: &str| format!("http.services.{name}.loadbalancer.{option}");
        let take = |option: &str| self.settings.take(&key(option));
        // The proxies always pass the host.
        if self
            .settings
            .peek(&key("passhostheader"))
            .is_some_and(|value| TRUE.contains(&value))
        {
            take("passhostheader");
        }
        let https = is_https(take("server.scheme"))
            .map_err(|reason| format!("the scheme of its service: {reason}"))?;
        if take("server.url").is_some() {
            return Err(
                "its service uses loadbalancer.server.url, which is not supported".to_owned(),
            );
        }
        let port = take("server.port").map(number).transpose()?;
        Ok((
            port.map_or(PortSelector::Lowest, PortSelector::Number),
            https,
        ))
    }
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
