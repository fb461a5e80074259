//! The replicated state machine: the same commands in the same order produce the same state on every member.
//!
//! Uses no clock, randomness, files, sockets, raft types or wire types. Lease deadlines are in `store/member`, and
//! watcher positions in `store/watch`.

pub mod alarm;
mod apply;
pub mod auth;
pub mod checksum;
pub mod command;
pub mod error;
pub mod estimate;
mod keymap;
mod lease;
mod members;
mod mvcc;
mod quota;
pub mod reply;
pub mod request;
pub mod revision;
pub mod snapshot;
pub mod steps;
#[cfg(test)]
mod tests;
mod txn;
mod varint;

use std::sync::Arc;

use bytes::Bytes;

use crate::alarm::{Alarm, AlarmKind, Alarms};
use crate::auth::Auth;
use crate::checksum::{Checksum, ChecksumMark, ChecksumPoint, RunningChecksum};
use crate::command::MemberChange;
use crate::error::Refusal;
pub use crate::lease::LeaseRecord;
use crate::lease::Leases;
pub use crate::members::MemberRecord;
use crate::members::Members;
use crate::mvcc::Keyspace;
pub use crate::mvcc::{AUDIT_SUMS, Audit, AuditStep, sum_bounds};
use crate::reply::{Event, EventCursor, RangeReply, TxnReply};
use crate::request::{RangeEnd, RangeRequest, TxnRequest};
use crate::revision::{Index, LeaseId, Revision};
use crate::steps::{LongRead, ReadReply};

/// A state machine's initial limits. They must be equal on all members, or members would refuse different commands.
/// Limits stored in a snapshot take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The state size at which writes fail with `NoSpace`; `u64::MAX` disables the quota.
    pub quota_bytes: u64,
}

impl Limits {
    /// No limits until the leader replicates its quota.
    pub const NONE: Self = Self {
        quota_bytes: u64::MAX,
    };
}

/// The replicated state of one store.
#[derive(Clone)]
pub struct Machine {
    /// The replicated quota; see [`Limits::quota_bytes`].
    quota_bytes: u64,
    applied: Index,
    keyspace: Keyspace,
    leases: Leases,
    alarms: Alarms,
    members: Members,
    /// Copy-on-write, so that readers can keep a reference.
    auth: Arc<Auth>,
    running_checksum: RunningChecksum,
}

