//! The `Election` service.
//! The leader publishes a value, and stays leader until it resigns or its lease expires.

use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use store_machine::reply::EventKind;
use store_machine::request::{KeyRange, RangeRequest, TxnOp, TxnRequest};
use store_machine::revision::{LeaseId, Revision};
use store_proto::etcdserverpb::ResponseHeader;
use store_proto::v3electionpb as pb;
use store_watch::batch::SharedEvent;
use tonic::Status;

use super::errors::ApiError;
use super::{translate, wait_queue};
use crate::clients::call::Call;
use crate::replica::handle::Header;

/// Returns once the caller is the leader. Cancelling the call withdraws the candidacy.
pub(crate) async fn campaign(
    call: Call,
    request: pb::CampaignRequest,
) -> Result<pb::CampaignResponse, Status> {
    let lease = wait_queue::lease(&call, request.lease).await?;
    let prefix = wait_queue::prefix(&request.name);
    let key = wait_queue::key(&prefix, lease);
    let claim = wait_queue::KeyGuard::new(&call, &key);
    let txn = TxnRequest {
        compare: vec![wait_queue::created_at(&key, 0)],
        success: vec![wait_queue::put(&key, request.value.clone(), lease)],
        failure: vec![wait_queue::get(&key)],
    };
    let (header, reply) = match wait_queue::txn(&call, txn).await {
        Ok(claimed) => claimed,
        Err(refused) => {
            // The transaction failed, so there is no key to delete.
            claim.disarm();
            return Err(refused);
        }
    };
    let mut rev = header.revision.0;
    if let Some(pair) = wait_queue::pair(&reply, 0) {
        rev = pair.create_revision.0;
        if pair.value != request.value {
            announce(&call, &key, rev, request.value, lease).await?;
        }
    }
    wait_queue::wait(&call, &prefix, rev - 1).await?;
    // The lease may have expired during the wait, and the next candidate then leads. etcd does not check this.
    let recheck = RangeRequest::latest(KeyRange::single(key.clone()));
    let own = wait_queue::read(&call, recheck).await?.body.kvs.pop();
    // A key with another revision belongs to a later campaign, and must stay.
    claim.disarm();
    if own.is_none_or(|pair| pair.create_revision.0 != rev) {
        return Err(ApiError::SessionExpired.into());
    }
    Ok(pb::CampaignResponse {
        header: Some(translate::header(header)),
        leader: Some(pb::LeaderKey {
            name: request.name,
            key,
            rev,
            lease: lease.0,
        }),
    })
}

/// Updates the leader's value.
pub(crate) async fn proclaim(
    call: Call,
    request: pb::ProclaimRequest,
) -> Result<pb::ProclaimResponse, Status> {
    let leader = request.leader.ok_or(ApiError::LeaderMissing)?;
    let lease = wait_queue::lease(&call, leader.lease).await?;
    let header = announce(&call, &leader.key, leader.rev, request.value, lease).await?;
    Ok(pb::ProclaimResponse { header })
}

async fn announce(
    call: &Call,
    key: &Bytes,
    rev: i64,
    value: Bytes,
    lease: LeaseId,
) -> Result<Option<ResponseHeader>, Status> {
    let announced = if_leading(call, key, rev, wait_queue::put(key, value, lease)).await?;
    let (header, leads) = announced;
    if leads {
        Ok(Some(header))
    } else {
        Err(ApiError::NotElected.into())
    }
}

/// Runs `op` if the key's create revision is still `rev`.
async fn if_leading(
    call: &Call,
    key: &Bytes,
    rev: i64,
    op: TxnOp,
) -> Result<(ResponseHeader, bool), Status> {
    if key.is_empty() {
        return Err(ApiError::EmptyKey.into());
    }
    let txn = TxnRequest {
        compare: vec![wait_queue::created_at(key, rev)],
        success: vec![op],
        failure: Vec::new(),
    };
    let (header, reply) = wait_queue::txn(call, txn).await?;
    Ok((translate::header(header), reply.succeeded))
}

