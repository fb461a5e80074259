//! The networks of a Docker or Podman container, seen from inside. Bridges and overlays both appear as a veth interface, and
//! only a bridge's addresses are local to the host.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use catalog::reach::Network;
use if_addrs::Interface;
use ipnet::IpNet;
use procfs::net::RouteEntry;

use crate::link::{self, Link};
use crate::neighbours;

const DOCKER_MARK: &str = "/.dockerenv";
const PODMAN_MARK: &str = "/run/.containerenv";
const MTU_DEFAULT: u32 = 1500;
/// The port of the discard service (RFC 863).
const DISCARD_PORT: u16 = 9;
/// A bridge answers an ARP request within microseconds, unless the machine is very busy.
const ARP_WAITS: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(5),
    Duration::from_millis(50),
];

/// An image keeps the mark when it becomes the disk of a machine, so the mounted host name must be there too. The network
/// of a Kubernetes pod may span hosts.
pub(crate) fn is_detected() -> bool {
    (Path::new(DOCKER_MARK).exists() || Path::new(PODMAN_MARK).exists())
        && std::env::var_os("KUBERNETES_SERVICE_HOST").is_none()
        && agent::process::mounts()
            .iter()
            .any(|mount| mount.mount_point == *"/etc/hostname")
}

pub(crate) fn networks(all: &[Interface]) -> Vec<Network> {
    let routes = procfs::net::route().unwrap_or_default();
    let route = default_route(&routes);
    let is_default = |one: &Interface| route.is_some_and(|(name, _)| name == one.name);
    let default = all.iter().find(|one| is_default(one)).and_then(link::read);
    let default_mtu = default.map_or(MTU_DEFAULT, |link| link.mtu);
    let mut found = Vec::new();
    for first in all.iter().filter(|one| one.ip().is_ipv4()) {
        let Some((range, link)) = crate::range(first).zip(link::read(first)) else {
            continue;
        };
        if !is_bridged(&link, range, is_default(first), default_mtu) {
            continue;
        }
        // Another gateway may be a container, such as a VPN's. The address of Podman's bridge changes with its ports.
        let gateway = route.map(|(_, gateway)| gateway).filter(|gateway| {
            range.hosts().next() == Some((*gateway).into()) && Path::new(DOCKER_MARK).exists()
        });
        let bridge = gateway.and_then(hardware_address);
        let same = all.iter().filter(|one| one.name == first.name);
        found.extend(same.filter_map(crate::range).map(|range| Network {
            range,
            bridge: bridge.clone(),
            link: link.peer,
        }));
    }
    found
}

/// An overlay never has the default route. It has a smaller MTU than a bridge, and by default lies in 10.0.0.0/8, where only
/// Podman puts its bridges.
fn is_bridged(link: &Link, range: IpNet, has_default_route: bool, default_mtu: u32) -> bool {
    let is_overlay_range =
        matches!(range.addr(), IpAddr::V4(v4) if matches!(v4.octets(), [10, ..=87 | 90.., ..]));
    link.is_veth && (has_default_route || (link.mtu == default_mtu && !is_overlay_range))
}

/// The interface and gateway of the default route.
fn default_route(routes: &[RouteEntry]) -> Option<(&str, Ipv4Addr)> {
    let route = routes
        .iter()
        .find(|route| route.destination.is_unspecified() && route.mask.is_unspecified())?;
    Some((&route.iface, route.gateway))
}

/// Reads the neighbour table. If the container has not talked to its gateway yet, an empty datagram makes the kernel ask.
fn hardware_address(gateway: Ipv4Addr) -> Option<String> {
    let known = || {
        let found = neighbours::read().into_iter().find(|one| one.ip == gateway);
        found.map(|one| one.hardware_address)
    };
    known().or_else(|| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        socket.send_to(&[], (gateway, DISCARD_PORT)).ok()?;
        ARP_WAITS.into_iter().find_map(|wait| {
            std::thread::sleep(wait);
            known()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlays_and_macvlans_are_not_local() {
        for (kind, range, is_veth, mtu, has_default_route, expected) in [
            ("bridge", "172.17.0.2/16", true, 1500, true, true),
            ("own subnet", "10.5.0.2/16", true, 1500, true, true),
            ("second bridge", "172.18.0.2/16", true, 1500, false, true),
            ("second of Podman", "10.89.0.2/24", true, 1500, false, true),
            ("overlay", "172.30.0.2/24", true, 1450, false, false),
            ("jumbo overlay", "10.0.1.2/24", true, 1500, false, false),
            ("macvlan", "192.168.1.9/24", false, 1500, true, false),
        ] {
            let link = Link {
                hardware_address: None,
                peer: None,
                mtu,
                is_veth,
            };
            let found = is_bridged(&link, range.parse().unwrap(), has_default_route, 1500);
            assert_eq!(found, expected, "{kind}");
        }
    }

    #[test]
    fn the_gateway_is_read_from_the_kernel_s_tables() {
        let gateway = Ipv4Addr::new(172, 17, 0, 1);
        let number = u32::from_ne_bytes(gateway.octets());
        let routes = format!(
            "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU\n\
             tun0 00000000 0100080A 0003 0 0 0 00000080 0 0 0\n\
             eth0 00000000 {number:08X} 0003 0 0 0 00000000 0 0 0\n"
        );
        let procfs::net::RouteEntries(routes) =
            procfs::FromBufRead::from_buf_read(routes.as_bytes()).unwrap();
        assert_eq!(default_route(&routes), Some(("eth0", gateway)));
    }
}
