//! Replicated commands. Their encoding is in the `encode` and `decode` submodules.
//!
//! A command carries all of its inputs, so applying it needs no clock and no randomness.

mod decode;
mod encode;
#[cfg(test)]
mod tests;

use std::fmt;

pub(crate) use encode::alarm_byte;

use crate::MemberRecord;
use crate::alarm::AlarmKind;
use crate::auth::{Actor, AuthChange};
use crate::request::{DeleteRequest, PutRequest, TxnRequest};
use crate::revision::{LeaseId, Revision};

/// An operation that every member applies at the same log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Put(PutRequest),
    Delete(DeleteRequest),
    Txn(TxnRequest),
    /// Discard the versions superseded at or before `revision`.
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// Create a lease. The proposer has already picked the id and raised the TTL to the minimum.
    LeaseGrant {
        /// Never zero.
        id: LeaseId,
        ttl_seconds: i64,
    },
    /// Remove a lease and, in one revision, all its keys in key order.
    LeaseRevoke {
        id: LeaseId,
        /// The term of the leader that found the lease expired; 0 for a client's request. The revoke is refused if a
        /// later term has been seen (etcd issue 15247).
        term: u64,
    },
    /// Record how long leases still had to live, so that a new leader does not reset them.
    LeaseCheckpoint {
        /// Remaining seconds per lease; unknown leases are skipped.
        remaining: Vec<(LeaseId, i64)>,
        /// As in `LeaseRevoke`.
        term: u64,
    },
    AlarmRaise {
        member: u64,
        kind: AlarmKind,
    },
    AlarmClear {
        member: u64,
        kind: AlarmKind,
    },
    Space(SpaceChange),
    /// Record a member's name and client URLs after it has started.
    MemberPublish {
        id: u64,
        name: String,
        client_urls: Vec<String>,
    },
    /// Change the membership. The proposer must check that a quorum remains.
    Members(MemberChange),
    Auth(AuthChange),
    /// Run `command` on behalf of `actor`. While authentication is enabled, a client command without this wrapper is
    /// refused.
    As {
        actor: Actor,
        /// Never another `As`.
        command: Box<Command>,
    },
}

impl Command {
    /// Wraps the command in [`Command::As`] if there is an actor.
    #[must_use]
    pub fn with_actor(self, actor: Option<Actor>) -> Self {
        match actor {
            Some(actor) => Self::As {
                actor,
                command: Box::new(self),
            },
            None => self,
        }
    }

    /// Returns the command without its [`Command::As`] wrapper.
    #[must_use]
    pub fn without_actor(&self) -> &Self {
        match self {
            Self::As { command, .. } => command,
            command => command,
        }
    }
}

/// The leader's decisions about the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceChange {
    /// Set the quota. It is replicated so that all members refuse the same commands.
    Quota {
        /// `u64::MAX` disables the quota.
        bytes: u64,
    },
    /// Raise an automatic NOSPACE alarm.
    Full {
        /// The member that the alarm names.
        member: u64,
    },
    /// Clear the alarms raised by `Full`. Manually raised alarms stay.
    Free,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Add a voter or learner. It publishes its name and client URLs once it has started.
    Add(MemberRecord),
    /// Remove a member. Its id can never be reused.
    Remove { id: u64 },
    /// Replace a member's peer URLs.
    Update { id: u64, peer_urls: Vec<String> },
    /// Promote a learner to voter.
    Promote { id: u64 },
}

/// The format version, written as the first byte. Increment it for any layout change; `decode` must keep reading older
/// formats, because existing logs contain them.
const FORMAT: u8 = 1;

/// The input is not a valid command in any known format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// Byte offset at which decoding stopped.
    pub offset: usize,
    pub expected: &'static str,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "decode command: expected {} at byte {}",
            self.expected, self.offset
        )
    }
}

impl std::error::Error for DecodeError {}

/// Command tags. Never reuse a number.
mod tag {
    pub(super) const PUT: u8 = 1;
    pub(super) const DELETE: u8 = 2;
    pub(super) const TXN: u8 = 3;
    pub(super) const COMPACT: u8 = 4;
    pub(super) const LEASE_GRANT: u8 = 5;
    pub(super) const LEASE_REVOKE: u8 = 6;
    pub(super) const LEASE_CHECKPOINT: u8 = 7;
    pub(super) const ALARM_RAISE: u8 = 8;
    pub(super) const ALARM_CLEAR: u8 = 9;
    pub(super) const MEMBER_PUBLISH: u8 = 10;
    pub(super) const MEMBER_ADD: u8 = 11;
    pub(super) const MEMBER_REMOVE: u8 = 12;
    pub(super) const MEMBER_UPDATE: u8 = 13;
    pub(super) const MEMBER_PROMOTE: u8 = 14;
    pub(super) const SPACE_QUOTA: u8 = 15;
    pub(super) const SPACE_FULL: u8 = 16;
    pub(super) const SPACE_FREE: u8 = 17;
    pub(super) const AS: u8 = 20;
    pub(super) const AUTH: u8 = 21;
}

/// Transaction operation tags. Never reuse a number.
mod op_tag {
    pub(super) const RANGE: u8 = 1;
    pub(super) const PUT: u8 = 2;
    pub(super) const DELETE: u8 = 3;
    pub(super) const TXN: u8 = 4;
}

/// Bits of the flag bytes.
mod flag {
    pub(super) const PREV_KV: u8 = 1;
    pub(super) const IGNORE_VALUE: u8 = 2;
    pub(super) const IGNORE_LEASE: u8 = 4;
    pub(super) const KEYS_ONLY: u8 = 1;
    pub(super) const COUNT_ONLY: u8 = 2;
}
