//! The errors that etcd's protocol distinguishes only by their text.
//! Clients classify a received message here and branch on the result.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdError {
    AuthFailed,
    AuthNotEnabled,
    AuthOldRevision,
    Compacted,
    FutureRevision,
    InvalidAuthToken,
    LearnerNotReady,
    LeaseNotFound,
    MemberNotLearner,
    NoLeader,
    NoSpace,
    NotEnoughStarted,
    NotSupportedForLearner,
    PermissionDenied,
    ProposalDropped,
    RequestTooLarge,
    /// Raised by tonic in the client.
    ResponseTooLarge,
    RootRoleMissing,
    TooManyRequests,
    Unhealthy,
    UserEmpty,
}

/// Matched as substrings, because a proxy may add a prefix. The first match wins.
const TEXTS: &[(&str, EtcdError)] = &[
    ("authentication failed", EtcdError::AuthFailed),
    (
        "etcdserver: authentication is not enabled",
        EtcdError::AuthNotEnabled,
    ),
    (
        "etcdserver: revision of auth store is old",
        EtcdError::AuthOldRevision,
    ),
    ("has been compacted", EtcdError::Compacted),
    ("future revision", EtcdError::FutureRevision),
    (
        "etcdserver: invalid auth token",
        EtcdError::InvalidAuthToken,
    ),
    ("in sync with leader", EtcdError::LearnerNotReady),
    ("lease not found", EtcdError::LeaseNotFound),
    ("promote a learner member", EtcdError::MemberNotLearner),
    ("etcdserver: no leader", EtcdError::NoLeader),
    ("database space exceeded", EtcdError::NoSpace),
    ("not enough started members", EtcdError::NotEnoughStarted),
    (
        "etcdserver: rpc not supported for learner",
        EtcdError::NotSupportedForLearner,
    ),
    ("etcdserver: permission denied", EtcdError::PermissionDenied),
    ("raft proposal dropped", EtcdError::ProposalDropped),
    (
        "etcdserver: request is too large",
        EtcdError::RequestTooLarge,
    ),
    ("length too large", EtcdError::ResponseTooLarge),
    (
        "etcdserver: root user does not have root role",
        EtcdError::RootRoleMissing,
    ),
    ("etcdserver: too many requests", EtcdError::TooManyRequests),
    ("unhealthy cluster", EtcdError::Unhealthy),
    ("etcdserver: user name is empty", EtcdError::UserEmpty),
];

impl EtcdError {
    /// Classifies a status message or a watch's cancel reason.
    #[must_use]
    pub fn of(message: &str) -> Option<Self> {
        let found = TEXTS.iter().find(|(text, _)| message.contains(text));
        found.map(|(_, error)| *error)
    }

    #[must_use]
    pub fn matches(self, message: &str) -> bool {
        Self::of(message) == Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_text_matches_its_own_error() {
        for (text, error) in TEXTS {
            assert!(error.matches(&format!("proxy: {text}")), "{text}");
        }
        let behind = "etcdserver: can only promote a learner member which is in sync with leader";
        assert!(EtcdError::LearnerNotReady.matches(behind));
        assert_eq!(EtcdError::of("connect: permission denied"), None);
    }
}
