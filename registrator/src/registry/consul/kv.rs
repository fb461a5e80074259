//! The backend for Consul's key-value store. Keys are held by a Consul session and deleted when it expires. A presence
//! key names the node's active agent and guards every write.
//!
//! A restarted agent finds its predecessor's session through that key or by name, and adopts it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use syntax::percent;
use tokio::sync::mpsc::Sender;

use super::api::Api;
use super::kv_api::{TxnResponse, key_of, read, read_prefix};
use super::override_store::ConsulOverrides;
use super::pair::KvPair;
use super::{Options, RenewError, renew_only, renew_until_expired};
use crate::decide::agent::{Input, Token};
use crate::decide::plan::{StoredKey, Txn, Write};
use crate::registry::backend::{Backend, OpenedSession, Outcome, Session};
use crate::registry::bridge::until_replaced;
use crate::registry::identity::{ContainerLookup, Identity, PREFIX};
use crate::registry::override_store::{self, keep_alive_with_overrides, keys_denied};
use crate::registry::{OverrideStore, RegistryError, RouteOwners, SessionExpiry, UpstreamIds};

/// Consul allows 64 operations per transaction: two for each write, and one for the presence key.
const WRITES_MAX: usize = 31;
/// Consul accepts TTLs from 10 s to 24 h, and may take twice the TTL to expire a session.
const TTL_MIN: Duration = Duration::from_secs(10);
/// Prefix of session names; the node id follows.
const NAME: &str = "muster-registrator/";

pub(crate) struct ConsulKv {
    options: Options,
    node_id: String,
    identity: Identity,
    /// Whether to replace a running agent. Cleared after one use.
    takeover: bool,
    lookup: Option<ContainerLookup>,
    ttl: Duration,
    /// Prefixes of our keys.
    roots: Vec<String>,
    /// Set with `-cleanup`: matches the entries of gliderlabs registrator to adopt.
    upstreams: Option<UpstreamIds>,
    owners: Option<RouteOwners>,
}

impl ConsulKv {
    /// Keys below `roots` of the agent for `node_id`, which outlive it for `ttl`.
    #[must_use]
    pub(crate) fn new(
        options: Options,
        (node_id, nonce, takeover): (&str, u64, bool),
        ttl: Duration,
        roots: Vec<String>,
        lookup: Option<ContainerLookup>,
    ) -> Self {
        Self {
            options,
            node_id: node_id.to_owned(),
            identity: Identity::current(nonce),
            takeover,
            lookup,
            ttl: ttl.max(TTL_MIN),
            roots,
            upstreams: None,
            owners: None,
        }
    }

    /// Also adopts the matching entries of gliderlabs registrator.
    #[must_use]
    pub(crate) fn with_upstreams(mut self, upstreams: Option<UpstreamIds>) -> Self {
        self.upstreams = upstreams;
        self
    }

    #[must_use]
    pub(crate) fn with_owners(self, owners: Option<RouteOwners>) -> Self {
        Self { owners, ..self }
    }

    async fn open_session(&mut self) -> Result<OpenedSession, RegistryError> {
        let api = Api::new(&self.options)?;
        let override_store = ConsulOverrides::new(&self.options, false)?;
        let presence = key_of(&format!("{PREFIX}{}", self.node_id)).to_owned();
        let found = read(&api, &presence).await?;
        let (earlier, guard) = match &found {
            None => (None, 0),
            Some(found) => {
                let other: Option<Identity> = serde_json::from_slice(&found.value()).ok();
                if let Some(other) = other.filter(|other| *other != self.identity) {
                    let (own, lookup) = (&self.identity, self.lookup.as_ref());
                    own.may_replace(&other, &self.node_id, &mut self.takeover, self.ttl, lookup)
                        .await?;
                }
                (found.session.clone(), found.modify_index)
            }
        };
        let (id, adopted) = self.acquire(&api, earlier).await?;
        let session = self.session(api, override_store, id, presence);
        let presence_index = session.claim_node(guard).await?;
        let session = KvSession {
            presence_index,
            ..session
        };
        let overrides = override_store::read_initial(&session.override_store).await?;
        if let Some(owners) = &self.owners {
            owners.observe(&session.override_store).await?;
        }
        // Continue as if there were no keys: wanted keys are rewritten, nothing is deleted, and the session stays
        // alive.
        let mut leased = match session.read().await {
            Err(RegistryError::Denied(_)) => session.leased(Vec::new()),
            read => read?,
        };
        if let Input::Leased { adopted: found, .. } = &mut leased {
            *found = adopted;
        }
        Ok(OpenedSession {
            session: Arc::new(session),
            overrides,
            policies: None,
            leased,
        })
    }

