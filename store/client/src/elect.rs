//! Elections, compatible with etcd's: a queued lock whose keys hold the candidates' proposals.
//! The leader resigns by closing its session, and learns from [`crate::lock::wait_lost`] that it was replaced.

use bytes::Bytes;

use crate::error::Error;
use crate::link::{Link, Retry};
use crate::lock::{HeldKey, acquire_queued};
use crate::mirror::KeyRange;
use crate::ops;

/// Returns once this candidate leads. Safe to cancel: its key is deleted with the lease.
pub async fn campaign(
    link: &Link,
    name: &[u8],
    proposal: Bytes,
    lease: i64,
) -> Result<HeldKey, Error> {
    acquire_queued(link, name, proposal, lease, false).await
}

/// Forces the leader to resign and returns its proposal; `None` if there is no leader.
pub async fn depose(link: &Link, name: &[u8]) -> Result<Option<Bytes>, Error> {
    let range = KeyRange::prefix(&[name, b"/"].concat());
    let candidates = link.range(Retry::Short, ops::read(&range)).await?.kvs;
    let Some(leader) = candidates.into_iter().min_by_key(|kv| kv.create_revision) else {
        return Ok(None);
    };
    // The comparison makes a retry harmless: it cannot remove the next leader.
    let request = ops::txn(
        [ops::created_at(&leader.key, leader.create_revision)],
        [ops::delete(&leader.key)],
        [],
    );
    link.txn(Retry::Short, request).await?;
    Ok(Some(leader.value))
}
