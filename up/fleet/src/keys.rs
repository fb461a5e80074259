//! Reads and writes the fleet's keys in this host's member of the store.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::fleet::{
    HOSTS_PREFIX, Host, HostStatus, INVITATIONS_PREFIX, PREFIX, Role, SETTINGS_KEY, STATUS_PREFIX,
    Settings,
};
use serde::{Deserialize, Serialize};
use store_machine::command::Command;
use store_machine::reply::{KeyValue, Reply};
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeRequest, Relation, TxnOp,
    TxnRequest,
};
use store_machine::revision::LeaseId;
use store_server::replica::handle::{Consistency, Failure, Handle};

use crate::admission::Invitation;
use crate::message::Problem;
use crate::worker::Leases;
pub(crate) use crate::worker::below;

/// Followed by the host's name in lower case; the value is a [`Removal`]. Versions that do not know it leave it alone.
pub(crate) const REMOVALS_PREFIX: &str = "/muster/fleet/removed/";

/// Kept until a later removal finds none of its invitations in the store.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Removal {
    pub(crate) version: u32,
    /// The ids of the invitations that existed when the host was removed.
    pub(crate) invitations: Vec<String>,
}

/// All of the fleet's keys at one revision.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) revision: i64,
    pub(crate) hosts: Vec<Host>,
    pub(crate) statuses: BTreeMap<String, HostStatus>,
    pub(crate) invitations: Vec<Invitation>,
    /// By key.
    pub(crate) removals: BTreeMap<String, Removal>,
    pub(crate) settings: Settings,
    /// The revision of each key's last change.
    changed: BTreeMap<String, i64>,
}

impl Stored {
    /// Fails if an entry of the table cannot be read: its host must not look removed.
    pub(crate) async fn read(handle: &Handle, consistency: Consistency) -> Result<Self, Problem> {
        let read = handle
            .range(RangeRequest::latest(below(PREFIX)), consistency)
            .await?;
        Self::parse(read.header.revision.0, &read.body.kvs)
    }

    pub(crate) fn parse(revision: i64, pairs: &[KeyValue]) -> Result<Self, Problem> {
        let mut stored = Self {
            revision,
            ..Self::default()
        };
        for pair in pairs {
            let key = String::from_utf8_lossy(&pair.key).into_owned();
            if key.starts_with(HOSTS_PREFIX) {
                let host = Host::from_json(&pair.value).filter(|host| host.key() == key);
                let damaged = || {
                    Problem::new(format!("the key {key:?} does not describe a host"))
                        .hint("restore its value, or delete it")
                };
                stored.hosts.push(host.ok_or_else(damaged)?);
            } else if let Some(name) = key.strip_prefix(STATUS_PREFIX) {
                let status = serde_json::from_slice(&pair.value).unwrap_or_default();
                stored.statuses.insert(name.to_owned(), status);
            } else if key.starts_with(INVITATIONS_PREFIX) {
                stored
                    .invitations
                    .extend(serde_json::from_slice(&pair.value));
            } else if key.starts_with(REMOVALS_PREFIX) {
                if let Ok(removal) = serde_json::from_slice(&pair.value) {
                    stored.removals.insert(key.clone(), removal);
                }
            } else if key == SETTINGS_KEY {
                let settings = serde_json::from_slice(&pair.value).ok();
                let damaged = || {
                    Problem::new(format!("the key {key} does not hold the fleet's settings"))
                        .hint("delete it")
                };
                stored.settings = settings
                    .filter(|one: &Settings| matches!(one.voters, 3 | 5))
                    .ok_or_else(damaged)?;
            }
            stored.changed.insert(key, pair.mod_revision.0);
        }
        Ok(stored)
    }

    /// The revision of a key's last change; 0 if it is absent.
    pub(crate) fn changed_at(&self, key: &str) -> i64 {
        self.changed.get(key).copied().unwrap_or(0)
    }

    /// The condition that a key is as it was read, or still absent.
    pub(crate) fn unchanged(&self, key: &str) -> Compare {
        Compare {
            keys: single(key),
            relation: Relation::Equal,
            target: CompareTarget::Mod(self.changed_at(key)),
        }
    }

    /// The condition that no host was added or changed since the read.
    pub(crate) fn no_later_host(&self) -> Compare {
        Compare {
            keys: below(HOSTS_PREFIX),
            relation: Relation::Less,
            target: CompareTarget::Mod(self.revision + 1),
        }
    }

    pub(crate) fn is_silent(&self, host: &Host) -> bool {
        self.statuses
            .get(&host.name)
            .is_some_and(|status| status.silent_since.is_some())
    }
}

pub(crate) fn single(key: &str) -> KeyRange {
    KeyRange::single(Bytes::from(key.to_owned()))
}

pub(crate) fn status_key(name: &str) -> String {
    format!("{STATUS_PREFIX}{name}")
}

pub(crate) fn invitation_key(id: &str) -> String {
    format!("{INVITATIONS_PREFIX}{id}")
}

pub(crate) fn put(key: String, value: &impl Serialize) -> TxnOp {
    TxnOp::Put(PutRequest {
        key: key.into(),
        value: serde_json::to_vec(value).unwrap_or_default().into(),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

pub(crate) const fn delete(keys: KeyRange) -> TxnOp {
    TxnOp::Delete(DeleteRequest {
        keys,
        prev_kv: false,
    })
}

/// Returns whether the conditions held.
pub(crate) async fn write(
    handle: &Handle,
    compare: Vec<Compare>,
    success: Vec<TxnOp>,
) -> Result<bool, Problem> {
    let txn = TxnRequest {
        compare,
        success,
        failure: Vec::new(),
    };
    let reply = handle.propose(Command::Txn(txn)).await?.body;
    Ok(matches!(reply, Reply::Txn(reply) if reply.succeeded))
}

/// Deletes a host's records now instead of after their time to live.
pub(crate) async fn revoke_records(handle: &Handle, host: &Host) -> Result<(), Problem> {
    let agent = RangeRequest::latest(single(&format!("/muster/agents/{}", host.name)));
    let agent = handle.range(agent, Consistency::Linearizable).await?.body;
    let mut leases = Vec::from_iter(agent.kvs.iter().map(|pair| pair.lease));
    if host.role == Role::Worker {
        let all = handle.leases().await?.body.into_iter();
        leases.extend(all.filter(|id| Leases::of(host).contains(*id)));
    }
    for id in leases {
        // The lease may have expired meanwhile.
        let _ = handle.propose(Command::LeaseRevoke { id, term: 0 }).await;
    }
    Ok(())
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => Self::new(format!("the store refuses: {refusal}")),
            Failure::Forbidden(reason) => {
                Self::temporary(format!("the store refuses for now: {reason:?}"))
            }
            Failure::TooManyRequests => Self::temporary("the store is overloaded"),
            Failure::Stopped => Self::temporary("the store is stopping"),
            Failure::NoLeader | Failure::LeaderChanged | Failure::TimedOut => no_majority(),
        }
    }
}

pub(crate) fn no_majority() -> Problem {
    let problem = Problem {
        lacks_majority: true,
        ..Problem::temporary("no majority of the voters answers")
    };
    problem.hint(
        "`muster status` names the silent ones; if that fails or they are lost for good, run `muster recover`",
    )
}
