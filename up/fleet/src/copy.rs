//! This host's member of the store. It is started when the leader lists the host, and its folder is set aside only
//! when that member can never be needed again: the store itself says so, the leader does, or the fleet was recovered.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::fleet::HOSTS_PREFIX;
use store_machine::revision::Revision;
use store_server::clients::entrance::Entrance;
use store_server::config::Config as StoreConfig;
use store_server::config::address::Address;
use store_server::config::cluster::{ClusterState, InitialMember};
use store_server::lifecycle::server::{Server, StartError};
use store_server::replica::handle::{Consistency, Handle};
use store_server::replica::store;
use store_watch::watcher::WatchSpec;
use tokio::sync::{Mutex, watch};

use crate::folder::STORE;
use crate::keys::{self, Stored};
use crate::message::{Listed, Order, Problem};
use crate::node::{Config, Node};
use crate::table::{Table, Version, peer_url};
use crate::tunnel::Tunnel;

/// Five voters that all join at once, a copy, and room for those that wait to be removed.
const LEARNERS_MAX: usize = 8;

/// Before a watch of the table is opened again. A watch ends when a snapshot arrives or the store stops.
const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// Longer than an election.
const STUCK_TIME: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) handle: Handle,
    pub(crate) entrance: Entrance,
}

impl Running {
    pub(crate) async fn is_voter(&self) -> bool {
        let members = self.handle.members(Consistency::Serializable).await;
        members.is_ok_and(|members| {
            members
                .body
                .iter()
                .any(|one| one.id == self.handle.member_id() && !one.learner)
        })
    }
}

#[derive(Clone, Default)]
pub(crate) struct CopyState {
    /// The member id in the folder. It is set before the store starts, so that a report never misses it.
    pub(crate) id: Option<u64>,
    pub(crate) generation: u64,
    pub(crate) running: Option<Running>,
    /// The store listens for the local clients itself, because it started before the fleet was founded.
    pub(crate) has_ports: bool,
    is_closed: bool,
    /// Since when the store has been unable to serve while another member leads, and why.
    stuck: Option<(Instant, &'static str)>,
    /// It has been stuck for [`STUCK_TIME`], so clients are sent to other voters.
    pub(crate) is_bypassed: bool,
    pub(crate) dismissed: Option<u64>,
    pub(crate) problem: Option<Problem>,
}

impl CopyState {
    /// What the leader should know about this copy.
    pub(crate) fn fault(&self) -> Option<String> {
        let stuck = self
            .stuck
            .filter(|_| self.is_bypassed)
            .map(|(_, cause)| cause.to_owned());
        self.problem
            .as_ref()
            .map(|problem| problem.message.clone())
            .or(stuck)
    }
}

pub(crate) struct LocalCopy {
    pub(crate) credits: Arc<crate::grant_port::Credits>,
    pub(crate) tunnel: Arc<Tunnel>,
    pub(crate) state: watch::Sender<CopyState>,
    /// Locked for a whole start or stop.
    server: Mutex<Option<Server>>,
}

impl LocalCopy {
    pub(crate) fn new() -> Self {
        Self {
            credits: Arc::default(),
            tunnel: Arc::new(Tunnel::new()),
            state: watch::Sender::default(),
            server: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> CopyState {
        self.state.borrow().clone()
    }

    /// The store, if it serves clients.
    pub(crate) fn caught_up(&self) -> Option<Running> {
        let running = self.state.borrow().running.clone();
        running.filter(|running| running.handle.has_caught_up())
    }

    pub(crate) async fn voter(&self) -> Option<Running> {
        let running = self.state().running?;
        running.is_voter().await.then_some(running)
    }

    /// Completes when clients should leave this host's store.
    pub(crate) async fn bypassed(&self) {
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.is_bypassed)
                .await,
        );
    }

