//! Another host as a caller sees it: its peer connections, and whether it answers. This needs no store, so it holds without
//! a majority.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use catalog::relay;
use certs::identity::Identity;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::budget::Budget;
use crate::connection::{self, PeerConnection, StreamPermit};
use crate::limits::{
    DIAL_PAUSE, FAR_CONNECTIONS, FAR_ROUND_TRIP, SILENT_TICKS, STREAMS_PER_CONNECTION_MAX,
};
use crate::wire::ticker;

pub(crate) struct Peer {
    name: String,
    pub(crate) entry: RefCell<relay::Peer>,
    connections: RefCell<Vec<Rc<PeerConnection>>>,
    /// Why it is taken for dead.
    problem: watch::Sender<Option<String>>,
    /// Wakes the connections that wait for a peer connection.
    checked: Notify,
    /// Why the last dial failed, unless one has succeeded since.
    dial_error: RefCell<Option<String>>,
    /// Wakes the task that dials.
    changed: Notify,
    is_closed: Cell<bool>,
}

impl Peer {
    /// Keeps peer connections to the host until [`Peer::close`].
    pub(crate) fn start(
        name: &str,
        entry: relay::Peer,
        identity: Rc<Identity>,
        budget: Rc<Budget>,
    ) -> Rc<Self> {
        let peer = Rc::new(Self {
            name: name.to_owned(),
            entry: RefCell::new(entry),
            connections: RefCell::default(),
            problem: watch::Sender::default(),
            dial_error: RefCell::default(),
            changed: Notify::new(),
            checked: Notify::new(),
            is_closed: Cell::default(),
        });
        let own = Rc::clone(&peer);
        spawn_local(async move {
            let mut drivers = JoinSet::new();
            tokio::select! {
                // Cancelling it abandons a dial.
                () = own.keep_connections(&identity, &budget, &mut drivers) => {}
                () = own.judge() => {}
            }
            for connection in &*own.connections.borrow() {
                connection.close();
            }
            drivers.detach_all();
        });
        peer
    }

    /// Its peer connections end with their last streams.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Ends its streams at once.
    pub(crate) fn remove(&self) {
        self.close();
        for connection in &*self.connections.borrow() {
            connection.cut();
        }
        self.problem
            .send_replace(Some("it has left the fleet".to_owned()));
        self.checked.notify_waiters();
    }

