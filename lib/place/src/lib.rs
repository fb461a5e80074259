//! Finds out where this process runs: on which host, and beside which container networks. `catalog::reach` decides what
//! follows from that. `container.rs` covers a process in a container, which sees none of its host's bridges.

pub mod connections;
mod container;
pub mod grant;
mod link;
pub mod name_servers;
pub mod neighbours;

use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use catalog::reach::{Network, Place, is_engine_bridge};
use if_addrs::{IfAddr, Interface};
use ipnet::IpNet;

/// A container has few interfaces, so a look at them is cheap.
const RECONNECT_POLL: Duration = Duration::from_secs(1);

/// A container that sees an engine's bridge has its host's network. A process never changes its network, so this is read once.
static IS_CONTAINER: LazyLock<bool> =
    LazyLock::new(|| container::is_detected() && !interfaces().iter().any(is_bridge));

/// The place of this process, on the host called `node`.
#[must_use]
pub fn here(node: &str) -> Place {
    let namespace = fs::read_link("/proc/self/ns/net").ok();
    let namespace = namespace.filter(|_| !*IS_CONTAINER).unwrap_or_default();
    Place {
        node: node.to_owned(),
        boot: agent::process::boot_id().to_owned(),
        namespace: namespace.display().to_string(),
        is_container: *IS_CONTAINER,
        granted_on: grant::mounted()
            .and_then(grant::notice)
            .map(|notice| notice.host),
    }
}

/// The container networks of this host, as far as this process sees them. It takes milliseconds on a host with hundreds of
/// containers.
#[must_use]
pub fn networks() -> Vec<Network> {
    let all = interfaces();
    if *IS_CONTAINER {
        return container::networks(&all);
    }
    let network = |bridge: &Interface| {
        Some(Network {
            range: range(bridge)?,
            bridge: link::read(bridge).and_then(|link| link.hardware_address),
            link: None,
        })
    };
    let bridges = all.iter().filter(|one| is_bridge(one));
    bridges.filter_map(network).collect()
}

/// Waits until this container has one of its `known` addresses on a new interface, and returns its networks. Readers take a
/// record that names the old interface for ended. Cancel safe.
pub async fn reconnected(known: &[Network]) -> Vec<Network> {
    if !*IS_CONTAINER {
        return std::future::pending().await;
    }
    let is_new = |one: &Network| {
        known
            .iter()
            .any(|old| old.range == one.range && old.link != one.link)
    };
    loop {
        tokio::time::sleep(RECONNECT_POLL).await;
        if networks().iter().any(is_new) {
            // The engine adds the route, which tells the bridge, after the address.
            tokio::time::sleep(RECONNECT_POLL).await;
            let found = networks();
            if found.iter().any(is_new) {
                return found;
            }
        }
    }
}

/// Whether the process or interface of [`catalog::record::Record::evidence`] still exists; `None` if it is not visible from here.
#[must_use]
pub fn is_present(evidence: &str) -> Option<bool> {
    let Some((boot, rest)) = evidence.split_once("/link/") else {
        return agent::process::is_running(evidence);
    };
    (boot == agent::process::boot_id() && !*IS_CONTAINER).then_some(())?;
    let (index, bridge) = rest.split_once('/')?;
    // Several hosts may share one kernel.
    let is_own = || {
        bridge.is_empty()
            || networks()
                .iter()
                .any(|one| one.bridge.as_deref() == Some(bridge))
    };
    link::exists(index.parse().ok()?).filter(|&exists| exists || is_own())
}

fn interfaces() -> Vec<Interface> {
    let mut all = if_addrs::get_if_addrs().unwrap_or_default();
    all.retain(|one| !one.is_link_local());
    all
}

fn is_bridge(interface: &Interface) -> bool {
    is_engine_bridge(&interface.name, || {
        let ports = fs::read_dir(format!("/sys/class/net/{}/brif", interface.name));
        let ports = ports.into_iter().flatten().flatten();
        ports
            .map(|port| port.file_name().to_string_lossy().into_owned())
            .collect()
    })
}

fn range(interface: &Interface) -> Option<IpNet> {
    let prefix = match &interface.addr {
        IfAddr::V4(v4) => v4.prefixlen,
        IfAddr::V6(v6) => v6.prefixlen,
    };
    IpNet::new(interface.ip(), prefix).ok()
}
