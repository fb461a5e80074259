//! Resolves the overlapping routes of one container. Proxies pick the most specific host, then the longest path. Where a
//! priority or a protection demands another result, routes are removed or added here, so all proxies agree. An added route
//! lies within a claimed one, and its owner is decided like that of any other.

use catalog::certificate;
use catalog::route::{Access, Route, covers};

use super::{ByHost, Claim, Claims, LabelKind, PortSelector, ROUTES_MAX, options};

impl Claims {
    pub(super) fn resolve_overlaps(&mut self) {
        self.claims
            .sort_by_key(|claim| std::cmp::Reverse(claim.route.options.priority));
        self.close_restricted();
        self.repeat_for_narrower_hosts();
        self.remove_outranked();
    }

    /// Keeps requests for a skipped route from reaching a service through a wider one.
    pub(super) fn close_restricted(&mut self) {
        for skipped in std::mem::take(&mut self.restricted) {
            let wanted = &skipped.options.access;
            let is_weaker = |claim: &&Claim| {
                !wanted.is_protected() || !claim.route.options.access.covers(wanted)
            };
            let mut reason =
                format!("the route {skipped} may restrict access and cannot be served");
            reason.extend(self.rejection.iter().map(|cause| format!(": {cause}")));
            let closed = self.claims.iter().filter(is_weaker).filter_map(|claim| {
                let route = within(&skipped, &claim.route)?;
                Some(Claim {
                    route,
                    ..claim.clone()
                })
            });
            let mut closed: Vec<Claim> = closed.collect();
            // The wider route may be another container's.
            let covers_it = |claim: &Claim| claim.route.matches(&skipped.host, &skipped.path);
            if wanted.is_protected()
                && (skipped.exact || skipped.path != "/")
                && !self.claims.iter().any(covers_it)
            {
                closed.push(Claim {
                    route: skipped.clone(),
                    port: PortSelector::Any,
                    label: "a protected route".to_owned(),
                    kind: LabelKind::default(),
                });
            }
            for mut claim in closed {
                claim.route.options.access.close(&reason);
                self.add(claim);
            }
        }
    }

    /// `*/admin` with a protection or a higher priority must win over `shop.test`, so it is repeated as `shop.test/admin`.
    fn repeat_for_narrower_hosts(&mut self) {
        let all = self.claims.clone();
        let by_host = ByHost::new(&all);
        let lowest = all.iter().map(|claim| claim.route.options.priority).min();
        let may_win = |wide: &&Claim| {
            let options = &wide.route.options;
            Some(options.priority) > lowest || options.access != Access::Open
        };
        for wide in all.iter().filter(may_win) {
            for Claim { route: narrow, .. } in by_host.near(&wide.route) {
                let guards = !narrow.options.access.replaces(&wide.route.options.access)
                    && wide.route.path != narrow.path;
                if (guards || outranks(&wide.route, narrow))
                    && let Some(mut route) = within(&wide.route, narrow)
                {
                    // The repeated route takes its requests from the narrow one, so it needs both protections.
                    if route.host != wide.route.host {
                        options::inherit(&mut route.options, &narrow.options);
                    }
                    self.add(Claim {
                        route,
                        ..wide.clone()
                    });
                }
            }
        }
    }

    fn remove_outranked(&mut self) {
        let priority = |claim: &Claim| claim.route.options.priority;
        if self
            .claims
            .windows(2)
            .all(|pair| priority(&pair[0]) == priority(&pair[1]))
        {
            return;
        }
        let all = std::mem::take(&mut self.claims);
        let by_host = ByHost::new(&all);
        for claim in &all {
            let low = &claim.route;
            // The routers of one address and port are merged later.
            let winner = by_host.near(low).find(|high| {
                outranks(&high.route, low)
                    && contains(&high.route, low)
                    && (high.route.match_key() != low.match_key() || high.port != claim.port)
            });
            match winner {
                Some(_) if self.is_unnamed(claim) => {}
                Some(Claim { route, .. }) => {
                    self.reject(
                        &claim.label,
                        format!("{low} is hidden by {route}{}", route.notes()),
                    );
                }
                None => self.claims.push(claim.clone()),
            }
        }
    }

    fn add(&mut self, claim: Claim) {
        if self.claims.len() >= ROUTES_MAX {
            self.exceed_limit(&claim.label);
        } else if self
            .claims
            .iter()
            .all(|known| (&known.route, &known.port) != (&claim.route, &claim.port))
        {
            self.claims.push(claim);
        }
    }
}

/// Whether `high` must take requests from `low` for the sake of a protection, if it has the higher priority.
pub(super) fn would_protect(high: &Route, low: &Route) -> bool {
    high.match_key() != low.match_key()
        && contains(high, low)
        && !low.options.access.covers(&high.options.access)
}

/// A priority never removes a protection.
fn outranks(high: &Route, low: &Route) -> bool {
    high.options.priority > low.options.priority && high.options.access.covers(&low.options.access)
}

/// Whether `wide` matches every request that `narrow` matches.
pub(super) fn contains(wide: &Route, narrow: &Route) -> bool {
    wide.contains(narrow)
}

