//! A fixed route comes from a template's variables, and leads to a service without the options of that service's own routes. This
//! file finds the paths that it must therefore not serve.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ANY_HOST, Route, covers};
use crate::domain::is_private;

/// A fixed route, or a part of it, that a proxy refuses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClosedRoute {
    pub host: String,
    pub path: String,
    pub service: String,
    /// Whether the other paths of the fixed route are served.
    pub is_part: bool,
}

impl ClosedRoute {
    #[must_use]
    pub fn hint(&self) -> &'static str {
        "remove the route from the resource's vars, and add its address to the service's label muster.route, \
         so that it gets the same protections"
    }

    #[must_use]
    pub fn matches(&self, requested: &Route) -> bool {
        covers(&self.host, &requested.host) && requested.path.starts_with(&self.path)
    }
}

impl fmt::Display for ClosedRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = if self.host == ANY_HOST {
            "*"
        } else {
            &self.host
        };
        write!(
            f,
            "the fixed route {host}{} to service {} is closed, because it would bypass the protection of that service's own routes",
            self.path, self.service
        )
    }
}

/// The path prefixes at which an address gets only requests that have passed a protection. `routes` are all its routes.
#[must_use]
pub fn protected_paths<'a>(routes: &[&'a Route]) -> BTreeSet<&'a str> {
    let parts = routes.iter().flat_map(|route| &route.options.closed_parts);
    let mut all: Vec<&Route> = routes.iter().copied().chain(parts).collect();
    let is_protected = |route: &&&Route| route.options.access.is_protected();
    let has_public_protection = all
        .iter()
        .filter(is_protected)
        .any(|route| !is_private(&route.host, &[]));
    // These show nothing to the clients that a protection is meant for.
    all.retain(|route| {
        route.options.access.is_protected()
            || !(route.owned_by.is_some() || (has_public_protection && route.is_internal(&[])))
    });
    // Another host name may serve the same path without a protection.
    let is_open = |path: &str| {
        let mut open = all
            .iter()
            .filter(|route| !route.options.access.is_protected());
        open.any(|open| {
            let is_narrower = |other: &&Route| {
                other.options.access.is_protected()
                    && other.host == open.host
                    && other.path.len() >= open.path.len()
                    && other.matches(&open.host, path)
            };
            open.strip
                || (!open.exact && open.matches(&open.host, path) && !all.iter().any(is_narrower))
        })
    };
    let protected = all
        .iter()
        .filter(|route| route.options.access.is_protected());
    if protected.clone().count() == all.len() {
        return all.first().map(|_| "/").into_iter().collect();
    }
    // A route with `strip` leads to the service's root.
    let paths = protected.map(|route| {
        if route.strip {
            "/"
        } else {
            route.path.as_str()
        }
    });
    paths.filter(|path| !is_open(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::Protection;

    #[test]
    fn a_path_is_protected_unless_an_open_route_leads_to_it() {
        // `!` marks a protected route.
        for (routes, expected) in [
            ("", ""),
            ("a.test", ""),
            ("a.test!", "/"),
            ("a.test/admin! b.test/x!", "/"),
            ("a.test! a.test/health", "/"),
            ("a.test! a.test", "/"),
            ("a.test a.test/admin!", "/admin"),
            ("a.test a.test/admin! b.test b.test/admin!", "/admin"),
            ("a.test a.test/admin! b.test", ""),
            ("a.test! b.test", ""),
            ("a.org! a.internal", "/"),
            ("a.org a.org/admin! a.internal", "/admin"),
            ("a.org! b.org", ""),
            ("a.org a.internal!", ""),
            ("a.internal", ""),
        ] {
            let parse = |text: &str| {
                let mut route = Route::parse(text.trim_end_matches('!')).unwrap();
                let networks = text.ends_with('!').then(|| "10.0.0.0/8".to_owned());
                route.options = Protection::Allowlist(networks.into_iter().collect()).into();
                route
            };
            let all: Vec<Route> = routes.split_whitespace().map(parse).collect();
            let all: Vec<&Route> = all.iter().collect();
            let found: Vec<&str> = protected_paths(&all).into_iter().collect();
            assert_eq!(found.join(" "), expected, "{routes}");
        }
    }
}
