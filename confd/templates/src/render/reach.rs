//! Pure: Gives other hosts' instances the addresses of the relay, and marks them as down if this host cannot reach them.
//! `relayed.rs` chooses those addresses, and `catalog::reach` has the rules for all others.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use catalog::fleet::Role;
use catalog::reach::{Network, Place, Refusal, Source, Standing};
use catalog::record::{Record, State};
use catalog::relay::Address;

use crate::render::engine::Host;
use crate::render::fleet::Fleet;
use crate::render::instances::{Instance, InstancesRead};
use crate::render::records::{Folder, Reachability};
use crate::render::relayed::{Drained, Path, Relayed, Way};
use crate::render::tree::Registration;

const RELAY_HINT: &str = "; add `reach: fleet` to the resource to reach all TCP ports";

/// What one render has left out.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// `None` leaves nothing out.
    pub host: Option<Arc<dyn Host>>,
    pub fleet: Option<Arc<Fleet>>,
    pub way: Way,
    /// Present if `way` leads through the relay, and this host can use it.
    pub relayed: Option<Relayed>,
    /// Without records for the built-in proxy, whose routes report its drains.
    pub instances: InstancesRead,
    /// Read at the first record of another host, because listing interfaces is slow on a host with many containers.
    networks: OnceLock<Arc<[Network]>>,
    /// Read once, because that takes system calls.
    place: OnceLock<Arc<Place>>,
    /// The networks, by the node of the records.
    pub unreachable: BTreeMap<String, BTreeSet<String>>,
    /// See [`catalog::agent::Proxy::reached`].
    pub reached: BTreeSet<(String, String)>,
    /// The last marking's instances that are draining or in maintenance, each with whether this host connects to its
    /// address. A drain waits until each front end confirms it.
    drained: BTreeMap<SocketAddr, bool>,
}

impl Reach {
    /// The drained addresses that this host connects to, and the others.
    pub(crate) fn drained(&self) -> (BTreeSet<SocketAddr>, BTreeSet<SocketAddr>) {
        self.drained.keys().partition(|one| self.drained[*one])
    }

    /// If [`Reach::mark`] would change no record of these folders, has its effect without looking at each record, and returns true.
    pub(crate) fn pass_plain(&mut self, folders: &[Arc<Folder>]) -> bool {
        let is_alone =
            self.fleet.is_none() && self.relayed.is_none() && self.unreachable.is_empty();
        if !is_alone || !folders.iter().all(|folder| self.is_plain(folder)) {
            return false;
        }
        let drained = folders.iter().flat_map(|folder| &folder.drained);
        self.drained = drained.map(|address| (*address, true)).collect();
        if !self.way.is_built_in() {
            for folder in folders {
                self.instances.records.add(folder.instances());
            }
        }
        true
    }

    /// Whether a host outside a fleet may use all addresses in the folder. The folder keeps the answer.
    fn is_plain(&self, folder: &Folder) -> bool {
        let Some(place) = self.place() else {
            return !folder.list.records().any(Record::is_unpublished);
        };
        let mut known = folder.reachability.lock();
        if let Some(known) = &*known
            && known.place == *place
            && (known.networks.as_ref()).is_none_or(|networks| networks == self.networks())
        {
            return known.is_plain;
        }
        let needs_networks = Cell::new(false);
        let networks = || {
            needs_networks.set(true);
            &self.networks()[..]
        };
        let is_plain = folder.list.records().all(|record| {
            let source = Source::of(record);
            let is_usable = |address| {
                place
                    .refusal(source, Standing::Alone, address, networks)
                    .is_none()
            };
            !record.is_unpublished()
                && is_usable(record.address)
                && record.addresses.iter().all(|one| is_usable(one.address))
        });
        *known = Some(Reachability {
            place: place.clone(),
            networks: needs_networks.get().then(|| self.networks().clone()),
            is_plain,
        });
        is_plain
    }

    fn place(&self) -> Option<&Arc<Place>> {
        let host = self.host.as_ref()?;
        Some(self.place.get_or_init(|| Arc::new(host.place())))
    }

    fn networks(&self) -> &Arc<[Network]> {
        let read = || self.host.iter().flat_map(|host| host.networks()).collect();
        self.networks.get_or_init(read)
    }