/// The requests that both routes match, as a route without options.
pub(super) fn intersection(one: &Route, other: &Route) -> Option<Route> {
    let mut hosts = [(one, other), (other, one)].into_iter();
    let (_, Route { host, .. }) = hosts.find(|(wide, narrow)| covers(&wide.host, &narrow.host))?;
    let part = |route: &Route| {
        let part = Route::new(host, &route.path).ok()?;
        Some(Route {
            exact: route.exact,
            strip: route.strip,
            ..part
        })
    };
    let mut parts = [one, other].into_iter().filter_map(part);
    parts.find(|part| one.contains(part) && other.contains(part))
}

/// Keeps the requests of `place` from a route, and returns whether they are all of its requests. The caller then closes it.
pub(super) fn close_part(route: &mut Route, place: &Route, reason: &str) -> bool {
    let Some(mut part) = intersection(route, place) else {
        return false;
    };
    if part.match_key() == route.match_key() {
        return true;
    }
    part.options.access.close(reason);
    route.options.closed_parts.push(part);
    false
}

/// Limits the closed parts to their route, which may have been narrowed or merged since, and gives them its use of TLS.
pub(super) fn fit_closed_parts(route: &mut Route) {
    for wide in std::mem::take(&mut route.options.closed_parts) {
        if let Some(reason) = wide.closed_reason()
            && close_part(route, &wide, reason)
        {
            route.options.access.close(reason);
            route.options.redirect = None;
        }
    }
    let options = &mut route.options;
    if options.access.is_closed() {
        options.closed_parts.clear();
    }
    options.closed_parts.sort();
    options
        .closed_parts
        .dedup_by(|one, other| one.match_key() == other.match_key());
    for part in &mut options.closed_parts {
        (part.options.tls, part.options.certificate) =
            (options.tls, Some(certificate::NONE.to_owned()));
    }
}

/// `route`, limited to the hosts on which `other` matches its path too.
fn within(route: &Route, other: &Route) -> Option<Route> {
    let host = match covers(&route.host, &other.host) {
        true => &other.host,
        false => &route.host,
    };
    other.matches(host, &route.path).then(|| Route {
        host: host.clone(),
        ..route.clone()
    })
}

#[cfg(test)]
mod tests {
    use crate::rules::routes::{RegisteredPort, tcp};

    use super::*;

    /// Each line has labels separated by `;`, then the routes. `R.` and `M.` abbreviate Traefik's routers and middlewares.
    fn check(table: &str) {
        for line in table.lines().map(str::trim) {
            let line = line
                .replace("R.", "traefik.http.routers.")
                .replace("M.", "traefik.http.middlewares.")
                .replace("USER", "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0");
            let (labels, expected) = line.split_once(" -> ").unwrap();
            let labels = labels.split("; ").filter_map(|pair| pair.split_once('='));
            let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let mut claims = Claims::new(&labels.collect(), &[]);
            let offered = [("a", 80), ("b", 81)].map(|(name, port)| RegisteredPort {
                name: Some(name),
                port: tcp(port),
            });
            let ports = if line.contains("ports.b") { 2 } else { 1 };
            let routes = claims.assign(&offered[..ports], None);
            let shown = routes
                .values()
                .flatten()
                .map(|route| format!("{route}{}", route.notes()));
            assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{line}");
            let is_reported = claims.faults.len() + claims.unsupported.len() > 0;
            assert!(is_reported || !expected.contains("closed"), "{line}");
            assert!(
                !format!("{routes:?}{claims:?}").contains("secret"),
                "{line}"
            );
        }
    }

