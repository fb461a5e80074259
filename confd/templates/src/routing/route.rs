//! Pure: A route as templates get it. `docs/reference/functions.md` describes each field. Custom templates read the fields
//! that it describes, so a change to one needs an upgrade step in the changelog.

use std::sync::Arc;

use catalog::route::lookalike::Lookalike;
use catalog::route::{self, ANY_HOST, Headers, Keep, SameSite, Tls};
use catalog::table::ServedRoute;
use serde::Serialize;

use super::login::ForwardAuth;
use super::output::id_of;
use super::protection::Auth;
use super::servers::{Server, Tuning};

/// Ten days: haproxy counts twice the window in 31 bits of milliseconds.
const RATE_WINDOW_MS_MAX: u64 = 864_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Route {
    pub(super) host: String,
    pub(super) any_host: bool,
    pub(super) path: String,
    pub(super) service: String,
    pub(super) upstream: String,
    pub(super) places: Vec<Place>,
    pub(super) certificate: Option<String>,
    pub(super) strip: bool,
    pub(super) prefix: String,
    #[serde(rename = "timeout")]
    pub(super) timeout_seconds: Option<u32>,
    #[serde(rename = "body_max")]
    pub(super) body_bytes_max: Option<u64>,
    pub(super) claimed: bool,
    #[serde(skip)]
    pub(super) processes: Vec<super::processes::ServerProcess>,
    /// Names the set of `processes`. The guard creates a file of this name for the old workers once one of them has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ended_flag: Option<String>,
    pub(super) tls: Tls,
    pub(super) scheme: Scheme,
    pub(super) request_headers: Headers,
    pub(super) response_headers: Headers,
    pub(super) auth: Option<Auth>,
    pub(super) priority: i64,
    pub(super) held: bool,
    pub(super) by_path: bool,
    pub(super) lookalikes: Vec<Lookalike>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) leaves_route: Option<&'static super::rules::LeavesRoute>,
    pub(super) id: String,
    pub(super) log_name: String,
    pub(super) protected: bool,
    #[serde(serialize_with = "as_list")]
    pub(super) allow: Arc<[String]>,
    pub(super) forward_auth: Option<ForwardAuth>,
    pub(super) redirect: Option<Redirect>,
    pub(super) rate_limit: Option<RateLimit>,
    pub(super) compress: bool,
    pub(super) sticky: Option<Sticky>,
    pub(super) http2: bool,
    pub(super) map: Option<String>,
    pub(super) certificates: Vec<String>,
    pub(super) own_certificate: bool,
    pub(super) own_certificate_file: Option<String>,
    pub(super) certified: Vec<String>,
    pub(super) thumbprint: Option<String>,
    pub(super) internal: bool,
    /// Whether every request is refused.
    pub(super) closed: bool,
    pub(super) plain: Plain,
    pub servers: Vec<Server>,
    /// The number of instances that take requests.
    pub(super) serving: usize,
    /// Whether a proxy without checks should avoid a server after a failure. Not if it has no equal, and not if a slow
    /// response may count as a failure.
    pub(super) avoids_failed: bool,
    pub(super) tuning: Tuning,
    /// The positions in [`super::Registry::registrations`] of its instances, in any state. The engines add the records.
    #[serde(skip)]
    pub instances: Vec<usize>,
}

/// A path that a proxy must match.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Place {
    pub(super) path: String,
    pub(super) exact: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scheme {
    #[default]
    Http,
    Https,
}

/// The answer to a request without TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Plain {
    #[default]
    Serve,
    Redirect,
    /// Redirect the names that the certificates of a wildcard host cover, and serve the others.
    RedirectCertified,
    /// The route requires TLS, and the proxy has no HTTPS port.
    Refuse,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Redirect {
    to: String,
    keep: Keep,
    permanent: bool,
    /// For GET and HEAD. After it, clients send a GET.
    status: u16,
    /// For the other methods.
    status_other: u16,
    /// Whether the request's scheme precedes `to`.
    keeps_scheme: bool,
    /// Whether the request's host precedes `to`.
    keeps_host: bool,
    /// Whether the rest of the path loses its first slash, because `to` ends with one.
    drops_slash: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct RateLimit {
    requests: u32,
    period_seconds: u32,
    burst: u32,
    /// Rounded up.
    per_minute: u64,
    /// The time that the average needs for a burst.
    window_ms: u64,
}

/// Unlike in a record, every field is present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Sticky {
    cookie: String,
    secure: bool,
    http_only: bool,
    same_site: Option<SameSite>,
}

/// A route from the template's variables: a host and path that lead to all instances of a service. It takes precedence
/// over claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedRoute {
    pub host: String,
    pub path: String,
    pub(super) service: String,
}

impl Route {
    fn new(host: &str, path: &str, service: &str, upstream: String, places: Vec<Place>) -> Self {
        Self {
            host: host.to_owned(),
            any_host: host == ANY_HOST,
            path: path.to_owned(),
            service: service.to_owned(),
            id: id_of(&upstream),
            upstream,
            places,
            log_name: log_name(host, path, service),
            ..Self::default()
        }
    }

    pub(super) fn fixed(fixed: &FixedRoute, upstream: String) -> Self {
        let places = vec![Place::below(&fixed.path)];
        Self::new(&fixed.host, &fixed.path, &fixed.service, upstream, places)
    }

