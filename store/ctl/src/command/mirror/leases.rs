//! The leases of mirrored keys. Each lease of the source gets a copy in the destination, so that its keys expire there too. A
//! renewal causes no event, so each copy is renewed until the source says that its lease has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use store_client::failure::Class;
use store_client::lease::{Lease, LeaseError, LeaseId, lease_id};
use store_client::link::Link;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::failure::Failure;

/// One renewal may fail without an expiry.
const RENEWALS_PER_TTL: u32 = 3;
/// How long the first lookup of a lease may take before the mirror connects again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Leases {
    source: Link,
    destination: Link,
    /// A key that keeps its name keeps its lease's id, so its owner can go on renewing the lease after a switch. A renamed
    /// key may be in the source's own store, where renewing that id would keep the original alive for ever.
    keeps_ids: bool,
    /// The id in the destination, by the id in the source.
    copies: BTreeMap<LeaseId, LeaseId>,
    /// One task for each copy.
    renewals: JoinSet<(LeaseId, End)>,
}

enum End {
    InSource,
    /// The copy has expired or was revoked, and has taken its keys with it.
    InDestination,
}

impl Leases {
    pub(super) fn new(source: Link, destination: Link, keeps_ids: bool) -> Self {
        Self {
            source,
            destination,
            keeps_ids,
            copies: BTreeMap::new(),
            renewals: JoinSet::new(),
        }
    }

    /// The lease for a key that has the lease `id` in the source; 0 stands for none. `None` if that lease has ended, so that a
    /// later event deletes or replaces the key.
    pub(super) async fn copy_of(&mut self, id: LeaseId) -> Result<Option<LeaseId>, Failure> {
        if id == 0 {
            return Ok(Some(0));
        }
        if let Some(copy) = self.copies.get(&id) {
            return Ok(Some(*copy));
        }
        let Some(ttl_seconds) = granted_seconds(&self.source, id, LOOKUP_TIMEOUT).await? else {
            return Ok(None);
        };
        let wanted = if self.keeps_ids {
            id
        } else {
            lease_id(&format!("mirror/{id}"), ttl_seconds)
        };
        let acquired = Lease::acquire(self.destination.client(), wanted, ttl_seconds).await;
        let copy = acquired.map_err(|error| failure(&error))?.lease;
        self.copies.insert(id, copy.id);
        let (source, destination) = (self.source.clone(), self.destination.clone());
        self.renewals
            .spawn(async move { (id, renew(&source, id, &destination, copy).await) });
        Ok(Some(copy.id))
    }

    /// Waits until a copy has ended before its original. Its keys must then be copied again. Safe to cancel.
    pub(super) async fn lost(&mut self) {
        while let Some(ended) = self.renewals.join_next().await {
            if let Ok((id, end)) = ended {
                self.copies.remove(&id);
                if matches!(end, End::InDestination) {
                    return;
                }
            }
        }
        std::future::pending::<()>().await;
    }

    /// Makes the next use of each lease look it up in both stores.
    pub(super) fn forget(&mut self) {
        (self.copies, self.renewals) = (BTreeMap::new(), JoinSet::new());
    }
}

/// Also renews while the source does not answer, because an outage of the source must not empty the destination.
async fn renew(source: &Link, id: LeaseId, destination: &Link, copy: Lease) -> End {
    let period = copy.ttl / RENEWALS_PER_TTL;
    loop {
        let (original, renewed, ()) = tokio::join!(
            granted_seconds(source, id, period),
            timeout(period, copy.renew(destination.client())),
            sleep(period),
        );
        match (original, renewed) {
            (Ok(None), _) => return End::InSource,
            (_, Ok(Err(error))) if error.class() == Class::LeaseGone => return End::InDestination,
            _ => {}
        }
    }
}

/// The TTL with which a lease was granted; `None` if it has ended.
async fn granted_seconds(
    link: &Link,
    id: LeaseId,
    limit: Duration,
) -> Result<Option<i64>, Failure> {
    let mut leases = link.client().lease_client();
    match timeout(limit, Box::pin(leases.time_to_live(id, None))).await {
        Ok(Ok(found)) => Ok(Some(found.granted_ttl()).filter(|seconds| *seconds > 0)),
        Ok(Err(error)) => Err(failure(&LeaseError::Failed {
            operation: "look up lease",
            reason: store_client::failure::describe(&error),
            source: Box::new(error),
        })),
        Err(_) => Err(Failure::transient("look up lease: no response")),
    }
}

fn failure(error: &LeaseError) -> Failure {
    let failure = Failure::error(error.to_string());
    if error.class() == Class::Forbidden {
        failure
    } else {
        failure.into_transient()
    }
}
