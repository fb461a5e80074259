//! The address that a host announces. The first one stays as long as the host has it; without it, the routing table chooses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::str::FromStr;

use catalog::fleet::PORT_DEFAULT;
use serde::{Deserialize, Serialize};

use crate::admission::is_reachable;

/// The value of `--fleet-address`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Given {
    pub ip: IpAddr,
    pub port: Option<u16>,
}

impl Given {
    #[must_use]
    pub fn socket(self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port.unwrap_or(PORT_DEFAULT))
    }
}

impl FromStr for Given {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let with_port = text
            .parse()
            .map(|socket: SocketAddr| (socket.ip(), Some(socket.port())));
        let parsed =
            with_port.or_else(|_| text.trim_matches(['[', ']']).parse().map(|ip| (ip, None)));
        let (ip, port) = parsed.map_err(
            |_| "expected an IP address, optionally with a port, such as 10.0.0.1 or 10.0.0.1:4380",
        )?;
        if matches!(port, Some(0 | u16::MAX)) {
            return Err(
                "the port must be between 1 and 65534, because the proxy uses the next one",
            );
        }
        is_reachable(ip, ip)
            .then_some(Self { ip, port })
            .ok_or("expected an address at which other hosts reach this one")
    }
}

/// The address that replaces `current`, if any. `home` is the host's first one, and `routed` the routing table's choice.
pub(crate) fn next(
    current: IpAddr,
    home: IpAddr,
    is_own: impl Fn(IpAddr) -> Option<bool>,
    routed: impl FnOnce() -> Option<IpAddr>,
) -> Option<IpAddr> {
    if home != current && is_own(home) == Some(true) {
        return Some(home);
    }
    // A replacement may have been chosen while the right interface had no address, so it follows the route.
    if home == current && is_own(current) != Some(false) {
        return None;
    }
    // The port is bound for one address family. While a private network is down, the route is the public one.
    routed().filter(|ip| {
        *ip != current
            && ip.is_ipv4() == current.is_ipv4()
            && !ip.is_loopback()
            && (is_private(*ip) || !is_private(home))
    })
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        // 100.64.0.0/10 is common in VPNs.
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// `None` if the interfaces cannot be listed.
pub(crate) fn is_own(ip: IpAddr) -> Option<bool> {
    let interfaces = if_addrs::get_if_addrs().ok()?;
    Some(interfaces.iter().any(|interface| interface.ip() == ip))
}

/// Whether the address is certainly not one of this machine's.
pub(crate) fn is_foreign(ip: IpAddr) -> bool {
    !ip.is_loopback() && is_own(ip) == Some(false)
}

/// The address from which this host reaches `remote`. Connecting a UDP socket sends nothing.
pub(crate) fn towards(remote: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match remote {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((remote, PORT_DEFAULT)).ok()?;
    let own = socket.local_addr().ok()?.ip();
    is_reachable(own, remote).then_some(own)
}

/// The address of the default route; without one, that of the only interface that is no container bridge.
pub(crate) fn of_this_host() -> Option<IpAddr> {
    // Documentation addresses are on no local network, so only a default route matches them.
    let remote: [IpAddr; 2] = [
        Ipv4Addr::new(192, 0, 2, 1).into(),
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    ];
    remote.into_iter().find_map(towards).or_else(|| {
        let mut all = if_addrs::get_if_addrs().ok()?;
        all.retain(|one| {
            is_reachable(one.ip(), remote[0])
                && !catalog::reach::is_engine_bridge(&one.name, Vec::new)
        });
        (all.len() == 1).then(|| all[0].ip())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_address_is_replaced_until_it_is_back_and_never_a_private_by_a_public_one() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (current, home, own, expected) in [
            ("10.0.0.1", "10.0.0.1", &["10.9.0.1", "10.0.0.1"][..], None),
            ("10.0.0.1", "10.0.0.1", &["10.9.0.1"], Some("10.9.0.1")),
            ("10.9.0.1", "10.0.0.1", &["10.9.0.1"], None),
            (
                "10.9.0.1",
                "10.0.0.1",
                &["10.9.0.1", "10.0.0.1"],
                Some("10.0.0.1"),
            ),
            (
                "192.168.5.2",
                "10.0.0.1",
                &["10.0.0.22", "192.168.5.2"],
                Some("10.0.0.22"),
            ),
            ("10.9.0.1", "10.0.0.1", &["203.0.113.1", "10.9.0.1"], None),
            ("100.64.0.1", "100.64.0.1", &["203.0.113.1"], None),
            (
                "203.0.113.1",
                "203.0.113.1",
                &["203.0.113.2"],
                Some("203.0.113.2"),
            ),
            ("10.0.0.1", "10.0.0.1", &["fd00::1"], None),
        ] {
            let is_own = |address| Some(own.iter().any(|one| ip(one) == address));
            let found = next(ip(current), ip(home), is_own, || Some(ip(own[0])));
            assert_eq!(found, expected.map(ip), "{current} {own:?}");
        }
    }

    #[test]
    fn an_address_is_read_with_or_without_a_port() {
        for (text, expected) in [
            ("10.0.0.1", Some("10.0.0.1:4380")),
            (" 10.0.0.1:7000 ", Some("10.0.0.1:7000")),
            ("[FD00::1]", Some("[fd00::1]:4380")),
            ("127.0.0.2:9", Some("127.0.0.2:9")),
            ("0.0.0.0", None),
            ("10.0.0.1:65535", None),
            ("h1", None),
        ] {
            let read = text.parse().map(|given: Given| given.socket().to_string());
            assert_eq!(read.ok().as_deref(), expected, "{text}");
        }
    }
}
