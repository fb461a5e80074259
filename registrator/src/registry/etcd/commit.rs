//! Runs the agent's transactions, guarded by the revision of each key and by the presence key.
//! If the store rejects some writes of a transaction, the others are still made.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_client::{Compare, CompareOp, PutOptions, Txn as StoreTxn, TxnOp, TxnOpResponse};
use store_client::failure::{self, Class};
use tokio::time::timeout;

use super::{CALL_TIMEOUT, EtcdSession, call, read_keys, stored_key};
use crate::decide::agent::{Input, Token};
use crate::decide::plan::{Txn, Write};
use crate::registry::RegistryError;
use crate::registry::backend::Outcome;

impl EtcdSession {
    /// Whether the last response of a failed transaction shows that the presence key is no longer ours.
    fn is_replaced(&self, responses: &[TxnOpResponse]) -> bool {
        let Some(revision) = self.presence_revision else {
            return false;
        };
        let Some(TxnOpResponse::Get(found)) = responses.last() else {
            return false;
        };
        found
            .kvs()
            .first()
            .is_none_or(|kv| kv.mod_revision() != revision)
    }
}

pub(super) async fn commit(session: Arc<EtcdSession>, token: Token, txn: Txn) -> Outcome {
    match write(&session, token, txn.clone()).await {
        Err(RegistryError::Rejected(reason)) => commit_allowed(&session, token, txn, reason).await,
        outcome => outcome,
    }
}

/// Makes the writes of a rejected transaction one by one. A key whose new value is rejected is deleted, because its old
/// value may lack a protection that the container has now.
async fn commit_allowed(session: &EtcdSession, token: Token, txn: Txn, reason: String) -> Outcome {
    let mut has_changed = false;
    for one in &txn.writes {
        let removal = Write {
            value: None,
            ..one.clone()
        };
        let choices = [
            (txn.writes.len() > 1).then(|| one.clone()),
            (one.guard != 0).then_some(removal),
        ];
        for choice in choices.into_iter().flatten() {
            match write(
                session,
                token,
                Txn {
                    writes: vec![choice],
                },
            )
            .await
            {
                Err(RegistryError::Rejected(_)) => {}
                outcome => {
                    has_changed |= !matches!(outcome?, Input::CommitFailed { .. });
                    break;
                }
            }
        }
    }
    if !has_changed {
        return Ok(Input::CommitFailed { token, reason });
    }
    // The agent learns the result as from a conflict, and repeats only the rejected writes.
    let keys = Vec::from_iter(txn.writes.iter().map(|one| one.key.clone().into_bytes()));
    let stored = read_keys(&session.client, session.lease.id, keys.iter()).await?;
    let mut stored = BTreeMap::from_iter(stored);
    let actual = txn.writes.into_iter().map(|one| {
        let found = stored.remove(&one.key);
        (one.key, found)
    });
    Ok(Input::Conflicted {
        token,
        actual: actual.collect(),
    })
}

/// Runs one transaction, and keeps [`OwnKeys`] from taking it for another client's.
async fn write(session: &EtcdSession, token: Token, txn: Txn) -> Outcome {
    session.own_keys.begin(&txn);
    let outcome = send(session, token, &txn).await;
    let revision = match &outcome {
        Ok(Input::Committed { revision, .. }) => Some(*revision),
        _ => None,
    };
    session.own_keys.end(&txn, revision);
    outcome
}

async fn send(session: &EtcdSession, token: Token, txn: &Txn) -> Outcome {
    let lease = session.lease.id;
    let mut compares = Vec::with_capacity(txn.writes.len() + 1);
    let mut writes = Vec::with_capacity(txn.writes.len());
    let mut reads = Vec::with_capacity(txn.writes.len() + 1);
    for write in &txn.writes {
        let key = write.key.as_bytes();
        compares.push(Compare::mod_revision(key, CompareOp::Equal, write.guard));
        writes.push(match &write.value {
            Some(value) => {
                let options = PutOptions::new().with_lease(lease);
                TxnOp::put(key, value.as_bytes(), Some(options))
            }
            None => TxnOp::delete(key, None),
        });
        reads.push(TxnOp::get(key, None));
    }
    if let Some(revision) = session.presence_revision {
        compares.push(session.presence.guard(revision));
        reads.push(TxnOp::get(session.presence.key(), None));
    }
    let request = StoreTxn::new()
        .when(compares)
        .and_then(writes)
        .or_else(reads);
    let mut kv = session.client.kv_client();
    match timeout(CALL_TIMEOUT, kv.txn(request)).await {
        Ok(Ok(response)) if response.succeeded() => Ok(Input::Committed {
            token,
            revision: response
                .header()
                .map_or(0, etcd_client::ResponseHeader::revision),
        }),
        Ok(Ok(response)) if session.is_replaced(&response.op_responses()) => {
            Err(RegistryError::TakenOver)
        }
        Ok(Ok(response)) => {
            let keys = txn.writes.iter().map(|write| write.key.clone());
            let actual = keys
                .zip(response.op_responses())
                .map(|(key, response)| (key, stored_key(&response, lease)))
                .collect();
            Ok(Input::Conflicted { token, actual })
        }
        Ok(Err(error)) if failure::is_restriction(&error) => {
            Err(RegistryError::Rejected(failure::describe(&error)))
        }
        Ok(Err(error)) => {
            let mut reason = failure::describe(&error);
            if failure::is_denial(&error) {
                reason = format!("{reason}: {}", call::write_grant(txn));
            }
            match failure::classify(&error) {
                Class::Unreachable | Class::LeaseGone => Err(RegistryError::Failed(reason)),
                Class::Busy | Class::Forbidden | Class::Refused => {
                    Ok(Input::CommitFailed { token, reason })
                }
            }
        }
        Err(_) => Err(RegistryError::Timeout("transaction")),
    }
}
