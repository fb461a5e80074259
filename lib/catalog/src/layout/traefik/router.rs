//! Converts a route to keys for Traefik's etcd provider. Instances share no keys, so each key expires with its own
//! lease. Every instance writes a separate router, and all routers of a route point to one service that lists all
//! instances.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::middlewares::{self, Fields};
use crate::route::{ANY_HOST, Protection, Route, Sticky, Tls, internal, lock};

/// Prefix of generated names. They cannot collide with service labels, which have no underscore.
pub(super) const PREFIX: &str = "route_";

/// The settings of a router that only the user's own Traefik can resolve.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraefikRouter {
    /// Empty for the default entry points.
    pub entry_points: Vec<String>,
    /// Names with their provider, such as `login@file`. They run before the route's own options.
    pub middlewares: Vec<String>,
    /// Whether it answers only over TLS.
    pub tls: bool,
    pub certificate_resolver: Option<String>,
    pub tls_options: Option<String>,
    /// Whether it redirects plain HTTP to HTTPS.
    pub redirects: bool,
}

/// One instance: its index in Traefik's list, its scheme and its address.
pub(super) type Server<'a> = (u64, &'a str, SocketAddr);

/// Keys below `http/` with their values, for one instance of `service`. Without `routers`, the route gets one router on
/// the default entry points.
pub(super) fn keys(
    route: &Route,
    routers: Option<&BTreeSet<TraefikRouter>>,
    service: &str,
    server: Server<'_>,
) -> Fields {
    // The limit of a private name is no protection: an instance with a password must still rank above one without.
    let own_priority = priority(route);
    // Traefik reads no records, so the limit of a private name has to be in its keys.
    let mut route = route.clone();
    if route.is_internal(&[]) {
        let private = Protection::Allowlist(internal::networks(&[]));
        route.options.access.inherit(&private.into());
    }
    let route = &route;
    let default = [TraefikRouter {
        tls: route.options.tls == Tls::Required,
        ..TraefikRouter::default()
    }];
    let routers = routers.map_or(Vec::from_iter(&default), Vec::from_iter);
    let keys = routers.into_iter().flat_map(|router| {
        // A claimed route with the address of a closed part wins, even a closed one.
        let parts = route.options.closed_parts.iter();
        let all = parts.map(|part| (part, priority(part) - 1));
        all.chain([(route, own_priority)])
            .flat_map(move |(route, priority)| {
                let group = group(route, router, service);
                let mut keys = service_keys(route, &group, server);
                keys.extend(router_keys(route, router, &group, server.0, priority));
                keys
            })
    });
    keys.collect()
}

/// The name of the service behind a router. A router must not reach instances that are protected differently, so the
/// name depends on the protection.
fn group(route: &Route, router: &TraefikRouter, service: &str) -> String {
    let mut parts = vec![lock::name(route)];
    let settings = [settings(router), middlewares::guards(route)].concat();
    parts.extend(settings.iter().map(|(key, value)| format!("{key}={value}")));
    parts.extend(router.middlewares.iter().cloned());
    parts.extend(router.redirects.then(|| "redirects".to_owned()));
    let access = &route.options.access;
    let has_users = access.is_closed() || access.password().is_some();
    let protected = if has_users { "_auth" } else { "" };
    let hash = super::hash(parts.join("\n").bytes());
    format!("{PREFIX}{service}_{hash:x}{protected}")
}

fn service_keys(route: &Route, group: &str, (index, scheme, at): Server<'_>) -> Fields {
    let scheme = match (route.options.https, route.options.http2) {
        (true, _) => "https",
        (false, true) if scheme == "http" => "h2c",
        _ => scheme,
    };
    let url = format!("loadbalancer/servers/{index}/url");
    let mut keys = vec![(url, format!("{scheme}://{at}"))];
    let cookie = route.options.sticky.iter().flat_map(cookie);
    keys.extend(cookie.map(|(field, value)| {
        let key = format!("loadbalancer/sticky/cookie/{field}");
        (spelling(&key, index), value)
    }));
    let full = |(key, value)| (format!("services/{group}/{key}"), value);
    keys.into_iter().map(full).collect()
}

fn cookie(sticky: &Sticky) -> Vec<(&'static str, String)> {
    let mut fields = vec![("name", sticky.cookie.clone())];
    fields.extend(sticky.secure.then(|| ("secure", "true".to_owned())));
    fields.extend(sticky.http_only.then(|| ("httponly", "true".to_owned())));
    let same_site = sticky.same_site.map(|one| format!("{one:?}"));
    fields.extend(same_site.map(|one| ("samesite", one.to_ascii_lowercase())));
    fields
}

/// One instance's spelling of a key that all instances of a service need. Traefik ignores the case of field names, so
/// each letter carries one bit of `index`: at least 28 bits.
fn spelling(key: &str, mut index: u64) -> String {
    let spell = |char: char| {
        if !char.is_ascii_lowercase() {
            return char;
        }
        index = index.rotate_right(1);
        match index.leading_ones() {
            0 => char,
            _ => char.to_ascii_uppercase(),
        }
    };
    key.chars().map(spell).collect()
}

