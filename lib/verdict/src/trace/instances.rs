//! The steps from a record to your own proxy, which need no route: the record, a connection to its address, and the files
//! in which confd has written that address. A file cannot fail the trace, because a service may need none.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::{Confd, Contents, Resource};
use catalog::record::{Proto, Record};
use catalog::served::Served;

use super::{Mark, Trace, idle_hint};
use crate::services::name_of;
use crate::{Keys, listed};

const OTHER_HOST_HINT: &str = "to reach a container of another host, publish its port and drop the registrator's --internal; in a fleet, set `reach: fleet` in the resource instead";

/// One registered port.
#[derive(Clone, Debug)]
pub struct Instance {
    pub key: String,
    pub address: SocketAddr,
    /// `None` in the layout `registrator`, which has only the address.
    pub record: Option<Box<Record>>,
}

/// The result of one attempt to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Connection {
    Accepted,
    /// The peer closed it at once. An engine that forwards a published port does so if the container refuses.
    Closed,
    Refused,
    TimedOut(Duration),
    /// Any other error, such as "No route to host".
    Failed(String),
    /// Not tried: here, the address would lead to another container.
    OfAnotherHost,
    /// Not tried: UDP and SCTP.
    NotTcp,
}

impl Instance {
    #[must_use]
    pub fn is_tcp(&self) -> bool {
        match &self.record {
            Some(record) => record.proto == Proto::Tcp,
            None => !self.key.ends_with(":udp"),
        }
    }

    /// Whether one of these confds has a custom template that reads the record.
    #[must_use]
    pub fn is_read_by(&self, confds: &[Confd]) -> bool {
        let mut listings = confds.iter().flat_map(|confd| confd.listings.values());
        listings.any(|listing| listing.drains.covers(&self.key))
    }

    /// Whether a frozen file may have it, although confd does not know what that file's template has read.
    fn is_in_frozen(&self, served: &Served, name: &str) -> bool {
        let mut files = self
            .record
            .iter()
            .flat_map(|record| served.files_of(&self.key, record));
        files.any(|file| file.name == name && file.is_frozen())
    }

    fn name(&self) -> &str {
        match &self.record {
            Some(record) => name_of(record),
            None => self.key.rsplit('/').next().unwrap_or_default(),
        }
    }

    /// The likely cause of a connection that was refused, or closed at once.
    fn refusal_hint(&self, connection: &Connection, in_container: bool) -> String {
        const LISTEN: &str = "make its program listen on 0.0.0.0 instead of 127.0.0.1, or set the label muster.port to the port that it uses inside the container";
        let (name, ip) = (self.name(), self.address.ip());
        let container = (self.record.as_ref()).and_then(|record| record.container.as_ref());
        let is_closed = *connection == Connection::Closed;
        match container {
            _ if ip.is_loopback() && in_container && !is_closed => format!(
                "{ip} is the container in which this command runs; start the registrator with --internal, or with an --ip that containers reach"
            ),
            Some(container) if is_closed || (container.engine.is_some() && !ip.is_loopback()) => {
                format!(
                    "{name} probably does not listen on port {}: {LISTEN}",
                    container.port
                )
            }
            Some(container) => format!(
                "if {ip} is not the address at which the host publishes the port, set the registrator's --ip; otherwise {name} does not listen on port {}: {LISTEN}",
                container.port
            ),
            None => format!(
                "nothing listens at that address; check the port (the label muster.port) and the host's address (the registrator's --ip), and that {name} listens on 0.0.0.0"
            ),
        }
    }

    /// The likely cause of a connection that got no response.
    fn silence_hint(&self) -> String {
        let (name, ip) = (self.name(), self.address.ip());
        let container = (self.record.as_ref()).and_then(|record| record.container.as_ref());
        if container.is_some_and(|container| container.engine.is_some()) {
            format!(
                "{name} is probably on a network that cannot be reached from here; connect it to the proxy's network, and name that network in its label muster.network. From another host, or with a rootless engine, publish the port and drop the registrator's --internal"
            )
        } else {
            format!(
                "a firewall drops the packets, the host is down, or {ip} cannot be reached from here; the registrator's --ip chooses a host's address, and the label muster.network a container's"
            )
        }
    }
}

