//! What labels, middlewares and policies do to a route. The readers collect it here, and then apply it to each address.

use std::collections::BTreeSet;

use catalog::route::{Access, Options, Route, Tls};

use super::overlap::contains;
use super::{Claims, redirect, tls};

/// The schemes of a route that is not limited to one, the preferred one first.
pub(super) const BOTH_SCHEMES: [&str; 2] = ["https", "http"];

#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) options: Options,
    /// Whether the route's own path is stripped.
    pub(super) strip: bool,
    /// Path prefixes to strip.
    pub(super) prefixes: BTreeSet<String>,
    /// The path that a middleware replaces with the prefix in `options`. It must be the route's own.
    pub(super) replaced: Option<String>,
    pub(super) timeout_seconds: Option<u32>,
    pub(super) body_bytes_max: Option<u64>,
    /// The first one that matches a request counts.
    pub(super) redirects: Vec<redirect::Rule>,
    /// Whether plain HTTP is redirected to HTTPS.
    pub(super) upgrades: bool,
    pub(super) tls: tls::Choice,
}

impl Effects {
    /// Adds options. An error closes the route, and is reported for `label`.
    pub(super) fn add(&mut self, more: Result<Options, String>, label: &str, found: &mut Claims) {
        let more =
            more.unwrap_or_else(|reason| Access::closed(&found.closed(label, reason)).into());
        found.merge(&mut self.options, more, label);
    }

    /// Returns the route with its options, and the routes that redirect a part of it or replace it. A redirect that
    /// cannot be applied closes the route: it may keep clients from the service.
    pub(super) fn routes(
        &self,
        route: Route,
        schemes: &[&str],
        label: &str,
        found: &mut Claims,
    ) -> Result<Vec<Route>, String> {
        let mut route = Route {
            options: self.options.clone(),
            timeout_seconds: self.timeout_seconds,
            body_bytes_max: self.body_bytes_max,
            ..route
        };
        if schemes == ["https"] || self.upgrades(&route) {
            route.options.tls = Tls::Required;
        } else if schemes == ["http"] && route.options.tls != Tls::Required {
            tls::serve_plain(&mut route.options);
        }
        self.tls.apply(&mut route);
        if let Some(path) = &self.replaced
            && (route.exact || path != route.path.trim_end_matches('/'))
        {
            let reason = format!(
                "replacepathregex is supported only for the route's own path prefix {}",
                route.path
            );
            route.options.access.close(&found.closed(label, reason));
        }
        let mut all: Vec<Route> = Vec::new();
        let derived = self
            .redirects
            .iter()
            .map(|rule| rule.routes(&route, schemes));
        match derived.collect::<Result<Vec<_>, _>>() {
            Ok(derived) => {
                for one in derived.concat() {
                    if !all.iter().any(|earlier| contains(earlier, &one)) {
                        all.push(one);
                    }
                }
            }
            Err(reason) => route.options.access.close(&found.closed(label, reason)),
        }
        if !all.iter().any(|one| contains(one, &route)) {
            all.insert(0, self.stripped(route)?);
        }
        Ok(all)
    }

    /// Whether the route's requests over plain HTTP are redirected to HTTPS.
    pub(super) fn upgrades(&self, route: &Route) -> bool {
        self.upgrades || self.redirects.iter().any(|rule| rule.upgrades(route))
    }

    /// Whether an earlier middleware has added or replaced a prefix.
    pub(super) fn has_new_prefix(&self) -> bool {
        !self.options.prefix.is_empty() || self.replaced.is_some()
    }

    /// Traefik strips the first matching prefix. Only stripping the route's own path is supported here.
    fn stripped(&self, route: Route) -> Result<Route, String> {
        let path = route.path.trim_end_matches('/');
        let overlaps = |prefix: &&String| {
            !prefix.is_empty() && (prefix.starts_with(path) || path.starts_with(prefix.as_str()))
        };
        let overlapping: Vec<&String> = self.prefixes.iter().filter(overlaps).collect();
        match overlapping.as_slice() {
            [] if self.strip || (self.replaced.is_some() && !route.options.access.is_closed()) => {
                Ok(route.with_strip())
            }
            [] => Ok(route),
            [prefix] if *prefix == path && !route.exact => Ok(route.with_strip()),
            [prefix, ..] => Err(format!(
                "stripprefix {prefix} differs from the route's path {}, which is not supported",
                route.path
            )),
        }
    }
}
