//! Detects the host's addresses: those of `--interface`, those in preferred ranges, or else its address in a fleet
//! or the source address of the default route. Sends no packets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::rules::address::Preference;

/// The addresses at which others reach this host; may be empty. Its address in a fleet comes first, otherwise IPv4.
#[must_use]
pub(crate) fn addresses(
    interface: Option<&str>,
    preference: &Preference,
    in_fleet: Option<IpAddr>,
) -> Vec<IpAddr> {
    if interface.is_none() && preference.ranges.is_empty() {
        let mut found = default_route_addresses();
        if let Some(address) = in_fleet.filter(|address| !found.contains(address)) {
            // Ports are often published for IPv4 only, so an IPv6 address alone would leave them without one.
            found.retain(|other| other.is_ipv4() && address.is_ipv6());
            found.insert(0, address);
        }
        return found;
    }
    // Treat a failure as an empty list: each affected port then reports the missing address.
    let all = if_addrs::get_if_addrs().unwrap_or_default();
    let mut found: Vec<IpAddr> = all
        .iter()
        .filter(|one| interface.is_none_or(|name| one.name == name))
        .map(if_addrs::Interface::ip)
        .filter(|address| is_routable(*address))
        .filter(|address| {
            interface.is_some() || preference.ranges.iter().any(|r| r.contains(address))
        })
        .collect();
    found.sort_by_key(|address| (address.is_ipv6(), *address));
    if interface.is_none() {
        found.extend(in_fleet.into_iter().chain(default_route_addresses()));
    }
    let mut seen = Vec::new();
    for address in found {
        if !seen.contains(&address) {
            seen.push(address);
        }
    }
    seen
}

fn default_route_addresses() -> Vec<IpAddr> {
    // TEST-NET-1 (RFC 5737) and the documentation prefix (RFC 3849) are never local networks, so only a default route
    // matches. Connecting a UDP socket looks up the route and sends nothing.
    let remote = [
        SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 9)),
        SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9)),
    ];
    remote.into_iter().filter_map(source_address_for).collect()
}

fn source_address_for(remote: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if remote.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(remote).ok()?;
    let address = socket.local_addr().ok()?.ip();
    is_routable(address).then_some(address)
}

/// Whether the address is neither loopback, unspecified nor link-local.
fn is_routable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !address.is_loopback() && !address.is_unspecified() && !is_link_local
}
