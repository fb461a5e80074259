//! Passes entry points, TLS settings and `@file` middlewares from Traefik's labels on to the layout `traefik`, whose
//! reader can resolve them. The labels are read a second time without those settings, and each resulting route gets its
//! routers back. If that could change which router answers a request, nothing is passed on. Records never carry the result.

use std::collections::{BTreeMap, BTreeSet};

use catalog::layout::{TraefikRouter, TraefikRouters};
use catalog::route::{Route, covers, lock};

use super::rule;
use crate::rules::labels::boolean;

const ROUTERS: &str = "traefik.http.routers.";
/// Entry points for plain HTTP and for TLS that the reader of labels knows.
const PLAIN_POINTS: [&str; 2] = ["web", "http"];
const TLS_POINTS: [&str; 2] = ["websecure", "https"];
/// 32 names in a list: a router's keys should fit into one transaction.
const NAMES_MAX: usize = 32;

/// A container's routers.
#[derive(Debug)]
pub(crate) struct Handover {
    /// The container's labels without the settings that are passed on.
    pub(crate) labels: BTreeMap<String, String>,
    routers: Vec<Router>,
    has_several_services: bool,
}

#[derive(Debug)]
struct Router {
    name: String,
    /// Its other settings, by lower-case name.
    settings: BTreeMap<String, String>,
    passed: TraefikRouter,
}

impl Handover {
    /// `None` if no router has a setting to pass on.
    pub(crate) fn new(labels: &BTreeMap<String, String>) -> Option<Self> {
        let mut routers: BTreeMap<String, Router> = BTreeMap::new();
        let mut rest = BTreeMap::new();
        for (label, value) in labels {
            let lower = label.to_ascii_lowercase();
            let setting = lower.strip_prefix(ROUTERS);
            let kept = match setting.and_then(|setting| setting.split_once('.')) {
                None => Some(value.clone()),
                Some((name, setting)) => {
                    let router = routers.entry(name.to_owned()).or_insert_with(|| Router {
                        name: name.to_owned(),
                        settings: BTreeMap::new(),
                        passed: TraefikRouter::default(),
                    });
                    router.take(setting, value.trim())
                }
            };
            rest.extend(kept.map(|value| (label.clone(), value)));
        }
        let lower: Vec<String> = rest.keys().map(|key| key.to_ascii_lowercase()).collect();
        let mut routers: Vec<Router> = routers.into_values().collect();
        for at in 0..routers.len() {
            routers[at].passed.redirects = routers[at].redirects(&routers, &lower);
        }
        let services = lower.iter().filter_map(|label| {
            let rest = label.strip_prefix("traefik.http.services.")?;
            rest.split('.').next()
        });
        let has_settings = |router: &Router| router.passed != TraefikRouter::default();
        routers.iter().any(has_settings).then(|| Self {
            labels: rest,
            has_several_services: services.collect::<BTreeSet<_>>().len() > 1,
            routers,
        })
    }

    /// Finds the routers of `routes`, which are all routes that [`Handover::labels`] gave.
    pub(crate) fn routers(&self, routes: &[&Route]) -> Result<TraefikRouters, String> {
        let mut addresses = Vec::new();
        for router in &self.routers {
            let name = &router.name;
            let own = rule::routes(router.get("rule")).unwrap_or_default();
            let is_served = |one: &Route| routes.iter().any(|route| is_same(one, route));
            if own.is_empty() || !own.iter().all(is_served) {
                return Err(format!("the router {name} gets no route"));
            }
            if router
                .passed
                .entry_points
                .len()
                .max(router.passed.middlewares.len())
                > NAMES_MAX
            {
                return Err(format!("the router {name} lists more than 32 names"));
            }
            addresses.extend(own.into_iter().map(|address| (address, router)));
        }
        let mut found = TraefikRouters::new();
        for route in routes {
            let routers = self.routers_of(route, &addresses)?;
            found.extend((!routers.is_empty()).then(|| (lock::name(route), routers)));
        }
        Ok(found)
    }

