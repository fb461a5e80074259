//! [pure] Decides on a worker's puts and deletes: whose key it is, its lease, its size and its value.
//! `records.rs` has the rules for the content of a record.

use bytes::Bytes;
use catalog::agent::{Agent, Proxy};
use catalog::fleet::{Host, Role};
use catalog::names;
use catalog::overrides::{Override, Target};
use catalog::record::Record;
use catalog::route::lock::{self, Mark};
use catalog::single::Holder;
use store_machine::reply::KeyValue;
use store_machine::request::{Compare, KeyRange, PutRequest, RangeEnd, TxnOp};
use store_machine::revision::LeaseId;

use super::keys::{Kind, LOCKS, RECORDS, Stored, below, check_read, shown};
use super::leases::Leases;

/// Bounds for each kind of key: 4,096 records of the usual 1 KiB are more than a host can run.
const KEYS_MAX: usize = 4_096;
const BYTES_MAX: usize = 4 << 20;

pub struct Rights<'a> {
    pub host: &'a Host,
    pub hosts: &'a [Host],
    pub leases: Leases,
}

impl<'a> Rights<'a> {
    pub(super) fn new(id: &str, hosts: &'a [Host]) -> Result<Self, String> {
        let host = hosts.iter().find(|host| host.id == id && !host.leaving);
        let host = host.ok_or("this host has been removed from the fleet")?;
        let leases = Leases::of(host);
        let had_them_before = |other: &&Host| {
            other.id != id
                && other.role == Role::Worker
                && other.joined_at <= host.joined_at
                && Leases::of(other) == leases
        };
        match hosts.iter().find(had_them_before) {
            Some(other) => Err(format!(
                "this host's key gives the same lease ids as that of {}; remove this host and join again",
                other.name
            )),
            None => Ok(Self {
                host,
                hosts,
                leases,
            }),
        }
    }

    /// The ranges that [`Rights::check`] needs.
    pub(super) fn ranges(&self, writes: &[&TxnOp]) -> Result<Vec<KeyRange>, String> {
        let mut ranges = Vec::new();
        for write in writes {
            let needed = match (write, self.kind(write)?) {
                (TxnOp::Put(_), (_, Kind::Record | Kind::Lock(_), _)) => {
                    vec![below(RECORDS), below(LOCKS)]
                }
                (TxnOp::Put(_), (.., area)) => vec![area],
                (_, (key, ..)) => vec![KeyRange::single(key.clone())],
            };
            for range in needed {
                if !ranges.contains(&range) {
                    ranges.push(range);
                }
            }
        }
        Ok(ranges)
    }

    /// Returns the conditions under which the decision holds: no key or lock that it rests on has changed.
    pub(super) fn check(&self, writes: &[&TxnOp], stored: &Stored) -> Result<Vec<Compare>, String> {
        let size = |write: &&TxnOp| match write {
            TxnOp::Put(put) => put.key.len() + put.value.len(),
            _ => 0,
        };
        let added = (writes.len(), writes.iter().map(size).sum());
        let mut decisive = Vec::new();
        for write in writes {
            let (key, kind, area) = self.kind(write)?;
            let checked = self
                .check_owner(kind, stored.get(key))
                .and_then(|()| match write {
                    TxnOp::Put(put) => {
                        self.check_lease(kind, put)?;
                        self.check_size(kind, key, stored.range(area), added)?;
                        self.check_value(kind, put, stored)
                    }
                    _ => Ok(Vec::new()),
                });
            decisive.extend(checked.map_err(|reason| self.denial(key, &reason))?);
            decisive.push(key.clone());
        }
        Ok(decisive
            .into_iter()
            .map(|key| stored.unchanged(key))
            .collect())
    }

    /// Whether one of the stored records is the worker's.
    pub(super) fn has_record(&self, stored: &Stored) -> bool {
        stored
            .range(below(RECORDS))
            .any(|pair| self.leases.contains(pair.lease))
    }