    /// Returns a note for each host or network that it leaves out. `prefix` turns their paths into keys of the store.
    /// `is_named` says whether the template has asked for these records in particular.
    pub(crate) fn mark(
        &mut self,
        found: &mut Vec<Registration>,
        prefix: &str,
        is_named: bool,
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let place = self.place().cloned();
        let fleet = self.fleet.clone();
        let fleet = fleet.as_deref();
        let paths = match &mut self.relayed {
            Some(relayed) => relayed.paths(&Vec::from_iter(found.iter().map(|one| &*one.record))),
            None => vec![Path::Direct; found.len()],
        };
        let mut closed = BTreeMap::new();
        self.drained.clear();
        for (mut one, mut path) in std::mem::take(found).into_iter().zip(paths) {
            let record = &mut one.record;
            let is_drained = matches!(record.state, State::Draining | State::Maintenance);
            let address = SocketAddr::new(record.address, record.port);
            let is_hidden =
                path == Path::Direct && self.hides(record) && !(is_named && self.is_here(record));
            if is_hidden {
                let is_other = fleet.is_some_and(|fleet| fleet.is_other(&record.node, 0));
                closed.extend(self.closed_note(record).filter(|_| is_other));
                path = Path::Closed;
            }
            match &path {
                Path::Relay(Address::Unix(socket)) => {
                    one.socket = Some(socket.to_string_lossy().into_owned());
                }
                Path::Relay(Address::Tcp(loopback)) => {
                    let record = Arc::make_mut(record);
                    (record.address, record.port) = (loopback.ip(), loopback.port());
                    record.addresses = vec![loopback.ip().into()];
                }
                Path::Closed => Arc::make_mut(record).state = State::Down,
                Path::Direct => {
                    let standing = fleet.map_or(Standing::Alone, |fleet| {
                        fleet.standing(&record.node, one.created)
                    });
                    let place = place.as_ref();
                    if let Some(refusal) = place.and_then(|at| self.narrow(record, at, standing)) {
                        (Arc::make_mut(record).state, path) = (State::Down, Path::Closed);
                        match refusal {
                            Refusal::Unpublished => closed.extend(self.closed_note(record)),
                            Refusal::Local(network) => {
                                notes.extend(self.local_note(record, &network.to_string()));
                            }
                        }
                    }
                }
            }
            let key = [prefix, &one.key].concat();
            // An earlier call may have named it.
            if !self.way.is_built_in() && !(is_hidden && self.instances.records.get(&key).is_some())
            {
                let instance = Instance {
                    address: (path != Path::Closed)
                        .then(|| SocketAddr::new(record.address, record.port)),
                    is_drained,
                    is_relayed: matches!(path, Path::Relay(_)),
                };
                self.instances.records.insert(key.clone(), instance);
            }
            if is_drained {
                *self.drained.entry(address).or_default() |= path == Path::Direct;
                if let Some(relayed) = &mut self.relayed {
                    relayed.read.drained.insert(key, Drained { address, path });
                }
            }
            found.extend((!is_hidden).then_some(one));
        }
        for Registration { record, .. } in found.iter() {
            let networks = self.unreachable.get(&record.node).into_iter().flatten();
            let mut networks = networks.flat_map(|text| text.parse::<ipnet::IpNet>());
            if record.state != State::Down
                && networks.any(|one| one.contains(&record.address.to_canonical()))
            {
                self.reached
                    .insert((record.name.clone(), record.instance.clone()));
            }
        }
        notes.extend(closed.into_iter().map(|(node, hint)| {
            format!("instances on {node:?} are left out: this host reaches only the ports that are published there{hint}")
        }));
        notes
    }

    /// Confirms the drain of a record that the template does not get, and that needs no relay.
    pub(crate) fn pass_over(&mut self, stored: &Registration, prefix: &str) {
        let (key, instance) = (
            [prefix, &stored.key].concat(),
            Instance::plain(&stored.record),
        );
        if !instance.is_drained || self.instances.records.get(&key).is_some() {
            return;
        }
        if let Some(relayed) = &mut self.relayed {
            let (address, path) = (
                (stored.record.address, stored.record.port).into(),
                Path::Closed,
            );
            relayed
                .read
                .drained
                .insert(key.clone(), Drained { address, path });
        }
        self.instances.records.insert(
            key,
            Instance {
                address: None,
                ..instance
            },
        );
    }

