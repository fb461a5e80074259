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
use catalog::relay::services::Services;
use catalog::relay::{Address, Destination, Hosts, Listener, Target};
use certs::identity::Identity;
use h2::{RecvStream, SendStream};
use tokio::io::{copy, copy_bidirectional};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use transport::Socket;

use crate::budget::{Budget, Counted, File};
use crate::choice::{Offers, Refusal};
use crate::connection::StreamPermit;
use crate::instances::{BUSY, Instances};
use crate::limits::{
    ANSWER_TIMEOUT, OFFER_TIMEOUT, RESET_DELAY_MAX, SILENCE_TICKS_MAX, SILENT_TICKS,
    SOLE_HOST_SILENCE_TICKS_MAX,
};
use crate::peer::Peer;
use crate::pipe::{Pipe, Resettable};
use crate::service_sockets::ServiceSockets;
use crate::wire::Chunk;

pub(crate) struct Sender {
    identity: Rc<Identity>,
    instances: Rc<Instances>,
    pub(crate) budget: Rc<Budget>,
    hosts: watch::Receiver<Hosts>,
    /// The hosts that listeners lead to, and closed ones that still have peer connections, each with its name.
    peers: RefCell<Vec<(String, Rc<Peer>)>>,
    pub(crate) groups: RefCell<BTreeMap<String, Vec<Target>>>,
    /// The instances that did not accept when they were last asked.
    refusing: RefCell<BTreeSet<String>>,
    pub(crate) service_sockets: ServiceSockets,
}

/// A listener's entry, which its connections follow.
pub(crate) struct ListenerState {
    pub(crate) entry: RefCell<Listener>,
    /// Notified when the target has refused a connection.
    pub(crate) refused: Notify,
    /// Whether it has left the table.
    pub(crate) is_lingering: Cell<bool>,
}

impl ListenerState {
    /// `None` if it leads to a whole service.
    pub(crate) fn target(&self) -> Option<Target> {
        self.entry.borrow().target().cloned()
    }

    /// Whether it leads to a whole service instead of one instance.
    pub(crate) fn serves_service(&self) -> bool {
        self.entry.borrow().destination == Destination::Service
    }
}

/// A connection to an instance.
enum Opened {
    Here(Socket, File),
    /// The instance on this host has reset the connection already, perhaps after some data.
    Reset(Socket, File),
    There(StreamPermit, (SendStream<Chunk>, RecvStream)),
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
            service_sockets: ServiceSockets::default(),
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

    /// Keeps peer connections to the hosts of these targets.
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

    /// Waits until the table has the host.
    pub(crate) async fn until_listed(&self, host: &str) {
        let mut hosts = self.hosts.clone();
        // Fails only when the relay ends.
        let _ = hosts
            .wait_for(|hosts| hosts.others.contains_key(host))
            .await;
    }

    pub(crate) fn peer(&self, host: &str) -> Option<Rc<Peer>> {
        let peers = self.peers.borrow();
        let mut all = peers.iter().rev();
        let (_, peer) = all.find(|(name, peer)| name == host && !peer.is_closed())?;
        Some(Rc::clone(peer))
    }

    /// The hosts with peer connections, or to which it wants one.
    pub(crate) fn peers(&self) -> Vec<(String, Rc<Peer>)> {
        let mut peers = self.peers.borrow_mut();
        peers.retain(|(_, peer)| !peer.has_ended());
        peers.clone()
    }

    /// Carries a connection until it ends. One that no instance accepts is reset.
    pub(crate) async fn carry(
        self: Rc<Self>,
        socket: Socket,
        state: Rc<ListenerState>,
        _file: File,
    ) {
        // Without it, replies are only later.
        let _ = socket.set_nodelay();
        socket.set_resets(true);
        let Ok(Some(opened)) = Box::pin(timeout(OFFER_TIMEOUT, self.offer(&state))).await else {
            return;
        };
        // A proxy would go on sending requests over a connection that it keeps.
        let silence_limit = || match state.entry.borrow().has_alternative {
            true => SILENT_TICKS,
            false => SOLE_HOST_SILENCE_TICKS_MAX,
        };
        self.copy(socket, opened, silence_limit).await;
    }

