//! Pure: What a proxy needs to know per host: its certificate, the wildcard routes that it inherits, the paths to refuse,
//! and a map that finds a request's route in constant time.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::lookalike::{Place, lookalikes};
use catalog::route::{self, ANY_HOST, Tls, covers};
use catalog::table::{ServedRoute, Table};

use super::rules::LEAVES_ROUTE;
use super::{Output, Route, SideFileKind};

/// A certificate from the template's variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    pub names: Vec<String>,
    pub file: String,
}

/// Finds the certificate file for a host. An exact name wins over a wildcard (RFC 6125 6.4.3).
pub(super) fn certificate_for<'a>(host: &str, all: &'a [Certificate]) -> Option<&'a str> {
    let pattern = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
    let wanted = [Some(host.to_owned()), pattern];
    let mut wanted = wanted.into_iter().flatten();
    let found = wanted.find_map(|name| all.iter().find(|one| one.names.contains(&name)));
    found.map(|one| one.file.as_str())
}

pub(super) fn is_pattern(host: &str) -> bool {
    host == ANY_HOST || host.starts_with('*')
}

/// For each host, the wildcard routes that receive the requests which the host's own routes do not match.
pub(super) fn inherited<'a>(table: &'a Table<'a>) -> Vec<(&'a str, &'a ServedRoute<'a>)> {
    let patterns: Vec<_> = table
        .routes
        .iter()
        .filter(|served| is_pattern(&served.route.host))
        .collect();
    let mut found = Vec::new();
    for own in table.routes.chunk_by(|a, b| a.route.host == b.route.host) {
        let host = own[0].route.host.as_str();
        let mut before: Vec<&route::Route> = own.iter().map(|served| served.route).collect();
        for wildcard in patterns
            .iter()
            .filter(|wildcard| wildcard.route.host != host && covers(&wildcard.route.host, host))
        {
            if !before
                .iter()
                .any(|route| !route.exact && route.matches(host, &wildcard.route.path))
            {
                before.push(wildcard.route);
                found.push((host, *wildcard));
            }
        }
    }
    found
}

/// Repeats the routes of a wildcard host for each of `names` below it, which have a certificate but no routes of their own.
pub(super) fn add_certified_hosts(
    all: &mut Vec<Route>,
    names: &BTreeSet<String>,
    has_certificate: impl Fn(&str) -> bool,
) {
    let mut patterns: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
    for route in all.iter().filter(|route| is_pattern(&route.host)) {
        patterns.entry(&route.host).or_default().push(route);
    }
    let mut added = Vec::new();
    for name in names {
        let wider = patterns.iter().filter(|(pattern, _)| covers(pattern, name));
        let Some((nearest, routes)) = wider.max_by_key(|(pattern, _)| pattern.len()) else {
            continue;
        };
        let is_redirected = has_certificate(nearest);
        for &route in routes {
            let mut route = route.clone();
            route.host.clone_from(name);
            route.any_host = false;
            // Plain HTTP is treated as for the wildcard's other names.
            if route.tls == Tls::Auto && !is_redirected {
                route.tls = Tls::Optional;
            }
            added.push(route);
        }
    }
    all.append(&mut added);
}

/// Gives the first route of each host whose requests are divided by path the rules that keep that division safe.
pub(super) fn add_path_rules(all: &mut [Route]) {
    // Another spelling of a path that requires TLS must not reach a route that does not.
    let plain = all.iter().filter(|route| route.tls != Tls::Required);
    let plain = BTreeSet::from_iter(plain.map(|route| route.host.as_str()));
    let patterns = Vec::from_iter(plain.iter().filter(|host| is_pattern(host)));
    let has_plain =
        |host: &str| plain.contains(host) || patterns.iter().any(|one| covers(one, host));
    let mut hosts: BTreeMap<&str, (usize, Vec<Place<'_>>)> = BTreeMap::new();
    for (at, route) in all.iter().enumerate() {
        let (_, known) = hosts.entry(&route.host).or_insert((at, Vec::new()));
        known.extend(route.places.iter().map(|place| Place {
            path: &place.path,
            exact: place.exact,
            // A lock does not say whether its route has a password.
            is_protected: route.protected
                || route.held
                || (route.tls == Tls::Required && has_plain(&route.host)),
        }));
    }
    // `/../` would lead out of a prefix.
    let prefixed = all.iter().filter(|route| !route.prefix.is_empty());
    let prefixed = BTreeSet::from_iter(prefixed.map(|route| route.host.as_str()));
    let divided = hosts.into_iter().filter(|(host, (_, places))| {
        prefixed.contains(host) || places.iter().any(Place::is_partial)
    });
    let rules: Vec<_> = divided
        .map(|(_, (first, places))| (first, lookalikes(&places)))
        .collect();
    for (first, lookalikes) in rules {
        all[first].by_path = true;
        all[first].lookalikes = lookalikes;
        all[first].leaves_route = Some(&LEAVES_ROUTE);
    }
}

/// One line for each place of a claimed route: host and path, a `?` if the path is exact, and the upstream. The longest
/// key that a request's `HOST/PATH?` begins with is its route.
fn map_text(all: &[Route]) -> String {
    let lines = all.iter().filter(|route| route.claimed).flat_map(|route| {
        route.places.iter().map(move |place| {
            let end = if place.exact { "?" } else { "" };
            format!("{}{}{end} {}\n", route.host, place.path, route.upstream)
        })
    });
    lines.collect()
}

/// Has the map written, and names it on the routes after which it must be searched: the last one with a plain host, and
/// the last one of each wildcard host.
pub(super) fn add_map(all: &mut [Route], folder: &str, output: &mut Output) {
    let text = map_text(all);
    if text.is_empty() {
        return;
    }
    let file = output.add_file(folder, SideFileKind::RouteMap, text);
    let mut last = BTreeMap::new();
    for (at, route) in all.iter().enumerate().filter(|(_, route)| route.claimed) {
        last.insert(Some(&route.host).filter(|host| is_pattern(host)), at);
    }
    for at in last.into_values().collect::<Vec<_>>() {
        all[at].map = Some(file.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_with_the_name_goes_first() {
        let one = |names: &[&str], file: &str| Certificate {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            file: file.to_owned(),
        };
        let all = [
            one(&["*.a.test", "a.test"], "wide"),
            one(&["shop.a.test"], "narrow"),
        ];
        for (host, file) in [
            ("shop.a.test", Some("narrow")),
            ("other.a.test", Some("wide")),
            ("a.test", Some("wide")),
            ("*.a.test", Some("wide")),
            ("x.y.a.test", None),
            ("b.test", None),
            ("_", None),
        ] {
            assert_eq!(certificate_for(host, &all), file, "{host}");
        }
    }
}
