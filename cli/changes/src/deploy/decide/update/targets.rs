//! [pure] Chooses the test requests for a container: one for each route, or one for each service that the user's own proxy serves.
//! A request that the Compose file names joins the former, and replaces the latter.

use std::collections::BTreeMap;

use catalog::agent::Protocol;
use catalog::record::{Proto, Record};
use catalog::route::{ANY_HOST, Route};
use catalog::served::{Served, folder_of};

use crate::deploy::decide::container::Container;
use crate::deploy::decide::test_request::TestRequest;
use crate::probe::Target;

/// The limit of targets for each container. More routes rarely reveal more failures, and each target costs the container a
/// request per second.
const TARGETS_MAX: usize = 16;

/// What chooses the requests, besides the routes.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) served: &'a Served,
    /// The key of a record of the old version. The files say nothing about a new name before they have a server of it.
    pub(crate) former_key: Option<&'a str>,
    pub(crate) named: Option<&'a TestRequest>,
}

impl<'a> Sources<'a> {
    /// The key by which the files describe the requests for this record.
    fn key_for(self, key: &'a str, records: &BTreeMap<String, Record>) -> &'a str {
        let is_renamed = |former: &&str| {
            self.served.stated_protocol(key).is_none()
                && records
                    .keys()
                    .all(|own| folder_of(own) != folder_of(former))
        };
        self.former_key.filter(is_renamed).unwrap_or(key)
    }
}

impl Target {
    /// The targets of a container, given the `records` that the container gets. Routes for HTTP/2 are left out, because many such
    /// servers refuse a GET.
    pub(crate) fn all_of(
        container: &Container,
        records: &BTreeMap<String, Record>,
        sources: Sources<'_>,
    ) -> Vec<Self> {
        let (mut all, served) = (Vec::new(), sources.served);
        for (key, record) in records {
            if record.routes.is_empty() && !record.is_secondary() && served.contains(key, record) {
                all.extend(Self::proxied(
                    container.service(),
                    (sources.key_for(key, records), record),
                    served,
                ));
            }
            let is_served = |route: &&Route| {
                route.options.redirect.is_none() && route.owned_by.is_none() && !route.options.http2
            };
            let routes = Vec::from_iter(record.routes.iter().filter(is_served));
            let target = |route: &Route| Self {
                service: container.service().to_owned(),
                container: container.name().to_owned(),
                name: format!("the route {route}"),
                is_check: false,
                is_named: false,
                has_succeeded: false,
                address: (record.address, record.port).into(),
                is_tls: route.options.https,
                host: host_of(route),
                has_invented_host: host_of(route) != route.host,
                path: path_of(route),
            };
            let port = record
                .container
                .as_ref()
                .map_or(record.port, |one| one.port);
            if let Some((route, (path, host))) = routes.first().zip(traefik_check(container, port))
            {
                let plain = target(route);
                all.push(Self {
                    name: format!("the health check {path}"),
                    is_check: true,
                    // The labels ask for this request, so a 400 is a failure.
                    has_invented_host: false,
                    host: host.unwrap_or_else(|| plain.host.clone()),
                    path,
                    ..plain
                });
            }
            all.extend(routes.into_iter().map(target));
        }
        if let Some(named) = sources
            .named
            .and_then(|test| Self::named(container, records, test, sources))
        {
            let is_routed = |target: &Self| {
                let mut own = records
                    .values()
                    .filter(|record| target.address == (record.address, record.port).into());
                own.any(|record| !record.routes.is_empty())
            };
            all.retain(is_routed);
            all.insert(0, named);
        }
        all.truncate(TARGETS_MAX);
        all
    }