impl Machine {
    /// An empty store at [`Revision::FIRST`].
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            quota_bytes: limits.quota_bytes,
            applied: Index(0),
            keyspace: Keyspace::new(),
            leases: Leases::new(),
            alarms: Alarms::default(),
            members: Members::default(),
            auth: Arc::default(),
            running_checksum: RunningChecksum::new(Revision::FIRST),
        }
    }

    /// Advances the applied index over an entry that has no command to run.
    ///
    /// # Panics
    /// If `index` is not above [`Machine::applied`].
    pub fn skip_entry(&mut self, index: Index) {
        self.assert_applicable(index);
        self.applied = index;
    }

    #[inline]
    fn assert_applicable(&self, index: Index) {
        assert!(
            index > self.applied,
            "cannot apply entry {index} after entry {}",
            self.applied
        );
    }

    /// Returns the index of the last applied or skipped entry; initially 0.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    #[must_use]
    pub fn revision(&self) -> Revision {
        self.keyspace.revision()
    }

    /// Returns the last compacted revision, which is still readable, or 0 before the first compaction.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.keyspace.compacted()
    }

    /// Reads a range.
    ///
    /// # Errors
    /// `Compacted` or `FutureRevision` for a revision that cannot be read, `Corrupt` while that
    /// alarm is raised.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeReply, Refusal> {
        if matches!(request.keys.end, RangeEnd::Single) && !self.keyspace.is_dirty() {
            self.check_not_corrupt()?;
            return self.keyspace.read_key(request);
        }
        match LongRead::range(self, request.clone())?.finish(self)? {
            ReadReply::Range(reply) => Ok(reply),
            other => unreachable!("a range was answered with {other:?}"),
        }
    }

    /// Runs a transaction that holds no write: [`TxnRequest::writes`] is false.
    ///
    /// # Errors
    /// As [`Machine::range`].
    pub fn read_txn(&self, request: &TxnRequest) -> Result<TxnReply, Refusal> {
        if request.has_ranges() || self.keyspace.is_dirty() {
            return match LongRead::txn(self, request.clone())?.finish(self)? {
                ReadReply::Txn(reply) => Ok(reply),
                other => unreachable!("a transaction was answered with {other:?}"),
            };
        }
        self.check_not_corrupt()?;
        let chosen = txn::choose(request, &self.keyspace);
        txn::check(&chosen, &self.keyspace, &self.leases)?;
        let mut reply = txn::read(&chosen, &self.keyspace)?;
        txn::stamp(&mut reply, self.revision());
        Ok(reply)
    }

    /// Calls `visit` with the events from `from` to the end of revision `to`, oldest first. If it refuses one by returning
    /// false, returns the cursor of that event. `from` may be at the compacted revision: its events are kept, but
    /// without previous values (etcd issues 18089, 19179).
    ///
    /// # Errors
    /// `Compacted` when `from` lies below the last compaction.
    pub fn events(
        &self,
        from: EventCursor,
        to: Revision,
        visit: &mut dyn FnMut(Event) -> bool,
    ) -> Result<Option<EventCursor>, Refusal> {
        self.keyspace.events(from, to, visit)
    }

    /// Frees about `records_max` keys and versions (a microsecond each) that compaction made unreachable. Returns true
    /// when done. Work may also be pending after a restore. Does not affect any response, unless a read
    /// [`LongRead::blocks_scrub`].
    pub fn scrub(&mut self, records_max: usize) -> bool {
        self.keyspace.scrub(records_max)
    }

    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<LeaseRecord> {
        self.leases.get(id)
    }

    /// All leases by id.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseRecord> {
        self.leases.iter().copied().collect()
    }

    /// Keys attached to a lease, in key order.
    #[must_use]
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.leases.keys(id)
    }

    /// Raised alarms, in order.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.alarms.iter().copied().collect()
    }

    /// Whether CORRUPT alarms stop the whole cluster. If a majority of the voters has no alarm, only the named members
    /// stop. Otherwise, or if an alarm names an unknown member, no state can be trusted. etcd stops the cluster in
    /// either case.
    #[must_use]
    pub fn is_cluster_corrupt(&self) -> bool {
        let mut corrupt = self.alarms.members_with(AlarmKind::Corrupt).peekable();
        if corrupt.peek().is_none() {
            return false;
        }
        let mut voters_corrupt = 0;
        for id in corrupt {
            match self.members.get(id) {
                Some(member) => voters_corrupt += usize::from(!member.learner),
                None => return true,
            }
        }
        let voters = self.members.iter().filter(|member| !member.learner);
        voters_corrupt * 2 >= voters.count()
    }

    /// Whether a CORRUPT alarm names `member`, which must then not serve clients.
    #[must_use]
    pub fn is_corrupt(&self, member: u64) -> bool {
        self.alarms
            .members_with(AlarmKind::Corrupt)
            .any(|id| id == member)
    }

    /// The members by id.
    #[must_use]
    pub fn members(&self) -> Vec<MemberRecord> {
        self.members.iter().cloned().collect()
    }

    #[must_use]
    pub fn member(&self, id: u64) -> Option<&MemberRecord> {
        self.members.get(id)
    }

    #[must_use]
    pub fn is_removed(&self, id: u64) -> bool {
        self.members.removed().contains(&id)
    }

    /// Returns the ids of all removed members.
    pub fn removed(&self) -> impl Iterator<Item = u64> + '_ {
        self.members.removed().iter().copied()
    }

    /// Sets the initial members from a new cluster's bootstrap entry.
    pub fn bootstrap(&mut self, members: Vec<MemberRecord>) {
        self.members.restore(members, Vec::new());
    }

    /// Validates a membership change without applying it.
    ///
    /// # Errors
    /// `MemberNotFound`, `MemberExists`, `PeerUrlExists`, `NotLearner`.
    pub fn check_change(&self, change: &MemberChange) -> Result<(), Refusal> {
        self.members.check(change)
    }

    #[must_use]
    pub const fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    /// Returns the number of live keys.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keyspace.keys()
    }

    /// Returns the size counted against the quota. It is equal on all members at the same index, regardless of scrub
    /// progress.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.keyspace.size_bytes() + self.leases.size_bytes()
    }

    /// The quota, as replicated.
    #[must_use]
    pub const fn quota_bytes(&self) -> u64 {
        self.quota_bytes
    }

    /// Whether an automatic NOSPACE alarm is raised.
    #[must_use]
    pub fn is_full(&self) -> bool {
        !self.alarms.full().is_empty()
    }

    /// Bytes that would remain if the current revision were compacted.
    #[must_use]
    pub fn size_in_use_bytes(&self) -> u64 {
        self.keyspace.size_in_use_bytes() + self.leases.size_bytes()
    }

    /// Whether a key outside these `folders` exists or has history. Each folder ends in a slash, and costs one search. The result
    /// depends on the progress of the scrub, so no command may use it.
    #[must_use]
    pub fn has_key_outside(&self, folders: &[&str]) -> bool {
        let mut from = Vec::new();
        while let Some(key) = self.keyspace.first_key(&from) {
            let mut names = folders.iter().filter_map(|folder| folder.strip_suffix('/'));
            let is_parent = |name: &&str| {
                let rest = key.strip_prefix(name.as_bytes());
                rest.is_some_and(|rest| rest.starts_with(b"/"))
            };
            let Some(name) = names.find(is_parent) else {
                return true;
            };
            from = [name.as_bytes(), &[b'/' + 1]].concat();
        }
        false
    }

    /// Hashes all versions that a compaction at `revision` (0 = current) would keep. Returns the checksum, the last
    /// compacted revision and the hashed revision. The checksum is independent of earlier compactions and scrub
    /// progress, so it is equal on all members. Takes time linear in the store's size.
    ///
    /// # Errors
    /// `Compacted` or `FutureRevision`.
    pub fn hash_kv(&self, revision: Revision) -> Result<(u32, Revision, Revision), Refusal> {
        match LongRead::hash(self, revision)?.finish(self)? {
            ReadReply::Hash(hash, compacted, hashed) => Ok((hash, compacted, hashed)),
            other => unreachable!("a hash was answered with {other:?}"),
        }
    }

    /// The running checksum of all changes.
    #[must_use]
    pub const fn running_checksum(&self) -> ChecksumPoint {
        self.running_checksum.point()
    }

    /// Returns the retained past digests of the running checksum, in revision order.
    #[must_use]
    pub fn checksum_marks(&self) -> Vec<ChecksumMark> {
        self.running_checksum.marks()
    }

    /// Returns a checksum of the state outside the keyspace: leases, alarms, auth, membership and sizes. Takes a few
    /// nanoseconds per lease. Member names and URLs are excluded, because logs of early versions lack them.
    #[must_use]
    pub fn metadata_checksum(&self) -> u64 {
        let mut sum = Checksum::default();
        for number in [
            self.keys(),
            self.size_bytes(),
            self.size_in_use_bytes(),
            self.leases.term(),
        ] {
            sum.add(number);
        }
        for lease in self.leases.iter() {
            for number in [lease.id.0, lease.ttl_seconds, lease.remaining_seconds] {
                sum.add(number.cast_unsigned());
            }
        }
        for alarm in self.alarms.iter() {
            sum.add(alarm.member);
            sum.add(alarm.kind as u64);
        }
        for member in self.members.iter() {
            sum.add(member.id);
            sum.add(member.learner.into());
        }
        for &id in self.members.removed() {
            sum.add(id);
        }
        sum.add(self.quota_bytes);
        for &member in self.alarms.full() {
            sum.add(member);
        }
        let mut auth = Vec::new();
        self.auth.write(&mut auth);
        sum.add(u64::from(crc32c::crc32c(&auth)));
        sum.value()
    }

    /// Starts hashing the currently retained versions in `from..=to`. Continue with [`Machine::audit`].
    #[must_use]
    pub fn audit_begin(&self, from: Revision, to: Revision) -> Audit {
        self.keyspace.audit_begin(from, to)
    }

    /// Hashes about `records_max` more keys and versions, or `bytes_max` bytes. Members that started at the same index
    /// get equal sums, regardless of later writes and scrub progress.
    pub fn audit(&self, audit: &mut Audit, records_max: usize, bytes_max: usize) -> AuditStep {
        self.keyspace.audit(audit, records_max, bytes_max)
    }
}
