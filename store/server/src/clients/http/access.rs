//! Keeps web pages away from the HTTP side of the client port: the allowed hosts and origins.
//!
//! A browser sends a page's simple POST or WebSocket to any address, and CORS only hides the response, so a foreign origin
//! is refused. So is a foreign name in `Host`; see [`agent::rebinding`].

use std::collections::BTreeSet;

use agent::rebinding::{self, without_port};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN,
};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use parking_lot::Mutex;

use super::text;
use crate::clients::body::Body;
use crate::clients::connection::ConnectionInfo;
use crate::config::Page;

/// 32 different refusals are logged, each once. A page can invent any number of names.
const LOGGED_MAX: usize = 32;

/// The values of `--host-whitelist`, `--cors`, `--enable-grpc-gateway`, `--enable-v2` and `--enable-ui`.
#[derive(Debug, Default)]
pub(crate) struct Access {
    /// `None` allows any host.
    pub(crate) hosts: Option<Vec<String>>,
    /// Foreign names or URLs that browsers, and all clients of a loopback address, may use. `None` allows any.
    pub(crate) known_hosts: Option<Vec<String>>,
    /// `None` allows any origin.
    pub(crate) origins: Option<Vec<String>>,
    /// The refusals that were logged.
    pub(crate) logged: Mutex<BTreeSet<String>>,
    pub(crate) gateway: bool,
    pub(crate) v2: bool,
    /// Requires the gateway.
    pub(crate) page: Option<Page>,
}

impl Access {
    /// Returns the error response for a request whose host or origin is not allowed.
    pub(crate) fn refusal<B>(
        &self,
        info: ConnectionInfo,
        request: &Request<B>,
    ) -> Option<Response<Body>> {
        let authority = rebinding::authority(request);
        let (status, message) = match self.host_status(info, request) {
            Some(status) => (
                status,
                format!(
                    "The host {:?} is not allowed (protection against DNS rebinding).\n\
                     To allow it, restart the server with the host added to --host-whitelist (comma-separated).\n",
                    without_port(authority)
                ),
            ),
            None => (
                StatusCode::FORBIDDEN,
                format!(
                    "Requests from the web page at {:?} are not allowed.\n\
                     To allow them, restart the server with that origin added to --cors (comma-separated).\n",
                    self.foreign_origin(request, authority)?
                ),
            ),
        };
        let mut logged = self.logged.lock();
        let line: String = message
            .trim_end()
            .replace('\n', " ")
            .chars()
            .take(500)
            .collect();
        if logged.len() < LOGGED_MAX && logged.insert(line.clone()) {
            tracing::warn!("refused an HTTP request: {line}");
        }
        Some(text(status, message))
    }

    /// The status for a host that is not allowed. 421 is etcd's.
    fn host_status<B>(&self, info: ConnectionInfo, request: &Request<B>) -> Option<StatusCode> {
        let host = without_port(rebinding::authority(request));
        if info.secure {
            return None;
        }
        if let Some(hosts) = &self.hosts {
            let is_allowed = hosts
                .iter()
                .any(|allowed| allowed.eq_ignore_ascii_case(host));
            return (!is_allowed).then_some(StatusCode::MISDIRECTED_REQUEST);
        }
        let names = self.known_hosts.as_ref()?;
        let name = host.trim_end_matches('.');
        let is_listed =
            |allowed: &String| without_port(without_scheme(allowed)).eq_ignore_ascii_case(name);
        let is_suspect =
            (info.loopback && rebinding::is_foreign(host)) || rebinding::is_suspect(request);
        (is_suspect && !names.iter().any(is_listed)).then_some(StatusCode::FORBIDDEN)
    }

