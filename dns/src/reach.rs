//! [pure] Keeps container addresses from the clients for which they mean something else. `catalog::reach` has the rules
//! for this host. A client on another host also gets no loopback address, and none in a network that two hosts use.
//! In a fleet it gets no bridge address at all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use catalog::fleet::Host;
use catalog::reach::{Place, is_direct, local_network};
use hickory_proto::rr::{Name, RData, Record};
use ipnet::IpNet;

use crate::instance::Instance;
use crate::lookup::Answer;
use crate::table::{Owner, Table};

#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// Set before the first key, and never changed.
    pub(crate) place: Place,
    /// The networks of this host's container bridges.
    pub(crate) bridges: Vec<IpNet>,
    /// This host's addresses and the networks of its containers.
    pub(crate) local_clients: Vec<IpNet>,
    /// The addresses of other hosts' containers, each with its key.
    elsewhere: BTreeSet<(IpAddr, String)>,
    /// The hosts of the fleet by name; `None` for a damaged entry.
    hosts: BTreeMap<String, Option<Host>>,
}

impl Reach {
    pub(crate) fn add(&mut self, key: &str, instance: &Instance) {
        if self.is_elsewhere(instance) {
            let addresses = instance.addresses();
            self.elsewhere
                .extend(addresses.map(|address| (address, key.to_owned())));
        }
    }

    pub(crate) fn remove(&mut self, key: &str, instance: &Instance) {
        for address in instance.addresses() {
            self.elsewhere.remove(&(address, key.to_owned()));
        }
    }

    /// Records a put in the table of hosts, or a delete if `value` is `None`.
    pub(crate) fn set_host(&mut self, name: &str, value: Option<&[u8]>) {
        match value {
            Some(value) => self.hosts.insert(name.to_owned(), Host::from_json(value)),
            None => self.hosts.remove(name),
        };
    }

    /// Whether the instance is on another host of the fleet. A reader whose name the table lacks may be one of its hosts.
    pub(crate) fn is_other_host(&self, instance: &Instance) -> bool {
        self.hosts.contains_key(&instance.node)
            && match self.hosts.contains_key(&self.place.node) {
                true => instance.node != self.place.node,
                false => self.is_elsewhere(instance),
            }
    }

    /// Selects the addresses of an instance that lead to it from this host. Returns whether there is one.
    pub(crate) fn apply(&self, instance: &mut Instance) -> bool {
        let is_elsewhere = self.is_elsewhere(instance);
        let is_in_fleet = instance.is_of_former_host || self.is_other_host(instance);
        let host = self.hosts.get(&instance.node).and_then(Option::as_ref);
        let (is_containers, bridges) = (instance.engine.is_some(), &self.bridges[..]);
        let leads_there = |address: IpAddr| match is_in_fleet {
            true => host.is_some_and(|host| is_direct(host, address, is_containers, || bridges)),
            false => !is_elsewhere || local_network(address, bridges).is_none(),
        };
        instance.v4 = instance.registered.0.filter(|v4| leads_there((*v4).into()));
        instance.v6 = instance.registered.1.filter(|v6| leads_there((*v6).into()));
        instance.v4.is_some() || instance.v6.is_some()
    }

    fn is_elsewhere(&self, instance: &Instance) -> bool {
        self.place
            .is_elsewhere(&instance.node, instance.engine.as_deref())
    }

    /// Whether `address` certainly does not lead to this host from another one.
    fn is_confined(&self, address: IpAddr) -> bool {
        local_network(address, &self.bridges).is_some_and(|network| {
            let next = self
                .elsewhere
                .range((network.network(), String::new())..)
                .next();
            address.is_loopback()
                || !self.hosts.is_empty()
                || next.is_some_and(|(other, _)| network.contains(other))
        })
    }
}

impl Table {
    /// Removes the containers that `client` cannot reach.
    pub(crate) fn restrict(&self, answer: &mut Answer, client: IpAddr) {
        let mut local = self.reach.local_clients.iter();
        if client.is_loopback() || local.any(|network| network.contains(&client)) {
            return;
        }
        let is_confined = |record: &Record| {
            let address: IpAddr = match &record.data {
                RData::A(a) => a.0.into(),
                RData::AAAA(aaaa) => aaaa.0.into(),
                _ => return false,
            };
            let is_container = || {
                matches!(
                    self.owners(&address).and_then(BTreeSet::last),
                    Some(Owner::Instance(..))
                )
            };
            self.reach.is_confined(address) && is_container()
        };
        let removed = answer
            .additionals
            .extract_if(.., |record| is_confined(record));
        let mut targets: BTreeSet<Name> = removed.map(|record| record.name).collect();
        for record in &answer.additionals {
            targets.remove(&record.name);
        }
        answer.answers.retain(|record| match &record.data {
            RData::SRV(srv) => !targets.contains(&srv.target),
            _ => !is_confined(record),
        });
    }
}
