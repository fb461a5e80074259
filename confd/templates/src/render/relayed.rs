//! Pure: The local addresses at which this host's relay stands for other hosts' instances, and the listeners that one
//! render needs. `reach.rs` puts the addresses into the records, and `system/relay.rs` hands the listeners to the relay.
//!
//! The addresses are derived and never stored, so `confd render` prints the same ones, and an old file cannot lead to
//! another instance. If one is taken, confd renders again before it stages the file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use catalog::fleet::Role;
use catalog::record::{Proto, Record};
use catalog::relay::{Address, Destination, Listener, Listeners, Target, logins_of};
use catalog::route::Route;

use crate::render::engine::Host;
use crate::render::fleet::Fleet;
use crate::render::hash::ContentHash;

/// A socket's path has at most 107 bytes (unix(7)), and its name takes 21 of them.
const FOLDER_BYTES_MAX: usize = 86;
/// 80 bits: no label can be made to give the name of another service's group.
const GROUP_CHARS: usize = 20;

/// The addresses on which the relay cannot listen, each with the reason.
pub type Unbound = BTreeMap<Address, String>;

/// What the instances of a group share: the service, the port of a login service, and the routes.
type GroupKey<'a> = (&'a str, Option<u16>, &'a [Route]);

/// How the file of a resource leads to the instances of other hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Way {
    /// `reach: host`: at the addresses in their records, where those are valid on this host.
    #[default]
    Direct,
    /// `reach: fleet`: at loopback addresses of the relay.
    Loopback,
    /// The built-in proxy: at Unix sockets of the relay in this folder.
    Sockets(PathBuf),
}

/// The way to one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Path {
    /// Not through the relay.
    Direct,
    Relay(Address),
    /// Through the relay, which has no address for it.
    Closed,
}

/// What a drain waits for at one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drained {
    /// The address in its record.
    pub address: SocketAddr,
    pub path: Path,
}

/// The part of a render that concerns the relay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelayRead {
    pub listeners: BTreeMap<Address, Listener>,
    /// Those of `listeners` whose instances were left out, because the relay could not listen.
    pub closed: BTreeSet<Address>,
    /// See [`Listeners::groups`].
    pub groups: BTreeMap<String, Vec<Target>>,
    /// See [`catalog::agent::Drains::prefixes`].
    pub prefixes: BTreeSet<String>,
    /// The instances that are draining or in maintenance, by their keys in the store.
    pub drained: BTreeMap<String, Drained>,
}

impl Way {
    /// Whether it is that of the built-in proxy.
    pub fn is_built_in(&self) -> bool {
        matches!(self, Self::Sockets(_))
    }
}

impl RelayRead {
    pub fn merge(&mut self, other: Self) {
        self.listeners.extend(other.listeners);
        self.closed.extend(other.closed);
        self.groups.extend(other.groups);
        self.prefixes.extend(other.prefixes);
        self.drained.extend(other.drained);
    }

    /// The content of the resource's file for the relay.
    pub fn to_table(&self) -> Listeners {
        Listeners {
            listeners: self.listeners.values().cloned().collect(),
            groups: self.groups.clone(),
        }
    }
}

/// The relay as one render uses it.
#[derive(Debug)]
pub(crate) struct Relayed {
    fleet: Arc<Fleet>,
    /// The name of this host.
    node: String,
    way: Way,
    unbound: Arc<Unbound>,
    pub read: RelayRead,
    /// The reasons for instances that it does not lead to.
    pub notes: BTreeSet<String>,
}

impl Relayed {
    /// `Err` is a note that says why the resource cannot have the way that it asks for.
    pub(crate) fn new(
        way: &Way,
        fleet: Option<Arc<Fleet>>,
        host: &dyn Host,
    ) -> Result<Option<Self>, String> {
        let own = fleet.as_ref().and_then(|fleet| fleet.own());
        match (way, own) {
            (Way::Direct, _) | (Way::Sockets(_), None) => return Ok(None),
            (Way::Sockets(_), Some(own)) if own.role == Role::Worker => return Ok(None),
            (Way::Sockets(folder), _) => check_folder(&folder.to_string_lossy())?,
            (Way::Loopback, _) => {
                let problem = match (own, host.relay_problem()) {
                    _ if fleet.is_none() => Some(
                        "this host is in no fleet, or --data-dir is not that of muster up"
                            .to_owned(),
                    ),
                    (Some(own), _) if own.role == Role::Worker => {
                        Some("this host is a worker".to_owned())
                    }
                    (_, Some(problem)) => Some(problem),
                    (None, None) => Some("the fleet does not list this host".to_owned()),
                    (Some(_), None) => None,
                };
                if let Some(problem) = problem {
                    return Err(format!("`reach: fleet` has no effect: {problem}"));
                }
            }
        }
        let node = own.map(|own| own.name.clone());
        Ok(fleet.zip(node).map(|(fleet, node)| Self {
            fleet,
            node,
            way: way.clone(),
            unbound: host.unbound(),
            read: RelayRead::default(),
            notes: BTreeSet::new(),
        }))
    }

