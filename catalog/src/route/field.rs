//! The JSON field for a record's routes. Its name tells which protection they have, so a reader that would ignore that
//! protection sees no route to the instance: `protected_routes` for a password, `guarded_routes` for an address list, a
//! login service, or a redirect, which also keeps requests from the instance.

use serde::{Deserialize, Deserializer, Serializer};

use super::Route;

pub(crate) fn serialize<S: Serializer>(routes: &[Route], to: S) -> Result<S::Ok, S::Error> {
    let is_guarded = |route: &Route| route.options.has_guards() || route.options.redirect.is_some();
    let name = if routes.iter().any(is_guarded) {
        "guarded_routes"
    } else if routes.iter().any(|route| route.options.auth.is_some()) {
        "protected_routes"
    } else {
        "routes"
    };
    to.collect_map((!routes.is_empty()).then_some((name, routes)))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Route>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        routes: Vec<Route>,
        protected_routes: Vec<Route>,
        guarded_routes: Vec<Route>,
    }
    let mut fields = Fields::deserialize(from)?;
    fields.routes.append(&mut fields.protected_routes);
    fields.routes.append(&mut fields.guarded_routes);
    Ok(fields.routes)
}