impl Trace {
    fn note_with_hint(&mut self, step: &str, text: String, hint: &str) {
        self.warn(step, text);
        self.line(Mark::Hint, "", hint);
    }

    /// `records` are all those of the services in question.
    pub fn shared_names<'a>(&mut self, records: impl Iterator<Item = &'a Record> + Clone) {
        for finding in crate::names::of_records(records, |_| false) {
            self.note_with_hint("name", finding.text, &finding.hint);
        }
    }

    /// `keys` needs only the overrides.
    pub fn record(&mut self, instance: &Instance, keys: &Keys) {
        let Instance { key, address, .. } = instance;
        let Some(record) = &instance.record else {
            return self.pass("record", format!("{key} is {address}"));
        };
        let (name, node, state) = (instance.name(), &record.node, record.state);
        let weight = if record.weight == 0 {
            " with weight 0"
        } else {
            ""
        };
        let text = format!("{name} on {node} is {state}{weight} at {address} ({key})");
        if record.takes_traffic() {
            self.pass("record", text);
        } else {
            self.note_with_hint("record", text, &idle_hint(record, keys));
        }
    }

    /// `in_container` says whether the command runs in a container with a network of its own.
    pub fn connection(&mut self, instance: &Instance, connection: &Connection, in_container: bool) {
        const STEP: &str = "connection";
        let target = format!("{} at {}", instance.name(), instance.address);
        let refusal_hint = || instance.refusal_hint(connection, in_container);
        let (result, hint) = match connection {
            Connection::Accepted => {
                return self.pass(STEP, format!("{target} accepts a connection from here"));
            }
            Connection::NotTcp => {
                return self.note(STEP, format!("not checked: {target} is not a TCP port"));
            }
            Connection::OfAnotherHost => {
                let text = format!("not checked: the address of {target} is local to its host");
                return self.note_with_hint(STEP, text, OTHER_HOST_HINT);
            }
            Connection::Refused => ("refused".to_owned(), refusal_hint()),
            Connection::Closed => ("accepted, and closed at once".to_owned(), refusal_hint()),
            Connection::TimedOut(limit) => (
                format!("timed out after {limit:?}"),
                instance.silence_hint(),
            ),
            Connection::Failed(error) => (error.clone(), instance.silence_hint()),
        };
        self.fail::<()>(STEP, format!("{target}: {result}"), hint);
    }

    /// Says for each file of a custom template that reads one of the records whether it has the address.
    pub fn files(&mut self, instances: &[Instance], confds: &[Confd]) {
        if instances.iter().all(|instance| instance.record.is_none()) {
            let text = "not checked: confd reports only on records of the layout `native`";
            if instances.iter().any(|instance| instance.is_read_by(confds)) {
                let hint = "services(), routes() and `service` skip such entries; for them, start the registrator with --layout native";
                return self.note_with_hint("file", text.to_owned(), hint);
            }
            return self.note("file", text);
        }
        if !instances.iter().any(|instance| instance.is_read_by(confds)) {
            return self.unread(confds);
        }
        let mut served = Served::default();
        confds.iter().for_each(|confd| served.add(confd));
        for confd in confds {
            for (name, listing) in &confd.listings {
                let full_name = format!("{}/{name}", confd.node);
                let is_read = |instance: &&Instance| {
                    listing.drains.covers(&instance.key)
                        || instance.is_in_frozen(&served, &full_name)
                };
                let read: Vec<&Instance> = instances.iter().filter(is_read).collect();
                if read.is_empty() {
                    continue;
                }
                let resource = (confd.resources.iter()).find(|resource| resource.name == *name);
                let file = match resource {
                    Some(resource) => format!("{} ({full_name})", resource.dest),
                    None => full_name,
                };
                if listing.is_proxy_gone {
                    self.fail::<()>(
                        "proxy",
                        format!("the proxy of {file} no longer runs"),
                        crate::own_proxies::STOPPED_HINT,
                    );
                }
                let is_stale = resource.is_some_and(|resource| self.stale_file(confd, resource));
                // The contents are those that the program runs on. The file may be newer.
                let file = if resource.is_some_and(crate::agents::is_refused) {
                    format!("the version of {file} that its program has loaded")
                } else {
                    file
                };
                match &listing.contents {
                    Some(contents) => self.contents(&file, contents, &read, is_stale),
                    None if is_stale => {}
                    None => self.note(
                        "file",
                        format!("{file} reads the service, but its confd does not report the addresses: it is starting, or has too many instances"),
                    ),
                }
            }
        }
    }

    /// Reports a resource whose last pass has failed, and returns whether it has.
    fn stale_file(&mut self, confd: &Confd, resource: &Resource) -> bool {
        let (node, name) = (&confd.node, &resource.name);
        let Some(failure) = &resource.failure else {
            if let Some(waiting) = &resource.waiting {
                let text = format!("{node}/{name} {waiting}");
                self.note_with_hint("file", text, crate::agents::HELD_HINT);
                return true;
            }
            if resource.state == "waiting" {
                let text =
                    format!("{node}/{name} waits for its keys, or its program has not started");
                let hint = "under --exec, the program waits for all files; `muster agents` shows the one that fails";
                self.note_with_hint("file", text, hint);
            }
            return false;
        };
        let hint = if resource.reload_due {
            crate::own_proxies::STOPPED_HINT
        } else if failure.instances_current {
            "the file's instances are current, but one with a new service, route, tag or attribute waits until that is fixed"
        } else {
            "the file is not updated until that is fixed; confd's log has the whole error"
        };
        self.note_with_hint(
            "file",
            format!(
                "{node}/{name} fails to {}: {}",
                failure.step, failure.message
            ),
            hint,
        );
        true
    }

    fn contents(&mut self, file: &str, contents: &Contents, read: &[&Instance], is_stale: bool) {
        let [mut present, mut relayed, mut unusable, mut missing] = [const { Vec::new() }; 4];
        for instance in read {
            let (key, name) = (&instance.key, instance.name());
            let described = format!("{name} at {}", instance.address);
            match contents.addresses.get(key) {
                Some(address) if *address == instance.address => present.push(described),
                Some(address) => self.warn(
                    "file",
                    format!("{file} lists {name} at {address}, which is not its record's address"),
                ),
                None if contents.relay_addresses.contains_key(key) => present.push(format!(
                    "{name} at the relay's address {}",
                    contents.relay_addresses[key]
                )),
                None if contents.relayed.contains(key) => relayed.push(described),
                None if contents.unusable.contains(key) => unusable.push(described),
                None => missing.push(described),
            }
        }
        if !present.is_empty() {
            self.pass("file", format!("{file} lists {}", listed(present)));
        }
        if !relayed.is_empty() {
            let text = format!(
                "{file} does not list the relay's address of {}",
                listed(relayed)
            );
            self.note("file", text);
        }
        if !unusable.is_empty() {
            let text = format!(
                "{file} leaves out {}: confd cannot use the address on its host, and its log says why",
                listed(unusable)
            );
            self.note_with_hint("file", text, OTHER_HOST_HINT);
        }
        if !missing.is_empty() {
            let text = format!("{file} does not list {}", listed(missing));
            if is_stale {
                self.warn("file", text);
            } else {
                let hint = "if it should, check the names, tags and states that its template selects, and whether confd's log calls the service protected; confd's status may be 3 s old, and only ADDRESS:PORT is recognised";
                self.note_with_hint("file", text, hint);
            }
        }
    }

    /// No file reads the records.
    fn unread(&mut self, confds: &[Confd]) {
        if confds.is_empty() {
            let text = "no confd reports to this store";
            return self.note("file", text);
        }
        let listings = confds.iter().flat_map(|confd| confd.listings.values());
        let prefixes: BTreeSet<&String> = listings
            .flat_map(|listing| &listing.drains.prefixes)
            .collect();
        let mut text = "no custom template reads this service".to_owned();
        if !prefixes.is_empty() {
            text = format!("{text}; they read {}", listed(prefixes));
        }
        let hint = "check the service's name in your template, and `keys` in its resource; the built-in proxy needs the label muster.route";
        self.note_with_hint("file", text, hint);
        // A template that has never rendered has not said what it reads.
        for confd in confds {
            for resource in &confd.resources {
                let listing = confd.listings.get(&resource.name);
                let has_read = listing.is_some_and(|listing| !listing.drains.prefixes.is_empty());
                if resource.proxy.is_none() && !has_read {
                    self.stale_file(confd, resource);
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "instances_tests.rs"]
mod tests;
