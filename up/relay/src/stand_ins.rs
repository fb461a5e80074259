//! The sockets at which connections wait while their only instance is replaced; see [`catalog::stand_in`]. Nothing is read
//! from a connection before an instance has accepted it, so it needs no buffer and no byte is delivered twice.
//! The limits are enforced here, and hold without muster and without the command.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use catalog::relay::StandInState;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use transport::Socket;

use crate::budget::{Budget, File};
use crate::calls::{Call, CallerSocket};
use crate::instances::Instances;
use crate::limits::{LINGER, RELEASE_GRACE, RELEASE_TURN, RELEASES_MAX, TICK, WAITING_MAX};
use crate::pipe::Resettable as _;
use crate::table::StandIn;

/// The kernel lowers it to `somaxconn`.
const BACKLOG: u32 = 4096;
/// Between two looks for the first reply to a released connection.
const REPLY_POLL: Duration = Duration::from_millis(1);

pub(crate) struct StandIns {
    instances: Rc<Instances>,
    budget: Rc<Budget>,
    all: BTreeMap<String, Entry>,
}

struct Entry {
    queue: Rc<Queue>,
    port: u16,
    task: JoinHandle<()>,
    /// When it left the table. A restarted muster may list it again.
    left: Option<Instant>,
}

/// What the connections of one stand-in share.
struct Queue {
    entry: watch::Sender<StandIn>,
    /// Whether a connection has reached the limit. Later ones do not wait, because haproxy repeats a GET three times.
    is_overdue: Cell<bool>,
    /// One permit for each waiting connection.
    places: Semaphore,
    /// One permit for each connection that is being released, given in the order of arrival.
    turns: Semaphore,
    instances: Rc<Instances>,
    budget: Rc<Budget>,
}

impl StandIns {
    pub(crate) fn new(instances: Rc<Instances>, budget: Rc<Budget>) -> Self {
        Self {
            instances,
            budget,
            all: BTreeMap::new(),
        }
    }

    pub(crate) fn set<'a>(&mut self, table: impl Iterator<Item = (&'a String, &'a StandIn)>) {
        self.all
            .retain(|_, one| one.left.get_or_insert_with(Instant::now).elapsed() < LINGER);
        for (key, wanted) in table {
            if let Some(known) = self.all.get_mut(key) {
                known.left = None;
                if *known.queue.entry.borrow() != *wanted {
                    known.queue.entry.send_replace(wanted.clone());
                }
                continue;
            }
            match self.listen(wanted.clone()) {
                Ok(entry) => drop(self.all.insert(key.clone(), entry)),
                Err(error) => self.budget.warn(format!(
                    "the relay cannot listen for requests that wait during an update: {error}"
                )),
            }
        }
    }

    pub(crate) fn states(&self) -> BTreeMap<String, StandInState> {
        let state = |one: &Entry| StandInState {
            port: one.port,
            is_overdue: one.queue.is_overdue.get(),
        };
        BTreeMap::from_iter(self.all.iter().map(|(key, one)| (key.clone(), state(one))))
    }

    fn listen(&self, entry: StandIn) -> io::Result<Entry> {
        let file = self.budget.fixture().ok_or(io::ErrorKind::ResourceBusy)?;
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let listener = socket.listen(BACKLOG)?;
        let queue = Rc::new(Queue {
            entry: watch::Sender::new(entry),
            is_overdue: Cell::default(),
            places: Semaphore::new(WAITING_MAX.min(self.budget.grant_connections_max())),
            turns: Semaphore::new(RELEASES_MAX),
            instances: Rc::clone(&self.instances),
            budget: Rc::clone(&self.budget),
        });
        Ok(Entry {
            port: listener.local_addr()?.port(),
            task: spawn_local(Rc::clone(&queue).accept_all(listener, file)),
            queue,
            left: None,
        })
    }
}

/// The accepted connections go on.
impl Drop for Entry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Queue {
    async fn accept_all(self: Rc<Self>, listener: TcpListener, _file: File) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(spawn_local(Rc::clone(&self).carry(client))),
                Err(_) => sleep(TICK / 5).await,
            }
        }
    }

    /// Returns `None` if the connection is closed without reaching an instance.
    async fn carry(self: Rc<Self>, client: TcpStream) -> Option<()> {
        let Ok(place) = self.places.try_acquire() else {
            self.budget.warn("too many connections wait for the end of an update, so the relay closes further ones".to_owned());
            return None;
        };
        let _files = (self.budget.connection()?, self.budget.connection()?);
        let (mut instance, turn) = tokio::select! {
            // All are safe to cancel: no byte has been read or sent.
            found = self.connect(&client) => found?,
            () = until_closed(&client) => return None,
            () = self.until_limit() => return None,
        };
        drop(place);
        // Without it, replies are only later.
        let _ = client.set_nodelay(true);
        let call = Rc::new(Cell::default());
        let mut client = CallerSocket {
            socket: Socket::Tcp(client),
            call: Rc::clone(&call),
        };
        client.set_resets(true);
        let copy = copy_bidirectional(&mut client, &mut instance);
        let (copied, ()) = tokio::join!(copy, end_turn(turn, &call));
        client.set_resets(copied.is_err());
        instance.set_resets(copied.is_err());
        Some(())
    }

    /// Waits for the connection's turn, and for an instance that accepts it.
    async fn connect(&self, client: &TcpStream) -> Option<(Socket, SemaphorePermit<'_>)> {
        let turn = self.turns.acquire().await.ok()?;
        let mut entry = self.entry.subscribe();
        let is_open =
            |one: &StandIn| one.instance.is_some() && (!one.is_holding || self.is_overdue.get());
        loop {
            let id = entry.wait_for(is_open).await.ok()?.instance.clone()?;
            match self.instances.connect(&id).await {
                Ok((socket, false)) => return (!is_closed(client)).then_some((socket, turn)),
                // After a killed command, a container is registered before it listens.
                _ => sleep(TICK).await,
            }
        }
    }

    /// Completes when a connection that arrives now must be given up.
    async fn until_limit(&self) {
        if !self.is_overdue.get() {
            let limit = self.entry.borrow().limit;
            sleep(limit).await;
            self.is_overdue.set(true);
            self.entry.send_modify(|_| {});
        }
        if self.entry.borrow().instance.is_some() {
            sleep(RELEASE_GRACE).await;
        }
    }
}

/// A reply shows that the instance has taken the connection from its listen queue.
async fn end_turn(_turn: SemaphorePermit<'_>, call: &Cell<Call>) {
    let reply = async {
        while !matches!(call.get(), Call::Answered { .. }) {
            sleep(REPLY_POLL).await;
        }
    };
    // The turn ends either way.
    let _ = timeout(RELEASE_TURN, reply).await;
}

/// The runtime cannot wait for this alone, because an unread request keeps the socket readable.
async fn until_closed(client: &TcpStream) {
    while !is_closed(client) {
        sleep(TICK).await;
    }
}

fn is_closed(client: &TcpStream) -> bool {
    let mut ends = [PollFd::new(client, PollFlags::RDHUP)];
    poll(&mut ends, Some(&Timespec::default())) == Ok(1)
}

#[cfg(test)]
#[path = "stand_ins_tests.rs"]
mod tests;
