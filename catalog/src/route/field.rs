//! The JSON field for a record's routes. It is named `protected_routes` if one of them has authentication, so a reader
//! that would ignore the authentication sees no route to the instance.

use serde::{Deserialize, Deserializer, Serializer};

use super::Route;

pub(crate) fn serialize<S: Serializer>(routes: &[Route], to: S) -> Result<S::Ok, S::Error> {
    let name = match routes.iter().any(|route| route.options.auth.is_some()) {
        true => "protected_routes",
        false => "routes",
    };
    to.collect_map((!routes.is_empty()).then_some((name, routes)))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Route>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        routes: Vec<Route>,
        protected_routes: Vec<Route>,
    }
    let mut fields = Fields::deserialize(from)?;
    fields.routes.append(&mut fields.protected_routes);
    Ok(fields.routes)
}
