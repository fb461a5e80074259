//! The leader keeps the records of a host that answers it, but whose registrator does not reach the store, as behind a
//! firewall or a delay in one direction. Requests take the leader's direction, so the host still serves them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use catalog::agent::{self, STALE_AFTER, STALE_KEPT};
use catalog::grant;
use catalog::record::Record;
use store_machine::reply::KeyValue;
use store_machine::request::{Compare, CompareTarget, PutRequest, RangeRequest, Relation, TxnOp};
use store_machine::revision::LeaseId;
use store_server::replica::handle::{Consistency, Handle};

use crate::keys;
use crate::message::Problem;

/// The time and the revision at which the leader first heard that a host is cut off.
#[derive(Clone, Copy)]
pub(crate) struct CutOff {
    pub(crate) since: Instant,
    pub(crate) revision: i64,
}

/// What `muster hosts` shows for a host that has been cut off for this long.
pub(crate) fn problem(duration: Duration) -> Option<String> {
    let effect = match duration {
        _ if duration < STALE_AFTER => return None,
        _ if duration < STALE_KEPT => "are not updated",
        _ => "expire",
    };
    Some(format!(
        "its registrator does not reach the store, so its records {effect}"
    ))
}

/// Renews the leases of these hosts' records, and marks the statuses of their registrators as stale.
pub(crate) async fn keep(handle: &Handle, mut hosts: Vec<(&str, CutOff)>) -> Result<(), Problem> {
    hosts.retain(|(_, cut_off)| cut_off.since.elapsed() < STALE_KEPT);
    if hosts.is_empty() {
        return Ok(());
    }
    let read = |range| handle.range(RangeRequest::latest(range), Consistency::Serializable);
    let names = Vec::from_iter(hosts.iter().map(|(name, _)| *name));
    let records = read(keys::below(grant::RECORDS)).await?.body.kvs;
    let own = records
        .iter()
        .filter(|pair| is_record_of(&names, &pair.key, &pair.value));
    for id in BTreeSet::from_iter(own.map(|pair| pair.lease)) {
        renew_if_due(handle, id).await?;
    }
    for (name, cut_off) in hosts {
        for status in read(keys::single(&agent::registrator_key(name)))
            .await?
            .body
            .kvs
        {
            // The records may be below another prefix.
            renew_if_due(handle, status.lease).await?;
            // A later status is from a new session.
            if status.mod_revision.0 <= cut_off.revision && cut_off.since.elapsed() >= STALE_AFTER {
                mark_stale(handle, name, status).await?;
            }
        }
    }
    Ok(())
}

/// Waits until less than half of the TTL is left, because a new registrator learns from that that the old one has ended.
async fn renew_if_due(handle: &Handle, id: LeaseId) -> Result<(), Problem> {
    let found = handle.lease_time_to_live(id, false).await?.body;
    if found.is_some_and(|lease| lease.remaining_seconds < lease.granted_seconds / 2) {
        handle.lease_keep_alive(id).await?;
    }
    Ok(())
}

async fn mark_stale(handle: &Handle, name: &str, status: KeyValue) -> Result<(), Problem> {
    let Some(value) = agent::as_stale(&status.value) else {
        return Ok(());
    };
    let unchanged = Compare {
        keys: keys::single(&agent::registrator_key(name)),
        relation: Relation::Equal,
        target: CompareTarget::Mod(status.mod_revision.0),
    };
    let put = TxnOp::Put(PutRequest {
        key: status.key,
        value: value.into(),
        lease: status.lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    });
    keys::write(handle, vec![unchanged], vec![put])
        .await
        .map(drop)
}

/// Whether a key below [`grant::RECORDS`] describes an instance on one of these nodes.
#[must_use]
pub fn is_record_of(nodes: &[&str], key: &[u8], value: &[u8]) -> bool {
    if let Ok(record) = Record::from_json(value) {
        return nodes.contains(&record.node.as_str());
    }
    // The layout `registrator` has the node only in its keys, which end in `/NODE:CONTAINER:PORT`.
    let key = String::from_utf8_lossy(key);
    nodes.iter().any(|node| key.contains(&format!("/{node}:")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_the_layout_registrator_belongs_to_the_node_in_its_id() {
        let is_own = |key: &str| is_record_of(&["h1"], key.as_bytes(), b"10.0.0.1:80");
        assert!(is_own("/services/web/h1:web-1:80"));
        assert!(!is_own("/services/web/h11:h1:80"));
        assert!(!is_own("/services/h1/oh1:web-1:80"));
    }

    #[test]
    fn a_short_gap_between_sessions_is_no_problem() {
        let after = |seconds| problem(Duration::from_secs(seconds));
        assert_eq!(after(9), None);
        assert!(after(10).unwrap().ends_with("are not updated"));
        assert!(after(300).unwrap().ends_with("expire"));
    }
}
