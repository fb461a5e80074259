//! Leads an accepted connection to its instance. Nothing is read from it before an instance has accepted, so another one
//! can stand in, and no byte is delivered twice.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use catalog::relay::{Hosts, Listener, Target};
use certs::identity::Identity;
use h2::{RecvStream, SendStream};
use http::StatusCode;
use tokio::io::copy_bidirectional;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use transport::Socket;

use crate::budget::{Budget, File};
use crate::instances::{BUSY, Instances};
use crate::limits::{ANSWER_TIMEOUT, OFFER_TIMEOUT, OFFERS_MAX, PATIENCE_TICKS, SILENT_TICKS};
use crate::link::Seat;
use crate::peer::Peer;
use crate::pipe::{Pipe, set_resets};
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
}

/// A listener's entry, which its connections follow.
pub(crate) struct Way {
    pub(crate) entry: RefCell<Listener>,
    /// Notified when the target has refused a connection.
    pub(crate) refused: Notify,
    /// Whether it has left the table.
    pub(crate) is_lingering: Cell<bool>,
}

/// A connection to an instance.
enum Opened {
    Here(Socket, File),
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
    pub(crate) async fn carry(self: Rc<Self>, mut socket: Socket, way: Rc<Way>, _file: File) {
        // Without it, replies are only later.
        let _ = socket.set_nodelay();
        set_resets(&socket, true);
        let Ok(Some(opened)) = Box::pin(timeout(OFFER_TIMEOUT, self.offer(&way))).await else {
            return;
        };
        match opened {
            Opened::Here(mut instance, _file) => {
                let copied = Box::pin(copy_bidirectional(&mut socket, &mut instance)).await;
                for end in [&socket, &instance] {
                    set_resets(end, copied.is_err());
                }
            }
            Opened::There(seat, stream) => {
                // A proxy would go on sending requests over a connection that it keeps.
                let patience = || match way.entry.borrow().has_alternative {
                    true => SILENT_TICKS,
                    false => PATIENCE_TICKS,
                };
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
        let is_alive = |host: &str| {
            *host == self.hosts.borrow().own || self.peer(host).is_some_and(|one| !one.is_dead())
        };
        let group = groups.get(way.entry.borrow().group.as_ref()?)?.iter();
        let usable = group.filter(|one| !tried.contains(one) && is_alive(&one.host));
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
                .map(|(socket, _)| Opened::Here(socket, file))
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
