//! Pure: Marks other hosts' containers as down if this host cannot reach them. `catalog::reach` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use catalog::reach::{Place, local_network};
use catalog::record::{Record, State};
use ipnet::IpNet;

use crate::render::engine::Host;
use crate::render::fleet::Fleet;
use crate::render::tree::Registration;

/// What one render has left out.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// `None` leaves nothing out.
    pub(crate) host: Option<Arc<dyn Host>>,
    pub(crate) fleet: Option<Arc<Fleet>>,
    /// Read at the first record of another host, because listing interfaces is slow on a host with many containers.
    bridges: Option<Vec<IpNet>>,
    /// The networks, by the node of the records.
    pub(crate) unreachable: BTreeMap<String, BTreeSet<String>>,
    /// The last marking's instances that are draining or in maintenance, each with whether this host connects to its
    /// address. A drain waits until each front end confirms it.
    drained: BTreeMap<SocketAddr, bool>,
}

impl Reach {
    /// The drained addresses that this host connects to, and the others.
    pub(crate) fn drained(&self) -> (BTreeSet<SocketAddr>, BTreeSet<SocketAddr>) {
        self.drained.keys().partition(|one| self.drained[*one])
    }

    /// Returns a note for each host or network that it leaves out. With `has_hop`, it keeps the records that their
    /// host's proxy leads to.
    pub(crate) fn mark(&mut self, found: &mut [Registration], has_hop: bool) -> Vec<String> {
        let mut notes = Vec::new();
        let place = self.host.as_ref().map(|host| host.place());
        let fleet = self.fleet.clone();
        let mut closed = BTreeSet::new();
        self.drained.clear();
        for Registration {
            record, created, ..
        } in found
        {
            let is_drained = matches!(record.state, State::Draining | State::Maintenance);
            let address = SocketAddr::new(record.address, record.port);
            let fleet = fleet.as_ref();
            let is_direct = match fleet.filter(|fleet| fleet.is_other(&record.node, *created)) {
                Some(fleet) if has_hop && fleet.hop(record).is_some() => false,
                Some(fleet) => {
                    let is_direct = keep_direct(record, fleet);
                    if !is_direct {
                        record.state = State::Down;
                        closed.insert(record.node.clone());
                    }
                    is_direct
                }
                None => !self.mark_local(record, place.as_ref(), &mut notes),
            };
            if is_drained {
                *self.drained.entry(address).or_default() |= is_direct;
            }
        }
        notes.extend(closed.iter().map(|node| {
            format!("instances on {node:?} are left out: this host reaches only the ports that are published there")
        }));
        notes
    }

    /// Marks another host's record if its address is local to this host. Returns whether it did.
    fn mark_local(
        &mut self,
        record: &mut Record,
        place: Option<&Place>,
        notes: &mut Vec<String>,
    ) -> bool {
        let container = record.container.as_ref();
        let engine = container.and_then(|one| one.engine.as_deref());
        let is_elsewhere = place.is_some_and(|place| place.is_elsewhere(&record.node, engine));
        let Some(host) = self.host.as_ref().filter(|_| is_elsewhere) else {
            return false;
        };
        let bridges = self.bridges.get_or_insert_with(|| host.bridges());
        let Some(network) = local_network(record.address, bridges) else {
            return false;
        };
        record.state = State::Down;
        let networks = self.unreachable.entry(record.node.clone()).or_default();
        if networks.insert(network.to_string()) {
            notes.push(format!(
                "the containers of {} in {network} are left out: that is a local network of this host",
                record.node
            ));
        }
        true
    }
}

/// Reduces the record of another host of the fleet to the addresses that this host may connect to, if it has one.
fn keep_direct(record: &mut Record, fleet: &Fleet) -> bool {
    let mut addresses = record.addresses.clone();
    addresses.retain(|one| fleet.is_direct(record, one.address));
    let Some(first) = addresses.first() else {
        return false;
    };
    record.address = first.address;
    record.addresses = addresses;
    true
}