    /// The request goes to the port whose route or site fits it best.
    fn named(
        container: &Container,
        records: &BTreeMap<String, Record>,
        test: &TestRequest,
        sources: Sources<'_>,
    ) -> Option<Self> {
        let served = sources.served;
        let fits = |route: &Route| {
            route.matches(
                test.host.as_deref().unwrap_or(&route.host),
                test.path.as_deref().unwrap_or(&route.path),
            )
        };
        let candidates = records
            .iter()
            .filter(|(_, record)| record.proto == Proto::Tcp);
        let (key, record) = candidates.min_by_key(|(key, record)| {
            let is_site = test.host.is_some() && served.host(key) == test.host.as_deref();
            (
                !is_site && !record.routes.iter().any(fits),
                record.routes.is_empty(),
                served.protocol(key, record).is_none(),
                served.protocol(key, record),
                record.is_secondary(),
            )
        })?;
        let key = sources.key_for(key, records);
        let route = (record.routes.iter())
            .min_by_key(|route| (route.options.redirect.is_some(), !fits(route)));
        let mut target = match route {
            Some(route) => Self {
                is_tls: route.options.https,
                ..Self::direct(
                    container.service(),
                    record,
                    Some(&host_of(route)),
                    &path_of(route),
                )
            },
            None => Self {
                is_tls: served.stated_protocol(key) == Some(Protocol::Https),
                ..Self::direct(
                    container.service(),
                    record,
                    served.host(key),
                    served.path(key).unwrap_or("/"),
                )
            },
        };
        if let Some(host) = &test.host {
            (target.host, target.has_invented_host) = (host.clone(), false);
        }
        target.path = test.path.clone().unwrap_or(target.path);
        target.name = Self::name_of(&target.host, &target.path);
        target.is_named = true;
        Some(target)
    }
}

/// A value for the `Host` header that matches the route.
pub(crate) fn host_of(route: &Route) -> String {
    match route.host.as_str() {
        ANY_HOST => "localhost".to_owned(),
        host => host.replace('*', "any"),
    }
}

/// The path that the container gets for the route's own.
fn path_of(route: &Route) -> String {
    let path = if route.strip { "/" } else { &route.path };
    format!("{}{path}", route.options.prefix)
}

/// The path and the host name of the health check that Traefik's labels give to this port.
fn traefik_check(container: &Container, port: u16) -> Option<(String, Option<String>)> {
    let labels = container.labels();
    let label = |key: String| {
        let found = labels
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&key));
        found.map(|(_, value)| value.trim().to_owned())
    };
    labels.keys().find_map(|name| {
        let name = name.to_ascii_lowercase();
        let service = name.strip_suffix("healthcheck.path")?;
        let setting = |key: &str| label(format!("{service}{key}"));
        let own_port = setting("healthcheck.port").or_else(|| setting("server.port"));
        let is_supported = ["method", "mode", "status"]
            .iter()
            .all(|key| setting(&format!("healthcheck.{key}")).is_none());
        let path = format!("/{}", setting("healthcheck.path")?.trim_start_matches('/'));
        (service.starts_with("traefik.http.services.")
            && is_supported
            && own_port.is_none_or(|own| own.parse() == Ok(port)))
        .then(|| (path, setting("healthcheck.hostname")))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn record(name: &str, port: u16, routes: &[&str]) -> (String, Record) {
        let routes: Vec<Route> = routes
            .iter()
            .map(|text| Route::parse(text).unwrap())
            .collect();
        let record = json!({"version": 1, "id": "a", "instance": "a", "name": name, "node": "n1", "address": "10.0.0.1",
            "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80", "weight": 100,
            "priority": 10, "state": "up", "tags": [], "meta": {}, "routes": routes, "updated_at": ""});
        (
            format!("/s/{name}/a"),
            Record::from_json(record.to_string().as_bytes()).unwrap(),
        )
    }

    /// A proxy reads `api`, `new`, `regex` and `unknown`. The old version is `api`.
    fn targets(records: &[(String, Record)], named: Option<&str>) -> Vec<Target> {
        let listing = json!({"is_proxy": true, "prefixes": ["/s/api/", "/s/new/", "/s/regex/", "/s/unknown/"], "contents": {
            "protocols": {"/s/api/": "http", "/s/regex/": "http"}, "hosts": {"/s/api/": "a.test"},
            "paths": {"/s/api/": "/v1/", "/s/regex/": null}}});
        let mut served = Served::default();
        served.add(&catalog::agent::Confd {
            listings: serde_json::from_value(json!({"file": listing})).unwrap(),
            ..Default::default()
        });
        let named: Option<TestRequest> = named.map(|text| serde_yaml::from_str(text).unwrap());
        let sources = Sources {
            served: &served,
            former_key: records
                .iter()
                .any(|(_, record)| record.name == "new")
                .then_some("/s/api/old"),
            named: named.as_ref(),
        };
        Target::all_of(
            &Container(json!({})),
            &records.iter().cloned().collect(),
            sources,
        )
    }

    #[test]
    fn only_a_wildcard_gives_a_route_an_invented_host() {
        let targets = targets(
            &[record(
                "a",
                80,
                &["localhost", "a.test", "*.a.test", "/api"],
            )],
            None,
        );
        let invented: Vec<bool> = targets
            .iter()
            .map(|target| target.has_invented_host)
            .collect();
        assert_eq!(invented, [false, false, true, true]);
    }

    #[test]
    fn a_request_has_the_host_and_the_path_that_the_file_or_else_the_proxy_names() {
        let plain = |name, port| vec![record(name, port, &[])];
        let two = vec![
            record("a", 80, &["a.test"]),
            record("b", 81, &["b.test/v1"]),
        ];
        for (records, named, expected) in [
            (plain("api", 3001), None, "a.test:3001/v1/"),
            (plain("new", 3001), None, "a.test:3001/v1/"),
            (
                plain("api", 3001),
                Some("path: /v1/items"),
                "a.test:3001/v1/items",
            ),
            (plain("api", 3001), Some("host: b.test"), "b.test:3001/v1/"),
            (plain("regex", 80), None, ""),
            (
                plain("regex", 80),
                Some("path: /a.php"),
                "localhost:80/a.php",
            ),
            (plain("unknown", 80), None, "localhost:80/"),
            (plain("unknown", 3001), None, ""),
            (
                plain("unknown", 3001),
                Some("{host: b.test, path: /a}"),
                "b.test:3001/a",
            ),
            (plain("worker", 80), None, ""),
            (plain("worker", 80), Some("path: /a"), "localhost:80/a"),
            (
                two,
                Some("{host: b.test, path: /v1/a}"),
                "b.test:81/v1/a a.test:80/ b.test:81/v1",
            ),
        ] {
            let urls = targets(&records, named)
                .into_iter()
                .map(|target| format!("{}:{}{}", target.host, target.address.port(), target.path));
            assert_eq!(urls.collect::<Vec<_>>().join(" "), expected, "{named:?}");
        }
    }

    #[test]
    fn traefiks_health_check_applies_to_the_port_of_its_service() {
        let key = |end: &str| format!("traefik.http.services.a.loadBalancer.{end}");
        let check = |more: (&str, &str), port| {
            let labels = json!({key("healthCheck.path"): "ready", key(more.0): more.1});
            traefik_check(&Container(json!({"Config": {"Labels": labels}})), port)
        };
        assert_eq!(
            check(("server.port", "80"), 80),
            Some(("/ready".into(), None))
        );
        assert_eq!(check(("server.port", "80"), 81), None);
        assert_eq!(check(("healthcheck.status", "401"), 80), None);
        assert_eq!(
            check(("healthcheck.hostname", "a"), 80),
            Some(("/ready".into(), Some("a".into())))
        );
    }
}
