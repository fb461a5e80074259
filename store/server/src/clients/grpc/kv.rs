//! The `KV` service: put, delete, transaction and compact.
//! Range reads are in `large.rs`.

use prost::Message;
use store_machine::command::Command;
use store_machine::reply::{Reply, TxnReply};
use store_machine::request::{TxnOp, TxnRequest};
use store_machine::revision::Revision;
use store_proto::etcdserverpb as pb;
use tonic::Status;

use super::errors::{ApiError, status};
use super::large::{self, Budgeted};
use super::{translate, txn};
use crate::clients::api::Api;
use crate::clients::call::Call;
use crate::clients::guard;
use crate::replica::handle::{Consistency, WithHeader};

pub(crate) async fn put(call: Call, request: pb::PutRequest) -> Result<pb::PutResponse, Status> {
    let bytes = request.encoded_len();
    let request = translate::put_request(request)?;
    let response = propose(&call, bytes, Command::Put(request)).await?;
    let header = translate::header(response.header);
    match response.body {
        Reply::Put(reply) => Ok(translate::put_response(header, reply)),
        other => Err(mismatch("put", &other)),
    }
}

pub(crate) async fn delete_range(
    call: Call,
    request: pb::DeleteRangeRequest,
) -> Result<Budgeted<pb::DeleteRangeResponse>, Status> {
    let bytes = request.encoded_len();
    let request = translate::delete_request(request)?;
    let reservation = if request.prev_kv {
        let as_txn = TxnRequest {
            success: vec![TxnOp::Delete(request.clone())],
            ..TxnRequest::default()
        };
        large::admit(&call, &as_txn).await?
    } else {
        None
    };
    let result = propose(&call, bytes, Command::Delete(request)).await?;
    let header = translate::header(result.header);
    match result.body {
        Reply::Delete(reply) => {
            let response = translate::delete_response(header, reply);
            Ok(Budgeted::new(response, reservation))
        }
        other => Err(mismatch("delete", &other)),
    }
}

pub(crate) async fn txn(
    call: Call,
    request: pb::TxnRequest,
) -> Result<Budgeted<pb::TxnResponse>, Status> {
    let bytes = request.encoded_len();
    let route = txn::route(&request);
    let mut request = txn::txn_request(request, call.limits.txn_ops_max)?;
    if let Some(guard) = &call.guard {
        // Boxed so that this path does not enlarge the future of every transaction.
        Box::pin(guard::check_reads(&**guard, call.handle(), &mut request)).await?;
    }
    let reservation = large::admit(&call, &request).await?;
    let (header, reply): (_, TxnReply) = match route {
        txn::Route::Propose => {
            let result = propose(&call, bytes, Command::Txn(request)).await?;
            match result.body {
                Reply::Txn(reply) => (result.header, reply),
                other => return Err(mismatch("txn", &other)),
            }
        }
        txn::Route::ReadLinearizable | txn::Route::ReadSerializable => {
            let consistency = consistency(route == txn::Route::ReadSerializable);
            let read = call.handle().read_txn(request, consistency);
            let result = read.await.map_err(status)?;
            (result.header, result.body)
        }
    };
    let response = txn::txn_response(translate::header(header), reply);
    Ok(Budgeted::new(response, reservation))
}

/// Ignores `physical`, which asks to wait until the space is freed. A compaction takes effect for all readers once it
/// is applied, and memory is freed in the background.
pub(crate) async fn compact(
    call: Call,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Status> {
    let revision = Revision(request.revision);
    let response = propose(&call, request.encoded_len(), Command::Compact { revision }).await?;
    Ok(pb::CompactionResponse {
        header: Some(translate::header(response.header)),
    })
}

/// Returns the consistency level of a range read. Learners serve only serializable reads.
pub(crate) fn range_consistency(api: &Api, serializable: bool) -> Result<Consistency, ApiError> {
    if !serializable && api.handle.is_learner() {
        return Err(ApiError::NotSupportedForLearner);
    }
    Ok(consistency(serializable))
}

pub(crate) fn consistency(serializable: bool) -> Consistency {
    if serializable {
        Consistency::Serializable
    } else {
        Consistency::Linearizable
    }
}

/// Proposes a command, unless its request size `bytes` exceeds the limit.
pub(crate) async fn propose(
    call: &Call,
    bytes: usize,
    command: Command,
) -> Result<WithHeader<Reply>, Status> {
    if bytes > call.limits.request_bytes_max {
        return Err(ApiError::RequestTooLarge.into());
    }
    if let Some(guard) = &call.guard {
        // Boxed so that this rare path does not enlarge the future of every write.
        return Box::pin(guard::propose(&**guard, call.handle(), command)).await;
    }
    call.handle().propose(command).await.map_err(status)
}

/// Reports a reply of the wrong type. This is a bug, so its status differs from all refusals.
pub(crate) fn mismatch(command: &str, reply: &Reply) -> Status {
    tracing::error!(command, ?reply, "reply type does not match the command");
    Status::internal("muster: reply type does not match the command")
}