    /// Takes the place of an order if only another member can tell that a leader works.
    pub(crate) async fn hear_of_leader(&self, node: &Node) {
        let mut slot = self.server.lock().await;
        let members = node
            .order
            .borrow()
            .as_ref()
            .map(|(order, _)| order.members.clone());
        if self.check_health().await
            && let Some(members) = members
        {
            self.halt(&mut slot).await;
            // After a failure, the next order starts it and reports the cause.
            drop(self.launch(&mut slot, store_config(node, &members)).await);
        }
    }

    /// Called for each order, which shows that a leader works. Returns whether the store must give up the client ports.
    async fn check_health(&self) -> bool {
        let Some(Running { handle, .. }) = self.state().running else {
            return false;
        };
        let cause = match handle.status().await.map(|status| status.body) {
            Ok(status) if status.leader == handle.member_id() => None,
            Ok(status) if status.disk_full => Some("the disk of its store is full"),
            Ok(status) if status.leader == 0 && status.applied_index > 0 => {
                Some("its store has no contact with the leader's")
            }
            _ => None,
        };
        self.state.send_if_modified(|state| {
            let since = state.stuck.map_or_else(Instant::now, |(since, _)| since);
            state.stuck = cause.map(|cause| (since, cause));
            let is_bypassed = cause.is_some() && since.elapsed() >= STUCK_TIME;
            std::mem::replace(&mut state.is_bypassed, is_bypassed) != is_bypassed
        });
        let state = self.state.borrow();
        state.is_bypassed && state.has_ports
    }

    /// Starts the store of a host outside a fleet, and waits until it serves.
    /// Returns its client addresses.
    pub(crate) async fn start_alone(&self, config: &Config) -> Result<Vec<SocketAddr>, Problem> {
        let mut slot = self.server.lock().await;
        let server = self.launch(&mut slot, config.store.clone()).await?;
        if server.handle().counters().peers().is_empty() {
            let ready = server
                .ready()
                .await
                .map(|()| server.client_addrs().to_vec());
            return ready
                .map_err(|_| Problem::new("start the store: it stopped before it was ready"));
        }
        let folder = config.folder.0.display();
        Err(
            Problem::new("start the store: it has other members, but this host is not in a fleet")
                .hint(format!(
                    "run it with `muster store`, or restore the folder {folder}/fleet"
                )),
        )
    }

    /// Starts the store of a fleet's host, if it has data. Does not wait for a majority.
    pub(crate) async fn resume(&self, node: &Node) -> Result<(), Problem> {
        let mut slot = self.server.lock().await;
        let (id, generation) = (node.config.folder.copy()?, node.state().store_generation);
        self.state
            .send_modify(|state| (state.id, state.generation) = (id, generation));
        if id.is_none() || generation < node.version().generation {
            return Ok(());
        }
        match self.launch(&mut slot, store_config(node, &[])).await {
            // It was stopped before it had received anything, and needs the list of members again.
            Err(StartError::Store(store::StartError::Bootstrap(
                store::BootstrapError::Joining(_),
            ))) => Ok(()),
            started => started
                .map(drop)
                .map_err(|error| start_problem(node, error)),
        }
    }

    /// Continues as the only member, in a new generation.
    pub(crate) async fn recover(&self, node: &Node, generation: u64) -> Result<(), Problem> {
        let mut slot = self.server.lock().await;
        node.update(|state| {
            state.store_generation = generation;
            state.table.version = Version {
                generation,
                revision: 0,
                is_restored: false,
            };
        })?;
        self.halt(&mut slot).await;
        self.state
            .send_modify(|state| state.generation = generation);
        let config = StoreConfig {
            force_new_cluster: true,
            ..store_config(node, &[])
        };
        Ok(self.launch(&mut slot, config).await?.ready().await?)
    }

    /// Stops the store for good.
    pub(crate) async fn close(&self) {
        let mut slot = self.server.lock().await;
        self.state.send_modify(|state| state.is_closed = true);
        // A leader hands over through the tunnel, which needs the store to count as running.
        if let Some(server) = slot.take() {
            server.stop().await;
        }
    }

