//! The kernel's table of the IPv4 addresses that it has resolved.

use std::net::IpAddr;

use procfs::net::ARPEntry;

use crate::link;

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
    complete(procfs::net::arp().unwrap_or_default())
}

fn complete(table: Vec<ARPEntry>) -> Vec<Neighbour> {
    let answered = table.into_iter().filter(|entry| !entry.flags.is_empty());
    let neighbour = |entry: ARPEntry| {
        Some(Neighbour {
            ip: entry.ip_address.into(),
            hardware_address: link::hardware_address(&entry.hw_address?),
            interface: entry.device,
        })
    };
    answered.filter_map(neighbour).collect()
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
        let procfs::net::ArpEntries(table) =
            procfs::FromBufRead::from_buf_read(table.as_bytes()).unwrap();
        assert_eq!(complete(table), [gateway]);
    }
}
