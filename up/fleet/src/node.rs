//! What a host of a fleet knows while it runs, and its calls to the other hosts. All tasks share it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use agent::clock::unix_millis;
use catalog::fleet::{Host, Role};
use certs::identity::Identity;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use rand::seq::SliceRandom as _;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use transport::Stream;

use crate::address;
use crate::admission::is_reachable;
use crate::callbacks::Callbacks;
use crate::config::Config;
use crate::folder::State;
use crate::local_store::LocalStore;
use crate::message::{Hello, Order, Problem, Reply, Report, Request};
use crate::relay_port::RelayEnds;
use crate::table::{Table, Version, id_in};
use crate::token::Contact;
use crate::tunnel::{Dialer, NO_FLEET};
use crate::wire;

pub(crate) const PROGRAM: &str = env!("CARGO_PKG_VERSION");

/// Two of the leader's rounds, each with a host that does not answer.
pub(crate) const ORDER_AGE_MAX: Duration = Duration::from_secs(8);
/// For a reply that needs no work of the store.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// For one that does: its request timeout, and the checks of a join.
pub(crate) const SLOW_REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a fleet may have had a leader when it first hears of a restore that it then follows. A running restored host
/// calls within one round and one connect timeout.
const RESTORE_CALL_MS: u64 = 5000;

pub(crate) struct Node {
    pub(crate) config: Arc<Config>,
    pub(crate) identity: Identity,
    pub(crate) store: Arc<LocalStore>,
    pub(crate) relay: Arc<RelayEnds>,
    pub(crate) callbacks: Callbacks,
    /// The ids of the hosts that this one calls back. The leader adds them, and `listener.rs` removes them.
    pub(crate) called_back: watch::Sender<BTreeSet<String>>,
    state: Mutex<State>,
    /// The hosts of the table. Also signals a new generation.
    pub(crate) hosts: watch::Sender<Arc<Vec<Host>>>,
    /// Addresses that hosts have announced and the table does not have yet, by host id.
    moved: Mutex<BTreeMap<String, SocketAddr>>,
    /// The last order, and when it came.
    pub(crate) order: watch::Sender<Option<(Order, Instant)>>,
    /// See [`Report::working_since_ms`]; valid while the last order is recent.
    working_since_ms: Mutex<u64>,
    /// The generation of the last restore that has called, and the wall time of its first call.
    restore_heard: Mutex<(u64, u64)>,
    started: Instant,
    /// Starts the leader's next round early.
    pub(crate) wake_leader: Notify,
    /// Why this host has no contact with a leader, or why it cannot lead.
    pub(crate) problem: Mutex<Option<Problem>>,
    /// Cancelled when the host learns that it has been removed.
    pub(crate) removed: CancellationToken,
    /// Cancelled when the host has replaced its address.
    pub(crate) has_moved: CancellationToken,
    /// Whether another host has connected to this one since its start.
    pub(crate) was_reached: AtomicBool,
    /// See `Fleet::own_address`.
    own_address: watch::Sender<Option<IpAddr>>,
}

impl Node {
    pub(crate) fn new(
        config: Arc<Config>,
        identity: Identity,
        store: Arc<LocalStore>,
        relay: Arc<RelayEnds>,
        state: State,
        removed: CancellationToken,
        own_address: watch::Sender<Option<IpAddr>>,
    ) -> Self {
        Self {
            config,
            identity,
            store,
            relay,
            hosts: watch::Sender::new(Arc::new(state.table.hosts.clone())),
            state: Mutex::new(state),
            callbacks: Callbacks::default(),
            called_back: watch::Sender::default(),
            moved: Mutex::default(),
            order: watch::Sender::default(),
            working_since_ms: Mutex::default(),
            restore_heard: Mutex::default(),
            started: Instant::now(),
            wake_leader: Notify::new(),
            problem: Mutex::default(),
            removed,
            has_moved: CancellationToken::new(),
            was_reached: AtomicBool::new(false),
            own_address,
        }
    }

