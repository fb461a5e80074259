//! The store's client port on a host of a fleet. A voter serves its clients itself. Any other host passes each connection
//! to a voter, so agents, commands and the page need neither addresses nor certificates.

use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use store_server::config::address::Address;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use transport::{Bound, Listener, Remote, Reuse, Socket, Stream};

use crate::local_store::LocalStore;
use crate::message::{Problem, Reply, Request};
use crate::node::Node;
use crate::orders;
use crate::wire;

/// After a failed accept, which is nearly always "too many open files".
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Before a port that could not be taken over from the store is tried again.
const BIND_PAUSE: Duration = Duration::from_secs(1);
/// How long a member has to answer before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(150);
/// How long a client waits for a voter with a leader if there is something else to serve it. Commands wait 2 s.
const FALLBACK_AFTER: Duration = Duration::from_millis(900);
/// How long a client stays with a store member that has no vote. That is enough for a command, and agents try again.
const LEARNER_TIME: Duration = Duration::from_secs(5);
/// Between two searches for a leader by a voter that has none.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// The open files of a connection that is passed to a voter.
const FILES_PER_CONNECTION: u32 = 2;
/// Between two warnings that the connection limit is reached.
const WARNING_PAUSE: Duration = Duration::from_mins(1);

/// Leads this host's clients to the store, in a fleet or outside one.
#[derive(Clone)]
pub struct ClientPort {
    pub(crate) store: Arc<LocalStore>,
    pub(crate) node: Arc<OnceLock<Arc<Node>>>,
    pub(crate) limit: Arc<ConnectionLimit>,
}

/// The store's connection limit, for the listeners that the store does not run itself. It keeps a reserve of open files.
pub(crate) struct ConnectionLimit {
    /// One permit for each open file.
    files: Arc<Semaphore>,
    warned: Mutex<Option<Instant>>,
}

impl ConnectionLimit {
    pub(crate) fn new(connections_max: usize) -> Self {
        // The last connection needs its second permit too, if only for a moment.
        let files = (connections_max + 1).min(Semaphore::MAX_PERMITS);
        Self {
            files: Arc::new(Semaphore::new(files)),
            warned: Mutex::default(),
        }
    }

    /// Waits until there are files for another connection. Safe to cancel.
    async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        if self.files.available_permits() < FILES_PER_CONNECTION as usize {
            let mut warned = self.warned.lock();
            if warned.is_none_or(|time| time.elapsed() >= WARNING_PAUSE) {
                *warned = Some(Instant::now());
                tracing::warn!(
                    hint = "raise the limit of open files (ulimit -n, or systemd's LimitNOFILE=)",
                    "the store's connection limit is reached; new connections wait"
                );
            }
        }
        let files = Arc::clone(&self.files);
        files.acquire_many_owned(FILES_PER_CONNECTION).await.ok()
    }
}

pub(crate) fn bind(addresses: &[Address]) -> Result<Vec<Listener>, Problem> {
    let bind = |address: &Address| {
        let bound = match (address.file(), address.bind_ip()) {
            (Some(path), _) => Bound::unix(path),
            (None, Some(ip)) => Bound::tcp((ip, address.port).into(), Reuse::default()),
            (None, None) => Err(io::ErrorKind::AddrNotAvailable.into()),
        };
        bound.and_then(Bound::listen).map_err(|error| {
            Problem::new(format!("listen on {address}: {error}"))
                .hint("stop the other program, or choose another port with --listen-client-urls")
        })
    };
    addresses.iter().map(bind).collect()
}

/// Without `listeners`, waits until the store gives up the ports.
pub(crate) async fn run(node: Arc<Node>, port: ClientPort, mut listeners: Vec<Listener>) {
    while listeners.len() < node.config.store.listen_client.len() {
        drop(
            node.store
                .state
                .subscribe()
                .wait_for(|state| !state.has_ports)
                .await,
        );
        match bind(&node.config.store.listen_client) {
            Ok(bound) => listeners = bound,
            Err(problem) => {
                node.store
                    .state
                    .send_modify(|state| state.problem = Some(problem));
                sleep(BIND_PAUSE).await;
            }
        }
    }
    let ports = listeners
        .into_iter()
        .map(|listener| port.clone().run(listener));
    futures::future::join_all(ports).await;
}

/// Serves each connection in a task. Dropping the future ends them.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: &Listener,
    serve: impl Fn(Socket, Remote) -> F,
) {
    let admit = || std::future::ready(());
    accept_admitted(listener, admit, move |socket, remote, ()| {
        serve(socket, remote)
    })
    .await;
}

