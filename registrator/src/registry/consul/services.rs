//! The backend for services of the local Consul agent. Metadata marks our services, so a restarted agent finds them.
//! Each has an extra TTL check; when renewals stop, Consul marks the instance critical and later removes it.
//!
//! The agent API has no revisions or transactions. A guard only compares ownership, and services are written one by
//! one; the next resync detects a partial write.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use syntax::percent;
use tokio::sync::mpsc::Sender;

use super::api::Api;
use super::override_store::ConsulOverrides;
use super::{Options, RenewError, renew_only, renew_until_expired};
use crate::decide::agent::{Input, Token};
use crate::decide::plan::{StoredKey, Txn, Write};
use crate::registry::backend::{Backend, OpenedSession, Outcome, Session};
use crate::registry::override_store::{self, keep_alive_with_overrides};
use crate::registry::{OverrideStore, RegistryError, SessionExpiry, UpstreamIds};

/// Meta data that names the agent a service belongs to.
const OWNER: &str = "muster-agent";
/// Metadata with a hash of the registration, which Consul does not return in full.
const HASH: &str = "muster-hash";
/// Prefix of the TTL check's id; the service id follows.
const CHECK: &str = "muster:";
/// 1 min: Consul's minimum delay for removing a critical service.
const REMOVE_AFTER: &str = "1m";

/// Pseudo-revisions for guards: a service of this agent, and any other service.
const OWNED: i64 = 1;
const FOREIGN: i64 = 2;

pub(crate) struct ConsulServices {
    options: Options,
    owner: Arc<str>,
    ttl: Duration,
    known: Registrations,
    /// Set with `-cleanup`: matches the entries of gliderlabs registrator to adopt.
    upstreams: Option<UpstreamIds>,
}

/// The last written registration by id, because Consul does not return it. Shared by the sessions of one process.
type Registrations = Arc<Mutex<BTreeMap<String, String>>>;

impl ConsulServices {
    /// Services of the agent `owner`, which outlive it for `ttl`.
    #[must_use]
    pub(crate) fn new(options: Options, owner: &str, ttl: Duration) -> Self {
        Self {
            options,
            owner: owner.into(),
            ttl,
            known: Registrations::default(),
            upstreams: None,
        }
    }

    /// Also adopts the matching entries of gliderlabs registrator.
    #[must_use]
    pub(crate) fn with_upstreams(mut self, upstreams: Option<UpstreamIds>) -> Self {
        self.upstreams = upstreams;
        self
    }
}

impl ConsulServices {
    fn session(&self) -> Result<ConsulSession, RegistryError> {
        Ok(ConsulSession {
            api: Api::new(&self.options)?,
            override_store: ConsulOverrides::new(&self.options, true)?,
            owner: Arc::clone(&self.owner),
            ttl: self.ttl,
            known: Arc::clone(&self.known),
            hashes: Mutex::default(),
            upstreams: self.upstreams.clone(),
        })
    }
}

impl Backend for ConsulServices {
    fn open(&mut self) -> BoxFuture<'_, Result<OpenedSession, RegistryError>> {
        async {
            let session = self.session()?;
            let overrides = override_store::read_initial(&session.override_store).await?;
            let leased = session.read().await?;
            Ok(OpenedSession {
                session: Arc::new(session),
                overrides,
                policies: None,
                leased,
            })
        }
        .boxed()
    }

    fn read_node<'a>(
        &'a mut self,
        _: &'a [String],
        wanted: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            let mut listed = self.session()?.list_services().await?;
            listed.retain(|_, service| service.meta(OWNER) == Some(&self.owner));
            let entry = |(id, service): (String, AgentService)| {
                let same = |value: &&String| service.meta(HASH) == Some(&hash_of(value));
                let value = wanted.get(&id).filter(same).cloned();
                let value = value.unwrap_or_else(|| service.registration(&id));
                (id, value.into_bytes())
            };
            Ok(listed.into_iter().map(entry).collect())
        }
        .boxed()
    }

    fn override_store(&mut self) -> BoxFuture<'_, Result<Box<dyn OverrideStore>, RegistryError>> {
        let override_store = ConsulOverrides::new(&self.options, true);
        let override_store =
            override_store.map(|override_store| Box::new(override_store) as Box<dyn OverrideStore>);
        std::future::ready(override_store).boxed()
    }
}

struct ConsulSession {
    api: Api,
    override_store: ConsulOverrides,
    owner: Arc<str>,
    ttl: Duration,
    known: Registrations,
    /// Hash of the registration of every service of ours, as Consul has it.
    hashes: Mutex<BTreeMap<String, String>>,
    upstreams: Option<UpstreamIds>,
}

/// An entry of the Consul agent's service list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentService {
    #[serde(default)]
    service: String,
    #[serde(default)]
    address: String,
    #[serde(default)]
    port: u16,
    #[serde(default)]
    tags: Option<Vec<String>>,
    #[serde(default)]
    meta: Option<BTreeMap<String, String>>,
    #[serde(default)]
    weights: Option<Value>,
}

