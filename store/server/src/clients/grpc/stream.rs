//! Streaming gRPC calls, implemented directly on the HTTP/2 stream.
//! Unary calls are in `unary.rs`.

mod paced;
mod requests;
mod responses;

use std::future::{Future, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::{Either, FutureExt as _};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use hyper::body::Incoming;
use prost::Message;
use tonic::Status;

pub(crate) use self::paced::Paced;
use self::requests::RequestStream;
pub(crate) use self::responses::ResponseStream;
use super::errors::ApiError;
use super::metadata::{self, Precondition};
use super::method::{Kind, Method};
use super::services::StreamMessage;
use super::stats::{MessageCount, StreamStats};
use super::unary::{GRPC, decode, message_bytes};
use crate::clients::api::Api;
use crate::clients::auth::Admission;
use crate::clients::body::Body;
use crate::clients::call::Call;
use crate::clients::leader_loss::LeaderLoss;

/// Decoded requests of a stream, independent of the transport.
pub(crate) type Messages<M> = BoxStream<'static, Result<M, Status>>;

/// Serves a bidirectional streaming call. `open` receives the request stream.
pub(crate) async fn bidi<C, M, A, S, F>(
    api: Arc<Api>,
    method: Method,
    request: Request<Incoming>,
    open: impl FnOnce(C, Messages<M>) -> F + Send,
) -> Response<Body>
where
    C: From<Call> + Send,
    M: Message + Default + Send + 'static,
    A: StreamMessage,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = S> + Send,
{
    let (stats, precondition, call) = match begin(&api, method, &request).await {
        Ok(started) => started,
        Err(refused) => return *refused,
    };
    let requests = RequestStream::new(
        request.into_body(),
        Arc::clone(&api),
        stats.request_counter(),
    );
    let responses = open(call.into(), requests.boxed()).await;
    stream_response(
        &api,
        method,
        require_leader(precondition, api.leader_loss.clone(), responses),
        stats,
    )
}

/// Serves a server-streaming call.
pub(crate) async fn server<C, M, A, S, F>(
    api: Arc<Api>,
    method: Method,
    request: Request<Incoming>,
    open: impl FnOnce(C, M) -> F + Send,
) -> Response<Body>
where
    C: From<Call> + Send,
    M: Message + Default + Send + 'static,
    A: StreamMessage,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<S, Status>> + Send,
{
    let (mut stats, precondition, call) = match begin(&api, method, &request).await {
        Ok(started) => started,
        Err(refused) => return *refused,
    };
    let opened = async {
        let bytes_max = api.limits.receive_bytes_max;
        let (message, _) = message_bytes(request.into_body(), &api.account, bytes_max).await?;
        stats
            .request_counter()
            .received(MessageCount::one(message.len()));
        open(call.into(), decode(message)?).await
    };
    match opened.await {
        Ok(responses) => stream_response(
            &api,
            method,
            require_leader(precondition, api.leader_loss.clone(), responses),
            stats,
        ),
        Err(status) => {
            stats.record_status(status.code());
            status.into_http()
        }
    }
}

fn stream_response<A: StreamMessage>(
    api: &Api,
    method: Method,
    responses: impl Stream<Item = Result<A, Status>> + Send + 'static,
    stats: StreamStats,
) -> Response<Body> {
    let responses = Paced::new(Box::pin(responses), Arc::clone(&api.account));
    let mut responses = ResponseStream::new(responses, stats);
    responses.is_subscription = method.kind() == Kind::BidiStream;
    let mut response = Response::new(Body::Stream(Box::new(responses)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// If the client requires a leader, ends the stream with `no leader` after a long time without one.
pub(crate) fn require_leader<T, S>(
    precondition: Precondition,
    leader_loss: LeaderLoss,
    responses: S,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static
where
    T: Send + 'static,
    S: Stream<Item = Result<T, Status>> + Send + 'static,
{
    match precondition {
        Precondition::None => Either::Left(responses),
        Precondition::Leader => {
            let missed = Box::pin(leader_loss.wait()).into_stream();
            let missed = missed.map(|()| Err(Status::from(ApiError::NoLeader)));
            // The merged stream ends as soon as either input ends.
            let mut ended = false;
            let both = stream::select(
                responses.map(Some).chain(stream::iter([None])),
                missed.map(Some).chain(stream::iter([None])),
            );
            Either::Right(
                both.take_while(move |response| {
                    let has_more = !ended && response.is_some();
                    ended |= !matches!(response, Some(Ok(_)));
                    ready(has_more)
                })
                .filter_map(ready),
            )
        }
    }
}

/// Counts the call, checks its metadata and authenticates it. The error is the complete response.
async fn begin(
    api: &Arc<Api>,
    method: Method,
    request: &Request<Incoming>,
) -> Result<(StreamStats, Precondition, Call), Box<Response<Body>>> {
    let mut stats = StreamStats::new(&api.call_stats, method);
    let checked = match metadata::precondition(request.headers()) {
        Ok(precondition) => precondition.check(api).await.map(|()| precondition),
        Err(status) => Err(status),
    };
    let admission = Admission::check(api, method, request.headers(), request.extensions());
    let admitted = match checked {
        Ok(precondition) => match admission.call(api, method).await {
            Ok(call) => Ok((precondition, call)),
            Err(refused) => Err(refused.into()),
        },
        Err(status) => Err(status),
    };
    match admitted {
        Ok((precondition, call)) => Ok((stats, precondition, call)),
        Err(status) => {
            stats.record_status(status.code());
            Err(Box::new(status.into_http()))
        }
    }
}

/// Counts a call and fails it immediately with `status`.
pub(crate) fn refuse(api: &Api, method: Method, status: &Status) -> Response<Body> {
    let counters = api.call_stats.for_method(method);
    counters.started.fetch_add(1, Relaxed);
    counters.handled[status.code() as usize].fetch_add(1, Relaxed);
    debug_assert_ne!(status.code(), tonic::Code::Ok);
    status.clone().into_http()
}
