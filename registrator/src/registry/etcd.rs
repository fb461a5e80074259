//! The backend for etcd and muster's store: keys on the agent's lease, guarded transactions, and watches on overrides and policies.
//! `etcd/presence.rs` ensures that a node has one active agent at a time.

mod call;
mod commit;
mod host_marks;
mod leftovers;
mod lock_table;
mod locks;
mod names;
mod override_store;
mod own_keys;
mod presence;
mod renewals;
mod watched;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::layout::LayoutEntry;
use catalog::record::Record;
use etcd_client::{Client, Compare, CompareOp, PutOptions, Txn as StoreTxn, TxnOp, TxnOpResponse};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use store_client::connect::{Connector, Options};
use store_client::failure::{self, Class};
use store_client::lease::{Acquired, KeepAliveEnd, Lease, LeaseError, LeaseId};
use tokio::sync::mpsc::Sender;
use tokio::time::timeout;

use super::backend::{Backend, OpenedSession, Outcome, Session};
use super::bridge::Bridge;
use super::override_store::keys_denied;
use super::{CALL_TIMEOUT, OverrideStore, RegistryError, RouteOwners, SessionExpiry, UpstreamIds};
use crate::decide::agent::{Input, NameRequest, Token};
use crate::decide::plan::{OPS_MAX, StoredKey, Txn};
use call::call;
use commit::commit;
use leftovers::Leftovers;
pub(crate) use lock_table::LockTable;
use locks::LockKeeper;
use override_store::{EtcdOverrides, is_permission_denied};
use own_keys::OwnKeys;
pub(crate) use presence::Presence;
use watched::Watched;

pub(crate) struct Etcd {
    connector: Connector,
    lease: LeaseId,
    ttl_seconds: i64,
    presence: Presence,
    /// Keys of gliderlabs registrator to adopt, in addition to those on the lease.
    leftovers: Option<Arc<Leftovers>>,
    locks: Option<LockKeeper>,
    /// Entries that each session creates if they are missing. They have no lease.
    permanent: Vec<LayoutEntry>,
    /// Whether a session has used the connector's current connection, which must then have failed.
    used: bool,
}

impl Etcd {
    #[must_use]
    pub(crate) fn new(
        connector: Connector,
        (lease, ttl_seconds): (LeaseId, i64),
        presence: Presence,
        owners: Option<RouteOwners>,
    ) -> Self {
        Self {
            connector,
            lease,
            ttl_seconds,
            presence,
            leftovers: None,
            locks: owners.map(LockKeeper),
            permanent: Vec::new(),
            used: false,
        }
    }

    /// Also adopts gliderlabs registrator's keys under `roots`.
    #[must_use]
    pub(crate) fn with_upstreams(
        mut self,
        upstreams: Option<UpstreamIds>,
        roots: Vec<String>,
    ) -> Self {
        self.leftovers = upstreams.map(|ids| Arc::new(Leftovers::new(ids, roots)));
        self
    }

    /// Also creates these entries, which outlive the agent.
    #[must_use]
    pub(crate) fn with_permanent(mut self, entries: Vec<LayoutEntry>) -> Self {
        self.permanent = entries;
        self
    }

