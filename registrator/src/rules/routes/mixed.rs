//! Labels of several kinds on one container. Each proxy reads only its own, and muster serves them all on the same
//! ports. So a protection in one kind also applies to the routes of the others that lead to the same port and path.
//!
//! A route stays as it is where the protecting kind serves that address too, and if muster's own labels both claim and
//! protect it.
//!
//! That includes the kinds that give no routes; `unnamed.rs` has the rest of their rules.

use catalog::route::{Access, Options, Route, Tls, covers};

use super::kinds::LabelKind;
use super::overlap::{close_part, intersection};
use super::{Claim, Claims, PortSelector, RegisteredPort, options};
use crate::rules::container::Port;

const REMEDY: &str = "remove the settings that you no longer use";

/// What the labels of one kind ask for.
pub(super) struct Reading {
    kind: LabelKind,
    pub(super) claims: Vec<Claim>,
    restricted: Vec<Route>,
    guards: Vec<Guard>,
}

/// What one kind of label says about some requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Guard {
    kind: LabelKind,
    /// With the protections, if there are any.
    place: Route,
    /// `None` if that kind has no route there.
    port: Option<PortSelector>,
    /// The only port that a guard without a route concerns; `None` for all.
    only_port: Option<PortSelector>,
    binds: Binds,
    /// Whether that proxy would not know the address, so that an open route is left out rather than closed. A closed
    /// route would keep the address from the container that serves it.
    hides: bool,
}

/// The routes to which a guard applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binds {
    All,
    /// Not those of muster's own labels: they are meant for muster, whether or not another proxy serves the container.
    Foreign,
}

impl Guard {
    fn new(place: Route) -> Self {
        Self {
            kind: LabelKind::default(),
            place,
            port: None,
            only_port: None,
            binds: Binds::All,
            hides: false,
        }
    }
}

impl Claims {
    /// Notes that the kind being read keeps the public from these places. An empty list stands for all places.
    pub(super) fn hide(&mut self, mut places: Vec<Route>, reason: &str, binds: Binds) {
        if places.is_empty() {
            places.extend(Route::new("", "/"));
        }
        for mut place in places {
            place.options.access.close(reason);
            self.guards.push(Guard {
                binds,
                hides: true,
                ..Guard::new(place)
            });
        }
    }

    /// Notes protections for all routes of the other kinds.
    pub(super) fn guard_all(&mut self, options: &Options, binds: Binds) {
        let all = Route::new("", "/").map(|all| Guard {
            binds,
            ..Guard::new(Route {
                options: options.clone(),
                ..all
            })
        });
        self.guards.extend(all);
    }

    /// Notes protections for every route to one port. Closed ones keep the public from that port.
    pub(super) fn guard_port(&mut self, port: &PortSelector, options: Options, binds: Binds) {
        let all = Route::new("", "/").map(|all| Guard {
            only_port: Some(port.clone()),
            binds,
            hides: options.access.is_closed(),
            ..Guard::new(Route { options, ..all })
        });
        self.guards.extend(all);
    }

    /// Removes what the reader of one kind has added.
    pub(super) fn take_reading(&mut self, kind: LabelKind) -> Reading {
        for claim in &mut self.claims {
            claim.kind = kind;
        }
        Reading {
            kind,
            claims: std::mem::take(&mut self.claims),
            restricted: std::mem::take(&mut self.restricted),
            guards: std::mem::take(&mut self.guards),
        }
    }

    /// Takes the claims of all kinds, and keeps what each kind alone would do for [`Claims::guard_other_kinds`].
    pub(super) fn join(&mut self, readings: Vec<Reading>) {
        for own in &readings {
            let is_other = |other: &Reading| other.kind != own.kind && !other.claims.is_empty();
            if readings.iter().any(is_other) {
                self.guards.extend(own.guards());
            }
        }
        for reading in readings {
            let guards = reading
                .guards
                .iter()
                .filter(|guard| guard.binds == Binds::All);
            let mut places = (reading.claims.iter().map(|claim| &claim.route))
                .chain(&reading.restricted)
                .chain(guards.map(|guard| &guard.place));
            self.has_protected_place |= places.any(|place| place.options.access.is_protected());
            self.claims.extend(reading.claims);
            self.restricted.extend(reading.restricted);
        }
        self.reduce_unnamed();
    }