/// Like [`accept`], but clients wait in the listener's backlog until `admit` has returned.
async fn accept_admitted<A: Future, F: Future<Output = ()> + Send + 'static>(
    listener: &Listener,
    admit: impl Fn() -> A,
    serve: impl Fn(Socket, Remote, A::Output) -> F,
) {
    let mut connections = JoinSet::new();
    loop {
        let admission = admit();
        tokio::select! {
            // Safe to cancel: a pending connection stays in the backlog, and an unused permit is released.
            (permit, accepted) = async { (admission.await, listener.accept().await) } => match accepted {
                Ok((socket, remote)) => drop(connections.spawn(serve(socket, remote, permit))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            // Safe to cancel: a task stays in the set until it is returned.
            Some(_) = connections.join_next() => {}
        }
    }
}

impl ClientPort {
    /// Serves the listener's connections. Dropping the future ends them.
    pub async fn run(self, listener: Listener) {
        let admit = || self.limit.admit();
        accept_admitted(&listener, admit, |socket, _, files| {
            let loopback = matches!(&socket, Socket::Tcp(socket)
                if socket.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback()));
            let port = self.clone();
            async move { port.serve_admitted(socket, loopback, files).await }
        })
        .await;
    }

    /// Serves a connection until it ends. With `loopback`, the store's rules for web pages apply.
    pub async fn serve(&self, socket: Socket, loopback: bool) {
        self.serve_admitted(socket, loopback, None).await;
    }

    /// `files` is the connection's part of the [`ConnectionLimit`].
    async fn serve_admitted(
        &self,
        mut socket: Socket,
        loopback: bool,
        mut files: Option<OwnedSemaphorePermit>,
    ) {
        // Without it, replies are only later.
        let _ = socket.set_nodelay();
        if let Some(store) = self.store.usable_voter().await {
            // It needs no second file.
            drop(files.as_mut().and_then(|files| files.split(1)));
            return tokio::select! {
                // Cancelling it closes the connection, and the client comes again.
                () = store.entrance.serve(socket.into(), loopback) => {}
                () = self.store.bypassed() => {}
            };
        }
        if let Some(node) = self.node.get()
            && let Some((mut voter, _)) =
                Box::pin(find_voter(node, &Request::Store { loopback })).await
        {
            // The client notices a broken connection, and connects again.
            let _ = wire::pipe(&mut socket, &mut voter).await;
        } else if let Some(learner) = self.store.caught_up() {
            let _ = timeout(
                LEARNER_TIME,
                learner.entrance.serve(socket.into(), loopback),
            )
            .await;
        }
    }
}

/// A voter that the leader cannot reach gets no orders. Its clients must still move to the other voters, or this host's
/// instances would lose their lease.
pub(crate) async fn search_leader(node: Arc<Node>) {
    loop {
        sleep(SEARCH_PAUSE).await;
        let state = node.store.state();
        let running = state.running.filter(|_| !state.is_bypassed);
        if running.is_some_and(|store| store.handle.counters().leader.get() == 0)
            && let Some((_, true)) =
                Box::pin(find_voter(&node, &Request::Store { loopback: false })).await
        {
            Box::pin(orders::hear_of_leader(&node)).await;
        }
    }
}

/// Prefers a voter that has a leader, and returns whether it has one. One without still answers serializable reads.
pub(crate) async fn find_voter(node: &Node, request: &Request) -> Option<(Stream, bool)> {
    let mut members = node.members().into_iter();
    let mut calls = FuturesUnordered::new();
    let mut leaderless = None;
    let mut fallback_time = pin!(sleep(FALLBACK_AFTER));
    loop {
        if let Some(host) = members.next() {
            calls.push(async move { node.call(&host, request.clone()).await });
        }
        let has_fallback = leaderless.is_some() || node.store.caught_up().is_some();
        tokio::select! {
            // All arms are safe to cancel: a call stays in the set until it is returned.
            call = calls.next() => match call {
                Some(Ok((Reply::Open { has_leader: true }, stream, _))) => return Some((stream, true)),
                Some(Ok((Reply::Open { .. }, stream, _))) => leaderless = Some((stream, false)),
                Some(_) => {}
                None => return leaderless,
            },
            () = sleep(HEAD_START), if members.len() > 0 => {}
            () = &mut fallback_time, if has_fallback => return leaderless,
        }
    }
}
