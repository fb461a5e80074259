//! The ZooKeeper backend: ephemeral nodes, written in atomic transactions. A presence node names this host's active
//! agent and guards every write.
//!
//! A session survives a lost connection, but another process cannot adopt it. Its nodes stay until the TTL expires.
//! Meanwhile a restarted agent replaces each one atomically, so readers never see it missing.

mod override_store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::Sender;
use tokio::time::timeout;
use zookeeper::{Acl, Client, CreateMode, Error, Stat, State};

use super::backend::{Backend, OpenedSession, Outcome, Session};
use super::bridge::until_replaced;
use super::identity::{ContainerLookup, Identity, PREFIX};
use super::{CALL_TIMEOUT, OverrideStore, RegistryError, SessionExpiry};
use crate::decide::agent::{Input, Token};
use crate::decide::plan::{StoredKey, Txn, Write};
use crate::registry::override_store::{keep_alive_with_overrides, read_initial};
use override_store::ZooKeeperOverrides;

/// 3 retries, each after recreating the parent node, which another client may delete at any time.
const PARENT_TRIES: usize = 3;

/// How to reach `ZooKeeper`.
#[derive(Clone, PartialEq, Eq)]
pub struct Options {
    /// Comma-separated `host:port` list.
    pub servers: String,
    /// User and password for the `digest` scheme. Only this user can then change the nodes. Without a user they are
    /// world-writable, as with gliderlabs registrator.
    pub user: Option<(String, String)>,
}

impl std::fmt::Debug for Options {
    /// Never prints the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("servers", &self.servers)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .finish()
    }
}

pub(crate) struct ZooKeeper {
    options: Options,
    node_id: String,
    identity: Identity,
    /// Whether to replace a running agent. Cleared after one use.
    takeover: bool,
    lookup: Option<ContainerLookup>,
    ttl: Duration,
}

impl ZooKeeper {
    /// Nodes of the agent for `node_id`, which outlive it for `ttl` or as near to it as the servers allow.
    #[must_use]
    pub(crate) fn new(
        options: Options,
        (node_id, nonce, takeover): (&str, u64, bool),
        ttl: Duration,
        lookup: Option<ContainerLookup>,
    ) -> Self {
        Self {
            options,
            node_id: node_id.to_owned(),
            identity: Identity::current(nonce),
            takeover,
            lookup,
            ttl,
        }
    }

    /// Connects. With `detached`, the session's nodes outlive the client.
    async fn connect(&self, detached: bool) -> Result<Client, RegistryError> {
        let options = zookeeper::Options {
            ttl: self.ttl,
            user: self.options.user.clone(),
            detached,
        };
        let connecting = Client::connect(&self.options.servers, &options);
        match timeout(CALL_TIMEOUT, connecting).await {
            Ok(Ok(client)) => Ok(client),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(RegistryError::Failed(format!(
                "ZooKeeper: no session within {CALL_TIMEOUT:?}"
            ))),
        }
    }

    async fn open_session(&mut self) -> Result<OpenedSession, RegistryError> {
        // The nodes are to stay when the last client is dropped.
        let client = self.connect(true).await?;
        let presence = format!("{PREFIX}{}", self.node_id);
        let override_store = ZooKeeperOverrides::new(client.clone(), self.acl());
        let mut session = ZooKeeperSession {
            client,
            override_store,
            acl: self.acl(),
            presence,
            presence_version: 0,
            identity: self.identity.clone(),
            nodes: Mutex::default(),
        };
        session.presence_version = self.claim_node(&session).await?;
        let overrides = read_initial(&session.override_store).await?;
        let leased = session.leased(false, Vec::new());
        Ok(OpenedSession {
            session: Arc::new(session),
            overrides,
            policies: None,
            leased,
        })
    }

    /// The ACL of new nodes.
    fn acl(&self) -> Acl {
        match self.options.user {
            Some(_) => Acl::WorldReadable,
            None => Acl::Open,
        }
    }

