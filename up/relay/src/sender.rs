//! Leads an accepted connection to its instance. Nothing is read from it before an instance has accepted, so another one
//! can stand in, and no byte is delivered twice.
//!
//! The streams to a silent host are ended, and sooner if the service has an instance elsewhere. A proxy sends new
//! requests over the connections that it keeps, and the relay cannot tell those from busy ones.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;

use catalog::grant::service::Service;
use catalog::relay::{Address, Hosts, Listener, Target};
use certs::identity::Identity;
use h2::{RecvStream, SendStream};
use http::StatusCode;
use tokio::io::{copy, copy_bidirectional};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use transport::Socket;

use crate::budget::{Budget, Counted, File};
use crate::entrances::Entrances;
use crate::instances::{BUSY, Instances};
use crate::limits::{
    ANSWER_TIMEOUT, LINK_SILENCE_TICKS_MAX, OFFER_TIMEOUT, OFFERS_MAX, PATIENCE_TICKS,
    RESET_DELAY_MAX, SILENT_TICKS,
};
use crate::link::Seat;
use crate::peer::Peer;
use crate::pipe::{Pipe, Resettable};
use crate::wire::Chunk;

pub(crate) struct Sender {
    identity: Rc<Identity>,
    instances: Rc<Instances>,
    pub(crate) budget: Rc<Budget>,
    hosts: watch::Receiver<Hosts>,
    /// The hosts that listeners lead to, and closed ones that still have links, each with its name.
    peers: RefCell<Vec<(String, Rc<Peer>)>>,
    pub(crate) groups: RefCell<BTreeMap<String, Vec<Target>>>,
    /// The instances that did not accept when they were last asked.
    refusing: RefCell<BTreeSet<String>>,
    pub(crate) entrances: Entrances,
}

/// A listener's entry, which its connections follow.
pub(crate) struct Way {
    pub(crate) entry: RefCell<Listener>,
    /// Notified when the target has refused a connection.
    pub(crate) refused: Notify,
    /// Whether it has left the table.
    pub(crate) is_lingering: Cell<bool>,
}

impl Way {
    /// Whether it leads to a whole service instead of one instance.
    pub(crate) fn is_entrance(&self) -> bool {
        self.entry.borrow().target.host.is_empty()
    }
}

/// A connection to an instance.
enum Opened {
    /// With whether the instance has reset the connection already.
    Here((Socket, bool), File),
    There(Seat, (SendStream<Chunk>, RecvStream)),
}

impl Sender {
    pub(crate) fn new(
        identity: Rc<Identity>,
        instances: Rc<Instances>,
        budget: Rc<Budget>,
        hosts: watch::Receiver<Hosts>,
    ) -> Self {
        Self {
            identity,
            instances,
            budget,
            hosts,
            peers: RefCell::default(),
            groups: RefCell::default(),
            refusing: RefCell::default(),
            entrances: Entrances::default(),
        }
    }

    /// Ends the streams to hosts that have left the table.
    pub(crate) fn cut_removed(&self) {
        let hosts = self.hosts.borrow();
        for (name, peer) in &*self.peers.borrow() {
            let entry = hosts.others.get(name);
            match entry.filter(|entry| entry.id == peer.entry.borrow().id) {
                Some(entry) => drop(peer.entry.replace(entry.clone())),
                None => peer.remove(),
            }
        }
    }

