//! The service behind a socket: which records it means, and which of them get connections.
//! Hosts, `muster grant` and `muster explain` judge by the same rules.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::fleet::Host;
use crate::merged;
use crate::record::{Proto, Record, State};
use crate::single::{Holder, Holders};

/// With the mount, a port and the ending, a socket's path stays below the kernel's 108 bytes.
const NAME_BYTES_MAX: usize = 80;

/// `NAME` or `NAME:PORT`, with the port inside the container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Service {
    pub name: String,
    pub port: Option<u16>,
}

/// Why a record gets no connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Exclusion {
    #[error(
        "its name comes only from its image, which unrelated containers may share; name it with the label muster.name"
    )]
    Unnamed,
    #[error("its container has several ports; choose one, as in {0}")]
    SeveralPorts(Service),
    #[error(
        "{0} is a worker whose invitation does not name the service; invite it with `muster invite --worker --services {1}`"
    )]
    NotInvited(String, String),
    #[error("{0} is not a host of this fleet; register it there through a grant with --register")]
    UnknownHost(String),
    #[error("its host {0} is silent")]
    Silent(String),
    #[error("its state is {0}")]
    NotUp(State),
    #[error("its weight is 0")]
    NoWeight,
    #[error("it is a second copy of a single service, which belongs to {0}")]
    SecondCopy(Holder),
    /// `db` and `db-3306` may be copies with different ports. A refused call does less harm than a write to the wrong one.
    #[error(
        "it counts as a second copy of a single service, which belongs to {1}; if it is another service, grant and link it as {0} instead"
    )]
    SimilarName(Box<Service>, Holder),
    #[error("it has the port {0}")]
    OtherPort(u16),
    #[error("its port is not TCP")]
    NotTcp,
}

/// What decides where an instance counts.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// Empty outside a fleet.
    pub hosts: Vec<Host>,
    pub holders: Holders,
    /// The hosts that do not answer the leader. A relay leaves this empty: it knows best which hosts it reaches.
    pub silent: BTreeSet<String>,
}

/// A record of a service, and why it gets no connections.
pub type Verdict<'a> = (&'a Record, Option<Exclusion>);

pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "a service's name of {} bytes is too long for the path of its socket; give it a label muster.name of at most {NAME_BYTES_MAX}",
            name.len()
        ));
    }
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    match name.starts_with(|char: char| char.is_ascii_alphanumeric()) && name.chars().all(is_plain)
    {
        true => Ok(()),
        false => Err(format!(
            "{name:?} is not the name of a service: use letters, digits, dashes, dots and underscores"
        )),
    }
}

/// The port at which an instance itself listens.
#[must_use]
pub fn inner_port(record: &Record) -> u16 {
    record
        .container
        .as_ref()
        .map_or(record.port, |one| one.port)
}

impl Service {
    /// The name of its socket in a grant's folder. It has no colon, at which nginx would end the path.
    #[must_use]
    pub fn file(&self) -> String {
        format!("{self}.sock").replace(':', "-")
    }

    /// Whether the record has this name. The registrator adds the port to the name if a container has several.
    #[must_use]
    pub fn names(&self, record: &Record) -> bool {
        let rest = record.name.strip_prefix(&self.name);
        rest.is_some_and(|rest| rest.is_empty() || rest == format!("-{}", inner_port(record)))
    }

    /// The names under which the instances that get its connections may be registered.
    pub fn registered_names(&self) -> impl Iterator<Item = String> {
        let with_port = self.port.map(|port| format!("{}-{port}", self.name));
        std::iter::once(self.name.clone()).chain(with_port)
    }

    #[must_use]
    pub fn leads_to(&self, name: &str) -> bool {
        name.starts_with(&self.name) && self.registered_names().any(|one| one == name)
    }

