//! Pure: Takes the routes that a proxy rejects out of a render, without handing their requests to another route.
//! `decide/culprits.rs` finds those routes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use catalog::route::{Route, ServedRoute, Table, covers, lock};

/// The start of a certificate's name in [`LeftOut`] and [`Fingerprints`]. No route's name begins like this.
pub(crate) const CERTIFICATE: &str = "certificate ";

/// The routes to leave out, by [`lock::name`], and the certificates.
pub type LeftOut = BTreeMap<String, Form>;

/// A hash of each claimed or held route with its instances, by [`lock::name`]. Comparable within one process.
pub type Fingerprints = BTreeMap<String, u64>;

/// What remains of a route that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Its host and path, without options and instances.
    Held,
    /// Nothing, because the proxy rejects even the host or path. It is still held if another route would get its requests.
    Omitted,
}

pub(crate) fn fingerprints(table: &Table<'_>) -> Fingerprints {
    let fingerprint = |served: &ServedRoute<'_>| {
        let mut hasher = DefaultHasher::new();
        (serde_json::to_vec(served.route).ok(), served.service).hash(&mut hasher);
        for one in &served.instances {
            (&one.instance, one.address, one.port, one.state as u8).hash(&mut hasher);
            (one.weight, one.priority, &one.tags, &one.meta).hash(&mut hasher);
        }
        (lock::name(served.route), hasher.finish())
    };
    table.routes.iter().map(fingerprint).collect()
}

/// Removes the routes from the table, and returns those to [hold](Table::hold) instead. `fixed` has the host and path of
/// each fixed route.
pub(crate) fn remove(
    table: &mut Table<'_>,
    left_out: &LeftOut,
    fixed: &[(&str, &str)],
) -> Vec<(Route, String)> {
    if left_out.is_empty() {
        return Vec::new();
    }
    let all = std::mem::take(&mut table.routes).into_iter();
    let all: Vec<_> = all
        .map(|served| (left_out.get(&lock::name(served.route)).copied(), served))
        .collect();
    let has_fallback = |route: &Route| {
        // Routes of one host can be omitted together.
        let others = all
            .iter()
            .filter(|(form, other)| *form != Some(Form::Omitted) || other.route.host != route.host);
        let others = others.map(|(_, other)| (&*other.route.host, &*other.route.path));
        others.chain(fixed.iter().copied()).any(|(host, path)| {
            covers(host, &route.host)
                && (route.path.starts_with(path)
                    || (host != route.host && path.starts_with(&route.path)))
        })
    };
    let mut held = Vec::new();
    for (form, served) in &all {
        match form {
            None => table.routes.push(served.clone()),
            Some(Form::Omitted) if !has_fallback(served.route) => {}
            Some(_) => {
                let bare = Route {
                    timeout_seconds: None,
                    body_bytes_max: None,
                    options: Default::default(),
                    ..served.route.clone()
                };
                held.push((bare, served.service.to_owned()));
            }
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_omitted_only_if_no_other_route_gets_its_requests() {
        for (omitted, other, fixed, is_held) in [
            ("a.test/", "b.test/", None, false),
            ("a.test/", "a.test/api", None, false),
            ("a.test/ a.test/api", "b.test/", None, false),
            ("a.test/api", "a.test/", None, true),
            ("a.test/", "*.test/", None, true),
            ("a.test/", "/health", None, true),
            ("a.test/api", "/health", None, false),
            ("a.test/", "b.test/", Some(("_", "/")), true),
        ] {
            let route = |text| (Route::parse(text).unwrap(), String::new());
            let routes: Vec<_> = omitted.split(' ').chain([other]).map(route).collect();
            let mut table = Table::default();
            table.hold(&routes);
            let names = omitted.split(' ');
            let left_out = names.map(|name| (name.to_owned(), Form::Omitted)).collect();
            let held = remove(&mut table, &left_out, fixed.as_slice());
            assert_eq!(table.routes.len(), 1);
            assert_eq!(!held.is_empty(), is_held, "{omitted} beside {other}");
        }
    }
}
