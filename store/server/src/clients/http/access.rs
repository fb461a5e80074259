//! Browser protections for plain HTTP: the host allow list and CORS.
//!
//! A malicious page can point its own domain at this server (DNS rebinding, CVE-2018-5702), but its requests still
//! carry that domain as `Host`. TLS needs no such check, because the certificate would not match.

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN,
};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};

use super::text;
use crate::clients::body::Body;
use crate::clients::connection::ConnectionInfo;

/// The values of `--host-whitelist`, `--cors`, `--enable-grpc-gateway`, `--enable-v2` and `--enable-ui`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    /// `None` allows any host.
    pub(crate) hosts: Option<Vec<String>>,
    /// `None` allows any origin.
    pub(crate) origins: Option<Vec<String>>,
    pub(crate) gateway: bool,
    pub(crate) v2: bool,
    /// Requires the gateway.
    pub(crate) ui: bool,
}

impl Access {
    /// Returns an error response for a plaintext request whose host is not allowed.
    pub(super) fn reject_host<B>(
        &self,
        info: ConnectionInfo,
        request: &Request<B>,
    ) -> Option<Response<Body>> {
        let hosts = self.hosts.as_ref().filter(|_| !info.secure)?;
        let header = request
            .headers()
            .get(HOST)
            .and_then(|host| host.to_str().ok());
        let named = header.or_else(|| request.uri().authority().map(|host| host.as_str()));
        let host = without_port(named.unwrap_or_default());
        if hosts
            .iter()
            .any(|allowed| allowed.eq_ignore_ascii_case(host))
        {
            return None;
        }
        Some(text(
            StatusCode::MISDIRECTED_REQUEST,
            format!(
                "The host {host:?} is not allowed (protection against DNS rebinding).\n\
                 To allow it, restart the server with the host added to --host-whitelist (comma-separated).\n"
            ),
        ))
    }

    /// Returns the value for `Access-Control-Allow-Origin`, if the request's origin is allowed.
    pub(super) fn origin<B>(&self, request: &Request<B>) -> Option<HeaderValue> {
        let Some(origins) = &self.origins else {
            return Some(HeaderValue::from_static("*"));
        };
        let origin = request.headers().get(ORIGIN)?;
        let allowed = origins
            .iter()
            .any(|allowed| allowed.as_bytes() == origin.as_bytes());
        allowed.then(|| origin.clone())
    }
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

fn without_port(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or(v6),
        None => host.split(':').next().unwrap_or(host),
    }
}

#[cfg(test)]
mod tests {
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
            };
            let refused = access.reject_host(info, &request(host));
            assert_eq!(refused.is_none(), fine, "{host} {secure}");
            if let Some(refused) = refused {
                assert_eq!(refused.status(), StatusCode::MISDIRECTED_REQUEST);
            }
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
