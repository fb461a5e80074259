//! Recognises DNS rebinding: a web page points its own domain at a server, and then reads it as its own origin
//! (CVE-2018-5702). Such a request still carries the page's domain as `Host`. TLS is immune, because the certificate
//! would not match.

use std::net::IpAddr;

use hyper::Request;
use hyper::header::{ACCEPT_LANGUAGE, HOST, ORIGIN};

/// The text of a refusal by a server that has no list of further names.
pub const REFUSAL: &str = "browsers must use an IP address, localhost or the host's name (protection against DNS rebinding)\n";

/// The host and port to which a request is addressed. Empty if it names none.
pub fn authority<B>(request: &Request<B>) -> &str {
    let host = request.headers().get(HOST);
    host.and_then(|host| host.to_str().ok())
        .or_else(|| request.uri().authority().map(|host| host.as_str()))
        .unwrap_or_default()
}

#[must_use]
pub fn without_port(authority: &str) -> &str {
    match authority.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or(v6),
        None => authority.split(':').next().unwrap_or(authority),
    }
}

/// Whether a page may control what `host` resolves to. None controls an address, this machine's name, or a name below
/// `localhost` (RFC 6761 6.3).
#[must_use]
pub fn is_foreign(host: &str) -> bool {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    let system = rustix::system::uname();
    !(name.is_empty()
        || name.parse::<IpAddr>().is_ok()
        || name.rsplit('.').next() == Some("localhost")
        || name
            .as_bytes()
            .eq_ignore_ascii_case(system.nodename().to_bytes()))
}

/// Whether a browser may have sent the request for a page at the same foreign name, over plain HTTP.
///
/// Other clients may use any name. Browsers always send `Accept-Language`, and `Sec-Fetch-Mode` only to HTTPS and
/// localhost. A page cannot remove the former, add the latter, or name another origin.
pub fn is_suspect<B>(request: &Request<B>) -> bool {
    let (headers, authority) = (request.headers(), authority(request));
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    let is_same_origin = origin.is_none_or(|origin| {
        origin == "null" || origin.eq_ignore_ascii_case(&format!("http://{authority}"))
    });
    headers.contains_key(ACCEPT_LANGUAGE)
        && !headers.contains_key("sec-fetch-mode")
        && is_same_origin
        && is_foreign(without_port(authority))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_browser_at_a_foreign_name_without_tls_is_suspect() {
        for (headers, expected) in [
            ("host=a.test:1 accept-language=en", true),
            ("host=a.test:1 accept-language=", true),
            (
                "host=a.test:1 accept-language=en origin=http://a.test:1",
                true,
            ),
            ("host=a.test:1 accept-language=en origin=null", true),
            ("host=localhost.a.test accept-language=en", true),
            ("host=a.test:1", false),
            ("host=a.test:1 origin=http://a.test:1", false),
            ("host=a.test:1 accept-language=* sec-fetch-mode=cors", false),
            (
                "host=a.test accept-language=en origin=https://a.test",
                false,
            ),
            ("host=10.0.0.1:1 accept-language=en", false),
            ("host=[::1]:1 accept-language=en", false),
            ("host=A.Localhost. accept-language=en", false),
        ] {
            let pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
            let request = pairs.fold(Request::builder(), |request, (name, value)| {
                request.header(name, value)
            });
            assert_eq!(
                is_suspect(&request.body(()).unwrap()),
                expected,
                "{headers}"
            );
        }
    }
}