    /// Protects, closes or removes the routes that would bypass a protection in another kind of label.
    pub(crate) fn guard_other_kinds(&mut self, registered: &[RegisteredPort<'_>]) {
        let guards = std::mem::take(&mut self.guards);
        if guards.is_empty() {
            return;
        }
        self.share_prefixes(registered);
        let all = std::mem::take(&mut self.claims);
        for claim in &all {
            let port = port_of(&claim.port, registered);
            let mut merged: Vec<&Claim> = all.iter().collect();
            merged.retain(|other| {
                other.route.match_key() == claim.route.match_key()
                    && other.route.strip == claim.route.strip
                    && port_of(&other.port, registered) == port
            });
            let is_own = |other: &&&Claim| other.kind == LabelKind::Muster && serves(&other.route);
            let own = merged.iter().find(is_own);
            let mut applying = applying(claim, &guards, registered);
            applying.retain(|(guard, _)| own.is_none() || guard.binds == Binds::All);
            let is_decided =
                own.is_some_and(|own| self.protections(own, &[]).access != Access::Open);
            let guarded = match is_decided || !serves(&claim.route) || self.is_unnamed(claim) {
                true => Some(claim.clone()),
                false => self.guarded(claim, self.protections(claim, &merged), &applying, &all),
            };
            self.claims.extend(guarded);
        }
    }

    /// The claims of one address and port are merged later, so each is judged with the path that the service then gets.
    fn share_prefixes(&mut self, registered: &[RegisteredPort<'_>]) {
        let all = self.claims.clone();
        for Claim { route, port, .. } in &mut self.claims {
            let same = Vec::from_iter(all.iter().filter(|other| {
                other.route.match_key() == route.match_key()
                    && port_of(&other.port, registered) == port_of(port, registered)
            }));
            if let Some(other) = same.iter().find(|one| !one.route.options.prefix.is_empty()) {
                route.strip = same.iter().any(|one| one.route.strip);
                if route.options.prefix.is_empty() {
                    route.options.prefix.clone_from(&other.route.options.prefix);
                }
            }
        }
    }

    /// The protections that a claim has after it was merged with the others of its address.
    fn protections(&self, claim: &Claim, merged: &[&Claim]) -> Options {
        let mut options = claim.route.options.clone();
        for other in merged {
            options::inherit(&mut options, &other.route.options);
            options::narrow(&mut options.access, &other.route.options.access);
            if let Some(reason) = other.route.closed_reason() {
                options.access.close(reason);
            }
        }
        self.complete(&mut options);
        options
    }

    /// Applies the guards to a claim that has the protections `has`. `None` if it gives no route.
    fn guarded(
        &mut self,
        claim: &Claim,
        mut has: Options,
        guards: &[(&Guard, Route)],
        all: &[Claim],
    ) -> Option<Claim> {
        let (mut route, label) = (claim.route.clone(), &claim.label);
        for (guard, part) in guards {
            let wanted = &guard.place.options;
            if !lacks(&has.access, &wanted.access) {
                continue;
            }
            let kind = guard.kind.name();
            let cause = guard
                .place
                .closed_reason()
                .map_or_else(|| format!("they protect {}", guard.place), str::to_owned);
            let reason = format!("{part} would bypass the settings for {kind} ({cause}); {REMEDY}");
            if part.match_key() != route.match_key() {
                let takes_it = |other: &Claim| {
                    other.route.match_key() == part.match_key()
                        && other.route.contains(part)
                        && !lacks(&other.route.options.access, &wanted.access)
                };
                if !all.iter().any(takes_it) {
                    close_part(&mut route, part, &reason);
                    self.ignore(label, format!("has a closed path: {reason}"));
                }
            } else if guard.hides && !route.options.access.is_protected() {
                self.reject(label, reason);
                return None;
            } else {
                options::narrow(&mut has.access, &wanted.access);
                if wanted.access.is_closed() || has.access.is_closed() {
                    route.options.access.close(&self.closed(label, reason));
                    break;
                }
                options::inherit(&mut has, wanted);
                self.adopt(&mut route.options, &has.access, wanted.tls);
                let place = format!("{}{}", guard.place, guard.place.notes());
                let text = format!(
                    "gives {route} the protection of {place} in the settings for {kind}; repeat it there, or {REMEDY}"
                );
                self.ignore(label, text);
            }
        }
        Some(Claim {
            route,
            ..claim.clone()
        })
    }

    /// Copies protections. A password that needed TLS is never asked for in the clear, unless a label allows that.
    fn adopt(&self, options: &mut Options, from: &Access, tls: Tls) {
        options.access.inherit(from);
        options::narrow(&mut options.access, from);
        let has_login = from.password().is_some() || from.login().is_some();
        if has_login && tls == Tls::Required && self.tls.tls.is_none() {
            options.tls = tls;
        }
    }
}

impl Reading {
    fn guards(&self) -> Vec<Guard> {
        let mut alone = Claims {
            claims: self.claims.clone(),
            restricted: self.restricted.clone(),
            ..Claims::default()
        };
        alone.resolve_overlaps();
        let served = alone.claims.into_iter().map(|claim| Guard {
            port: Some(claim.port),
            ..Guard::new(claim.route)
        });
        let skipped = self.restricted.iter().filter_map(|route| {
            let mut place = route.clone();
            if !place.options.access.is_protected() {
                // A whole host that leads elsewhere says nothing about this container.
                (place.path != "/").then_some(())?;
                place
                    .options
                    .access
                    .close(&format!("they do not serve {route}"));
            }
            Some(Guard::new(place))
        });
        let all = self.guards.iter().cloned().chain(served).chain(skipped);
        all.map(|guard| Guard {
            kind: self.kind,
            ..guard
        })
        .collect()
    }
}

/// Whether requests reach the container.
fn serves(route: &Route) -> bool {
    route.options.redirect.is_none()
}

fn port_of(selector: &PortSelector, registered: &[RegisteredPort<'_>]) -> Option<Port> {
    let port = selector.select(registered).ok();
    port.filter(|_| *selector != PortSelector::Any)
}

/// Whether `own` lacks a kind of protection that `wanted` has, or admits an address that it refuses.
fn lacks(own: &Access, wanted: &Access) -> bool {
    !own.replaces(wanted) || !own.covers(&options::allowlist(wanted.allowlist()))
}

/// The guards that apply to a claim, each with the part of its route. Those of the routes that would get its requests come first.
fn applying<'a>(
    claim: &Claim,
    guards: &'a [Guard],
    registered: &[RegisteredPort<'_>],
) -> Vec<(&'a Guard, Route)> {
    let (route, port) = (&claim.route, port_of(&claim.port, registered));
    let port_at = |guard: &Guard| port_of(guard.port.as_ref()?, registered);
    // That port need not be registered.
    let is_for_port = |guard: &Guard| {
        let only = guard.only_port.as_ref();
        only.is_none_or(|only| port_of(only, registered) == port)
    };
    let rank = |guard: &Guard| {
        let place = &guard.place;
        let host = (place.host == route.host, place.host.len());
        (guard.port.is_some() && place.contains(route)).then_some((
            host,
            place.exact,
            place.path.len(),
        ))
    };
    // Its own kind counts here too: the claim may have been repeated for a host of another kind.
    let mut nearest: Vec<&Guard> = guards.iter().collect();
    nearest.retain(|guard| {
        let mut same_kind = guards.iter().filter(|other| other.kind == guard.kind);
        rank(guard).is_some() && same_kind.all(|other| rank(other) <= rank(guard))
    });
    let stripped = |route: &Route| {
        (
            route.strip.then(|| route.path.clone()),
            route.options.prefix.clone(),
        )
    };
    let is_same_way = |guard: &Guard| {
        serves(&guard.place) && port_at(guard) == port && stripped(&guard.place) == stripped(route)
    };
    let further = guards.iter().filter_map(|guard| {
        let (place, ports) = (&guard.place, port_at(guard).zip(port));
        let is_other_port = ports.is_some_and(|(one, other)| one != other);
        if guard.kind == claim.kind || is_other_port || !is_for_port(guard) || !serves(place) {
            return None;
        }
        let mut same_kind = nearest.iter().filter(|one| one.kind == guard.kind);
        if !same_kind.any(|one| is_same_way(one)) {
            return Some((guard, exposed(route, place)?));
        }
        // That kind serves the address too, but a proxy prefers the narrower host: `a.test` takes `*.test/admin`.
        let is_shadowed =
            guard.port.is_some() && covers(&place.host, &route.host) && !place.contains(route);
        Some((guard, intersection(route, place).filter(|_| is_shadowed)?))
    });
    let whole = nearest.iter().map(|guard| (*guard, route.clone()));
    whole.chain(further).collect()
}

/// The part of `route` whose requests are also those of `place`, or reach the container with the same paths.
fn exposed(route: &Route, place: &Route) -> Option<Route> {
    let whole = intersection(route, route);
    let path = if place.strip { "/" } else { &place.path };
    // The paths as the container gets them.
    let (guarded, prefix) = (
        format!("{}{path}", place.options.prefix),
        &route.options.prefix,
    );
    if place.contains(route) || (!place.exact && prefix.starts_with(&guarded)) {
        return whole;
    }
    let path = match guarded.strip_prefix(prefix.as_str())? {
        "" => "/",
        rest => Some(rest).filter(|rest| rest.starts_with('/'))?,
    };
    if route.strip && path == "/" {
        return whole;
    }
    let start = if route.strip { &route.path } else { "" };
    match Route::new(&route.host, &format!("{start}{path}")) {
        Ok(part) => {
            let exact = place.exact;
            intersection(route, &Route { exact, ..part })
        }
        Err(_) => whole,
    }
}
