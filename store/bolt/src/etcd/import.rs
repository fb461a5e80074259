//! Builds a state machine from an etcd snapshot file.
//! Imports key history, leases, alarms and auth, but not the members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use store_machine::alarm::Alarm;
use store_machine::reply::KeyValue;
use store_machine::revision::{LeaseId, Revision};
use store_machine::snapshot::{Rebuild, SnapshotState};
use store_machine::{LeaseRecord, Limits, Machine};

use super::message::{AlarmMember, Lease, Pair};
use super::revision::RevisionKey;
use super::{auth, bucket, meta};
use crate::source::Source;
use crate::tree::{Bucket, Tree, TreeError};

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file is not a readable bbolt database.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// A bbolt database that is not etcd's.
    #[error("not an etcd snapshot: bucket {:?} is missing", String::from_utf8_lossy(.name))]
    NotEtcd { name: &'static [u8] },
    /// A bucket contains an invalid pair.
    #[error(
        "expected {expected} at {:02x?} in bucket {:?}", .key, String::from_utf8_lossy(.name)
    )]
    Pair {
        /// The bucket.
        name: &'static [u8],
        /// The pair's key, possibly truncated.
        key: Vec<u8>,
        expected: &'static str,
    },
    /// The buckets are inconsistent with each other.
    #[error("expected {expected}")]
    Inconsistent { expected: &'static str },
}

/// Keys in error messages are truncated to this length.
const KEY_BYTES_SHOWN: usize = 32;

impl ImportError {
    pub(super) fn pair(name: &'static [u8], key: &[u8], expected: &'static str) -> Self {
        Self::Pair {
            name,
            key: key[..key.len().min(KEY_BYTES_SHOWN)].to_vec(),
            expected,
        }
    }

    /// Returns advice for the operator.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Tree(TreeError::NotBolt) | Self::NotEtcd { .. } => {
                "use a file written by `snapshot save`, or member/snap/db of a stopped etcd"
            }
            Self::Tree(TreeError::ByteOrder) => {
                "save the snapshot again through a member on a little-endian machine"
            }
            Self::Tree(TreeError::Version { .. }) => "save the snapshot with etcd 3.4 to 3.7",
            Self::Tree(TreeError::Io(_)) => "check that the file can be read",
            Self::Tree(TreeError::Truncated { .. }) => {
                "copy the file again: saving or copying it was interrupted"
            }
            Self::Tree(_) | Self::Pair { .. } | Self::Inconsistent { .. } => {
                "use another copy of the snapshot, or a snapshot from another member"
            }
        }
    }
}

pub struct Imported {
    /// Holds the file's keys in all their versions, leases and alarms; no members.
    pub machine: Machine,
    /// Number of keys whose lease is missing from the file. They were imported without a lease.
    pub detached: u64,
}

/// Imports a snapshot of etcd 3.4 to 3.7. `change` may adjust the state apart from the keys: it can raise the current
/// and compacted revisions and set the members.
pub fn import<S: Source>(
    tree: &Tree<S>,
    limits: Limits,
    change: impl FnOnce(&mut SnapshotState),
) -> Result<Imported, ImportError> {
    let buckets = tree.buckets()?;
    let named = |name: &'static [u8]| buckets.iter().find(|bucket| bucket.name == name);
    let needed = |name| named(name).ok_or(ImportError::NotEtcd { name });
    let (keys, numbers) = (needed(bucket::KEY)?, needed(bucket::META)?);
    let mut state = SnapshotState {
        auth: auth::read(tree, &buckets)?,
        leases: leases(tree, named(bucket::LEASE))?,
        alarms: alarms(tree, named(bucket::ALARM))?,
        compacted: compacted_revision(tree, numbers)?,
        ..SnapshotState::default()
    };
    let orphans = find_orphans(tree, keys, &mut state)?;
    change(&mut state);
    let inconsistent = |expected| ImportError::Inconsistent { expected };
    let mut rebuild = Rebuild::new(limits, state).map_err(inconsistent)?;
    versions(tree, keys, &mut |at, mut pair| {
        if orphans.contains(&at) {
            pair.lease = LeaseId::NONE;
        }
        let added = rebuild.record(pair);
        added.map_err(|expected| ImportError::pair(bucket::KEY, &at.encode(), expected))
    })?;
    Ok(Imported {
        machine: rebuild.finish().map_err(inconsistent)?,
        detached: orphans.len() as u64,
    })
}