    #[must_use]
    pub fn holder<'a>(&self, holders: &'a Holders) -> Option<&'a Holder> {
        self.registered_names().find_map(|name| holders.get(&name))
    }

    /// Judges the records that have this name.
    /// Outside a fleet, only the host `own` counts, if that is known.
    pub fn judge<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
        places: &Places,
        own: Option<&str>,
    ) -> Vec<Verdict<'a>> {
        let holder = self.holder(&places.holders);
        // A `db-3307` in another place says nothing about why the single service `db` is not reached.
        let is_unrelated = |record: &Record| {
            self.port.is_none()
                && record.name != self.name
                && holder.is_some_and(|one| *one != Holder::of(record))
        };
        let named = records.into_iter().filter(|record| self.names(record));
        let named = Vec::from_iter(named.filter(|record| !is_unrelated(record)));
        let verdict = |record: &&'a Record| {
            let checked = self
                .check_port(record, &named)
                .and_then(|()| check_host(record, &places.hosts, own))
                .and_then(|()| check_place(self, record, holder, places));
            (*record, checked.and_then(|()| check_instance(record)).err())
        };
        named.iter().map(verdict).collect()
    }

    fn check_port(&self, record: &Record, named: &[&Record]) -> Result<(), Exclusion> {
        let port = inner_port(record);
        let is_sibling = |other: &&Record| {
            let containers = other.container.as_ref().zip(record.container.as_ref());
            other.proto == Proto::Tcp
                && containers.is_some_and(|(other, own)| other.port != port && other.id == own.id)
        };
        match self.port {
            _ if record.proto != Proto::Tcp => Err(Exclusion::NotTcp),
            Some(wanted) if wanted != port => Err(Exclusion::OtherPort(port)),
            None if record.name != self.name
                || named
                    .iter()
                    .filter(|one| one.name == self.name)
                    .any(is_sibling) =>
            {
                Err(Exclusion::SeveralPorts(Self {
                    name: self.name.clone(),
                    port: Some(port),
                }))
            }
            _ => Ok(()),
        }
    }

    /// Why no instance gets connections, with the most useful reason.
    #[must_use]
    pub fn problem(&self, verdicts: &[Verdict<'_>]) -> Option<String> {
        match verdicts.iter().map(|(_, exclusion)| exclusion).min() {
            Some(exclusion) => Some(format!(
                "no instance of {self} gets connections: {}",
                exclusion.as_ref()?
            )),
            None => Some(format!(
                "no instance of {} is registered: it needs a running, healthy container with an exposed port and the label muster.name={0}; `docker ps --all` on its host shows one that has stopped",
                self.name
            )),
        }
    }
}

fn check_host(record: &Record, hosts: &[Host], own: Option<&str>) -> Result<(), Exclusion> {
    let node = || record.node.clone();
    match hosts
        .iter()
        .find(|host| host.name == record.node && !host.leaving)
    {
        None if hosts.is_empty() && own.is_none_or(|own| own == record.node) => Ok(()),
        None => Err(Exclusion::UnknownHost(node())),
        Some(host) if !host.is_trusted_with(&record.name) => {
            Err(Exclusion::NotInvited(node(), record.name.clone()))
        }
        Some(_) => Ok(()),
    }
}

fn check_place(
    service: &Service,
    record: &Record,
    holder: Option<&Holder>,
    places: &Places,
) -> Result<(), Exclusion> {
    match holder.filter(|one| **one != Holder::of(record)) {
        Some(holder) if places.holders.get(&record.name) == Some(holder) => {
            Err(Exclusion::SecondCopy(holder.clone()))
        }
        Some(holder) => {
            // The bare `db-3306` would need the same socket as `db:3306`.
            let port = (record.name != service.name).then(|| inner_port(record));
            let own = Service {
                name: record.name.clone(),
                port,
            };
            Err(Exclusion::SimilarName(own.into(), holder.clone()))
        }
        _ if places.silent.contains(&record.node) => Err(Exclusion::Silent(record.node.clone())),
        _ => Ok(()),
    }
}

fn check_instance(record: &Record) -> Result<(), Exclusion> {
    match record.state {
        _ if merged::has_image_name(record) && !record.is_named() => Err(Exclusion::Unnamed),
        _ if record.wait().is_some() => Err(Exclusion::Unnamed),
        State::Up if record.weight == 0 => Err(Exclusion::NoWeight),
        State::Up => Ok(()),
        state => Err(Exclusion::NotUp(state)),
    }
}

impl FromStr for Service {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (name, port) = text
            .split_once(':')
            .map_or((text, None), |(name, port)| (name, Some(port)));
        check_name(name)?;
        let number = |port: &str| {
            let number = port.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("{port:?} is not a port from 1 to 65535"))
        };
        Ok(Self {
            name: name.to_owned(),
            port: port.map(number).transpose()?,
        })
    }
}

impl TryFrom<String> for Service {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Service> for String {
    fn from(service: Service) -> Self {
        service.to_string()
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}
