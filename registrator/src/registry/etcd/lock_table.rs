//! The locks of routes as the store has them, and the renewal of their leases. `locks.rs` decides which to write and to renew.

use std::collections::{BTreeMap, BTreeSet};

use catalog::layout::Layout;
use catalog::route::lock::{self, Lock, Mark, Owner, Owners};
use etcd_client::{Client, KeyValue};
use futures::future::try_join_all;
use store_client::mirror::{Event, Follow};

use super::call::{attempt, call, follow};
use crate::decide::succession::Tenure;
use crate::registry::RegistryError;

/// Renewals that arrive together share their packets, and the store's rounds between its members.
const RENEWALS_AT_ONCE: usize = 50;

/// The locks of one registry at one revision.
pub(crate) struct LockTable {
    pub(super) prefix: String,
    pub(super) revision: i64,
    pub(super) locks: BTreeMap<String, StoredLock>,
    /// The service of each host mark, by lock and node id.
    pub(super) marks: BTreeMap<(String, String), String>,
}

pub(super) struct StoredLock {
    pub(super) lock: Lock,
    /// Revision of its last write.
    pub(super) revision: i64,
    /// Looked up at the first renewal, because the mirror does not keep leases.
    lease: Option<i64>,
}

impl LockTable {
    pub(crate) async fn read(client: &Client, layout: &Layout) -> Result<Self, RegistryError> {
        Ok(Self::follow(client, layout).await?.0)
    }

    pub(super) async fn follow(
        client: &Client,
        layout: &Layout,
    ) -> Result<(Self, Follow), RegistryError> {
        let prefix = layout.lock_prefix();
        let (listed, changes) = follow(client, &prefix).await?;
        let mut table = Self {
            prefix,
            revision: 0,
            locks: BTreeMap::new(),
            marks: BTreeMap::new(),
        };
        table.apply(&listed);
        Ok((table, changes))
    }

    pub(crate) fn owners(&self) -> Owners {
        let locks = self.locks.iter();
        locks
            .map(|(name, stored)| (name.clone(), stored.lock.owner()))
            .collect()
    }

    /// Returns whether a lock has changed.
    pub(super) fn apply(&mut self, event: &Event) -> bool {
        self.revision = event.snapshot().revision();
        let mut has_changed = false;
        for change in event.changes() {
            let key = str::from_utf8(&change.key).ok();
            let Some(name) = key.and_then(|key| key.strip_prefix(&self.prefix)) else {
                continue;
            };
            if let Some((name, node)) = name.split_once(lock::HOST_SEPARATOR) {
                let mark = (name.to_owned(), node.to_owned());
                let value = change.after.as_ref();
                match value.and_then(|state| serde_json::from_slice(&state.value).ok()) {
                    Some(Mark { owner, .. }) => self.marks.insert(mark, owner),
                    None => self.marks.remove(&mark),
                };
                continue;
            }
            has_changed = true;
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
        has_changed
    }

    /// The lease of a lock; `None` if the claimant does not own it, or if it is permanent.
    pub(super) async fn lease(
        &mut self,
        client: &Client,
        name: &str,
        claimant: &Owner,
    ) -> Result<Option<i64>, RegistryError> {
        let stored = self.locks.get_mut(name);
        let Some(stored) = stored.filter(|stored| stored.lock.owner().admits(claimant)) else {
            return Ok(None);
        };
        if stored.lease.is_none() {
            let key = format!("{}{name}", self.prefix);
            let found = call(client.kv_client().get(key, None)).await?;
            let mut pairs = found.kvs().iter();
            stored.lease = pairs
                .find(|pair| pair.mod_revision() == stored.revision)
                .map(KeyValue::lease);
        }
        Ok(stored.lease.filter(|lease| *lease != 0))
    }

    /// The locks that this host renews for others, each with its owner: the protected routes of other hosts, which may be down, and
    /// the routes of the forward auth services that this host's routes ask.
    fn shared(&self, host: &str, tenure: &Tenure) -> BTreeSet<(String, Owner)> {
        let held = self.locks.iter().filter(|(_, stored)| {
            let held_by = stored.lock.held_by.as_ref();
            held_by.is_some_and(|held| held.host != host || !tenure.knows_stopped)
        });
        let logins = tenure.logins.iter().filter_map(|(host, uri)| {
            let address = format!("{host}{uri}");
            let exact = format!("={}", address.split('?').next()?);
            let mut prefixes = (host.len() + 1..=address.len()).rev();
            self.locks
                .get_key_value(&exact)
                .or_else(|| prefixes.find_map(|end| self.locks.get_key_value(address.get(..end)?)))
        });
        held.chain(logins)
            .map(|(name, stored)| (name.clone(), stored.lock.owner()))
            .collect()
    }

    pub(super) async fn renew_shared(&mut self, client: &Client, host: &str, tenure: &Tenure) {
        // A worker may not renew the leases of other hosts.
        if let Err(error) = self.renew(client, self.shared(host, tenure)).await {
            tracing::debug!("routes of other hosts: {error}");
        }
    }

    /// Renews each of these locks if it belongs to the claimant beside it.
    pub(super) async fn renew(
        &mut self,
        client: &Client,
        locks: BTreeSet<(String, Owner)>,
    ) -> Result<(), RegistryError> {
        let mut leases = Vec::new();
        for (name, claimant) in locks {
            leases.extend(self.lease(client, &name, &claimant).await?);
        }
        for batch in leases.chunks(RENEWALS_AT_ONCE) {
            // Opening the stream sends one renewal and waits for its answer.
            let renew = async |lease: i64| {
                attempt(client.lease_client().keep_alive(lease))
                    .await
                    .map(drop)
            };
            try_join_all(batch.iter().copied().map(renew)).await?;
        }
        Ok(())
    }
}
