//! The `Lease` service.
//! Keep-alive streams pipeline their renewals and respond in request order.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::Pin;

use futures::{Stream, StreamExt as _};
use prost::Message as _;
use store_machine::command::Command;
use store_machine::reply::Reply;
use store_machine::request::KeyRange;
use store_machine::revision::LeaseId;
use store_proto::etcdserverpb as pb;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;

use super::errors::{ApiError, status};
use super::stream::Messages;
use super::{kv, translate};
use crate::clients::call::Call;
use crate::clients::guard;
use crate::replica::handle::{Failure, Renewal, WithHeader};

/// etcd's maximum TTL, about 285 years.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Maximum renewals in flight per stream. 64 lets one stream fill a driver turn, but still throttles a flood.
const RENEWALS_MAX: usize = 64;

pub(crate) async fn grant(
    call: Call,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    if request.ttl > TTL_SECONDS_MAX {
        return Err(ApiError::LeaseTtlTooLarge.into());
    }
    let mut id = LeaseId(request.id);
    if let Some(guard) = &call.guard {
        guard.grant(call.handle(), request.ttl).await?;
        id = guard.own_lease(id);
    }
    let grant = call.handle().lease_grant(id, request.ttl);
    let response = grant.await.map_err(status)?;
    match response.body {
        Reply::LeaseGrant { id, ttl_seconds } => Ok(pb::LeaseGrantResponse {
            header: Some(translate::header(response.header)),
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
        // Term 0 marks a revocation by a client, as opposed to an expiry.
        term: 0,
    };
    let response = kv::propose(&call, request.encoded_len(), command).await?;
    Ok(pb::LeaseRevokeResponse {
        header: Some(translate::header(response.header)),
    })
}

/// The renewals of one stream.
struct Renewals {
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
    /// Lease ids and their pending responses, in request order.
    in_flight: VecDeque<(i64, Renewal)>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Set when the request stream has ended or failed. An error is sent after the pending responses.
    requests_ended: Option<Result<(), Status>>,
}

pub(crate) async fn keep_alive(
    call: Call,
    requests: Messages<pb::LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send {
    let renewals = Renewals {
        closing: Box::pin(call.closing.clone().cancelled_owned()),
        call,
        requests,
        in_flight: VecDeque::new(),
        requests_ended: None,
    };
    // Boxed because the state is moved for each response and would be stored twice in the stream.
    futures::stream::unfold(Some(Box::new(renewals)), async |renewals| {
        let mut renewals = renewals?;
        let response = renewals.next().await?;
        // An error ends the stream.
        let renewals = response.is_ok().then_some(renewals);
        Some((response, renewals))
    })
}

impl Renewals {
    async fn next(&mut self) -> Option<Result<pb::LeaseKeepAliveResponse, Status>> {
        loop {
            if self.in_flight.is_empty()
                && let Some(requests_ended) = self.requests_ended.take()
            {
                return requests_ended.err().map(Err);
            }
            let listens = self.requests_ended.is_none() && self.in_flight.len() < RENEWALS_MAX;
            tokio::select! {
                biased;
                // Safe to cancel: a renewal stays in the queue until it completes.
                (id, response) = wait_oldest(&mut self.in_flight) => {
                    return Some(response.map_err(status).map(|response| pb::LeaseKeepAliveResponse {
                        header: Some(translate::header(response.header)),
                        id,
                        // A TTL of 0 means that the lease does not exist. This is not an error.
                        ttl: response.body,
                    }));
                }
                // Safe to cancel: a partly read request stays in the request stream.
                request = self.requests.next(), if listens => {
                    self.requests_ended = match request {
                        Some(request) => self.submit(request).await.err().map(Err),
                        None => Some(Ok(())),
                    };
                }
                // Safe to cancel: it stays cancelled.
                () = &mut self.closing => return Some(Err(ApiError::Stopped.into())),
            }
        }
    }

    /// Submits one renewal.
    async fn submit(
        &mut self,
        request: Result<pb::LeaseKeepAliveRequest, Status>,
    ) -> Result<(), Status> {
        let id = request?.id;
        let message_call = self.call.message().await?;
        let call = message_call.as_ref().unwrap_or(&self.call);
        if let Some(guard) = &call.guard {
            guard.renew(call.handle(), LeaseId(id)).await?;
        }
        let in_flight = call.handle().renewal(LeaseId(id)).map_err(status)?;
        self.in_flight.push_back((id, in_flight));
        Ok(())
    }
}

/// Waits for the oldest pending renewal. Never completes if the queue is empty.
async fn wait_oldest(
    in_flight: &mut VecDeque<(i64, Renewal)>,
) -> (i64, Result<WithHeader<i64>, Failure>) {
    let Some((id, response)) = in_flight.front_mut() else {
        return pending().await;
    };
    let response = response.await;
    let id = *id;
    in_flight.pop_front();
    (id, response)
}

pub(crate) async fn time_to_live(
    call: Call,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let mut id = LeaseId(request.id);
    let query = call.handle().lease_time_to_live(id, request.keys);
    let mut response = query.await.map_err(status)?;
    if let Some(guard) = &call.guard {
        // A restarted client looks for its lease under the id that it requested.
        if response.body.is_none() || !guard::sees_lease(&call, id) {
            id = guard.own_lease(id);
            let query = call.handle().lease_time_to_live(id, request.keys);
            response = query.await.map_err(status)?;
        }
        if let Some(lease) = &mut response.body {
            let keys = &mut lease.keys;
            keys.retain(|key| guard.read(&mut KeyRange::single(key.clone())).is_ok());
        }
    }
    let header = Some(translate::header(response.header));
    Ok(match response.body {
        Some(lease_ttl) => pb::LeaseTimeToLiveResponse {
            header,
            id: id.0,
            ttl: lease_ttl.remaining_seconds,
            granted_ttl: lease_ttl.granted_seconds,
            keys: lease_ttl.keys,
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
    let response = call.handle().leases().await.map_err(status)?;
    Ok(pb::LeaseLeasesResponse {
        header: Some(translate::header(response.header)),
        leases: response
            .body
            .into_iter()
            .filter(|id| guard::sees_lease(&call, *id))
            .map(|id| pb::LeaseStatus { id: id.0 })
            .collect(),
    })
}
