//! Labels of Traefik 2 and 3: routers, their rules and their services. A router with a setting that may restrict access
//! and cannot be applied gets closed routes. `rule.rs` parses rules, `middlewares.rs` applies middlewares, and
//! `traefik/neighbours.rs` the routers of other containers.

mod entry_points;
mod hidden;
pub(super) mod neighbours;
mod service;
mod siblings;
mod tcp;

use std::collections::BTreeMap;

use catalog::route::{ANY_HOST, Options, Protection, Route};

use super::effects::Effects;
use super::entry_points::Kind;
use super::middlewares::{Chain, Scope, local_name};
use super::mixed::Binds;
use super::overlap::would_protect;
use super::policy::Policy;
use super::settings::Settings;
use super::{ByHost, Claim, Claims, Context, LabelKind, PortSelector, ROUTES_MAX, rule, tls};
use crate::rules::scheme::spelling::is_typo;
pub(super) use entry_points::guard_with_entry_points;
use neighbours::Guard;
use siblings::Siblings;

const PREFIX: &str = "traefik.";
/// Beginnings of router settings that cannot restrict access.
const IGNORABLE: [&str; 5] = [
    "observability.",
    "respondingtimeouts.",
    "rulesyntax",
    "tls.certresolver",
    "tls.domains",
];

const NOTE: &str = "Traefik's constraints and the routers in its files do not apply";

/// Traefik's labels are case-insensitive.
fn settings(labels: &BTreeMap<String, String>) -> Settings<'_> {
    Settings::new(labels.iter().filter_map(|(label, value)| {
        let start = label.get(..PREFIX.len())?;
        let key = start
            .eq_ignore_ascii_case(PREFIX)
            .then(|| label[PREFIX.len()..].to_ascii_lowercase())?;
        Some((key, label.as_str(), value.as_str()))
    }))
}

/// The middlewares that the labels define for all containers of the engine, by `NAME@docker`, and the names of their
/// services.
pub(super) fn shared(
    labels: &BTreeMap<String, String>,
    needs_enable: bool,
) -> BTreeMap<String, Policy> {
    let settings = settings(labels);
    let mut all: BTreeMap<String, Policy> = BTreeMap::new();
    if is_enabled(&settings, needs_enable) {
        let services = settings.groups("http.services.").into_iter();
        all.extend(services.map(|name| (service_key(name), Policy::default())));
        for (key, setting) in settings.below("http.middlewares.") {
            if let Some((name, field)) = key.split_once('.') {
                let policy = all.entry(format!("{name}@docker")).or_default();
                policy
                    .middleware
                    .insert(field.to_owned(), setting.value.to_owned());
            }
        }
    }
    all
}

fn is_enabled(settings: &Settings<'_>, needs_enable: bool) -> bool {
    let enable = settings.peek("enable");
    enable.map_or(!needs_enable, is_true)
}

/// Whether Traefik serves these labels only with `exposedByDefault=true`, and the operator has not said whether it had that.
pub(super) fn may_be_hidden(labels: &BTreeMap<String, String>, context: &Context) -> bool {
    context.requires_traefik_enable.is_none() && settings(labels).peek("enable").is_none()
}

fn service_key(name: &str) -> String {
    format!("service {name}")
}

