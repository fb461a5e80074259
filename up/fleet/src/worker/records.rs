//! [pure] The rules for a worker's records. A record must not send a front end to another machine, take another
//! service's route, or change how another host's route is protected.

use std::net::IpAddr;

use bytes::Bytes;
use catalog::fleet::Role;
use catalog::grant::lists;
use catalog::instance::{instance, is_label, label};
use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use catalog::route::{ForwardAuth, Route, lock};
use serde_json::Value;
use store_machine::request::PutRequest;

use super::keys::{LOCKS, RECORDS, Stored, below};
use super::rights::Rights;

/// Another host's record.
struct Other {
    record: Record,
    is_of_worker: bool,
    /// Its key is older than the one that is written.
    is_older: bool,
}

impl Rights<'_> {
    /// Returns the keys of the locks that the decision rests on.
    pub(super) fn check_record(
        &self,
        put: &PutRequest,
        stored: &Stored,
    ) -> Result<Vec<Bytes>, String> {
        let record = parse(put)?;
        self.check_node(&record.node)?;
        self.check_instance(&record.instance)?;
        self.check_addresses(&record)?;
        self.check_claims(put, &record, stored, |other| other.node == self.host.name)
    }

    /// Checks a record's service and routes against the records of other writers. Returns the keys of the locks that the
    /// decision rests on.
    pub fn check_claims(
        &self,
        put: &PutRequest,
        record: &Record,
        stored: &Stored,
        is_own: impl Fn(&Record) -> bool,
    ) -> Result<Vec<Bytes>, String> {
        self.check_limits(&record.name, &record.routes)?;

        let old = stored.get(&put.key);
        let since = old.map_or(i64::MAX, |old| old.create_revision.0);
        let old = old.and_then(|old| Record::from_json(&old.value).ok());
        if old.is_none() {
            self.check_joining(&record.name, stored)?;
        }
        let hosts = record.routes.iter().map(|route| route.host.as_str());
        let mut others = stored.records(&Vec::from_iter(hosts.chain(["\"forward_auth\""])));
        others.retain(|(_, other)| !is_own(other));
        let others = Vec::from_iter(others.into_iter().map(|(created, record)| {
            Other {
                is_of_worker: self
                    .hosts
                    .iter()
                    .any(|host| host.name == record.node && host.role == Role::Worker),
                is_older: created < since,
                record,
            }
        }));
        self.check_not_login(record, &others)?;

        let mut locks = Vec::new();
        for route in &record.routes {
            route.check().map_err(|error| format!("a route {error}"))?;
            check_login(route, &others)?;
            // A route that is marked as lost gets no requests.
            if route.owned_by.is_none() {
                let lock = Bytes::from(format!("{LOCKS}{}", lock::name(route)));
                let is_unchanged = old.as_ref().is_some_and(|old| old.routes.contains(route));
                check_owner(
                    route,
                    &record.name,
                    stored.owner(&lock).as_ref(),
                    &others,
                    is_unchanged,
                )?;
                if !is_unchanged {
                    check_options(route, &record.name, &others)?;
                }
                // A policy may change the options of a route that the record has.
                let is_same = |one: &Route| one.match_key() == route.match_key();
                if !old
                    .as_ref()
                    .is_some_and(|old| old.routes.iter().any(is_same))
                {
                    self.check_marks(route, &record.name, stored)?;
                }
                locks.push(lock);
            }
        }
        Ok(locks)
    }

    /// A member's container sets the options of its route also while it is stopped, or its host is briefly away. A copy of
    /// a route that is being served changes nothing.
    fn check_marks(&self, route: &Route, service: &str, stored: &Stored) -> Result<(), String> {
        let is_member = |node: &str| {
            self.hosts
                .iter()
                .any(|host| host.name == node && host.role == Role::Member)
        };
        let name = lock::name(route);
        let marks = stored
            .marks(&name)
            .filter(|(node, mark)| mark.owner == service && is_member(node));
        let (marks, digest) = (Vec::from_iter(marks), lock::digest(route));
        let is_served = || {
            let records = stored.records(&[&route.host]);
            records
                .iter()
                .any(|(_, one)| one.name == service && one.routes.contains(route))
        };
        match marks.first() {
            Some((node, _))
                if marks.iter().all(|(_, mark)| mark.options != digest) && !is_served() =>
            {
                Err(format!(
                    "route {route} must have the same options as on host {node}, until its container there is removed"
                ))
            }
            _ => Ok(()),
        }
    }

    pub fn check_node(&self, node: &str) -> Result<(), String> {
        match node == self.host.name {
            true => Ok(()),
            false => Err(format!("its node must be {}", self.host.name)),
        }
    }

    /// An instance begins with its host's name, so that no worker can occupy the key of another. `a-b-…` is of host `a-b`,
    /// not of host `a`.
    pub fn check_instance(&self, name: &str) -> Result<(), String> {
        let prefix = |node: &str| instance(node, "", "") + "-";
        let own = prefix(&self.host.name);
        let mut all = self.hosts.iter().map(|host| prefix(&host.name));
        let is_others = all.any(|other| other.len() > own.len() && name.starts_with(&other));
        match is_label(name) && name.starts_with(&own) && !is_others {
            true => Ok(()),
            false => Err(format!(
                "it is not an instance of this host, which would begin with {own}"
            )),
        }
    }

    /// Front ends connect to the worker's own address. They reach a container's address through the worker's relay.
    fn check_addresses(&self, record: &Record) -> Result<(), String> {
        let all = record.addresses.iter().map(|one| one.address);
        all.chain([record.address])
            .try_for_each(|address| self.check_address(address))?;
        let is_containers = record
            .container
            .as_ref()
            .is_some_and(|one| one.engine.is_some());
        let (address, own) = (record.address, self.host.address);
        if address == own || is_containers {
            return Ok(());
        }
        Err(format!(
            "{address} is not this host's address in the fleet; use --ip {own}"
        ))
    }

    pub fn check_address(&self, address: IpAddr) -> Result<(), String> {
        let address = address.to_canonical();
        if address == self.host.address.to_canonical() {
            return Ok(());
        }
        if let Some(host) = self
            .hosts
            .iter()
            .find(|host| host.address.to_canonical() == address)
        {
            return Err(format!("{address} is the address of host {}", host.name));
        }
        let is_special = match address {
            IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast() || v4.octets()[0] == 0,
            IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.segments()[0] == 0,
        };
        match is_special || address.is_loopback() || address.is_multicast() {
            true => Err(format!(
                "{address} would mean another machine on other hosts"
            )),
            false => Ok(()),
        }
    }

    pub(super) fn check_limits(&self, service: &str, routes: &[Route]) -> Result<(), String> {
        let limits = &self.host.limits;
        if !limits.services.is_empty() && !self.is_named(service) {
            return Err(format!(
                "its invitation allows only the services {}",
                limits.services.join(", ")
            ));
        }
        let is_allowed = |route: &&Route| {
            // A wildcard certificate is also valid for other hosts.
            let wildcard = route
                .options
                .certificate
                .as_deref()
                .filter(|name| name.starts_with('*'));
            self.is_listed(&route.host, &route.path)
                && wildcard.is_none_or(|name| self.is_listed(name, "/"))
        };
        match routes
            .iter()
            .find(|route| !limits.routes.is_empty() && !is_allowed(route))
        {
            Some(route) => Err(format!(
                "its invitation allows routes and certificates only for {}, and the record claims {route}",
                limits.routes.join(", ")
            )),
            None => Ok(()),
        }
    }

    pub(super) fn is_named(&self, service: &str) -> bool {
        self.host.limits.services.iter().any(|one| one == service)
    }

    fn is_listed(&self, host: &str, path: &str) -> bool {
        lists(&self.host.limits.routes, host, path)
    }

    /// DNS gives a service's traffic to all of its instances. So a worker with only a list of routes joins only a service
    /// that has one of them, or that hosts with the same limits run.
    fn check_joining(&self, service: &str, stored: &Stored) -> Result<(), String> {
        let limits = &self.host.limits;
        if limits.routes.is_empty() || self.is_named(service) {
            return Ok(());
        }
        let dns_name = label(service, usize::MAX);
        let mut strangers = Vec::new();
        for pair in stored.range(below(RECORDS)) {
            let path = String::from_utf8_lossy(&pair.key[RECORDS.len()..]);
            if label(path.split('/').next().unwrap_or_default(), usize::MAX) != dns_name {
                continue;
            }
            let record = Record::from_json(&pair.value).ok();
            let is_peer = |record: &Record| {
                self.hosts
                    .iter()
                    .any(|host| host.name == record.node && host.limits == *limits)
            };
            if !record.as_ref().is_some_and(is_peer) {
                strangers.push(record);
            }
        }
        let mut routes = strangers.iter().flatten().flat_map(|record| &record.routes);
        match strangers.is_empty() || routes.any(|route| self.is_listed(&route.host, &route.path)) {
            true => Ok(()),
            false => Err(format!(
                "other hosts run the service {service}, and the invitation names neither it nor one of its routes"
            )),
        }
    }

    /// Front ends find a login service by its name in the registry, and would ask the worker whom to admit.
    fn check_not_login(&self, record: &Record, others: &[Other]) -> Result<(), String> {
        let container = record.container.as_ref();
        let names = [
            Some(&record.name),
            container.map(|one| &one.name),
            container.and_then(|one| one.service.as_ref()),
        ];
        let answers = |login: &&ForwardAuth| {
            let has_name = names
                .iter()
                .flatten()
                .any(|name| name.eq_ignore_ascii_case(&login.host));
            let has_route = record.routes.iter().any(|route| route.host == login.host);
            has_route || (has_name && container.map_or(record.port, |one| one.port) == login.port)
        };
        match logins(others).find(answers) {
            Some(login) if !self.is_named(&record.name) => Err(format!(
                "it would answer for the forward auth service {}; that needs an invitation with --services {}",
                login.host, record.name
            )),
            _ => Ok(()),
        }
    }
}