    /// Keeps links to the hosts of these targets.
    pub(crate) fn follow<'a>(&self, targets: impl Iterator<Item = &'a Target> + Clone) {
        self.cut_removed();
        let (hosts, mut peers) = (self.hosts.borrow(), self.peers.borrow_mut());
        let mut wanted = BTreeSet::from_iter(targets.clone().map(|one| &one.host));
        for (name, peer) in &*peers {
            if !peer.is_closed() && !wanted.remove(name) {
                peer.close();
            }
        }
        for name in wanted {
            if let Some(entry) = hosts.others.get(name) {
                let (identity, budget) = (Rc::clone(&self.identity), Rc::clone(&self.budget));
                let peer = Peer::start(name, entry.clone(), identity, budget);
                peers.push((name.clone(), peer));
            }
        }
        let mut refusing = self.refusing.borrow_mut();
        if !refusing.is_empty() {
            let ids = targets.filter(|one| refusing.contains(&one.instance));
            *refusing = ids.map(|one| one.instance.clone()).collect();
        }
    }

    pub(crate) fn peer(&self, host: &str) -> Option<Rc<Peer>> {
        let peers = self.peers.borrow();
        let mut all = peers.iter().rev();
        let (_, peer) = all.find(|(name, peer)| name == host && !peer.is_closed())?;
        Some(Rc::clone(peer))
    }

    /// The hosts with links, or to which it wants one.
    pub(crate) fn peers(&self) -> Vec<(String, Rc<Peer>)> {
        let mut peers = self.peers.borrow_mut();
        peers.retain(|(_, peer)| !peer.has_ended());
        peers.clone()
    }

    /// Carries a connection until it ends. One that no instance accepts is reset.
    pub(crate) async fn carry(self: Rc<Self>, socket: Socket, way: Rc<Way>, _file: File) {
        // Without it, replies are only later.
        let _ = socket.set_nodelay();
        socket.set_resets(true);
        let Ok(Some(opened)) = Box::pin(timeout(OFFER_TIMEOUT, self.offer(&way))).await else {
            return;
        };
        // A proxy would go on sending requests over a connection that it keeps.
        let patience = || match way.entry.borrow().has_alternative {
            true => SILENT_TICKS,
            false => PATIENCE_TICKS,
        };
        self.copy(socket, opened, patience).await;
    }

    /// Carries a connection to any instance of an entrance's service, until it ends or the entrance leaves the table.
    pub(crate) async fn enter(
        self: Rc<Self>,
        socket: impl Resettable,
        address: Address,
        _file: File,
    ) -> Option<()> {
        let (all, Address::Unix(path)) = (&self.entrances, address) else {
            return None;
        };
        let entrance = all.table.borrow().entrances.get(&path)?.clone();
        let (name, count_max) = (entrance.to_string(), self.budget.grant_connections_max());
        let fail = |reason: String| {
            self.budget.warn(format!(
                "the relay closed a connection through the grant {name}: {reason}"
            ));
            all.failures.borrow_mut().insert(name.clone(), reason);
        };
        let counted = all.by_grant.count(entrance.grant.clone(), count_max);
        let _grant = counted
            .map_err(|_| {
                fail(format!(
                    "a grant may have {count_max} open connections on a host"
                ));
            })
            .ok()?;
        let carry = async {
            let offered =
                Box::pin(timeout(OFFER_TIMEOUT, self.offer_to_any(&entrance.service))).await;
            match offered.unwrap_or_else(|_| Err(Some("no instance answered in time".to_owned()))) {
                Ok((opened, _instance)) => {
                    all.failures.borrow_mut().remove(&name);
                    let _entrance = all.by_entrance.count(name.clone(), usize::MAX);
                    // A database session outlasts a short gap in the network.
                    self.copy(socket, opened, || LINK_SILENCE_TICKS_MAX).await;
                }
                Err(reason) => reason.into_iter().for_each(fail),
            }
        };
        let mut table = all.table.subscribe();
        tokio::select! {
            // Cancelling it resets both ends, which is the purpose.
            () = carry => Some(()),
            _ = table.wait_for(|table| !table.entrances.contains_key(&path)) => None,
        }
    }

    /// The error describes the last refusal; `None` if there was no instance to ask.
    async fn offer_to_any(
        &self,
        service: &Service,
    ) -> Result<(Opened, Option<Counted<'_>>), Option<String>> {
        let (mut tried, mut failure) = (Vec::new(), None);
        loop {
            let is_usable = |one: &Target| !tried.contains(one) && self.is_alive(&one.host);
            let random = RandomState::new().hash_one(());
            let chosen = self
                .entrances
                .table
                .borrow()
                .choose(service, &self.hosts.borrow().own, is_usable, random)
                .cloned();
            let target = chosen.ok_or(failure)?;
            let counted = self
                .entrances
                .by_instance
                .count(target.instance.clone(), usize::MAX)
                .ok();
            let cause = match self.open(&target).await {
                Ok(opened) => return Ok((opened, counted)),
                Err(Some(StatusCode::BAD_GATEWAY)) => {
                    "did not accept it; check that it listens on all addresses of its container"
                }
                Err(Some(StatusCode::FORBIDDEN)) => "is not granted to this worker",
                Err(Some(BUSY)) => "has too many connections",
                Err(Some(_)) => "has stopped",
                Err(None) => "was not reached",
            };
            failure = Some(format!("the instance on {} {cause}", target.host));
            tried.push(target);
        }
    }

    fn is_alive(&self, host: &str) -> bool {
        *host == self.hosts.borrow().own || self.peer(host).is_some_and(|one| !one.is_dead())
    }

    /// `patience` gives the ticks of silence after which a connection to another host ends.
    async fn copy(&self, mut socket: impl Resettable, opened: Opened, patience: impl Fn() -> u32) {
        match opened {
            Opened::Here((mut instance, true), _file) => {
                // The reset follows the data that came before it.
                let _ = Box::pin(timeout(RESET_DELAY_MAX, copy(&mut instance, &mut socket))).await;
            }
            Opened::Here((mut instance, false), _file) => {
                let copied = Box::pin(copy_bidirectional(&mut socket, &mut instance)).await;
                socket.set_resets(copied.is_err());
                instance.set_resets(copied.is_err());
            }
            Opened::There(seat, stream) => {
                let mut pipe = Pipe::new((socket, false), stream, self.budget.share());
                tokio::select! {
                    // Cancelling it resets both ends, which is the purpose.
                    () = pipe.run() => {}
                    () = seat.silent_for(patience) => {}
                }
            }
        }
    }

    async fn offer(&self, way: &Way) -> Option<Opened> {
        let mut target = way.entry.borrow().target.clone();
        let mut tried = Vec::new();
        loop {
            match self.open(&target).await {
                Ok(opened) => return Some(opened),
                Err(Some(status)) if status != BUSY && tried.is_empty() => {
                    way.refused.notify_waiters();
                }
                Err(_) => {}
            }
            tried.push(target);
            target = self
                .stand_in(way, &tried)
                .filter(|_| tried.len() < OFFERS_MAX)?;
        }
    }

    /// The first of the group that is not known to fail, or else the first on a live host.
    fn stand_in(&self, way: &Way, tried: &[Target]) -> Option<Target> {
        let (groups, refusing) = (self.groups.borrow(), self.refusing.borrow());
        let group = groups.get(way.entry.borrow().group.as_ref()?)?.iter();
        let usable = group.filter(|one| !tried.contains(one) && self.is_alive(&one.host));
        usable
            .min_by_key(|one| refusing.contains(&one.instance))
            .cloned()
    }

    /// Whether the instance accepts a connection.
    pub(crate) async fn probe(&self, target: &Target) -> bool {
        match self.open(target).await {
            Ok(Opened::There(_seat, stream)) => {
                // An ordinary end, because a server may log a reset.
                let (mut send, mut receive) = stream;
                let (bytes, _sender) = Default::default();
                let _ = send.send_data(Chunk { bytes, _sender }, true);
                tokio::task::spawn_local(timeout(ANSWER_TIMEOUT, async move {
                    while let Some(Ok(_)) = receive.data().await {}
                    drop(send);
                }));
                true
            }
            opened => opened.is_ok(),
        }
    }

    /// The error is the refusal's status, or `None` if the host gave no answer.
    async fn open(&self, target: &Target) -> Result<Opened, Option<StatusCode>> {
        let opened = if target.host == self.hosts.borrow().own {
            let file = self.budget.connection().ok_or(Some(BUSY))?;
            let socket = self.instances.connect(&target.instance).await;
            socket
                .map(|socket| Opened::Here(socket, file))
                .map_err(Some)
        } else {
            self.open_there(target).await
        };
        let mut refusing = self.refusing.borrow_mut();
        match opened {
            Ok(_) => drop(refusing.remove(&target.instance)),
            Err(_) => drop(refusing.insert(target.instance.clone())),
        }
        opened
    }

    async fn open_there(&self, target: &Target) -> Result<Opened, Option<StatusCode>> {
        let peer = self.peer(&target.host).ok_or(None)?;
        // A link may end while it is asked, as when the other relay is killed. Its successor is asked once more.
        for _ in 0..2 {
            let seat = peer.seat().await.ok_or(None)?;
            match timeout(ANSWER_TIMEOUT, seat.open(&target.instance)).await {
                Ok(Ok(stream)) => return Ok(Opened::There(seat, stream)),
                Ok(Err(None)) => {}
                Ok(Err(status)) => return Err(status),
                Err(_) => break,
            }
        }
        Err(None)
    }
}
