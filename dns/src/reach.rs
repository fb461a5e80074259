//! [pure] Keeps container addresses from the clients for which they mean something else. `catalog::reach` has the rules
//! for this host. A client on another host also gets no loopback address, and none in a network that two hosts use.
//! In a fleet it gets no bridge address at all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use catalog::fleet::Host;
use catalog::reach::{Network, Place, Standing, local_network};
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
    pub(crate) bridges: Vec<Network>,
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
        let standing = if instance.is_of_former_host || self.is_other_host(instance) {
            Standing::Peer(self.hosts.get(&instance.node).and_then(Option::as_ref))
        } else if self.hosts.len() > 1 && !self.hosts.contains_key(&instance.node) {
            Standing::Stranger
        } else {
            Standing::Alone
        };
        let leads_there = |address: IpAddr| {
            let (source, bridges) = (instance.source(), || &self.bridges[..]);
            self.place
                .refusal(source, standing, address, bridges)
                .is_none()
        };
        let v4 = instance.registered.0.filter(|v4| leads_there((*v4).into()));
        let v6 = instance.registered.1.filter(|v6| leads_there((*v6).into()));
        (instance.v4, instance.v6) = (v4, v6);
        v4.is_some() || v6.is_some()
    }

    fn is_elsewhere(&self, instance: &Instance) -> bool {
        instance.addresses().any(|address| {
            let bridges = || &self.bridges[..];
            self.place.is_elsewhere(instance.source(), address, bridges) == Some(true)
        })
    }

    /// Whether `client` and `address` are containers behind different bridges of this host.
    fn is_apart(&self, client: IpAddr, address: IpAddr) -> bool {
        let network_of = |address: IpAddr| {
            let mut all = self.bridges.iter();
            all.find(|one| one.range.contains(&address) && one.range.addr() != address)
        };
        let both = network_of(client).zip(network_of(address));
        // One bridge may have a network of each family.
        both.is_some_and(|(own, other)| {
            own != other && (own.bridge.is_none() || own.bridge != other.bridge)
        })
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
    /// Removes the containers that `client` cannot reach. For a container of this host, those behind another bridge come
    /// last instead: Docker isolates its bridges, but the client may be on several.
    pub(crate) fn restrict(&self, answer: &mut Answer, client: IpAddr) {
        let mut local = self.reach.local_clients.iter();
        if client.is_loopback() || local.any(|network| network.contains(&client)) {
            let is_apart = |record: &Record| {
                address_of(record).is_some_and(|one| self.reach.is_apart(client, one))
            };
            answer.answers.sort_by_cached_key(is_apart);
            return;
        }
        let is_confined = |record: &Record| {
            let Some(address) = address_of(record) else {
                return false;
            };
            let Some(Owner::Instance(service, label)) =
                self.owners(&address).and_then(BTreeSet::last)
            else {
                return false;
            };
            let member = self
                .services
                .get(service)
                .and_then(|service| service.members.get(label));
            self.reach.is_confined(address)
                || member.is_some_and(|member| member.instance.is_unpublished())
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

fn address_of(record: &Record) -> Option<IpAddr> {
    match &record.data {
        RData::A(a) => Some(a.0.into()),
        RData::AAAA(aaaa) => Some(aaaa.0.into()),
        _ => None,
    }
}