/// Parses a record that every reader understands alike: one without unknown or repeated fields.
pub fn parse(put: &PutRequest) -> Result<Record, String> {
    let key = String::from_utf8_lossy(&put.key);
    let layout = Layout::new(Kind::Native, RECORDS);
    let record =
        Record::from_json(&put.value).map_err(|_| "a worker may use only the native layout")?;
    let entries = layout.entries(&record).map_err(|error| error.to_string())?;
    let entry = entries.iter().find(|entry| entry.key == key);
    let entry = entry.ok_or("the record names another service or instance")?;
    let tree = |json: &[u8]| serde_json::from_slice::<Value>(json).ok();
    match put.value == entry.value || tree(&put.value) == tree(entry.value.as_bytes()) {
        true => Ok(record),
        false => Err("the record has fields that the store's version does not know; upgrade the members first".to_owned()),
    }
}

/// The login services that members have chosen.
fn logins(others: &[Other]) -> impl Iterator<Item = &ForwardAuth> {
    let records = others.iter().filter(|other| !other.is_of_worker);
    let routes = records.flat_map(|other| &other.record.routes);
    routes.filter_map(|route| route.options.access.login())
}

/// Front ends connect to a login service directly, wherever it is.
fn check_login(route: &Route, others: &[Other]) -> Result<(), String> {
    let parts = route.options.closed_parts.iter().chain([route]);
    let mut own = parts.filter_map(|part| part.options.access.login());
    match own.find(|own| !logins(others).any(|login| login == *own)) {
        Some(login) => Err(format!(
            "route {route} has the forward auth service {}; a worker may use only one that a member's route uses alike",
            login.host
        )),
        None => Ok(()),
    }
}

