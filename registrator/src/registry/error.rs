//! The error type of all registry backends.
//! Callers decide by the variant; the text is only for logs and the status.

use std::time::Duration;

use store_client::lease::LeaseError;

use super::CALL_TIMEOUT;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The registry denied access, or may have filtered its response. This never means that the data is absent.
    #[error("{0}")]
    Denied(String),
    /// The registry rejected one write. The session is still valid.
    #[error("{0}")]
    Rejected(String),
    /// The connection failed, or the response was an unexpected one.
    #[error("{0}")]
    Failed(String),
    /// The named request timed out.
    #[error("no answer to a {0} within {CALL_TIMEOUT:?}")]
    Timeout(&'static str),
    #[error("the lease expired")]
    LeaseExpired,
    #[error(
        "another agent is active for node {node}: process {pid} on {host}; if the two register different services, as a sidecar does, give one its own --node-id"
    )]
    NodeTaken {
        node: String,
        pid: u32,
        host: String,
        retry_after: Duration,
    },
    #[error(
        "another agent is active for node {node} and registers its containers; give this agent, which has no engine, its own --node-id"
    )]
    NodeHasEngine { node: String, retry_after: Duration },
    #[error("another agent claimed this node at the same time")]
    ConcurrentClaim,
    #[error("another agent has taken over this node")]
    TakenOver,
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error("ZooKeeper: {0}")]
    ZooKeeper(#[from] zookeeper::Error),
}

impl RegistryError {
    /// Whether another agent has this node, so that this one stands by.
    pub(super) fn is_standby(&self) -> bool {
        matches!(
            self,
            Self::NodeTaken { .. }
                | Self::NodeHasEngine { .. }
                | Self::ConcurrentClaim
                | Self::TakenOver
        )
    }

    /// The minimum delay before the next session.
    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::NodeTaken { retry_after, .. } | Self::NodeHasEngine { retry_after, .. } => {
                *retry_after
            }
            _ => Duration::ZERO,
        }
    }
}

/// For the verbs, which only print their errors.
impl From<RegistryError> for String {
    fn from(error: RegistryError) -> Self {
        error.to_string()
    }
}
