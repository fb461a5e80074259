//! [pure] Classifies failed requests and decides whether to retry, for `ctl`, the recipes and the agents.
//! A read may always be retried. A write may be retried only if it was
//! certainly not executed; otherwise the caller must report its outcome as unknown.

use std::error::Error;

use store_proto::error::EtcdError;
use tonic::{Code, ConnectError, Status};

/// The kind of a request failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// Not executed: no connection, or no leader. Retry shortly on any member.
    NotExecuted,
    /// Not executed: the member is overloaded. Retry shortly on the same member.
    Busy,
    /// Not executed: a learner does not serve this request. Retry on another member.
    Learner,
    /// Not executed: users or roles have changed. Log in again if there is a user, then retry.
    AuthOutdated,
    /// Not executed: the token is missing or invalid. Log in first.
    Unauthenticated,
    /// The connection broke or the request timed out. It may have been executed.
    Unknown,
    /// An internal error or an unexpected response. Another member may work.
    Broken,
    /// The store's data is corrupt and needs an operator.
    Damaged,
    /// No space is left, or the message is too large.
    Full,
    LeaseGone,
    /// Permission denied, or wrong name or password.
    Forbidden,
    /// The request is invalid, and a retry would fail too.
    Refused,
}

/// Whether a request is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Read-only or idempotent.
    Repeatable,
    /// Each execution changes the store.
    Write,
}

/// Methods that are safe to execute twice, as in etcd's client. A lease whose grant response was lost simply expires.
const REPEATABLE: [&str; 22] = [
    "KV/Range",
    "KV/RangeStream",
    "Lease/LeaseGrant",
    "Lease/LeaseRevoke",
    "Lease/LeaseTimeToLive",
    "Lease/LeaseLeases",
    "Cluster/MemberList",
    "Maintenance/Alarm",
    "Maintenance/Status",
    "Maintenance/Hash",
    "Maintenance/HashKV",
    "Maintenance/Snapshot",
    "Maintenance/MoveLeader",
    "Auth/Authenticate",
    "Auth/AuthStatus",
    "Auth/UserList",
    "Auth/UserGet",
    "Auth/RoleList",
    "Auth/RoleGet",
    "Election/Leader",
    "Watch/Watch",
    "Lease/LeaseKeepAlive",
];

impl Effect {
    /// Looks up a gRPC method by its path (`/etcdserverpb.KV/Put`).
    #[must_use]
    pub fn from_method(path: &str) -> Self {
        let method = path.rsplit_once('.').map_or(path, |(_, method)| method);
        if REPEATABLE.contains(&method) {
            Self::Repeatable
        } else {
            Self::Write
        }
    }
}

impl FailureKind {
    /// Classifies a member's error response.
    #[must_use]
    pub fn from_response(code: Code, text: &str) -> Self {
        match EtcdError::of(text) {
            Some(EtcdError::NoLeader | EtcdError::ProposalDropped) => Self::NotExecuted,
            Some(EtcdError::TooManyRequests) => Self::Busy,
            Some(EtcdError::NotSupportedForLearner) => Self::Learner,
            Some(EtcdError::AuthOldRevision) => Self::AuthOutdated,
            Some(EtcdError::InvalidAuthToken | EtcdError::UserEmpty) => Self::Unauthenticated,
            Some(EtcdError::AuthFailed) => Self::Forbidden,
            Some(EtcdError::LeaseNotFound) => Self::LeaseGone,
            Some(EtcdError::NoSpace) => Self::Full,
            Some(EtcdError::RequestTooLarge) => Self::Refused,
            _ => Self::of_code(code),
        }
    }

    fn of_code(code: Code) -> Self {
        match code {
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Self::Unknown,
            Code::ResourceExhausted | Code::Aborted => Self::Full,
            Code::PermissionDenied | Code::Unauthenticated => Self::Forbidden,
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented => Self::Refused,
            Code::DataLoss => Self::Damaged,
            Code::Ok | Code::Unknown | Code::Internal => Self::Broken,
        }
    }

    /// Classifies a connection error; `None` for other errors.
    #[must_use]
    pub fn from_connection_error(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut broken = false;
        let mut next = Some(error);
        while let Some(error) = next {
            if error.is::<ConnectError>() {
                return Some(Self::NotExecuted);
            }
            if let Some(error) = error.downcast_ref::<hyper::Error>() {
                // The request never left the connection's queue.
                if error.is_canceled() {
                    return Some(Self::NotExecuted);
                }
                broken = true;
            }
            if let Some(error) = error.downcast_ref::<h2::Error>() {
                // RFC 9113, 6.8 and 8.7: the server has not processed these streams.
                let refused = error.reason() == Some(h2::Reason::REFUSED_STREAM);
                if error.is_remote() && (error.is_go_away() || refused) {
                    return Some(Self::NotExecuted);
                }
                broken = true;
            }
            broken |= error.is::<std::io::Error>() || error.is::<tonic::transport::Error>();
            next = error.source();
        }
        broken.then_some(Self::Unknown)
    }

    /// Classifies a failed call, checking for a connection error first.
    #[must_use]
    pub fn from_status(status: &Status) -> Self {
        let broken = status.source().and_then(Self::from_connection_error);
        broken.unwrap_or_else(|| Self::from_response(status.code(), status.message()))
    }

    /// Whether the same request may be sent again.
    #[must_use]
    pub fn may_repeat(self, effect: Effect) -> bool {
        match self {
            Self::NotExecuted
            | Self::Busy
            | Self::Learner
            | Self::AuthOutdated
            | Self::Unauthenticated => true,
            Self::Unknown => effect == Effect::Repeatable,
            Self::Broken
            | Self::Damaged
            | Self::Full
            | Self::LeaseGone
            | Self::Forbidden
            | Self::Refused => false,
        }
    }

    /// Whether a stream may be reopened after this failure.
    #[must_use]
    pub fn may_resume(self) -> bool {
        self.may_repeat(Effect::Repeatable) || self == Self::Broken
    }

    /// Whether the caller should switch to another member.
    #[must_use]
    pub fn needs_failover(self) -> bool {
        matches!(
            self,
            Self::NotExecuted | Self::Learner | Self::Unknown | Self::Broken
        )
    }
}

#[cfg(test)]
#[path = "retry_tests.rs"]
mod tests;