/// Other hosts' claims of the same route that are not marked as lost.
fn claims<'a>(
    route: &'a Route,
    others: &'a [Other],
) -> impl Iterator<Item = (&'a Other, &'a Route)> {
    let all = others
        .iter()
        .flat_map(|other| other.record.routes.iter().map(move |one| (other, one)));
    all.filter(|(_, one)| one.owned_by.is_none() && one.match_key() == route.match_key())
}

/// Readers give a route to the oldest record that claims it, so an old record must not add another service's route.
fn check_owner(
    route: &Route,
    service: &str,
    locked: Option<&String>,
    others: &[Other],
    is_unchanged: bool,
) -> Result<(), String> {
    let mut claimants = claims(route, others).map(|(other, _)| &other.record.name);
    let rival = claimants.find(|name| !is_unchanged && *name != service);
    match locked.or(rival) {
        Some(owner) if owner != service => Err(format!("route {route} belongs to service {owner}")),
        _ => Ok(()),
    }
}

/// The newest instance sets the options of a route. A worker must copy them from a member or an older worker.
fn check_options(route: &Route, service: &str, others: &[Other]) -> Result<(), String> {
    let binding = claims(route, others).filter(|(other, _)| {
        other.record.name == service && (other.is_older || !other.is_of_worker)
    });
    let binding = Vec::from_iter(binding);
    let has_member = binding.iter().any(|(other, _)| !other.is_of_worker);
    let is_copy =
        |(other, one): &(&Other, &Route)| *one == route && !(has_member && other.is_of_worker);
    match binding.first() {
        Some((other, _)) if !binding.iter().any(is_copy) => Err(format!(
            "route {route} must have the same options as on host {}",
            other.record.node
        )),
        _ => Ok(()),
    }
}
