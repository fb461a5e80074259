//! A session: the lease behind a lock, election or registration. A background task renews it through any available
//! member and signals when it is lost.

use std::time::Duration;

use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use crate::channel::{Connection, backoff};
use crate::error::Error;
use crate::link::{Link, Retry};

pub struct Session {
    link: Link,
    lease: i64,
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
        let lease = granting.await?;
        let ttl = Duration::from_secs(lease.ttl.unsigned_abs());
        Ok(Self {
            keep_alive_task: tokio::spawn(keep_alive(
                link.clone(),
                lease.id,
                sent_at,
                ttl,
                grace.min(ttl / 2),
            )),
            link: link.clone(),
            lease: lease.id,
        })
    }

    pub const fn lease(&self) -> i64 {
        self.lease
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
        let (connection, _) = self.link.connection();
        let request = LeaseRevokeRequest { id: self.lease };
        // If this fails, the lease expires after its TTL.
        let limit = self.link.options().request_timeout;
        let _ = timeout(limit, LeaseClient::new(connection).lease_revoke(request)).await;
    }
}

/// Renews the lease every third of its TTL. Returns when the lease is gone or must be assumed lost.
///
/// We count the TTL from sending a renewal and the store counts it from receiving it. Our deadline is therefore the
/// earlier one, provided that both clocks run at the same rate.
async fn keep_alive(link: Link, id: i64, granted: Instant, ttl: Duration, grace: Duration) {
    let mut renewed = granted;
    let mut backoff = backoff();
    loop {
        // With a long grace period, renew earlier to leave time for a retry.
        sleep(((ttl - grace) / 2).min(ttl / 3)).await;
        loop {
            let (connection, number) = link.connection();
            let (sent_at, end) = (Instant::now(), renewed + ttl - grace);
            // A member without a leader may never respond, so leave time to try another.
            let limit = end.min(sent_at + ttl / 3);
            // Safe to cancel: a renewal that was sent does no harm.
            match timeout_at(limit, renew(connection, id)).await {
                Ok(Ok(0)) => return,
                Ok(Ok(_)) => {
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

/// Renews once. Returns the new TTL in seconds, or 0 if the lease does not exist.
async fn renew(connection: Connection, id: i64) -> Result<i64, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut client = LeaseClient::new(connection);
    let mut responses = client.lease_keep_alive(request).await?.into_inner();
    let response = responses.message().await?;
    response
        .map(|response| response.ttl)
        .ok_or_else(|| Status::unavailable("the stream ended without a response"))
}
