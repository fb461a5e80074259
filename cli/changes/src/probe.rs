//! [pure] The test requests that `deploy` and `config` send to a container: what is requested, and what the results mean. Test requests go
//! straight to the container. They can therefore check a container that has no traffic, and basic auth, forward auth or an IP
//! allowlist on the route cannot hide a failure.

use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::Protocol;
use catalog::record::Record;
use catalog::served::Served;

/// A route fails once the test requests have failed for this long without a pass. Occasional failures do not reach this limit.
const FAILING_MIN: Duration = Duration::from_secs(2);
/// For a service whose proxy's file names no host.
const INVENTED_HOST: &str = "localhost";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// The service's name in the Compose project.
    pub(crate) service: String,
    pub(crate) container: String,
    /// A description such as "the route shop.test", which is the same for every version of the service.
    pub(crate) name: String,
    /// Whether the target is a health check from Traefik's labels, rather than a route.
    pub(crate) is_check: bool,
    /// Whether the Compose file names the request.
    pub(crate) is_named: bool,
    /// Whether the old version answered below 400. A 400 then means that the new version rejects the `Host` or the protocol. A
    /// named request then fails with any 4xx.
    pub(crate) has_succeeded: bool,
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    pub(crate) host: String,
    /// Whether the command has made up the `Host`, which a good version may reject.
    pub(crate) has_invented_host: bool,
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
    /// The request for a record that the user's own proxy serves. `None` if that proxy speaks no HTTP to it, or routes no plain
    /// path to it.
    pub(crate) fn proxied(
        service: &str,
        (key, record): (&str, &Record),
        served: &Served,
    ) -> Option<Self> {
        let (protocol, path) = (served.protocol(key, record)?, served.path(key)?);
        matches!(protocol, Protocol::Http | Protocol::Https).then(|| Self {
            is_tls: protocol == Protocol::Https,
            ..Self::direct(service, record, served.host(key), path)
        })
    }

    /// A request without TLS to a record's address.
    pub(crate) fn direct(service: &str, record: &Record, host: Option<&str>, path: &str) -> Self {
        let (container, host) = (record.container.as_ref(), host.unwrap_or(INVENTED_HOST));
        Self {
            service: service.to_owned(),
            container: container
                .map_or(&record.id, |container| &container.name)
                .clone(),
            name: Self::name_of(host, path),
            is_check: false,
            is_named: false,
            has_succeeded: false,
            address: (record.address, record.port).into(),
            is_tls: false,
            host: host.to_owned(),
            has_invented_host: host == INVENTED_HOST,
            path: path.to_owned(),
        }
    }

    /// Leaves the query out, which may have a token.
    pub(crate) fn name_of(host: &str, path: &str) -> String {
        format!("GET {host}{}", path.split('?').next().unwrap_or(path))
    }

    /// Describes a result that does not pass.
    pub(crate) fn fault(&self, result: &Result<u16, String>) -> Option<String> {
        let status_max = if self.is_check || (self.is_named && self.has_succeeded) {
            399
        } else {
            499
        };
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
