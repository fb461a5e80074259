//! Overrides in ZooKeeper.
//! They are persistent nodes and carry their expiry time in the value.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::overrides::{self, Override};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::sleep;
use zookeeper::{Acl, Client, CreateMode, Error, Watch};

use super::{children, nodes, parent};
use crate::registry::RegistryError;
use crate::registry::override_store::{OverrideStore, RETRY, with_expiry};

pub(super) struct ZooKeeperOverrides {
    client: Client,
    /// The ACL of new nodes.
    acl: Acl,
    /// `None` before the first read, while disconnected, and with servers before 3.6, which lack recursive watches.
    watcher: Mutex<Option<Watch>>,
}

impl ZooKeeperOverrides {
    pub(super) fn new(client: Client, acl: Acl) -> Self {
        Self {
            client,
            acl,
            watcher: Mutex::default(),
        }
    }

    /// Every node below the root of overrides that has a value.
    ///
    /// A successful result is complete: ZooKeeper returns an error for an unreadable node (Programmer's Guide, "ACL
    /// Permissions").
    async fn read_all(&self) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let root = overrides::PREFIX.trim_end_matches('/');
        let mut watcher = self.watcher.lock().await;
        if watcher.is_none() {
            // Without a watch, the nodes are polled.
            *watcher = self.client.watch(root).await.ok();
        }
        drop(watcher);
        let mut found = BTreeMap::new();
        let mut open = vec![root.to_owned()];
        while let Some(path) = open.pop() {
            let below = children(&self.client, &path).await?;
            open.extend(below.into_iter().map(|name| format!("{path}/{name}")));
            match self.client.get_data(&path).await {
                Ok((value, _)) if !value.is_empty() => drop(found.insert(path, value)),
                Ok(_) | Err(Error::NoNode) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    async fn set(&self, key: &str, value: &[u8]) -> Result<(), Error> {
        match self.client.set_data(key, value, None).await {
            Err(Error::NoNode) => {}
            done => return done,
        }
        if let Some(parent) = parent(key) {
            self.client.create_folder(parent, self.acl).await?;
        }
        let created = self
            .client
            .create(key, value, self.acl, CreateMode::Persistent);
        created.await
    }

    async fn remove(&self, key: &str) -> Result<(), Error> {
        match self.client.delete(key, None).await {
            Err(Error::NoNode) => Ok(()),
            // One service's name may be a path prefix of another's.
            Err(Error::NotEmpty) => self.client.set_data(key, b"", None).await,
            done => done,
        }
    }
}

impl OverrideStore for ZooKeeperOverrides {
    fn read(&self) -> BoxFuture<'_, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            self.read_all().await.map_err(|error| match error {
                Error::NoAuth => RegistryError::Denied(RegistryError::from(error).to_string()),
                _ => error.into(),
            })
        }
        .boxed()
    }

    fn write<'a>(
        &'a self,
        key: &'a str,
        override_value: &'a Override,
        ttl: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        async move {
            let value = with_expiry(override_value, ttl).to_json();
            let set = self.set(key, value.as_bytes()).await;
            set.map_err(|error| RegistryError::Failed(format!("write {key}: ZooKeeper: {error}")))
        }
        .boxed()
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        async move {
            let removed = self.remove(key).await;
            removed
                .map_err(|error| RegistryError::Failed(format!("delete {key}: ZooKeeper: {error}")))
        }
        .boxed()
    }

    fn read_prefix<'a>(
        &'a self,
        root: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async move { Ok(nodes(&self.client, &[root.to_owned()], None).await?) }.boxed()
    }

    fn wait_for_change(&self) -> BoxFuture<'_, Result<(), RegistryError>> {
        async {
            let mut watcher = self.watcher.lock().await;
            match &mut *watcher {
                // A watch ends with its connection; the next read sets a new one.
                Some(watching) => {
                    if watching.changed().await.is_none() {
                        *watcher = None;
                    }
                }
                None => sleep(RETRY).await,
            }
            Ok(())
        }
        .boxed()
    }
}