    /// The routers with the route's own address, or else with the longest path above it.
    fn routers_of(
        &self,
        route: &Route,
        addresses: &[(Route, &Router)],
    ) -> Result<BTreeSet<TraefikRouter>, String> {
        // The layout prefers the narrower host, whatever the paths and priorities.
        let is_bypassed = |(address, router): &&(Route, &Router)| {
            let is_wider = address.host != route.host && covers(&address.host, &route.host);
            is_wider && !router.passed.middlewares.is_empty()
        };
        if let Some((_, router)) = addresses.iter().find(is_bypassed) {
            let name = &router.name;
            return Err(format!("{route} would bypass the router {name}"));
        }
        let rank = |address: &Route| {
            let is_above = !address.exact && address.matches(&route.host, &route.path);
            let is_own = is_same(address, route);
            (is_own || is_above).then_some((is_own, address.host == route.host, address.path.len()))
        };
        let best = addresses.iter().filter_map(|(one, _)| rank(one)).max();
        let chosen = addresses
            .iter()
            .filter(|(one, _)| best.is_some() && rank(one) == best);
        let chosen: Vec<&Router> = chosen.map(|(_, router)| *router).collect();
        // They get one priority and one port.
        let serving: Vec<&&Router> = chosen.iter().filter(|one| !one.passed.redirects).collect();
        let differs = |setting| {
            let mut pairs = serving.windows(2);
            pairs.any(|pair| pair[0].get(setting) != pair[1].get(setting))
        };
        let is_unclear = addresses
            .iter()
            .any(|(one, _)| is_same(one, route) && rank(one) != best);
        if is_unclear
            || differs("rule")
            || differs("priority")
            || (self.has_several_services && differs("service"))
        {
            return Err(format!(
                "the routers of {route} differ in rule, priority or service"
            ));
        }
        Ok(chosen.iter().map(|one| one.passed.clone()).collect())
    }
}

impl Router {
    /// Reads one setting, and returns what remains of it for the reader of labels.
    fn take(&mut self, setting: &str, value: &str) -> Option<String> {
        let name = || Some(value.to_owned()).filter(|name| !name.is_empty());
        let passed = &mut self.passed;
        passed.tls |=
            setting.starts_with("tls.") || (setting == "tls" && boolean(value) != Some(false));
        let kept = match setting {
            "entrypoints" => {
                passed.entry_points = list(value).map(str::to_owned).collect();
                let is_known = |name| PLAIN_POINTS.contains(&name) || TLS_POINTS.contains(&name);
                name().filter(|_| list(value).all(is_known))
            }
            "middlewares" => {
                let (foreign, own): (Vec<&str>, _) = list(value).partition(|name| is_foreign(name));
                passed.middlewares = foreign.into_iter().map(str::to_owned).collect();
                (!own.is_empty()).then(|| own.join(","))
            }
            "tls.certresolver" => {
                passed.certificate_resolver = name();
                name()
            }
            "tls.options" if is_foreign(value) => {
                passed.tls_options = name();
                None
            }
            _ => Some(value.to_owned()),
        };
        let entry = kept.clone().map(|value| (setting.to_owned(), value));
        self.settings.extend(entry);
        kept
    }

    fn get(&self, setting: &str) -> &str {
        self.settings.get(setting).map_or("", String::as_str)
    }

    /// Whether the router names `redirectscheme`, or is the plain one of a pair and does more than forward. The reader
    /// of labels may drop such a router, so it must not serve requests.
    fn redirects(&self, all: &[Self], labels: &[String]) -> bool {
        let is_redirect = |name: &str| {
            let name = name.trim_end_matches("@docker").to_ascii_lowercase();
            labels.contains(&format!(
                "traefik.http.middlewares.{name}.redirectscheme.scheme"
            ))
        };
        let points = &self.passed.entry_points;
        let is_plain = |name: &String| PLAIN_POINTS.contains(&name.as_str());
        let is_twin =
            |other: &Self| other.name != self.name && other.get("rule") == self.get("rule");
        let does_more = !self.get("middlewares").is_empty() || is_foreign(self.get("service"));
        let is_plain_twin =
            !points.is_empty() && points.iter().all(is_plain) && all.iter().any(is_twin);
        !self.passed.tls
            && (list(self.get("middlewares")).any(is_redirect) || (is_plain_twin && does_more))
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    let names = text.split(',').map(str::trim);
    names.filter(|name| !name.is_empty())
}

/// Whether a provider other than the container's labels defines the name.
fn is_foreign(name: &str) -> bool {
    name.split_once('@')
        .is_some_and(|(_, provider)| !provider.eq_ignore_ascii_case("docker"))
}

/// Whether a rule's address became this route. A route that strips its path loses the final slash.
fn is_same(address: &Route, route: &Route) -> bool {
    let path = match route.strip {
        true => address.path.trim_end_matches('/'),
        false => &address.path,
    };
    (address.host.as_str(), path, address.exact) == route.match_key()
}