impl AgentService {
    /// Rebuilds the registration, without the checks, which the list omits.
    fn registration(&self, id: &str) -> String {
        let value = json!({"ID": id, "Name": self.service, "Address": self.address, "Port": self.port,
            "Tags": self.tags, "Meta": self.meta, "Weights": self.weights, "Checks": []});
        value.to_string()
    }

    fn meta(&self, key: &str) -> Option<&str> {
        self.meta.as_ref()?.get(key).map(String::as_str)
    }
}

impl ConsulSession {
    /// Everything this Consul agent has.
    async fn list_services(&self) -> Result<BTreeMap<String, AgentService>, RegistryError> {
        list_services(&self.api).await
    }

    /// Returns our services with their hashes, and the ids of leftovers to adopt.
    async fn read_owned(&self) -> Result<(BTreeMap<String, String>, Vec<String>), RegistryError> {
        let listed = self.list_services().await?;
        let (mut ours, mut leftovers) = (BTreeMap::new(), Vec::new());
        for (id, service) in listed {
            match service.meta(OWNER) {
                Some(owner) if *owner == *self.owner => {
                    let hash = service.meta(HASH).unwrap_or_default().to_owned();
                    ours.insert(id, hash);
                }
                None if self
                    .upstreams
                    .as_ref()
                    .is_some_and(|ids| ids.matches_id(&id)) =>
                {
                    leftovers.push(id);
                }
                _ => {}
            }
        }
        Ok((ours, leftovers))
    }

    async fn read(&self) -> Result<Input, RegistryError> {
        let (ours, leftovers) = self.read_owned().await?;
        let known = self.known.lock();
        let leftovers = leftovers
            .into_iter()
            .map(|id| (id, UpstreamIds::stored_key(FOREIGN)));
        let stored = ours
            .iter()
            .map(|(id, hash)| {
                // The value is unknown if another process wrote it. Rewriting an unchanged value is skipped by its
                // hash.
                let value = known.get(id).filter(|value| hash_of(value) == *hash);
                let stored = StoredKey {
                    value: value.cloned().unwrap_or_default().into_bytes(),
                    mod_revision: OWNED,
                    leased: true,
                };
                (id.clone(), stored)
            })
            .chain(leftovers)
            .collect();
        let adopted = !ours.is_empty();
        *self.hashes.lock() = ours;
        Ok(Input::Leased {
            lease: 0,
            adopted,
            stored,
        })
    }

    /// Returns the service's pseudo-revision: 0 if absent, else [`OWNED`] or [`FOREIGN`].
    async fn revision_of(&self, id: &str) -> Result<i64, RegistryError> {
        let path = format!("/v1/agent/service/{}", percent::path(id));
        let response = self.api.get(&path).await?;
        match response.status {
            StatusCode::NOT_FOUND => Ok(0),
            _ => {
                let response = response.error_for_status(&path)?;
                let listed: AgentService = response.json(&path)?;
                let ours = listed.meta(OWNER) == Some(&self.owner);
                Ok(if ours { OWNED } else { FOREIGN })
            }
        }
    }

    /// Applies a write whose guard has been checked.
    async fn write(&self, write: &Write) -> Result<(), RegistryError> {
        let Some(value) = &write.value else {
            self.known.lock().remove(&write.key);
            self.hashes.lock().remove(&write.key);
            let path = format!("/v1/agent/service/deregister/{}", percent::path(&write.key));
            let response = self.api.put(&path, "").await?;
            return match response.status {
                StatusCode::NOT_FOUND => Ok(()),
                _ => check_write_status(response.status, response.error_line(&path)),
            };
        };
        let hash = hash_of(value);
        let same = self.hashes.lock().get(&write.key) == Some(&hash);
        if !same || write.guard != OWNED {
            // Without this parameter, checks removed from the service would stay critical forever (Consul API, Register
            // Service).
            let path = "/v1/agent/service/register?replace-existing-checks=true";
            let body = registration(value, &self.owner, &hash, self.ttl)?;
            let response = self.api.put(path, body).await?;
            check_write_status(response.status, response.error_line(path))?;
        }
        self.hashes.lock().insert(write.key.clone(), hash);
        self.known.lock().insert(write.key.clone(), value.clone());
        Ok(())
    }

    async fn commit(&self, token: Token, txn: Txn) -> Outcome {
        for write in &txn.writes {
            if self.revision_of(&write.key).await? != write.guard {
                return self.read_conflict(token, &txn).await;
            }
            match self.write(write).await {
                Err(RegistryError::Rejected(reason)) => {
                    return Ok(Input::CommitFailed { token, reason });
                }
                written => written?,
            }
        }
        Ok(Input::Committed {
            token,
            revision: OWNED,
        })
    }

