//! Keeps the locks of routes in the store: follows all of them, takes those that this host's services claim, and renews those that
//! they own. `routes/ownership.rs` decides. Registration never waits for a lock: a free route is served at once.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, EventType, GetOptions, KeyValue, PutOptions, Txn, TxnOp,
    WatchOptions,
};
use registrator_catalog::layout::{Kind, Layout};
use registrator_catalog::record::Record;
use registrator_catalog::route::lock::{self, Lock, Owners};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::DENIED_RETRY;
use super::call::{call, classify};
use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::registry::RegistryError;
use crate::rules::routes::ownership::{Claimant, Move, moves};

/// 20 s between two renewals at most: the host that granted a lease may have a shorter `--route-hold`.
const RENEWAL_MAX: Duration = Duration::from_secs(20);
/// 1 s after a failed call. A lost connection also ends the session, which has its own backoff.
const RETRY: Duration = Duration::from_secs(1);

/// The locks of one registry at one revision.
pub(crate) struct LockTable {
    prefix: String,
    revision: i64,
    locks: BTreeMap<String, StoredLock>,
}

struct StoredLock {
    lock: Lock,
    lease: i64,
    revision: i64,
}

impl LockTable {
    pub(crate) async fn read(client: &Client, layout: &Layout) -> Result<Self, RegistryError> {
        let prefix = lock::prefix(layout);
        let all = Some(GetOptions::new().with_prefix());
        let found = call(client.kv_client().get(prefix.as_str(), all)).await?;
        let revision = found
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision);
        let mut table = Self {
            prefix,
            revision,
            locks: BTreeMap::new(),
        };
        for pair in found.kvs() {
            table.apply(EventType::Put, pair);
        }
        Ok(table)
    }

    pub(crate) fn owners(&self) -> Owners {
        let locks = self.locks.iter();
        locks
            .map(|(name, stored)| (name.clone(), stored.lock.service.clone()))
            .collect()
    }

    fn apply(&mut self, event: EventType, pair: &KeyValue) {
        let Some(name) = pair
            .key_str()
            .ok()
            .and_then(|key| key.strip_prefix(&self.prefix))
        else {
            return;
        };
        self.revision = self.revision.max(pair.mod_revision());
        if event == EventType::Delete {
            self.locks.remove(name);
        } else if let Ok(lock) = serde_json::from_slice(pair.value()) {
            let stored = StoredLock {
                lock,
                lease: pair.lease(),
                revision: pair.mod_revision(),
            };
            self.locks.insert(name.to_owned(), stored);
        }
    }

    /// Renews the locks that these claimants own.
    async fn renew(&self, client: &Client, claimants: Vec<&Claimant>) -> Result<(), RegistryError> {
        for one in claimants {
            let stored = self.locks.get(&one.lock);
            if let Some(stored) =
                stored.filter(|stored| stored.lock.service == one.service && stored.lease != 0)
            {
                // Opening the stream sends one renewal and waits for its answer.
                call(client.lease_client().keep_alive(stored.lease)).await?;
            }
        }
        Ok(())
    }
}

/// Keeps the locks for one agent.
#[derive(Clone)]
pub(crate) struct LockKeeper {
    pub(crate) layout: Layout,
    /// How long a lock outlives the last instance of its owner.
    pub(crate) hold: Duration,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) inputs: mpsc::UnboundedSender<Input>,
}

impl LockKeeper {
    /// Reads the owners and sends them to the agent.
    pub(super) async fn load(&self, client: &Client) -> Result<LockTable, RegistryError> {
        let table = LockTable::read(client, &self.layout).await?;
        self.publish(&table);
        Ok(table)
    }

    fn publish(&self, table: &LockTable) {
        // Fails only when the agent stops.
        let _ = self.inputs.send(Input::Owners(table.owners()));
    }

