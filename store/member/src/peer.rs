//! Messages between members. Besides raft's own, they let any member serve any request by forwarding proposals and
//! lease queries to the leader.
//!
//! Messages may be lost, duplicated or reordered. The encoding is in `peer/`.

pub mod admission;
pub mod check;
mod decode;
mod encode;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use store_machine::command::Command;

pub use decode::PeerDecodeError;

use self::admission::AdmissionMessage;
use self::check::CheckMessage;
use crate::input::Read;
use crate::record::Mark;
use crate::response::{Body, Failure};

#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    Raft(Box<raft::eraftpb::Message>),
    /// Follower to leader: commands to propose.
    Forward(Box<Forward>),
    /// Leader to follower: forwarded commands that will not be proposed.
    Declined(Box<Declined>),
    /// Follower to leader: a lease query.
    LeaseQuery(Box<LeaseQuery>),
    /// Leader to follower: the response to a lease query.
    LeaseResponse(Box<LeaseResponse>),
    /// Leader to a lagging member: one part of a snapshot.
    SnapshotPart(Box<SnapshotPart>),
    /// Acknowledges snapshot parts.
    SnapshotAck(SnapshotAck),
    /// Notifies the recipient that it was removed from the cluster.
    Removed,
    /// A corruption check message.
    Check(CheckMessage),
    /// A startup admission message.
    Admission(AdmissionMessage),
}

/// A random id for one run of a member's process, so that responses meant for an earlier run are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(pub u64);

/// Proposals forwarded by a follower. Their entries record the origin, so the follower learns each outcome when it
/// applies the entry; see `forwarding.rs`.
#[derive(Clone, Debug, PartialEq)]
pub struct Forward {
    /// The receiver may propose the commands only as leader of this term.
    pub term: u64,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// Sequence number within the sender's incarnation, used to detect duplicates.
    pub message: u64,
    /// Number of the first proposal; the rest are numbered consecutively.
    pub first: u64,
    pub commands: Vec<Command>,
}

/// Forwarded proposals that the leader did not propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declined {
    /// Incarnation of the forwarding member.
    pub incarnation: Incarnation,
    /// Proposal numbers with their failures.
    pub proposals: Vec<(u64, Failure)>,
}

/// An idempotent lease query for the leader.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseQuery {
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// Sequence number within that incarnation.
    pub number: u64,
    /// A keep-alive, a time-to-live query or a lease listing.
    pub read: Read,
}

/// The response to [`LeaseQuery`].
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseResponse {
    /// Copied from the query.
    pub incarnation: Incarnation,
    /// Copied from the query.
    pub number: u64,
    pub outcome: Result<Body, Failure>,
}

/// A part of a snapshot; see `snapshot_transfer.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPart {
    /// Random id of the transfer.
    pub transfer: u64,
    pub mark: Mark,
    /// Total size of the snapshot.
    pub bytes: u64,
    pub offset: u64,
    /// Parts have no checksum; the snapshot as a whole ends with one.
    pub content: Bytes,
}

/// Acknowledges the snapshot bytes received so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotAck {
    pub transfer: u64,
    /// The next expected offset; 0 if the receiver has no data for this transfer.
    pub next: u64,
}

/// Identifies a forwarded proposal. Stored in its log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) member: u64,
    pub(crate) incarnation: Incarnation,
    pub(crate) number: u64,
}
