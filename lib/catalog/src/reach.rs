//! The one rule for addresses in records: a reader uses an address only where it means the same container. Every engine
//! gives out 172.17.0.2, so a reader that used another host's would reach an unrelated container of its own.
//!
//! [`Place::origin`] is the writer's half of the rule, and [`Place::refusal`] the reader's:
//!
//! | the record is of | the reader leaves out |
//! |---|---|
//! | its own host | nothing |
//! | another host of its fleet | all but the addresses that [`is_direct`] allows |
//! | any other host | loopback and its own container networks. In a fleet also the bridge address of a sidecar |
//! | an unknown host | in a fleet, loopback and its own container networks; otherwise nothing |
//!
//! A container with a grant knows its host, and leaves out the container addresses of all others.
//! Overlay, macvlan and routed networks are never a host's own. The crate `place` finds out where a process runs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::fleet::{Host, Role};
use crate::record::{Origin, Record};

/// Where a writer or reader runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Its host's name in records.
    pub node: String,
    /// The kernel's boot id; empty if unknown.
    pub boot: String,
    /// The host's network namespace, such as `net:[4026531840]`; empty if unknown.
    pub namespace: String,
    /// Whether it runs in a container with a network of its own. It then sees neither its host's name nor its namespace.
    pub is_container: bool,
    /// The name of its host, if it runs in a container to which a grant tells that.
    pub granted_on: Option<String>,
}

/// A network whose addresses reach only the containers of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    pub range: IpNet,
    /// See [`Origin::bridge`].
    pub bridge: Option<String>,
    /// See [`Origin::link`]. It belongs to the address in `range`.
    pub link: Option<u32>,
}

/// What a record says about its host.
#[derive(Clone, Copy, Debug, Default)]
pub struct Source<'a> {
    pub node: &'a str,
    /// See [`crate::record::Container::engine`].
    pub engine: Option<&'a str>,
    pub origin: Option<&'a Origin>,
}

/// How a record's node relates to the reader's fleet.
#[derive(Clone, Copy, Debug)]
pub enum Standing<'a> {
    /// It is the reader's host, or the reader knows of no other host.
    Alone,
    /// It is another host of the fleet; `None` if that has left, or its entry is damaged.
    Peer(Option<&'a Host>),
    /// The fleet has several hosts, and none has this name.
    Stranger,
}

/// Why a reader must not use an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another host of the fleet does not publish it.
    Unpublished,
    /// This network is local to another host, or to the reader's.
    Local(IpNet),
}

impl<'a> Source<'a> {
    #[must_use]
    pub fn of(record: &'a Record) -> Self {
        let container = record.container.as_ref();
        Self {
            node: &record.node,
            engine: container.and_then(|one| one.engine.as_deref()),
            origin: record.origin.as_ref(),
        }
    }

    /// Whether the address is known to be a container's own, or loopback beside one.
    #[must_use]
    pub fn is_containers(&self) -> bool {
        self.engine.is_some() || self.bridge().is_some()
    }

    fn bridge(&self) -> Option<&'a str> {
        self.origin?.bridge.as_deref()
    }

    fn host(&self) -> Option<&'a str> {
        self.engine.or_else(|| self.origin?.host.as_deref())
    }
}

impl Place {
    /// The origin of an address that is registered here without an engine; `None` if it means the same on every host.
    /// A container does not see all bridges of its host, so it ties each address.
    #[must_use]
    pub fn origin(&self, address: IpAddr, networks: &[Network]) -> Option<Origin> {
        let is_local = self.is_container || local_network(address, networks).is_some();
        (is_local && !self.boot.is_empty()).then(|| Origin {
            host: Some(match self.namespace.as_str() {
                "" => self.boot.clone(),
                namespace => format!("{}/{namespace}", self.boot),
            }),
            bridge: bridge_of(address, networks).map(str::to_owned),
            link: networks
                .iter()
                .find_map(|one| one.link.filter(|_| one.range.addr() == address)),
            ..Origin::default()
        })
    }