    #[test]
    fn no_auth_setting_leaves_its_address_open() {
        check(
            "muster.route=a.test; muster.route.auth=USER -> a.test (password)
            muster.route=a.test; muster.route.auth=ann:secret -> a.test (closed)
            muster.route=a.test; muster.route.auth= -> a.test (closed)
            muster.route=a.test; muster.route.auht=ann:secret -> a.test (closed)
            muster.route=a.test; muster.ports.a.route.auth=USER -> a.test (closed)
            muster.ports.a.route=a.test; muster.route.auth=USER -> a.test (password)
            muster.route=a.test; muster.ports.a.route=a.test/x; muster.ports.a.route.auth=USER; muster.ports.a.route.tls=x -> a.test, a.test/x (closed)
            R.a.rule=Host(`a.test`); muster.route.auth=USER -> a.test (password)
            R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`); R.b.middlewares=m; M.m.basicauth.users=USER -> a.test (password)
            R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`); R.b.middlewares=login@file -> a.test (closed)
            R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`); R.b.middlewares=redirect@file; R.b.entrypoints=web; R.a.entrypoints=websecure -> a.test
            R.a.rule=Host(`a.test`); R.b.rule=PathPrefix(`/x`); R.b.middlewares=m; M.m.forwardauth.address=x -> a.test, */x (closed), a.test/x (closed)
            R.a.rule=Host(`a.test`); R.b.rule=PathPrefix(`/x`); R.b.middlewares=m; M.m.basicauth.users=USER -> a.test, */x (password), a.test/x (password)
            R.a.rule=Host(`a.test`); R.b.rule=PathRegexp(`x$`); R.b.middlewares=m; M.m.basicauth.users=USER -> a.test (closed)
            R.a.rule=Host(`a.test`); R.a.middlewares=m; M.m.basicauth.users=ann:secret -> a.test (closed)
            R.a.rule=Host(`a.test`); R.a.middlewares=m; M.m.basicauth.realm=x -> a.test (closed)
            R.a.rule=Host(`a.test`); R.a.middlewares=m; M.m.basicauth.users=USER; M.m.basicauth.headerField=X-U -> a.test (closed)
            R.a.rule=Host(`a.test`); R.a.middlewares=m,n; M.m.basicauth.users=USER; M.n.basicauth.users=jo.USER -> a.test (closed)
            R.a.rule=Host(`a.test`); traefik.http.services.s.middlewares=m; M.m.basicauth.users=USER -> a.test (password)
            R.a.rule=Host(`a.test`); traefik.http.services.s.middlewares=m; M.m.ipallowlist.sourcerange=x -> a.test (closed)
            R.a.rule=Host(`a.test`); traefik.http.services.s.invented=x -> a.test (closed)
            R.a.rule=Host(`a.test`); R.b.rule=PathPrefix(`/x`); R.b.service=noop@internal -> a.test, a.test/x (closed)
            R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`); R.b.service=noop@internal; R.b.entrypoints=web -> a.test
            muster.route=a.test; caddy=a.test/x*; caddy.reverse_proxy={{upstreams}}; caddy.forward_auth=x -> a.test, a.test/x (closed)
            muster.route=a.test; caddy=a.test/x; caddy.respond=403 -> a.test, a.test/x (closed)
            muster.route=*.a.test; caddy=x.a.test:443; caddy.abort= -> *.a.test, x.a.test (closed)
            muster.route=a.test; caddy=a.test:9000; caddy.abort= -> a.test
            muster.route=a.test; caddy=http://a.test; caddy.redir=https://a.test -> a.test
            muster.route=a.test; caddy=a.test; caddy.basic_auth.ann=x -> a.test (closed)",
        );
    }

    #[test]
    fn too_many_routes_close_all_routes_of_the_container() {
        let hosts = |count: usize| Vec::from_iter((0..count).map(|at| format!("h{at}.test")));
        let list = |count| vec![("muster.route".to_owned(), hosts(count).join(","))];
        let routers = hosts(ROUTES_MAX + 1).into_iter().enumerate();
        let routers = routers.map(|(at, host)| {
            (
                format!("traefik.http.routers.r{at}.rule"),
                format!("Host(`{host}`)"),
            )
        });
        // These paths are repeated for each host.
        let paths = [
            ("muster.ports.a.route", "/x,/y"),
            ("muster.ports.a.route.allow", "::1"),
        ];
        let paths = paths.map(|(label, value)| (label.to_owned(), value.to_owned()));
        for (labels, is_closed) in [
            (list(ROUTES_MAX), false),
            (list(ROUTES_MAX + 1), true),
            (routers.chain(list(1)).collect(), true),
            (
                list(ROUTES_MAX - 10).into_iter().chain(paths).collect(),
                true,
            ),
        ] {
            let claims = Claims::new(&labels.into_iter().collect(), &[]);
            let closed: Vec<bool> = claims
                .routes()
                .map(|route| route.options.access.is_closed())
                .collect();
            assert!(closed.contains(&is_closed) && !closed.contains(&!is_closed));
            let reports = claims.faults.iter().chain(&claims.unsupported);
            let reports = reports.filter(|text| text.contains("limit of 4096 routes"));
            assert_eq!(reports.count(), usize::from(is_closed));
        }
    }

    #[test]
    fn priorities_order_the_routes_of_a_container() {
        check(
            "muster.ports.a.route=a.test; muster.ports.b.route=a.test/x; muster.ports.a.route.priority=1 -> a.test (priority 1)
            muster.ports.a.route=a.test; muster.ports.b.route=a.test/x; muster.ports.a.route.priority=-1 -> a.test (priority -1), a.test/x
            muster.ports.a.route=a.test; muster.ports.b.route=a.test; muster.ports.b.route.priority=1 -> a.test (priority 1)
            muster.ports.a.route=a.test; muster.ports.b.route=b.test; muster.ports.b.route.priority=high -> a.test
            muster.ports.a.route=a.test; muster.ports.b.route=/x; muster.ports.b.route.priority=1 -> a.test, */x (priority 1), a.test/x (priority 1)
            muster.ports.a.route=a.test; muster.ports.b.route=a.test/x; muster.ports.a.route.priority=1; muster.ports.b.route.auth=USER -> a.test (priority 1), a.test/x (password)
            R.a.rule=PathPrefix(`/`); R.b.rule=PathPrefix(`/x`); R.a.priority=1 -> */x (priority 16), * (priority 1)
            R.a.rule=PathPrefix(`/`); R.b.rule=PathPrefix(`/x`); R.a.priority=99 -> * (priority 99)",
        );
    }
}