pub(super) fn read(labels: &BTreeMap<String, String>, context: &Context, found: &mut Claims) {
    let settings = settings(labels);
    let all = Siblings::new(&settings);
    let routers = &all.names;
    match settings.take("enable") {
        // That keeps the container from Traefik, and not from the proxy that muster replaces.
        Some(value) if is_false(value) && !context.labels.has(LabelKind::Traefik) => return,
        Some(value) if is_false(value) => {
            return found.hide(Vec::new(), "traefik.enable is false", Binds::Foreign);
        }
        Some(value) if !is_true(value) => {
            found.hide(Vec::new(), "traefik.enable is not true", Binds::Foreign);
            let reason = format!("{value:?} is not true, which disables all labels for Traefik");
            return found.reject("traefik.enable", reason);
        }
        // Other containers may use its middlewares.
        Some(_) if routers.is_empty() && settings.below("http.middlewares.").is_empty() => {
            found.ignore(
                "traefik.enable",
                "gives no route without a router that has a rule",
            );
        }
        None if context.needs_traefik_enable() && !settings.below("").is_empty() => {
            if !routers.is_empty() {
                found.hide(Vec::new(), "traefik.enable is missing", Binds::Foreign);
            }
            tcp::guard(&settings, context, false, found);
            // That is how a container is left out on purpose, so it does not count as asking for a route.
            let text =
                "no route from traefik.enable: it is missing, and --require-traefik-enable is set";
            return found.unsupported.push(text.to_owned());
        }
        _ => {}
    }
    tcp::guard(&settings, context, true, found);
    if let Some(label) = mistyped_protection(labels).filter(|_| !routers.is_empty()) {
        let reason = "it is unknown, and may be a mistyped protection; correct or remove it";
        found.close_all(label, reason);
    }
    if routers.len() > ROUTES_MAX {
        return found.exceed_limit("traefik.http.routers");
    }
    let guards = neighbours::guards(labels, context, found);
    for name in routers {
        found.notes.insert(NOTE.to_owned());
        let router = Router {
            name,
            all: &all,
            settings: &settings,
            context,
        };
        router.claim(&guards, found);
    }
    service::read_checks(&settings, found);
    tls::join_schemes(&mut found.claims);
    if !all.has_priority {
        rank_by_length(&mut found.claims, &settings);
    }
    for key in ["swarm.network", "docker.network"] {
        if let Some(name) = settings.take(key).filter(|_| !routers.is_empty()) {
            found.network = Some((name.to_owned(), format!("{PREFIX}{key}")));
        }
    }
    // A middleware that no router of this container uses is reported with the routers of others.
    settings.take_below("http.middlewares.");
    for (key, setting) in settings.unread("") {
        let reason = match key.split('.').collect::<Vec<_>>()[..] {
            ["tcp" | "udp", "routers", _, "rule"] => "only HTTP routers are supported",
            ["frontend", ..] => "it is a label of Traefik 1",
            _ => continue,
        };
        let parts = ["auth", "whitelist"].map(|part| key.contains(&format!("frontend.{part}")));
        if parts.contains(&true) {
            let cause = format!("{} may restrict access", setting.name);
            found.hide(Vec::new(), &cause, Binds::All);
        }
        settings.take(key);
        found.reject(setting.name, reason);
    }
    settings.report_unread(found);
}

/// Traefik reads a boolean as Go does.
fn is_true(value: &str) -> bool {
    syntax::flags::boolean(value).is_ok_and(|is_on| is_on)
}

fn is_false(value: &str) -> bool {
    syntax::flags::boolean(value).is_ok_and(|is_on| !is_on)
}

/// A label that is meant to give a router middlewares, or to disable the routers, but that Traefik would not read.
fn mistyped_protection(labels: &BTreeMap<String, String>) -> Option<&str> {
    let is_mistyped = |(label, value): &(&String, &String)| {
        let label = label.to_ascii_lowercase();
        let (prefix, key) = label.split_once(['.', '_']).unwrap_or_default();
        let is_read = label.strip_prefix(PREFIX).is_some_and(|key| {
            key == "enable"
                || ["http.", "tcp.", "udp."]
                    .iter()
                    .any(|section| key.starts_with(section))
        });
        let disables = (key == "enable" || is_typo(key, "enable")) && !is_true(value.trim());
        (prefix == "traefik" || is_typo(prefix, "traefik"))
            && !is_read
            && (key.contains("middleware") || disables)
    };
    let (label, _) = labels.iter().find(is_mistyped)?;
    Some(label)
}

/// Gives the routes Traefik's default priority, the length of their rule, if a protection depends on it. Otherwise the most
/// specific route wins, which is what people mean.
fn rank_by_length(claims: &mut [Claim], settings: &Settings<'_>) {
    let length = |claim: &Claim| {
        let rule = claim
            .label
            .strip_prefix(PREFIX)
            .and_then(|key| settings.peek(key));
        i64::try_from(rule.map_or(0, str::len)).unwrap_or(i64::MAX)
    };
    let by_host = ByHost::new(claims);
    let protects = |high: &Claim| {
        let mut near = by_host.near(&high.route);
        near.any(|low| would_protect(&high.route, &low.route) && length(low) < length(high))
    };
    if claims.iter().any(protects) {
        for claim in claims {
            claim.route.options.priority = length(claim);
        }
    }
}

