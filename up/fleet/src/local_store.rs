//! This host's store member: its state, its start and its stop. In a fleet, `orders.rs` decides when it runs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store_server::clients::entrance::Entrance;
use store_server::config::Config as StoreConfig;
use store_server::lifecycle::server::{Server, StartError};
use store_server::replica::handle::{Consistency, Handle};
use tokio::sync::{Mutex, watch};

use crate::config::Config;
use crate::message::Problem;
use crate::tunnel::Tunnel;

/// Five voters that all join at once, a copy, and room for those that wait to be removed.
const LEARNERS_MAX: usize = 8;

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
pub(crate) struct StoreState {
    /// The member id in the folder. It is set before the store starts, so that a report never misses it.
    pub(crate) id: Option<u64>,
    pub(crate) generation: u64,
    pub(crate) running: Option<Running>,
    /// The store listens for the local clients itself, because it started before the fleet was founded.
    pub(crate) has_ports: bool,
    pub(crate) is_closed: bool,
    /// Since when the store has been unable to serve while another member leads, and why.
    stuck: Option<(Instant, &'static str)>,
    /// It has been stuck for [`STUCK_TIME`], so clients are sent to other voters.
    pub(crate) is_bypassed: bool,
    pub(crate) dismissed: Option<u64>,
    pub(crate) problem: Option<Problem>,
}

impl StoreState {
    /// What the leader should know about this store member.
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

pub(crate) struct LocalStore {
    pub(crate) tunnel: Arc<Tunnel>,
    pub(crate) state: watch::Sender<StoreState>,
    /// Locked for a whole start or stop.
    pub(crate) server: Mutex<Option<Server>>,
}

impl LocalStore {
    pub(crate) fn new() -> Self {
        Self {
            tunnel: Arc::new(Tunnel::new()),
            state: watch::Sender::default(),
            server: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> StoreState {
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

    /// The store, if it votes and clients should use it.
    pub(crate) async fn usable_voter(&self) -> Option<Running> {
        self.voter().await.filter(|_| !self.state().is_bypassed)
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

    /// Called for each order, which shows that a leader works. Returns whether the store must give up the client ports.
    pub(crate) async fn check_health(&self) -> bool {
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

    /// Stops the store for good.
    pub(crate) async fn close(&self) {
        let mut slot = self.server.lock().await;
        self.state.send_modify(|state| state.is_closed = true);
        // A leader hands over through the tunnel, which needs the store to count as running.
        if let Some(server) = slot.take() {
            server.stop().await;
        }
    }

    pub(crate) async fn launch<'a>(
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

    pub(crate) async fn halt(&self, slot: &mut Option<Server>) {
        self.state.send_modify(|state| state.running = None);
        if let Some(server) = slot.take() {
            server.stop().await;
        }
        self.state.send_modify(|state| state.has_ports = false);
    }
}

impl From<StartError> for Problem {
    fn from(error: StartError) -> Self {
        agent::Failure::from_error(&error)
            .maybe_hint(error.hint())
            .into()
    }
}