    /// Creates the presence node and returns its version.
    async fn claim_node(&mut self, session: &ZooKeeperSession) -> Result<i32, RegistryError> {
        let key = session.presence.clone();
        let found = match session.client.get_data(&key).await {
            Ok((value, stat)) => {
                let other: Option<Identity> = serde_json::from_slice(&value).ok();
                if let Some(other) = other.filter(|other| *other != self.identity) {
                    let own = &self.identity;
                    own.may_replace(
                        &other,
                        &self.node_id,
                        &mut self.takeover,
                        session.client.ttl(),
                        self.lookup.as_ref(),
                    )
                    .await?;
                }
                Some(stat)
            }
            Err(Error::NoNode) => None,
            Err(error) => return Err(error.into()),
        };
        let write = Write {
            key,
            // Serializing strings and numbers cannot fail.
            value: Some(serde_json::to_string(&self.identity).unwrap_or_default()),
            guard: found.map_or(0, |stat| stat.mzxid),
        };
        if let TxnOutcome::Conflict = session.transact(std::slice::from_ref(&write), None).await? {
            return Err(RegistryError::ConcurrentClaim);
        }
        match session.client.exists(&write.key).await? {
            Some(stat) if session.owns(&stat) => Ok(stat.version),
            _ => Err(RegistryError::ConcurrentClaim),
        }
    }
}

impl Backend for ZooKeeper {
    fn open(&mut self) -> BoxFuture<'_, Result<OpenedSession, RegistryError>> {
        self.open_session().boxed()
    }

    fn read_node<'a>(
        &'a mut self,
        roots: &'a [String],
        _: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            let client = self.connect(false).await?;
            let presence = format!("{PREFIX}{}", self.node_id);
            Ok(nodes_of_owner(&client, &presence, roots).await?)
        }
        .boxed()
    }

    fn override_store(&mut self) -> BoxFuture<'_, Result<Box<dyn OverrideStore>, RegistryError>> {
        async {
            let client = self.connect(false).await?;
            let override_store: Box<dyn OverrideStore> =
                Box::new(ZooKeeperOverrides::new(client, self.acl()));
            Ok(override_store)
        }
        .boxed()
    }
}

/// Nodes two levels below `roots` that are of the same session as `presence`.
async fn nodes_of_owner(
    client: &Client,
    presence: &str,
    roots: &[String],
) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    match client.exists(presence).await? {
        None => Ok(BTreeMap::new()),
        Some(presence_stat) => nodes(client, roots, Some(presence_stat.ephemeral_owner)).await,
    }
}