    async fn open_session(&mut self) -> Result<OpenedSession, RegistryError> {
        if std::mem::take(&mut self.used) {
            self.connector.mark_failed();
        }
        let connection = self
            .connector
            .connect()
            .await
            .map_err(|error| RegistryError::Failed(error.full_message()))?;
        self.used = true;
        let client = connection.client;
        let spec = LeaseSpec {
            lease: self.lease,
            ttl_seconds: self.ttl_seconds,
            leftovers: self.leftovers.clone(),
        };
        // Take the lease first, because the presence key is attached to it. Renewals start only once that key is ours.
        let lease = spec.acquire(&client).await?.lease;
        if self.presence.yields_to_containers() {
            let (_, stored) = spec.read(&client, &self.presence).await?;
            let stored = match stored {
                Err(RegistryError::Denied(_)) => Vec::new(),
                stored => stored?,
            };
            let mut records = stored
                .iter()
                .flat_map(|(_, key)| Record::from_json(&key.value));
            if let Some(Record { node, .. }) = records.find(|one| one.container.is_some()) {
                let retry_after = lease.ttl / 3;
                return Err(RegistryError::NodeHasEngine { node, retry_after });
            }
        }
        let presence_revision = self.presence.claim(&client, &lease).await?;
        let mut bridge = Bridge::default();
        bridge.begin(renewals::through(client.clone(), lease).boxed());
        // Read again: during the wait, the lease may have expired or the other agent may have written.
        let (taken, stored) = spec.read(&client, &self.presence).await?;
        let stored = match stored {
            // Continue as if there were no keys: wanted keys are rewritten, nothing is deleted, and the lease stays
            // alive.
            Err(RegistryError::Denied(_)) => Vec::new(),
            stored => stored?,
        };
        let own_keys = OwnKeys::default();
        own_keys.loaded(&stored);
        let stored = leased(&taken, stored);
        let (overrides, override_changes) = Watched::overrides(&client).await?;
        let (policies, policy_changes) = Watched::policies(&client).await?;
        // Load the locks before the first write, or a route that another service owns would be served briefly.
        if let Some(locks) = &self.locks {
            locks.begin(&client).await?;
        }
        for entry in &self.permanent {
            create(&client, entry).await;
        }
        let session = EtcdSession {
            locks: self.locks.clone(),
            client,
            options: self.connector.options().clone(),
            lease: taken.lease,
            spec,
            presence: self.presence.clone(),
            presence_revision,
            own_keys,
            overrides: override_changes,
            policies: policy_changes,
        };
        Ok(OpenedSession {
            session: Arc::new(session),
            overrides,
            policies: Some(policies),
            leased: stored,
        })
    }
}

impl Backend for Etcd {
    fn open(&mut self) -> BoxFuture<'_, Result<OpenedSession, RegistryError>> {
        self.open_session().boxed()
    }

    fn read_node<'a>(
        &'a mut self,
        roots: &'a [String],
        wanted: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            let connection = self.connector.connect().await;
            let client = connection
                .map_err(|error| RegistryError::Failed(error.to_string()))?
                .client;
            let lease = Lease {
                id: self.lease,
                ttl: Duration::ZERO,
            };
            let on_lease = lease.keys(&client).await?;
            let mut keys = on_lease.unwrap_or_default();
            keys.retain(|key| roots.iter().any(|root| key.starts_with(root.as_bytes())));
            keys.extend(wanted.keys().map(|key| key.clone().into_bytes()));
            keys.sort();
            keys.dedup();
            let stored = read_keys(&client, self.lease, keys.iter()).await?;
            Ok(stored
                .into_iter()
                .map(|(key, stored)| (key, stored.value))
                .collect())
        }
        .boxed()
    }

    fn override_store(&mut self) -> BoxFuture<'_, Result<Box<dyn OverrideStore>, RegistryError>> {
        async {
            let connection = self.connector.connect().await;
            let client = connection
                .map_err(|error| RegistryError::Failed(error.to_string()))?
                .client;
            let override_store: Box<dyn OverrideStore> = Box::new(EtcdOverrides(client));
            Ok(override_store)
        }
        .boxed()
    }
}

/// The keys attached to a lease, with their values.
type LeaseKeys = Result<Vec<(String, StoredKey)>, RegistryError>;

/// The lease to take, and further keys to adopt.
#[derive(Clone, Debug)]
struct LeaseSpec {
    lease: LeaseId,
    ttl_seconds: i64,
    leftovers: Option<Arc<Leftovers>>,
}

impl LeaseSpec {
    async fn acquire(&self, client: &Client) -> Result<Acquired, RegistryError> {
        Ok(Lease::acquire(client, self.lease, self.ttl_seconds).await?)
    }

