//! The local addresses of other hosts' instances. An address refuses connections while its host is silent or its instance
//! refuses them, as the instance's own address would. A proxy then sends even a POST elsewhere.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Instant;

use catalog::relay::{Address, Listener, Listeners as Table};
use socket2::{Domain, SockAddr, SockRef, Type};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use transport::Socket;

use crate::budget::File;
use crate::limits::{LINGER, NEW_HOST_WAIT, TICK};
use crate::link_socket::LinkSocket;
use crate::sender::{ListenerState, Sender};

/// The kernel lowers it to `somaxconn`.
const BACKLOG: i32 = 4096;

pub(crate) struct Listeners {
    sender: Rc<Sender>,
    all: BTreeMap<Address, Entry>,
}

struct Entry {
    port: Rc<Port>,
    task: JoinHandle<()>,
    /// When it left the table.
    left: Option<Instant>,
}

/// What a listener's task shares with the set.
struct Port {
    state: Rc<ListenerState>,
    /// `None` while it refuses connections.
    socket: RefCell<Option<Rc<Bound>>>,
    /// Why the last attempt to listen failed.
    error: RefCell<Option<String>>,
}

pub(crate) struct Bound {
    kind: Kind,
    inode: u64,
    _file: File,
}

enum Kind {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listeners {
    pub(crate) fn new(sender: Rc<Sender>) -> Self {
        Self {
            sender,
            all: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Listens on the table's addresses before it returns. The others linger.
    pub(crate) fn set<'a>(&mut self, tables: impl Iterator<Item = &'a Table> + Clone) {
        // Comparing paths in a sorted map took a third of the relay's time for a change.
        let mut wanted = HashMap::new();
        for listener in tables.clone().flat_map(|table| &table.listeners) {
            wanted.entry(&listener.address).or_insert(listener);
        }
        for (address, entry) in &mut self.all {
            let state = &entry.port.state;
            match wanted.remove(address) {
                Some(listener) if *listener == *state.entry.borrow() => entry.left = None,
                Some(listener) => {
                    state.entry.replace(listener.clone());
                    entry.left = None;
                }
                None => drop(entry.left.get_or_insert_with(Instant::now)),
            }
            state.is_lingering.set(entry.left.is_some());
        }
        for listener in BTreeMap::from_iter(wanted).into_values() {
            self.add(listener.clone(), None);
        }
        let groups = tables.flat_map(|table| table.groups.clone());
        self.sender.groups.replace(groups.collect());
        self.follow();
    }

    /// Brings the peer connections in line with the listeners and the hosts.
    pub(crate) fn follow(&self) {
        let entries = Vec::from_iter(self.all.values().map(|one| one.port.state.entry.borrow()));
        let groups = self.sender.groups.borrow();
        let targets = entries.iter().filter_map(|entry| entry.target());
        self.sender.follow(targets.chain(groups.values().flatten()));
    }

    /// `socket` is that of an earlier process.
    pub(crate) fn add(&mut self, listener: Listener, socket: Option<OwnedFd>) {
        let address = listener.address.clone();
        let port = Rc::new(Port {
            state: Rc::new(ListenerState {
                entry: RefCell::new(listener),
                refused: Notify::new(),
                is_lingering: Cell::default(),
            }),
            socket: RefCell::default(),
            error: RefCell::default(),
        });
        let is_new = socket.is_none();
        port.listen(&self.sender, socket);
        let task = spawn_local(Rc::clone(&port).run(Rc::clone(&self.sender), is_new));
        let left = None;
        self.all.insert(address, Entry { port, task, left });
    }

    /// Tries the failed addresses again at once. Their own tasks would first wait for the instance's host, and confd leaves
    /// the instance out meanwhile.
    pub(crate) fn retry(&mut self) {
        let has_failed =
            |entry: &Entry| entry.left.is_none() && entry.port.error.borrow().is_some();
        let failed = Vec::from_iter(self.all.extract_if(.., |_, entry| has_failed(entry)));
        for (_, entry) in failed {
            entry.task.abort();
            self.add(entry.port.state.entry.borrow().clone(), None);
        }
    }

    /// Closes the listeners that have lingered long enough, or all.
    pub(crate) fn expire(&mut self, all: bool) {
        let is_over = |left: Instant| left.elapsed() >= LINGER;
        let expired = self
            .all
            .extract_if(.., |_, entry| all || entry.left.is_some_and(is_over));
        let mut has_changed = false;
        for (address, entry) in expired {
            entry.task.abort();
            entry.port.refuse(&self.sender);
            if let Address::Unix(path) = address {
                // A file that stays refuses connections too.
                let _ = std::fs::remove_file(path);
            }
            has_changed = true;
        }
        if has_changed && !all {
            self.follow();
        }
    }

    /// The listeners that take connections, for a successor.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Listener, Rc<Bound>)> {
        self.all.values().filter_map(|Entry { port, .. }| {
            Some((
                port.state.entry.borrow().clone(),
                port.socket.borrow().clone()?,
            ))
        })
    }