/// Gives up leadership. Also succeeds if the caller is no longer the leader.
pub(crate) async fn resign(
    call: Call,
    request: pb::ResignRequest,
) -> Result<pb::ResignResponse, Status> {
    let leader = request.leader.ok_or(ApiError::LeaderMissing)?;
    let delete = TxnOp::Delete(wait_queue::delete(&leader.key));
    let (header, _) = if_leading(&call, &leader.key, leader.rev, delete).await?;
    Ok(pb::ResignResponse {
        header: Some(header),
    })
}

pub(crate) async fn leader(
    call: Call,
    request: pb::LeaderRequest,
) -> Result<pb::LeaderResponse, Status> {
    let first = wait_queue::oldest_request(&wait_queue::prefix(&request.name));
    let response = wait_queue::read(&call, first).await?;
    let pair = response.body.kvs.into_iter().next();
    Ok(pb::LeaderResponse {
        header: Some(translate::header(response.header)),
        kv: Some(translate::key_value(
            pair.ok_or(ApiError::NoElectionLeader)?,
        )),
    })
}

/// State of one `Observe` stream.
struct Observer {
    call: Call,
    prefix: Bytes,
    state: ObserveState,
    ended: bool,
}

enum ObserveState {
    /// The current leader must be looked up.
    Lookup,
    /// There is no leader. Watches the prefix for the first candidate.
    Empty(wait_queue::EventStream),
    /// Watches the leader's key.
    Leader(wait_queue::EventStream),
}

/// Streams the current leader's value and every later change.
pub(crate) async fn observe(
    call: Call,
    request: pb::LeaderRequest,
) -> Result<impl Stream<Item = Result<pb::LeaderResponse, Status>> + Send, Status> {
    let mut observer = Observer {
        prefix: wait_queue::prefix(&request.name),
        call,
        state: ObserveState::Lookup,
        ended: false,
    };
    // Read first, so that a caller without permission fails immediately.
    let first = observer.read_leader().await?;
    let state = (observer, first);
    Ok(futures::stream::unfold(
        state,
        async |(mut observer, first)| {
            if observer.ended {
                return None;
            }
            let response = match first {
                Some(first) => Ok(first),
                None => observer.next().await,
            };
            observer.ended = response.is_err();
            Some((response, (observer, None)))
        },
    ))
}

impl Observer {
    /// Reads the current leader and starts a watch at the next revision.
    async fn read_leader(&mut self) -> Result<Option<pb::LeaderResponse>, Status> {
        let response =
            wait_queue::read(&self.call, wait_queue::oldest_request(&self.prefix)).await?;
        let next = Revision(response.header.revision.0 + 1);
        let Some(pair) = response.body.kvs.into_iter().next() else {
            let keys = wait_queue::prefix_range(&self.prefix);
            self.state = ObserveState::Empty(wait_queue::EventStream::new(&self.call, keys, next));
            return Ok(None);
        };
        let keys = KeyRange::single(pair.key.clone());
        self.state = ObserveState::Leader(wait_queue::EventStream::new(&self.call, keys, next));
        Ok(Some(pb::LeaderResponse {
            header: Some(translate::header(response.header)),
            kv: Some(translate::key_value(pair)),
        }))
    }

    async fn next(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            let (leader, (header, event)) = match &mut self.state {
                ObserveState::Lookup => {
                    if let Some(response) = self.read_leader().await? {
                        return Ok(response);
                    }
                    continue;
                }
                ObserveState::Empty(watched) => (false, watched.next(&self.call).await?),
                ObserveState::Leader(watched) => (true, watched.next(&self.call).await?),
            };
            match (leader, event.event.kind) {
                (true, EventKind::Put) => return Ok(response(header, &event)),
                // The first candidate appeared, or the leader's key was deleted.
                (false, EventKind::Put) | (true, EventKind::Delete) => {
                    self.state = ObserveState::Lookup;
                }
                (false, EventKind::Delete) => {}
            }
        }
    }
}

fn response(header: Header, event: &Arc<SharedEvent>) -> pb::LeaderResponse {
    pb::LeaderResponse {
        header: Some(translate::header(header)),
        kv: Some(translate::key_value(event.event.kv.clone())),
    }
}
