//! Clients: their requests, target members and timeouts. Each has one request under way at a time and talks to a member until that
//! one fails it.

use bytes::Bytes;
use store_machine::command::Command;
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeEnd, RangeRequest, Relation,
    TxnOp, TxnRequest,
};
use store_machine::revision::{LeaseId, Revision};
use store_member::response::Consistency;

use crate::history::{History, OpId, OpKind};
use crate::model::all;
use crate::plan::Plan;
use crate::rng::Rng;

/// A client.
#[derive(Debug)]
pub(crate) struct Client {
    /// The member it talks to.
    pub(crate) host: usize,
    pub(crate) waits_for: Option<OpId>,
    /// Its lease, once granted.
    pub(crate) lease: Option<LeaseId>,
}

/// State that all clients share: counters that make each write different from all others.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    leases: i64,
    compacted: i64,
}

impl Workload {
    /// A client's next request. `revision` is the highest any client knows of.
    pub(crate) fn next(
        &mut self,
        plan: &Plan,
        rng: &mut Rng,
        history: &History,
        client: &mut Client,
        revision: i64,
    ) -> OpKind {
        let number = history.ops.len();
        let key = key(rng.below(plan.keys));
        let consistency = if rng.once_in(4) {
            Consistency::Serializable
        } else {
            Consistency::Linearizable
        };
        match rng.below(100) {
            0..36 => {
                let lease = client.lease.filter(|_| rng.once_in(3));
                OpKind::Write(Command::Put(put(plan, key, number, lease, rng.once_in(4))))
            }
            36..44 => OpKind::Write(Command::Delete(delete(key, number, rng.once_in(2)))),
            44..54 => OpKind::Write(Command::Txn(write_txn(plan, rng, key, number, revision))),
            54..60 => OpKind::Txn(read_txn(rng, key, revision), consistency),
            60..80 => OpKind::Range(range(rng, key, revision), consistency),
            80..84 => {
                let wanted = revision - i64::try_from(rng.below(30)).unwrap_or(0);
                if wanted <= self.compacted {
                    return OpKind::Range(RangeRequest::latest(all()), consistency);
                }
                self.compacted = wanted;
                OpKind::Write(Command::Compact {
                    revision: Revision(wanted),
                })
            }
            _ => self.lease(plan, rng, client),
        }
    }

    fn lease(&mut self, plan: &Plan, rng: &mut Rng, client: &mut Client) -> OpKind {
        match client.lease {
            Some(id) if rng.once_in(12) => {
                client.lease = None;
                OpKind::Write(Command::LeaseRevoke { id, term: 0 })
            }
            Some(id) if !rng.once_in(12) => OpKind::KeepAlive(id),
            _ => {
                let (shortest, longest) = plan.ttl_seconds;
                let span = (longest - shortest + 1).unsigned_abs();
                self.leases += 1;
                let id = LeaseId(self.leases);
                client.lease = Some(id);
                OpKind::Write(Command::LeaseGrant {
                    id,
                    ttl_seconds: shortest + i64::try_from(rng.below(span)).unwrap_or(0),
                })
            }
        }
    }
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("k{number}"))
}

fn put(
    plan: &Plan,
    key: Bytes,
    number: usize,
    lease: Option<LeaseId>,
    prev_kv: bool,
) -> PutRequest {
    PutRequest {
        key,
        value: Bytes::from(format!("{number:0width$}", width = plan.value_bytes)),
        lease: lease.unwrap_or(LeaseId::NONE),
        prev_kv,
        ignore_value: false,
        ignore_lease: false,
    }
}

/// Deletes one key, or sometimes all from it on, by a range that no other delete has: its end names the operation.
fn delete(key: Bytes, number: usize, prev_kv: bool) -> DeleteRequest {
    let mut end = if number.is_multiple_of(8) {
        b"l".to_vec()
    } else {
        key.to_vec()
    };
    end.push(0);
    end.extend_from_slice(number.to_string().as_bytes());
    DeleteRequest {
        keys: KeyRange {
            start: key,
            end: RangeEnd::Before(Bytes::from(end)),
        },
        prev_kv,
    }
}

fn compare(rng: &mut Rng, key: Bytes, revision: i64) -> Compare {
    let target = match rng.below(4) {
        0 => CompareTarget::Version(0),
        1 => CompareTarget::Create(revision),
        2 => CompareTarget::Lease(0),
        _ => CompareTarget::Mod(revision - 3),
    };
    let relations = [
        Relation::Equal,
        Relation::NotEqual,
        Relation::Greater,
        Relation::Less,
    ];
    Compare {
        keys: if rng.once_in(4) {
            all()
        } else {
            KeyRange::single(key)
        },
        relation: relations[rng.place(4)],
        target,
    }
}

fn write_txn(plan: &Plan, rng: &mut Rng, key: Bytes, number: usize, revision: i64) -> TxnRequest {
    let other = Bytes::from_static(b"k0");
    let mut success = vec![TxnOp::Put(put(
        plan,
        key.clone(),
        number,
        None,
        rng.once_in(3),
    ))];
    if other != key {
        // Two keys in one revision, so that watchers can be shown half of it.
        success.push(TxnOp::Put(put(plan, other, number, None, false)));
    }
    success.push(TxnOp::Range(RangeRequest::latest(all())));
    let failure = if rng.once_in(2) {
        vec![TxnOp::Delete(delete(key.clone(), number, true))]
    } else {
        vec![TxnOp::Put(put(plan, key.clone(), number, None, false))]
    };
    TxnRequest {
        compare: vec![compare(rng, key, revision)],
        success,
        failure,
    }
}

fn read_txn(rng: &mut Rng, key: Bytes, revision: i64) -> TxnRequest {
    let one = TxnOp::Range(RangeRequest::latest(KeyRange::single(key.clone())));
    TxnRequest {
        compare: vec![compare(rng, key, revision)],
        success: vec![one.clone(), TxnOp::Range(RangeRequest::latest(all()))],
        failure: vec![one],
    }
}

fn range(rng: &mut Rng, key: Bytes, revision: i64) -> RangeRequest {
    let keys = if rng.once_in(3) {
        all()
    } else {
        KeyRange::single(key)
    };
    let mut range = RangeRequest::latest(keys);
    if rng.once_in(6) {
        let back = i64::try_from(rng.below(20)).unwrap_or(0);
        range.revision = Revision((revision + 2 - back).max(1));
    }
    if rng.once_in(6) {
        range.limit = 2;
    }
    range
}
