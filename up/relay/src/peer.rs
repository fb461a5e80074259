//! Another host as a caller sees it: its links, and whether it answers. This needs no store, so it holds without a majority.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use catalog::relay;
use certs::identity::Identity;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::budget::Budget;
use crate::limits::{DIAL_PAUSE, FAR_LINKS, FAR_ROUND_TRIP, SILENT_TICKS, STREAMS_PER_LINK_MAX};
use crate::link::{self, Link, Seat};
use crate::wire::ticker;

pub(crate) struct Peer {
    name: String,
    pub(crate) entry: RefCell<relay::Peer>,
    links: RefCell<Vec<Rc<Link>>>,
    /// Why it is taken for dead.
    problem: watch::Sender<Option<String>>,
    /// Wakes the connections that wait for a link.
    checked: Notify,
    /// Why the last dial failed, unless one has succeeded since.
    dial_error: RefCell<Option<String>>,
    /// Wakes the task that dials.
    changed: Notify,
    is_closed: Cell<bool>,
}

impl Peer {
    /// Keeps links to the host until [`Peer::close`].
    pub(crate) fn start(
        name: &str,
        entry: relay::Peer,
        identity: Rc<Identity>,
        budget: Rc<Budget>,
    ) -> Rc<Self> {
        let peer = Rc::new(Self {
            name: name.to_owned(),
            entry: RefCell::new(entry),
            links: RefCell::default(),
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
                () = own.keep_links(&identity, &budget, &mut drivers) => {}
                () = own.judge() => {}
            }
            own.links.borrow().iter().for_each(|link| link.close());
            drivers.detach_all();
        });
        peer
    }

    /// Its links end with their last streams.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Ends its streams at once.
    pub(crate) fn remove(&self) {
        self.close();
        self.links.borrow().iter().for_each(|link| link.cut());
        self.problem
            .send_replace(Some("it has left the fleet".to_owned()));
        self.checked.notify_waiters();
    }

    /// Whether it is closed and has no link left.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed.get() && self.links.borrow().is_empty()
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
        self.best_link().is_some() || self.dial_error.borrow().is_some()
    }

    /// Waits for a link with room for a stream; `None` if the host is taken for dead.
    pub(crate) async fn seat(&self) -> Option<Seat> {
        while !self.is_dead() {
            let seat = self.best_link().map(|link| link.seat());
            if self.lacks_links() {
                self.changed.notify_one();
            }
            if seat.is_some() || self.is_closed() {
                return seat;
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

    fn best_link(&self) -> Option<Rc<Link>> {
        let links = self.links.borrow();
        let usable = links.iter().filter(|link| has_room(link));
        usable.min_by_key(|link| link.streams()).cloned()
    }

    fn lacks_links(&self) -> bool {
        let links = self.links.borrow();
        let usable = links.iter().filter(|link| has_room(link));
        let is_busy_and_far =
            |link: &Rc<Link>| link.streams() > 0 && link.round_trip >= FAR_ROUND_TRIP;
        usable.clone().count() < FAR_LINKS && usable.clone().all(is_busy_and_far)
    }

    async fn keep_links(
        self: &Rc<Self>,
        identity: &Identity,
        budget: &Rc<Budget>,
        drivers: &mut JoinSet<()>,
    ) {
        let mut pause = DIAL_PAUSE.0;
        loop {
            while !self.lacks_links() {
                self.changed.notified().await;
            }
            while drivers.try_join_next().is_some() {}
            let entry = self.entry.borrow().clone();
            let dialled = match budget.fixture() {
                Some(file) => link::dial(identity, &entry).await.map(|link| (link, file)),
                None => Err("this host's relay has no free file descriptor".to_owned()),
            };
            match dialled {
                Ok(((link, driver), file)) => {
                    self.links.borrow_mut().push(Rc::clone(&link));
                    self.dial_error.take();
                    self.set_problem(None);
                    pause = DIAL_PAUSE.0;
                    let peer = Rc::clone(self);
                    drivers.spawn_local(async move {
                        driver.run(|| peer.check_links()).await;
                        peer.links
                            .borrow_mut()
                            .retain(|one| !Rc::ptr_eq(one, &link));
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

    /// Takes the host for dead as soon as its links are silent, and for alive when one answers again.
    fn check_links(&self) {
        if self.is_closed() {
            return;
        }
        if self.has_live_link() {
            self.set_problem(None);
        } else if self.links.borrow().iter().all(|link| link.is_silent()) {
            self.give_up();
        }
        if self.lacks_links() {
            self.changed.notify_one();
        }
    }

    /// Takes the host for dead if no dial succeeds for as long as silence would take. Returns when the peer is closed.
    async fn judge(&self) {
        let (mut ticker, mut ticks) = (ticker(), 0);
        while !self.is_closed() {
            ticker.tick().await;
            ticks = if self.has_live_link() { 0 } else { ticks + 1 };
            if ticks >= SILENT_TICKS && !self.is_closed() {
                self.give_up();
            }
        }
    }

    fn has_live_link(&self) -> bool {
        let links = self.links.borrow();
        links.iter().any(|link| link.is_open() && !link.is_silent())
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

fn has_room(link: &Link) -> bool {
    link.is_open() && !link.is_silent() && link.streams() < STREAMS_PER_LINK_MAX
}
