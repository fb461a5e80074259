//! Keeps the locks of routes in the store: follows all of them, takes those that this host's services claim, and renews those that
//! they own. `routes/ownership.rs` decides. Registration never waits for a lock: a free route is served at once.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use catalog::layout::Layout;
use catalog::route::lock::{self, Lock, Owners};
use etcd_client::{Client, Compare, CompareOp, KeyValue, PutOptions, Txn, TxnOp};
use store_client::mirror::{Event, Follow};
use tokio::time::{Instant, sleep, sleep_until};

use super::DENIED_RETRY;
use super::call::{call, follow};
use super::override_store::EtcdOverrides;
use crate::registry::{RegistryError, RouteOwners};
use crate::rules::routes::ownership::{Claimant, acquisitions};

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
    /// Revision of its last write.
    revision: i64,
    /// Looked up at the first renewal, because the mirror does not keep leases.
    lease: Option<i64>,
}

impl LockTable {
    pub(crate) async fn read(client: &Client, layout: &Layout) -> Result<Self, RegistryError> {
        Ok(Self::follow(client, layout).await?.0)
    }

    async fn follow(client: &Client, layout: &Layout) -> Result<(Self, Follow), RegistryError> {
        let prefix = lock::prefix(layout);
        let (listed, changes) = follow(client, &prefix).await?;
        let mut table = Self {
            prefix,
            revision: 0,
            locks: BTreeMap::new(),
        };
        table.apply(&listed);
        Ok((table, changes))
    }

    pub(crate) fn owners(&self) -> Owners {
        let locks = self.locks.iter();
        locks
            .map(|(name, stored)| (name.clone(), stored.lock.service.clone()))
            .collect()
    }

    fn apply(&mut self, event: &Event) {
        self.revision = event.snapshot().revision();
        for change in event.changes() {
            let key = str::from_utf8(&change.key).ok();
            let Some(name) = key.and_then(|key| key.strip_prefix(&self.prefix)) else {
                continue;
            };
            let Some(state) = &change.after else {
                self.locks.remove(name);
                continue;
            };
            if let Ok(lock) = serde_json::from_slice(&state.value) {
                let stored = StoredLock {
                    lock,
                    revision: state.mod_revision,
                    lease: None,
                };
                self.locks.insert(name.to_owned(), stored);
            }
        }
    }

    /// Renews the locks that these claimants own.
    async fn renew(
        &mut self,
        client: &Client,
        claimants: Vec<&Claimant>,
    ) -> Result<(), RegistryError> {
        for claimant in claimants {
            let stored = self.locks.get_mut(&claimant.lock);
            let Some(stored) = stored.filter(|stored| stored.lock.service == claimant.service)
            else {
                continue;
            };
            if stored.lease.is_none() {
                let key = format!("{}{}", self.prefix, claimant.lock);
                let found = call(client.kv_client().get(key, None)).await?;
                let mut pairs = found.kvs().iter();
                stored.lease = pairs
                    .find(|pair| pair.mod_revision() == stored.revision)
                    .map(KeyValue::lease);
            }
            if let Some(lease) = stored.lease.filter(|lease| *lease != 0) {
                // Opening the stream sends one renewal and waits for its answer.
                call(client.lease_client().keep_alive(lease)).await?;
            }
        }
        Ok(())
    }
}

/// Keeps the locks for one agent.
#[derive(Clone)]
pub(super) struct LockKeeper(pub(super) RouteOwners);

impl LockKeeper {
    /// Sends the current owners to the agent.
    pub(super) async fn begin(&self, client: &Client) -> Result<(), RegistryError> {
        match self.load(client).await {
            Err(RegistryError::Denied(_)) => self
                .0
                .observe(&EtcdOverrides(client.clone()))
                .await
                .map(drop),
            loaded => loaded.map(drop),
        }
    }

    /// Reads and follows the locks. Fails unless this user may also write them.
    async fn load(&self, client: &Client) -> Result<(LockTable, Follow), RegistryError> {
        let table = LockTable::follow(client, &self.0.layout).await;
        if let Err(RegistryError::Denied(_)) = table
            && !self.0.observed().is_empty()
        {
            // The records have taken over; locks read earlier would never expire.
            self.0.set_locked(Owners::new());
        }
        let (table, changes) = table?;
        self.0.set_locked(table.owners());
        // The store checks the permission for a branch that it does not take.
        let probe = Txn::new().or_else([TxnOp::delete(table.prefix.as_str(), None)]);
        match call(client.kv_client().txn(probe)).await {
            Err(denied @ RegistryError::Denied(_)) => Err(denied),
            _ => Ok((table, changes)),
        }
    }

