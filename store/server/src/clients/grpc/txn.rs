//! Converts and validates transactions: operation limits, field checks, duplicate keys.
//!
//! The rules are etcd's. Sizes are bounded by the request limit and the depth by
//! `nesting.rs`, so recursion here is safe.

pub(crate) mod nesting;
pub(crate) mod op_limit;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};
use store_machine::reply::{TxnOpReply, TxnReply};
use store_machine::request::{
    Compare, CompareTarget, KeyRange, RangeEnd, Relation, TxnOp, TxnRequest,
};
use store_machine::revision::Revision;
use store_proto::etcdserverpb as pb;

use super::errors::ApiError;
use super::translate;

/// How a transaction must be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// May write or contains a nested transaction, so it goes through the log.
    Propose,
    /// Read-only, with at least one linearizable range, or with comparisons and no operation.
    ReadLinearizable,
    /// Read-only, and all ranges are serializable.
    ReadSerializable,
}

/// Chooses the route from the wire message, because conversion drops the `serializable` flags.
pub(crate) fn route(request: &pb::TxnRequest) -> Route {
    // Only a range can accept stale data. etcd answers a bare comparison from the local state, which may be out of date.
    let has_operation = !request.success.is_empty() || !request.failure.is_empty();
    if !has_operation && !request.compare.is_empty() {
        return Route::ReadLinearizable;
    }
    let mut route = Route::ReadSerializable;
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(pb::request_op::Request::RequestRange(range)) => {
                if !range.serializable {
                    route = Route::ReadLinearizable;
                }
            }
            _ => return Route::Propose,
        }
    }
    route
}

/// Validates and converts a transaction. `ops_max` is the value of `--max-txn-ops`.
pub(crate) fn txn_request(request: pb::TxnRequest, ops_max: usize) -> Result<TxnRequest, ApiError> {
    let request = translate_txn(request, ops_max)?;
    write_set(&request.success)?;
    write_set(&request.failure)?;
    Ok(request)
}

fn translate_txn(request: pb::TxnRequest, ops_max: usize) -> Result<TxnRequest, ApiError> {
    let ops = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    let Some(ops_left) = ops_max.checked_sub(ops) else {
        return Err(ApiError::TooManyOps);
    };
    let branch = |ops: Vec<pb::RequestOp>| -> Result<Vec<TxnOp>, ApiError> {
        ops.into_iter().map(|op| txn_op(op, ops_left)).collect()
    };
    Ok(TxnRequest {
        compare: request
            .compare
            .into_iter()
            .map(compare)
            .collect::<Result<_, _>>()?,
        success: branch(request.success)?,
        failure: branch(request.failure)?,
    })
}

fn txn_op(op: pb::RequestOp, ops_max: usize) -> Result<TxnOp, ApiError> {
    use pb::request_op::Request;
    Ok(match op.request {
        Some(Request::RequestRange(range)) => TxnOp::Range(translate::range_request(range)?),
        Some(Request::RequestPut(put)) => TxnOp::Put(translate::put_request(put)?),
        Some(Request::RequestDeleteRange(delete)) => {
            TxnOp::Delete(translate::delete_request(delete)?)
        }
        Some(Request::RequestTxn(txn)) => TxnOp::Txn(translate_txn(txn, ops_max)?),
        // etcd returns the same error for an empty operation.
        None => return Err(ApiError::KeyNotFound),
    })
}

fn compare(compare: pb::Compare) -> Result<Compare, ApiError> {
    use pb::compare::{CompareResult, CompareTarget as Target, TargetUnion};
    if compare.key.is_empty() {
        return Err(ApiError::EmptyKey);
    }
    let relation = match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => Relation::Equal,
        Ok(CompareResult::Greater) => Relation::Greater,
        Ok(CompareResult::Less) => Relation::Less,
        Ok(CompareResult::NotEqual) => Relation::NotEqual,
        Err(_) => return Err(ApiError::InvalidCompare),
    };
    let target = Target::try_from(compare.target).map_err(|_| ApiError::InvalidCompare)?;
    // A value that does not match the target type counts as zero or empty.
    let target = match (target, compare.target_union) {
        (Target::Version, Some(TargetUnion::Version(operand))) => CompareTarget::Version(operand),
        (Target::Version, _) => CompareTarget::Version(0),
        (Target::Create, Some(TargetUnion::CreateRevision(operand))) => {
            CompareTarget::Create(operand)
        }
        (Target::Create, _) => CompareTarget::Create(0),
        (Target::Mod, Some(TargetUnion::ModRevision(operand))) => CompareTarget::Mod(operand),
        (Target::Mod, _) => CompareTarget::Mod(0),
        (Target::Value, Some(TargetUnion::Value(operand))) => CompareTarget::Value(operand),
        (Target::Value, _) => CompareTarget::Value(Bytes::new()),
        (Target::Lease, Some(TargetUnion::Lease(operand))) => CompareTarget::Lease(operand),
        (Target::Lease, _) => CompareTarget::Lease(0),
    };
    Ok(Compare {
        keys: translate::key_range(compare.key, compare.range_end),
        relation,
        target,
    })
}

/// The keys a branch writes, to find a key that would be written twice in one revision.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    deletes: Deletes,
}

