//! Pure: Builds the routes that records claim, as far as they do not depend on other routes or on certificates. A route whose
//! records are unchanged is copied from the last render. Routes with a protection of their own are always built again.

use std::collections::BTreeMap;

use catalog::reach;
use catalog::route;
use catalog::table::ServedRoute;

use super::login::Login;
use super::route::Place;
use super::{ListedRoute, Output, Registration, Registry, Route, RouteDefaults, Selection, roster};

/// A route with the host that it is listed for, and the places that no earlier route has.
pub(super) type Claim<'a> = (&'a str, &'a ServedRoute<'a>, Vec<Place>);

/// The routes of earlier renders.
#[derive(Default)]
pub struct Claimed {
    settings: Option<Settings>,
    /// By the addresses of the route in its record and of the host. These only find a candidate, which is then compared.
    routes: BTreeMap<(usize, usize), Box<Built>>,
}

/// All of a [`Selection`] that the kept routes depend on.
#[derive(PartialEq)]
struct Settings {
    defaults: RouteDefaults,
    spans_hosts: bool,
    guarded: Option<reach::Place>,
    is_listed: bool,
}

struct Built {
    claim: route::Route,
    instances: Vec<Registration>,
    route: Route,
    listed: Option<(String, ListedRoute)>,
    /// Since the last sweep.
    is_used: bool,
}

impl Claimed {
    /// Drops the routes that no render has used since the last sweep.
    pub(crate) fn sweep(&mut self) {
        self.routes
            .retain(|_, built| std::mem::take(&mut built.is_used));
    }
}

pub(super) fn routes(
    claims: Vec<Claim<'_>>,
    registry: &Registry<'_>,
    selection: Selection<'_>,
    mut kept: Option<&mut Claimed>,
    output: &mut Output,
) -> Vec<Route> {
    let settings = Some(Settings {
        defaults: selection.defaults.clone(),
        spans_hosts: selection.spans_hosts,
        guarded: selection.guarded.cloned(),
        is_listed: output.roster.is_some(),
    });
    if let Some(kept) = kept.as_mut().filter(|kept| kept.settings != settings) {
        kept.settings = settings;
        kept.routes.clear();
    }
    let route = |claim: Claim<'_>| {
        let options = &claim.1.route.options;
        let is_plain = options.access == route::Access::Open && options.prefix.is_empty();
        let (route, listed) = match kept.as_mut().filter(|_| is_plain) {
            Some(kept) => kept.copy_or_build(claim, registry, selection, output),
            None => build(claim, registry, selection, output),
        };
        if let Some(roster) = &mut output.roster {
            roster.extend(listed);
        }
        route
    };
    claims.into_iter().map(route).collect()
}

impl Claimed {
    /// Only for a route that adds nothing to `output`.
    fn copy_or_build(
        &mut self,
        claim: Claim<'_>,
        registry: &Registry<'_>,
        selection: Selection<'_>,
        output: &mut Output,
    ) -> (Route, Option<(String, ListedRoute)>) {
        let (host, served, places) = &claim;
        let key = (
            std::ptr::from_ref(served.route).addr(),
            host.as_ptr().addr(),
        );
        let positions = positions(served, registry);
        let instances = positions.iter().map(|at| &registry.registrations[*at]);
        if let Some(built) = self.routes.get_mut(&key)
            && !positions.is_empty()
            && (&*built.route.host, &built.route.places) == (*host, places)
            && (&built.claim, &*built.route.service) == (served.route, served.service)
            && built.instances.iter().eq(instances.clone())
        {
            built.is_used = true;
            let mut route = built.route.clone();
            route.instances = positions;
            return (route, built.listed.clone());
        }
        let (claimed, instances) = (served.route.clone(), instances.cloned().collect());
        let (route, listed) = build(claim, registry, selection, output);
        let built = Built {
            claim: claimed,
            instances,
            route: route.clone(),
            listed: listed.clone(),
            is_used: true,
        };
        self.routes.insert(key, Box::new(built));
        (route, listed)
    }
}

fn positions(served: &ServedRoute<'_>, registry: &Registry<'_>) -> Vec<usize> {
    let instances = served.instances.iter();
    instances
        .filter_map(|record| registry.position(record))
        .collect()
}

/// Also returns the route's entry in the roster, if `output` has one.
fn build(
    (host, served, places): Claim<'_>,
    registry: &Registry<'_>,
    selection: Selection<'_>,
    output: &mut Output,
) -> (Route, Option<(String, ListedRoute)>) {
    let mut route = Route::claimed(host, served, places);
    selection.defaults.apply(&mut route, &served.route.host);
    let login = Login::find(served, registry);
    if let Some(login) = &login {
        route.forward_auth = Some(login.view(served, output));
    }
    route.instances = positions(served, registry);
    route.set_servers(registry, selection.spans_hosts);
    let listed = (output.roster.is_some()).then(|| roster::entry(&mut route, served, registry));
    selection.support.protect(&mut route, served.route, output);
    // Last, because a protection renames the upstream, by which the guard finds the servers.
    if let Some(place) = selection.guarded.filter(|_| !route.closed) {
        let own = route.instances.clone().into_iter();
        let logins = login.iter().flat_map(|login| &login.instances);
        route.set_processes(own.map(|at| &registry.registrations[at]), logins, place);
    }
    (route, listed)
}