    fn denial(&self, key: &[u8], reason: &str) -> String {
        format!(
            "worker {} may not write {}: {reason}",
            self.host.name,
            shown(key)
        )
    }

    fn kind<'w>(&self, write: &'w TxnOp) -> Result<(&'w Bytes, Kind<'w>, KeyRange), String> {
        let key = match write {
            TxnOp::Put(put) => &put.key,
            TxnOp::Delete(delete) if delete.keys.end == RangeEnd::Single => &delete.keys.start,
            _ => return Err("a worker may delete only single keys".to_owned()),
        };
        let (kind, area) = Kind::of(key, &self.host.name).ok_or_else(|| {
            let reason = match check_read(&mut KeyRange::single(key.clone())) {
                Ok(()) => "it is not this host's key",
                Err(_) => "a worker writes only its native records below /services/, its routes, overrides and status",
            };
            self.denial(key, reason)
        })?;
        Ok((key, kind, area))
    }

    fn check_owner(&self, kind: Kind<'_>, old: Option<&KeyValue>) -> Result<(), String> {
        let Some(old) = old else {
            return Ok(());
        };
        match kind {
            Kind::Record => match Record::from_json(&old.value) {
                Ok(record) if record.node == self.host.name => Ok(()),
                Ok(record) => Err(format!("it is a record of host {}", record.node)),
                // The worker repairs a record of its own that was overwritten.
                Err(_) => {
                    let instance = old.key.rsplit(|byte| *byte == b'/').next();
                    self.check_instance(&String::from_utf8_lossy(instance.unwrap_or_default()))
                }
            },
            Kind::Lock(_) if !self.leases.contains(old.lease) => {
                Err("another host holds this route".to_owned())
            }
            Kind::Holder(_) => Err("only a member can move a single service".to_owned()),
            _ => Ok(()),
        }
    }

    fn check_lease(&self, kind: Kind<'_>, put: &PutRequest) -> Result<(), String> {
        let may_last = matches!(kind, Kind::Override | Kind::Holder(_));
        let is_allowed =
            self.leases.contains(put.lease) || (may_last && put.lease == LeaseId::NONE);
        match is_allowed && !put.ignore_lease && !put.ignore_value {
            true => Ok(()),
            false => Err("it needs a value and a lease of this host".to_owned()),
        }
    }

    fn check_size<'s>(
        &self,
        kind: Kind<'_>,
        key: &Bytes,
        area: impl Iterator<Item = &'s KeyValue>,
        (mut keys, mut bytes): (usize, usize),
    ) -> Result<(), String> {
        for pair in area {
            if pair.key != *key && (kind == Kind::Override || self.leases.contains(pair.lease)) {
                keys += 1;
                bytes += pair.key.len() + pair.value.len();
            }
        }
        match keys <= KEYS_MAX && bytes <= BYTES_MAX {
            true => Ok(()),
            false => Err(format!(
                "it may have at most {KEYS_MAX} keys and {} MiB of this kind",
                BYTES_MAX >> 20
            )),
        }
    }

    /// Returns the keys of the locks that the decision rests on.
    fn check_value(
        &self,
        kind: Kind<'_>,
        put: &PutRequest,
        stored: &Stored,
    ) -> Result<Vec<Bytes>, String> {
        let invalid = || "the value is not valid for this key".to_owned();
        match kind {
            Kind::Record => return self.check_record(put, stored),
            Kind::Lock(name) => self.check_lock(name, &put.value, stored)?,
            Kind::Mark(name) => {
                let mark: Mark = serde_json::from_slice(&put.value).map_err(|_| invalid())?;
                let (route, _) = lock::held(name, br#"{"service":""}"#).ok_or_else(invalid)?;
                self.check_limits(&mark.owner, &[route])?;
            }
            Kind::Status => self.check_status(Agent::from_json(&put.value).ok_or_else(invalid)?)?,
            Kind::Override => {
                drop(serde_json::from_slice::<Override>(&put.value).map_err(|_| invalid())?);
                self.check_name_claim(&String::from_utf8_lossy(&put.key))?;
            }
            // A holder takes the service from every other host.
            Kind::Holder(service) if !self.is_named(service) => {
                return Err(format!(
                    "its invitation must name the service, with --services {service}"
                ));
            }
            Kind::Holder(_) => {
                let holder: Holder = serde_json::from_slice(&put.value).map_err(|_| invalid())?;
                self.check_node(&holder.host)?;
            }
            Kind::Presence | Kind::Usage => {}
        }
        Ok(Vec::new())
    }

    /// A claim keeps the other hosts' containers from a name, so a worker with limits needs that name in its invitation.
    fn check_name_claim(&self, key: &str) -> Result<(), String> {
        let target = Target::from_key(key);
        let claimed = names::parse_key(key).and_then(|(_, path)| path.rsplit('/').next());
        let limits = &self.host.limits;
        let is_limited = !limits.services.is_empty() || !limits.routes.is_empty();
        match claimed.or_else(|| target.as_ref()?.shared_service()) {
            Some(service) if is_limited && !self.is_named(service) => Err(format!(
                "its invitation must name the service, with --services {service}"
            )),
            _ => Ok(()),
        }
    }

    /// A free lock may still belong to a service: its registrator takes it after the record is written, and its marks
    /// outlast a restart.
    fn check_lock(&self, name: &str, value: &[u8], stored: &Stored) -> Result<(), String> {
        let held = lock::parse(name, value).filter(|(route, _)| lock::name(route) == name);
        let (
            route,
            lock::Lock {
                service, held_by, ..
            },
        ) = held.ok_or("it is not the lock of a route")?;
        self.check_limits(&service, std::slice::from_ref(&route))?;
        let records = stored.records(&[&route.host]);
        let claims = |record: &&Record| {
            let mut routes = record.routes.iter();
            routes.any(|one| one.owned_by.is_none() && one.match_key() == route.match_key())
        };
        let claimants = records.iter().map(|(_, record)| record).filter(claims);
        let (own, others): (Vec<_>, Vec<_>) =
            claimants.partition(|record| record.node == self.host.name);
        if own.iter().any(|record| record.name == service) {
            return Ok(());
        }
        let marks = stored
            .marks(name)
            .filter(|(node, _)| *node != self.host.name);
        let marked = marks.map(|(_, mark)| mark.owner);
        let mut owners = others
            .iter()
            .map(|record| record.name.clone())
            .chain(marked);
        match owners.find(|owner| *owner != service) {
            Some(owner) => Err(format!("route {route} belongs to service {owner}")),
            // A refused record must not hold its route, unless a wider route would answer in place of its protection.
            None if held_by.is_none()
                && others.is_empty()
                && stored.get(format!("{LOCKS}{name}").as_bytes()).is_none() =>
            {
                Err(format!("no record has the route {route}"))
            }
            None => Ok(()),
        }
    }

    /// DNS takes the addresses of hosts from these values, `muster trust` the CA, and `muster explain` the front ends.
    fn check_status(&self, status: Agent) -> Result<(), String> {
        let is_front_end = |proxy: &Proxy| {
            let mut listeners = proxy.http.iter().chain(&proxy.https);
            proxy.authority.is_some() || listeners.any(|one| one.ip() != self.host.address)
        };
        let node = match status {
            Agent::Registrator(status) => {
                status
                    .addresses
                    .iter()
                    .try_for_each(|one| self.check_address(*one))?;
                status.node
            }
            Agent::Confd(status) => {
                let mut proxies = status.resources.iter().filter_map(|one| one.proxy.as_ref());
                if proxies.any(is_front_end) {
                    return Err("a worker may not run a proxy".to_owned());
                }
                status.node
            }
            Agent::Dns(status) => status.node,
        };
        self.check_node(&node)
    }
}
