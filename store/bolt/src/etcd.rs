//! Converts between etcd's snapshot contents and the state machine.
//!
//! Exports use the layout of etcd 3.5, which 3.4 to 3.7 can read: it omits the storage and cluster versions that only
//! later layouts require. The `key` bucket stores every version of every key, keyed by revision:
//!
//! ```text
//! main revision 8 | '_' | sub-revision 8 | 't' if deleted        numbers big-endian, so that they sort
//! ```
//!
//! A snapshot ends with the SHA-256 of all pages. The callers that handle files and streams write and verify it.

mod auth;
mod export;
mod import;
mod message;
mod metadata;
mod revision;
#[cfg(test)]
mod tests;

pub use export::Export;
pub use import::{ImportError, Imported, import};

/// Size of the SHA-256 that follows the pages.
pub const DIGEST_BYTES: u64 = 32;

/// The oldest etcd release that can fully restore an exported snapshot.
pub const SINCE_RELEASE: &str = "3.5.0";

/// Names of the buckets.
mod bucket {
    pub(super) const ALARM: &[u8] = b"alarm";
    pub(super) const AUTH: &[u8] = b"auth";
    pub(super) const AUTH_ROLES: &[u8] = b"authRoles";
    pub(super) const AUTH_USERS: &[u8] = b"authUsers";
    pub(super) const CLUSTER: &[u8] = b"cluster";
    pub(super) const KEY: &[u8] = b"key";
    pub(super) const LEASE: &[u8] = b"lease";
    pub(super) const MEMBERS: &[u8] = b"members";
    pub(super) const MEMBERS_REMOVED: &[u8] = b"members_removed";
    pub(super) const META: &[u8] = b"meta";
}

/// Keys of the bucket `meta`.
mod meta {
    pub(super) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
    pub(super) const TERM: &[u8] = b"term";
    pub(super) const VOTERS: &[u8] = b"confState";
    pub(super) const COMPACTED: &[u8] = b"finishedCompactRev";
    pub(super) const COMPACTING: &[u8] = b"scheduledCompactRev";
}
