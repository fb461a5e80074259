//! The names that answer only clients in private networks. Any client can send any `Host`, so a name that no public DNS
//! resolves is not hidden by that alone.

use ipnet::IpNet;

use super::Route;
use crate::domain::is_within;

/// Reserved for one machine (RFC 6761), one organisation (ICANN) and one home (RFC 8375).
const DOMAINS: [&str; 3] = ["localhost", "internal", "home.arpa"];
/// [`DOMAINS`] in a message.
pub const DOMAINS_TEXT: &str = ".localhost, .internal and .home.arpa";

/// Loopback, RFC 1918, the shared range of RFC 6598 that Tailscale uses, link-local and unique local addresses.
const NETWORKS: [&str; 9] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "::1/128",
    "fc00::/7",
    "fe80::/10",
];

/// Whether a host, or every host of a pattern, is an internal name. A catch-all is not: it answers under any other name
/// too.
#[must_use]
pub fn is_internal(host: &str) -> bool {
    DOMAINS.iter().any(|domain| is_within(host, domain))
}

/// The private networks and `further`, merged.
#[must_use]
pub fn networks(further: &[IpNet]) -> Vec<String> {
    let known = NETWORKS.iter().filter_map(|text| text.parse().ok());
    let all: Vec<IpNet> = known.chain(further.iter().copied()).collect();
    let merged = IpNet::aggregate(&all);
    merged.iter().map(ToString::to_string).collect()
}

impl Route {
    /// Whether front ends limit it to private networks. An address list of its own replaces that limit.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.options.allow.is_empty() && is_internal(&self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_within_the_domains_are_internal() {
        for (text, expected) in [
            ("localhost", true),
            ("API.Internal./x", true),
            ("api.muster.internal", true),
            ("*.internal", true),
            ("*.nas.home.arpa", true),
            ("*", false),
            ("shop.test", false),
            ("notinternal", false),
            ("internal.example.com", false),
        ] {
            let route = Route::parse(text).unwrap();
            assert_eq!(route.is_internal(), expected, "{text}");
        }
        assert_eq!(networks(&[]), NETWORKS);
    }
}
