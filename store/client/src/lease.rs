//! An agent's lease. Its id is deterministic, so a restarted agent finds its keys and need not rewrite them.
//! [`Lease::acquire`] grants or adopts the lease; [`Lease::keep_alive`] keeps it alive.

use std::time::Duration;

use etcd_client::{Client, LeaseGrantOptions, LeaseTimeToLiveOptions};

use crate::failure::{self, Class};

/// Id of a lease in the store. Never zero.
pub type LeaseId = i64;

/// Derives a lease id that is stable across restarts. It includes the TTL because a lease's TTL cannot change: an agent
/// with a new TTL takes a new lease, and the old one expires.
///
/// `owner` names a role and a node, for example `registrator/node-1`.
#[must_use]
pub fn lease_id(owner: &str, ttl_seconds: i64) -> LeaseId {
    // FNV-1a, then the murmur3 finaliser so that similar names differ in all bits. With 63 bits, the chance of a
    // collision among a thousand agents is 1 in 10^13.
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for byte in owner.bytes().chain([0]).chain(ttl_seconds.to_be_bytes()) {
        hash ^= u64::from(byte);
        hash = hash.wrapping_mul(0x0000_0100_0000_01B3);
    }
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    hash ^= hash >> 33;
    i64::try_from(hash >> 1).unwrap_or(1).max(1)
}

/// A lease this agent owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    /// The time to live the store granted; may be above what was asked for (etcd's minimum is 2 s).
    pub ttl: Duration,
}

/// The result of [`Lease::acquire`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub lease: Lease,
    /// Whether it was alive already; otherwise it was granted now and holds no keys.
    pub adopted: bool,
    /// Keys attached to it, in the order the store gave them.
    pub keys: Vec<Vec<u8>>,
    /// The permission error, if the user may not list the keys. The lease is still held.
    pub keys_error: Option<String>,
}

/// Why a lease is no longer held.
#[derive(Debug)]
pub enum KeepAliveEnd {
    /// It expired or was revoked: its keys are gone.
    Lost,
    /// The connection or the member failed; the lease may live on.
    Broken(String),
}