    /// Runs until it is dropped. Safe to cancel: every write is guarded.
    pub(super) async fn run(self, client: Client) {
        let mut warned = false;
        loop {
            let Err(error) = self.follow(&client).await;
            match error {
                RegistryError::Denied(reason) => {
                    // A host without routes does not need this permission.
                    if !warned && !self.0.status.borrow().claimants.is_empty() {
                        warned = true;
                        tracing::warn!(
                            "cannot store the owners of routes, so they are polled from the records: {reason}; \
                             let the user read and write {}",
                            lock::PREFIX
                        );
                    }
                    let store = EtcdOverrides(client.clone());
                    self.0.poll_during(&store, sleep(DENIED_RETRY)).await;
                }
                error => {
                    tracing::debug!("owners of routes: {error}");
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn follow(&self, client: &Client) -> Result<Infallible, RegistryError> {
        let (mut table, mut changes) = self.load(client).await?;
        // After the permission was granted, the observed owners need time to take their locks.
        let handover = Instant::now() + DENIED_RETRY + RETRY;
        let period = (self.0.hold / 3).min(RENEWAL_MAX);
        let mut renewal = Instant::now() + period;
        let mut claimants: Vec<Claimant> = Vec::new();
        let mut written = 0;
        let mut status = self.0.status.clone();
        loop {
            let other_claims = async {
                let other = status
                    .wait_for(|now| now.synced && now.claimants != claimants)
                    .await;
                other.map(|now| now.claimants.clone())
            };
            tokio::select! {
                // Safe to cancel: each loses no item.
                event = changes.next() => {
                    table.apply(&event?);
                    if table.revision >= written {
                        self.0.set_locked(table.owners());
                    }
                }
                Ok(now) = other_claims => {
                    // A returning owner's lock may be about to expire; a leaving owner gets the full hold time.
                    let (old, new) = (BTreeSet::from_iter(&claimants), BTreeSet::from_iter(&now));
                    let changed = old.symmetric_difference(&new).copied().collect();
                    table.renew(client, changed).await?;
                    claimants = now;
                }
                () = sleep_until(handover), if !self.0.observed().is_empty() => self.0.forget_observed(),
                () = sleep_until(renewal), if !claimants.is_empty() => {
                    renewal = Instant::now() + period;
                    table.renew(client, Vec::from_iter(BTreeSet::from_iter(&claimants))).await?;
                }
            }
            // The table is behind until the watch has brought this agent's own writes.
            if table.revision >= written {
                for claimant in acquisitions(&claimants, &table.owners(), &self.0.observed()) {
                    written = self
                        .acquire(client, &table, claimant)
                        .await?
                        .unwrap_or(written);
                }
            }
        }
    }

    /// Returns the revision of the write; `None` if another agent was faster.
    async fn acquire(
        &self,
        client: &Client,
        table: &LockTable,
        claimant: &Claimant,
    ) -> Result<Option<i64>, RegistryError> {
        let seconds = i64::try_from(self.0.hold.as_secs()).unwrap_or(i64::MAX);
        let lease = call(client.lease_client().grant(seconds, None)).await?.id();
        let key = format!("{}{}", table.prefix, claimant.lock);
        let service = claimant.service.clone();
        // Serializing strings cannot fail.
        let value = serde_json::to_vec(&Lock {
            service,
            strip: claimant.strip,
        })
        .unwrap_or_default();
        let txn = Txn::new()
            .when([Compare::mod_revision(key.as_str(), CompareOp::Equal, 0)])
            .and_then([TxnOp::put(
                key,
                value,
                Some(PutOptions::new().with_lease(lease)),
            )]);
        let response = call(client.kv_client().txn(txn)).await?;
        Ok(response
            .header()
            .filter(|_| response.succeeded())
            .map(etcd_client::ResponseHeader::revision))
    }
}