    /// `host` differs from the route's own if a wildcard route is repeated for it.
    pub(super) fn claimed(host: &str, served: &ServedRoute<'_>, places: Vec<Place>) -> Self {
        let (route, options) = (served.route, &served.route.options);
        let redirect = options.redirect.as_ref();
        let mut claimed = Self {
            claimed: true,
            held: served.instances.is_empty(),
            tls: options.tls,
            scheme: Scheme::of(options.https),
            http2: options.http2,
            request_headers: options.request_headers.clone(),
            response_headers: options.response_headers.clone(),
            priority: options.priority,
            strip: route.strip,
            prefix: options.prefix.clone(),
            timeout_seconds: route.timeout_seconds,
            body_bytes_max: route.body_bytes_max,
            allow: options.access.allowlist().into(),
            compress: options.compress,
            rate_limit: options.rate_limit.map(RateLimit::new),
            redirect: redirect.map(|one| Redirect::new(one, &route.path)),
            sticky: options.sticky.as_ref().map(Sticky::new),
            ..Self::new(host, &route.path, served.service, route.upstream(), places)
        };
        if claimed.held {
            // A lock's text is not validated, and a template may look up instances by this name.
            claimed.service = route.upstream();
        }
        claimed
    }

    /// Tells the routes of one render apart.
    pub fn name(&self) -> String {
        [&*self.host, &self.path, &self.upstream].join(" ")
    }

    /// Call this once the route has its certificates.
    pub(super) fn set_plain(&mut self, has_https: bool) {
        self.plain = match self.tls {
            Tls::Required if has_https => Plain::Redirect,
            Tls::Required => Plain::Refuse,
            Tls::Auto if self.certificate.is_none() => Plain::Serve,
            Tls::Auto if self.host.starts_with('*') => Plain::RedirectCertified,
            Tls::Auto => Plain::Redirect,
            Tls::Optional => Plain::Serve,
        };
    }
}

impl Place {
    pub(super) fn below(path: &str) -> Self {
        let path = path.to_owned();
        Self { path, exact: false }
    }

    /// A stripped prefix must end at a slash, so `strip` needs both the exact path and everything below it.
    pub(super) fn all_of(route: &route::Route) -> Vec<Self> {
        let own = Self {
            path: route.path.clone(),
            exact: route.exact || route.strip,
        };
        match route.strip {
            true => vec![own, Self::below(&format!("{}/", route.path))],
            false => vec![own],
        }
    }
}

impl Scheme {
    pub(super) fn of(is_https: bool) -> Self {
        if is_https { Self::Https } else { Self::Http }
    }
}

impl Redirect {
    fn new(redirect: &route::Redirect, path: &str) -> Self {
        let to = &redirect.to;
        let (status, status_other) = match redirect.permanent {
            true => (301, 308),
            false => (302, 307),
        };
        Self {
            to: to.clone(),
            keep: redirect.keep,
            permanent: redirect.permanent,
            status,
            status_other,
            keeps_scheme: to.starts_with('/'),
            keeps_host: to.starts_with('/') && !to.starts_with("//"),
            drops_slash: to.ends_with('/') && !path.ends_with('/'),
        }
    }
}

impl RateLimit {
    fn new(limit: route::RateLimit) -> Self {
        let [requests, period_seconds, burst] =
            [limit.requests, limit.period_seconds, limit.burst].map(|one| u64::from(one.max(1)));
        let window_ms = (burst * period_seconds).saturating_mul(1000);
        Self {
            requests: limit.requests,
            period_seconds: limit.period_seconds,
            burst: limit.burst,
            per_minute: (60 * requests).div_ceil(period_seconds),
            window_ms: window_ms.div_ceil(requests).min(RATE_WINDOW_MS_MAX),
        }
    }
}

impl Sticky {
    fn new(sticky: &route::Sticky) -> Self {
        Self {
            cookie: sticky.cookie.clone(),
            secure: sticky.secure,
            http_only: sticky.http_only,
            same_site: sticky.same_site,
        }
    }
}

impl FixedRoute {
    /// An empty path matches all paths; an empty host matches all hosts.
    pub(crate) fn new(host: &str, path: &str, service: &str) -> Self {
        let path = if path.is_empty() { "/" } else { path };
        // A host that fails our validation is passed through: the operator controls the template's variables.
        let host = match route::Route::new(host, "/") {
            Ok(route) => route.host,
            Err(_) => host.to_owned(),
        };
        Self {
            host,
            path: path.to_owned(),
            service: service.to_owned(),
        }
    }
}

fn as_list<S: serde::Serializer>(list: &Arc<[String]>, serializer: S) -> Result<S::Ok, S::Error> {
    list[..].serialize(serializer)
}

/// Route and service as two words that need no escaping in a proxy's configuration or log.
fn log_name(host: &str, path: &str, service: &str) -> String {
    let word = |text: &str| {
        let is_odd = |char: char| !char.is_ascii_alphanumeric() && !"/-._~@+=:*".contains(char);
        // A name in a record may be of any length, and proxies limit a line.
        let text: String = text.chars().take(1024).collect();
        text.replace(is_odd, "_")
    };
    format!("{} {}", word(&format!("{host}{path}")), word(service))
}
