//! The authentication that each method requires.
//! The match is exhaustive, so a new method does not compile without a rule.

use crate::clients::grpc::method::Method;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// No authentication.
    Open,
    /// Any authenticated user.
    Identity,
    /// A user with the root role.
    Root,
    /// An authenticated user. Permissions depend on the request and are checked when it executes.
    Content,
    /// The stream's credentials are checked for each message.
    Stream,
}

impl Rule {
    /// The rules match etcd 3.7.
    pub(crate) const fn for_method(method: Method) -> Self {
        use Method as M;
        match method {
            M::AuthStatus | M::Authenticate | M::HealthCheck | M::HealthWatch => Self::Open,
            M::MemberList | M::Status | M::Alarm | M::LeaseGrant | M::UserGet | M::RoleGet => {
                Self::Identity
            }
            M::Compact
            | M::MemberAdd
            | M::MemberRemove
            | M::MemberUpdate
            | M::MemberPromote
            | M::Defragment
            | M::Hash
            | M::HashKv
            | M::Snapshot
            | M::MoveLeader
            | M::Downgrade
            | M::AuthEnable
            | M::AuthDisable
            | M::UserAdd
            | M::UserList
            | M::UserDelete
            | M::UserChangePassword
            | M::UserGrantRole
            | M::UserRevokeRole
            | M::RoleAdd
            | M::RoleList
            | M::RoleDelete
            | M::RoleGrantPermission
            | M::RoleRevokePermission => Self::Root,
            M::Range
            | M::RangeStream
            | M::Put
            | M::DeleteRange
            | M::Txn
            | M::LeaseRevoke
            | M::LeaseTimeToLive
            | M::LeaseLeases
            | M::Lock
            | M::Unlock
            | M::Campaign
            | M::Proclaim
            | M::Leader
            | M::Observe
            | M::Resign => Self::Content,
            M::Watch | M::LeaseKeepAlive => Self::Stream,
        }
    }
}

#[cfg(test)]
mod tests;
