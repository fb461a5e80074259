//! Pure: Marks other hosts' containers as down if this host cannot reach them. `catalog::reach` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use catalog::reach::{Network, Place, Refusal, Source, Standing};
use catalog::record::{Record, State};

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
    networks: OnceLock<Vec<Network>>,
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
            let fleet = fleet.as_deref();
            let standing =
                fleet.map_or(Standing::Alone, |one| one.standing(&record.node, *created));
            let is_carried = has_hop && fleet.is_some_and(|fleet| fleet.hop(record).is_some());
            let place = place.as_ref().filter(|_| !is_carried);
            let refusal = place.and_then(|place| self.narrow(record, place, standing));
            match refusal {
                Some(Refusal::Unpublished) => drop(closed.insert(record.node.clone())),
                Some(Refusal::Local(network)) => {
                    let networks = self.unreachable.entry(record.node.clone()).or_default();
                    if networks.insert(network.to_string()) {
                        notes.push(format!(
                            "the containers of {} in {network} are left out: that is a local network, whose addresses \
                             mean other containers on other hosts",
                            record.node
                        ));
                    }
                }
                None => {}
            }
            if refusal.is_some() {
                record.state = State::Down;
            }
            if is_drained {
                *self.drained.entry(address).or_default() |= !is_carried && refusal.is_none();
            }
        }
        notes.extend(closed.iter().map(|node| {
            format!("instances on {node:?} are left out: this host reaches only the ports that are published there")
        }));
        notes
    }

    /// Reduces a record to the addresses that this host may use, or leaves it as it is and says why it is of no use.
    fn narrow(
        &self,
        record: &mut Record,
        place: &Place,
        standing: Standing<'_>,
    ) -> Option<Refusal> {
        let host = self.host.as_ref()?;
        let networks = || &self.networks.get_or_init(|| host.networks())[..];
        let refusal = |address| place.refusal(Source::of(record), standing, address, networks);
        let preferred = refusal(record.address);
        let mut usable = record.addresses.clone();
        usable.retain(|one| refusal(one.address).is_none());
        match (preferred, usable.first()) {
            (Some(Refusal::Unpublished), Some(first)) => record.address = first.address,
            (None, Some(_)) => {}
            // A container's other addresses are on the same bridge.
            _ => return preferred,
        }
        record.addresses = usable;
        None
    }
}
