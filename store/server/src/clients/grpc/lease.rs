//! Leases over gRPC, as etcd's service has them.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::Pin;

use futures::{Stream, StreamExt as _};
use prost::Message as _;
use store_machine::command::Command;
use store_machine::reply::Reply;
use store_machine::revision::LeaseId;
use store_proto::etcdserverpb as pb;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;

use super::errors::{ApiError, status};
use super::stream::Messages;
use super::{kv, translate};
use crate::clients::call::Call;
use crate::replica::handle::{Answer, Failure, Renewal};

/// Longest time to live, in seconds: etcd's own bound, some 285 years.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Renewals of one stream that may be under way at once; answers keep the order of the requests.
/// 64: enough to fill a turn of the driver from one stream, little enough to hold back a flood.
const RENEWALS_MAX: usize = 64;

pub(crate) async fn grant(
    call: Call,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    if request.ttl > TTL_SECONDS_MAX {
        return Err(ApiError::LeaseTtlTooLarge.into());
    }
    let grant = call.handle().lease_grant(LeaseId(request.id), request.ttl);
    let answer = grant.await.map_err(status)?;
    match answer.body {
        Reply::LeaseGrant { id, ttl_seconds } => Ok(pb::LeaseGrantResponse {
            header: Some(translate::header(answer.header)),
            id: id.0,
            ttl: ttl_seconds,
            error: String::new(),
        }),
        other => Err(kv::mismatch("lease grant", &other)),
    }
}

pub(crate) async fn revoke(
    call: Call,
    request: pb::LeaseRevokeRequest,
) -> Result<pb::LeaseRevokeResponse, Status> {
    let command = Command::LeaseRevoke {
        id: LeaseId(request.id),
        // A client decided, not a leader's clock.
        term: 0,
    };
    let answer = kv::propose(&call, request.encoded_len(), command).await?;
    Ok(pb::LeaseRevokeResponse {
        header: Some(translate::header(answer.header)),
    })
}

/// The renewals of one stream.
struct Renewals {
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
    /// Ids of leases and the answers about them, in the order in which they were asked for.
    awaited: VecDeque<(i64, Renewal)>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    /// There are no more requests: the client has said all, or this ends the stream behind the answers on their way.
    said: Option<Result<(), Status>>,
}

pub(crate) async fn keep_alive(
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send {
    let renewals = Renewals {
        closing: Box::pin(call.closing.clone().cancelled_owned()),
        call,
        requests,
        awaited: VecDeque::new(),
        said: None,
    };
    // In a box: it is moved with each answer, and would stand in the stream twice.
    futures::stream::unfold(Some(Box::new(renewals)), async |renewals| {
        let mut renewals = renewals?;
        let answer = renewals.next().await?;
        // An error is the last there is to say.
        let renewals = answer.is_ok().then_some(renewals);
        Some((answer, renewals))
    })
}

impl Renewals {
    /// The next answer.
    async fn next(&mut self) -> Option<Result<pb::LeaseKeepAliveResponse, Status>> {
        loop {
            if self.awaited.is_empty()
                && let Some(said) = self.said.take()
            {
                return said.err().map(Err);
            }
            let listens = self.said.is_none() && self.awaited.len() < RENEWALS_MAX;
            tokio::select! {
                biased;
                // Safe to cancel: it stays cancelled.
                () = &mut self.closing => return Some(Err(ApiError::Stopped.into())),
                // Safe to cancel: a request half read stays with the stream of requests.
                request = self.requests.next(), if listens => {
                    self.said = match request {
                        Some(request) => self.ask(request).await.err().map(Err),
                        None => Some(Ok(())),
                    };
                }
                // Safe to cancel: an answer stays first until it is there.
                (id, answer) = first(&mut self.awaited) => {
                    return Some(answer.map_err(status).map(|answer| pb::LeaseKeepAliveResponse {
                        header: Some(translate::header(answer.header)),
                        id,
                        // 0: the lease is gone, which is no error.
                        ttl: answer.body,
                    }));
                }
            }
        }
    }

    /// Asks for one renewal.
    async fn ask(
        &mut self,
        request: Result<pb::LeaseKeepAliveRequest, Status>,
    ) -> Result<(), Status> {
        let id = request?.id;
        let of_message = self.call.message().await?;
        let call = of_message.as_ref().unwrap_or(&self.call);
        let awaited = call.handle().renewal(LeaseId(id)).await.map_err(status)?;
        self.awaited.push_back((id, awaited));
        Ok(())
    }
}

/// The answer that comes first; waits for ever where none is awaited.
async fn first(awaited: &mut VecDeque<(i64, Renewal)>) -> (i64, Result<Answer<i64>, Failure>) {
    let Some((id, answer)) = awaited.front_mut() else {
        return pending().await;
    };
    let answer = answer.await;
    let id = *id;
    awaited.pop_front();
    (id, answer)
}

pub(crate) async fn time_to_live(
    call: Call,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let id = LeaseId(request.id);
    let question = call.handle().lease_time_to_live(id, request.keys);
    let answer = question.await.map_err(status)?;
    let header = Some(translate::header(answer.header));
    Ok(match answer.body {
        Some(life) => pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: life.remaining_seconds,
            granted_ttl: life.granted_seconds,
            keys: life.keys,
        },
        None => pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: -1,
            ..Default::default()
        },
    })
}

pub(crate) async fn leases(
    call: Call,
    _request: pb::LeaseLeasesRequest,
) -> Result<pb::LeaseLeasesResponse, Status> {
    let answer = call.handle().leases().await.map_err(status)?;
    Ok(pb::LeaseLeasesResponse {
        header: Some(translate::header(answer.header)),
        leases: answer
            .body
            .into_iter()
            .map(|id| pb::LeaseStatus { id: id.0 })
            .collect(),
    })
}
