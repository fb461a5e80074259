//! Translates the transactions of `muster config` for a member, and its replies back.
//! They compare only revisions of single keys.

use bytes::Bytes;
use store_machine::reply::{KeyValue, TxnOpReply, TxnReply};
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeEnd, RangeRequest, Relation,
    TxnOp, TxnRequest,
};
use store_machine::revision::LeaseId;
use store_member::input::Read;
use store_proto::etcdserverpb::compare::TargetUnion;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::response_op::Response;
use store_proto::{etcdserverpb as etcd, mvccpb, range};

use crate::agents::context::StoreRequest;

pub(in crate::agents) fn read(prefix: &'static str) -> StoreRequest {
    let keys = KeyRange {
        start: Bytes::from(prefix),
        end: RangeEnd::Before(range::prefix_end(prefix.as_bytes())),
    };
    StoreRequest::Read(Read::Range(RangeRequest::latest(keys)))
}

pub(in crate::agents) fn request(txn: &etcd::TxnRequest) -> StoreRequest {
    let compare = |one: &etcd::Compare| Compare {
        keys: KeyRange::single(one.key.clone()),
        relation: Relation::Equal,
        target: match &one.target_union {
            Some(TargetUnion::CreateRevision(revision)) => CompareTarget::Create(*revision),
            Some(TargetUnion::ModRevision(revision)) => CompareTarget::Mod(*revision),
            other => unreachable!("{other:?}"),
        },
    };
    let operation = |one: &etcd::RequestOp| match one.request.clone() {
        Some(Request::RequestRange(get)) => {
            TxnOp::Range(RangeRequest::latest(KeyRange::single(get.key)))
        }
        Some(Request::RequestDeleteRange(delete)) => TxnOp::Delete(DeleteRequest {
            keys: KeyRange::single(delete.key),
            prev_kv: false,
        }),
        Some(Request::RequestPut(put)) => TxnOp::Put(PutRequest {
            key: put.key,
            value: put.value,
            lease: LeaseId(put.lease),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        }),
        other => unreachable!("{other:?}"),
    };
    StoreRequest::Txn(TxnRequest {
        compare: txn.compare.iter().map(compare).collect(),
        success: txn.success.iter().map(operation).collect(),
        failure: txn.failure.iter().map(operation).collect(),
    })
}

pub(super) fn response(reply: &TxnReply) -> etcd::TxnResponse {
    let pair = |one: &KeyValue| mvccpb::KeyValue {
        key: one.key.clone(),
        create_revision: one.create_revision.0,
        mod_revision: one.mod_revision.0,
        version: one.version,
        value: one.value.clone(),
        lease: one.lease.0,
    };
    let response = |one: &TxnOpReply| etcd::ResponseOp {
        response: match one {
            TxnOpReply::Range(found) => Some(Response::ResponseRange(etcd::RangeResponse {
                kvs: found.kvs.iter().map(pair).collect(),
                ..Default::default()
            })),
            _ => None,
        },
    };
    etcd::TxnResponse {
        header: Some(etcd::ResponseHeader {
            revision: reply.revision.0,
            ..Default::default()
        }),
        succeeded: reply.succeeded,
        responses: reply.replies.iter().map(response).collect(),
    }
}
