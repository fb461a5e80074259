//! Pure: Takes the routes that a proxy rejects out of a render, without handing their requests to another route.
//! `confd/decide/src/culprits.rs` finds those routes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use catalog::route::{ANY_HOST, Route, covers, lock};
use catalog::table::{ServedRoute, Table};

/// The start of a certificate's name in [`LeftOut`] and [`Fingerprints`]. No route's name begins like this.
pub const CERTIFICATE: &str = "certificate ";

/// The routes to leave out, by [`lock::name`], and the certificates.
pub type LeftOut = BTreeMap<String, Form>;

/// A hash of each claimed or held route with its instances, by [`lock::name`]. Comparable within one process.
pub type Fingerprints = BTreeMap<String, u64>;

/// What remains of a route that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// Its host and path, without options and instances.
    Held,
    /// Nothing, because the proxy rejects even the host or path. If another route would get its requests, the first half
    /// of the path beyond that route's is held: `/admin` for `/admin/new` beside `/`.
    Omitted,
    /// Nothing. The routes that would get its requests are held.
    OmittedWithWider,
}

impl Form {
    /// From the form that closes the fewest requests to the one that closes the most.
    pub const ALL: [Self; 3] = [Self::Held, Self::Omitted, Self::OmittedWithWider];
}

/// What takes the place of the routes that are left out.
#[derive(Debug, Default)]
pub struct Removal {
    /// The routes to [hold](Table::hold), with their services.
    pub held: Vec<(Route, String)>,
    /// The wider routes that are left out too, each with the route whose requests it would get; by [`lock::name`].
    pub wider: BTreeMap<String, String>,
}

impl Removal {
    /// Whether the fixed route with this host and path is left out.
    pub(crate) fn has_fixed(&self, host: &str, path: &str) -> bool {
        self.wider.contains_key(&format!("{host}{path}"))
    }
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

/// Removes the routes from the table. `fixed` has the host and path of each fixed route.
pub fn remove(table: &mut Table<'_>, left_out: &LeftOut, fixed: &[(&str, &str)]) -> Removal {
    let mut removal = Removal::default();
    if left_out.is_empty() {
        return removal;
    }
    // The template's author may write any host.
    let fixed = fixed.iter().filter_map(|(host, path)| {
        let mut route = Route::new(ANY_HOST, "/").ok()?;
        (route.host, route.path) = ((*host).to_owned(), (*path).to_owned());
        Some(route)
    });
    let fixed: Vec<Route> = fixed.collect();
    // The routes that the proxy gets, the widest first, and whether each has instances.
    let mut present: Vec<(Cow<'_, Route>, bool)> = Vec::new();
    for served in table.routes.iter().rev() {
        let (route, name) = (served.route, lock::name(served.route));
        let Some(form) = left_out.get(&name) else {
            present.push((Cow::Borrowed(route), !served.instances.is_empty()));
            continue;
        };
        let stand_in = match form {
            Form::Held => Some(bare(route)),
            Form::Omitted => shortened(route, &fallbacks(route, &present, &fixed)),
            Form::OmittedWithWider => {
                for wider in fallbacks(route, &present, &fixed) {
                    if let Entry::Vacant(entry) = removal.wider.entry(lock::name(wider)) {
                        entry.insert(name.clone());
                        let is_valid = wider.check().is_ok();
                        removal
                            .held
                            .extend(is_valid.then(|| (bare(wider), String::new())));
                    }
                }
                None
            }
        };
        if let Some(stand_in) = stand_in {
            present.push((Cow::Owned(stand_in.clone()), false));
            removal.held.push((stand_in, served.service.to_owned()));
        }
    }
    table.routes.retain(|served| {
        let name = lock::name(served.route);
        !left_out.contains_key(&name) && !removal.wider.contains_key(&name)
    });
    // A fixed route may have the place of a held one.
    removal
        .held
        .sort_by_cached_key(|(route, _)| lock::name(route));
    removal
        .held
        .dedup_by(|a, b| a.0.match_key() == b.0.match_key());
    removal
}

/// The routes with instances that would get requests for `route` if it were missing.
fn fallbacks<'a>(
    route: &Route,
    present: &'a [(Cow<'_, Route>, bool)],
    fixed: &'a [Route],
) -> Vec<&'a Route> {
    let overlaps = |other: &Route| {
        covers(&other.host, &route.host)
            && (route.path.starts_with(&other.path)
                || (other.host != route.host && other.path.starts_with(&route.path)))
    };
    let mut found: Vec<&Route> = fixed.iter().filter(|other| overlaps(other)).collect();
    for (other, has_instances) in present.iter().rev().filter(|(other, _)| overlaps(other)) {
        found.extend(has_instances.then_some(&**other));
        let gets_all = !other.exact
            && other.matches(&route.host, &route.path)
            && (!other.strip || other.path != route.path);
        if gets_all {
            break;
        }
    }
    found
}