    /// Whether this process sees the bridges of the engine that a [`crate::record::Container::engine`] names.
    #[must_use]
    pub fn sees_engine(&self, engine: &str) -> bool {
        let (boot, namespace) = split(engine);
        !self.is_container && boot == self.boot && !differs(&self.namespace, namespace)
    }

    /// Whether a record's address is of another host; `None` without evidence. Names alone prove nothing, because `--node`
    /// may rename this host. A container tells hosts apart by their bridges, because several hosts may share one kernel.
    pub fn is_elsewhere<'n>(
        &self,
        source: Source<'_>,
        address: IpAddr,
        networks: impl Fn() -> &'n [Network],
    ) -> Option<bool> {
        let (boot, namespace) = split(source.host().unwrap_or_default());
        let has_own_name = source.node == self.node && !self.is_container;
        let is_decided = (has_own_name && source.engine.is_some())
            || (!namespace.is_empty() && !self.namespace.is_empty());
        if !is_decided
            && let Some(theirs) = source.bridge()
            && let Some(ours) = bridge_of(address, networks())
        {
            return Some(theirs != ours);
        }
        if has_own_name {
            return Some(false);
        }
        source.host()?;
        Some(differs(&self.boot, boot) || differs(&self.namespace, namespace))
    }

    /// Why this reader must not use an address of a record. `networks` lists the reader's, and is called only if needed.
    pub fn refusal<'n>(
        &self,
        source: Source<'_>,
        standing: Standing<'_>,
        address: IpAddr,
        networks: impl Fn() -> &'n [Network],
    ) -> Option<Refusal> {
        // The network of a container may be the one that connects the hosts, so it counts only against another host's record.
        let bridges = || match self.is_container {
            true => &[][..],
            false => networks(),
        };
        if let Standing::Peer(host) = standing {
            let is_open = |host| is_direct(host, address, source.is_containers(), bridges);
            return (!host.is_some_and(is_open)).then_some(Refusal::Unpublished);
        }
        if let Some(host) = self.granted_on.as_ref().filter(|_| source.is_containers()) {
            // A sidecar without a grant does not know its host's name.
            let shares_bridge = || {
                source
                    .bridge()
                    .is_some_and(|one| Some(one) == bridge_of(address, networks()))
            };
            let is_here = source.node == host || (source.engine.is_none() && shares_bridge());
            return (!is_here).then(|| Refusal::Local(address.into()));
        }
        let is_stranger = matches!(standing, Standing::Stranger);
        let network = match self.is_elsewhere(source, address, &networks) {
            Some(true) => {
                let is_sidecars = source.engine.is_none() && source.bridge().is_some();
                let own = local_network(address, networks());
                own.or((is_stranger && is_sidecars).then(|| address.into()))
            }
            None if is_stranger => local_network(address, bridges()),
            _ => None,
        };
        network.map(Refusal::Local)
    }
}

/// The boot id and the namespace in the name of a host.
fn split(host: &str) -> (&str, &str) {
    host.split_once('/').unwrap_or((host, ""))
}

fn differs(own: &str, other: &str) -> bool {
    !own.is_empty() && !other.is_empty() && own != other
}

/// The bridge whose network contains `address`, if it is known.
#[must_use]
pub fn bridge_of(address: IpAddr, networks: &[Network]) -> Option<&str> {
    let address = address.to_canonical();
    let network = networks.iter().find(|one| one.range.contains(&address))?;
    network.bridge.as_deref()
}

/// The network that keeps `address` on a host with these `networks`: one of them, or loopback.
#[must_use]
pub fn local_network(address: IpAddr, networks: &[Network]) -> Option<IpNet> {
    let loopback = [
        IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
        IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
    ];
    let mut all = loopback.iter().chain(networks.iter().map(|one| &one.range));
    all.find(|network| network.contains(&address.to_canonical()))
        .map(IpNet::trunc)
}

/// Whether a reader may connect to `address` in a record of `host`, another host of its fleet. For `is_containers`, see
/// [`Source::is_containers`]. `bridges` lists the reader's.
pub fn is_direct<'a>(
    host: &Host,
    address: IpAddr,
    is_containers: bool,
    bridges: impl FnOnce() -> &'a [Network],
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
#[path = "reach_tests.rs"]
mod tests;
