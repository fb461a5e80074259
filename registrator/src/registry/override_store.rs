//! Storage of manual overrides (drain, maintenance, weight). The command line reads and writes them. The Consul and
//! ZooKeeper sessions follow them through this module; the etcd session has a watch for that.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::clock::unix_nanos;
use catalog::overrides::{Override, Overrides};
use catalog::timestamp;
use futures::future::BoxFuture;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use crate::decide::agent::{Input, Restricted};
use crate::registry::RegistryError;

/// 10 s: the retry interval after a failure, and the polling interval without a watch.
pub(super) const RETRY: Duration = Duration::from_secs(10);

/// Access to the overrides in one registry.
pub(crate) trait OverrideStore: Send + Sync {
    /// Reads all overrides by key. Fails if the result could be incomplete.
    fn read(&self) -> BoxFuture<'_, Result<BTreeMap<String, Vec<u8>>, RegistryError>>;

    /// Writes an override that expires after `ttl`, or never.
    fn write<'a>(
        &'a self,
        key: &'a str,
        override_value: &'a Override,
        ttl: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Deletes the override at `key`, if there is one.
    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Deletes the override at `key`, which the caller has just read as `value`. A registry that can check it leaves an
    /// override that has changed since, or that expires by itself.
    fn delete_obsolete<'a>(
        &'a self,
        key: &'a str,
        _value: &'a [u8],
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.delete(key)
    }

    /// Reads all entries under a prefix, including those of other nodes if the registry exposes them.
    fn read_prefix<'a>(
        &'a self,
        root: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>>;

    /// Waits until something may have changed since the last read.
    fn wait_for_change(&self) -> BoxFuture<'_, Result<(), RegistryError>>;
}

/// Returns the overrides in force, and the milliseconds until the next one expires.
pub(crate) fn read_active(stored: &BTreeMap<String, Vec<u8>>) -> (Overrides, Option<u64>) {
    let entries = stored.iter();
    let all = Overrides::read(entries.map(|(key, value)| (key.as_str(), value.as_slice())));
    all.active_at(wall_ms())
}

/// Reads the overrides at the start of a session.
pub(super) async fn read_initial(
    override_store: &dyn OverrideStore,
) -> Result<Input, RegistryError> {
    match override_store.read().await {
        Ok(stored) => Ok(Input::Overrides(read_active(&stored).0)),
        Err(RegistryError::Denied(reason)) => Ok(overrides_denied(reason)),
        Err(error) => Err(error),
    }
}

pub(super) fn keys_denied(reason: String) -> Input {
    let data = Restricted::Keys;
    Input::ReadDenied { data, reason }
}

pub(super) fn overrides_denied(reason: String) -> Input {
    let data = Restricted::Overrides;
    Input::ReadDenied { data, reason }
}

/// Sends the overrides whenever they change or expire. Returns when the agent stops.
pub(super) async fn follow(override_store: &dyn OverrideStore, inputs: &Sender<Input>) {
    loop {
        let stored = match override_store.read().await {
            Ok(stored) => stored,
            // The last known overrides stay in force.
            Err(error) => {
                if let RegistryError::Denied(reason) = error
                    && inputs.send(overrides_denied(reason)).await.is_err()
                {
                    return;
                }
                sleep(RETRY).await;
                continue;
            }
        };
        let (overrides, left_ms) = read_active(&stored);
        if inputs.send(Input::Overrides(overrides)).await.is_err() {
            return;
        }
        let expiry = async {
            match left_ms {
                Some(left_ms) => sleep(Duration::from_millis(left_ms)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Both are safe to cancel: everything is read again.
            changed = override_store.wait_for_change() => if changed.is_err() {
                sleep(RETRY).await;
            },
            () = expiry => {}
        }
    }
}

/// Adds the expiry time to the override, for registries that cannot expire keys.
pub(super) fn with_expiry(override_value: &Override, ttl: Option<Duration>) -> Override {
    let until = ttl.map(|ttl| {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        timestamp::format_millis(wall_ms().saturating_add(ttl_ms))
    });
    Override {
        until,
        ..override_value.clone()
    }
}

fn wall_ms() -> u64 {
    u64::try_from(unix_nanos() / 1_000_000).unwrap_or(0)
}

/// Runs the keep-alive future `alive` while following the overrides. Returns why the session ended.
pub(super) async fn keep_alive_with_overrides(
    alive: impl Future<Output = RegistryError>,
    override_store: &dyn OverrideStore,
    inputs: &Sender<Input>,
) -> RegistryError {
    let follow = async {
        follow(override_store, inputs).await;
        std::future::pending().await
    };
    tokio::select! {
        // Both are polled to the session's end, or dropped with it.
        reason = alive => reason,
        reason = follow => reason,
    }
}
