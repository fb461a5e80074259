//! The multi-version keyspace: all uncompacted versions of all keys.
//!
//! `index` maps each key to its versions; `history` stores their records in revision order. Writes accumulate under the
//! next revision until [`Keyspace::commit`]. Lease attachments, the quota and transactions are handled by the callers.

mod account;
mod audit;
mod compact;
mod events;
mod hash;
mod history;
mod index;
mod range;
mod record;
mod scan;
mod segment;
mod select;

use std::sync::Arc;

use bytes::Bytes;

use crate::keymap::KeyMap;
use crate::reply::{Event, EventKind, KeyValue};
use crate::revision::{LeaseId, Revision};
use account::SizeAccount;
pub use audit::{AUDIT_SUMS, Audit, AuditStep, sum_bounds};
use compact::Scrub;
pub(crate) use hash::Hash;
use history::History;
use index::{Version, Versions};
pub(crate) use range::{Readable, UNCOMMITTED, Walk};
pub(crate) use record::Record;
pub(crate) use scan::Scan;
pub(crate) use segment::Segment;

#[derive(Clone)]
pub(crate) struct Keyspace {
    /// Last finished revision.
    revision: Revision,
    /// There are uncommitted writes at the next revision.
    dirty: bool,
    /// Last compaction; -1 before the first, so that compacting 0 works once.
    compacted: i64,
    index: KeyMap<Versions>,
    history: History,
    account: SizeAccount,
    /// `None` when nothing is left to scrub.
    scrub: Option<Scrub>,
}

impl Keyspace {
    pub(crate) fn new() -> Self {
        Self {
            revision: Revision::FIRST,
            dirty: false,
            compacted: -1,
            index: KeyMap::new(),
            history: History::new(),
            account: SizeAccount::default(),
            scrub: None,
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn compacted(&self) -> Revision {
        Revision(self.compacted.max(0))
    }

    /// Returns the number of live keys.
    pub(crate) fn keys(&self) -> u64 {
        self.index.weight()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.account.retained()
    }

    /// Returns the packed bytes in memory, including dropped records that are not yet freed.
    #[cfg(test)]
    pub(crate) fn held_bytes(&self) -> usize {
        self.history.held_bytes()
    }

    /// Versions of all keys that have not been dropped.
    #[cfg(test)]
    pub(crate) fn versions(&self) -> usize {
        let mut count = 0;
        self.index.walk(&[], |_, versions| {
            count += versions.iter().count();
            std::ops::ControlFlow::Continue(())
        });
        count
    }

    /// Returns the peak number of segments.
    #[cfg(test)]
    pub(crate) fn segments(&self) -> usize {
        self.history.segments()
    }

    pub(crate) fn size_in_use_bytes(&self) -> u64 {
        self.account.current()
    }

    /// Returns the first key from `from` on that has a version in memory. That key may be deleted.
    pub(crate) fn first_key(&self, from: &[u8]) -> Option<Vec<u8>> {
        let mut first = None;
        self.index.walk(from, |key, _| {
            first = Some(key.to_vec());
            std::ops::ControlFlow::Break(())
        });
        first
    }

    /// Writes a pair at the next revision.
    pub(crate) fn put(&mut self, key: &Bytes, value: Bytes, lease: LeaseId) -> Event {
        let revision = self.revision.next();
        let mut kv = KeyValue {
            key: key.clone(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value,
            lease,
        };
        let prev = self.write(key, revision.0, |prev| {
            if let Some(prev) = prev {
                kv.create_revision = prev.create_revision;
                kv.version = prev.version + 1;
            }
            Record {
                key: kv.key.clone(),
                value: kv.value.clone(),
                modified: revision.0,
                created: kv.create_revision.0,
                version: kv.version,
                lease,
            }
        });
        Event {
            kind: EventKind::Put,
            kv,
            prev,
        }
    }

    /// Deletes an existing key at the next revision.
    pub(crate) fn delete(&mut self, key: Bytes) -> Event {
        let revision = self.revision.next().0;
        let prev = self.write(&key, revision, |_| Record::deleted(key.clone(), revision));
        events::deleted(key, revision, prev)
    }

    /// Adds the record that `make` derives from the current pair, and returns that pair.
    fn write(
        &mut self,
        key: &[u8],
        modified: i64,
        make: impl FnOnce(Option<&KeyValue>) -> Record,
    ) -> Option<KeyValue> {
        self.dirty = true;
        let (history, account) = (&mut self.history, &mut self.account);
        self.index.update_at(key, modified, |versions| {
            let last = versions.as_ref().map(Versions::last);
            let prev = last
                .filter(|last| !last.address.is_delete())
                .map(|last| history.read(last.address).into_pair());
            let record = make(prev.as_ref());
            if let Some(prev) = &prev {
                let bytes = account::cost(prev.key.len(), prev.value.len());
                account.supersede(bytes, prev.mod_revision.0, modified);
            }
            let bytes = account::cost(record.key.len(), record.value.len());
            if record.is_delete() {
                account.delete(bytes, modified);
            } else {
                account.put(bytes);
            }
            let version = Version {
                modified,
                address: history.append(record),
            };
            match versions {
                Some(versions) => versions.push(version),
                None => *versions = Some(Versions::new(version)),
            }
            prev
        })
    }

    /// Returns an immutable view of all records in write order; see [`History::freeze`].
    pub(crate) fn freeze(&self) -> Vec<Arc<Segment>> {
        self.history.freeze()
    }

    /// The last compaction as a snapshot keeps it: -1 when there was none.
    pub(crate) fn compacted_or_never(&self) -> i64 {
        self.compacted
    }

    /// Prepares an empty keyspace for [`Keyspace::restore`].
    pub(crate) fn restore_begin(&mut self, compacted: i64) {
        self.compacted = compacted;
        // The snapshot may contain versions that its source had not scrubbed yet.
        self.scrub = (compacted >= 0).then(Scrub::start);
    }

    /// Adds a record from a snapshot and returns the key's previous lease.
    pub(crate) fn restore(&mut self, mut record: Record) -> LeaseId {
        if history::shares_buffer(&record) {
            // Copy the value: sharing it would pin a snapshot chunk that holds much other data.
            record.value = Bytes::copy_from_slice(&record.value);
        }
        let key = record.key.clone();
        let prev = self.write(&key, record.modified, |_| record);
        prev.map_or(LeaseId::NONE, |prev| prev.lease)
    }

    /// Finishes a restore after the last record.
    pub(crate) fn restore_end(&mut self, revision: Revision) {
        self.revision = revision;
        self.dirty = false;
        self.account.compact(self.compacted);
    }

    /// Whether there are uncommitted writes.
    pub(crate) const fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Advances the revision if there are uncommitted writes.
    pub(crate) fn commit(&mut self) {
        if std::mem::take(&mut self.dirty) {
            self.revision = self.revision.next();
        }
    }
}
