//! Applies commands to the keyspace, leases, alarms and members.
//!
//! Each command is validated, executed, committed as a revision if it changed keys, and answered here. Storage is in
//! `mvcc`; transaction semantics are in `txn`. Commands that may touch many keys are in `steps`.

use std::sync::Arc;

use bytes::Bytes;

use crate::Machine;
use crate::alarm::{Alarm, AlarmKind};
use crate::auth::Access;
use crate::command::{Command, MemberChange, SpaceChange};
use crate::error::Refusal;
use crate::lease::Leases;
use crate::mvcc::Keyspace;
use crate::quota;
use crate::reply::{Applied, DeleteReply, Event, PutReply, Reply};
use crate::request::{DeleteRequest, PutRequest, TxnRequest};
use crate::revision::{Index, LeaseId, Revision};
use crate::steps::LongWrite;
use crate::txn;

/// The state that a write modifies, and the events it produces.
pub(crate) struct Writes<'a> {
    pub(crate) keyspace: &'a mut Keyspace,
    pub(crate) leases: &'a mut Leases,
    pub(crate) events: &'a mut Vec<Event>,
}

impl Writes<'_> {
    /// Executes a put that has already been validated.
    pub(crate) fn put(&mut self, put: &PutRequest) -> PutReply {
        let current = (put.ignore_value || put.ignore_lease)
            .then(|| self.keyspace.get(&put.key))
            .flatten();
        let value = match &current {
            Some(current) if put.ignore_value => current.value.clone(),
            _ => put.value.clone(),
        };
        let lease = match &current {
            Some(current) if put.ignore_lease => current.lease,
            _ => put.lease,
        };
        let event = self.keyspace.put(&put.key, value, lease);
        let lease_before = event.prev.as_ref().map_or(LeaseId::NONE, |prev| prev.lease);
        self.leases.attach(&put.key, lease_before, lease);
        let prev = if put.prev_kv {
            event.prev.clone()
        } else {
            None
        };
        self.events.push(event);
        PutReply { prev }
    }

    /// Executes the delete of a single key.
    pub(crate) fn delete(&mut self, delete: &DeleteRequest) -> DeleteReply {
        let mut reply = DeleteReply::default();
        if self.keyspace.exists(&delete.keys.start) {
            self.delete_key(delete.keys.start.clone(), delete.prev_kv, &mut reply);
        }
        reply
    }

    /// Deletes an existing key and adds it to `reply`.
    pub(crate) fn delete_key(&mut self, key: Bytes, prev_kv: bool, reply: &mut DeleteReply) {
        let event = self.keyspace.delete(key);
        reply.deleted += 1;
        if let Some(prev) = &event.prev {
            self.leases.attach(&prev.key, prev.lease, LeaseId::NONE);
            reply.prev.extend(prev_kv.then(|| prev.clone()));
        }
        self.events.push(event);
    }
}

impl Machine {
    /// Applies the command at `index`.
    ///
    /// # Panics
    /// If `index` is not above [`Machine::applied`]. Applying an entry twice would corrupt the state.
    pub fn apply(&mut self, index: Index, command: Command) -> Applied {
        if LongWrite::is_needed(&command) {
            return LongWrite::begin(self, index, command).finish(self);
        }
        self.skip_entry(index);
        let mut events = Vec::new();
        let reply = match self.authorized(command) {
            Ok(command) => self.run(command, &mut events),
            Err(refusal) => Err(refusal),
        };
        let revision = self.keyspace.revision();
        if !events.is_empty() {
            self.running_checksum.update(revision, &events);
        }
        Applied {
            revision,
            reply,
            events,
        }
    }

    /// Authorizes the command's actor, and returns the command without it.
    #[inline]
    pub(crate) fn authorized(&self, command: Command) -> Result<Command, Refusal> {
        let (actor, command) = match command {
            Command::As { actor, command } => (Some(actor), *command),
            command => (None, command),
        };
        self.authorize(actor.as_ref(), Access::Command(&command))?;
        Ok(command)
    }

