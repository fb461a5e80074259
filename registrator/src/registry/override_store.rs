//! Storage of manual overrides (drain, maintenance, weight). The command line reads and writes them. The Consul and
//! ZooKeeper sessions follow them through this module; the etcd session has a watch for that.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use registrator_catalog::overrides::{Override, Overrides};
use registrator_catalog::timestamp;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::sleep;

use crate::decide::agent::{Input, Secret};
use crate::registry::RegistryError;
use crate::system::clock::wall_nanos;

/// 10 s: the retry interval after a failure, and the polling interval without a watch.
pub(super) const AGAIN: Duration = Duration::from_secs(10);

/// Access to the overrides in one registry.
pub(crate) trait OverrideStore: Send + Sync {
    /// Reads all overrides by key. Fails if the result could be incomplete.
    fn read(&self) -> BoxFuture<'_, Result<BTreeMap<String, Vec<u8>>, RegistryError>>;

    /// Writes an override that expires after `lasts`, or never.
    fn write<'a>(
        &'a self,
        key: &'a str,
        over: &'a Override,
        lasts: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Deletes the override at `key`, if there is one.
    fn erase<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Reads all entries under a prefix, including those of other nodes if the registry exposes them.
    fn below<'a>(
        &'a self,
        root: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>>;

    /// Waits until something may have changed since the last read.
    fn change(&self) -> BoxFuture<'_, Result<(), RegistryError>>;
}

/// Returns the overrides in force, and the milliseconds until the next one expires.
pub(crate) fn now(said: &BTreeMap<String, Vec<u8>>) -> (Overrides, Option<u64>) {
    let entries = said.iter();
    let all = Overrides::read(entries.map(|(key, value)| (key.as_str(), value.as_slice())));
    all.at(wall_ms())
}

/// Reads the overrides at the start of a session.
pub(super) async fn begin(words: &dyn OverrideStore) -> Result<Input, RegistryError> {
    match words.read().await {
        Ok(said) => Ok(Input::Overrides(now(&said).0)),
        Err(RegistryError::Denied(why)) => Ok(hidden(why)),
        Err(error) => Err(error),
    }
}

pub(super) fn hidden_keys(why: String) -> Input {
    let what = Secret::Keys;
    Input::Hidden { what, why }
}

pub(super) fn hidden(why: String) -> Input {
    let what = Secret::Overrides;
    Input::Hidden { what, why }
}

/// Sends the overrides whenever they change or expire. Returns when the agent stops.
pub(super) async fn follow(words: &dyn OverrideStore, facts: &UnboundedSender<Input>) {
    loop {
        let said = match words.read().await {
            Ok(said) => said,
            // The last known overrides stay in force.
            Err(error) => {
                if let RegistryError::Denied(why) = error
                    && facts.send(hidden(why)).is_err()
                {
                    return;
                }
                sleep(AGAIN).await;
                continue;
            }
        };
        let (overrides, left_ms) = now(&said);
        if facts.send(Input::Overrides(overrides)).is_err() {
            return;
        }
        let ends = async {
            match left_ms {
                Some(left_ms) => sleep(Duration::from_millis(left_ms)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Both are safe to cancel: everything is read again.
            changed = words.change() => if changed.is_err() {
                sleep(AGAIN).await;
            },
            () = ends => {}
        }
    }
}

/// Adds the expiry time to the override, for registries that cannot expire keys.
pub(super) fn ending(over: &Override, lasts: Option<Duration>) -> Override {
    let until = lasts.map(|lasts| {
        let lasts_ms = u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX);
        timestamp::format_millis(wall_ms().saturating_add(lasts_ms))
    });
    Override {
        until,
        ..over.clone()
    }
}

fn wall_ms() -> u64 {
    u64::try_from(wall_nanos() / 1_000_000).unwrap_or(0)
}

/// Runs the keep-alive future `alive` while following the overrides. Returns why the session ended.
pub(super) async fn listening(
    alive: impl Future<Output = RegistryError>,
    words: &dyn OverrideStore,
    facts: &UnboundedSender<Input>,
) -> RegistryError {
    let follow = async {
        follow(words, facts).await;
        std::future::pending().await
    };
    tokio::select! {
        // Both are polled to the session's end, or dropped with it.
        why = alive => why,
        why = follow => why,
    }
}