    async fn launch<'a>(
        &self,
        slot: &'a mut Option<Server>,
        mut config: StoreConfig,
    ) -> Result<&'a Server, StartError> {
        let has_ports = !config.listen_client.is_empty();
        config.manager = Some(self.tunnel.clone());
        config.learners_max = LEARNERS_MAX;
        self.tunnel.dismissed.send_replace(None);
        let server = slot.insert(Box::pin(Server::start(config)).await?);
        // Until then the store checks every request's login with the leader. The task ends with the store.
        tokio::spawn(server.ready());
        self.state.send_modify(|state| {
            state.id = Some(server.handle().member_id());
            state.running = Some(Running {
                handle: server.handle(),
                entrance: server.entrance(),
            });
            (state.has_ports, state.problem) = (has_ports, None);
        });
        Ok(server)
    }

    async fn halt(&self, slot: &mut Option<Server>) {
        self.state.send_modify(|state| state.running = None);
        if let Some(server) = slot.take() {
            server.stop().await;
        }
        self.state.send_modify(|state| state.has_ports = false);
    }

    /// `started_with` has the ids of the members with which a joining store was started.
    async fn reconcile(
        &self,
        node: &Node,
        order: Option<&Order>,
        started_with: &mut Vec<u64>,
    ) -> Result<(), Problem> {
        let mut slot = self.server.lock().await;
        let (state, generation) = (self.state(), node.version().generation);
        if state.is_closed {
            return Ok(());
        }
        let order = order.filter(|order| order.generation == generation);
        let dismissed = self.tunnel.dismissed.borrow().clone();
        let reason = dismissed
            .or_else(|| {
                (state.generation < generation).then(|| "the fleet was recovered".to_owned())
            })
            .or_else(|| (order?.gone == state.id).then(|| "the leader has removed it".to_owned()));
        if let (Some(id), Some(reason)) = (state.id, reason) {
            if state.generation < generation {
                tracing::warn!(
                    "the fleet was recovered on another host; this host's store moves to set-aside/{STORE}"
                );
            } else {
                tracing::info!("setting this host's copy of the store aside: {reason}");
            }
            self.halt(&mut slot).await;
            node.config.folder.set_aside(STORE)?;
            self.tunnel.dismissed.send_replace(None);
            self.state.send_modify(|state| {
                (state.id, state.dismissed, state.problem) = (None, Some(id), None);
            });
            return Ok(());
        }
        let Some(order) = order else {
            return Ok(());
        };
        let is_listed = order
            .members
            .iter()
            .any(|one| one.started && state.id == Some(one.id));
        if is_listed && (state.running.is_none() || self.check_health().await) {
            self.halt(&mut slot).await;
            let started = self
                .launch(&mut slot, store_config(node, &order.members))
                .await;
            return started
                .map(drop)
                .map_err(|error| start_problem(node, error));
        }
        let is_due = |own: &&Listed| {
            !own.started
                && state.dismissed != Some(own.id)
                && state.id.is_none_or(|id| id == own.id)
        };
        let Some(own) = order
            .members
            .iter()
            .find(|one| one.host == node.identity.id)
            .filter(is_due)
        else {
            return Ok(());
        };
        // Until it has received data, a member talks only to those with which it was started.
        let ids: Vec<u64> = order.members.iter().map(|member| member.id).collect();
        if state.running.is_some_and(|running| {
            running.handle.counters().proposals_applied.get() > 0 || *started_with == ids
        }) {
            return Ok(());
        }
        *started_with = ids;
        self.halt(&mut slot).await;
        node.update(|state| state.store_generation = generation)?;
        self.state
            .send_modify(|state| (state.id, state.generation) = (Some(own.id), generation));
        if let Err(error) = self
            .launch(&mut slot, store_config(node, &order.members))
            .await
        {
            let id = node.config.folder.copy()?;
            self.state.send_modify(|state| state.id = id);
            // The list of members changes while hosts join. The next order has the new one.
            let is_outdated = matches!(error, StartError::Store(store::StartError::Bootstrap(_)));
            tracing::debug!(%error, "failed to join the store");
            return if is_outdated {
                Ok(())
            } else {
                Err(start_problem(node, error))
            };
        }
        Ok(())
    }
}