    fn session(
        &self,
        api: Api,
        override_store: ConsulOverrides,
        id: String,
        presence: String,
    ) -> KvSession {
        KvSession {
            api,
            override_store,
            id,
            ttl: self.ttl,
            roots: self.roots.clone(),
            upstreams: self.upstreams.clone(),
            owners: self.owners.clone(),
            presence,
            presence_index: 0,
            identity: self.identity.clone(),
        }
    }

    fn name(&self) -> String {
        format!("{NAME}{}", self.node_id)
    }

    /// Finds the id of this node's session by its name.
    async fn find_session(&self, api: &Api) -> Result<Option<String>, RegistryError> {
        const PATH: &str = "/v1/session/list";
        let response = api.get(PATH).await?.error_for_status(PATH)?;
        let all: Vec<SessionInfo> = response.json(PATH)?;
        let name = self.name();
        let found = all.into_iter().find(|session| session.name == name);
        Ok(found.map(|session| session.id))
    }

    /// Adopts an earlier agent's session or creates one. Returns its id and whether it was adopted.
    async fn acquire(
        &self,
        api: &Api,
        earlier: Option<String>,
    ) -> Result<(String, bool), RegistryError> {
        let earlier = match earlier {
            Some(id) => Some(id),
            None => self.find_session(api).await?,
        };
        if let Some(id) = earlier {
            let path = format!("/v1/session/renew/{id}");
            let response = api.put(&path, "").await?;
            if response.status != StatusCode::NOT_FOUND {
                response.error_for_status(&path)?;
                return Ok((id, true));
            }
        }
        const PATH: &str = "/v1/session/create";
        let request = json!({
            "Name": self.name(),
            "TTL": format!("{}s", self.ttl.as_secs()),
            "Behavior": "delete",
            // Allows the keys to be rewritten immediately after the session ends.
            "LockDelay": "0s",
        });
        let response = api
            .put(PATH, request.to_string())
            .await?
            .error_for_status(PATH)?;
        let created: Created = response.json(PATH)?;
        Ok((created.id, false))
    }
}

impl Backend for ConsulKv {
    fn open(&mut self) -> BoxFuture<'_, Result<OpenedSession, RegistryError>> {
        self.open_session().boxed()
    }

    fn read_node<'a>(
        &'a mut self,
        _: &'a [String],
        _: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            let api = Api::new(&self.options)?;
            let Some(id) = self.find_session(&api).await? else {
                return Ok(BTreeMap::new());
            };
            let presence = key_of(&format!("{PREFIX}{}", self.node_id)).to_owned();
            let override_store = ConsulOverrides::new(&self.options, false)?;
            let stored = self
                .session(api, override_store, id, presence)
                .read_owned()
                .await?;
            Ok(stored
                .into_iter()
                .map(|(key, stored)| (key, stored.value))
                .collect())
        }
        .boxed()
    }

    fn override_store(&mut self) -> BoxFuture<'_, Result<Box<dyn OverrideStore>, RegistryError>> {
        let override_store = ConsulOverrides::new(&self.options, false);
        let override_store =
            override_store.map(|override_store| Box::new(override_store) as Box<dyn OverrideStore>);
        std::future::ready(override_store).boxed()
    }
}

#[derive(Deserialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Deserialize)]
struct SessionInfo {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Name", default)]
    name: String,
}

struct KvSession {
    api: Api,
    override_store: ConsulOverrides,
    id: String,
    ttl: Duration,
    roots: Vec<String>,
    upstreams: Option<UpstreamIds>,
    owners: Option<RouteOwners>,
    /// The presence key.
    presence: String,
    /// The index at which this process wrote it.
    presence_index: i64,
    identity: Identity,
}

/// The outcome of a transaction that got a response.
enum TxnOutcome {
    /// The index of what it wrote; 0 when it only deleted.
    Committed(i64),
    /// A guard failed.
    Conflict,
    Rejected(String),
}

impl KvSession {
    /// Waits longer than other requests, because Consul may be slow.
    async fn is_replaced(&self) -> bool {
        let path = format!("/v1/kv/{}", percent::path(&self.presence));
        let is_others = |pair: &KvPair| !self.identity.is_in(&pair.value());
        self.api.wait(&path, self.ttl).await.is_ok_and(|response| {
            response.status == StatusCode::NOT_FOUND
                || response
                    .json(&path)
                    .is_ok_and(|found: Vec<KvPair>| found.iter().any(is_others))
        })
    }