/// Collects the keys that one branch writes.
///
/// # Errors
/// A key is put, and also put or deleted by another operation of the branch. Deletes may overlap, and so may the two
/// branches of a nested transaction, since only one runs. Because of its search order, etcd also accepts a put in one
/// nested transaction and a delete of that key in a later one. That is rejected here: a revision changes each key at
/// most once.
fn write_set(ops: &[TxnOp]) -> Result<WriteSet, ApiError> {
    let mut all = WriteSet::default();
    for op in ops {
        match op {
            TxnOp::Range(_) => {}
            TxnOp::Put(put) => all.add_put(put.key.clone())?,
            TxnOp::Delete(delete) => {
                if let Some((start, end)) = bounds(&delete.keys) {
                    all.add_delete(start, end)?;
                }
            }
            TxnOp::Txn(txn) => {
                let mut inner = write_set(&txn.success)?;
                let failure = write_set(&txn.failure)?;
                inner.puts.extend(failure.puts);
                for (start, end) in failure.deletes.0 {
                    inner.deletes.insert(start, end);
                }
                for (start, end) in &inner.deletes.0 {
                    all.check_delete(start, end.as_ref())?;
                }
                for key in inner.puts {
                    all.add_put(key)?;
                }
                for (start, end) in inner.deletes.0 {
                    all.deletes.insert(start, end);
                }
            }
        }
    }
    Ok(all)
}

impl WriteSet {
    fn add_put(&mut self, key: Bytes) -> Result<(), ApiError> {
        if self.deletes.contains(&key) || !self.puts.insert(key) {
            return Err(ApiError::DuplicateKey);
        }
        Ok(())
    }

    fn check_delete(&self, start: &Bytes, end: Option<&Bytes>) -> Result<(), ApiError> {
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        match self
            .puts
            .range::<Bytes, _>((Bound::Included(start), end))
            .next()
        {
            Some(_) => Err(ApiError::DuplicateKey),
            None => Ok(()),
        }
    }

    fn add_delete(&mut self, start: Bytes, end: Option<Bytes>) -> Result<(), ApiError> {
        self.check_delete(&start, end.as_ref())?;
        self.deletes.insert(start, end);
        Ok(())
    }
}

/// Returns the inclusive start and the exclusive end (`None` if unbounded). Returns `None` for an empty range.
fn bounds(keys: &KeyRange) -> Option<(Bytes, Option<Bytes>)> {
    let start = keys.start.clone();
    match &keys.end {
        RangeEnd::Single => {
            let mut end = BytesMut::with_capacity(start.len() + 1);
            end.put_slice(&start);
            end.put_u8(0);
            Some((start, Some(end.freeze())))
        }
        RangeEnd::Open => Some((start, None)),
        RangeEnd::Before(end) if *end > start => Some((start, Some(end.clone()))),
        RangeEnd::Before(_) => None,
    }
}

/// Disjoint ranges, as a map from start to end (`None` = open). A lookup is one tree search, however many operations a
/// hostile transaction holds.
#[derive(Default)]
struct Deletes(BTreeMap<Bytes, Option<Bytes>>);

impl Deletes {
    fn contains(&self, key: &Bytes) -> bool {
        self.0
            .range::<Bytes, _>(..=key)
            .next_back()
            .is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    fn insert(&mut self, mut start: Bytes, mut end: Option<Bytes>) {
        // Merge every range that touches the new one, from last to first.
        while let Some((from, to)) = self
            .0
            .range::<Bytes, _>((
                Bound::Unbounded,
                end.as_ref().map_or(Bound::Unbounded, Bound::Included),
            ))
            .next_back()
        {
            if to.as_ref().is_some_and(|to| *to < start) {
                break;
            }
            end = match (end, to) {
                (Some(end), Some(to)) => Some(end.max(to.clone())),
                _ => None,
            };
            let from = from.clone();
            self.0.remove(&from);
            start = start.min(from);
        }
        self.0.insert(start, end);
    }
}

pub(crate) fn txn_response(header: pb::ResponseHeader, reply: TxnReply) -> pb::TxnResponse {
    let after = reply.revision;
    let before = if has_writes(&reply.replies) {
        Revision(after.0 - 1)
    } else {
        after
    };
    let mut seen = HeaderRevisions { now: before, after };
    pb::TxnResponse {
        header: Some(header),
        succeeded: reply.succeeded,
        responses: seen.responses(reply.replies),
    }
}

/// Whether the transaction created a revision.
fn has_writes(replies: &[TxnOpReply]) -> bool {
    replies.iter().any(|reply| match reply {
        TxnOpReply::Range(_) => false,
        TxnOpReply::Put(_) => true,
        TxnOpReply::Delete(reply) => reply.deleted > 0,
        TxnOpReply::Txn(reply) => has_writes(&reply.replies),
    })
}

/// Tracks the revision for each operation's header: the old one until the first write, then the new one. A nested
/// transaction gets an empty header, as in etcd.
struct HeaderRevisions {
    now: Revision,
    after: Revision,
}

impl HeaderRevisions {
    fn responses(&mut self, replies: Vec<TxnOpReply>) -> Vec<pb::ResponseOp> {
        let response = |reply| pb::ResponseOp {
            response: Some(self.response(reply)),
        };
        replies.into_iter().map(response).collect()
    }

    fn response(&mut self, reply: TxnOpReply) -> pb::response_op::Response {
        use pb::response_op::Response;
        if !matches!(reply, TxnOpReply::Txn(_)) && has_writes(std::slice::from_ref(&reply)) {
            self.now = self.after;
        }
        let header = translate::inner_header(self.now);
        match reply {
            TxnOpReply::Range(reply) => {
                Response::ResponseRange(translate::range_response(header, reply))
            }
            TxnOpReply::Put(reply) => Response::ResponsePut(translate::put_response(header, reply)),
            TxnOpReply::Delete(reply) => {
                Response::ResponseDeleteRange(translate::delete_response(header, reply))
            }
            TxnOpReply::Txn(reply) => Response::ResponseTxn(pb::TxnResponse {
                header: Some(pb::ResponseHeader::default()),
                succeeded: reply.succeeded,
                responses: self.responses(reply.replies),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
