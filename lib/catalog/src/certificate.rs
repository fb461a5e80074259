//! Certificates in the store: their keys and values, and which names get one from where. Private keys are sealed; the
//! crate `certs` opens them.

pub mod order;

use serde::{Deserialize, Serialize};

pub use crate::domain::{NONE, PRIVATE_DOMAINS, covers, is_private, is_within, names_for};
use crate::route::{ANY_HOST, Route};

pub const PREFIX: &str = "/muster/certificates/";
/// All that a front end reads.
pub const SERVED_PREFIX: &str = "/muster/certificates/served/";
/// Followed by the certificate's name; the values are [`Stored`].
pub const ORDERED_PREFIX: &str = "/muster/certificates/served/acme/";
/// Followed by the certificate's first name and the kind of its key; the values are [`Stored`].
pub const IMPORTED_PREFIX: &str = "/muster/certificates/served/imported/";
/// Holds a [`Challenge`] while ACME is in use.
pub const CHALLENGE_KEY: &str = "/muster/certificates/served/challenge";
/// The path of HTTP-01 requests, before the token (RFC 8555, section 8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The version written into values. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

/// What to do for a route that requires TLS and has no certificate.
pub const NO_CERTIFICATE_HINT: &str = "get one with --acme, --private-domains or `muster certs import`, which need an HTTPS port; \
                                       or set muster.route.tls=optional, or --trusted-proxies behind a proxy that ends TLS";

/// Further top-level domains that are in private use and that no public CA serves.
const UNDELEGATED: [&str; 14] = [
    "alt",
    "arpa",
    "corp",
    "docker",
    "example",
    "home",
    "intranet",
    "invalid",
    "lan",
    "loc",
    "local",
    "localdomain",
    "onion",
    "private",
];

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub version: u32,
    /// PEM, the leaf first.
    pub chain: String,
    /// The sealed PEM of the private key.
    pub key: String,
    /// The ACME directory that issued it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
}

/// What a front end needs for HTTP-01: it answers with the token, a dot and the thumbprint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub version: u32,
    pub thumbprint: String,
    /// The domains of `--acme-domains`, whose names are ordered although they are not public.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
}

impl Challenge {
    /// `None` unless the thumbprint is base64url, which no proxy reads as syntax.
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        serde_json::from_slice(bytes).ok().filter(|found: &Self| {
            (1..=128).contains(&found.thumbprint.len()) && found.thumbprint.bytes().all(is_plain)
        })
    }
}

/// The key of an ordered certificate that no client trusts, while the name's usual key holds a trusted one.
#[must_use]
pub fn untrusted_key(name: &str) -> String {
    format!("{ORDERED_PREFIX}{name}/untrusted")
}

/// Whether a key is an [`untrusted_key`].
#[must_use]
pub fn is_untrusted_key(key: &str) -> bool {
    let rest = key.strip_prefix(ORDERED_PREFIX);
    rest.is_some_and(|rest| rest.ends_with("/untrusted"))
}

/// Whether a public CA may issue a certificate for a canonical host.
#[must_use]
pub fn is_public(host: &str, further_private: &[String]) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let Some((_, top)) = name.rsplit_once('.') else {
        return false;
    };
    host != ANY_HOST
        && !name.contains('_')
        && !top.bytes().all(|byte| byte.is_ascii_digit())
        && !UNDELEGATED.contains(&top)
        && !is_private(name, further_private)
}

/// Whether the CA may issue a certificate for a canonical host: a public one, or one within the CA's own `domains`.
#[must_use]
pub fn is_orderable(host: &str, further_private: &[String], domains: &[String]) -> bool {
    is_public(host, further_private)
        || (!host.contains('_') && domains.iter().any(|domain| is_within(host, domain)))
}

/// Whether ACME, if it is in use, orders a certificate for this route. Front ends answer HTTP-01 for such hosts only.
#[must_use]
pub fn is_managed(route: &Route, further_private: &[String], domains: &[String]) -> bool {
    route.options.certificate.as_deref() != Some(NONE)
        && is_orderable(&route.host, further_private, domains)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_certificate_covers_one_label() {
        for (host, expected) in [
            ("a.example.com", true),
            ("*.example.com", true),
            ("example.com", false),
            ("a.b.example.com", false),
            ("com", false),
        ] {
            assert_eq!(covers("*.example.com", host), expected, "{host}");
        }
        assert!(covers("localhost", "localhost") && !covers("localhost", "other"));
    }

    #[test]
    fn a_host_is_private_public_or_neither() {
        let further = ["corp.example.com".to_owned()];
        for (host, expected) in [
            ("hello.localhost", (true, false)),
            ("localhost", (true, false)),
            ("*.shop.test", (true, false)),
            ("wiki.corp.example.com", (true, false)),
            ("acorp.example.com", (false, true)),
            ("*.example.com", (false, true)),
            ("nas.lan", (false, false)),
            ("shop", (false, false)),
            ("*.com", (false, false)),
            ("a_b.example.com", (false, false)),
            ("192.0.2.1", (false, false)),
            ("_", (false, false)),
        ] {
            let found = (is_private(host, &further), is_public(host, &further));
            assert_eq!(found, expected, "{host}");
        }
    }

    #[test]
    fn a_thumbprint_with_syntax_is_refused() {
        assert!(Challenge::from_json(br#"{"version":1,"thumbprint":"a-B_9"}"#).is_some());
        assert!(Challenge::from_json(br#"{"version":1,"thumbprint":"a\"; b"}"#).is_none());
    }
}
