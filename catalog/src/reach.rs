//! Container addresses that mean something else on another host. Every engine gives out 172.17.0.2, so a reader that
//! used another host's would reach an unrelated container of its own.
//!
//! A reader leaves an address out only if both facts are certain: the record is of another host, and this host would
//! deliver the address to itself. Overlay, macvlan and routed bridge networks never meet the second.
//! Between the hosts of a fleet, the stricter [`is_direct`] applies.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::fleet::{Host, Role};

/// The host of a reader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Its name in records.
    pub node: String,
    /// The kernel's boot id; empty if unknown.
    pub boot: String,
    /// The network namespace, such as `net:[4026531840]`; empty if unknown.
    pub namespace: String,
}

impl Place {
    /// Whether a record with this node and [`crate::record::Container::engine`] is certainly of another host. Names
    /// alone prove nothing, because `--node` may rename this host.
    #[must_use]
    pub fn is_elsewhere(&self, node: &str, engine: Option<&str>) -> bool {
        let Some(engine) = engine.filter(|_| node != self.node) else {
            return false;
        };
        let (boot, namespace) = engine.split_once('/').unwrap_or((engine, ""));
        let differs = |own: &str, other: &str| !own.is_empty() && !other.is_empty() && own != other;
        differs(&self.boot, boot) || differs(&self.namespace, namespace)
    }
}

/// The network that keeps `address` on a host with these `bridges`: one of them, or loopback.
#[must_use]
pub fn local_network(address: IpAddr, bridges: &[IpNet]) -> Option<IpNet> {
    let loopback = [
        IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
        IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
    ];
    let mut all = loopback.iter().chain(bridges);
    all.find(|network| network.contains(&address))
        .map(IpNet::trunc)
}

/// Whether a reader may connect to `address` in a record of `host`, another host of its fleet. `is_containers` says that
/// the record has a [`crate::record::Container::engine`]. `bridges` lists the reader's.
pub fn is_direct<'a>(
    host: &Host,
    address: IpAddr,
    is_containers: bool,
    bridges: impl FnOnce() -> &'a [IpNet],
) -> bool {
    address == host.address
        || (host.role == Role::Member
            && !is_containers
            && local_network(address, bridges()).is_none())
}

/// Whether an interface is a bridge that Docker or Podman made. `ports` lists its ports: any but a container's, such as
/// a tunnel, may lead to other hosts.
pub fn is_engine_bridge(name: &str, ports: impl FnOnce() -> Vec<String>) -> bool {
    let id = name.strip_prefix("br-").unwrap_or_default();
    let is_engines = (id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
        || ["docker", "podman", "cni-podman"]
            .iter()
            .any(|start| name.starts_with(start));
    is_engines && ports().iter().all(|port| port.starts_with("veth"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_of_another_host_only_on_evidence() {
        let place = Place {
            node: "h1".to_owned(),
            boot: "b1".to_owned(),
            namespace: "net:[1]".to_owned(),
        };
        for (node, engine, expected) in [
            ("h2", Some("b2"), true),
            ("h2", Some("b2/net:[1]"), true),
            ("h2", Some("b1/net:[2]"), true),
            ("h2", None, false),
            ("renamed", Some("b1"), false),
            ("renamed", Some("b1/net:[1]"), false),
            ("h1", Some("before the reboot"), false),
        ] {
            assert_eq!(
                place.is_elsewhere(node, engine),
                expected,
                "{node} {engine:?}"
            );
            assert!(!Place::default().is_elsewhere(node, engine));
        }
    }

    #[test]
    fn only_loopback_and_own_bridges_keep_an_address_on_the_host() {
        let bridges = ["10.1.15.1/24".parse().unwrap()];
        for (address, expected) in [
            ("10.1.15.4", Some("10.1.15.0/24")),
            ("127.0.0.2", Some("127.0.0.0/8")),
            ("::1", Some("::1/128")),
            ("10.1.20.4", None),
        ] {
            let found = local_network(address.parse().unwrap(), &bridges);
            assert_eq!(found.map(|one| one.to_string()).as_deref(), expected);
        }
    }

    #[test]
    fn a_bridge_that_may_span_hosts_is_not_an_engines_own() {
        for (name, port, expected) in [
            ("docker0", "veth1a", true),
            ("br-0123456789ab", "veth1a", true),
            ("podman1", "veth0", true),
            ("docker0", "vxlan0", false),
            ("br-lan", "veth1a", false),
            ("weave", "vethwe-bridge", false),
        ] {
            assert_eq!(
                is_engine_bridge(name, || vec![port.to_owned()]),
                expected,
                "{name}"
            );
        }
    }
}
