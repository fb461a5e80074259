//! Finds the addresses of a remote engine's host, at which its published ports answer. A URL that leads to this host or to
//! one of its containers is a tunnel or a socket proxy, and does not tell.

use std::net::IpAddr;

use catalog::reach::{Network, local_network};
use engine_client::PING_TIMEOUT;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::Engine;

impl Engine {
    /// The addresses of the engine's host at the last connection; `None` if that is this host.
    pub(crate) fn remote_addresses(&self) -> Option<Vec<IpAddr>> {
        self.remote.lock().clone()
    }

    /// Looks the engine's host up, unless `--ip` names its address.
    pub(super) async fn locate(&self) -> Result<(), String> {
        let Some(name) = host_name(&self.host).filter(|_| !self.has_configured_address) else {
            return Ok(());
        };
        let remote = match timeout(PING_TIMEOUT, lookup_host((name, 0))).await {
            Ok(Ok(found)) => {
                let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
                let own: Vec<IpAddr> = interfaces.iter().map(if_addrs::Interface::ip).collect();
                let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
                remote_only(found, &own, &place::networks())
            }
            // An alias of ssh has no address, so published ports need `--ip`.
            _ if self.host.starts_with("ssh://") => {
                Some(self.remote_addresses().unwrap_or_default())
            }
            _ => return Err(format!("cannot look up the address of {name}")),
        };
        *self.remote.lock() = remote;
        Ok(())
    }
}

/// The host in an engine's URL; `None` for a socket file.
fn host_name(url: &str) -> Option<&str> {
    let (_, rest) = url
        .split_once("://")
        .filter(|(scheme, _)| *scheme != "unix")?;
    let authority = rest.split('/').next()?.rsplit('@').next()?;
    match authority.strip_prefix('[') {
        Some(ipv6) => ipv6.split(']').next(),
        None => authority.split(':').next(),
    }
}

/// `None` if an address is among this host's `own`, or in its container `networks`.
fn remote_only(
    mut addresses: Vec<IpAddr>,
    own: &[IpAddr],
    networks: &[Network],
) -> Option<Vec<IpAddr>> {
    let is_here = |address: &IpAddr| {
        address.is_unspecified()
            || own.contains(address)
            || local_network(*address, networks).is_some()
    };
    // A resolver may rotate its answers, which must not change the records.
    addresses.sort_unstable();
    (!addresses.iter().any(is_here)).then_some(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_proxy_and_this_host_are_not_remote() {
        let bridge = [Network {
            range: "172.18.0.1/16".parse().unwrap(),
            bridge: None,
            link: None,
        }];
        for (url, is_remote) in [
            ("tcp://10.0.0.6:2375", true),
            ("ssh://me@10.0.0.6", true),
            ("https://[fd00::6]:2376/engine", true),
            ("tcp://10.0.0.5:2375", false),
            ("tcp://127.0.0.1:2375", false),
            ("tcp://172.18.0.3:2375", false),
        ] {
            let address = host_name(url).unwrap().parse().unwrap();
            let found = remote_only(vec![address], &[[10, 0, 0, 5].into()], &bridge);
            assert_eq!(found, is_remote.then(|| vec![address]), "{url}");
        }
        assert_eq!(
            host_name("unix:///run/docker.sock").or(host_name("none")),
            None
        );
    }
}
