//! Pure: The lists and patterns that every proxy applies in the same way. Patterns are for PCRE.

use serde::Serialize;

/// `/a/../b` in any encoding, a fragment, or an escape that is escaped again. `$end` has the characters that end a segment.
macro_rules! leaves_route {
    ($end:literal) => {
        concat!(
            r"(?:[/\x5c]|%(?:25)*+(?:2f|5c))(?:[.]|%(?:25)*+2e)++(?:$|[/\x5c",
            $end,
            r"]|%(?:25)*+(?:[01]|2[03f]|3[bf]|5c))|\x23|%25(?:%3[0-9]|[0-9]%[346])"
        )
    };
}

pub(super) const LEAVES_ROUTE: LeavesRoute = LeavesRoute {
    path: leaves_route!(";"),
    uri: concat!("^[^?]*(?:", leaves_route!(";?"), ")"),
};

pub(super) const RULES: Rules = Rules {
    valid_host: r"[a-z0-9_-]+(?:[.][a-z0-9_-]+)*|\[[0-9a-f:.]+\]",
    path_leaves_route: LEAVES_ROUTE.path,
    uri_leaves_route: LEAVES_ROUTE.uri,
    challenge_folder: "/[.]well-known/acme-challenge/",
    challenge_token: "[A-Za-z0-9_-]{1,256}",
    forwarding_headers: &[
        "X-Real-IP",
        "X-Forwarded-For",
        "X-Forwarded-Proto",
        "X-Forwarded-Host",
        "X-Forwarded-Port",
        "X-Forwarded-Server",
        "Forwarded",
        "X-Forwarded-Prefix",
        "X-Forwarded-Uri",
        "X-Forwarded-Method",
        "X-Forwarded-Scheme",
        "X-Forwarded-Protocol",
        "X-Forwarded-Ssl",
        "X-Forwarded-Client-Cert",
        "X-Forwarded-Tls-Client-Cert",
        "X-Forwarded-Tls-Client-Cert-Info",
        "X-Original-Url",
        "X-Rewrite-Url",
    ],
    forwarding_pattern: "(forwarded|x.real.ip|x.(original|rewrite).url|x.forwarded.(for|proto|host|port|server|prefix|uri|\
        method|scheme|protocol|ssl|(tls.)?client.cert(.info)?))$",
    public_entry: concat!(
        r"(?:^|,)\s*+(?!\[?(?:::ffff:)?(?:(?:10|127|192[.]168|169[.]254|172[.](?:1[6-9]|2[0-9]|3[01])",
        r"|100[.](?:6[4-9]|[7-9][0-9]|1[01][0-9]|12[0-7]))[.]|::1(?![0-9a-f:.])|f[cd][0-9a-f][0-9a-f]:|fe[89ab][0-9a-f]:))[^,\s]"
    ),
    compressed_types: "text/plain text/css text/csv text/xml text/javascript application/javascript application/json \
        application/xml application/manifest+json application/rss+xml application/atom+xml application/xhtml+xml \
        application/wasm image/svg+xml",
    tls_ciphers: "ECDHE+AESGCM:ECDHE+CHACHA20",
};

/// Two of the [`Rules`], for the templates that have only the routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct LeavesRoute {
    path: &'static str,
    uri: &'static str,
}

#[derive(Debug, Serialize)]
pub(super) struct Rules {
    /// A host in lower case, without its port.
    valid_host: &'static str,
    /// A path that a service may resolve to one of another route. Ignore the case.
    path_leaves_route: &'static str,
    /// The same for a path with its query.
    uri_leaves_route: &'static str,
    /// The two parts of the path of ACME's challenge HTTP-01.
    challenge_folder: &'static str,
    challenge_token: &'static str,
    /// The headers that only the proxy and trusted proxies may set.
    forwarding_headers: &'static [&'static str],
    /// Matches their names in lower case, with any character for a dash.
    forwarding_pattern: &'static str,
    /// An entry of a comma-separated list that is not a loopback, link-local or private address. Ignore the case.
    public_entry: &'static str,
    /// Besides `text/html`.
    compressed_types: &'static str,
    /// The default for TLS 1.2.
    tls_ciphers: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_matches_every_forwarding_header() {
        let pattern = regex::Regex::new(&format!("^{}", RULES.forwarding_pattern)).unwrap();
        for name in RULES.forwarding_headers {
            let name = name.to_ascii_lowercase();
            assert!(pattern.is_match(&name), "{name}");
            assert!(pattern.is_match(&name.replace('-', "_")), "{name}");
        }
        assert!(!pattern.is_match("x-forwarded-user"));
    }
}
