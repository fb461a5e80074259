//! The presence key names the process that is a node's active agent. A restarted agent replaces its predecessor's key,
//! and a second agent stands by. Every write is guarded by this key, so a replaced agent cannot write.
//!
//! Whether the other agent is alive is read from the process table if both share a machine and PID namespace.
//! Otherwise the engine may know its container, and the last resort is whether its lease is still renewed.
//!
//! An agent without an engine cannot stand in for one that has an engine, because it would delete the containers' records.

use std::time::Duration;

use catalog::agent;
use etcd_client::{Client, Compare, CompareOp, PutOptions, Txn, TxnOp};
use store_client::failure::{self, Class};
use store_client::lease::{Lease, LeaseId};
use tokio::time::{sleep, timeout};

use super::CALL_TIMEOUT;
use crate::registry::RegistryError;
use crate::registry::identity::{ContainerLookup, Identity, PREFIX};

/// 300 ms between polls of a lease, whose TTL has a resolution of one second.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The presence key of one node.
#[derive(Clone, Debug)]
pub(crate) struct Presence {
    key: String,
    /// The key of the agent's published status.
    status_key: String,
    identity: Identity,
    /// Whether to replace a running agent. Cleared after one use.
    takeover: bool,
    lookup: Option<ContainerLookup>,
    has_reported_wait: bool,
}

impl Presence {
    /// The presence of this process for `node_id`.
    #[must_use]
    pub(crate) fn new(
        (node_id, nonce, takeover): (&str, u64, bool),
        lacks_engine: bool,
        lookup: Option<ContainerLookup>,
    ) -> Self {
        let mut identity = Identity::current(nonce);
        identity.lacks_engine = lacks_engine;
        Self {
            key: format!("{PREFIX}{node_id}"),
            status_key: agent::registrator_key(node_id),
            identity,
            takeover,
            lookup,
            has_reported_wait: false,
        }
    }

    #[must_use]
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn status_key(&self) -> &str {
        &self.status_key
    }

    /// Whether this agent must stand by while the node's lease has records of containers.
    pub(crate) fn yields_to_containers(&self) -> bool {
        self.identity.lacks_engine && !self.takeover
    }

    /// Whether `key` is the presence key or the status key.
    pub(crate) fn is_own(&self, key: &[u8]) -> bool {
        key == self.key.as_bytes() || key == self.status_key.as_bytes()
    }

