//! [pure] The name table: services, instances, hosts and addresses. It is updated one store key at a time;
//! [`crate::lookup`] answers queries from it.
//!
//! A change touches only its own instance, so it takes microseconds even in a service with ten thousand instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use catalog::agent::Agent;
use catalog::fleet;
use catalog::overrides::{self, Overrides};
use catalog::reach::Network;
use catalog::record::State;
use hickory_proto::rr::Name;
use ipnet::IpNet;

use crate::instance::Instance;
use crate::order::Distance;
use crate::reach::Reach;
use crate::selection::Cache;
use crate::spelling::{MatchQuality, dns_labels};

/// Prefix of the registrators' status keys, which list each host's addresses.
pub const HOSTS: &str = "/muster/status/registrator/";

/// The table's configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// At least one domain. Reverse lookups return names under the first.
    pub domains: Vec<Name>,
    /// Key prefix of the registrations.
    pub prefix: String,
    /// Name of this host in the registry. Its instances come first in answers.
    pub node: String,
    /// Zone of this host; `None` uses the zone of its instances, if any.
    pub zone: Option<String>,
    /// TTL of all records, in seconds.
    pub ttl: u32,
}

#[derive(Debug)]
pub struct Table {
    pub(crate) settings: Settings,
    pub(crate) reach: Reach,
    /// The store revision that the table reflects; also the SOA serial of all domains.
    pub(crate) revision: i64,
    pub(crate) services: BTreeMap<String, Service>,
    /// The services that claim each label. The first one wins.
    labels: BTreeMap<String, BTreeSet<(MatchQuality, String)>>,
    /// Label of a host to its addresses.
    pub(crate) hosts: BTreeMap<String, Vec<IpAddr>>,
    /// The hosts and instances at each address, hosts first.
    owners: BTreeMap<IpAddr, BTreeSet<Owner>>,
    /// Key of a registration to its service and instance.
    keys: BTreeMap<String, (String, String)>,
    /// Key of a registrator's status to the label of its host.
    host_keys: BTreeMap<String, String>,
    /// Raw overrides from the store, including expired ones.
    raw_overrides: BTreeMap<String, Vec<u8>>,
    overrides: Overrides,
    /// When the next override expires, in Unix milliseconds.
    overrides_expire_ms: Option<u64>,
    /// The latest zone seen on an instance of this host.
    zone_seen: Option<String>,
    /// Services and labels of instances that changed since the last [`Table::apply_pending`].
    stale: BTreeSet<(String, String)>,
    /// A change affects all instances.
    all_are_stale: bool,
}

/// The owner of an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// The host with this label.
    Host(String),
    /// Service and label of an instance.
    Instance(String, String),
}

/// A service with its instances by their labels.
#[derive(Debug, Default)]
pub(crate) struct Service {
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) cache: Cache,
}

/// An instance with its effective state, weight and distance.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) instance: Instance,
    pub(crate) state: State,
    /// 0 if the instance takes no traffic.
    pub(crate) weight: u32,
    pub(crate) distance: Distance,
    key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub services: usize,
    pub instances: usize,
    /// Hosts with a name.
    pub hosts: usize,
    /// Services without a DNS name: the name is too long or taken by another service.
    pub nameless: Vec<String>,
}