#[derive(Clone, Copy)]
struct Router<'s> {
    name: &'s str,
    all: &'s Siblings<'s>,
    settings: &'s Settings<'s>,
    context: &'s Context,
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

    fn claim(self, guards: &[Guard], found: &mut Claims) {
        let label = format!("{PREFIX}{}", self.key("rule"));
        let Some(rule) = self.take("rule") else {
            if self.peek("middlewares").is_some() {
                let cause = format!("the router {} has middlewares and no rule", self.name);
                found.hide(Vec::new(), &cause, Binds::All);
                let (effects, applied) = self.middlewares(None, found);
                if self.all.names.len() > 1
                    && (applied.is_err() || effects.options.access.is_protected())
                {
                    let label = format!("{PREFIX}{}", self.key("middlewares"));
                    let reason =
                        "its router has no rule; correct the router's name, or add the rule";
                    found.close_all(&label, reason);
                }
            }
            let reason = "it is missing, and Traefik's defaultRule is not applied";
            return found.reject(&label, reason);
        };
        let service = self.service_name();
        let own_service = service.clone().unwrap_or_default();
        let (mut effects, applied) = self.middlewares(own_service.as_deref(), found);
        if applied.is_err() && effects.prefixes.is_empty() {
            self.hide_stripped(found);
        }
        let (public, priority) = (self.require_public(), self.priority(rule));
        let addresses = rule::routes(rule);
        let is_foreign = service.is_err();
        let service = service.and_then(|name| self.service(name.as_deref(), &mut effects, found));
        let mut restriction = self.restriction(own_service.as_deref(), applied, found);
        // The HTTP router of such a pair usually redirects, and the other one decides on access.
        let twin_fault = restriction.take_if(|_| self.has_https_twin());
        if let Some(reason) = restriction {
            effects.options.access.close(&found.closed(&label, reason));
        }
        self.read_certificates(&mut effects, found);
        self.note_redirecting_entry_point(&effects, found);
        if let Err(reason) = self.check_missing_entry_points(&effects, found) {
            effects.options.access.close(&found.closed(&label, reason));
        }
        let known = addresses.as_deref().unwrap_or_default();
        let only_upgrades = self.only_upgrades(&effects, known, is_foreign);
        if only_upgrades && addresses.is_err() {
            return;
        }
        if !is_foreign {
            self.hide(rule, public.is_ok(), addresses.is_ok(), found);
        }
        let read = public.clone().and_then(|()| {
            effects.options.priority = priority?;
            twin_fault.map_or(Ok(()), Err)?;
            let routes = addresses.clone()?.into_iter();
            let routes = routes.map(|route| effects.routes(route, self.schemes(), &label, found));
            Ok(routes.collect::<Result<Vec<_>, _>>()?.concat())
        });
        let (reason, mut skipped) = match read {
            Ok(mut routes) => {
                routes.retain(|route| match route.options.redirect {
                    Some(_) => !self.yields_to_https(route),
                    None => !only_upgrades,
                });
                let port = service.clone().unwrap_or(PortSelector::Any);
                let is_served = |route: &Route| service.is_ok() || route.options.redirect.is_some();
                let (served, skipped): (Vec<_>, Vec<_>) = routes.into_iter().partition(is_served);
                for mut route in served {
                    self.yield_to(guards, &mut route, &label, found);
                    found.claim(route, port.clone(), &label);
                }
                match service {
                    Err(reason) if !skipped.is_empty() => (reason, skipped),
                    _ => return,
                }
            }
            Err(reason) => (reason, known.to_vec()),
        };
        found.reject(&label, reason);
        if effects.options.access.is_protected() && !is_foreign {
            self.hide_stripped(found);
        }
        // Traefik keeps these requests from the container. A router for plain HTTP does not count.
        let diverts =
            public.is_ok() && is_foreign && !self.is_only_on(Kind::Http) && self.has_service(found);
        if effects.options.access.is_protected() && addresses.is_err() {
            let reason = "it may restrict access to any address of the container";
            let reason = found.closed(&label, reason);
            // A route's own password stands in for another password, but not for another kind of protection.
            match effects.options.access.protections() {
                [] | [Protection::Password(_)] => found.default_auth.close(&reason),
                _ => found.defaults.access.close(&reason),
            }
            found
                .restricted
                .extend(rule::widened(rule, &[]).into_iter().map(|route| Route {
                    options: effects.options.clone(),
                    ..route
                }));
        } else if effects.options.access.is_protected() || diverts {
            // No route of the container is as strict as a router that leads elsewhere.
            for route in &mut skipped {
                route.options = if diverts {
                    Options::default()
                } else {
                    effects.options.clone()
                };
            }
            found.restricted.append(&mut skipped);
        }
    }

    /// Whether its service may exist outside of the container. Traefik drops a router whose service does not.
    fn has_service(self, found: &mut Claims) -> bool {
        self.peek("service").map(local_name).is_none_or(|name| {
            name.contains('@')
                || !self
                    .context
                    .definitions
                    .of_containers(&service_key(&name), found)
                    .is_empty()
        })
    }

    /// The effect of its middlewares, and the reason if one may restrict access and cannot be applied.
    fn middlewares(
        self,
        service: Option<&str>,
        found: &mut Claims,
    ) -> (Effects, Result<(), String>) {
        let mut effects = Effects::default();
        let definitions = &self.context.definitions;
        let of_entry_points = self.apply_entry_points(&mut effects, found);
        let mut chain = Chain {
            definitions,
            effects: &mut effects,
            found,
        };
        // From Traefik 3.7 on, a service has middlewares too.
        let of_service = service.and_then(|name| {
            self.settings
                .take(&format!("http.services.{name}.middlewares"))
        });
        let [own, of_service] = [self.take("middlewares"), of_service].map(|names| {
            chain.apply(
                names.unwrap_or_default(),
                Scope::Containers(Some(self.settings)),
                0,
            )
        });
        (effects, of_entry_points.and(own).and(of_service))
    }

    /// Whether its only job is the redirect to HTTPS, which the proxy does for every route that requires TLS.
    fn only_upgrades(self, effects: &Effects, routes: &[Route], is_foreign: bool) -> bool {
        if !effects.upgrades && !routes.iter().any(|route| effects.upgrades(route)) {
            return false;
        }
        let is_open = !effects.options.access.is_protected();
        let is_catch_all = routes
            .iter()
            .all(|route| route.host == ANY_HOST && route.path == "/");
        if self.is_only_on(Kind::Http) {
            // As the only router, it is behind a load balancer that ends TLS, and then serves the requests.
            let has_https = self.siblings().any(|other| !other.is_only_on(Kind::Http));
            return is_foreign || (is_open && (is_catch_all || has_https));
        }
        let has_pattern = self
            .peek("rule")
            .is_some_and(|rule| rule.contains("Regexp"));
        let is_everywhere = self.peek("entrypoints").is_none() && !self.has_tls();
        is_open
            && !self.is_only_on(Kind::Https)
            && (is_foreign || (is_everywhere && is_catch_all && has_pattern))
    }

    /// Why its routes must be closed. `applied` is the result of its middlewares.
    fn restriction(
        self,
        service: Option<&str>,
        applied: Result<(), String>,
        found: &mut Claims,
    ) -> Option<String> {
        let certificates = self.check_client_certificates(found).err();
        certificates
            .or_else(|| self.unknown_restriction(service, found))
            .or(applied.err())
    }

    /// Names a setting that was not read and may restrict access.
    fn unknown_restriction(&self, service: Option<&str>, found: &mut Claims) -> Option<String> {
        let own = self.settings.unread(&self.key("")).into_iter();
        let own = own.filter(|(key, _)| !IGNORABLE.iter().any(|start| key.starts_with(start)));
        let of_service = service
            .into_iter()
            .flat_map(|name| self.settings.unread(&format!("http.services.{name}.")));
        let own = own.chain(of_service.filter(|(key, _)| !key.starts_with("loadbalancer.")));
        let label = own
            .map(|(_, setting)| setting.name)
            .chain(self.all.unknown_label)
            .next()?;
        found.closing_labels.insert(label.to_owned());
        Some(format!("{label} is not supported and may restrict access"))
    }

    /// The kinds of its public entry points; `None` if it is on all of them.
    fn entry_points(&self) -> Option<Vec<Kind>> {
        let names = self.peek("entrypoints")?.split(',');
        Some(
            names
                .filter_map(|name| self.context.entry_points.kind(name))
                .collect(),
        )
    }

    fn is_only_on(&self, kind: Kind) -> bool {
        self.entry_points()
            .is_some_and(|kinds| !kinds.is_empty() && kinds.iter().all(|one| *one == kind))
    }

    /// Once a router of the container has a priority, the others get Traefik's default: the length of their rule.
    fn priority(self, rule: &str) -> Result<i64, String> {
        match self.take("priority").unwrap_or("0") {
            "0" if self.all.has_priority => Ok(i64::try_from(rule.len()).unwrap_or(i64::MAX)),
            text => text
                .parse()
                .map_err(|_| format!("its priority {text:?} is not an integer")),
        }
    }

    fn require_public(&self) -> Result<(), String> {
        let names = self.take("entrypoints").unwrap_or_default();
        match self.entry_points() {
            Some(kinds) if kinds.is_empty() => Err(format!(
                "its entry point {names} may be private; if it is public, set --traefik-entry-points {}=https (or =http)",
                names.split(',').next().unwrap_or_default()
            )),
            _ => Ok(()),
        }
    }
}
