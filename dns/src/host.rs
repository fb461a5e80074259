//! This host's addresses and its default clients: itself and the containers on its bridges.
//! Polled from the kernel, because container networks come and go.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use if_addrs::IfAddr;
use ipnet::IpNet;

const INTERFACES: &str = "/sys/class/net";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    /// Addresses that a socket can bind to, sorted.
    pub(crate) addresses: Vec<IpAddr>,
    /// Networks that `--allow local` stands for.
    pub(crate) clients: Vec<IpNet>,
    pub(crate) bridges: Vec<Bridge>,
}

/// One address of a container bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bridge {
    name: String,
    /// The kernel does not reuse the index of an interface.
    pub(crate) index: u32,
    /// The host's address on the bridge, with the length of the prefix.
    pub(crate) network: IpNet,
}

impl Bridge {
    pub(crate) fn exists(&self) -> bool {
        let index = fs::read_to_string(Path::new(INTERFACES).join(&self.name).join("ifindex"));
        index.is_ok_and(|index| index.trim().parse() == Ok(self.index))
    }

    /// Whether it is named like a network that `docker network create` made.
    pub(crate) fn is_dockers(&self) -> bool {
        let id = self.name.strip_prefix("br-").unwrap_or_default();
        id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Podman turns off IP forwarding on the bridge of an internal network (podman-network-create(1)).
    pub(crate) fn is_closed_by_podman(&self) -> bool {
        let forwarding =
            || fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{}/forwarding", self.name));
        self.name.starts_with("podman") && forwarding().is_ok_and(|value| value.trim() == "0")
    }
}

impl Host {
    /// Reads the current interfaces from the kernel.
    pub(crate) fn read() -> std::io::Result<Self> {
        let mut host = Self::default();
        for interface in if_addrs::get_if_addrs()? {
            let network = match &interface.addr {
                IfAddr::V4(v4) => IpNet::new(v4.ip.into(), v4.prefixlen),
                IfAddr::V6(v6) => IpNet::new(v6.ip.into(), v6.prefixlen),
            };
            let address = interface.ip();
            let is_local = interface.is_loopback() || is_container_bridge(&interface.name);
            let network = network.ok().filter(|_| is_local);
            if let Some(network) =
                network.filter(|_| !interface.is_loopback() && !interface.is_link_local())
            {
                host.bridges.push(Bridge {
                    name: interface.name.clone(),
                    index: interface.index.unwrap_or_default(),
                    network,
                });
            }
            host.clients
                .push(network.map_or_else(|| address.into(), |network| network.trunc()));
            // A link-local address needs an interface name, which resolver configurations do not carry.
            if !interface.is_link_local() {
                host.addresses.push(address);
            }
        }
        host.addresses.sort();
        host.addresses.dedup();
        host.clients.sort();
        host.clients.dedup();
        Ok(host)
    }
}

/// Whether an interface is a bridge that connects only this host's containers and virtual machines.
fn is_container_bridge(name: &str) -> bool {
    let interface = Path::new(INTERFACES).join(name);
    if !interface.join("bridge").exists() {
        return false;
    }
    let ports = fs::read_dir(interface.join("brif")).into_iter().flatten();
    !ports.flatten().any(|port| has_uplink(&port.file_name()))
}

/// Whether an interface is backed by a device or by another interface (a bond or VLAN).
fn has_uplink(name: &std::ffi::OsStr) -> bool {
    let interface = Path::new(INTERFACES).join(name);
    let entries = fs::read_dir(&interface).into_iter().flatten().flatten();
    let below =
        |name: &std::ffi::OsStr| name == "device" || name.as_encoded_bytes().starts_with(b"lower_");
    entries.into_iter().any(|entry| below(&entry.file_name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_always_there() {
        let host = Host::read().unwrap();
        assert!(host.addresses.contains(&"127.0.0.1".parse().unwrap()));
        assert!(host.clients.contains(&"127.0.0.0/8".parse().unwrap()));
        assert!(!is_container_bridge("lo"));
    }
}
