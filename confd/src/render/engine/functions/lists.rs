//! Pure: Parses the lists that a template passes to `routes()`: its certificates and its fixed routes.

use tera::{TeraResult, Value};

use super::error_with_hint;
use crate::render::engine::routes::{Certificate, FixedRoute};

/// Parses a list of maps with `names` and `file`.
pub(super) fn certificates(given: &[Value]) -> TeraResult<Vec<Certificate>> {
    let all = given.iter().map(|one| {
        let one = serde_json::to_value(one).unwrap_or_default();
        let names = one["names"].as_array().into_iter().flatten();
        let names: Vec<String> = names
            .filter_map(|name| Some(name.as_str()?.to_ascii_lowercase()))
            .collect();
        match one["file"].as_str().filter(|_| !names.is_empty()) {
            Some(file) => Ok(Certificate {
                names,
                file: file.to_owned(),
            }),
            None => Err(error_with_hint(
                format!("the certificate {one} has no names or no file"),
                "each certificate needs `names`, a list of hosts, and `file`, which holds the certificate and its key",
            )),
        }
    });
    all.collect()
}

pub(super) fn fixed_routes(given: &[Value]) -> TeraResult<Vec<FixedRoute>> {
    let routes = given.iter().map(|route| {
        let route = serde_json::to_value(route).unwrap_or_default();
        let text = |name: &str| route[name].as_str().unwrap_or_default();
        match text("service") {
            "" => Err(error_with_hint(
                format!("the route {route} has no service"),
                "a route has the fields host, path and service",
            )),
            service => Ok(FixedRoute::new(text("host"), text("path"), service)),
        }
    });
    routes.collect()
}