    /// The origin of a request that a page made without permission.
    fn foreign_origin<'r, B>(&self, request: &'r Request<B>, authority: &str) -> Option<&'r str> {
        self.origins.as_ref()?;
        // Browsers set these headers, and a page cannot (Fetch Metadata Request Headers).
        let site = header(request, "sec-fetch-site");
        if !request.headers().contains_key(ORIGIN) {
            // A link is fine; an image or a script of another site is not.
            let is_embedded = matches!(site, Some("cross-site" | "same-site"))
                && header(request, "sec-fetch-dest") != Some("document");
            return is_embedded.then_some("another site");
        }
        let origin = header(request, ORIGIN.as_str()).unwrap_or_default();
        // A proxy in front may end TLS or change `Host`.
        let is_own =
            site == Some("same-origin") || without_scheme(origin).eq_ignore_ascii_case(authority);
        (!is_own && self.origin(request).is_none()).then_some(origin)
    }

    /// Returns the value for `Access-Control-Allow-Origin`, if the request's origin is allowed.
    pub(super) fn origin<B>(&self, request: &Request<B>) -> Option<HeaderValue> {
        let Some(origins) = &self.origins else {
            return Some(HeaderValue::from_static("*"));
        };
        let origin = request.headers().get(ORIGIN)?;
        let is_match = |allowed: &String| {
            allowed
                .trim_end_matches('/')
                .as_bytes()
                .eq_ignore_ascii_case(origin.as_bytes())
        };
        origins.iter().any(is_match).then(|| origin.clone())
    }
}

fn header<'r, B>(request: &'r Request<B>, name: &str) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}

/// Adds the CORS headers for `origin`.
pub(super) fn add_cors_headers(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        (
            ACCESS_CONTROL_ALLOW_METHODS,
            "POST, GET, OPTIONS, PUT, DELETE",
        ),
        (
            ACCESS_CONTROL_ALLOW_HEADERS,
            "accept, content-type, authorization",
        ),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use http::header::HOST;

    use super::*;
    use crate::config::Protocols;

    #[test]
    fn hosts_are_compared_without_their_port_and_in_the_clear_only() {
        let access = Access {
            hosts: Some(vec!["Good.example".into(), "::1".into()]),
            ..Access::default()
        };
        let request = |host: &str| Request::builder().header(HOST, host).body(()).unwrap();
        for (host, secure, fine) in [
            ("good.example", false, true),
            ("good.example:2379", false, true),
            ("[::1]:2379", false, true),
            ("evil.example", false, false),
            ("evil.example", true, true),
            ("", false, false),
        ] {
            let info = ConnectionInfo {
                protocols: Protocols::All,
                secure,
                loopback: false,
            };
            let refused = access.refusal(info, &request(host));
            assert_eq!(refused.is_none(), fine, "{host} {secure}");
            if let Some(refused) = refused {
                assert_eq!(refused.status(), StatusCode::MISDIRECTED_REQUEST);
            }
        }
    }

    #[test]
    fn only_browsers_need_a_known_name_at_an_address_other_than_loopback() {
        let access = Access {
            known_hosts: Some(vec!["http://store:2379".into()]),
            ..Access::default()
        };
        let info = ConnectionInfo {
            protocols: Protocols::All,
            secure: false,
            loopback: false,
        };
        for (host, header, is_refused) in [
            ("other.test", "accept", false),
            ("other.test", "accept-language", true),
            ("store:2379", "accept-language", false),
        ] {
            let request = Request::builder().header(HOST, host).header(header, "*");
            let refusal = access.refusal(info, &request.body(()).unwrap());
            assert_eq!(refusal.is_some(), is_refused, "{host} {header}");
        }
    }

    #[test]
    fn origins_are_those_of_the_list_or_any() {
        let request = |origin: &str| Request::builder().header(ORIGIN, origin).body(()).unwrap();
        let any = Access::default();
        assert_eq!(any.origin(&request("http://a")).unwrap(), "*");
        let some = Access {
            origins: Some(vec!["http://a".into()]),
            ..Access::default()
        };
        assert_eq!(some.origin(&request("http://a")).unwrap(), "http://a");
        assert_eq!(some.origin(&request("http://b")), None);
    }
}