impl From<StartError> for Problem {
    fn from(error: StartError) -> Self {
        agent::Failure::from_error(&error)
            .maybe_hint(error.hint())
            .into()
    }
}

fn start_problem(node: &Node, error: StartError) -> Problem {
    let folder = &node.config.folder;
    let hint = match &error {
        StartError::Store(store::StartError::Open(error)) => folder.hint(error),
        StartError::Store(
            store::StartError::Snapshot { .. } | store::StartError::SnapshotMark { .. },
        ) => Some(folder.damage_hint()),
        _ => error.hint(),
    };
    Problem {
        hint,
        ..error.into()
    }
}

/// `members` is needed only by a store without data.
fn store_config(node: &Node, members: &[Listed]) -> StoreConfig {
    let name = node.state().name.clone();
    let entry = |name: &str, id: &str| InitialMember {
        name: name.to_owned(),
        peer_urls: Address::parse("", &peer_url(id)).into_iter().collect(),
    };
    let others = members
        .iter()
        .filter(|member| member.host != node.identity.id);
    let others = others.map(|member| entry(&member.host, &member.host));
    StoreConfig {
        initial_cluster: others.chain([entry(&name, &node.identity.id)]).collect(),
        initial_cluster_state: ClusterState::Existing,
        listen_client: Vec::new(),
        name,
        ..node.config.store.clone()
    }
}

/// Starts and discards the store as the leader's orders say.
pub(crate) async fn follow_orders(node: Arc<Node>) {
    let copy = &node.copy;
    let (mut orders, mut hosts, mut dismissed) = (
        node.order.subscribe(),
        node.hosts.subscribe(),
        copy.tunnel.dismissed.subscribe(),
    );
    let mut started_with = Vec::new();
    loop {
        let order = orders.borrow_and_update().clone().map(|(order, _)| order);
        if let Err(problem) = copy
            .reconcile(&node, order.as_ref(), &mut started_with)
            .await
        {
            copy.state
                .send_modify(|state| state.problem = Some(problem));
        }
        tokio::select! {
            // All arms are safe to cancel: an unseen change stays pending.
            _ = orders.changed() => {}
            _ = hosts.changed() => {}
            _ = dismissed.changed() => {}
        }
    }
}

/// Takes the table from this host's store, so that a voter closes a removed host's connections at once.
pub(crate) async fn follow_table(node: Arc<Node>) {
    let mut states = node.copy.state.subscribe();
    loop {
        let state = states
            .wait_for(|state| state.running.is_some())
            .await
            .map(|state| state.clone());
        let Ok(CopyState {
            running: Some(running),
            generation,
            ..
        }) = state
        else {
            return;
        };
        let mut changes = running.handle.watch();
        changes.create(WatchSpec::plain(keys::below(HOSTS_PREFIX), Revision(0)));
        let follow = async {
            while changes.next().await.is_some() {
                // The leader reports a table that cannot be read.
                if let Ok(stored) = Stored::read(&running.handle, Consistency::Serializable).await {
                    adopt_stored(&node, generation, &stored);
                }
            }
        };
        tokio::select! {
            // Both are safe to cancel: the table is read again.
            () = follow => {}
            _ = states.changed() => {}
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// A host leaves the store before it leaves the table. So a table without this host was deleted by mistake.
pub(crate) fn adopt_stored(node: &Node, generation: u64, stored: &Stored) {
    if stored.hosts.iter().any(|host| host.id == node.identity.id) {
        let version = Version {
            generation,
            revision: stored.revision,
            ..node.version()
        };
        node.adopt(Table {
            version,
            hosts: stored.hosts.clone(),
        });
    }
}
