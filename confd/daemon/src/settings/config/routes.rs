//! Flags for the options that routes get if their labels set none. `muster up` has them too.

use std::net::IpAddr;

use catalog::route::{TIMEOUT_SECONDS_MAX, internal, parse_size};
use confd_templates::render::engine::RouteDefaults;
use ipnet::IpNet;

use super::ConfigError;

#[derive(Debug, Clone, Default, clap::Args)]
pub struct RouteArgs {
    /// Further addresses or networks whose clients may use private names, whatever forwarding headers they send,
    /// comma-separated; `all` admits every client [always: loopback and private networks]
    #[arg(long, value_name = "NETWORKS", env = "MUSTER_PRIVATE_NETWORKS")]
    pub private_networks: Option<String>,
    /// Timeout of the routes without the label muster.route.timeout [default: the template's; 24h for --proxy]
    #[arg(long, value_name = "TIME", env = "MUSTER_ROUTE_TIMEOUT")]
    pub route_timeout: Option<String>,
    /// Largest request body of the routes without the label muster.route.body-max, such as 64m [default: the
    /// template's; no limit for --proxy]
    #[arg(long, value_name = "SIZE", env = "MUSTER_ROUTE_BODY_MAX")]
    pub route_body_max: Option<String>,
}

impl RouteArgs {
    pub(super) fn defaults(
        &self,
        further_domains: Vec<String>,
    ) -> Result<RouteDefaults, ConfigError> {
        let further = parsed(
            ("--private-networks", self.private_networks.as_deref()),
            networks,
            "must be addresses or networks like 203.0.113.5,2001:db8::/48, or all",
        )?;
        let listed = further.as_deref().unwrap_or_default();
        let admits_all = self.private_networks.as_deref().is_some_and(is_all);
        Ok(RouteDefaults {
            private_networks: if admits_all {
                Vec::new()
            } else {
                internal::networks(listed)
            },
            private_domains: [RouteDefaults::default().private_domains, further_domains].concat(),
            balancer_networks: internal::balancer_networks(listed),
            timeout_seconds: parsed(
                ("--route-timeout", self.route_timeout.as_deref()),
                timeout_seconds,
                "must be a duration from 1s to 24h",
            )?,
            body_bytes_max: parsed(
                ("--route-body-max", self.route_body_max.as_deref()),
                parse_size,
                "must be a size such as 64m, or 0 for no limit",
            )?,
        })
    }
}

/// An empty variable sets nothing.
fn parsed<T>(
    (option, given): (&'static str, Option<&str>),
    parse: fn(&str) -> Option<T>,
    problem: &'static str,
) -> Result<Option<T>, ConfigError> {
    let given = given.map(str::trim).filter(|text| !text.is_empty());
    let value = given.map(|text| {
        parse(text).ok_or_else(|| ConfigError::Value {
            option,
            value: text.to_owned(),
            problem,
        })
    });
    value.transpose()
}

fn timeout_seconds(text: &str) -> Option<u32> {
    let seconds = u32::try_from(syntax::duration::parse_setting(text)?.as_secs()).ok();
    seconds.filter(|seconds| (1..=TIMEOUT_SECONDS_MAX).contains(seconds))
}

fn is_all(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("all")
}

/// Empty for `all`.
fn networks(text: &str) -> Option<Vec<IpNet>> {
    if is_all(text) {
        return Some(Vec::new());
    }
    let words = text.split(|char: char| char == ',' || char.is_whitespace());
    let network = |word: &str| {
        let address = word.parse::<IpAddr>().map(IpNet::from);
        address.or_else(|_| word.parse()).ok()
    };
    words.filter(|word| !word.is_empty()).map(network).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_of_routes_are_parsed_and_invalid_ones_refused() {
        let parse = |networks: &str, timeout: &str, body_max: &str| {
            let args = RouteArgs {
                private_networks: Some(networks.to_owned()),
                route_timeout: Some(timeout.to_owned()),
                route_body_max: Some(body_max.to_owned()),
            };
            args.defaults(Vec::new()).ok()
        };
        assert_eq!(parse("", "", ""), Some(RouteDefaults::default()));
        let given = parse("203.0.113.5, 2001:db8::1/48", "75s", "64m").unwrap();
        for network in ["203.0.113.5/32", "2001:db8::/48", "10.0.0.0/8"] {
            assert!(given.private_networks.contains(&network.to_owned()));
        }
        assert_eq!(given.timeout_seconds, Some(75));
        assert_eq!(given.body_bytes_max, Some(64 << 20));
        assert_eq!(parse("all", "", "").unwrap().private_networks, [""; 0]);
        for [networks, timeout, body_max] in [["lan", "", ""], ["", "0s", ""], ["", "", "1x"]] {
            assert_eq!(parse(networks, timeout, body_max), None);
        }
    }
}
