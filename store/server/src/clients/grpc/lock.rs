//! The `Lock` service.
//! A lock is held through a key, until the key is deleted or its lease expires.

use store_machine::command::Command;
use store_machine::request::{KeyRange, RangeRequest, TxnOp, TxnRequest};
use store_proto::v3lockpb as pb;
use tonic::Status;

use super::errors::ApiError;
use super::{kv, translate, wait_queue};
use crate::clients::call::Call;

/// Returns once the caller holds the lock. Cancelling the call removes the caller from the queue.
pub(crate) async fn lock(call: Call, request: pb::LockRequest) -> Result<pb::LockResponse, Status> {
    let lease = wait_queue::lease(&call, request.lease).await?;
    let prefix = wait_queue::prefix(&request.name);
    let key = wait_queue::key(&prefix, lease);
    let owner = || TxnOp::Range(wait_queue::oldest_request(&prefix));
    let claim = wait_queue::KeyGuard::new(&call, &key);
    let txn = TxnRequest {
        compare: vec![wait_queue::created_at(&key, 0)],
        success: vec![wait_queue::put(&key, bytes::Bytes::new(), lease), owner()],
        failure: vec![wait_queue::get(&key), owner()],
    };
    let (header, reply) = match wait_queue::txn(&call, txn).await {
        Ok(claimed) => claimed,
        Err(refused) => {
            // The transaction failed, so there is no key to delete.
            claim.disarm();
            return Err(refused);
        }
    };
    let own = if reply.succeeded {
        header.revision.0
    } else {
        wait_queue::pair(&reply, 0).map_or(0, |pair| pair.create_revision.0)
    };
    let holds = wait_queue::pair(&reply, 1).is_none_or(|owner| owner.create_revision.0 == own);
    let header = if holds {
        header
    } else {
        wait_queue::wait(&call, &prefix, own - 1).await?;
        // The lease may have expired during the wait.
        let recheck = RangeRequest::latest(KeyRange::single(key.clone()));
        let response = wait_queue::read(&call, recheck).await?;
        if response.body.kvs.is_empty() {
            return Err(ApiError::SessionExpired.into());
        }
        response.header
    };
    claim.disarm();
    Ok(pb::LockResponse {
        header: Some(translate::header(header)),
        key,
    })
}

/// Deletes the lock key without checking its owner, as etcd does.
pub(crate) async fn unlock(
    call: Call,
    request: pb::UnlockRequest,
) -> Result<pb::UnlockResponse, Status> {
    if request.key.is_empty() {
        return Err(ApiError::EmptyKey.into());
    }
    let delete = Command::Delete(wait_queue::delete(&request.key));
    let response = kv::propose(&call, 0, delete).await?;
    Ok(pb::UnlockResponse {
        header: Some(translate::header(response.header)),
    })
}
