//! Pure: The routes from a template's variables. Each is closed wherever it would bypass a protection of its service's own routes.

use catalog::agent::ClosedRoute;
use catalog::merged::Shared;
use catalog::route::ANY_HOST;
use catalog::table::protected_paths;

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
        let protected = protected_paths(instances.iter().map(|at| registry.records[*at]));
        if protected.iter().any(|path| fixed.path.starts_with(path)) {
            first.push(closed(fixed, &fixed.path, selection, output));
            continue;
        }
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
        let shared = Shared::of_records(instances.iter().map(|at| registry.records[*at]));
        instances.retain(|at| !shared.is_ambiguous(registry.records[*at]));
        output.notes.extend(shared.notes());
        route.instances = instances;
        route.set_servers(registry, selection.spans_hosts);
        first.push(route);
    }
    (first, last)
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