impl Table {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            reach: Reach::default(),
            revision: 0,
            services: BTreeMap::new(),
            labels: BTreeMap::new(),
            hosts: BTreeMap::new(),
            owners: BTreeMap::new(),
            keys: BTreeMap::new(),
            host_keys: BTreeMap::new(),
            raw_overrides: BTreeMap::new(),
            overrides: Overrides::default(),
            overrides_expire_ms: None,
            zone_seen: None,
            stale: BTreeSet::new(),
            all_are_stale: false,
        }
    }

    /// Records a put, or a delete if `value` is `None`. Call [`Table::apply_pending`] before the next lookup.
    pub fn record_change(&mut self, key: &[u8], value: Option<&[u8]>) {
        let Ok(key) = std::str::from_utf8(key) else {
            return;
        };
        if catalog::names::parse_key(key).is_some() {
            // The records have the outcome.
        } else if key.starts_with(overrides::PREFIX) {
            match value {
                Some(value) => self.raw_overrides.insert(key.to_owned(), value.to_vec()),
                None => self.raw_overrides.remove(key),
            };
            self.all_are_stale = true;
        } else if let Some(name) = key.strip_prefix(fleet::HOSTS_PREFIX) {
            if value.is_none() {
                let members = self.services.values_mut();
                let members = members.flat_map(|service| service.members.values_mut());
                for member in members.filter(|member| member.instance.node == name) {
                    member.instance.is_of_former_host |= self.reach.is_other_host(&member.instance);
                }
            }
            self.reach.set_host(name, value);
            self.all_are_stale = true;
        } else if key.starts_with(HOSTS) {
            self.host_changed(key, value);
        } else {
            self.instance_changed(key, value);
        }
    }

    fn instance_changed(&mut self, key: &str, value: Option<&[u8]>) {
        let read = |value| Instance::read(&self.settings.prefix, key, value);
        let is_usable =
            |instance: &Instance| !instance.is_unpublished() || instance.node == self.settings.node;
        let now = value.and_then(read).filter(is_usable);
        if let Some((name, label)) = self.keys.remove(key) {
            self.remove_instance(key, &name, &label);
        }
        let Some(instance) = now else { return };
        if instance.node == self.settings.node
            && instance.zone.is_some()
            && instance.zone != self.zone_seen
        {
            self.zone_seen.clone_from(&instance.zone);
            self.all_are_stale = true;
        }
        self.reach.add(key, &instance);
        let (name, label) = (instance.service.clone(), instance.label.clone());
        for address in instance.ptr_addresses() {
            let owner = Owner::Instance(name.clone(), label.clone());
            self.owners.entry(address).or_default().insert(owner);
        }
        let service = self.services.entry(name.clone()).or_insert_with(|| {
            for (quality, label) in dns_labels(&name) {
                let claims = self.labels.entry(label).or_default();
                claims.insert((quality, name.clone()));
            }
            Service::default()
        });
        let member = Member {
            instance,
            state: State::Starting,
            weight: 0,
            distance: Distance::Far,
            key: key.to_owned(),
        };
        service.members.insert(label.clone(), member);
        self.stale.insert((name.clone(), label.clone()));
        self.keys.insert(key.to_owned(), (name, label));
    }

    fn remove_instance(&mut self, key: &str, name: &str, label: &str) {
        let Some(service) = self.services.get_mut(name) else {
            return;
        };
        // Two ids in the registrator layout may map to one label; the later one owns it.
        if service
            .members
            .get(label)
            .is_none_or(|member| member.key != key)
        {
            return;
        }
        if let Some(member) = service.members.remove(label) {
            self.reach.remove(key, &member.instance);
            let owner = Owner::Instance(name.to_owned(), label.to_owned());
            for address in member.instance.ptr_addresses() {
                remove_from_set(&mut self.owners, &address, &owner);
            }
        }
        service.cache = Cache::default();
        if service.members.is_empty() {
            self.services.remove(name);
            for (quality, label) in dns_labels(name) {
                remove_from_set(&mut self.labels, &label, &(quality, name.to_owned()));
            }
        }
    }

    fn host_changed(&mut self, key: &str, value: Option<&[u8]>) {
        if let Some(label) = self.host_keys.remove(key) {
            for address in self.hosts.remove(&label).unwrap_or_default() {
                remove_from_set(&mut self.owners, &address, &Owner::Host(label.clone()));
            }
        }
        let Some(Agent::Registrator(host)) = value.and_then(Agent::from_json) else {
            return;
        };
        let Some((_, label)) = dns_labels(&host.node).into_iter().next() else {
            return;
        };
        for address in &host.addresses {
            let owners = self.owners.entry(*address).or_default();
            owners.insert(Owner::Host(label.clone()));
        }
        self.hosts.insert(label.clone(), host.addresses);
        self.host_keys.insert(key.to_owned(), label);
    }

    /// Applies pending changes as of `now_ms` (Unix time). Returns the milliseconds until the next override expires;
    /// the caller must call again then.
    pub fn apply_pending(&mut self, now_ms: u64) -> Option<u64> {
        if self.all_are_stale || self.overrides_expire_ms.is_some_and(|end| end <= now_ms) {
            let raw_overrides = self.raw_overrides.iter();
            let raw_overrides = raw_overrides.map(|(key, value)| (key.as_str(), value.as_slice()));
            let (overrides, next_ms) = Overrides::read(raw_overrides).active_at(now_ms);
            self.overrides = overrides;
            self.overrides_expire_ms = next_ms.map(|next| now_ms.saturating_add(next));
            self.all_are_stale = true;
        }
        let stale = std::mem::take(&mut self.stale);
        let settings = &self.settings;
        let zone = settings.zone.as_ref().or(self.zone_seen.as_ref());
        let weigh = |member: &mut Member| {
            let is_reachable = self.reach.apply(&mut member.instance);
            let instance = &member.instance;
            (member.state, member.weight) = instance.effective_state(&self.overrides);
            member.weight *= u32::from(is_reachable);
            member.distance = if instance.node == settings.node {
                Distance::Host
            } else if zone.is_some() && instance.zone.as_ref() == zone {
                Distance::Zone
            } else {
                Distance::Far
            };
        };
        if std::mem::take(&mut self.all_are_stale) {
            for service in self.services.values_mut() {
                service.cache = Cache::default();
                service.members.values_mut().for_each(weigh);
            }
        } else {
            for (name, label) in &stale {
                if let Some(service) = self.services.get_mut(name) {
                    service.cache = Cache::default();
                    service.members.get_mut(label).into_iter().for_each(weigh);
                }
            }
        }
        self.overrides_expire_ms
            .map(|end| end.saturating_sub(now_ms))
    }

    /// Records this host's container bridges and local clients. Call [`Table::apply_pending`] before the next lookup.
    pub(crate) fn set_networks(&mut self, bridges: Vec<Network>, local_clients: Vec<IpNet>) {
        self.all_are_stale |= self.reach.bridges != bridges;
        (self.reach.bridges, self.reach.local_clients) = (bridges, local_clients);
    }

    /// Records the store revision that the table reflects.
    pub fn set_revision(&mut self, revision: i64) {
        self.revision = revision;
    }

    /// The service that owns a label.
    pub(crate) fn service(&self, label: &str) -> Option<&Service> {
        let (_, name) = self.labels.get(label)?.first()?;
        self.services.get(name)
    }

    /// The first label that a service owns.
    pub(crate) fn label_of(&self, name: &str) -> Option<String> {
        let has = |label: &String| {
            let first = self.labels.get(label).and_then(BTreeSet::first);
            first.is_some_and(|(_, owner)| owner == name)
        };
        let labels = dns_labels(name).into_iter().map(|(_, label)| label);
        labels.into_iter().find(has)
    }

    /// The hosts and instances at an address.
    pub(crate) fn owners(&self, address: &IpAddr) -> Option<&BTreeSet<Owner>> {
        self.owners.get(address)
    }

    /// See [`catalog::merged`].
    pub(crate) fn merged(&self) -> Vec<String> {
        let services = self.services.values();
        services
            .flat_map(|service| service.shared().notes())
            .collect()
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let named = |name: &&String| self.label_of(name).is_none();
        Counts {
            services: self.services.len(),
            instances: self.keys.len(),
            hosts: self.hosts.len(),
            nameless: self.services.keys().filter(named).cloned().collect(),
        }
    }
}

/// Removes a value from a set, and removes the set if it becomes empty.
fn remove_from_set<K: Ord, V: Ord>(sets: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