    /// Writes the presence key on `lease`. Returns the revision that guards later writes, or `None` if this user may
    /// not access the key.
    pub(crate) async fn claim(
        &mut self,
        client: &Client,
        lease: &Lease,
    ) -> Result<Option<i64>, RegistryError> {
        loop {
            let mut kv = client.kv_client();
            let response = match timeout(CALL_TIMEOUT, kv.get(self.key.as_str(), None)).await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) if failure::classify(&error) == Class::Forbidden => return Ok(None),
                Ok(Err(error)) => return Err(RegistryError::Failed(failure::describe(&error))),
                Err(_) => return Err(RegistryError::Timeout("read")),
            };
            let guard = match response.kvs().first() {
                None => 0,
                Some(kv) => {
                    let other: Option<Identity> = serde_json::from_slice(kv.value()).ok();
                    let ours = kv.lease() == lease.id && other.as_ref() == Some(&self.identity);
                    if ours {
                        return Ok(Some(kv.mod_revision()));
                    }
                    if let Some(other) = other.filter(|other| *other != self.identity) {
                        self.await_exit(client, &other, kv.lease(), lease.ttl)
                            .await?;
                    }
                    kv.mod_revision()
                }
            };
            if let Some(revision) = self.put(client, lease.id, guard).await? {
                return Ok(Some(revision));
            }
        }
    }

    /// Whether the key is known to be no longer this agent's. It has no timeout, because the store may be slow.
    pub(crate) async fn is_lost(&self, client: &Client) -> bool {
        let found = client.kv_client().get(self.key.as_str(), None).await;
        found.is_ok_and(|found| !found.kvs().iter().any(|kv| self.identity.is_in(kv.value())))
    }

    /// Says in this agent's published status that it has no session. The next session publishes a new one.
    pub(crate) async fn mark_stale(&self, client: &Client) -> Result<(), etcd_client::Error> {
        let (mut kv, key) = (client.kv_client(), self.status_key.as_str());
        let found = kv.get(key, None).await?;
        if let Some(status) = found.kvs().first()
            && let Some(value) = agent::as_stale(status.value())
        {
            let identity = serde_json::to_string(&self.identity).unwrap_or_default();
            let guards = [
                Compare::value(self.key.as_str(), CompareOp::Equal, identity),
                Compare::mod_revision(key, CompareOp::Equal, status.mod_revision()),
            ];
            let put = TxnOp::put(
                key,
                value,
                Some(PutOptions::new().with_lease(status.lease())),
            );
            kv.txn(Txn::new().when(guards).and_then([put])).await?;
        }
        Ok(())
    }

    /// Returns once the other agent is known to have ended.
    async fn await_exit(
        &mut self,
        client: &Client,
        other: &Identity,
        lease: LeaseId,
        ttl: Duration,
    ) -> Result<(), RegistryError> {
        if std::mem::take(&mut self.takeover) || (other.lacks_engine && !self.identity.lacks_engine)
        {
            tracing::warn!("taking over from process {} on {}", other.pid, other.host);
            return Ok(());
        }
        let node_taken = || Err(other.node_taken(self.key.trim_start_matches(PREFIX), ttl));
        match other.has_exited(&self.identity) {
            Some(true) => return Ok(()),
            Some(false) => return node_taken(),
            None => {}
        }
        let mut lowest = i64::MAX;
        loop {
            let (own, lookup) = (&self.identity, self.lookup.as_ref());
            if other.has_ended_with_container(own, lookup).await {
                return Ok(());
            }
            let mut leases = client.lease_client();
            let found = match timeout(CALL_TIMEOUT, leases.time_to_live(lease, None)).await {
                Ok(Ok(found)) => found,
                Ok(Err(error)) => return Err(RegistryError::Failed(failure::describe(&error))),
                Err(_) => return Err(RegistryError::Timeout("lease query")),
            };
            // A living agent renews its lease when a third of it is over.
            if found.ttl() <= 0 || found.ttl() < found.granted_ttl() / 2 {
                return Ok(());
            }
            if found.ttl() > lowest {
                return node_taken();
            }
            if !std::mem::replace(&mut self.has_reported_wait, true) {
                tracing::info!(
                    "waiting for up to half a TTL to see whether process {} on {} still renews this node's lease; \
                     --takeover skips this wait",
                    other.pid,
                    other.host
                );
            }
            lowest = found.ttl();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the key if it is still at revision `guard`. Returns the new revision, or `None` on a conflict.
    async fn put(
        &self,
        client: &Client,
        lease: LeaseId,
        guard: i64,
    ) -> Result<Option<i64>, RegistryError> {
        // Serializing strings and numbers cannot fail.
        let value = serde_json::to_string(&self.identity).unwrap_or_default();
        let options = PutOptions::new().with_lease(lease);
        let request = Txn::new().when([self.guard(guard)]).and_then([TxnOp::put(
            self.key.as_str(),
            value,
            Some(options),
        )]);
        match timeout(CALL_TIMEOUT, client.kv_client().txn(request)).await {
            Ok(Ok(response)) => Ok(response.succeeded().then(|| {
                response
                    .header()
                    .map_or(0, etcd_client::ResponseHeader::revision)
            })),
            Ok(Err(error)) => Err(RegistryError::Failed(failure::describe(&error))),
            Err(_) => Err(RegistryError::Timeout("transaction")),
        }
    }

    /// The compare that guards every write of this process.
    pub(crate) fn guard(&self, revision: i64) -> Compare {
        Compare::mod_revision(self.key.as_str(), CompareOp::Equal, revision)
    }

    /// Deletes the presence and status keys, so that the next agent need not check whether this one is alive.
    pub(crate) async fn release(&self, client: &Client, revision: i64) {
        let request = Txn::new().when([self.guard(revision)]).and_then([
            TxnOp::delete(self.key.as_str(), None),
            TxnOp::delete(self.status_key.as_str(), None),
        ]);
        // Best effort: a failure delays the next agent by a few seconds at most.
        let _ = timeout(CALL_TIMEOUT, client.kv_client().txn(request)).await;
    }
}
