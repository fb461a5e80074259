//! The routers of the engine's other containers. Traefik ranks all routers together, so a protected one keeps requests
//! from every router that it outranks. Here it closes that route or a part of it. It never gets the route's requests, and
//! lends it no options, because any container can define a router.
//!
//! A closed part stays inside the route's own options. As a route of its own, it would take the lock of the service
//! that serves it.

use std::collections::BTreeSet;

use catalog::certificate;
use catalog::route::{ANY_HOST, Route, Tls, covers};

use super::{PREFIX, Router, Siblings, is_enabled, settings};
use crate::rules::routes::entry_points::Kind;
use crate::rules::routes::middlewares::local_name;
use crate::rules::routes::overlap::{close_part, intersection};
use crate::rules::routes::policy::Fields;
use crate::rules::routes::settings::Settings;
use crate::rules::routes::{Claims, Context, rule};

/// Settings of a router that neither protect it nor lead elsewhere.
const PLAIN: [&str; 6] = [
    "entrypoints",
    "priority",
    "rule",
    "tls",
    "tls.certresolver",
    "observability",
];
/// The names in `References` for all routers, and for those with a wildcard host.
const ALL: &str = "routers";
const WILDCARDS: &str = "routers *";

/// The labels of a container that has a router which may keep requests from other containers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::rules::routes) struct Routers {
    labels: Fields,
    /// The hosts that those routers may match.
    hosts: BTreeSet<String>,
}

impl Routers {
    pub(in crate::rules::routes) fn new(labels: &Fields, needs_enable: bool) -> Option<Self> {
        let settings = settings(labels);
        let services = settings.below("http.services.");
        let has_guarded_service = services
            .iter()
            .any(|(key, _)| !key.contains(".loadbalancer."));
        let mut hosts = BTreeSet::new();
        for name in settings.groups("http.routers.") {
            let prefix = format!("http.routers.{name}.");
            let may_guard = settings
                .below(&prefix)
                .into_iter()
                .any(|(key, setting)| match key {
                    "service" => !has_service(&settings, setting.value),
                    _ => !PLAIN.contains(&key),
                });
            if let Some(rule) = settings.peek(&format!("{prefix}rule"))
                && (may_guard || has_guarded_service)
            {
                let routes = rule::widened(rule, &[ANY_HOST.to_owned()]);
                hosts.extend(routes.into_iter().map(|route| route.host));
            }
        }
        (is_enabled(&settings, needs_enable) && !hosts.is_empty()).then(|| {
            let own = settings.below("").into_iter();
            let own =
                own.map(|(key, setting)| (format!("{PREFIX}{key}"), setting.value.to_owned()));
            Self {
                labels: own.collect(),
                hosts,
            }
        })
    }

    /// The names that change with these routers.
    pub(in crate::rules::routes) fn names(&self) -> Vec<String> {
        let hosts = self.hosts.iter();
        let names = hosts.map(|host| name_of(host).unwrap_or_else(|| WILDCARDS.to_owned()));
        names.chain([ALL.to_owned()]).collect()
    }

    /// The names on which routes for these hosts depend.
    pub(in crate::rules::routes) fn names_for(hosts: &[String]) -> Vec<String> {
        let names = hosts
            .iter()
            .map(|host| name_of(host).unwrap_or_else(|| ALL.to_owned()));
        names.chain([WILDCARDS.to_owned()]).collect()
    }

    pub(in crate::rules::routes) fn may_match(&self, hosts: &[String]) -> bool {
        let overlaps = |own: &String| {
            hosts
                .iter()
                .any(|host| covers(own, host) || covers(host, own))
        };
        self.hosts.iter().any(overlaps)
    }
}

/// `None` for a wildcard.
fn name_of(host: &str) -> Option<String> {
    (host != ANY_HOST && !host.starts_with('*')).then(|| format!("{ALL} {host}"))
}

fn has_service(settings: &Settings<'_>, name: &str) -> bool {
    settings.has_group("http.services.", &local_name(name))
}

/// One address of another container's router, with its protections. It has none if the router only leads elsewhere.
pub(super) struct Guard {
    place: Route,
    router: String,
    priority: i64,
    schemes: &'static [&'static str],
    /// Whether none of its entry points is known to be public.
    is_private: bool,
    /// Whether it stands only for the router's redirect to HTTPS.
    upgrades: bool,
}