    /// Like [`Reach::mark`] for records that are read as plain keys, to which the relay does not lead. Returns those that this
    /// host sees differently, by their paths, and the notes.
    pub(crate) fn mark_plain(
        &mut self,
        folder: &Folder,
        prefix: &str,
    ) -> (BTreeMap<String, Arc<Record>>, BTreeSet<String>) {
        let (mut changed, mut notes) = (BTreeMap::new(), BTreeSet::new());
        let place = self.place().cloned();
        let Some(place) = place.filter(|_| self.fleet.is_some() || !self.is_plain(folder)) else {
            return (changed, notes);
        };
        for stored in folder
            .registrations()
            .filter(|stored| !stored.record.is_unpublished())
        {
            let mut record = stored.record.clone();
            let standing = (self.fleet.as_deref()).map_or(Standing::Alone, |fleet| {
                fleet.standing(&record.node, stored.created)
            });
            if self.narrow(&mut record, &place, standing).is_some() {
                let instance = Instance {
                    address: None,
                    ..Instance::plain(&record)
                };
                let key = [prefix, &stored.key].concat();
                if self.instances.records.get(&key).is_none() {
                    self.instances.records.insert(key, instance);
                }
                Arc::make_mut(&mut record).state = State::Down;
                notes.insert(format!(
                    "instances on {:?} are read as down: their addresses do not lead to them from this host; publish their \
                     ports, or in a fleet use `services` with `reach: fleet`",
                    record.node
                ));
            }
            if record != stored.record {
                changed.insert(stored.key.clone(), record);
            }
        }
        (changed, notes)
    }

    /// Whether a record that the relay does not lead to is skipped, as if the port had not been registered.
    fn hides(&self, record: &Record) -> bool {
        record.is_unpublished() && !self.relayed.as_ref().is_some_and(|one| one.is_own(record))
    }

    /// Whether a record is of this host, whose name in records may differ from the kernel's.
    pub(crate) fn is_here(&self, record: &Record) -> bool {
        let is_other = (self.fleet.as_ref()).is_some_and(|fleet| fleet.is_other(&record.node, 0));
        self.place().is_some_and(|place| match &place.granted_on {
            Some(host) => *host == record.node,
            None => {
                !is_other
                    && place.is_elsewhere(
                        Source::of(record),
                        record.address,
                        || &self.networks()[..],
                    ) == Some(false)
            }
        })
    }

    /// The node of a record whose port is not published, and the end of the note; `None` if another note has the reason.
    fn closed_note(&self, record: &Record) -> Option<(String, &'static str)> {
        let fleet = self.fleet.as_deref();
        let has_relay = fleet.is_none() || self.has_relay_to(record);
        let is_listed = fleet.is_none_or(|fleet| fleet.hosts().any(|one| one.name == record.node));
        let hint = match self.way {
            Way::Loopback if is_listed => return None,
            Way::Direct if has_relay => RELAY_HINT,
            _ => "",
        };
        Some((record.node.clone(), hint))
    }

    fn has_relay_to(&self, record: &Record) -> bool {
        let fleet = self.fleet.as_deref();
        fleet.is_some_and(|fleet| is_member(fleet) && fleet.relay(record).is_some())
    }

    /// The note for the first record of a node in this network.
    fn local_note(&mut self, record: &Record, network: &str) -> Option<String> {
        let is_relayable = matches!(self.way, Way::Direct) && self.has_relay_to(record);
        let hint = if is_relayable { RELAY_HINT } else { "" };
        let networks = self.unreachable.entry(record.node.clone()).or_default();
        networks.insert(network.to_owned()).then(|| {
            format!(
                "the containers of {} in {network} are left out: that is a local network, whose addresses \
                 mean other containers on other hosts{hint}",
                record.node
            )
        })
    }

    /// Reduces a record to the addresses that this host may use, or leaves it as it is and says why it is of no use.
    fn narrow(
        &self,
        record: &mut Arc<Record>,
        place: &Place,
        standing: Standing<'_>,
    ) -> Option<Refusal> {
        let networks = || &self.networks()[..];
        let refusal = |address| place.refusal(Source::of(record), standing, address, networks);
        let preferred = refusal(record.address);
        if preferred.is_none()
            && record
                .addresses
                .iter()
                .all(|one| refusal(one.address).is_none())
        {
            return None;
        }
        let mut usable = record.addresses.clone();
        usable.retain(|one| refusal(one.address).is_none());
        match (preferred, usable.first()) {
            (Some(Refusal::Unpublished), Some(first)) => {
                Arc::make_mut(record).address = first.address;
            }
            (None, Some(_)) => {}
            // A container's other addresses are on the same bridge.
            _ => return preferred,
        }
        if record.addresses != usable {
            Arc::make_mut(record).addresses = usable;
        }
        None
    }
}

fn is_member(fleet: &Fleet) -> bool {
    fleet.own().is_some_and(|own| own.role == Role::Member)
}
