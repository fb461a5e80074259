//! Pure: The routes from a template's variables. Each is closed wherever it would bypass a protection of its service's own routes.

use std::collections::BTreeSet;

use catalog::agent::ClosedRoute;
use catalog::bypass::Bypass;
use catalog::merged::Shared;
use catalog::route::ANY_HOST;

use super::{FixedRoute, Output, Registry, Route, Selection, id_of};

/// Returns the routes that precede the claimed ones, and the closed parts of a route for every host and path, which follow them.
pub(super) fn routes(
    registry: &Registry<'_>,
    selection: Selection<'_>,
    output: &mut Output,
) -> (Vec<Route>, Vec<Route>) {
    let (mut first, mut last) = (Vec::<Route>::new(), Vec::new());
    let upstreams = selection.defaults.upstreams(selection.fixed);
    for (fixed, upstream) in selection.fixed.iter().zip(upstreams) {
        let root = selection.root.trim_end_matches('/');
        let folder = format!("{root}/{}/", fixed.service);
        let all = registry.registrations.iter().enumerate();
        let own = all.filter(|(_, registration)| registration.key.starts_with(&folder));
        let mut instances: Vec<usize> = own.map(|(at, _)| at).collect();
        let shared = Shared::of_records(instances.iter().map(|at| registry.records[*at]));
        instances.retain(|at| !shared.is_ambiguous(registry.records[*at]));
        output.notes.extend(shared.notes());
        let bypass = |at: usize| registry.registrations[at].bypass.as_deref();
        let omitted = take_omitted(&mut instances, &fixed.path, bypass);
        if instances.is_empty() && !omitted.is_empty() {
            first.push(closed(fixed, &fixed.path, selection, output));
            continue;
        }
        let causes = omitted.iter().map(|bypass| bypass.cause.clone());
        (output.omitted).extend(causes.map(|cause| (fixed.service.clone(), cause)));
        let bypasses = instances.iter().filter_map(|at| bypass(*at));
        let protected: BTreeSet<&str> = bypasses
            .flat_map(|bypass| bypass.paths.iter().map(String::as_str))
            .collect();
        let is_last_resort = fixed.host == ANY_HOST && fixed.path == "/";
        for path in protected
            .into_iter()
            .filter(|path| path.starts_with(&fixed.path))
        {
            // A proxy that chooses the longest prefix takes the other route, and refuses a path twice.
            let is_fixed = (selection.fixed.iter())
                .any(|other| other.host == fixed.host && other.path == path);
            let is_claimed = (registry.table.routes.iter())
                .any(|other| other.route.host == fixed.host && other.route.path == path);
            let is_closed = (first.iter().chain(&last))
                .any(|other| other.host == fixed.host && other.path == path);
            if !(is_closed || (selection.per_host && (is_fixed || is_claimed))) {
                let routes = if is_last_resort {
                    &mut last
                } else {
                    &mut first
                };
                routes.push(closed(fixed, path, selection, output));
            }
        }
        let mut route = Route::fixed(fixed, upstream);
        selection.defaults.apply(&mut route, &fixed.host);
        route.instances = instances;
        route.set_servers(registry, selection.spans_hosts);
        first.push(route);
    }
    (first, last)
}

/// Removes the instances at which all of `path` is protected. One with a lost or closed route below `path` is removed too if
/// others remain, so that it closes no path of theirs.
fn take_omitted<'a>(
    instances: &mut Vec<usize>,
    path: &str,
    bypass: impl Fn(usize) -> Option<&'a Bypass>,
) -> Vec<&'a Bypass> {
    let is_covered = |bypass: &Bypass| bypass.paths.iter().any(|own| path.starts_with(own));
    let is_unwanted = |bypass: &Bypass| {
        is_covered(bypass)
            || (bypass.is_isolated && bypass.paths.iter().any(|own| own.starts_with(path)))
    };
    let has_others = (instances.iter()).any(|at| !bypass(*at).is_some_and(is_unwanted));
    let is_omitted = |bypass: &Bypass| is_covered(bypass) || (has_others && is_unwanted(bypass));
    let omitted = instances.extract_if(.., |at| bypass(*at).is_some_and(is_omitted));
    omitted.filter_map(&bypass).collect()
}

fn closed(fixed: &FixedRoute, path: &str, selection: Selection<'_>, output: &mut Output) -> Route {
    output.closed.push(ClosedRoute {
        host: fixed.host.clone(),
        path: path.to_owned(),
        service: fixed.service.clone(),
        is_part: path != fixed.path,
    });
    let upstream = format!("closed_{}", id_of(&format!("{}{path}", fixed.host)));
    let part = FixedRoute::new(&fixed.host, path, &fixed.service);
    let mut route = Route::fixed(&part, upstream.clone());
    selection.defaults.apply(&mut route, &fixed.host);
    route.close(upstream);
    route
}