/// The guards that may overlap the routers in `labels`, and the redirects to HTTPS among those routers.
pub(super) fn guards(labels: &Fields, context: &Context, found: &mut Claims) -> Vec<Guard> {
    let own = &settings(labels);
    let rule_of = |name: &str| own.peek(&format!("http.routers.{name}.rule"));
    let rules = own.groups("http.routers.").into_iter().filter_map(rule_of);
    let routes = rules.flat_map(|rule| rule::routes(rule).unwrap_or_default());
    let hosts: Vec<String> = routes.map(|route| route.host).collect();
    let mut all = Vec::new();
    if hosts.is_empty() {
        return all;
    }
    let (siblings, mut scratch) = (Siblings::new(own), Claims::default());
    for name in &siblings.names {
        let router = Router {
            name,
            all: &siblings,
            settings: own,
            context,
        };
        let guards = router.guards(own, &hosts, &mut scratch);
        all.extend(guards.into_iter().filter(|guard| guard.upgrades));
    }
    for routers in context.definitions.routers_for(&hosts, found) {
        let (settings, mut scratch) = (settings(&routers.labels), Claims::default());
        let siblings = Siblings::new(&settings);
        for name in &siblings.names {
            let router = Router {
                name,
                all: &siblings,
                settings: &settings,
                context,
            };
            // The same router is this container's own, or that of another instance.
            if router.peek("rule") != rule_of(name) {
                all.extend(router.guards(own, &hosts, &mut scratch));
            }
        }
        found.references.join(scratch.references);
    }
    all
}

impl Router<'_> {
    /// Its priority among all routers of the engine.
    fn rank(self) -> i64 {
        let given = self
            .take("priority")
            .and_then(|text| text.parse::<i64>().ok());
        let length = self.take("rule").map_or(0, str::len);
        given
            .filter(|given| *given != 0)
            .unwrap_or(i64::try_from(length).unwrap_or(i64::MAX))
    }

    /// Its guards against the container with the settings `other` and these hosts.
    fn guards(self, other: &Settings<'_>, hosts: &[String], found: &mut Claims) -> Vec<Guard> {
        let (priority, is_private) = (self.rank(), self.require_public().is_err());
        let (schemes, service) = (self.schemes(), self.service_name());
        let own_service = service.clone().unwrap_or_default();
        let (mut effects, applied) = self.middlewares(own_service.as_deref(), found);
        if let Some(reason) = self.restriction(own_service.as_deref(), applied, found) {
            effects.options.access.close(&reason);
        }
        let diverts = self
            .peek("service")
            .is_some_and(|name| service.is_err() && !has_service(other, name))
            && !is_private
            && schemes != ["http"]
            && !effects.upgrades
            && self.has_service(found);
        let is_guard = |place: &Route| {
            let is_catch_all = place.host == ANY_HOST && place.path == "/";
            // An unknown middleware of such a router is usually the redirect to HTTPS.
            let may_upgrade =
                self.has_https_twin() || (self.is_only_on(Kind::Http) && is_catch_all);
            match effects.options.access.is_protected() {
                true => !(effects.options.access.is_closed() && may_upgrade),
                false => diverts && (effects.redirects.is_empty() || place.path != "/"),
            }
        };
        let places = rule::widened(self.peek("rule").unwrap_or_default(), hosts).into_iter();
        let upgrades = |place: &Route| {
            !is_private
                && schemes.contains(&"http")
                && (effects.upgrades || effects.upgrades(place))
        };
        let guard = |place, upgrades| Guard {
            upgrades,
            place: Route {
                options: effects.options.clone(),
                ..place
            },
            router: self.name.to_owned(),
            priority,
            schemes,
            is_private,
        };
        let redirects = places
            .clone()
            .filter(upgrades)
            .map(|place| guard(place, true));
        places
            .filter(is_guard)
            .map(|place| guard(place, false))
            .chain(redirects)
            .collect()
    }

    /// Closes the requests of one of its routes that Traefik gives to a guard.
    pub(super) fn yield_to(
        self,
        guards: &[Guard],
        route: &mut Route,
        label: &str,
        found: &mut Claims,
    ) {
        let (rank, schemes) = (self.rank(), self.schemes());
        for guard in guards {
            let Guard { place, router, .. } = guard;
            if guard.upgrades {
                if guard.priority > rank && schemes.contains(&"http") && place.contains(route) {
                    route.options.tls = Tls::Required;
                    route
                        .options
                        .certificate
                        .take_if(|name| name == certificate::NONE);
                }
                continue;
            }
            // Between equal rules, Traefik's choice is arbitrary, and the owner decides here.
            let outranks = match place.match_key() == route.match_key() {
                true => guard.priority > rank && router != self.name,
                false => guard.priority >= rank,
            };
            let shares_requests = schemes.iter().any(|scheme| guard.schemes.contains(scheme))
                && (!guard.is_private || self.peek("entrypoints").is_none())
                && intersection(route, place).is_some();
            let is_safe = route.options.access.is_closed()
                || (place.options.access.is_protected()
                    && route.options.access.covers(&place.options.access));
            if outranks && shares_requests && !is_safe {
                let reason = format!(
                    "the router {router} of another container outranks it and keeps clients from {place}; give this one the \
                     same middlewares or a priority above {}",
                    guard.priority
                );
                if close_part(route, place, &reason) {
                    route.options.access.close(&found.closed(label, reason));
                }
            }
        }
    }
}