    /// Takes the lease and reads its keys.
    async fn read(
        &self,
        client: &Client,
        presence: &Presence,
    ) -> Result<(Acquired, LeaseKeys), RegistryError> {
        let taken = self.acquire(client).await?;
        let stored = match &taken.keys_error {
            Some(reason) => Err(RegistryError::Denied(reason.clone())),
            None => {
                let keys = taken.keys.iter().filter(|key| !presence.is_own(key));
                read_keys(client, taken.lease.id, keys).await
            }
        };
        let stored = match (stored, &self.leftovers) {
            (Ok(mut stored), Some(leftovers)) => {
                stored.extend(leftovers.stored_keys(client).await?);
                Ok(stored)
            }
            (stored, _) => stored,
        };
        Ok((taken, stored))
    }
}

struct EtcdSession {
    locks: Option<LockKeeper>,
    client: Client,
    options: Options,
    lease: Lease,
    spec: LeaseSpec,
    presence: Presence,
    /// Revision of the presence key; `None` if this user may not access it.
    presence_revision: Option<i64>,
    own_keys: OwnKeys,
    overrides: Watched,
    policies: Watched,
}

impl Session for EtcdSession {
    fn commit(self: Arc<Self>, token: Token, txn: Txn) -> BoxFuture<'static, Outcome> {
        commit(self, token, txn).boxed()
    }

    fn list_keys(self: Arc<Self>) -> BoxFuture<'static, Outcome> {
        list_keys(self).boxed()
    }

    fn announce(self: Arc<Self>, value: String) -> BoxFuture<'static, Result<(), RegistryError>> {
        announce(self, value).boxed()
    }

    fn name_request(self: Arc<Self>, request: NameRequest) -> BoxFuture<'static, Outcome> {
        names::execute(self.client.clone(), request).boxed()
    }

    fn reload(&self) -> BoxFuture<'_, Outcome> {
        async {
            // A successor makes the same writes first, so this agent may have none that would fail.
            if let Some(revision) = self.presence_revision {
                let found = call(self.client.kv_client().get(self.presence.key(), None)).await?;
                if found.kvs().iter().any(|kv| kv.mod_revision() != revision) {
                    return Err(RegistryError::TakenOver);
                }
            }
            let (taken, stored) = self.spec.read(&self.client, &self.presence).await?;
            match stored {
                Err(RegistryError::Denied(reason)) => Ok(keys_denied(reason)),
                stored => {
                    let stored = stored?;
                    self.own_keys.loaded(&stored);
                    Ok(leased(&taken, stored))
                }
            }
        }
        .boxed()
    }

    fn keep_alive<'a>(
        &'a self,
        expiry: &'a SessionExpiry,
        inputs: &'a Sender<Input>,
    ) -> BoxFuture<'a, RegistryError> {
        async {
            // Ends with the session.
            let mut tasks = tokio::task::JoinSet::new();
            if let Some(locks) = self.locks.clone() {
                tasks.spawn(locks.run(self.client.clone()));
            }
            tokio::select! {
                // All are safe to cancel: the session ends with the first.
                error = self.overrides.run(&self.client, inputs) => error,
                error = self.policies.run(&self.client, inputs) => error,
                error = self.own_keys.run(&self.client, self.lease, inputs) => error,
                ended = self.lease.keep_alive(&self.client, |remaining| expiry.renewed(remaining)) => match ended {
                    KeepAliveEnd::Lost => RegistryError::LeaseExpired,
                    KeepAliveEnd::Broken(reason) => RegistryError::Failed(reason),
                },
            }
        }
        .boxed()
    }

    fn renew_only(self: Arc<Self>) -> BoxFuture<'static, ()> {
        // Drops the session, whose unread watches would block the connection.
        let (client, presence) = (self.client.clone(), self.presence.clone());
        renewals::through_all(client, self.options.clone(), self.lease, presence).boxed()
    }

    fn close(&self, revoke: bool) -> BoxFuture<'_, Result<(), RegistryError>> {
        async move {
            if revoke {
                return Ok(self.lease.revoke(&self.client).await?);
            }
            if let Some(revision) = self.presence_revision {
                self.presence.release(&self.client, revision).await;
            }
            Ok(())
        }
        .boxed()
    }
}

/// 60 s between retries of a denied read: permissions are granted by hand.
const DENIED_RETRY: Duration = Duration::from_secs(60);