/// Returns a route that covers `route` and is narrower than its fallbacks. Returns `None` if `fallbacks` is empty.
fn shortened(route: &Route, fallbacks: &[&Route]) -> Option<Route> {
    let lengths = fallbacks.iter();
    let longest = lengths
        .map(|one| one.path.len() + usize::from(one.strip))
        .max()?;
    let end = (longest + route.path.len()).div_ceil(2);
    let path = route.path.get(..end).filter(|_| end < route.path.len());
    let short = path.and_then(|path| Route::new(&route.host, path).ok());
    Some(short.unwrap_or_else(|| bare(route)))
}

fn bare(route: &Route) -> Route {
    Route {
        timeout_seconds: None,
        body_bytes_max: None,
        options: Default::default(),
        ..route.clone()
    }
}

#[cfg(test)]
mod tests {
    use catalog::record::Record;
    use catalog::table::Claim;

    use super::*;

    fn record(routes: &str) -> Record {
        let json = r#"{"version":1,"id":"","instance":"i","name":"a","node":"","address":"10.0.0.1","port":80,"proto":"tcp",
            "addresses":[{"address":"10.0.0.1","family":"ipv4"}],"port_name":"","weight":1,"priority":1,"state":"up",
            "tags":[],"meta":{},"updated_at":""}"#;
        let routes = routes.split(' ').map(|text| Route::parse(text).unwrap());
        Record {
            routes: routes.collect(),
            ..Record::from_json(json.as_bytes()).unwrap()
        }
    }

    /// The routes that are held instead of `rejected`, which are left out in this form.
    fn held(rejected: &str, others: &str, fixed: &[(&str, &str)], form: Form) -> String {
        let record = &record(&format!("{rejected} {others}"));
        let mut table = Table::new([Claim { since: 1, record }]);
        let left_out = rejected.split(' ').map(|name| (name.to_owned(), form));
        let removal = remove(&mut table, &left_out.collect(), fixed);
        let held = Vec::from_iter(removal.held.iter().map(|(route, _)| lock::name(route)));
        // No request for a rejected route reaches an instance.
        table.hold(&removal.held);
        for route in &record.routes[..rejected.split(' ').count()] {
            for path in ["", "x", "/x", "health"].map(|end| format!("{}{end}", route.path)) {
                let mut all = table.routes.iter();
                let first = all.find(|one| one.route.matches(&route.host, &path));
                assert!(first.is_none_or(|one| one.instances.is_empty()), "{path}");
            }
        }
        held.join(" ")
    }

    #[test]
    fn no_other_route_gets_the_requests_of_an_omitted_one() {
        for (rejected, others, omitted, with_wider) in [
            ("a.test/", "b.test/", "", ""),
            ("a.test/", "a.test/api", "", ""),
            ("a.test/ a.test/api", "b.test/", "", ""),
            (
                "a.test/admin/new",
                "a.test/ *.test/",
                "a.test/admin",
                "a.test/",
            ),
            (
                "a.test/api/bad",
                "a.test/ a.test/api",
                "a.test/api/b",
                "a.test/api",
            ),
            ("a.test/bad a.test/bad/x", "a.test/", "a.test/ba", "a.test/"),
            ("a.test/", "*.test/ */", "a.test/", "*.test/"),
            ("a.test/", "/health */", "a.test/", "_/ _/health"),
            ("a.test/api", "/health", "", ""),
        ] {
            assert_eq!(held(rejected, others, &[], Form::Omitted), omitted);
            assert_eq!(
                held(rejected, others, &[], Form::OmittedWithWider),
                with_wider
            );
        }
    }

    #[test]
    fn a_fixed_route_counts_as_a_wider_one() {
        let held = |form| held("a.test/", "b.test/", &[("_", "/")], form);
        assert_eq!(Form::ALL.map(held), ["a.test/", "a.test/", "_/"]);
    }
}