    /// See [`catalog::relay::State::sockets`]. Each socket has an inode of its own.
    pub(crate) fn stamp(&self) -> u64 {
        let inode = |one: &Entry| Some(one.port.socket.borrow().as_ref()?.inode);
        self.all
            .values()
            .filter_map(inode)
            .fold(0, u64::wrapping_add)
    }

    /// Stops accepting, and leaves the addresses to a successor.
    pub(crate) fn abandon(&mut self) {
        for entry in std::mem::take(&mut self.all).into_values() {
            entry.task.abort();
            entry.port.socket.take();
        }
    }

    pub(crate) fn unbound(&self) -> Vec<(Address, String)> {
        let all = self.all.iter();
        all.filter_map(|(address, entry)| {
            Some((address.clone(), entry.port.error.borrow().clone()?))
        })
        .collect()
    }
}

impl Port {
    async fn run(self: Rc<Self>, sender: Rc<Sender>, mut is_new: bool) {
        // The socket of a service stays, because the folders of grants have hard links to it.
        while self.state.serves_service() {
            let socket = self.socket.borrow().clone();
            if let Some(socket) = socket {
                self.accept_all(&socket, &sender).await;
            }
            sleep(TICK).await;
            self.listen(&sender, None);
        }
        // confd may hear of a new host before the table has it. Connections wait in the backlog meanwhile.
        if let Some(target) = self.state.target() {
            let _ = timeout(NEW_HOST_WAIT, sender.until_listed(&target.host)).await;
        }
        loop {
            let socket = self.socket.borrow().clone();
            let mut has_refused = false;
            if let Some(socket) = socket {
                tokio::select! {
                    // Safe to cancel: a connection stays in the backlog until it is passed on.
                    () = self.accept_all(&socket, &sender) => {}
                    () = self.until_dead(&sender) => {}
                    () = self.until_refused() => has_refused = true,
                    true = Box::pin(self.is_refusing(&sender)), if std::mem::take(&mut is_new) => has_refused = true,
                }
            }
            self.refuse(&sender);
            loop {
                sleep(TICK).await;
                let Some(target) = self.state.target() else {
                    continue;
                };
                match sender.peer(&target.host) {
                    Some(peer) => peer.until_dead(false).await,
                    None => continue,
                }
                if !has_refused
                    || self.has_only_stand_ins()
                    || Box::pin(sender.probe(&target)).await
                {
                    break;
                }
            }
            self.listen(&sender, None);
        }
    }

    /// Tests a new instance, which may not listen yet. The answer comes sooner than the proxy's reload. Only a custom template's
    /// addresses need that: in a group, another instance takes a refused connection.
    async fn is_refusing(&self, sender: &Sender) -> bool {
        let is_alone = matches!(
            *self.state.entry.borrow(),
            Listener {
                address: Address::Tcp(_),
                group: None,
                ..
            }
        );
        match self.state.target() {
            Some(target) if is_alone => !sender.probe(&target).await,
            _ => false,
        }
    }

    /// A proxy that has not reloaded yet may know no other instance than one that has left.
    fn has_only_stand_ins(&self) -> bool {
        self.state.is_lingering.get() && self.state.entry.borrow().group.is_some()
    }

    async fn until_refused(&self) {
        loop {
            self.state.refused.notified().await;
            if !self.has_only_stand_ins() {
                return;
            }
        }
    }

    /// A host that is not in the table counts as dead.
    async fn until_dead(&self, sender: &Sender) {
        if let Some(peer) = self.state.target().and_then(|one| sender.peer(&one.host)) {
            peer.until_dead(true).await;
        }
    }

