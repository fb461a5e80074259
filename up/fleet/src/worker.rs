//! Restricts a worker's connections to the store, so that it speaks only for itself. This file reads what the rules in
//! `worker/` need. Ownership follows from keys, values and lease ids, so the store keeps no state for it.
//! The crate `grants` builds its rules on the same parts.

pub mod keys;
pub mod leases;
pub mod records;
pub mod rights;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use catalog::fleet::Host;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use store_machine::reply::TxnOpReply;
use store_machine::request::{Compare, KeyRange, RangeRequest, TxnOp, TxnRequest};
use store_machine::revision::LeaseId;
use store_server::clients::guard::{Guard, Rejection, Scope};
use store_server::replica::handle::{Consistency, Failure, Handle};
use tokio::sync::watch;

use self::keys::Stored;
pub(crate) use self::keys::below;
pub(crate) use self::leases::Leases;
use self::rights::Rights;

/// The guard of one worker's connection.
pub(crate) struct Worker {
    id: String,
    leases: Leases,
    hosts: watch::Receiver<Arc<Vec<Host>>>,
}

impl Worker {
    pub(crate) fn new(host: &Host, hosts: watch::Receiver<Arc<Vec<Host>>>) -> Self {
        Self {
            id: host.id.clone(),
            leases: Leases::of(host),
            hosts,
        }
    }

    fn hosts(&self) -> Arc<Vec<Host>> {
        Arc::clone(&self.hosts.borrow())
    }
}

impl Guard for Worker {
    fn scope(&self) -> Scope {
        Scope::Host
    }

    fn read(&self, keys: &mut KeyRange) -> Result<(), Rejection> {
        Ok(keys::check_read(keys)?)
    }

    fn write<'a>(
        &'a self,
        store: &'a Handle,
        writes: &'a [&'a TxnOp],
    ) -> BoxFuture<'a, Result<Vec<Compare>, Rejection>> {
        async move {
            let hosts = self.hosts();
            let rights = Rights::new(&self.id, &hosts)?;
            let stored = read(store, rights.ranges(writes)?).await?;
            Ok(rights.check(writes, &stored)?)
        }
        .boxed()
    }

    fn own_lease(&self, id: LeaseId) -> LeaseId {
        self.leases.requested(id, rand::random())
    }

    fn grant<'a>(
        &'a self,
        store: &'a Handle,
        ttl_seconds: i64,
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        async move {
            Rights::new(&self.id, &self.hosts())?;
            let all = store.leases().await?.body;
            Ok(self.leases.check_grant(ttl_seconds, &all)?)
        }
        .boxed()
    }

    fn renew<'a>(&'a self, store: &'a Handle, id: LeaseId) -> BoxFuture<'a, Result<(), Rejection>> {
        async move {
            let hosts = self.hosts();
            let rights = Rights::new(&self.id, &hosts)?;
            if self.leases.contains(id) {
                return Ok(());
            }
            let lease = store.lease_time_to_live(id, true).await?.body;
            // The lock of a route is the only key on its lease.
            let key = lease.and_then(|lease| <[_; 1]>::try_from(lease.keys).ok());
            if let Some([key]) = key {
                // Each host renews each of its routes, so this member's own state decides unless it would refuse.
                // A stale state allows one more renewal, and a host that leaves a route makes one anyway.
                for consistency in [Consistency::Serializable, Consistency::Linearizable] {
                    let read = |range| read_with(store, vec![range], consistency);
                    let lock = read(KeyRange::single(key.clone())).await?;
                    if let Some(records) = lock.records_of_owner(&key)
                        && rights.has_record(&read(records).await?)
                    {
                        return Ok(());
                    }
                }
            }
            Err(Rejection::Denied(
                "a worker may not renew another host's lease".to_owned(),
            ))
        }
        .boxed()
    }
}

/// Reads the ranges at one revision.
pub async fn read(store: &Handle, ranges: Vec<KeyRange>) -> Result<Stored, Failure> {
    read_with(store, ranges, Consistency::Linearizable).await
}

async fn read_with(
    store: &Handle,
    ranges: Vec<KeyRange>,
    consistency: Consistency,
) -> Result<Stored, Failure> {
    if ranges.is_empty() {
        return Ok(Stored::default());
    }
    let reads = ranges.into_iter().map(RangeRequest::latest);
    let request = TxnRequest {
        success: reads.map(TxnOp::Range).collect(),
        ..TxnRequest::default()
    };
    let reply = store.read_txn(request, consistency).await?;
    let pairs = reply
        .body
        .replies
        .into_iter()
        .flat_map(|reply| match reply {
            TxnOpReply::Range(range) => range.kvs,
            _ => Vec::new(),
        });
    Ok(Stored::new(pairs))
}