    /// Reads the current state of a transaction's keys after a guard failed.
    async fn read_conflict(&self, token: Token, txn: &Txn) -> Outcome {
        let mut actual = Vec::with_capacity(txn.writes.len());
        for write in &txn.writes {
            let found = match self.revision_of(&write.key).await? {
                0 => None,
                found => Some(StoredKey {
                    value: self
                        .known
                        .lock()
                        .get(&write.key)
                        .cloned()
                        .unwrap_or_default()
                        .into_bytes(),
                    mod_revision: found,
                    leased: found == OWNED,
                }),
            };
            actual.push((write.key.clone(), found));
        }
        Ok(Input::Conflicted { token, actual })
    }

    /// Renews the TTL check of every service.
    async fn renew(&self) -> Result<(), RenewError> {
        let ids: Vec<String> = self.hashes.lock().keys().cloned().collect();
        for id in ids {
            let path = format!("/v1/agent/check/pass/{CHECK}{}", percent::path(&id));
            let response = self.api.put(&path, "").await.map_err(RenewError::Retry)?;
            // Ignore a service that we have just deregistered. Any other failure means that Consul lost the service.
            if !response.status.is_success() && self.hashes.lock().contains_key(&id) {
                return Err(RenewError::Expired(RegistryError::Failed(
                    response.error_line(&path),
                )));
            }
        }
        Ok(())
    }
}

/// Lists the services that the token may read. That includes ours, because write access implies read access (Consul
/// documentation, "ACL Rules").
async fn list_services(api: &Api) -> Result<BTreeMap<String, AgentService>, RegistryError> {
    const PATH: &str = "/v1/agent/services";
    let response = api.get(PATH).await?.error_for_status(PATH)?;
    response.json(PATH)
}

/// Returns the registrations of all services of this Consul agent.
pub(super) async fn read_all(api: &Api) -> Result<BTreeMap<String, Vec<u8>>, RegistryError> {
    let listed = list_services(api).await?.into_iter();
    let entry = |(id, service): (String, AgentService)| {
        let value = service.registration(&id).into_bytes();
        (id, value)
    };
    Ok(listed.map(entry).collect())
}

/// Classifies the status of a write. A server error ends the session; any other error concerns only the service.
fn check_write_status(status: StatusCode, error_line: String) -> Result<(), RegistryError> {
    if status.is_success() {
        Ok(())
    } else if status.is_server_error() {
        Err(RegistryError::Failed(error_line))
    } else {
        Err(RegistryError::Rejected(error_line))
    }
}

/// Builds the request body: the layout's value plus owner, hash and TTL check.
fn registration(
    value: &str,
    owner: &str,
    hash: &str,
    ttl: Duration,
) -> Result<Vec<u8>, RegistryError> {
    let failed =
        |error: serde_json::Error| RegistryError::Rejected(format!("read a registration: {error}"));
    let mut service: Value = serde_json::from_str(value).map_err(failed)?;
    let id = service["ID"].as_str().unwrap_or_default().to_owned();
    service["Meta"][OWNER] = json!(owner);
    service["Meta"][HASH] = json!(hash);
    if let Some(checks) = service["Checks"].as_array_mut() {
        checks.push(json!({
            "CheckID": format!("{CHECK}{id}"),
            "Name": "kept alive by its registrator",
            "TTL": format!("{}s", ttl.as_secs()),
            "Status": "passing",
            "DeregisterCriticalServiceAfter": REMOVE_AFTER,
        }));
    }
    serde_json::to_vec(&service).map_err(failed)
}

/// Hashes a registration. The hash may change between releases, which costs one redundant write per service.
fn hash_of(value: &str) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

impl Session for ConsulSession {
    fn commit(self: Arc<Self>, token: Token, txn: Txn) -> BoxFuture<'static, Outcome> {
        async move { Self::commit(&self, token, txn).await }.boxed()
    }

    fn list_keys(self: Arc<Self>) -> BoxFuture<'static, Outcome> {
        async move {
            let (ours, leftovers) = self.read_owned().await?;
            Ok(Input::LeaseKeys(
                ours.into_keys().chain(leftovers).collect(),
            ))
        }
        .boxed()
    }

    fn reload(&self) -> BoxFuture<'_, Outcome> {
        self.read().boxed()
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
        keep_alive_with_overrides(alive, &self.override_store, inputs).boxed()
    }

    fn renew_only(self: Arc<Self>) -> BoxFuture<'static, ()> {
        async move { renew_only(self.ttl, || self.renew().boxed()).await }.boxed()
    }

    fn close(&self, revoke: bool) -> BoxFuture<'_, Result<(), RegistryError>> {
        async move {
            if !revoke {
                return Ok(());
            }
            for id in self.read_owned().await?.0.into_keys() {
                let path = format!("/v1/agent/service/deregister/{}", percent::path(&id));
                self.api.put(&path, "").await?.error_for_status(&path)?;
            }
            Ok(())
        }
        .boxed()
    }
}
