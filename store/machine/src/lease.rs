//! The replicated lease state: granted TTLs, checkpoints and attached keys.
//! Deadlines are not stored here; the leader tracks them in `store/member`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Refusal;
use crate::keymap::KeyMap;
use crate::quota;
use crate::revision::LeaseId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    pub id: LeaseId,
    /// The granted TTL.
    pub ttl_seconds: i64,
    /// The remaining TTL at the last checkpoint; 0 if there was none since the grant or renewal.
    pub remaining_seconds: i64,
}

/// All leases of the store.
#[derive(Clone)]
pub(crate) struct Leases {
    records: BTreeMap<LeaseId, LeaseRecord>,
    /// Index of attached keys: the eight-byte lease id followed by the key. Invariant: matches the lease fields of the
    /// live keys.
    attached: KeyMap<()>,
    /// The highest term in any lease command. Commands with an older term are refused.
    term: u64,
}

impl Leases {
    pub(crate) fn new() -> Self {
        Self {
            records: BTreeMap::new(),
            attached: KeyMap::new(),
            term: 0,
        }
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<LeaseRecord> {
        self.records.get(&id).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &LeaseRecord> {
        self.records.values()
    }

    /// Returns the bytes that leases count against the quota.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.records.len() as u64 * quota::LEASE_BYTES
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Loads the leases of a snapshot. Keys are attached later, as their records are restored.
    pub(crate) fn restore(&mut self, term: u64, records: Vec<LeaseRecord>) {
        self.term = term;
        self.records = records
            .into_iter()
            .map(|record| (record.id, record))
            .collect();
    }

    /// Whether every attached key refers to an existing lease.
    pub(crate) fn all_attached_exist(&self) -> bool {
        let mut exist = true;
        let mut last = LeaseId::NONE;
        self.attached.walk(&[], |attachment, ()| {
            let id = lease_of(attachment);
            if id != last {
                exist = self.records.contains_key(&id);
                last = id;
            }
            if exist {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        exist
    }

    /// Checks that `id` is an existing lease or [`LeaseId::NONE`].
    pub(crate) fn check(&self, id: LeaseId) -> Result<(), Refusal> {
        if id == LeaseId::NONE || self.records.contains_key(&id) {
            Ok(())
        } else {
            Err(Refusal::LeaseNotFound)
        }
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_seconds: i64) -> Result<(), Refusal> {
        if id == LeaseId::NONE {
            return Err(Refusal::LeaseNotFound);
        }
        if self.records.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        self.records.insert(
            id,
            LeaseRecord {
                id,
                ttl_seconds,
                remaining_seconds: 0,
            },
        );
        Ok(())
    }

    /// Refuses a command from a deposed leader and records the highest term.
    pub(crate) fn check_term(&mut self, term: u64) -> Result<(), Refusal> {
        if term != 0 && term < self.term {
            return Err(Refusal::StaleTerm);
        }
        self.term = self.term.max(term);
        Ok(())
    }

    /// Removes the lease. Its keys must already be deleted.
    pub(crate) fn remove(&mut self, id: LeaseId) {
        self.records.remove(&id);
    }

    pub(crate) fn checkpoint(&mut self, remaining: &[(LeaseId, i64)]) {
        for (id, seconds) in remaining {
            if let Some(record) = self.records.get_mut(id) {
                record.remaining_seconds = (*seconds).max(0);
            }
        }
    }

    /// Moves a key from one lease to another; [`LeaseId::NONE`] stands for no lease.
    pub(crate) fn attach(&mut self, key: &[u8], from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if from != LeaseId::NONE {
            self.attached
                .update(&attachment(from, key), |attached| *attached = None);
        }
        if to != LeaseId::NONE {
            self.attached
                .update(&attachment(to, key), |attached| *attached = Some(()));
        }
    }

    /// Keys on the lease, in key order.
    pub(crate) fn keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.first_keys(id, usize::MAX)
    }

    /// The first `keys_max` keys on the lease.
    pub(crate) fn first_keys(&self, id: LeaseId, keys_max: usize) -> Vec<Bytes> {
        let prefix = attachment(id, &[]);
        let mut keys = Vec::new();
        self.attached.walk(&prefix, |attachment, ()| {
            match attachment.strip_prefix(&prefix[..]) {
                Some(key) if keys.len() < keys_max => {
                    keys.push(Bytes::copy_from_slice(key));
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            }
        });
        keys
    }
}

fn lease_of(attachment: &[u8]) -> LeaseId {
    LeaseId(
        attachment
            .first_chunk()
            .map_or(0, |id| i64::from_be_bytes(*id)),
    )
}

fn attachment(id: LeaseId, key: &[u8]) -> Vec<u8> {
    [&id.0.to_be_bytes(), key].concat()
}