/// Creates a key unless it exists. A failure only delays a reader's start, so it must not stop the registrations.
async fn create(client: &Client, LayoutEntry { key, value }: &LayoutEntry) {
    let request = StoreTxn::new()
        .when([Compare::create_revision(key.as_str(), CompareOp::Equal, 0)])
        .and_then([TxnOp::put(key.as_str(), value.as_str(), None)]);
    if let Err(error) = call(client.kv_client().txn(request)).await {
        tracing::warn!("failed to create {key}: {error}");
    }
}

fn leased(taken: &Acquired, stored: Vec<(String, StoredKey)>) -> Input {
    Input::Leased {
        lease: taken.lease.id,
        adopted: taken.adopted,
        stored,
    }
}

/// Publishes the agent's status, guarded by the presence key.
async fn announce(session: Arc<EtcdSession>, value: String) -> Result<(), RegistryError> {
    let guard = session
        .presence_revision
        .map(|revision| session.presence.guard(revision));
    let options = PutOptions::new().with_lease(session.lease.id);
    let request = StoreTxn::new()
        .when(guard.into_iter().collect::<Vec<_>>())
        .and_then([TxnOp::put(
            session.presence.status_key(),
            value,
            Some(options),
        )]);
    let mut kv = session.client.kv_client();
    match timeout(CALL_TIMEOUT, kv.txn(request)).await {
        // A failed guard is detected and reported by the next commit.
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => {
            let reason = failure::describe(&error);
            match failure::classify(&error) {
                Class::Unreachable | Class::LeaseGone => Err(RegistryError::Failed(reason)),
                // Published again with the next change.
                Class::Busy => Ok(()),
                Class::Forbidden | Class::Refused => Err(RegistryError::Rejected(reason)),
            }
        }
        Err(_) => Err(RegistryError::Timeout("put")),
    }
}

async fn list_keys(session: Arc<EtcdSession>) -> Outcome {
    let own = |key: &String| session.presence.is_own(key.as_bytes());
    let text = |key: Vec<u8>| String::from_utf8(key).ok().filter(|key| !own(key));
    let leftovers = match &session.spec.leftovers {
        Some(leftovers) => leftovers.keys(&session.client).await?,
        None => Vec::new(),
    };
    match session.lease.keys(&session.client).await {
        Ok(Some(keys)) => {
            let keys = keys.into_iter().filter_map(text);
            Ok(Input::LeaseKeys(keys.chain(leftovers).collect()))
        }
        Ok(None) => Err(RegistryError::LeaseExpired),
        // Since 3.4.26 and 3.5.9, etcd lists a lease's keys only for a user who may read them all. The lease and its
        // registrations are still alive.
        Err(LeaseError::Failed { source, reason, .. }) if is_permission_denied(&source) => {
            Ok(keys_denied(reason))
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads the values of `keys`, in key order. Keys that are not UTF-8 are not ours and are skipped.
async fn read_keys(
    client: &Client,
    lease: LeaseId,
    keys: impl Iterator<Item = &Vec<u8>>,
) -> Result<Vec<(String, StoredKey)>, RegistryError> {
    let mut names: Vec<&str> = keys
        .filter_map(|key| std::str::from_utf8(key).ok())
        .collect();
    names.sort_unstable();
    let mut found = Vec::with_capacity(names.len());
    let mut kv = client.kv_client();
    for chunk in names.chunks(OPS_MAX) {
        let reads: Vec<TxnOp> = chunk.iter().map(|key| TxnOp::get(*key, None)).collect();
        let response = call(kv.txn(StoreTxn::new().and_then(reads))).await?;
        for (key, response) in chunk.iter().zip(response.op_responses()) {
            if let Some(stored) = stored_key(&response, lease) {
                found.push(((*key).to_owned(), stored));
            }
        }
    }
    Ok(found)
}

fn stored_key(response: &TxnOpResponse, lease: LeaseId) -> Option<StoredKey> {
    let TxnOpResponse::Get(response) = response else {
        return None;
    };
    let kv = response.kvs().first()?;
    Some(StoredKey {
        value: kv.value().to_vec(),
        mod_revision: kv.mod_revision(),
        leased: kv.lease() == lease,
    })
}