    fn run(&mut self, command: Command, events: &mut Vec<Event>) -> Result<Reply, Refusal> {
        match command {
            // A log never contains a nested `As`.
            Command::As { .. } => Err(Refusal::PermissionDenied),
            Command::Put(put) => self.put(&put, events),
            Command::Delete(delete) => self.delete(&delete, events),
            Command::Txn(txn) => self.txn(&txn, events),
            Command::Compact { revision } => self.compact(revision),
            Command::LeaseGrant { id, ttl_seconds } => self.lease_grant(id, ttl_seconds),
            Command::LeaseRevoke { .. } => unreachable!("a revoke is applied in steps"),
            Command::LeaseCheckpoint { remaining, term } => {
                self.leases.check_term(term)?;
                self.leases.checkpoint(&remaining);
                Ok(Reply::LeaseCheckpoint)
            }
            Command::AlarmRaise { member, kind } => {
                let alarm = Alarm { member, kind };
                self.alarms.raise(alarm);
                Ok(Reply::Alarm(vec![alarm]))
            }
            Command::AlarmClear { member, kind } => {
                let alarm = Alarm { member, kind };
                let cleared = self.alarms.clear(alarm);
                Ok(Reply::Alarm(if cleared { vec![alarm] } else { Vec::new() }))
            }
            Command::Space(change) => {
                match change {
                    SpaceChange::Quota { bytes } => self.quota_bytes = bytes,
                    SpaceChange::Full { member } => self.alarms.raise_full(member),
                    SpaceChange::Free => self.alarms.clear_full(),
                }
                Ok(Reply::Alarm(self.alarms()))
            }
            Command::MemberPublish {
                id,
                name,
                client_urls,
            } => {
                self.members.publish(id, name, client_urls)?;
                Ok(Reply::MemberPublish)
            }
            Command::Members(change) => {
                let removed = match &change {
                    MemberChange::Remove { id } => Some(*id),
                    _ => None,
                };
                self.members.change(change)?;
                if let Some(id) = removed {
                    self.alarms.remove_member(id);
                }
                Ok(Reply::Members(self.members()))
            }
            Command::Auth(change) => {
                Arc::make_mut(&mut self.auth).change(change)?;
                Ok(Reply::Auth)
            }
        }
    }

    fn put(&mut self, put: &PutRequest, events: &mut Vec<Event>) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        self.check_space(quota::put_cost(put))?;
        // Like etcd, check the lease before the key. Inside a transaction the order is reversed.
        self.leases.check(put.lease)?;
        if (put.ignore_value || put.ignore_lease) && !self.keyspace.exists(&put.key) {
            return Err(Refusal::KeyNotFound);
        }
        let reply = self.writes(events).put(put);
        self.keyspace.commit();
        Ok(Reply::Put(reply))
    }

    fn delete(
        &mut self,
        delete: &DeleteRequest,
        events: &mut Vec<Event>,
    ) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        let reply = self.writes(events).delete(delete);
        self.keyspace.commit();
        Ok(Reply::Delete(reply))
    }

    fn txn(&mut self, txn: &TxnRequest, events: &mut Vec<Event>) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        self.check_txn_space(txn)?;
        let chosen = txn::choose(txn, &self.keyspace);
        txn::check(&chosen, &self.keyspace, &self.leases)?;
        let mut reply = txn::run(&chosen, &mut self.writes(events))?;
        self.keyspace.commit();
        txn::stamp(&mut reply, self.keyspace.revision());
        Ok(Reply::Txn(reply))
    }

    fn compact(&mut self, revision: Revision) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        self.keyspace.compact(revision)?;
        Ok(Reply::Compact)
    }

    fn lease_grant(&mut self, id: LeaseId, ttl_seconds: i64) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        self.check_space(quota::LEASE_BYTES)?;
        self.leases.grant(id, ttl_seconds)?;
        Ok(Reply::LeaseGrant { id, ttl_seconds })
    }

    pub(crate) fn writes<'a>(&'a mut self, events: &'a mut Vec<Event>) -> Writes<'a> {
        Writes {
            keyspace: &mut self.keyspace,
            leases: &mut self.leases,
            events,
        }
    }

    /// Fails while CORRUPT alarms stop the whole cluster; see [`Machine::is_cluster_corrupt`].
    pub(crate) fn check_not_corrupt(&self) -> Result<(), Refusal> {
        if self.is_cluster_corrupt() {
            Err(Refusal::Corrupt)
        } else {
            Ok(())
        }
    }

    /// Fails if the puts of the larger branch do not fit.
    pub(crate) fn check_txn_space(&self, txn: &TxnRequest) -> Result<(), Refusal> {
        if quota::has_put(&txn.success) || quota::has_put(&txn.failure) {
            let cost = quota::ops_cost(&txn.success).max(quota::ops_cost(&txn.failure));
            self.check_space(cost)?;
        }
        Ok(())
    }

    /// Fails if a NOSPACE alarm is raised or `cost` more bytes would reach the quota.
    fn check_space(&self, cost: u64) -> Result<(), Refusal> {
        let full = self.alarms.any(AlarmKind::NoSpace)
            || (self.quota_bytes != u64::MAX
                && self.size_bytes().saturating_add(cost) >= self.quota_bytes);
        if full { Err(Refusal::NoSpace) } else { Ok(()) }
    }
}