/// 5 s for one lease call; a slower member has lost its leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Lease {
    /// Adopts lease `id` with its keys, or grants it. Each request times out after 5 s. The store may keep the lease
    /// under another id, as it does for a fleet's workers.
    pub async fn acquire(
        client: &Client,
        id: LeaseId,
        ttl_seconds: i64,
    ) -> Result<Acquired, LeaseError> {
        const LOOKUP: &str = "look up lease";
        let mut leases = client.lease_client();
        let options = LeaseTimeToLiveOptions::new().with_keys();
        let (found, keys_error) =
            match with_timeout(LOOKUP, leases.time_to_live(id, Some(options))).await {
                Err(error) if error.class() == Class::Forbidden => {
                    let found = with_timeout(LOOKUP, leases.time_to_live(id, None)).await?;
                    (found, Some(error.to_string()))
                }
                found => (found?, None),
            };
        // etcd returns a TTL of -1 for an unknown lease, and 0 for one about to be revoked.
        if found.ttl() > 0 {
            let ttl = Duration::from_secs(u64::try_from(found.granted_ttl()).unwrap_or(1));
            return Ok(Acquired {
                lease: Self {
                    id: found.id(),
                    ttl,
                },
                adopted: true,
                keys: found.keys().to_vec(),
                keys_error,
            });
        }
        let options = LeaseGrantOptions::new().with_id(id);
        let granted = with_timeout("grant lease", leases.grant(ttl_seconds, Some(options))).await?;
        Ok(Acquired {
            lease: Self {
                id: granted.id(),
                ttl: Duration::from_secs(u64::try_from(granted.ttl()).unwrap_or(1)),
            },
            adopted: false,
            keys: Vec::new(),
            keys_error: None,
        })
    }

    /// The keys attached to the lease, or `None` if it has expired.
    pub async fn keys(self, client: &Client) -> Result<Option<Vec<Vec<u8>>>, LeaseError> {
        let options = LeaseTimeToLiveOptions::new().with_keys();
        let mut leases = client.lease_client();
        let found = with_timeout(
            "list keys of lease",
            leases.time_to_live(self.id, Some(options)),
        )
        .await?;
        Ok((found.ttl() > 0).then(|| found.keys().to_vec()))
    }

    /// Renews the lease once.
    pub async fn renew(self, client: &Client) -> Result<(), LeaseError> {
        // Opening the stream sends one renewal and waits for its response.
        let mut leases = client.lease_client();
        with_timeout("renew lease", leases.keep_alive(self.id))
            .await
            .map(drop)
    }

    /// Keeps the lease alive and returns why that stopped. Sends three keep-alives per TTL, so one may be lost. Calls
    /// `on_renewal` with the remaining TTL after each response.
    ///
    /// Safe to cancel at any time: the lease then lives on for at most its TTL.
    pub async fn keep_alive(
        self,
        client: &Client,
        mut on_renewal: impl FnMut(Duration),
    ) -> KeepAliveEnd {
        let period = self.ttl / 3;
        let mut leases = client.lease_client();
        let opened = tokio::time::timeout(CALL_TIMEOUT.min(self.ttl), leases.keep_alive(self.id));
        let (mut keeper, mut responses) = match opened.await {
            Ok(Ok(pair)) => pair,
            Ok(Err(error)) => {
                return if failure::classify(&error) == Class::LeaseGone {
                    KeepAliveEnd::Lost
                } else {
                    KeepAliveEnd::Broken(failure::describe(&error))
                };
            }
            Err(_) => return KeepAliveEnd::Broken("lease keep-alive timed out".to_owned()),
        };
        on_renewal(self.ttl);
        loop {
            tokio::select! {
                () = tokio::time::sleep(period) => {}
                // No response is expected here. Reading detects a broken connection long before the next keep-alive.
                early = responses.message() => match early {
                    Ok(Some(_)) => {}
                    Ok(None) => return KeepAliveEnd::Broken("the store closed the keep-alive".to_owned()),
                    Err(error) => return KeepAliveEnd::Broken(failure::describe(&error)),
                },
            }
            if let Err(error) = keeper.keep_alive().await {
                return KeepAliveEnd::Broken(failure::describe(&error));
            }
            match tokio::time::timeout(period, responses.message()).await {
                Ok(Ok(Some(response))) if response.ttl() <= 0 => return KeepAliveEnd::Lost,
                Ok(Ok(Some(response))) => {
                    on_renewal(Duration::from_secs(
                        u64::try_from(response.ttl()).unwrap_or(0),
                    ));
                }
                Ok(Ok(None)) => {
                    return KeepAliveEnd::Broken("the store closed the keep-alive".to_owned());
                }
                Ok(Err(error)) => return KeepAliveEnd::Broken(failure::describe(&error)),
                Err(_) => return KeepAliveEnd::Broken("lease keep-alive timed out".to_owned()),
            }
        }
    }

    /// Revokes the lease, which deletes its keys. Succeeds if the lease is already gone.
    pub async fn revoke(self, client: &Client) -> Result<(), LeaseError> {
        let mut leases = client.lease_client();
        match with_timeout("revoke lease", leases.revoke(self.id)).await {
            Err(error) if error.class() != Class::LeaseGone => Err(error),
            _ => Ok(()),
        }
    }
}

async fn with_timeout<T>(
    operation: &'static str,
    call: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, LeaseError> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(source)) => Err(LeaseError::Failed {
            operation,
            reason: failure::describe(&source),
            source: Box::new(source),
        }),
        Err(_) => Err(LeaseError::TimedOut { operation }),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// The store refused or the connection broke.
    #[error("{operation}: {reason}")]
    Failed {
        operation: &'static str,
        /// One line from the store.
        reason: String,
        #[source]
        source: Box<etcd_client::Error>,
    },
    #[error("{operation}: no response within 5 s")]
    TimedOut { operation: &'static str },
}

impl LeaseError {
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Failed { source, .. } => failure::classify(source),
            Self::TimedOut { .. } => Class::Unreachable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_stable_positive_and_apart() {
        // Golden: an agent of a later version must find the lease of an earlier one.
        assert_eq!(
            lease_id("registrator/node-1", 30),
            3_035_699_161_778_882_765
        );
        let mut seen = std::collections::BTreeSet::new();
        for node in 0..5000 {
            for ttl in [10, 15, 30] {
                let id = lease_id(&format!("registrator/node-{node}"), ttl);
                assert!(id > 0);
                assert!(seen.insert(id), "node-{node} ttl {ttl} met another");
            }
        }
    }
}
