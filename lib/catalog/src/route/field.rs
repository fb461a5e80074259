//! The JSON field for a record's routes. Its name tells which protection they have, so a reader that would ignore that
//! protection sees no route to the instance: `protected_routes` for a password, `guarded_routes` for an address list, a
//! login service, or a redirect, which also keeps requests from the instance. The names are also part of the protocol: a
//! member accepts a worker's record only if it would write the same JSON itself.
//!
//! A route that adds a path prefix is closed in that field, and its real form is in `prefixed_routes`.
//!
//! Without its prefix, such a route would offer all paths of the service.

use serde::{Deserialize, Deserializer, Serializer};

use super::{Access, Protection, Route};

pub(crate) fn serialize<S: Serializer>(routes: &[Route], to: S) -> Result<S::Ok, S::Error> {
    let prefixed = routes.iter().filter(|one| !one.options.prefix.is_empty());
    let prefixed = Vec::from_iter(prefixed.cloned());
    let closed = || Vec::from_iter(routes.iter().map(Route::closed_without_prefix));
    let closed = (!prefixed.is_empty()).then(closed);
    let routes = closed.as_deref().unwrap_or(routes);
    let is_guard = |protection: &Protection| match protection {
        Protection::Password(_) => false,
        Protection::Allowlist(_) | Protection::Login(_) => true,
    };
    let is_guarded = |route: &Route| {
        route.options.access.protections().iter().any(is_guard) || route.options.redirect.is_some()
    };
    let name = if routes.iter().any(is_guarded) {
        "guarded_routes"
    } else if routes
        .iter()
        .any(|route| route.options.access != Access::Open)
    {
        "protected_routes"
    } else {
        "routes"
    };
    let fields = [(name, routes), ("prefixed_routes", &prefixed)];
    to.collect_map(fields.into_iter().filter(|(_, all)| !all.is_empty()))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Route>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        routes: Vec<Route>,
        protected_routes: Vec<Route>,
        guarded_routes: Vec<Route>,
        prefixed_routes: Vec<Route>,
    }
    let mut fields = Fields::deserialize(from)?;
    fields.routes.append(&mut fields.protected_routes);
    fields.routes.append(&mut fields.guarded_routes);
    for real in fields.prefixed_routes {
        let mut all = fields.routes.iter_mut();
        match all.find(|one| one.match_key() == real.match_key()) {
            Some(closed) => *closed = real,
            None => fields.routes.push(real),
        }
    }
    Ok(fields.routes)
}
