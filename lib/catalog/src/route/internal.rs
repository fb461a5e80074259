//! Private names answer only clients in private networks. Any client can send any `Host`, so a name that no public DNS
//! resolves is not hidden by that alone.

use ipnet::IpNet;

use super::Route;
use crate::domain::is_private;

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

/// The remedy for a template whose private names are closed.
pub const CLOSED_HINT: &str = "let the template admit only the networks in a route's field `allow`, and declare \
    enforces=\"internal\"; or admit every client with --private-networks all";

/// The private networks and `further`, merged.
#[must_use]
pub fn networks(further: &[IpNet]) -> Vec<String> {
    let known = NETWORKS.iter().filter_map(|text| text.parse().ok());
    let all: Vec<IpNet> = known.chain(further.iter().copied()).collect();
    let merged = IpNet::aggregate(&all);
    merged.iter().map(ToString::to_string).collect()
}

/// The private networks without `exempt`. A sender in them may be a load balancer that forwards the requests of any client.
#[must_use]
pub fn balancer_networks(exempt: &[IpNet]) -> Vec<String> {
    let mut open: Vec<IpNet> = NETWORKS
        .iter()
        .filter_map(|text| text.parse().ok())
        .collect();
    let mut found = Vec::new();
    while let Some(network) = open.pop() {
        if exempt.iter().any(|other| other.contains(&network)) {
            continue;
        }
        if exempt.iter().any(|other| network.contains(other)) {
            open.extend(
                network
                    .subnets(network.prefix_len() + 1)
                    .into_iter()
                    .flatten(),
            );
        } else {
            found.push(network);
        }
    }
    found.sort();
    found.iter().map(ToString::to_string).collect()
}

impl Route {
    /// Whether a proxy with these `--private-domains` limits it to private networks. An IP allowlist replaces that limit. A
    /// catch-all has none: it answers under any other name too.
    #[must_use]
    pub fn is_internal(&self, private_domains: &[String]) -> bool {
        self.options.access.allowlist().is_empty() && is_private(&self.host, private_domains)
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
            ("shop.test", true),
            ("admin.corp", true),
            ("shop.example", false),
            ("notinternal", false),
            ("internal.example.com", false),
        ] {
            let route = Route::parse(text).unwrap();
            assert_eq!(route.is_internal(&["corp".to_owned()]), expected, "{text}");
        }
        assert_eq!(networks(&[]), NETWORKS);
    }

    #[test]
    fn an_exempt_network_is_cut_out_of_the_private_ones() {
        assert_eq!(balancer_networks(&[]), NETWORKS);
        let exempt = ["10.64.0.0/10", "203.0.113.5/32"].map(|text| text.parse().unwrap());
        let expected = [&["10.0.0.0/10", "10.128.0.0/9"], &NETWORKS[1..]].concat();
        assert_eq!(balancer_networks(&exempt), expected);
    }
}
