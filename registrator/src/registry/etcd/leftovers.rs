//! Finds keys that gliderlabs registrator left in etcd: under the agent's prefixes, with this host's ids, and without a
//! lease. A key with a lease has a live writer or will expire, and is never touched.

use std::sync::atomic::{AtomicBool, Ordering};

use etcd_client::{Client, GetOptions};
use store_client::failure::{self, Class};
use tokio::time::timeout;

use super::CALL_TIMEOUT;
use crate::decide::plan::StoredKey;
use crate::registry::{RegistryError, UpstreamIds};

#[derive(Debug)]
pub(super) struct Leftovers {
    upstream_ids: UpstreamIds,
    /// Prefixes of the `registrator` layouts.
    roots: Vec<String>,
    /// Whether the last read found leftover keys. After the last one is removed, no new ones appear.
    found: AtomicBool,
}

impl Leftovers {
    pub(super) fn new(upstream_ids: UpstreamIds, roots: Vec<String>) -> Self {
        Self {
            upstream_ids,
            roots,
            found: AtomicBool::new(true),
        }
    }

    /// Reads the leftover keys and presents them as the agent's own.
    pub(super) async fn stored_keys(
        &self,
        client: &Client,
    ) -> Result<Vec<(String, StoredKey)>, RegistryError> {
        let mut stored = Vec::new();
        for root in &self.roots {
            let options = GetOptions::new().with_prefix();
            let mut kv = client.kv_client();
            let response = match timeout(CALL_TIMEOUT, kv.get(root.as_str(), Some(options))).await {
                Ok(Ok(response)) => response,
                // Keys that cannot be read cannot be cleaned up.
                Ok(Err(error)) if failure::classify(&error) == Class::Forbidden => continue,
                Ok(Err(error)) => return Err(RegistryError::Failed(failure::describe(&error))),
                Err(_) => return Err(RegistryError::Timeout("read")),
            };
            let unleased = response.kvs().iter().filter(|kv| kv.lease() == 0);
            stored.extend(unleased.filter_map(|kv| {
                let key = kv.key_str().ok()?;
                let is_upstream_key = self.upstream_ids.matches_key(&self.roots, key, kv.value());
                is_upstream_key
                    .then(|| (key.to_owned(), UpstreamIds::stored_key(kv.mod_revision())))
            }));
        }
        self.found.store(!stored.is_empty(), Ordering::Relaxed);
        Ok(stored)
    }

    /// Returns the leftover keys. Skips the read if the last one found none.
    pub(super) async fn keys(&self, client: &Client) -> Result<Vec<String>, RegistryError> {
        if !self.found.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        let stored = self.stored_keys(client).await?;
        Ok(stored.into_iter().map(|(key, _)| key).collect())
    }
}
