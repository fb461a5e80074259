//! The kernel's table of the IPv4 addresses that it has resolved.

use std::net::IpAddr;

/// A complete entry of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The address that was asked for.
    pub ip: IpAddr,
    /// The hardware address that answered.
    pub hardware_address: String,
    /// The name of the interface on which it answered.
    pub interface: String,
}

/// The entries of this process's network; none if the table cannot be read.
#[must_use]
pub fn read() -> Vec<Neighbour> {
    parse(&std::fs::read_to_string("/proc/self/net/arp").unwrap_or_default())
}

fn parse(table: &str) -> Vec<Neighbour> {
    let entry = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [ip, _, flags, hardware_address, _, interface] if flags != "0x0" => Some(Neighbour {
            ip: ip.parse().ok()?,
            hardware_address: hardware_address.to_owned(),
            interface: interface.to_owned(),
        }),
        _ => None,
    };
    table.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heading_and_unanswered_addresses_are_left_out() {
        let table = "IP address HW type Flags HW address Mask Device\n\
                     172.17.0.1 0x1 0x2 02:42:0a:0b:0c:0d * eth0\n\
                     172.17.0.2 0x1 0x0 02:42:0a:0b:0c:0e * eth0\n";
        let gateway = Neighbour {
            ip: IpAddr::from([172, 17, 0, 1]),
            hardware_address: "02:42:0a:0b:0c:0d".to_owned(),
            interface: "eth0".to_owned(),
        };
        assert_eq!(parse(table), [gateway]);
    }
}
