//! Access control for `muster ui`: admits only a browser that opened the printed address. Other local users lack the
//! key, and requests from other sites are rejected by their `Host` and `Origin` headers.

use http::header::{COOKIE, HOST, HeaderValue, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, Request};
use sha2::{Digest as _, Sha256};

/// The key of one run, and the name of the cookie that holds it.
pub(super) struct Gate {
    /// 128 random bits, in hex.
    key: String,
    /// Includes the port, because browsers send cookies to all ports of a host.
    cookie: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The host name is not a local one (DNS rebinding).
    Host,
    /// The request comes from another site (cross-site request forgery).
    Origin,
    /// The key is missing or wrong.
    Key,
}

impl Refused {
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::Host => "This page is served only as localhost or 127.0.0.1.",
            Self::Origin => "Cross-origin requests are not allowed.",
            Self::Key => {
                "Open the address that `muster ui` has printed: it contains the access key."
            }
        }
    }
}

impl Gate {
    pub(super) fn new(port: u16) -> Self {
        Self {
            key: format!("{:032x}", rand::random::<u128>()),
            cookie: format!("muster-ui-{port}"),
        }
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Authorizes a request. Returns the cookie to set if the key came in the URL.
    pub(super) fn authorize<B>(
        &self,
        request: &Request<B>,
    ) -> Result<Option<HeaderValue>, Refused> {
        let headers = request.headers();
        let host = text(headers, HOST).ok_or(Refused::Host)?;
        if !is_local(host) {
            return Err(Refused::Host);
        }
        if text(headers, ORIGIN).is_some_and(|origin| origin != format!("http://{host}")) {
            return Err(Refused::Origin);
        }
        let cookies = headers.get_all(COOKIE).iter();
        let mut cookies = cookies
            .filter_map(|cookies| cookies.to_str().ok())
            .flat_map(|cookies| cookies.split("; "))
            .filter_map(|cookie| cookie.split_once('='));
        if cookies.any(|(name, key)| name == self.cookie && self.is_key(key)) {
            return Ok(None);
        }
        let query = request.uri().query().unwrap_or_default();
        match query.strip_prefix("key=") {
            Some(key) if self.is_key(key) => {
                let cookie = format!(
                    "{}={}; Path=/; HttpOnly; SameSite=Strict",
                    self.cookie, self.key
                );
                HeaderValue::try_from(cookie)
                    .map(Some)
                    .map_err(|_| Refused::Key)
            }
            _ => Err(Refused::Key),
        }
    }

    /// Compares hashes, so that the timing reveals nothing about the key.
    fn is_key(&self, presented: &str) -> bool {
        Sha256::digest(presented) == Sha256::digest(&self.key)
    }
}

fn text(headers: &HeaderMap, name: http::HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Whether `host` is localhost or a loopback address. The port is ignored, because a tunnel may change it.
fn is_local(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return false;
    };
    let name = authority.host().trim_matches(['[', ']']);
    let address = name.parse::<std::net::IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gate_admits_only_requests_with_the_key_and_its_own_origin() {
        let gate = Gate::new(8230);
        let key = format!("/ui/?key={}", gate.key());
        let cookie = format!("a=b; muster-ui-8230={}", gate.key());
        let other = format!("muster-ui-8231={}", gate.key());
        let here = "127.0.0.1:8230";
        let own = "http://127.0.0.1:8230";
        for (path, host, origin, cookies, wanted) in [
            (key.as_str(), here, None, None, Ok(true)),
            ("/ui/", here, None, Some(cookie.as_str()), Ok(false)),
            ("/v3/kv/range", here, Some(own), Some(&cookie), Ok(false)),
            ("/ui/", "LOCALHOST:9000", None, Some(&cookie), Ok(false)),
            ("/ui/", "[::1]:8230", None, Some(&cookie), Ok(false)),
            ("/ui/", here, None, None, Err(Refused::Key)),
            ("/ui/?key=", here, None, None, Err(Refused::Key)),
            ("/ui/", here, None, Some(&other), Err(Refused::Key)),
            (&key, "evil.example:8230", None, None, Err(Refused::Host)),
            ("/ui/", "", None, Some(&cookie), Err(Refused::Host)),
            (
                "/v3/kv/txn",
                here,
                Some("http://evil.example"),
                Some(&cookie),
                Err(Refused::Origin),
            ),
            // A page on another port of this machine is a foreign origin, too.
            (
                "/v3/kv/txn",
                here,
                Some("http://127.0.0.1:80"),
                Some(&cookie),
                Err(Refused::Origin),
            ),
        ] {
            let mut request = Request::post(path).header(HOST, host);
            if let Some(origin) = origin {
                request = request.header(ORIGIN, origin);
            }
            if let Some(cookies) = cookies {
                request = request.header(COOKIE, cookies);
            }
            let admitted = gate.authorize(&request.body(()).unwrap());
            let admitted = admitted.map(|cookie| cookie.is_some());
            assert_eq!(admitted, wanted, "{path} {host} {origin:?} {cookies:?}");
        }
    }
}