    /// Carries a connection to any instance of a service, until it ends, its socket leaves the table, or a single service moves.
    pub(crate) async fn carry_to_service(
        self: Rc<Self>,
        socket: impl Resettable,
        address: Address,
        _file: File,
    ) {
        let (all, Address::Unix(path)) = (&self.service_sockets, address) else {
            return;
        };
        let Some(entry) = all.table.borrow().sockets.get(&path).cloned() else {
            return;
        };
        let (name, count_max) = (entry.to_string(), self.budget.grant_connections_max());
        let fail = |reason: String| {
            all.refused.add(&name);
            let way = match entry.grant.is_empty() {
                true => format!("a link to {}", entry.service),
                false => format!("the grant {name}"),
            };
            self.budget.warn(format!(
                "the relay closed a connection through {way}: {reason}"
            ));
            all.failures.borrow_mut().insert(name.clone(), reason);
        };
        let Ok(_grant) = all.by_grant.count(entry.grant.clone(), count_max) else {
            return fail(format!(
                "a grant may have {count_max} open connections on a host"
            ));
        };
        let carry = async {
            match Box::pin(timeout(
                OFFER_TIMEOUT,
                self.offer_to_service(&entry.service),
            ))
            .await
            {
                Ok(Ok((opened, instance, _counted))) => {
                    let socket = all.follow(instance, socket);
                    all.failures.borrow_mut().remove(&name);
                    all.opened.add(&name);
                    let _socket = all.by_socket.count(name.clone(), usize::MAX);
                    // A database session outlasts a short gap in the network.
                    self.copy(socket, opened, || SILENCE_TICKS_MAX).await;
                }
                Ok(Err(offers)) => match offers.failure() {
                    Some(reason) => fail(reason),
                    None => all.refused.add(&name),
                },
                Err(_) => fail("no instance answered in time".to_owned()),
            }
        };
        let mut table = all.table.subscribe();
        let holder = table.borrow().holders.get(&entry.service).cloned();
        let is_over = |table: &Services| {
            let now = table.holders.get(&entry.service);
            !table.sockets.contains_key(&path) || (now.is_some() && now != holder.as_ref())
        };
        tokio::select! {
            // Cancelling it resets both ends, which is the purpose.
            () = carry => {}
            _ = table.wait_for(is_over) => {}
        }
    }

    /// Also returns the id of the instance. The error has the offers that were refused.
    async fn offer_to_service(
        &self,
        service: &Service,
    ) -> Result<(Opened, String, Option<Counted<'_>>), Offers> {
        let mut offers = Offers::default();
        while let Some(target) = self.next_of_service(service, &offers) {
            let counted = self
                .service_sockets
                .by_instance
                .count(target.instance.clone(), usize::MAX);
            match self.open(&target).await {
                Ok(opened) => return Ok((opened, target.instance, counted.ok())),
                Err(refusal) => offers.add(target, refusal),
            }
        }
        Err(offers)
    }

    fn next_of_service(&self, service: &Service, offers: &Offers) -> Option<Target> {
        let (table, hosts) = (self.service_sockets.table.borrow(), self.hosts.borrow());
        let random = RandomState::new().hash_one(());
        let choices = table.choices.get(service)?;
        let is_alive = |host: &str| self.is_alive(host);
        let is_listed = |late: &&Target| choices.iter().any(|one| one.target == **late);
        offers
            .next_of_service(choices, &hosts.own, is_alive, random)
            .or(offers.late().filter(is_listed))
            .cloned()
    }

