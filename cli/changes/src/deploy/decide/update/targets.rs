//! [pure] Chooses the test requests for a container: one for each route, or one for each service that the user's own proxy serves.

use catalog::record::Record;
use catalog::route::{ANY_HOST, Route};
use catalog::served::Served;

use crate::deploy::decide::container::Container;
use crate::probe::Target;

/// The limit of targets for each container. More routes rarely reveal more failures, and each target costs the container a
/// request per second.
const TARGETS_MAX: usize = 16;

impl Target {
    /// The targets of a container, given the `records` that the container gets. Routes for HTTP/2 are left out, because many such
    /// servers refuse a GET.
    pub(crate) fn all_of<'a>(
        container: &Container,
        records: impl IntoIterator<Item = (&'a String, &'a Record)>,
        served: &Served,
    ) -> Vec<Self> {
        let mut all = Vec::new();
        for (key, record) in records {
            if record.routes.is_empty() && !record.is_secondary() {
                all.extend(Self::proxied(container.service(), (key, record), served));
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
                has_succeeded: false,
                address: (record.address, record.port).into(),
                is_tls: route.options.https,
                host: host_of(route),
                has_invented_host: host_of(route) != route.host,
                path: format!(
                    "{}{}",
                    route.options.prefix,
                    if route.strip { "/" } else { &route.path }
                ),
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
        all.truncate(TARGETS_MAX);
        all
    }
}

/// A value for the `Host` header that matches the route.
pub(crate) fn host_of(route: &Route) -> String {
    match route.host.as_str() {
        ANY_HOST => "localhost".to_owned(),
        host => host.replace('*', "any"),
    }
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

    #[test]
    fn only_a_wildcard_gives_a_route_an_invented_host() {
        let routes =
            ["localhost", "a.test", "*.a.test", "/api"].map(|text| Route::parse(text).unwrap());
        let record = json!({"version": 1, "id": "a", "instance": "a", "name": "a", "node": "n1", "address": "10.0.0.1",
            "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80", "weight": 100,
            "priority": 10, "state": "up", "tags": [], "meta": {}, "routes": routes, "updated_at": ""});
        let record = Record::from_json(record.to_string().as_bytes()).unwrap();
        let (container, key) = (Container(json!({})), "/services/a/a".to_owned());
        let targets = Target::all_of(&container, [(&key, &record)], &Served::default());
        let invented: Vec<bool> = targets
            .iter()
            .map(|target| target.has_invented_host)
            .collect();
        assert_eq!(invented, [false, false, true, true]);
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
