//! Builders for the comparisons and operations of transactions, and accessors for their responses.
//! `link.rs` sends the requests.

use bytes::Bytes;
use store_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::response_op::Response;
use store_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse,
};
use store_proto::mvccpb::KeyValue;

use crate::mirror::KeyRange;

pub type Comparison = Compare;
pub type Operation = RequestOp;

/// The key does not exist.
pub fn absent(key: impl AsRef<[u8]>) -> Comparison {
    created_at(key, 0)
}

/// The key was created at that revision and not deleted since.
pub fn created_at(key: impl AsRef<[u8]>, revision: i64) -> Comparison {
    compare(
        &KeyRange::key(key.as_ref()),
        CompareTarget::Create,
        TargetUnion::CreateRevision(revision),
    )
}

/// The key was last changed at `revision`; 0 means that it does not exist.
pub fn modified_at(key: impl AsRef<[u8]>, revision: i64) -> Comparison {
    compare(
        &KeyRange::key(key.as_ref()),
        CompareTarget::Mod,
        TargetUnion::ModRevision(revision),
    )
}

/// There is no key in the range.
pub fn empty(range: &KeyRange) -> Comparison {
    compare(range, CompareTarget::Create, TargetUnion::CreateRevision(0))
}

fn compare(range: &KeyRange, target: CompareTarget, operand: TargetUnion) -> Comparison {
    let (key, range_end) = range.to_wire();
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.into(),
        range_end: range_end.into(),
        target_union: Some(operand),
    }
}

/// A `lease` of 0 means no lease.
pub fn put(key: impl AsRef<[u8]>, value: impl Into<Bytes>, lease: i64) -> Operation {
    operation(Request::RequestPut(PutRequest {
        key: Bytes::copy_from_slice(key.as_ref()),
        value: value.into(),
        lease,
        ..PutRequest::default()
    }))
}

pub fn delete(key: impl AsRef<[u8]>) -> Operation {
    operation(Request::RequestDeleteRange(DeleteRangeRequest {
        key: Bytes::copy_from_slice(key.as_ref()),
        ..DeleteRangeRequest::default()
    }))
}

pub fn get(range: &KeyRange) -> Operation {
    operation(Request::RequestRange(read(range)))
}

/// Reads up to `limit` keys without their values; 0 means no limit.
pub fn get_keys(range: &KeyRange, limit: i64) -> Operation {
    operation(Request::RequestRange(RangeRequest {
        keys_only: true,
        limit,
        ..read(range)
    }))
}

pub fn get_key(key: impl AsRef<[u8]>) -> Operation {
    get(&KeyRange::key(key.as_ref()))
}

const fn operation(request: Request) -> Operation {
    Operation {
        request: Some(request),
    }
}

pub fn read(range: &KeyRange) -> RangeRequest {
    let (key, range_end) = range.to_wire();
    RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..RangeRequest::default()
    }
}

pub fn txn(
    conditions: impl Into<Vec<Comparison>>,
    then: impl Into<Vec<Operation>>,
    otherwise: impl Into<Vec<Operation>>,
) -> TxnRequest {
    TxnRequest {
        compare: conditions.into(),
        success: then.into(),
        failure: otherwise.into(),
    }
}

/// The response to operation `at`, if that was a read.
pub fn range_of(response: &TxnResponse, at: usize) -> Option<&RangeResponse> {
    match response.responses.get(at)?.response.as_ref()? {
        Response::ResponseRange(range) => Some(range),
        _ => None,
    }
}

/// The keys read by operation `at`.
pub fn kvs_of(response: &TxnResponse, at: usize) -> &[KeyValue] {
    range_of(response, at).map_or(&[], |range| &range.kvs)
}

/// The first key read by operation `at`.
pub fn key_of(response: &TxnResponse, at: usize) -> Option<&KeyValue> {
    range_of(response, at)?.kvs.first()
}

pub fn revision_of(response: &TxnResponse) -> i64 {
    response.header.unwrap_or_default().revision
}
