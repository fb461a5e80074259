//! The wait queue behind locks and elections: keys under a prefix, ordered by create revision.
//! The key layout matches etcd's client-side recipes, which run the same algorithm.

use bytes::{BufMut as _, Bytes, BytesMut};
use store_machine::command::Command;
use store_machine::reply::{EventKind, KeyValue, RangeReply, Reply, TxnOpReply, TxnReply};
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeEnd, RangeRequest, Relation,
    SortOrder, SortTarget, TxnOp, TxnRequest,
};
use store_machine::revision::{LeaseId, Revision};
use store_proto::etcdserverpb::LeaseGrantRequest;
use store_watch::batch::{Batch, SharedEvent};
use store_watch::watcher::WatchSpec;
use tonic::Status;

use super::errors::{ApiError, status};
use super::kv;
use crate::clients::call::Call;
use crate::clients::guard;
use crate::replica::handle::{Consistency, Header, WatchStream, WithHeader};

/// TTL of the lease granted to a caller that supplies none, as in etcd. The server does not renew it.
const LEASE_SECONDS: i64 = 60;

/// Returns the given lease, or grants one if `lease` is 0.
pub(super) async fn lease(call: &Call, lease: i64) -> Result<LeaseId, Status> {
    if lease != 0 {
        return Ok(LeaseId(lease));
    }
    let request = LeaseGrantRequest {
        ttl: LEASE_SECONDS,
        id: 0,
    };
    Ok(LeaseId(
        super::lease::grant(call.clone(), request).await?.id,
    ))
}

/// Returns `<name>/`.
pub(super) fn prefix(name: &[u8]) -> Bytes {
    let mut prefix = BytesMut::with_capacity(name.len() + 1);
    prefix.put_slice(name);
    prefix.put_u8(b'/');
    prefix.freeze()
}

/// Returns `<prefix><lease id in hex>`.
pub(super) fn key(prefix: &[u8], lease: LeaseId) -> Bytes {
    let sign = if lease.0 < 0 { "-" } else { "" };
    let mut key = BytesMut::from(prefix);
    key.put_slice(format!("{sign}{:x}", lease.0.unsigned_abs()).as_bytes());
    key.freeze()
}

/// Compares the key's create revision. Revision 0 tests that the key does not exist.
pub(super) fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        keys: KeyRange::single(key.clone()),
        relation: Relation::Equal,
        target: CompareTarget::Create(revision),
    }
}

pub(super) fn put(key: &Bytes, value: Bytes, lease: LeaseId) -> TxnOp {
    TxnOp::Put(PutRequest {
        key: key.clone(),
        value,
        lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

pub(super) fn get(key: &Bytes) -> TxnOp {
    TxnOp::Range(RangeRequest::latest(KeyRange::single(key.clone())))
}

pub(super) fn delete(key: &Bytes) -> DeleteRequest {
    DeleteRequest {
        keys: KeyRange::single(key.clone()),
        prev_kv: false,
    }
}

/// Builds a request for the oldest key under the prefix.
pub(super) fn oldest_request(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..RangeRequest::latest(prefix_range(prefix))
    }
}

/// The range of all keys under `prefix`, which must end in a slash.
pub(super) fn prefix_range(prefix: &Bytes) -> KeyRange {
    let mut end = BytesMut::from(&prefix[..prefix.len() - 1]);
    end.put_u8(b'/' + 1);
    KeyRange {
        start: prefix.clone(),
        end: RangeEnd::Before(end.freeze()),
    }
}

pub(super) async fn txn(call: &Call, mut txn: TxnRequest) -> Result<(Header, TxnReply), Status> {
    if let Some(guard) = &call.guard {
        guard::check_reads(&**guard, call.handle(), &mut txn).await?;
    }
    let response = kv::propose(call, 0, Command::Txn(txn)).await?;
    match response.body {
        Reply::Txn(reply) => Ok((response.header, reply)),
        other => Err(kv::mismatch("txn", &other)),
    }
}

pub(super) async fn read(
    call: &Call,
    mut range: RangeRequest,
) -> Result<WithHeader<RangeReply>, Status> {
    if let Some(guard) = &call.guard {
        guard.read(&mut range.keys)?;
    }
    let response = call.handle().range(range, Consistency::Linearizable).await;
    response.map_err(status)
}

/// Returns the first pair in the reply to operation number `op`.
pub(super) fn pair(reply: &TxnReply, op: usize) -> Option<&KeyValue> {
    match reply.replies.get(op)? {
        TxnOpReply::Range(range) => range.kvs.first(),
        _ => None,
    }
}

/// Waits until all keys under the prefix that were created at or before `revision` are deleted.
pub(super) async fn wait(call: &Call, prefix: &Bytes, revision: i64) -> Result<(), Status> {
    loop {
        let last = RangeRequest {
            limit: 1,
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Create,
            create_revision_max: revision,
            ..RangeRequest::latest(prefix_range(prefix))
        };
        let response = read(call, last).await?;
        let Some(before) = response.body.kvs.into_iter().next() else {
            return Ok(());
        };
        let start = Revision(response.header.revision.0 + 1);
        let mut watched = EventStream::new(call, KeyRange::single(before.key), start);
        loop {
            let (_, event) = watched.next(call).await?;
            if event.event.kind == EventKind::Delete {
                break;
            }
        }
    }
}

/// A watch that yields one event at a time.
pub(super) struct EventStream {
    stream: WatchStream,
    events: std::collections::VecDeque<(Header, std::sync::Arc<SharedEvent>)>,
}

impl EventStream {
    /// Watches from revision `start`. The preceding read has already checked the caller's permission.
    pub(super) fn new(call: &Call, keys: KeyRange, start: Revision) -> Self {
        let stream = call.handle().watch();
        stream.create(WatchSpec::plain(keys, start));
        Self {
            stream,
            events: std::collections::VecDeque::new(),
        }
    }

    /// Returns the next event with the header of its batch. Safe to cancel: no event is lost.
    pub(super) async fn next(
        &mut self,
        call: &Call,
    ) -> Result<(Header, std::sync::Arc<SharedEvent>), Status> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let batch = tokio::select! {
                biased;
                // Safe to cancel: it stays cancelled.
                () = call.closing.cancelled() => None,
                // Safe to cancel: a batch is either still queued or returned.
                batch = self.stream.next() => batch,
            };
            match batch {
                Some((
                    header,
                    Batch::Events {
                        revision, events, ..
                    },
                )) => {
                    let header = Header { revision, ..header };
                    self.events
                        .extend(events.into_iter().map(|event| (header, event)));
                }
                Some((_, Batch::Compacted { .. } | Batch::Refused { .. })) => {
                    return Err(ApiError::Compacted.into());
                }
                Some(_) => {}
                None => return Err(ApiError::Stopped.into()),
            }
        }
    }
}

/// Deletes a waiter's key on drop, unless [`KeyGuard::disarm`] was called.
pub(super) struct KeyGuard {
    call: Call,
    key: Option<Bytes>,
}

impl KeyGuard {
    pub(super) fn new(call: &Call, key: &Bytes) -> Self {
        Self {
            call: call.clone(),
            key: Some(key.clone()),
        }
    }

    /// Disarms the guard.
    pub(super) fn disarm(mut self) {
        self.key = None;
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        let Some(key) = self.key.take() else { return };
        let call = self.call.clone();
        tokio::spawn(async move {
            // If the delete fails, the key is removed when its lease expires.
            let _ = kv::propose(&call, 0, Command::Delete(delete(&key))).await;
        });
    }
}
