//! Pure: Marks other hosts' containers as down if their addresses would lead to this host. `catalog::reach` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use catalog::reach::local_network;
use catalog::record::{Record, State};
use ipnet::IpNet;

use crate::render::engine::Host;

/// What one render has left out.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// `None` leaves nothing out.
    pub(crate) host: Option<Arc<dyn Host>>,
    /// Read at the first record of another host, because listing interfaces is slow on a host with many containers.
    bridges: Option<Vec<IpNet>>,
    /// The networks, by the node of the records.
    pub(crate) unreachable: BTreeMap<String, BTreeSet<String>>,
    /// Those that were draining or in maintenance: a drain waits until each front end confirms it.
    drained: BTreeSet<SocketAddr>,
}

fn is_drained(record: &Record) -> bool {
    matches!(record.state, State::Draining | State::Maintenance)
}

impl Reach {
    /// The instances that are draining or in maintenance, including the marked ones.
    pub(crate) fn drained<'r>(
        &self,
        records: impl Iterator<Item = &'r Record>,
    ) -> BTreeSet<SocketAddr> {
        let drained = records.filter(|record| is_drained(record));
        let drained = drained.map(|record| (record.address, record.port).into());
        drained.chain(self.drained.iter().copied()).collect()
    }

    /// Returns a note for each record that it marks.
    pub(crate) fn mark<'r>(
        &mut self,
        records: impl Iterator<Item = &'r mut Record>,
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let Some(host) = &self.host else { return notes };
        let place = host.place();
        for record in records {
            let engine = record
                .container
                .as_ref()
                .and_then(|one| one.engine.as_deref());
            if !place.is_elsewhere(&record.node, engine) {
                continue;
            }
            let bridges = self.bridges.get_or_insert_with(|| host.bridges());
            let Some(network) = local_network(record.address, bridges) else {
                continue;
            };
            if is_drained(record) {
                self.drained.insert((record.address, record.port).into());
            }
            record.state = State::Down;
            let networks = self.unreachable.entry(record.node.clone()).or_default();
            if networks.insert(network.to_string()) {
                notes.push(format!(
                    "the containers of {} in {network} are left out: that is a local network of this host",
                    record.node
                ));
            }
        }
        notes
    }
}