    /// Runs until it is dropped. Safe to cancel: every write is guarded.
    pub(super) async fn keep(mut self, client: Client) {
        let mut warned = false;
        loop {
            let Err(error) = self.follow(&client).await;
            match error {
                RegistryError::Denied(why) => {
                    // A host without routes does not need this permission.
                    drop(
                        self.status
                            .wait_for(|status| !status.claimants.is_empty())
                            .await,
                    );
                    if !std::mem::replace(&mut warned, true) {
                        tracing::warn!(
                            "cannot store the owners of routes, so a restart may hand a route to another service: {why}; \
                             let the user read and write {}",
                            lock::PREFIX
                        );
                    }
                    sleep(DENIED_RETRY).await;
                }
                error => {
                    tracing::debug!("owners of routes: {error}");
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn follow(&mut self, client: &Client) -> Result<Infallible, RegistryError> {
        let mut table = self.load(client).await?;
        let from = WatchOptions::new()
            .with_prefix()
            .with_start_revision(table.revision + 1);
        let mut changes = call(
            client
                .watch_client()
                .watch(table.prefix.as_str(), Some(from)),
        )
        .await?;
        let period = (self.hold / 3).min(RENEWAL_MAX);
        let mut renewal = Instant::now() + period;
        let mut claimants: Vec<Claimant> = Vec::new();
        let mut written = 0;
        let mut status = self.status.clone();
        loop {
            let other_claims = async {
                let other = status
                    .wait_for(|now| now.synced && now.claimants != claimants)
                    .await;
                other.map(|now| now.claimants.clone())
            };
            tokio::select! {
                // Safe to cancel: each loses no item.
                response = changes.message() => {
                    let response = response.map_err(|error| classify(&error))?.filter(|response| !response.canceled());
                    let response = response.ok_or_else(|| RegistryError::Failed("the watch ended".to_owned()))?;
                    for event in response.events() {
                        if let Some(pair) = event.kv() {
                            table.apply(event.event_type(), pair);
                        }
                    }
                    if table.revision >= written {
                        self.publish(&table);
                    }
                }
                Ok(now) = other_claims => {
                    // A returning owner's lock may be about to expire; a leaving owner gets the full hold time.
                    let (old, new) = (BTreeSet::from_iter(&claimants), BTreeSet::from_iter(&now));
                    let changed = old.symmetric_difference(&new).copied().collect();
                    table.renew(client, changed).await?;
                    claimants = now;
                }
                () = sleep_until(renewal), if !claimants.is_empty() => {
                    renewal = Instant::now() + period;
                    table.renew(client, Vec::from_iter(BTreeSet::from_iter(&claimants))).await?;
                }
            }
            // The table is behind until the watch has brought this agent's own writes.
            if table.revision >= written {
                let locks = table
                    .locks
                    .iter()
                    .map(|(name, stored)| (name.as_str(), &stored.lock))
                    .collect();
                for (claimant, step) in moves(&claimants, &locks) {
                    written = self
                        .perform(client, &table, claimant, step)
                        .await?
                        .unwrap_or(written);
                }
            }
        }
    }

    /// Returns the revision of the write; `None` if another agent was faster.
    async fn perform(
        &self,
        client: &Client,
        table: &LockTable,
        claimant: &Claimant,
        step: Move,
    ) -> Result<Option<i64>, RegistryError> {
        let stored = table.locks.get(&claimant.lock);
        let mut lock = stored.map(|stored| stored.lock.clone()).unwrap_or_default();
        let takes = match step {
            Move::Acquire => true,
            Move::Wait => false,
            // A lock without a lease was written by hand and stays.
            Move::Challenge => {
                stored.is_some_and(|stored| stored.lease != 0)
                    && self.has_left(client, &lock.service, &claimant.lock).await?
            }
        };
        let options = if takes {
            lock.service.clone_from(&claimant.service);
            let seconds = i64::try_from(self.hold.as_secs()).unwrap_or(i64::MAX);
            PutOptions::new()
                .with_lease(call(client.lease_client().grant(seconds, None)).await?.id())
        } else {
            lock.waiting.insert(claimant.service.clone());
            PutOptions::new().with_ignore_lease()
        };
        let key = format!("{}{}", table.prefix, claimant.lock);
        let guard = stored.map_or(0, |stored| stored.revision);
        // Serializing strings cannot fail.
        let value = serde_json::to_vec(&lock).unwrap_or_default();
        let txn = Txn::new()
            .when([Compare::mod_revision(key.as_str(), CompareOp::Equal, guard)])
            .and_then([TxnOp::put(key, value, Some(options))]);
        let response = call(client.kv_client().txn(txn)).await?;
        Ok(response
            .header()
            .filter(|_| response.succeeded())
            .map(etcd_client::ResponseHeader::revision))
    }

    /// Whether the records prove that a service has no instance for the route.
    async fn has_left(
        &self,
        client: &Client,
        service: &str,
        name: &str,
    ) -> Result<bool, RegistryError> {
        if self.layout.kind() != Kind::Native {
            return Ok(false);
        }
        let prefix = format!("{}{service}/", self.layout.root());
        let all = Some(GetOptions::new().with_prefix());
        let found = match call(client.kv_client().get(prefix, all)).await {
            Err(RegistryError::Denied(_)) => return Ok(false),
            found => found?,
        };
        let records = found
            .kvs()
            .iter()
            .filter_map(|pair| Record::from_json(pair.value()).ok());
        Ok(records
            .flat_map(|record| record.routes)
            .all(|route| lock::name(&route) != name))
    }
}