    /// Sets [`crate::Fleet::is_listed`]. The saved table counts at once, so that a restart removes no record.
    pub(crate) fn await_listing(
        &self,
        found: watch::Sender<bool>,
    ) -> impl Future<Output = ()> + use<> {
        let (mut hosts, id) = (self.hosts.subscribe(), self.identity.id.clone());
        let is_listed = move |hosts: &Arc<Vec<Host>>| hosts.iter().any(|host| host.id == id);
        found.send_replace(is_listed(&hosts.borrow()));
        async move {
            if hosts.wait_for(is_listed).await.is_ok() {
                found.send_if_modified(|known| !std::mem::replace(known, true));
            }
        }
    }

    pub(crate) fn publish_address(&self) {
        let ip = self.state().socket.ip();
        let own = match address::is_own(ip) {
            Some(is_own) => (is_own && !ip.is_loopback()).then_some(ip),
            None => return,
        };
        self.own_address
            .send_if_modified(|known| std::mem::replace(known, own) != own);
    }

    /// Notices an address that another machine had, as after a restore. A leader would not notice otherwise, because it
    /// calls the others. Behind NAT the address is foreign too, but the others arrive.
    pub(crate) fn unreached(&self) -> Option<Problem> {
        let (ip, hosts) = {
            let state = self.state();
            (state.socket.ip(), state.table.hosts.len())
        };
        let is_unreached = !self.was_reached.load(Ordering::Relaxed)
            && hosts > 1
            && self.started.elapsed() >= ORDER_AGE_MAX
            && address::is_foreign(ip);
        is_unreached.then(|| {
            Problem::new(format!(
                "its machine does not have the address {ip}, and no host has reached it there; restart it with \
                 --fleet-address and its present address"
            ))
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the state on disk, and then in memory.
    pub(crate) fn update(&self, change: impl FnOnce(&mut State)) -> Result<(), Problem> {
        let mut state = self.state();
        let mut changed = state.clone();
        change(&mut changed);
        self.config.folder.save(&changed)?;
        *state = changed;
        Ok(())
    }

    pub(crate) fn version(&self) -> Version {
        self.state().table.version
    }

    pub(crate) fn is_member(&self) -> bool {
        self.state().role == Role::Member
    }

    pub(crate) fn host(&self, id: &str) -> Option<Host> {
        self.state().table.by_id(id).cloned()
    }

    /// Takes a table from a member or from this host's store, if it is later than the known one.
    pub(crate) fn adopt(&self, table: Table) {
        // A host that has just started does not know yet whether its fleet works.
        let is_restore =
            table.version.is_restored && table.version.generation > self.version().generation;
        let is_early = self.started.elapsed() < ORDER_AGE_MAX && !self.has_recent_order();
        // `refuses` comes first, because it notes when the restore was first heard of.
        if self.refuses(table.version) || (is_restore && is_early) {
            return;
        }
        let mut state = self.state();
        if table.version <= state.table.version {
            return;
        }
        if table.by_id(&self.identity.id).is_none() {
            return self.removed.cancel();
        }
        let has_changed = table.hosts != state.table.hosts
            || table.version.generation != state.table.version.generation;
        state.table = table;
        if has_changed {
            // A removal must take effect even if the disk is full.
            if let Err(failure) = self.config.folder.save(&state) {
                tracing::warn!("failed to {}", failure.message);
            }
            self.hosts.send_replace(Arc::new(state.table.hosts.clone()));
            self.wake_leader.notify_one();
        }
    }

    /// Notes where a host says that it listens. A call checks its key there.
    pub(crate) fn note_address(&self, host: &Host, socket: SocketAddr) {
        let own = self.state().socket.ip();
        let mut moved = self.moved.lock();
        if socket == host.socket() || !is_reachable(socket.ip(), own) {
            moved.remove(&host.id);
        } else if moved.insert(host.id.clone(), socket) != Some(socket) {
            self.wake_leader.notify_one();
        }
    }

    pub(crate) fn receive_order(&self, order: Order) {
        if order.generation == self.version().generation {
            if !self.has_recent_order() {
                *self.working_since_ms.lock() = unix_millis();
            }
            self.note_working(order.working_since_ms);
            self.order.send_replace(Some((order, Instant::now())));
        }
    }

    pub(crate) fn note_working(&self, since_ms: Option<u64>) {
        let mut own = self.working_since_ms.lock();
        *own = since_ms.map_or(*own, |since| since.min(*own));
    }

    pub(crate) fn working_since_ms(&self) -> Option<u64> {
        self.has_recent_order()
            .then(|| *self.working_since_ms.lock())
    }

    fn has_recent_order(&self) -> bool {
        let order = self.order.borrow();
        order
            .as_ref()
            .is_some_and(|(_, at)| at.elapsed() < ORDER_AGE_MAX)
    }

    /// Whether the version is from a backup that was restored, or first called, while this fleet worked, as in a rehearsal
    /// on a machine that could not reach it. A voter remembers that, so that a later restart or election does not let it in.
    pub(crate) fn refuses(&self, version: Version) -> bool {
        let generation = version.generation;
        if !version.is_restored || generation <= self.version().generation {
            return false;
        }
        if self.state().refused_generation == Some(generation) {
            return true;
        }
        let heard_ms = {
            let mut heard = self.restore_heard.lock();
            if heard.0 != generation {
                *heard = (generation, unix_millis());
            }
            heard.1
        };
        let has_worked = self
            .working_since_ms()
            .is_some_and(|since| since < generation.max(heard_ms.saturating_sub(RESTORE_CALL_MS)));
        if has_worked && self.report().has_leader {
            tracing::warn!(
                "refusing a host that was restored from a backup while this fleet was running; stop it"
            );
            // If this fails, the next call is judged again.
            let _ = self.update(|state| state.refused_generation = Some(generation));
        }
        has_worked
    }

    /// The other members: the voters of the last order first, and otherwise in random order, which spreads the load.
    pub(crate) fn members(&self) -> Vec<Host> {
        let mut members: Vec<Host> = self.state().table.members().cloned().collect();
        members.retain(|host| host.id != self.identity.id);
        members.shuffle(&mut rand::rng());
        if let Some((order, _)) = &*self.order.borrow() {
            members.sort_by_key(|host| {
                !order
                    .members
                    .iter()
                    .any(|one| one.host == host.id && !one.learner)
            });
        }
        members
    }

    pub(crate) fn report(&self) -> Report {
        let store = self.store.state();
        let counters = store
            .running
            .as_ref()
            .map(|running| running.handle.counters());
        let socket = self.state().socket;
        let relay = self.relay.report.borrow().clone();
        let problem = store.fault().or_else(|| Some(self.unreached()?.message));
        Report {
            version: self.version(),
            program: PROGRAM.to_owned(),
            parts: self.config.parts.clone(),
            member_id: store.id,
            dismissed: store.dismissed,
            applied: counters.map(|counters| counters.proposals_applied.get()),
            has_leader: counters
                .is_some_and(|counters| counters.leader.get() != 0 && counters.learner.get() == 0),
            is_cut_off: self.config.is_cut_off.load(Ordering::Relaxed),
            wants_callback: false,
            problem,
            relay_fault: relay.clone().err(),
            unreached: relay.unwrap_or_default(),
            socket: Some(socket),
            now_ms: Some(unix_millis()),
            working_since_ms: self.working_since_ms(),
            clock_ahead_seconds: 0,
        }
    }

    /// Calls a host of the table. Also returns the address that answered.
    pub(crate) async fn call(
        &self,
        host: &Host,
        request: Request,
    ) -> io::Result<(Reply, Stream, SocketAddr)> {
        let callback = match request {
            // These are about the direct way.
            Request::Ping { .. } | Request::Callback => None,
            _ => self.callbacks.take(&host.id).await,
        };
        let (mut stream, socket) = match callback {
            Some(stream) => (stream, host.socket()),
            None => self.connect(host).await?,
        };
        let reply = self.exchange(&mut stream, host.role, request).await?;
        Ok((reply, stream, socket))
    }

    /// Tries the host's announced address first.
    pub(crate) async fn connect(&self, host: &Host) -> io::Result<(Stream, SocketAddr)> {
        let moved = self.moved.lock().get(&host.id).copied();
        let connect = async |socket| {
            Ok::<_, io::Error>((
                wire::connect(&self.identity, &host.id, socket).await?,
                socket,
            ))
        };
        let connected = match moved.filter(|socket| *socket != host.socket()) {
            Some(socket) => match connect(socket).await {
                Err(error) => connect(host.socket()).await.map_err(|_| error),
                connected => connected,
            },
            None => connect(host.socket()).await,
        };
        if host.role == Role::Member {
            self.callbacks.note(&host.id, &connected);
        }
        connected
    }

    async fn exchange(
        &self,
        stream: &mut Stream,
        role: Role,
        request: Request,
    ) -> io::Result<Reply> {
        let limit = match request {
            Request::Command(_) => SLOW_REPLY_TIMEOUT,
            _ => REPLY_TIMEOUT,
        };
        let hello = {
            let state = self.state();
            Hello::new(&state.fleet, state.table.version, state.socket, request)
        };
        let bytes_max = match role {
            Role::Member => wire::MEMBER_BYTES_MAX,
            Role::Worker => wire::OTHER_BYTES_MAX,
        };
        let mut reply = timeout(limit, hello.ask(stream, bytes_max)).await??;
        match &mut reply {
            _ if role == Role::Worker => {}
            Reply::Stranger(version) if *version > self.version() && !self.refuses(*version) => {
                self.removed.cancel();
            }
            Reply::Pong { table, .. } => {
                if let Some(table) = table.take() {
                    self.adopt(table);
                }
            }
            _ => {}
        }
        Ok(reply)
    }

    /// Asks a host for its report, and leaves both with the later table. Returns the address that answered.
    pub(crate) async fn ping(
        &self,
        host: &Host,
        order: Option<Order>,
    ) -> Result<(Report, SocketAddr), String> {
        let mut table = None;
        loop {
            let has_table = table.is_some();
            let request = Request::Ping {
                table,
                order: order.clone(),
            };
            let sent_ms = unix_millis();
            let (reply, _, socket) = self
                .call(host, request)
                .await
                .map_err(|error| error.to_string())?;
            match reply {
                Reply::Pong { report, .. }
                    if !has_table && report.version < self.version() && self.is_member() =>
                {
                    table = Some(self.state().table.clone());
                }
                Reply::Pong { mut report, .. } => {
                    if let Some(there_ms) = report.now_ms {
                        let here_ms = there_ms.max(sent_ms).min(unix_millis());
                        report.clock_ahead_seconds =
                            there_ms.checked_signed_diff(here_ms).unwrap_or(i64::MAX) / 1000;
                    }
                    return Ok((*report, socket));
                }
                Reply::Refused(problem) => return Err(problem.message),
                _ => return Err("it does not know this host yet".to_owned()),
            }
        }
    }

    /// Whether a process with the host's key still announces the address in the table. Another address is then a clone's,
    /// and is forgotten.
    pub(crate) async fn is_still_listed(&self, host: &Host) -> bool {
        let Ok(mut stream) = wire::connect(&self.identity, &host.id, host.socket()).await else {
            return false;
        };
        let request = Request::Ping {
            table: None,
            order: None,
        };
        let reply = self.exchange(&mut stream, host.role, request).await;
        let is_listed =
            matches!(reply, Ok(Reply::Pong { report, .. }) if report.socket == Some(host.socket()));
        if is_listed {
            self.moved.lock().remove(&host.id);
        }
        is_listed
    }

    /// Gets the table from a member that a token names, when all members in this host's table are gone or have moved.
    pub(crate) async fn ping_contact(&self, contact: &Contact) -> io::Result<()> {
        let mut stream = wire::connect(&self.identity, &contact.id, contact.socket).await?;
        if let Some(host) = self.host(&contact.id) {
            self.note_address(&host, contact.socket);
        }
        let request = Request::Ping {
            table: None,
            order: None,
        };
        self.exchange(&mut stream, Role::Member, request)
            .await
            .map(drop)
    }
}

impl Dialer for Node {
    fn dial(&self, peer_url: String) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            if self.store.state().generation != self.version().generation {
                return Err(io::Error::other(NO_FLEET));
            }
            let host = self
                .host(id_in(&peer_url))
                .ok_or_else(|| io::Error::other("its host is not in the fleet"))?;
            match self.call(&host, Request::Peer).await? {
                (Reply::Open { .. }, stream, _) => Ok(stream),
                _ => Err(io::Error::other(format!("{} runs no store yet", host.name))),
            }
        })
    }
}