    fn is_alive(&self, host: &str) -> bool {
        *host == self.hosts.borrow().own || self.peer(host).is_some_and(|one| !one.is_dead())
    }

    /// `silence_limit` gives the ticks of silence after which a connection to another host ends.
    async fn copy(
        &self,
        mut socket: impl Resettable,
        opened: Opened,
        silence_limit: impl Fn() -> u32,
    ) {
        match opened {
            Opened::Reset(mut instance, _file) => {
                // The reset follows the data that came before it.
                let _ = Box::pin(timeout(RESET_DELAY_MAX, copy(&mut instance, &mut socket))).await;
            }
            Opened::Here(mut instance, _file) => {
                let copied = Box::pin(copy_bidirectional(&mut socket, &mut instance)).await;
                socket.set_resets(copied.is_err());
                instance.set_resets(copied.is_err());
            }
            Opened::There(permit, stream) => {
                let mut pipe = Pipe::new((socket, false), stream, self.budget.share());
                tokio::select! {
                    // Cancelling it resets both ends, which is the purpose.
                    () = pipe.run() => {}
                    () = permit.silent_for(silence_limit) => {}
                }
            }
        }
    }

    async fn offer(&self, state: &ListenerState) -> Option<Opened> {
        let mut target = state.target()?;
        let mut offers = Offers::default();
        loop {
            match self.open(&target).await {
                Ok(opened) => return Some(opened),
                Err(refusal) => offers.add(target.clone(), refusal),
            }
            let is_alone = self.is_alone(state, &target);
            if offers.closes_listener(is_alone) {
                state.refused.notify_waiters();
            }
            target = match is_alone {
                true => offers.late()?.clone(),
                false => self.stand_in(state, &offers)?,
            };
        }
    }

    /// Whether the proxy is known to have no other instance. Without a group, only its template knows.
    fn is_alone(&self, state: &ListenerState, target: &Target) -> bool {
        let (entry, groups) = (state.entry.borrow(), self.groups.borrow());
        let group = entry.group.as_ref().and_then(|name| groups.get(name));
        !entry.has_alternative && group.is_some_and(|all| all.iter().all(|one| one == target))
    }

    fn stand_in(&self, state: &ListenerState, offers: &Offers) -> Option<Target> {
        let (groups, refusing) = (self.groups.borrow(), self.refusing.borrow());
        let group = groups.get(state.entry.borrow().group.as_ref()?)?;
        offers
            .stand_in(group, &refusing, |host| self.is_alive(host))
            .cloned()
    }

    /// Whether the instance accepts a connection.
    pub(crate) async fn probe(&self, target: &Target) -> bool {
        match self.open(target).await {
            Ok(Opened::There(_permit, stream)) => {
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

    async fn open(&self, target: &Target) -> Result<Opened, Refusal> {
        let opened = if target.host == self.hosts.borrow().own {
            let file = self.budget.connection().ok_or(Refusal::Status(BUSY))?;
            match self.instances.connect(&target.instance).await {
                Ok((socket, false)) => Ok(Opened::Here(socket, file)),
                Ok((socket, true)) => Ok(Opened::Reset(socket, file)),
                Err(status) => Err(Refusal::Status(status)),
            }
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

    async fn open_there(&self, target: &Target) -> Result<Opened, Refusal> {
        let peer = self.peer(&target.host).ok_or(Refusal::Silent)?;
        // A peer connection may end while it is asked, as when the other relay is killed. Its successor is asked once more.
        for _ in 0..2 {
            let permit = peer.permit().await.ok_or(Refusal::Silent)?;
            match timeout(ANSWER_TIMEOUT, permit.open(&target.instance)).await {
                Ok(Ok(stream)) => return Ok(Opened::There(permit, stream)),
                Ok(Err(Refusal::Silent)) => {}
                Ok(Err(refusal)) => return Err(refusal),
                Err(_) => break,
            }
        }
        Err(Refusal::Silent)
    }
}