    /// The way to each record. The records must include all instances of their services.
    pub(crate) fn paths(&mut self, records: &[&Record]) -> Vec<Path> {
        let mut nodes = BTreeMap::<&str, BTreeSet<&str>>::new();
        for record in records.iter().filter(|one| takes_traffic(one)) {
            nodes.entry(&record.name).or_default().insert(&record.node);
        }
        let logins = Logins::new(records);
        let is_built_in = self.way.is_built_in();
        let (mut members, mut last_group) = (Vec::new(), None);
        let paths = records.iter().map(|&record| {
            let is_usable = record.proto == Proto::Tcp
                && (!is_built_in || !record.routes.is_empty() || logins.may_use(record));
            // A route finds a login service without a container by the port in its record, which must therefore stay.
            if !is_built_in && record.container.is_none() && logins.may_use(record) {
                return Path::Direct;
            }
            let is_remote = self.fleet.relay(record).is_some();
            let is_known = is_remote || record.node == self.node;
            let group = (is_built_in && is_usable && is_known && !logins.singles_out(record))
                .then(|| group_of(record, logins.may_use(record), &mut last_group));
            let target = Target::of(record);
            if let Some(group) = group.clone().filter(|_| takes_traffic(record)) {
                members.push((group, record.priority, target.clone()));
            }
            match (is_remote, is_usable) {
                (true, true) => {
                    for login in logins_of(record).filter(|_| is_built_in) {
                        self.listen(&login, Target::of(&login), None, false);
                    }
                    let mut others = nodes.get(&*record.name).into_iter().flatten();
                    self.listen(
                        record,
                        target,
                        group,
                        others.any(|node| *node != record.node),
                    )
                }
                (true, false) if is_built_in => Path::Closed,
                (true, false) => {
                    self.explain_direct();
                    Path::Direct
                }
                (false, _) => Path::Direct,
            }
        });
        let paths = paths.collect();
        members.sort();
        members.dedup();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (group, _, target) in members {
            groups.entry(group).or_default().push(target);
        }
        self.read.groups.extend(groups);
        paths
    }

    pub(crate) fn is_own(&self, record: &Record) -> bool {
        record.node == self.node
    }

    /// Lists the record's address. One that is unbound stays in the list, so that the relay tries it again.
    fn listen(
        &mut self,
        record: &Record,
        target: Target,
        group: Option<String>,
        has_alternative: bool,
    ) -> Path {
        let address = match &self.way {
            Way::Sockets(folder) => Address::Unix(folder.join(&target.instance)),
            _ => Address::Tcp(target.loopback(self.fleet.own_key())),
        };
        let listener = Listener {
            address: address.clone(),
            destination: Destination::Instance(target),
            group,
            has_alternative,
        };
        self.read.listeners.insert(address.clone(), listener);
        let Some(reason) = self.unbound.get(&address) else {
            return Path::Relay(address);
        };
        self.notes.insert(format!(
            "instance {} is left out: the relay cannot listen on {address}: {reason}",
            record.instance
        ));
        self.read.closed.insert(address);
        Path::Closed
    }

    /// Notes why `reach: fleet` does not lead to another host's record.
    fn explain_direct(&mut self) {
        if self.way == Way::Loopback {
            let note = "`reach: fleet` has no effect on other hosts' ports that are not TCP; publish them there";
            self.notes.insert(note.to_owned());
        }
    }
}

/// The names without a dot that routes give for their login services, in lower case. A name with a dot is a route.
struct Logins(BTreeSet<String>);

impl Logins {
    fn new(records: &[&Record]) -> Self {
        let routes = records.iter().flat_map(|record| &record.routes);
        let logins = routes.filter_map(|route| route.options.access.login());
        let names = logins.map(|login| login.host.to_ascii_lowercase());
        Self(names.filter(|name| !name.contains('.')).collect())
    }

    fn has(&self, name: &str) -> bool {
        !self.0.is_empty() && self.0.contains(&name.to_ascii_lowercase())
    }

    fn may_use(&self, record: &Record) -> bool {
        self.has(&record.name) || self.singles_out(record)
    }

    /// Whether a route may mean this container and not its whole service. No other instance may then answer for it.
    fn singles_out(&self, record: &Record) -> bool {
        let container = record.container.as_ref();
        container.is_some_and(|one| {
            self.has(&one.name) || one.service.as_deref().is_some_and(|name| self.has(name))
        })
    }
}

fn takes_traffic(record: &Record) -> bool {
    record.takes_traffic() && record.proto == Proto::Tcp
}

/// Equal for instances that may stand in for each other. A route takes any port, and a login only the one that it names.
/// `last` keeps the previous result, because the instances of a service follow each other.
fn group_of<'a>(
    record: &'a Record,
    is_login: bool,
    last: &mut Option<(GroupKey<'a>, String)>,
) -> String {
    let container = record.container.as_ref();
    let port = is_login.then(|| container.map_or(record.port, |one| one.port));
    let key = (record.name.as_str(), port, &record.routes[..]);
    if let Some((_, name)) = last.as_ref().filter(|(known, _)| *known == key) {
        return name.clone();
    }
    // Cannot fail: all map keys of a route are strings.
    let text = serde_json::to_vec(&key).unwrap_or_default();
    let mut name = ContentHash::of(&text).to_string();
    name.truncate(GROUP_CHARS);
    *last = Some((key, name.clone()));
    name
}

/// A proxy's configuration names each socket without quotes.
fn check_folder(folder: &str) -> Result<(), String> {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "/._-".contains(char);
    match folder.len() <= FOLDER_BYTES_MAX && folder.chars().all(is_plain) {
        true => Ok(()),
        false => Err(format!(
            "this proxy reaches only the published ports of other hosts: the path {folder} must be at most \
             {FOLDER_BYTES_MAX} letters, digits and /._-; choose another --data-dir"
        )),
    }
}

#[cfg(test)]
#[path = "relayed_tests.rs"]
mod tests;