    /// Whether it is closed and has no peer connection left.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed.get() && self.connections.borrow().is_empty()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.problem.borrow().is_some()
    }

    /// Whether a first dial has had a result.
    pub(crate) fn is_settled(&self) -> bool {
        self.has_live_connection() || self.dial_error.borrow().is_some()
    }

    /// Waits for a peer connection with room for a stream; `None` if the host is taken for dead.
    pub(crate) async fn permit(&self) -> Option<StreamPermit> {
        while !self.is_dead() {
            let permit = self.best_connection().map(|connection| connection.permit());
            if self.lacks_connections() {
                self.changed.notify_one();
            }
            if permit.is_some() || self.is_closed() {
                return permit;
            }
            self.checked.notified().await;
        }
        None
    }

    /// Waits until `is_dead` is as given.
    pub(crate) async fn until_dead(&self, is_dead: bool) {
        let mut problem = self.problem.subscribe();
        // Cannot fail: this has the sender.
        let _ = problem.wait_for(|one| one.is_some() == is_dead).await;
    }

    fn best_connection(&self) -> Option<Rc<PeerConnection>> {
        let connections = self.connections.borrow();
        let usable = connections.iter().filter(|connection| has_room(connection));
        usable
            .min_by_key(|connection| (connection.is_replaced(), connection.streams()))
            .cloned()
    }

    fn lacks_connections(&self) -> bool {
        let connections = self.connections.borrow();
        let usable = connections
            .iter()
            .filter(|connection| is_lasting(connection));
        let is_busy_and_far = |connection: &Rc<PeerConnection>| {
            connection.streams() > 0 && connection.round_trip >= FAR_ROUND_TRIP
        };
        usable.clone().count() < FAR_CONNECTIONS && usable.clone().all(is_busy_and_far)
    }

    async fn keep_connections(
        self: &Rc<Self>,
        identity: &Identity,
        budget: &Rc<Budget>,
        drivers: &mut JoinSet<()>,
    ) {
        let mut pause = DIAL_PAUSE.0;
        loop {
            while !self.lacks_connections() {
                self.changed.notified().await;
            }
            while drivers.try_join_next().is_some() {}
            let entry = self.entry.borrow().clone();
            let dialled = match budget.fixture() {
                Some(file) => connection::dial(identity, &entry)
                    .await
                    .map(|connection| (connection, file)),
                None => Err("this host's relay has no free file descriptor".to_owned()),
            };
            match dialled {
                Ok(((connection, driver), file)) => {
                    self.connections.borrow_mut().push(Rc::clone(&connection));
                    self.dial_error.take();
                    self.set_problem(None);
                    pause = DIAL_PAUSE.0;
                    let peer = Rc::clone(self);
                    drivers.spawn_local(async move {
                        driver.run(|| peer.check_connections()).await;
                        peer.connections
                            .borrow_mut()
                            .retain(|one| !Rc::ptr_eq(one, &connection));
                        drop(file);
                    });
                }
                Err(error) => {
                    self.dial_error.replace(Some(error));
                    sleep(pause).await;
                    pause = DIAL_PAUSE.1.min(2 * pause);
                }
            }
        }
    }

    /// Takes the host for dead as soon as its peer connections are silent, and for alive when one answers again.
    fn check_connections(&self) {
        if self.is_closed() {
            return;
        }
        if self.has_live_connection() {
            self.set_problem(None);
        } else if self
            .connections
            .borrow()
            .iter()
            .all(|connection| connection.is_silent())
        {
            self.give_up();
        }
        // Not earlier, because a dial needs the other host's muster, which may be slow or away.
        let connections = self.connections.borrow();
        if connections.iter().any(|one| is_lasting(one)) {
            for connection in connections.iter().filter(|one| one.is_replaced()) {
                connection.close();
            }
        }
        if self.lacks_connections() {
            self.changed.notify_one();
        }
    }

    /// Takes the host for dead if no dial succeeds for as long as silence would take. Returns when the peer is closed.
    async fn judge(&self) {
        let (mut ticker, mut ticks) = (ticker(), 0);
        while !self.is_closed() {
            ticker.tick().await;
            ticks = if self.has_live_connection() {
                0
            } else {
                ticks + 1
            };
            if ticks >= SILENT_TICKS && !self.is_closed() {
                self.give_up();
            }
        }
    }

    pub(crate) fn has_live_connection(&self) -> bool {
        let connections = self.connections.borrow();
        connections
            .iter()
            .any(|connection| connection.is_open() && !connection.is_silent())
    }

    fn give_up(&self) {
        let (error, socket) = (self.dial_error.borrow().clone(), self.entry.borrow().socket);
        let silent = || {
            format!(
                "port {} of {} has stopped answering",
                socket.port(),
                socket.ip()
            )
        };
        self.set_problem(Some(error.unwrap_or_else(silent)));
    }

    fn set_problem(&self, problem: Option<String>) {
        let name = &self.name;
        match (self.is_dead(), &problem) {
            (false, Some(problem)) => tracing::warn!("the relay does not reach {name}: {problem}"),
            (true, None) => tracing::info!("the relay reaches {name} again"),
            _ => {}
        }
        self.checked.notify_waiters();
        // Each listener to this host waits for a change.
        self.problem
            .send_if_modified(|last| std::mem::replace(last, problem) != *last);
    }
}

fn has_room(connection: &PeerConnection) -> bool {
    connection.is_open()
        && !connection.is_silent()
        && connection.streams() < STREAMS_PER_CONNECTION_MAX
}

fn is_lasting(connection: &PeerConnection) -> bool {
    has_room(connection) && !connection.is_replaced()
}