/// Nodes two levels below `roots`: those of one session, or of all. One that may not be read is an error.
async fn nodes(
    client: &Client,
    roots: &[String],
    owner: Option<i64>,
) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let mut found = BTreeMap::new();
    for root in roots.iter().map(|root| root.trim_end_matches('/')) {
        for service in children(client, root).await? {
            let service = format!("{root}/{service}");
            for node in children(client, &service).await? {
                let path = format!("{service}/{node}");
                match client.get_data(&path).await {
                    Ok((value, stat))
                        if owner.is_none_or(|owner| stat.ephemeral_owner == owner) =>
                    {
                        found.insert(path, value);
                    }
                    Ok(_) | Err(Error::NoNode) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(found)
}

/// Lists a node's children; empty if the node does not exist.
async fn children(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let path = if path.is_empty() { "/" } else { path };
    match client.list_children(path).await {
        Err(Error::NoNode) => Ok(Vec::new()),
        found => found,
    }
}

struct ZooKeeperSession {
    client: Client,
    override_store: ZooKeeperOverrides,
    /// The ACL of new nodes.
    acl: Acl,
    /// Path of the presence node.
    presence: String,
    /// Its version as this process wrote it.
    presence_version: i32,
    identity: Identity,
    /// The nodes that this session has created. Complete, because no other client can use the session.
    nodes: Mutex<BTreeSet<String>>,
}

/// The outcome of a transaction that got a response.
enum TxnOutcome {
    /// The zxid of the transaction.
    Committed(i64),
    /// A guard failed.
    Conflict,
}

fn parent(key: &str) -> Option<&str> {
    let (parent, _) = key.rsplit_once('/')?;
    (!parent.is_empty()).then_some(parent)
}

impl ZooKeeperSession {
    fn owns(&self, stat: &Stat) -> bool {
        stat.ephemeral_owner == self.client.session()
    }

    /// Whether this session still owns the presence node. A takeover recreates that node, which resets its version to 0,
    /// so a check of the version would miss it.
    async fn has_presence(&self) -> Result<bool, Error> {
        let found = self.client.exists(&self.presence).await?;
        Ok(found.is_some_and(|stat| self.owns(&stat)))
    }

    fn leased(&self, adopted: bool, stored: Vec<(String, StoredKey)>) -> Input {
        Input::Leased {
            lease: self.client.session(),
            adopted,
            stored,
        }
    }

    /// Applies the writes atomically. With `presence_version`, only if the presence node has that version.
    async fn transact(
        &self,
        writes: &[Write],
        presence_version: Option<i32>,
    ) -> Result<TxnOutcome, Error> {
        let mut tries = 0;
        loop {
            tries += 1;
            match self.attempt(writes, presence_version).await {
                Err(Error::NoNode) if tries <= PARENT_TRIES => self.create_parents(writes).await?,
                Err(Error::NoNode | Error::NodeExists | Error::BadVersion) => {
                    return Ok(TxnOutcome::Conflict);
                }
                other => return other,
            }
        }
    }

    async fn attempt(
        &self,
        writes: &[Write],
        presence_version: Option<i32>,
    ) -> Result<TxnOutcome, Error> {
        let mut transaction = self.client.transaction();
        if let Some(version) = presence_version {
            if !self.has_presence().await? {
                return Ok(TxnOutcome::Conflict);
            }
            transaction.check(&self.presence, version);
        }
        for write in writes {
            let stat = self.client.exists(&write.key).await?;
            if stat.map_or(0, |stat| stat.mzxid) != write.guard {
                return Ok(TxnOutcome::Conflict);
            }
            match (&write.value, stat) {
                (Some(value), Some(stat)) if self.owns(&stat) => {
                    transaction.set_data(&write.key, value.as_bytes(), stat.version);
                }
                (Some(value), found) => {
                    // A node's owner cannot be changed; the node must be deleted and recreated.
                    if let Some(stat) = found {
                        transaction.delete(&write.key, stat.version);
                    }
                    let value = value.as_bytes();
                    transaction.create(&write.key, value, self.acl, CreateMode::Ephemeral);
                }
                (None, Some(stat)) => transaction.delete(&write.key, stat.version),
                (None, None) => {}
            }
        }
        let done = transaction.commit().await?;
        let put = writes.iter().find(|write| write.value.is_some());
        let number = match (done.mzxid, put) {
            (None, Some(put)) => {
                let stat = self.client.exists(&put.key).await?;
                stat.map(|stat| stat.mzxid)
            }
            (number, _) => number,
        };
        Ok(TxnOutcome::Committed(number.unwrap_or(0)))
    }

    async fn create_parents(&self, writes: &[Write]) -> Result<(), Error> {
        let puts = writes.iter().filter(|write| write.value.is_some());
        let parents: BTreeSet<&str> = puts.filter_map(|write| parent(&write.key)).collect();
        for path in parents {
            self.client.create_folder(path, self.acl).await?;
        }
        Ok(())
    }

    /// Removes parent nodes that became empty, as gliderlabs registrator does.
    async fn remove_parents(&self, writes: &[Write]) {
        let gone = writes.iter().filter(|write| write.value.is_none());
        let parents: BTreeSet<&str> = gone.filter_map(|write| parent(&write.key)).collect();
        for path in parents {
            // Fails if the node has children. Other failures are harmless.
            let _ = self.client.delete(path, None).await;
        }
    }

    async fn commit(&self, token: Token, txn: Txn) -> Outcome {
        match self
            .transact(&txn.writes, Some(self.presence_version))
            .await
        {
            Ok(TxnOutcome::Committed(revision)) => {
                for write in &txn.writes {
                    match write.value {
                        Some(_) => self.nodes.lock().insert(write.key.clone()),
                        None => self.nodes.lock().remove(&write.key),
                    };
                }
                self.remove_parents(&txn.writes).await;
                Ok(Input::Committed { token, revision })
            }
            Ok(TxnOutcome::Conflict) => self.read_conflict(token, &txn).await,
            Err(error) => self.failed(token, error),
        }
    }

    /// Reads the current state of a transaction's keys after a guard failed.
    async fn read_conflict(&self, token: Token, txn: &Txn) -> Outcome {
        match self.client.exists(&self.presence).await {
            Ok(Some(stat)) if self.owns(&stat) && stat.version == self.presence_version => {}
            Ok(_) => return Err(RegistryError::TakenOver),
            Err(error) => return self.failed(token, error),
        }
        let mut actual = Vec::with_capacity(txn.writes.len());
        for write in &txn.writes {
            match self.stored_key(&write.key).await {
                Ok(stored) => actual.push((write.key.clone(), stored)),
                Err(error) => return self.failed(token, error),
            }
        }
        Ok(Input::Conflicted { token, actual })
    }

    fn failed(&self, token: Token, error: Error) -> Outcome {
        if error.ends_session() {
            return Err(error.into());
        }
        // The session and its nodes may survive a lost connection.
        let reason = RegistryError::from(error).to_string();
        Ok(Input::CommitFailed { token, reason })
    }

    async fn stored_key(&self, key: &str) -> Result<Option<StoredKey>, Error> {
        match self.client.get_data(key).await {
            Ok((value, stat)) => Ok(Some(StoredKey {
                value,
                mod_revision: stat.mzxid,
                leased: self.owns(&stat),
            })),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads the session's nodes that still exist.
    async fn read_owned(&self) -> Result<Vec<(String, StoredKey)>, Error> {
        let nodes = self.nodes.lock().clone();
        let mut found = Vec::with_capacity(nodes.len());
        for key in nodes {
            if let Some(stored) = self.stored_key(&key).await?.filter(|stored| stored.leased) {
                found.push((key, stored));
            }
        }
        Ok(found)
    }

    async fn watch_session(&self, expiry: &SessionExpiry) -> RegistryError {
        let ttl = self.client.ttl();
        let mut states = self.client.states();
        loop {
            let state = states.borrow_and_update().clone();
            match state {
                // The client talks to its server more often than this.
                State::Connected => expiry.renewed(ttl),
                State::Disconnected => {}
                State::Closed(reason) => return reason.into(),
            }
            // Safe to cancel: it waits for a change and takes nothing.
            let _ = timeout(ttl / 3, states.changed()).await;
        }
    }

    async fn remove_all(&self) -> Result<(), Error> {
        for (key, _) in self.read_owned().await? {
            match self.client.delete(&key, None).await {
                Ok(()) | Err(Error::NoNode) => {}
                Err(error) => return Err(error),
            }
            let gone = Write {
                key,
                value: None,
                guard: 0,
            };
            self.remove_parents(&[gone]).await;
        }
        Ok(())
    }
}

impl Session for ZooKeeperSession {
    fn commit(self: Arc<Self>, token: Token, txn: Txn) -> BoxFuture<'static, Outcome> {
        async move { Self::commit(&self, token, txn).await }.boxed()
    }

    fn list_keys(self: Arc<Self>) -> BoxFuture<'static, Outcome> {
        async move { Ok(Input::LeaseValues(self.read_owned().await?)) }.boxed()
    }

    fn reload(&self) -> BoxFuture<'_, Outcome> {
        async {
            let stored = self.read_owned().await?;
            Ok(self.leased(true, stored))
        }
        .boxed()
    }

    fn keep_alive<'a>(
        &'a self,
        expiry: &'a SessionExpiry,
        inputs: &'a Sender<Input>,
    ) -> BoxFuture<'a, RegistryError> {
        keep_alive_with_overrides(self.watch_session(expiry), &self.override_store, inputs).boxed()
    }

    fn renew_only(self: Arc<Self>) -> BoxFuture<'static, ()> {
        // The client renews its session for as long as it exists.
        async move {
            let is_replaced = || async {
                let found = self.client.get_data(&self.presence).await;
                found.is_ok_and(|(value, _)| !self.identity.is_in(&value))
            };
            until_replaced(self.watch_session(&SessionExpiry::default()), is_replaced).await;
        }
        .boxed()
    }

    fn close(&self, revoke: bool) -> BoxFuture<'_, Result<(), RegistryError>> {
        async move {
            if revoke {
                self.remove_all().await?;
            }
            if !self.has_presence().await? {
                return Ok(());
            }
            match self
                .client
                .delete(&self.presence, Some(self.presence_version))
                .await
            {
                Ok(()) | Err(Error::NoNode | Error::BadVersion) => Ok(()),
                Err(error) => Err(error.into()),
            }
        }
        .boxed()
    }
}