/// The router's entry points and TLS settings.
fn settings(router: &TraefikRouter) -> Fields {
    let points = router.entry_points.iter().enumerate();
    let mut fields: Fields = points
        .map(|(at, name)| (format!("entrypoints/{at}"), name.clone()))
        .collect();
    let named = [
        ("tls/certresolver", router.certificate_resolver.clone()),
        ("tls/options", router.tls_options.clone()),
    ];
    let has_names = named.iter().any(|(_, name)| name.is_some());
    let tls = ("tls", (router.tls && !has_names).then(|| "true".to_owned()));
    let tls = named.into_iter().chain([tls]);
    fields.extend(tls.filter_map(|(key, value)| Some((key.to_owned(), value?))));
    fields
}

fn router_keys(
    route: &Route,
    router: &TraefikRouter,
    group: &str,
    index: u64,
    priority: i64,
) -> Fields {
    let own = format!("{group}_{index:x}");
    let of_router = |(key, value)| (format!("routers/{own}/{key}"), value);
    let fields = [
        ("rule".to_owned(), rule(route)),
        ("priority".to_owned(), priority.to_string()),
        ("service".to_owned(), group.to_owned()),
    ];
    let fields = fields.into_iter().chain(settings(router));
    let mut keys: Fields = fields.map(of_router).collect();
    let mut names = router.middlewares.clone();
    for (kind, fields) in middlewares::all(route, router.redirects) {
        let name = format!("{own}_{kind}");
        keys.extend(fields.into_iter().map(|(field, value)| {
            let key = format!("middlewares/{name}/{kind}/{field}");
            (key.trim_end_matches('/').to_owned(), value)
        }));
        names.push(name);
    }
    let names = names.into_iter().enumerate();
    keys.extend(names.map(|(at, name)| of_router((format!("middlewares/{at}"), name))));
    keys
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

/// Encodes the order of `table::Table` as a priority. It is negative, so the user's own routers win.
fn priority(route: &Route) -> i64 {
    let host = match route.host.as_str() {
        ANY_HOST => 0,
        pattern if pattern.starts_with('*') => pattern.len(),
        _ => 255,
    };
    let rank = host * 2_000 + usize::from(route.exact) * 1_000 + route.path.len();
    i64::try_from(rank).unwrap_or(0) * 3 + i64::from(route.options.access.precedence()) - 2_000_000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{Kind, Layout};
    use crate::record::tests::example;

    #[test]
    fn a_route_is_a_router_a_middleware_and_a_server() {
        let route = Route::parse("*.a.example/api").unwrap().with_strip();
        let keys = keys(
            &route,
            None,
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
                r"routers/G_ff/rule HostRegexp(`^.+\.a\.example$`) && (Path(`/api`) || PathPrefix(`/api/`))",
                "routers/G_ff/priority -1933987",
                "routers/G_ff/service G",
                "middlewares/G_ff_stripprefix/stripprefix/prefixes/0 /api",
                "routers/G_ff/middlewares/0 G_ff_stripprefix",
            ]
        );
        let order = [
            "*",
            "/long/path",
            "*.example",
            "*.a.example",
            "a.example",
            "a.example/x",
        ];
        assert!(
            order
                .map(|text| priority(&Route::parse(text).unwrap()))
                .is_sorted_by(|a, b| a < b)
        );
    }

    #[test]
    fn an_internal_name_without_an_address_list_gets_the_private_networks() {
        let list = |text: &str, own: &[&str]| {
            let mut route = Route::parse(text).unwrap();
            route.options =
                Protection::Allowlist(own.iter().map(ToString::to_string).collect()).into();
            let keys = keys(
                &route,
                None,
                "shop",
                (1, "http", "10.0.0.1:80".parse().unwrap()),
            );
            let found = keys
                .into_iter()
                .find(|(key, _)| key.ends_with("/ipwhitelist/sourcerange"));
            found.map(|(_, value)| value)
        };
        assert_eq!(
            list("api.internal", &[]),
            Some(internal::networks(&[]).join(","))
        );
        assert_eq!(
            list("api.internal", &["0.0.0.0/0"]).as_deref(),
            Some("0.0.0.0/0")
        );
        assert_eq!(list("shop.example", &[]), None);
    }

    #[test]
    fn instances_share_no_key_and_no_service_across_protections() {
        let mut route = Route::parse("a.example").unwrap();
        route.options.sticky = Some(Sticky {
            cookie: "id".into(),
            ..Sticky::default()
        });
        let keys = |route: &Route, index| {
            let server = (index, "http", "10.0.0.1:80".parse().unwrap());
            let keys = keys(route, None, "shop", server).into_iter();
            keys.map(|(key, _)| key).collect::<Vec<_>>()
        };
        let (first, second) = (keys(&route, 1), keys(&route, 2));
        assert!(first.iter().all(|key| !second.contains(key)));
        assert!(first[1].eq_ignore_ascii_case(&second[1]), "{first:?}");
        route.options.access = Protection::Allowlist(vec!["10.0.0.0/8".into()]).into();
        assert_ne!(keys(&route, 1)[0], first[0]);
    }

    #[test]
    fn readers_see_one_instance_and_a_refused_route_has_no_router() {
        let layout = Layout::new(Kind::Traefik, "traefik");
        let mut record = example();
        record.routes = vec![Route::parse("a.example").unwrap()];
        let entries = layout.entries(&record).unwrap();
        let read = entries
            .iter()
            .filter(|entry| layout.read(&entry.key, entry.value.as_bytes()).is_ok());
        assert_eq!((entries.len(), read.count()), (5, 1));
        record.routes[0].owned_by = Some("other".into());
        assert_eq!(layout.entries(&record).unwrap().len(), 1);
    }
}
