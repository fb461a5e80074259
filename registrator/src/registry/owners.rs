//! Tells the agent which service owns each route. `etcd/locks.rs` supplies the locks. Without locks, in Consul's
//! key-value store or without permission, this module polls the records; `rules/routes/ownership.rs` interprets them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use catalog::route::lock::Owners;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{CALL_TIMEOUT, OverrideStore, RegistryError};
use crate::decide::status::Status;
use crate::decide::succession::Successor;
use crate::rules::routes::ownership::Observed;

/// 2 s between two reads: much shorter than the life of a container.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// 20 ms more for each record, so that polling reads at most 50 records per second.
const POLL_PER_RECORD: Duration = Duration::from_millis(20);
/// 200 ms at least between two reads, however fast this host's claims change.
const POLL_MIN: Duration = Duration::from_millis(200);

/// The route owners of one agent. Clones share them, so they outlive a session.
#[derive(Clone)]
pub(crate) struct RouteOwners {
    pub(super) layout: Layout,
    pub(super) node_id: String,
    /// How long a route stays with an owner that has no instance.
    pub(super) hold: Duration,
    /// Whether wider routes get the requests of an unprotected route during the hold.
    pub(super) falls_through: bool,
    pub(super) status: watch::Receiver<Status>,
    /// The agent needs only the latest owners, so they have no queue.
    latest: watch::Sender<Owners>,
    started_at: Instant,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    /// Wins over `observed`.
    locked: Owners,
    observed: Observed,
    /// The successors that have had their one attempt.
    attempted: BTreeSet<u64>,
}

impl RouteOwners {
    pub(crate) fn new(
        layout: Layout,
        node_id: &str,
        (hold, falls_through): (Duration, bool),
        status: watch::Receiver<Status>,
        latest: watch::Sender<Owners>,
    ) -> Self {
        Self {
            layout,
            node_id: node_id.to_owned(),
            hold,
            falls_through,
            status,
            latest,
            started_at: Instant::now(),
            known: Arc::default(),
        }
    }

    pub(super) fn set_locked(&self, owners: Owners) {
        self.update(|known| known.locked = owners);
    }

    pub(super) fn observed(&self) -> Owners {
        self.known().observed.owners()
    }

    pub(super) fn has_attempted(&self, successor: &Successor) -> bool {
        self.known().attempted.contains(&successor.serial)
    }

    /// Records an attempt, and forgets those of successors that are not among `all`.
    pub(super) fn attempted(&self, successor: &Successor, all: &[Successor]) {
        let attempted = &mut self.known().attempted;
        attempted.retain(|serial| all.iter().any(|one| one.serial == *serial));
        attempted.insert(successor.serial);
    }

    pub(super) fn forget_observed(&self) {
        self.update(|known| known.observed = Observed::default());
    }

    /// Reads the records once and returns their number. If they are not readable, only this host's records count.
    pub(super) async fn observe(&self, store: &dyn OverrideStore) -> Result<usize, RegistryError> {
        let stored = match self.layout.kind() {
            Kind::Native => {
                match timeout(CALL_TIMEOUT, store.read_prefix(&self.layout.root())).await {
                    Err(_) => {
                        return Err(RegistryError::Failed(
                            "reading the records timed out".to_owned(),
                        ));
                    }
                    Ok(Err(RegistryError::Denied(_))) => None,
                    Ok(stored) => Some(stored?),
                }
            }
            _ => None,
        };
        let records: Vec<Record> = match stored {
            Some(stored) => stored
                .values()
                .flat_map(|json| Record::from_json(json))
                .collect(),
            None => self
                .status
                .borrow()
                .records
                .iter()
                .flat_map(|json| Record::from_json(json))
                .collect(),
        };
        let count = records.len();
        self.update(|known| {
            known
                .observed
                .update(self.started_at.elapsed(), self.hold, records);
        });
        Ok(count)
    }

    /// Polls the records until `work` completes.
    pub(super) async fn poll_during<T>(
        &self,
        store: &dyn OverrideStore,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            // Safe to cancel: `poll` only reads, and `work` runs to its end.
            never = self.poll(store) => match never {},
            done = work => done,
        }
    }

    /// Observes periodically, and after this host has written other claims.
    async fn poll(&self, store: &dyn OverrideStore) -> Infallible {
        let mut status = self.status.clone();
        let mut written = Vec::new();
        loop {
            // After a failed read, the known owners stay.
            let count = self.observe(store).await.unwrap_or_else(|error| {
                tracing::debug!("owners of routes: {error}");
                0
            });
            sleep(POLL_MIN).await;
            let pause = POLL_INTERVAL + POLL_PER_RECORD * u32::try_from(count).unwrap_or(u32::MAX);
            let other_claims = status.wait_for(|now| now.pending == 0 && now.claimants != written);
            if let Ok(Ok(now)) = timeout(pause, other_claims).await {
                written.clone_from(&now.claimants);
            }
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    fn update(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known();
        change(&mut known);
        let mut owners = known.observed.owners();
        owners.extend(known.locked.clone());
        self.latest.send_replace(owners);
    }
}
