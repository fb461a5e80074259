//! Streams a state machine snapshot as an etcd snapshot file.
//! A first pass computes the layout and size; a second pass produces the bytes.

use std::collections::BTreeMap;

use prost::Message as _;
use store_machine::reply::KeyValue;
use store_machine::revision::Revision;
use store_machine::snapshot::{SnapshotCursor, SnapshotState};

use super::message::{AlarmMember, Lease, Pair};
use super::metadata::{Member, Voters, json, member_key};
use super::revision::Numbering;
use super::{auth, bucket, meta};
use crate::loader::Loader;

/// An export in progress. Its size is known before the first byte, and only a few pages are in memory at a time. Like
/// the cursor, it owns its data.
#[derive(Debug)]
pub struct Export {
    pairs: Pairs,
    loader: Loader,
    bytes: u64,
    term: u64,
    ended: bool,
}

/// Produces the file's key-value pairs in order.
#[derive(Debug)]
struct Pairs {
    content: SnapshotCursor,
    state: SnapshotState,
    numbering: Numbering,
    /// The highest revision written so far.
    revision: i64,
}

impl Export {
    /// Scans the snapshot once to compute the layout, at about 100 ns per record. `term` is the term of its last
    /// included entry.
    #[must_use]
    pub fn new(content: SnapshotCursor, term: u64) -> Self {
        let mut loader = Loader::dry_run();
        let mut pairs = Pairs::new(content.clone());
        loader.bucket(bucket::KEY);
        while pairs.write(&mut loader) {}
        pairs.end(&mut loader, term);
        let layout = loader.finish();
        let mut loader = Loader::with_layout(layout);
        loader.bucket(bucket::KEY);
        Self {
            pairs: Pairs::new(content),
            loader,
            bytes: layout.bytes(),
            term,
            ended: false,
        }
    }

    /// Returns the total size, excluding the trailing checksum.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next chunk of about `target_bytes` bytes (more for a large pair), or `None` at the end.
    pub fn next_chunk(&mut self, target_bytes: usize) -> Option<Vec<u8>> {
        while self.loader.ready() < target_bytes && !self.ended {
            if !self.pairs.write(&mut self.loader) {
                self.pairs.end(&mut self.loader, self.term);
                self.loader.finish();
                self.ended = true;
            }
        }
        let chunk = self.loader.take_output();
        (!chunk.is_empty()).then_some(chunk)
    }
}

impl Pairs {
    fn new(content: SnapshotCursor) -> Self {
        Self {
            state: content.state(),
            content,
            numbering: Numbering::default(),
            revision: 0,
        }
    }

    /// Writes the next batch of key versions. Returns false when none remain.
    fn write(&mut self, loader: &mut Loader) -> bool {
        let Some(records) = self.content.records() else {
            return false;
        };
        for record in records {
            self.version(loader, record);
        }
        true
    }

    fn version(&mut self, loader: &mut Loader, record: KeyValue) {
        let (main, deleted) = (record.mod_revision.0, record.version == 0);
        self.revision = main;
        let key = self.numbering.next(main, deleted).encode();
        let pair = Pair::from(record);
        loader.put(&key, pair.encoded_len(), |out| pair.encode_raw(out));
    }

    /// Finishes the `key` bucket and writes all other buckets.
    fn end(&mut self, loader: &mut Loader, term: u64) {
        let state = &self.state;
        let revision = state.revision.0;
        // etcd derives the current revision from the last key, or from the last compaction if that is higher. Raise it
        // with an empty version, as etcd's own tools do.
        if revision > self.revision.max(state.compacted).max(Revision::FIRST.0) {
            let key = self.numbering.next(revision, false).encode();
            loader.put(&key, 0, |_| {});
        }
        let voters = json(&Voters::from_members(&state.members));
        let mut numbers = SmallBucket::from([
            (
                meta::CONSISTENT_INDEX.to_vec(),
                state.applied.0.to_be_bytes().to_vec(),
            ),
            (meta::TERM.to_vec(), term.to_be_bytes().to_vec()),
            (meta::VOTERS.to_vec(), voters),
        ]);
        if state.compacted > 0 {
            let mut compacted = state.compacted.to_be_bytes().to_vec();
            compacted.push(b'_');
            compacted.extend_from_slice(&0_i64.to_be_bytes());
            numbers.insert(meta::COMPACTING.to_vec(), compacted.clone());
            numbers.insert(meta::COMPACTED.to_vec(), compacted);
        }
        write(loader, bucket::META, &numbers);
        let leases = state.leases.iter().map(|lease| {
            let key = lease.id.0.to_be_bytes().to_vec();
            (key, Lease::from(*lease).encode_to_vec())
        });
        write(loader, bucket::LEASE, &leases.collect());
        let alarms = state.alarms.iter().map(|alarm| {
            let alarm = AlarmMember::from(*alarm);
            (alarm.encode_to_vec(), Vec::new())
        });
        write(loader, bucket::ALARM, &alarms.collect());
        let members = state
            .members
            .iter()
            .map(|member| (member_key(member.id), json(&Member::from(member))));
        write(loader, bucket::MEMBERS, &members.collect());
        let removed = state
            .removed
            .iter()
            .map(|id| (member_key(*id), b"removed".to_vec()));
        write(loader, bucket::MEMBERS_REMOVED, &removed.collect());
        write(loader, bucket::CLUSTER, &SmallBucket::new());
        auth::write(loader, &state.auth);
    }
}

/// The sorted contents of a bucket that is small enough to hold in memory.
pub(super) type SmallBucket = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) fn write(loader: &mut Loader, name: &[u8], pairs: &SmallBucket) {
    loader.bucket(name);
    for (key, value) in pairs {
        loader.put(key, value.len(), |out| out.extend_from_slice(value));
    }
}
