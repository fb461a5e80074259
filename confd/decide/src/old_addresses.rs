//! Pure: The addresses of containers that a rendered file may have, and their removal after a reboot.
//!
//! After a reboot, the engine gives these addresses to other containers before confd runs. So they are overwritten in the
//! file's text. A render would need the store or saved keys, a valid template and the network, and could leave an upstream
//! without a server, on which nginx does not start. `confd/daemon/src/daemon/run/addresses.rs` collects the addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::LazyLock;

use catalog::reach::Source;
use catalog::record::Record;
use regex::bytes::{Captures, Regex};
use serde::{Deserialize, Serialize};

/// Engines choose published ports from the kernel's `ip_local_port_range`, which starts here by default.
pub(crate) const CHOSEN_PORT_MIN: u16 = 32_768;
/// The replacements count up from here. A TCP connection to a multicast address fails at once, and no client has one. No
/// group is assigned in either range.
const UNREACHABLE_V4: Ipv4Addr = Ipv4Addr::new(239, 0, 0, 1);
const UNREACHABLE_V6: Ipv6Addr = Ipv6Addr::new(0xff11, 0, 0, 0, 0, 0, 0, 1);

/// Each has an address, and what stands between that and its port.
static PATTERNS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [
        r"(?-u)(\d+\.\d+\.\d+\.\d+)(?::(\d+))?",
        r"(?-u)\b([0-9a-f]{1,4}:[0-9a-f:]+)(?:\]:(\d+))?",
    ]
    .map(|pattern| Regex::new(pattern).expect("the pattern is a constant"))
});

/// By the name of the resource.
pub type Resources = BTreeMap<String, OldAddresses>;

/// The addresses that the renders of one resource have read. Those of instances that have gone stay, because the file may be
/// older than the last render.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldAddresses {
    pub dests: Vec<PathBuf>,
    pub is_set: bool,
    /// A container's own address has no port. A host's address has the port that the engine chose.
    pub addresses: BTreeSet<(IpAddr, Option<u16>)>,
}

impl OldAddresses {
    /// Adds those of a record's addresses that another container can get. Returns whether one was new.
    pub fn add(&mut self, record: &Record) -> bool {
        let is_chosen = |own_port| own_port != record.port && record.port >= CHOSEN_PORT_MIN;
        let port = match &record.container {
            Some(container) if is_chosen(container.port) => Some(record.port),
            _ if Source::of(record).is_containers() && !record.address.is_loopback() => None,
            _ => return false,
        };
        let known = self.addresses.len();
        self.addresses
            .extend(record.addresses.iter().map(|found| (found.address, port)));
        self.addresses.len() > known
    }

    /// Replaces each address with a different unreachable one, because nginx and haproxy refuse some duplicates.
    pub fn clear(&self, text: &[u8]) -> Vec<u8> {
        let numbers: BTreeMap<_, u32> = self.addresses.iter().copied().zip(0..).collect();
        let replace = |found: &Captures<'_>| {
            let text = |group| str::from_utf8(found.get(group)?.as_bytes()).ok();
            let address: IpAddr = text(1)?.parse().ok()?;
            let port = text(2).and_then(|port| port.parse().ok());
            let number = *numbers
                .get(&(address, None))
                .or(numbers.get(&(address, port)))?;
            let unreachable = match address {
                IpAddr::V4(_) => Ipv4Addr::from_bits(UNREACHABLE_V4.to_bits() + number).to_string(),
                IpAddr::V6(_) => {
                    Ipv6Addr::from_bits(UNREACHABLE_V6.to_bits() + u128::from(number)).to_string()
                }
            };
            Some([unreachable.as_bytes(), &found[0][found[1].len()..]].concat())
        };
        PATTERNS.iter().fold(text.to_vec(), |text, pattern| {
            let replace =
                |found: &Captures<'_>| replace(found).unwrap_or_else(|| found[0].to_vec());
            pattern.replace_all(&text, replace).into_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `engine` marks the addresses as the container's own.
    fn record(addresses: &[&str], port: u16, engine: Option<&str>) -> Record {
        let all: Vec<_> = addresses
            .iter()
            .map(|address| json!({"address": address, "family": "ipv4"}))
            .collect();
        let container = json!({"id": "a", "name": "a", "image": "a", "port": 80, "started_at": "", "engine": engine});
        let value = json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "here", "address": addresses[0],
            "addresses": all, "port": port, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up",
            "tags": [], "meta": {}, "container": container, "updated_at": ""});
        Record::from_json(value.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn only_addresses_that_another_container_can_get_are_replaced() {
        let mut old = OldAddresses::default();
        assert!(old.add(&record(&["172.17.0.2", "fd00::2"], 80, Some("boot"))));
        assert!(old.add(&record(&["172.17.0.3"], 80, Some("boot"))));
        assert!(old.add(&record(&["10.0.0.5"], 32_770, None)));
        assert!(!old.add(&record(&["172.17.0.3"], 80, Some("boot"))));
        assert!(!old.add(&record(&["10.0.0.5"], 8080, None)));
        assert!(!old.add(&record(&["127.0.0.1"], 80, Some("boot"))));
        for (text, expected) in [
            (
                "server 172.17.0.2:80; server 172.17.0.3;",
                "server 239.0.0.2:80; server 239.0.0.3;",
            ),
            (
                "server web-172.17.0.2 [fd00::2]:80",
                "server web-239.0.0.2 [ff11::4]:80",
            ),
            (
                "host=172.17.0.2 port=80\nfd00::2 web",
                "host=239.0.0.2 port=80\nff11::4 web",
            ),
            (
                "proxy_pass http://10.0.0.5:32770/;",
                "proxy_pass http://239.0.0.1:32770/;",
            ),
        ] {
            assert_eq!(old.clear(text.as_bytes()), expected.as_bytes(), "{text}");
        }
        let others = b"allow 172.17.0.0/16; deny 172.17.0.20; listen 10.0.0.5:80; 10.0.0.5:8080 10.0.0.5 127.0.0.1:80 fd00::21 \xff";
        assert_eq!(old.clear(others), others);
    }
}
