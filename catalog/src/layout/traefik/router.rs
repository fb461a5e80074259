//! Converts a route to keys for Traefik's etcd provider. Instances share no keys, so each key expires with its own
//! lease. Every instance writes a separate router, and all routers of a route point to one service that lists all
//! instances.

use std::net::SocketAddr;

use crate::route::{ANY_HOST, Route, Tls, lock};

/// Prefix of generated names. They cannot collide with service labels, which have no underscore.
pub(super) const PREFIX: &str = "route_";
/// The hashes that Traefik checks.
pub(super) const HASH_KINDS: [&str; 3] = ["bcrypt", "apr1", "sha1"];
/// The only user of a closed route. No password has this hash.
const NO_USER: (&str, &str) = ("closed", "{SHA}closed");

/// Keys below `http/` with their values, for one instance of `service`.
pub(super) fn keys(
    route: &Route,
    service: &str,
    (index, scheme, at): (u64, &str, SocketAddr),
) -> Vec<(String, String)> {
    // The router of an instance without authentication must not reach the instances that have it.
    let protected = route.options.auth.as_ref().map_or("", |_| "_auth");
    let group = format!(
        "{PREFIX}{service}_{:x}{protected}",
        super::hash(lock::name(route).bytes())
    );
    let own = format!("{group}_{index:x}");
    let scheme = if route.options.https { "https" } else { scheme };
    let mut keys = vec![
        (
            format!("services/{group}/loadbalancer/servers/{index}/url"),
            format!("{scheme}://{at}"),
        ),
        (format!("routers/{own}/rule"), rule(route)),
        (
            format!("routers/{own}/priority"),
            priority(route).to_string(),
        ),
        (format!("routers/{own}/service"), group),
    ];
    if route.options.tls == Tls::Required {
        keys.push((format!("routers/{own}/tls"), "true".to_owned()));
    }
    let used = middlewares(route)
        .into_iter()
        .filter(|(_, fields)| !fields.is_empty());
    for (position, (kind, fields)) in used.enumerate() {
        let name = format!("{own}_{kind}");
        keys.extend(
            fields
                .into_iter()
                .map(|(field, value)| (format!("middlewares/{name}/{kind}/{field}"), value)),
        );
        keys.push((format!("routers/{own}/middlewares/{position}"), name));
    }
    keys
}

/// The fields of each kind of middleware.
fn middlewares(route: &Route) -> [(&'static str, Vec<(String, String)>); 4] {
    let users = route
        .options
        .auth
        .iter()
        .flat_map(|auth| match auth.users(&HASH_KINDS) {
            users if users.is_empty() => vec![NO_USER],
            users => users,
        });
    let users = users
        .enumerate()
        .map(|(at, (name, hash))| (format!("users/{at}"), format!("{name}:{hash}")));
    let strip = route
        .strip
        .then(|| ("prefixes/0".to_owned(), route.path.clone()));
    let body = route.body_bytes_max.filter(|bytes| *bytes > 0);
    let body = body.map(|bytes| ("maxrequestbodybytes".to_owned(), bytes.to_string()));
    let sides = [
        ("request", &route.options.request_headers),
        ("response", &route.options.response_headers),
    ];
    let headers = sides.into_iter().flat_map(|(side, headers)| {
        headers
            .iter()
            .map(move |(name, value)| (format!("custom{side}headers/{name}"), value.clone()))
    });
    [
        ("basicauth", users.collect()),
        ("stripprefix", Vec::from_iter(strip)),
        ("buffering", Vec::from_iter(body)),
        ("headers", headers.collect()),
    ]
}

/// The router rule in Traefik 3 syntax. Traefik 2 differs only for wildcard hosts.
fn rule(route: &Route) -> String {
    let path = &route.path;
    let path = match (route.strip, route.exact) {
        (true, _) => format!("(Path(`{path}`) || PathPrefix(`{path}/`))"),
        (_, true) => format!("Path(`{path}`)"),
        _ => format!("PathPrefix(`{path}`)"),
    };
    match route.host.strip_prefix('*') {
        Some(end) => format!("HostRegexp(`^.+{}$`) && {path}", end.replace('.', "\\.")),
        None if route.host == ANY_HOST => path,
        None => format!("Host(`{}`) && {path}", route.host),
    }
}

/// Encodes the order of `route::Table` as a priority. It is negative, so the user's own routers win.
fn priority(route: &Route) -> i64 {
    let host = match route.host.as_str() {
        ANY_HOST => 0,
        pattern if pattern.starts_with('*') => pattern.len(),
        _ => 255,
    };
    let rank = host * 2_000 + usize::from(route.exact) * 1_000 + route.path.len();
    i64::try_from(rank).unwrap_or(0) * 3 + i64::from(route.protection()) - 2_000_000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{Kind, Layout};
    use crate::record::tests::example;

    #[test]
    fn a_route_is_a_router_a_middleware_and_a_server() {
        let route = Route::parse("*.a.test/api").unwrap().with_strip();
        let keys = keys(
            &route,
            "shop",
            (255, "http", "10.0.0.1:80".parse().unwrap()),
        );
        let lines = keys
            .iter()
            .map(|(key, value)| format!("{key} {value}").replace(&keys[3].1, "G"));
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [
                "services/G/loadbalancer/servers/255/url http://10.0.0.1:80",
                r"routers/G_ff/rule HostRegexp(`^.+\.a\.test$`) && (Path(`/api`) || PathPrefix(`/api/`))",
                "routers/G_ff/priority -1951988",
                "routers/G_ff/service G",
                "middlewares/G_ff_stripprefix/stripprefix/prefixes/0 /api",
                "routers/G_ff/middlewares/0 G_ff_stripprefix",
            ]
        );
        let order = [
            "*",
            "/long/path",
            "*.test",
            "*.a.test",
            "a.test",
            "a.test/x",
        ];
        assert!(
            order
                .map(|text| priority(&Route::parse(text).unwrap()))
                .is_sorted_by(|a, b| a < b)
        );
    }

    #[test]
    fn readers_see_one_instance_and_a_refused_route_has_no_router() {
        let layout = Layout::new(Kind::Traefik, "traefik");
        let mut record = example();
        record.routes = vec![Route::parse("a.test").unwrap()];
        let entries = layout.entries(&record).unwrap();
        let read = entries
            .iter()
            .filter(|entry| layout.read(&entry.key, entry.value.as_bytes()).is_ok());
        assert_eq!((entries.len(), read.count()), (5, 1));
        record.routes[0].owned_by = Some("other".into());
        assert_eq!(layout.entries(&record).unwrap().len(), 1);
    }
}
