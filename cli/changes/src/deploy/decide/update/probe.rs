//! [pure] The test requests that the command sends to a container: what is requested, and what the results mean. Test requests go
//! straight to the container. They can therefore check a container that has no traffic, and basic auth, forward auth or an IP
//! allowlist on the route cannot hide a failure.

use std::net::SocketAddr;
use std::time::Duration;

use catalog::record::Record;
use catalog::route::{ANY_HOST, Route};

use crate::deploy::decide::container::Container;

/// A route fails once the test requests have failed for this long without a pass. Occasional failures do not reach this limit.
const FAILING_MIN: Duration = Duration::from_secs(2);
/// The limit of targets for each container. More routes rarely reveal more failures, and each target costs the container a
/// request per second.
const TARGETS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// The service's name in the Compose project.
    pub(crate) service: String,
    pub(crate) container: String,
    /// A description such as "the route shop.test", which is the same for every version of the service.
    pub(crate) name: String,
    /// Whether the target is a health check from Traefik's labels, rather than a route.
    pub(crate) is_check: bool,
    /// Whether the old version answered below 400. A 400 then means that the new version rejects the `Host` or the protocol.
    pub(crate) has_succeeded: bool,
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    pub(crate) host: String,
    pub(crate) path: String,
}

/// A target with the status of a single request, or with the reason why the request got no response.
pub(crate) type Response = (Target, Result<u16, String>);

/// The results of the test requests to a target. All times are ages at the moment of the observation.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(crate) target: Target,
    /// The start of the last request that passed.
    pub(crate) passed: Option<Duration>,
    /// The start and the end of each request that has failed since the last pass, oldest first.
    pub(crate) failures: Vec<(Duration, Duration)>,
    /// The last failure, as in "answers 502".
    pub(crate) reason: String,
    /// The status of the last request. `None` if that request got no response, or if no request has ended yet.
    pub(crate) status: Option<u16>,
}

impl Target {
    /// The targets of a container, given the `records` that the container gets. Routes for HTTP/2 are left out, because many such
    /// servers refuse a GET.
    pub(crate) fn all_of<'a>(
        container: &Container,
        records: impl Iterator<Item = &'a Record>,
    ) -> Vec<Self> {
        let mut all = Vec::new();
        for record in records {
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

    /// Describes a result that does not pass.
    pub(crate) fn fault(&self, result: &Result<u16, String>) -> Option<String> {
        let status_max = if self.is_check { 399 } else { 499 };
        match result {
            Ok(400) if self.has_succeeded => Some("answers 400".to_owned()),
            Ok(status) => (*status > status_max).then(|| format!("answers {status}")),
            Err(reason) => Some(format!("does not answer ({reason})")),
        }
    }

    pub(crate) fn describe(&self, fault: &str) -> String {
        format!("{} {fault} for {}", self.container, self.name)
    }
}

impl Probe {
    /// Says why the target is not ready: no request has ended yet, or the last request has failed.
    pub(crate) fn unready(&self) -> Option<String> {
        match (self.passed, self.failures.is_empty()) {
            (Some(_), true) => None,
            (None, true) => Some(self.target.describe("has not answered yet")),
            (_, false) => Some(self.target.describe(&self.reason)),
        }
    }

    pub(crate) fn has_passed_within(&self, span: Duration) -> bool {
        self.passed.is_some_and(|age| age <= span)
    }

    /// Describes a lasting failure. Only the requests that began within the last `span` count.
    pub(crate) fn failure_within(&self, span: Duration) -> Option<String> {
        let mut recent = self.failures.iter().filter(|(start, _)| *start <= span);
        let ((first_start, _), (_, last_end)) = (recent.next()?, recent.next_back()?);
        (first_start.saturating_sub(*last_end) >= FAILING_MIN)
            .then(|| self.target.describe(&self.reason))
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
