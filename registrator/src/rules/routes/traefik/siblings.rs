//! What the routers of one container need to know of each other.
//! It is worked out once for the container, instead of once for each router.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use catalog::route::Route;

use super::Router;
use crate::rules::routes::entry_points::Kind;
use crate::rules::routes::rule;
use crate::rules::routes::settings::Settings;

pub(super) struct Siblings<'s> {
    pub(super) names: BTreeSet<&'s str>,
    pub(super) services: BTreeSet<&'s str>,
    /// Whether any router has a priority.
    pub(super) has_priority: bool,
    /// The first label in an unknown section, for which Traefik rejects all labels of the container.
    pub(super) unknown_label: Option<&'s str>,
    /// The rules of the routers that serve only HTTPS.
    https_rules: OnceCell<BTreeSet<Option<String>>>,
    /// The routes of the routers that serve HTTPS.
    https_routes: OnceCell<Vec<Route>>,
}

impl<'s> Siblings<'s> {
    pub(super) fn new(settings: &'s Settings<'s>) -> Self {
        let names = settings.groups("http.routers.");
        let has_priority = |name| {
            settings
                .peek(&format!("http.routers.{name}.priority"))
                .is_some()
        };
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
        let sections = settings.below("http.").into_iter();
        let mut unknown = sections
            .filter(|(key, _)| !is_known(key))
            .chain(settings.below("tls.options"));
        Self {
            has_priority: names.iter().any(has_priority),
            names,
            services: settings.groups("http.services."),
            unknown_label: unknown.next().map(|(_, setting)| setting.name),
            https_rules: OnceCell::new(),
            https_routes: OnceCell::new(),
        }
    }
}

impl Router<'_> {
    pub(super) fn siblings(self) -> impl Iterator<Item = Self> {
        self.all.names.iter().map(move |name| Self { name, ..self })
    }

    /// Whether the router is for plain HTTP, and another one decides on this address for HTTPS.
    pub(super) fn yields_to_https(self, route: &Route) -> bool {
        let routes = || {
            let others = self
                .siblings()
                .filter(|other| !other.is_only_on(Kind::Http));
            let rules = others.filter_map(|other| other.peek("rule"));
            rules
                .flat_map(|rule| rule::routes(rule).unwrap_or_default())
                .collect()
        };
        let matches = |other: &Route| other.matches(&route.host, &route.path);
        self.is_only_on(Kind::Http)
            && self
                .all
                .https_routes
                .get_or_init(routes)
                .iter()
                .any(matches)
    }

    /// Whether the router is for plain HTTP, and another one serves its rule over HTTPS.
    pub(super) fn has_https_twin(self) -> bool {
        let rule_of = |router: Self| router.peek("rule").map(str::to_owned);
        let rules = || {
            self.siblings()
                .filter(|other| other.schemes() == ["https"])
                .map(rule_of)
                .collect()
        };
        self.is_only_on(Kind::Http)
            && self
                .all
                .https_rules
                .get_or_init(rules)
                .contains(&rule_of(self))
    }
}
