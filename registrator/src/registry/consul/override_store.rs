//! Overrides in Consul's key-value store.
//! They belong to no session and carry their expiry time in the value.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use catalog::overrides::{self, Override};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::StatusCode;
use syntax::percent;

use super::api::Api;
use super::kv_api::{key_of, read_prefix};
use super::pair::KvPair;
use super::{Options, services};
use crate::registry::RegistryError;
use crate::registry::override_store::{OverrideStore, with_expiry};

/// 300 s, Consul's default wait for a blocking query.
const WAIT_SECONDS: u64 = 300;

pub(super) struct ConsulOverrides {
    api: Api,
    /// Whether registrations are services with Consul's agent rather than keys.
    services: bool,
    /// Index of the last read (Consul API, "Blocking Queries").
    index: AtomicU64,
}

impl ConsulOverrides {
    pub(super) fn new(options: &Options, services: bool) -> Result<Self, RegistryError> {
        Ok(Self {
            api: Api::new(options)?,
            services,
            index: AtomicU64::new(0),
        })
    }

    async fn list(&self, prefix: &str) -> Result<(BTreeMap<String, Vec<u8>>, u64), RegistryError> {
        let (found, index) = read_prefix(&self.api, prefix).await?;
        let slash = if prefix.starts_with('/') { "/" } else { "" };
        let found = found.into_iter();
        let entry = |found: KvPair| (format!("{slash}{}", found.key), found.value());
        Ok((found.map(entry).collect(), index))
    }
}

impl OverrideStore for ConsulOverrides {
    fn read(&self) -> BoxFuture<'_, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async {
            let (found, index) = self.list(overrides::PREFIX).await?;
            self.index.store(index, Ordering::Relaxed);
            Ok(found)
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
            let path = format!("/v1/kv/{}", percent::path(key_of(key)));
            let value = with_expiry(override_value, ttl).to_json();
            self.api
                .put(&path, value)
                .await?
                .error_for_status(&path)
                .map(drop)
        }
        .boxed()
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        async move {
            let path = format!("/v1/kv/{}", percent::path(key_of(key)));
            self.api
                .delete(&path)
                .await?
                .error_for_status(&path)
                .map(drop)
        }
        .boxed()
    }

    fn read_prefix<'a>(
        &'a self,
        root: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>> {
        async move {
            if self.services {
                return services::read_all(&self.api).await;
            }
            Ok(self.list(root).await?.0)
        }
        .boxed()
    }

    fn wait_for_change(&self) -> BoxFuture<'_, Result<(), RegistryError>> {
        async {
            let index = self.index.load(Ordering::Relaxed).max(1);
            let prefix = percent::path(key_of(overrides::PREFIX));
            let path = format!("/v1/kv/{prefix}?recurse&index={index}&wait={WAIT_SECONDS}s");
            // Consul adds up to a sixteenth of the wait as jitter.
            let limit = Duration::from_secs(WAIT_SECONDS + WAIT_SECONDS / 16 + 10);
            let response = self.api.wait(&path, limit).await?;
            match response.status {
                StatusCode::NOT_FOUND => Ok(()),
                _ => response.error_for_status(&path).map(drop),
            }
        }
        .boxed()
    }
}
