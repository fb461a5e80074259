//! The records that callers append: entries and votes.
//! The log writes snapshot marks itself; see `format.rs`.

use bytes::Bytes;

/// One numbered entry. A later entry with the same index replaces it and everything after it
/// (Raft 5.3: a follower's log is overwritten from the first conflict on).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Position in the log, from 1.
    pub index: u64,
    /// Term of the leader that made it.
    pub term: u64,
    /// The body's type; opaque to the log.
    pub kind: u8,
    pub body: Bytes,
}

/// Raft's hard state (Raft paper, figure 2, persistent state). The commit index is a hint that saves work after a
/// restart. Recovery uses the last vote written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// Latest term seen.
    pub term: u64,
    /// Candidate voted for in that term; 0 = none.
    pub vote: u64,
    /// Highest index known to be committed. Never above the last entry written before it.
    pub commit: u64,
}

/// The input of [`crate::Wal::append`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Entry(Entry),
    /// Must be written after the entries that its commit index covers.
    Vote(Vote),
}