    /// Writes the presence key if it is still at index `guard`. Returns the new index.
    async fn claim_node(&self, guard: i64) -> Result<i64, RegistryError> {
        // Serializing strings and numbers cannot fail.
        let value = serde_json::to_string(&self.identity).unwrap_or_default();
        let write = Write {
            key: self.presence.clone(),
            value: Some(value),
            guard,
        };
        match self.transact(self.operations(&write)).await? {
            TxnOutcome::Committed(index) => Ok(index),
            TxnOutcome::Conflict => Err(RegistryError::ConcurrentClaim),
            TxnOutcome::Rejected(reason) => Err(RegistryError::Rejected(reason)),
        }
    }

    fn operations(&self, write: &Write) -> Vec<Value> {
        let key = key_of(&write.key);
        let mut operations = vec![match write.guard {
            0 => json!({"KV": {"Verb": "check-not-exists", "Key": key}}),
            // A key held by another session cannot be locked; it must be deleted and recreated.
            guard => json!({"KV": {"Verb": "delete-cas", "Key": key, "Index": guard}}),
        }];
        if let Some(value) = &write.value {
            let value = STANDARD.encode(value);
            operations.push(
                json!({"KV": {"Verb": "lock", "Key": key, "Value": value, "Session": self.id}}),
            );
        }
        operations
    }

    /// Runs the operations atomically. Transport failures, server errors and an expired session are errors.
    async fn transact(&self, operations: Vec<Value>) -> Result<TxnOutcome, RegistryError> {
        const PATH: &str = "/v1/txn";
        let response = self
            .api
            .put(PATH, Value::from(operations).to_string())
            .await?;
        match response.status {
            StatusCode::OK | StatusCode::CONFLICT => {}
            status if status.is_server_error() => {
                return Err(RegistryError::Failed(response.error_line(PATH)));
            }
            _ => return Ok(TxnOutcome::Rejected(response.error_line(PATH))),
        }
        let body: TxnResponse = response.json(PATH)?;
        let errors = body.errors.unwrap_or_default();
        if let Some(error) = errors.iter().find(|c| c.what.contains("invalid session")) {
            return Err(RegistryError::Failed(format!(
                "the session expired: {}",
                error.what
            )));
        }
        // Observed with Consul 1.8.7: a denied permission is also reported as an operation error.
        if let Some(error) = errors.iter().find(|c| c.what.contains("Permission denied")) {
            return Ok(TxnOutcome::Rejected(format!("{PATH}: {}", error.what)));
        }
        if !errors.is_empty() {
            return Ok(TxnOutcome::Conflict);
        }
        let results = body.results.unwrap_or_default();
        let written = results.iter().filter_map(|result| result.kv.as_ref());
        Ok(TxnOutcome::Committed(
            written.map(|kv| kv.modify_index).max().unwrap_or(0),
        ))
    }

    /// Reads the session's keys, except the presence key, and the leftovers to adopt.
    async fn read_owned(&self) -> Result<Vec<(String, StoredKey)>, RegistryError> {
        let mut stored = Vec::new();
        for root in &self.roots {
            let (found, _) = read_prefix(&self.api, root).await?;
            let slash = if root.starts_with('/') { "/" } else { "" };
            for found in found {
                let key = format!("{slash}{}", found.key);
                if found.session.as_deref() == Some(self.id.as_str()) {
                    if found.key != self.presence {
                        stored.push((key, self.stored_key(&found)));
                    }
                } else if found.session.is_none() && self.is_leftover(&key, &found.value()) {
                    stored.push((key, UpstreamIds::stored_key(found.modify_index)));
                }
            }
        }
        stored.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(stored)
    }

    /// Whether this is a key of gliderlabs registrator that `-cleanup` adopts.
    fn is_leftover(&self, key: &str, value: &[u8]) -> bool {
        let ids = self.upstreams.as_ref();
        ids.is_some_and(|ids| ids.matches_key(&self.roots, key, value))
    }

    fn stored_key(&self, found: &KvPair) -> StoredKey {
        StoredKey {
            value: found.value(),
            mod_revision: found.modify_index,
            leased: found.session.as_deref() == Some(self.id.as_str()),
        }
    }

    async fn read(&self) -> Result<Input, RegistryError> {
        Ok(self.leased(self.read_owned().await?))
    }

