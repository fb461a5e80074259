//! Applies commands to the keyspace, leases, alarms and members.
//!
//! Each command is validated, executed, committed as a revision if it changed keys, and answered here. Storage is in
//! `mvcc`; transaction semantics are in `txn`.

use std::sync::Arc;

use crate::Machine;
use crate::alarm::{Alarm, AlarmKind};
use crate::auth::Access;
use crate::command::{Command, MemberChange, SpaceChange};
use crate::error::Refusal;
use crate::lease::Leases;
use crate::mvcc::Keyspace;
use crate::quota;
use crate::reply::{Applied, DeleteReply, Event, PutReply, Reply};
use crate::request::{DeleteRequest, KeyRange, PutRequest, TxnRequest};
use crate::revision::{Index, LeaseId, Revision};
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

    pub(crate) fn delete(&mut self, delete: &DeleteRequest) -> DeleteReply {
        let events = self.keyspace.delete(&delete.keys);
        for prev in events.iter().filter_map(|event| event.prev.as_ref()) {
            self.leases.attach(&prev.key, prev.lease, LeaseId::NONE);
        }
        let deleted = events.len() as u64;
        let prev = if delete.prev_kv {
            events
                .iter()
                .filter_map(|event| event.prev.clone())
                .collect()
        } else {
            Vec::new()
        };
        self.events.extend(events);
        DeleteReply { deleted, prev }
    }
}

impl Machine {
    /// Applies the command at `index`.
    ///
    /// # Panics
    /// If `index` is not above [`Machine::applied`]. Applying an entry twice would corrupt the state.
    pub fn apply(&mut self, index: Index, command: Command) -> Applied {
        self.skip_entry(index);
        let mut events = Vec::new();
        let reply = self.authorize_and_run(command, &mut events);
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

    /// Authorizes the command's actor, then runs the command.
    fn authorize_and_run(
        &mut self,
        command: Command,
        events: &mut Vec<Event>,
    ) -> Result<Reply, Refusal> {
        let (actor, command) = match command {
            Command::As { actor, command } => (Some(actor), *command),
            command => (None, command),
        };
        self.authorize(actor.as_ref(), Access::Command(&command))?;
        self.run(command, events)
    }

    fn run(&mut self, command: Command, events: &mut Vec<Event>) -> Result<Reply, Refusal> {
        match command {
            // A log never contains a nested `As`.
            Command::As { command, .. } => self.run(*command, events),
            Command::Put(put) => self.put(&put, events),
            Command::Delete(delete) => self.delete(&delete, events),
            Command::Txn(txn) => self.txn(&txn, events),
            Command::Compact { revision } => self.compact(revision),
            Command::LeaseGrant { id, ttl_seconds } => self.lease_grant(id, ttl_seconds),
            Command::LeaseRevoke { id, term } => self.lease_revoke(id, term, events),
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
        if quota::has_put(&txn.success) || quota::has_put(&txn.failure) {
            let cost = quota::ops_cost(&txn.success).max(quota::ops_cost(&txn.failure));
            self.check_space(cost)?;
        }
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

    fn lease_revoke(
        &mut self,
        id: LeaseId,
        term: u64,
        events: &mut Vec<Event>,
    ) -> Result<Reply, Refusal> {
        self.check_not_corrupt()?;
        if self.leases.get(id).is_none() {
            return Err(Refusal::LeaseNotFound);
        }
        self.leases.check_term(term)?;
        let keys = self.leases.keys(id);
        let mut writes = self.writes(events);
        for key in keys {
            writes.delete(&DeleteRequest {
                keys: KeyRange::single(key),
                prev_kv: false,
            });
        }
        self.keyspace.commit();
        self.leases.remove(id);
        Ok(Reply::LeaseRevoke)
    }

    fn writes<'a>(&'a mut self, events: &'a mut Vec<Event>) -> Writes<'a> {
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

    /// Fails if a NOSPACE alarm is raised or `cost` more bytes would reach the quota.
    fn check_space(&self, cost: u64) -> Result<(), Refusal> {
        let full = self.alarms.any(AlarmKind::NoSpace)
            || (self.quota_bytes != u64::MAX
                && self.size_bytes().saturating_add(cost) >= self.quota_bytes);
        if full { Err(Refusal::NoSpace) } else { Ok(()) }
    }
}