    async fn accept_all(&self, socket: &Bound, sender: &Rc<Sender>) {
        loop {
            let accepted = poll_fn(|cx| {
                let file = sender.budget.connection();
                let file = file.ok_or(io::ErrorKind::ResourceBusy)?;
                socket.poll_accept(cx).map_ok(|socket| (socket, file))
            });
            match accepted.await {
                Ok((socket, file)) => self.carry(socket, file, sender),
                // The connection waits in the backlog for a file descriptor.
                Err::<_, io::Error>(_) => sleep(TICK / 5).await,
            }
        }
    }

    fn carry(&self, socket: Socket, file: File, sender: &Rc<Sender>) {
        let (sender, state) = (Rc::clone(sender), Rc::clone(&self.state));
        match socket {
            Socket::Unix(stream) if state.serves_service() => {
                let address = state.entry.borrow().address.clone();
                drop(match LinkSocket::accept(stream) {
                    Ok(link) => spawn_local(sender.carry_to_service(link, address, file)),
                    Err(stream) => {
                        spawn_local(sender.carry_to_service(Socket::Unix(stream), address, file))
                    }
                });
            }
            socket => drop(spawn_local(sender.carry(socket, state, file))),
        }
    }

    /// Stops listening. The connections in the backlog may have sent a request, so they are still offered.
    fn refuse(&self, sender: &Rc<Sender>) {
        let Some(socket) = self.socket.take() else {
            return;
        };
        // Fails only for a socket that refuses already.
        let shut = || drop(SockRef::from(&*socket).shutdown(Shutdown::Read));
        // A Unix socket keeps its backlog after this, and a TCP socket does not.
        if matches!(socket.kind, Kind::Unix(_)) {
            shut();
        }
        while let Some(file) = sender.budget.connection()
            && let Ok(accepted) = socket.accept_now()
        {
            self.carry(accepted, file, sender);
        }
        shut();
    }

    fn listen(&self, sender: &Sender, inherited: Option<OwnedFd>) {
        let address = self.state.entry.borrow().address.clone();
        let listen = || {
            let file = sender.budget.fixture();
            let file = file.ok_or_else(|| io::Error::other("no free file descriptor"))?;
            let socket = inherited.map_or_else(|| bind(&address), |socket| Ok(socket.into()))?;
            let inode = rustix::fs::fstat(&socket)?.st_ino;
            let kind = match address {
                Address::Tcp(_) => Kind::Tcp(TcpListener::from_std(socket.into())?),
                Address::Unix(_) => Kind::Unix(UnixListener::from_std(socket.into())?),
            };
            Ok::<_, io::Error>(Rc::new(Bound {
                kind,
                inode,
                _file: file,
            }))
        };
        let bound = listen();
        self.error
            .replace(bound.as_ref().err().map(ToString::to_string));
        match bound {
            Ok(bound) => drop(self.socket.replace(Some(bound))),
            // After a boot, the proxy makes its folder later. confd reports the error if it stays.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => sender
                .budget
                .warn(format!("the relay cannot listen on {address}: {error}")),
        }
    }
}

impl Bound {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Socket>> {
        match &self.kind {
            Kind::Tcp(listener) => listener.poll_accept(cx).map_ok(|one| Socket::Tcp(one.0)),
            Kind::Unix(listener) => listener.poll_accept(cx).map_ok(|one| Socket::Unix(one.0)),
        }
    }

    /// Also finds a connection of which the runtime has not heard yet.
    fn accept_now(&self) -> io::Result<Socket> {
        let flags = rustix::net::SocketFlags::NONBLOCK | rustix::net::SocketFlags::CLOEXEC;
        let accepted = rustix::net::accept_with(self, flags)?;
        match &self.kind {
            Kind::Tcp(..) => tokio::net::TcpStream::from_std(accepted.into()).map(Socket::Tcp),
            Kind::Unix(..) => tokio::net::UnixStream::from_std(accepted.into()).map(Socket::Unix),
        }
    }
}

impl AsFd for Bound {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.kind {
            Kind::Tcp(listener) => listener.as_fd(),
            Kind::Unix(listener) => listener.as_fd(),
        }
    }
}

fn bind(address: &Address) -> io::Result<socket2::Socket> {
    let short;
    let at = match address {
        Address::Tcp(address) => SockAddr::from(*address),
        Address::Unix(path) => {
            // Left by the last listener, if it exists. Any other failure recurs in the next step.
            let _ = std::fs::remove_file(path);
            short = transport::ShortPath::to(path)?;
            SockAddr::unix(&short)?
        }
    };
    let socket = socket2::Socket::new(at.domain(), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(at.domain() != Domain::UNIX)?;
    socket.bind(&at)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}
