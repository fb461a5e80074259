//! The gRPC side of the client port. `services.rs` maps methods to handlers.
//!
//! Uses wire types and the [`Handle`](crate::replica::handle::Handle), never raft or the disk.

pub(crate) mod auth;
pub(crate) mod cluster;
mod downgrade;
pub(crate) mod election;
pub(crate) mod errors;
mod gzip;
mod health;
pub(crate) mod kv;
pub(crate) mod large;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod metadata;
pub(crate) mod method;
mod range_stream;
pub(crate) mod reflection;
pub(crate) mod services;
pub(crate) mod snapshot;
pub(crate) mod stats;
mod stopwatch;
pub(crate) mod stream;
pub(crate) mod translate;
pub(crate) mod txn;
pub(crate) mod unary;
mod wait_queue;
pub(crate) mod watch;

use std::future::{Future, ready};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream};
use http::{Request, Response};
use hyper::body::Incoming;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_proto::etcdserverpb as pb;
use tonic::Status;

use self::large::Budgeted;
use self::method::Method;
use self::reflection::Reflection;
use self::services::{CallTransport, StreamMessage};
use self::stream::{Messages, bidi, refuse, server};
use self::txn::{nesting, op_limit};
use self::unary::{Codec, Encoded, decode, encode_body, unary, unary_with_codec};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::call::Call;
use crate::clients::{catch_up, guard};

const RANGE: Codec<pb::RangeRequest, large::RangeResult> = Codec {
    decode: |_, message| decode(message),
    unreserved_bytes: large::RangeResult::unreserved_bytes,
    encode: range_body,
};

const TXN: Codec<pb::TxnRequest, Budgeted<pb::TxnResponse>> = Codec {
    decode: |api, message| {
        op_limit::check(&message, api.limits.txn_ops_max)?;
        nesting::decode(message)
    },
    unreserved_bytes: Budgeted::unreserved_bytes,
    encode: Budgeted::into_body,
};

/// Serves one gRPC request.
pub(crate) fn serve(
    api: Arc<Api>,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<Body>> {
    let method = Method::from_path(request.uri().path());
    if let Some(status) = guard::refusal(&api, method) {
        return match method {
            Some(method) => ready(refuse(&api, method, &status)).boxed(),
            None => ready(status.into_http()).boxed(),
        };
    }
    match method {
        Some(method) if !api.handle.has_caught_up() => Box::pin(async move {
            match catch_up::admit(&api, method, request.headers()).await {
                Ok(()) => dispatch(api, Some(method), request).await,
                Err(status) => refuse(&api, method, &status),
            }
        }),
        method => dispatch(api, method, request),
    }
}

/// Range, Put and Txn bypass `services::serve`, whose future is as large as that of the largest method.
fn dispatch(
    api: Arc<Api>,
    method: Option<Method>,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<Body>> {
    match method {
        Some(method) if api.handle.is_learner() && !method.allowed_on_learner() => {
            let status = errors::ApiError::NotSupportedForLearner.into();
            ready(refuse(&api, method, &status)).boxed()
        }
        Some(method @ Method::Range) => {
            unary_with_codec(api, method, request, large::range, RANGE).boxed()
        }
        Some(method @ Method::Put) => unary(api, method, request, kv::put).boxed(),
        Some(method @ Method::Txn) => unary_with_codec(api, method, request, kv::txn, TXN).boxed(),
        Some(method) => {
            let transport = GrpcCall {
                api,
                method,
                request,
            };
            services::serve(transport, method).boxed()
        }
        None if api.reflection.is_some() && Reflection::serves(request.uri().path()) => {
            Box::pin(async move {
                match &api.reflection {
                    Some(reflection) => reflection.serve(request).await,
                    None => Status::unimplemented("no reflection").into_http(),
                }
            })
        }
        None => {
            let path = request.uri().path();
            ready(Status::unimplemented(format!("unknown method {path}")).into_http()).boxed()
        }
    }
}

/// Returns the body of a range response and the message length.
fn range_body(mut ranged: large::RangeResult) -> Result<Encoded, Status> {
    let reservation = ranged.take_reservation();
    let (body, bytes) = match ranged.into_encoding()? {
        large::RangeEncoding::Whole(response) => encode_body(&response),
        large::RangeEncoding::Chunks(writing, bytes) => (Body::Chunks(writing), bytes),
    };
    Ok((body.holding(reservation), bytes))
}

struct GrpcCall {
    api: Arc<Api>,
    method: Method,
    request: Request<Incoming>,
}

impl CallTransport for GrpcCall {
    async fn unary<C, M, R, F>(self, serve: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<R, Status>> + Send,
    {
        unary(self.api, self.method, self.request, serve).await
    }

    async fn budgeted<C, M, R, F>(self, serve: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<Budgeted<R>, Status>> + Send,
    {
        let codec = Codec {
            decode: |_, message| decode(message),
            unreserved_bytes: Budgeted::unreserved_bytes,
            encode: Budgeted::into_body,
        };
        unary_with_codec(self.api, self.method, self.request, serve, codec).await
    }

    async fn range(self) -> Response<Body> {
        unary_with_codec(self.api, self.method, self.request, large::range, RANGE).await
    }

    async fn server<C, M, A, S, F>(self, open: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send + 'static,
        A: StreamMessage,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send,
    {
        server(self.api, self.method, self.request, open).await
    }

    async fn bidi<C, M, A, S, F>(
        self,
        open: impl FnOnce(C, Messages<M>) -> F + Send,
    ) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send + 'static,
        A: StreamMessage,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = S> + Send,
    {
        bidi(self.api, self.method, self.request, open).await
    }
}