    fn leased(&self, stored: Vec<(String, StoredKey)>) -> Input {
        // The first 8 digits of the session id are displayed as the lease id.
        let lease = self.id.get(..8).map(|id| i64::from_str_radix(id, 16));
        Input::Leased {
            lease: lease.and_then(Result::ok).unwrap_or_default(),
            adopted: true,
            stored,
        }
    }

    async fn commit(&self, token: Token, txn: Txn) -> Outcome {
        let guard = json!({"KV": {"Verb": "check-index", "Key": self.presence, "Index": self.presence_index}});
        let mut revision = 0;
        for writes in txn.writes.chunks(WRITES_MAX) {
            let mut operations: Vec<Value> = writes
                .iter()
                .flat_map(|write| self.operations(write))
                .collect();
            operations.push(guard.clone());
            match self.transact(operations).await? {
                TxnOutcome::Committed(index) => revision = index.max(revision),
                TxnOutcome::Conflict => return self.read_conflict(token, &txn).await,
                TxnOutcome::Rejected(reason) => return Ok(Input::CommitFailed { token, reason }),
            }
        }
        Ok(Input::Committed { token, revision })
    }

    /// Reads the current state of a transaction's keys after a guard failed.
    async fn read_conflict(&self, token: Token, txn: &Txn) -> Outcome {
        let presence = read(&self.api, &self.presence).await?;
        if presence.is_none_or(|found| found.modify_index != self.presence_index) {
            return Err(RegistryError::TakenOver);
        }
        let mut actual = Vec::with_capacity(txn.writes.len());
        for write in &txn.writes {
            let found = read(&self.api, key_of(&write.key)).await?;
            actual.push((
                write.key.clone(),
                found.map(|found| self.stored_key(&found)),
            ));
        }
        Ok(Input::Conflicted { token, actual })
    }

    /// Renews the session.
    async fn renew(&self) -> Result<(), RenewError> {
        let path = format!("/v1/session/renew/{}", self.id);
        let response = self.api.put(&path, "").await.map_err(RenewError::Retry)?;
        match response.status {
            StatusCode::NOT_FOUND => Err(RenewError::Expired(RegistryError::Failed(
                "the session expired".to_owned(),
            ))),
            status if status.is_success() => Ok(()),
            _ => Err(RenewError::Retry(RegistryError::Failed(
                response.error_line(&path),
            ))),
        }
    }
}

impl Session for KvSession {
    fn commit(self: Arc<Self>, token: Token, txn: Txn) -> BoxFuture<'static, Outcome> {
        async move { Self::commit(&self, token, txn).await }.boxed()
    }

    fn list_keys(self: Arc<Self>) -> BoxFuture<'static, Outcome> {
        async move {
            match self.read_owned().await {
                Ok(stored) => Ok(Input::LeaseValues(stored)),
                Err(RegistryError::Denied(reason)) => Ok(keys_denied(reason)),
                Err(error) => Err(error),
            }
        }
        .boxed()
    }

    fn reload(&self) -> BoxFuture<'_, Outcome> {
        async {
            match self.read().await {
                Err(RegistryError::Denied(reason)) => Ok(keys_denied(reason)),
                read => read,
            }
        }
        .boxed()
    }

    fn keep_alive<'a>(
        &'a self,
        expiry: &'a SessionExpiry,
        inputs: &'a Sender<Input>,
    ) -> BoxFuture<'a, RegistryError> {
        let alive = renew_until_expired(
            self.ttl,
            |remaining| expiry.renewed(remaining),
            || self.renew().boxed(),
        );
        let hold = keep_alive_with_overrides(alive, &self.override_store, inputs);
        match &self.owners {
            Some(owners) => owners.poll_during(&self.override_store, hold).boxed(),
            None => hold.boxed(),
        }
    }

    fn renew_only(self: Arc<Self>) -> BoxFuture<'static, ()> {
        async move {
            let renewals = renew_only(self.ttl, || self.renew().boxed());
            until_replaced(renewals, || self.is_replaced()).await;
        }
        .boxed()
    }

    fn close(&self, revoke: bool) -> BoxFuture<'_, Result<(), RegistryError>> {
        async move {
            if revoke {
                let path = format!("/v1/session/destroy/{}", self.id);
                self.api.put(&path, "").await?.error_for_status(&path)?;
            } else {
                let gone = Write {
                    key: self.presence.clone(),
                    value: None,
                    guard: self.presence_index,
                };
                self.transact(self.operations(&gone)).await?;
            }
            Ok(())
        }
        .boxed()
    }
}