/// Visits all key versions in write order and returns the last revision.
fn versions<S: Source>(
    tree: &Tree<S>,
    keys: &Bucket,
    visit: &mut dyn FnMut(RevisionKey, KeyValue) -> Result<(), ImportError>,
) -> Result<i64, ImportError> {
    let mut last = 0;
    tree.walk(keys, &mut |key, value| {
        let damaged = |expected| ImportError::pair(bucket::KEY, key, expected);
        let at = RevisionKey::decode(key).ok_or_else(|| damaged("a revision"))?;
        last = at.main;
        if value.is_empty() {
            // etcd's tools write an empty version to raise the revision.
            return Ok(());
        }
        let value = Bytes::copy_from_slice(value);
        let pair = Pair::decode(value).map_err(|_| damaged("a key with its value"))?;
        if pair.key.is_empty() {
            return Err(damaged("a key that is not empty"));
        }
        let pair = if at.deleted {
            KeyValue {
                key: pair.key,
                mod_revision: Revision(at.main),
                ..KeyValue::default()
            }
        } else {
            KeyValue::from(pair)
        };
        if pair.mod_revision.0 != at.main || (!at.deleted && pair.version < 1) {
            return Err(damaged("a key-value pair that matches its revision key"));
        }
        visit(at, pair)
    })?;
    Ok(last)
}

/// Sets the current revision in `state` and returns the live versions whose lease is missing.
fn find_orphans<S: Source>(
    tree: &Tree<S>,
    keys: &Bucket,
    state: &mut SnapshotState,
) -> Result<BTreeSet<RevisionKey>, ImportError> {
    let leases: BTreeSet<LeaseId> = state.leases.iter().map(|lease| lease.id).collect();
    let mut orphans: BTreeMap<Bytes, RevisionKey> = BTreeMap::new();
    let last = versions(tree, keys, &mut |at, pair| {
        if pair.lease == LeaseId::NONE || leases.contains(&pair.lease) {
            orphans.remove(&pair.key);
        } else {
            orphans.insert(pair.key, at);
        }
        Ok(())
    })?;
    state.revision = Revision(last.max(state.compacted).max(Revision::FIRST.0));
    Ok(orphans.into_values().collect())
}

fn leases<S: Source>(
    tree: &Tree<S>,
    bucket: Option<&Bucket>,
) -> Result<Vec<LeaseRecord>, ImportError> {
    let mut leases = Vec::new();
    let Some(bucket) = bucket else {
        return Ok(leases);
    };
    tree.walk(bucket, &mut |key, value| {
        let lease = Lease::decode(value).ok().and_then(Lease::record);
        match lease {
            Some(lease) if lease.id.0.to_be_bytes() == key => leases.push(lease),
            _ => {
                return Err(ImportError::pair(
                    bucket::LEASE,
                    key,
                    "a valid lease keyed by its id",
                ));
            }
        }
        Ok(())
    })?;
    leases.sort_unstable_by_key(|lease| lease.id);
    Ok(leases)
}

fn alarms<S: Source>(tree: &Tree<S>, bucket: Option<&Bucket>) -> Result<Vec<Alarm>, ImportError> {
    let mut alarms = Vec::new();
    let Some(bucket) = bucket else {
        return Ok(alarms);
    };
    tree.walk(bucket, &mut |key, _| {
        match AlarmMember::decode(key) {
            // Alarms of unknown kinds are ignored.
            Ok(alarm) => alarms.extend(alarm.alarm()),
            Err(_) => return Err(ImportError::pair(bucket::ALARM, key, "an alarm")),
        }
        Ok(())
    })?;
    Ok(alarms)
}

/// Returns the last finished or scheduled compaction. Either makes older revisions unreadable.
fn compacted_revision<S: Source>(tree: &Tree<S>, numbers: &Bucket) -> Result<i64, ImportError> {
    let mut compacted = -1;
    tree.walk(numbers, &mut |key, value| {
        if key == meta::COMPACTED || key == meta::COMPACTING {
            let revision = RevisionKey::decode(value);
            let revision =
                revision.ok_or_else(|| ImportError::pair(bucket::META, key, "a revision"))?;
            compacted = compacted.max(revision.main);
        }
        Ok::<(), ImportError>(())
    })?;
    Ok(compacted)
}
