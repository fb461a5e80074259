//! The state machine's errors. A refused request changes nothing and is refused identically on every member.
//! The texts and codes sent to clients are in `store/server/src/clients/grpc/errors.rs`.

use std::fmt;

/// Reason for a refusal; the names follow etcd's error table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The requested revision is below the last compaction.
    Compacted,
    /// The requested revision is above the current one.
    FutureRevision,
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    /// The quota is used up and the command would grow the store.
    NoSpace,
    /// The store was found to differ between members.
    Corrupt,
    /// A lease command from a deposed leader. Never sent to clients.
    StaleTerm,
    MemberNotFound,
    /// The id belongs to a current or removed member.
    MemberExists,
    /// Another member has one of these peer addresses.
    PeerUrlExists,
    /// The member to promote is already a voter.
    NotLearner,
    /// The request is unauthenticated, or the new user's name is empty.
    UserEmpty,
    /// The new role's name is empty.
    RoleEmpty,
    UserExists,
    UserNotFound,
    RoleExists,
    RoleNotFound,
    /// The user has no such role.
    RoleNotGranted,
    /// The role has no permission for that range.
    PermissionNotGranted,
    /// Authentication cannot be enabled without a user `root`.
    RootUserMissing,
    /// Authentication cannot be enabled unless the user `root` has the role `root`.
    RootRoleMissing,
    /// The change would remove root access, or the permission's range is empty.
    InvalidAuthManagement,
    PermissionDenied,
    /// Users or roles have changed since the client was authenticated.
    AuthOldRevision,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Compacted => "required revision has been compacted",
            Self::FutureRevision => "required revision is a future revision",
            Self::KeyNotFound => "key not found",
            Self::LeaseNotFound => "requested lease not found",
            Self::LeaseExists => "lease already exists",
            Self::NoSpace => "database space exceeded",
            Self::Corrupt => "corrupt cluster",
            Self::StaleTerm => "lease command of a former leader",
            Self::MemberNotFound => "member not found",
            Self::MemberExists => "member ID already exist",
            Self::PeerUrlExists => "Peer URLs already exists",
            Self::NotLearner => "can only promote a learner member",
            Self::UserEmpty => "user name is empty",
            Self::RoleEmpty => "role name is empty",
            Self::UserExists => "user name already exists",
            Self::UserNotFound => "user name not found",
            Self::RoleExists => "role name already exists",
            Self::RoleNotFound => "role name not found",
            Self::RoleNotGranted => "role is not granted to the user",
            Self::PermissionNotGranted => "permission is not granted to the role",
            Self::RootUserMissing => "root user does not exist",
            Self::RootRoleMissing => "root user does not have root role",
            Self::InvalidAuthManagement => "invalid auth management",
            Self::PermissionDenied => "permission denied",
            Self::AuthOldRevision => "revision of auth store is old",
        })
    }
}

impl std::error::Error for Refusal {}
