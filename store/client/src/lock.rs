//! Locks: a key under the lease of a [`Session`]. Clients either queue up as etcd's do ([`acquire_queued`]) or compete
//! for one key ([`acquire_key`]). A holder that stalls for longer than the TTL loses the lock without noticing, so a
//! protected resource should check the fencing token.

mod position;
mod waiter;

use bytes::Bytes;

use self::waiter::{Waiter, lost_error};
use crate::error::{Error, Kind};
use crate::link::{Link, Retry};
use crate::mirror::Follow;
use crate::ops;
use crate::session::Session;

/// An acquired key: a lock, a leadership or a claim.
#[derive(Debug)]
pub struct HeldKey {
    pub key: Bytes,
    /// Create revision of the key: the fencing token.
    pub token: i64,
    /// Store revision at which the key was known to be held.
    pub revision: i64,
}

/// Joins the wait queue `name` with `value` and returns once this client is first. Safe to cancel: the key is deleted
/// with the lease.
pub async fn acquire_queued(
    link: &Link,
    name: &[u8],
    value: Bytes,
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Error> {
    let waiter = Waiter::enqueue(link, name, value, lease).await?;
    let revision = if no_wait {
        let first = waiter.is_first(link).await?;
        first.map_err(|holder| held_error(&holder))?
    } else {
        waiter.wait(link).await?
    };
    Ok(HeldKey {
        key: waiter.key,
        token: waiter.token,
        revision,
    })
}

/// Acquires `key` by creating it, with the name of its holder as the value. Safe to cancel, like [`acquire_queued`].
pub async fn acquire_key(
    link: &Link,
    key: impl AsRef<[u8]>,
    holder: String,
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Error> {
    let key = key.as_ref();
    loop {
        let request = ops::txn(
            [ops::absent(key)],
            [ops::put(key, holder.clone(), lease), ops::get_key(key)],
            [ops::get_key(key), ops::get_key(key)],
        );
        let response = link.txn(Retry::Endless, request).await?;
        let found = ops::key_of(&response, 1).ok_or_else(lost_error)?;
        // Compare leases: a retried transaction finds the key that its first attempt created.
        if found.lease == lease {
            return Ok(HeldKey {
                key: Bytes::copy_from_slice(key),
                token: found.create_revision,
                revision: ops::revision_of(&response),
            });
        }
        if no_wait {
            return Err(held_error(&found.value));
        }
        Follow::wait_absent(link, key).await?;
    }
}

/// Waits until the lease is lost or the key is deleted.
pub async fn wait_lost(session: &mut Session, link: &Link, held: &HeldKey) {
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

fn held_error(holder: &[u8]) -> Error {
    let holder = String::from_utf8_lossy(holder);
    Error::new(Kind::Held, format!("already held by {holder}"))
}
