//! Holds a key under a lease, and runs a command for as long as it is held.
//! Shared by `lock`, `elect` and the recipes that claim something.

use std::time::Duration;

use bytes::Bytes;
use store_client::link::{Link, Retry};
use store_client::mirror::Follow;
use store_client::ops;
use store_client::session::Session;

use super::process::client_id;
use super::waiter::Waiter;
use crate::child::Job;
use crate::connect;
use crate::failure::Failure;
use crate::flags::Globals;

/// An acquired key: a lock, a leadership or a claim.
#[derive(Debug)]
pub(crate) struct HeldKey {
    pub(crate) key: Bytes,
    /// Create revision of the key.
    pub(crate) token: i64,
    /// Store revision at which the key was known to be held.
    pub(crate) revision: i64,
}

/// Runs `work` with a new lease and revokes the lease afterwards. `work` also receives the grace period.
pub(crate) async fn with_lease(
    ttl_seconds: i64,
    configured: Option<Duration>,
    globals: &Globals,
    work: impl AsyncFnOnce(&Link, &mut Session, Duration) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let link = connect::link(globals).await?;
    let grace = grace(configured, ttl_seconds);
    let mut session = Session::open(&link, ttl_seconds, grace).await?;
    let done = work(&link, &mut session, grace).await;
    session.close().await;
    done
}

/// Returns the child's grace period, by default a third of the TTL.
pub(crate) fn grace(configured: Option<Duration>, ttl_seconds: i64) -> Duration {
    configured.unwrap_or_else(|| Duration::from_secs(ttl_seconds.unsigned_abs()) / 3)
}

/// Waits until the lease is lost or the key is deleted.
pub(crate) async fn wait_lost(session: &mut Session, link: &Link, held: &HeldKey) {
    // If the store rejects the watch, rely on the lease alone.
    let deleted = async {
        if Follow::wait_deleted(link, &held.key, held.token)
            .await
            .is_err()
        {
            std::future::pending::<()>().await;
        }
    };
    // Both are safe to cancel: they only wait.
    tokio::select! {
        () = session.lost() => {}
        () = deleted => {}
    }
}

/// Runs a command while the key is held.
pub(crate) async fn run_while_held(
    session: &mut Session,
    link: &Link,
    held: &HeldKey,
    job: Job<'_>,
) -> Result<(), Failure> {
    let mut is_lost = false;
    let on_loss = async {
        wait_lost(session, link, held).await;
        is_lost = true;
    };
    let done = job.run(on_loss).await;
    if is_lost { Err(expired_error()) } else { done }
}

/// Joins the wait queue and returns once this client is first.
pub(crate) async fn acquire_queued(
    link: &Link,
    name: &[u8],
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Failure> {
    let waiter = Waiter::enqueue(link, name, Bytes::new(), lease).await?;
    let revision = if no_wait {
        match waiter.is_first(link).await? {
            Ok(revision) => revision,
            Err(holder) => return Err(held_error(&String::from_utf8_lossy(&holder))),
        }
    } else {
        waiter.wait(link).await?
    };
    Ok(HeldKey {
        key: waiter.key,
        token: waiter.token,
        revision,
    })
}

/// Acquires `key` by creating it if it does not exist.
pub(crate) async fn acquire_key(
    link: &Link,
    key: impl AsRef<[u8]>,
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Failure> {
    let key = key.as_ref();
    loop {
        let request = ops::txn(
            [ops::absent(key)],
            [ops::put(key, client_id(), lease), ops::get_key(key)],
            [ops::get_key(key), ops::get_key(key)],
        );
        let response = link.txn(Retry::Endless, request).await?;
        let Some(found) = ops::key_of(&response, 1) else {
            return Err(expired_error());
        };
        // Compare leases: a retried transaction finds the key that its first attempt created.
        if found.lease == lease {
            return Ok(HeldKey {
                key: Bytes::copy_from_slice(key),
                token: found.create_revision,
                revision: ops::revision_of(&response),
            });
        }
        if no_wait {
            return Err(held_error(&String::from_utf8_lossy(&found.value)));
        }
        Follow::wait_absent(link, key).await?;
    }
}

fn held_error(by: &str) -> Failure {
    Failure::error(format!("already held by {by}")).hint("omit --try to wait for it")
}

pub(crate) fn expired_error() -> Failure {
    Failure::error("session expired")
}
