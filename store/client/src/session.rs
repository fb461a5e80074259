//! A session: the lease behind a lock, election or registration. A background task renews it through any available
//! member and signals when it is lost.

use std::time::Duration;

use store_proto::etcdserverpb::LeaseGrantRequest;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::channel::backoff;
use crate::error::Error;
use crate::failure::Class;
use crate::lease::Lease;
use crate::link::{Link, Retry};

pub struct Session {
    link: Link,
    lease: Lease,
    /// The renewal task. It finishes only when the lease is lost.
    keep_alive_task: JoinHandle<()>,
}

impl Session {
    /// Grants a lease and starts renewing it. The lease counts as lost `grace` (at most half the TTL) before it can
    /// expire, which leaves the caller time to react.
    pub async fn open(link: &Link, ttl_seconds: i64, grace: Duration) -> Result<Self, Error> {
        let sent_at = Instant::now();
        let request = LeaseGrantRequest {
            ttl: ttl_seconds,
            id: 0,
        };
        // Safe to retry: a lease whose response was lost simply expires.
        let granting = link.call(Retry::Short, |connection| async move {
            LeaseClient::new(connection).lease_grant(request).await
        });
        let granted = granting.await?;
        let lease = Lease {
            id: granted.id,
            ttl: Duration::from_secs(granted.ttl.unsigned_abs()),
        };
        let renewing = keep_alive(link.clone(), lease, sent_at, grace.min(lease.ttl / 2));
        Ok(Self {
            keep_alive_task: tokio::spawn(renewing),
            link: link.clone(),
            lease,
        })
    }

    pub const fn lease(&self) -> i64 {
        self.lease.id
    }

    /// Waits until the lease is lost or about to expire. Safe to cancel.
    pub async fn lost(&mut self) {
        // A finished task must not be awaited again.
        if !self.keep_alive_task.is_finished() {
            // A panic of the task also means that the lease is lost.
            let _ = (&mut self.keep_alive_task).await;
        }
    }

    /// Revokes the lease, which deletes its keys. Does nothing if the lease was lost.
    pub async fn close(self) {
        if self.keep_alive_task.is_finished() {
            // The lease has expired, or will before the store is reachable again.
            return;
        }
        self.keep_alive_task.abort();
        // If this fails, the lease expires after its TTL.
        let limit = self.link.options().request_timeout;
        let _ = timeout(limit, self.lease.revoke(self.link.client())).await;
    }
}

/// Renews the lease every third of its TTL. Returns when the lease is gone or must be assumed lost.
///
/// We count the TTL from sending a renewal and the store counts it from receiving it. Our deadline is therefore the
/// earlier one, provided that both clocks run at the same rate.
async fn keep_alive(link: Link, lease: Lease, granted: Instant, grace: Duration) {
    let ttl = lease.ttl;
    let mut renewed = granted;
    let mut backoff = backoff();
    loop {
        // With a long grace period, renew earlier to leave time for a retry.
        sleep(((ttl - grace) / 2).min(ttl / 3)).await;
        loop {
            let (_, number) = link.connection();
            let (sent_at, end) = (Instant::now(), renewed + ttl - grace);
            // A member without a leader may never respond, so leave time to try another.
            let limit = end.min(sent_at + ttl / 3);
            // Safe to cancel: a renewal that was sent does no harm.
            match timeout_at(limit, lease.renew(link.client())).await {
                Ok(Err(error)) if error.class() == Class::LeaseGone => return,
                Ok(Ok(())) => {
                    renewed = sent_at;
                    backoff.reset();
                    break;
                }
                Ok(Err(_)) | Err(_) if Instant::now() >= end => return,
                Ok(Err(_)) | Err(_) => {}
            }
            let retry = async {
                sleep(backoff.delay()).await;
                link.replace(number).await;
            };
            if timeout_at(end, retry).await.is_err() {
                return;
            }
        }
    }
}
