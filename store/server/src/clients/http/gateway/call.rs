//! One gateway call.
//! Decodes the JSON request, runs the gRPC handler and encodes the response as JSON.

use std::future::{Future, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Code, Status};

use super::head::Deadline;
use super::objects::Objects;
use super::{chunks, http_status, malformed, status_response, text};
use crate::clients::api::Api;
use crate::clients::auth::Admission;
use crate::clients::body::Body;
use crate::clients::body_reader;
use crate::clients::budget::{Account, Reservation};
use crate::clients::call::Call;
use crate::clients::grpc::large::{self, Budgeted, RangeResult};
use crate::clients::grpc::metadata::{self, Precondition};
use crate::clients::grpc::method::Method;
use crate::clients::grpc::services::{CallTransport, StreamMessage};
use crate::clients::grpc::stats::{MessageCount, StreamStats};
use crate::clients::grpc::stream::{Messages, Paced, require_leader};
use crate::clients::grpc::txn::{nesting, op_limit};
use crate::clients::grpc::unary::reserve_response;
use crate::clients::http::{JSON, json, json_with_reservation, response};
use crate::clients::spans::FinalStatus;
use crate::clients::upload::Upload;

/// The name under which the gateway forwards the gRPC content type.
const OF_GRPC: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// A request message and its memory.
type Decoded<M> = (M, Option<Reservation>);

pub(super) struct GatewayCall {
    pub(super) api: Arc<Api>,
    pub(super) method: Method,
    pub(super) deadline: Deadline,
    pub(super) request: Request<Upload>,
}

/// One line of a streamed response: a message or the final error.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Line<'t, R> {
    Result(R),
    Error(StreamError<'t>),
}

/// The error that ends a stream. Clients of etcd 3.5 and earlier read only `grpc_code`, `http_code` and `http_status`.
#[derive(Serialize)]
struct StreamError<'t> {
    code: i32,
    message: &'t str,
    details: [(); 0],
    grpc_code: i32,
    http_code: u16,
    http_status: &'static str,
}

impl<'t> StreamError<'t> {
    fn new(error: &'t Status) -> Self {
        let status = http_status(error.code());
        Self {
            code: error.code() as i32,
            message: error.message(),
            details: [],
            grpc_code: error.code() as i32,
            http_code: status.as_u16(),
            http_status: status.canonical_reason().unwrap_or_default(),
        }
    }
}

impl GatewayCall {
    /// Checks the metadata and authenticates the call.
    async fn admit(&self) -> Result<(Precondition, Call), Status> {
        let headers = self.request.headers();
        let precondition = metadata::precondition(headers)?;
        let admission =
            Admission::check(&self.api, self.method, headers, self.request.extensions());
        precondition.check(&self.api).await?;
        let call = admission.call(&self.api, self.method).await?;
        Ok((precondition, call))
    }

    /// Reads and decodes the single request message.
    async fn message<M: DeserializeOwned + Default>(self) -> Result<Decoded<M>, Status> {
        let bytes_max = json_bytes_max(self.api.limits.receive_bytes_max);
        let body = body_reader::read_to_end(&self.api.account, self.request.into_body(), bytes_max);
        let (body, reservation) = body.await?;
        if body.is_empty() {
            // An empty body stands for an empty message.
            return Ok((M::default(), None));
        }
        if self.method == Method::Txn {
            op_limit::check_json(&body, self.api.limits.txn_ops_max)?;
        }
        match text::message(&body) {
            Ok(message) => Ok((message, reservation)),
            Err(error) => {
                if self.method == Method::Txn {
                    nesting::check_json(&body)?;
                }
                Err(malformed(error))
            }
        }
    }
}

impl GatewayCall {
    /// Serves a unary call. `write` returns the response and its protobuf size.
    async fn unary_with_encoder<C, M, R, F>(
        self,
        serve: impl FnOnce(C, M) -> F + Send,
        unreserved_bytes: fn(&R) -> usize,
        write: impl FnOnce(R) -> Result<(Response<Body>, usize), Status> + Send,
    ) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Send,
        F: Future<Output = Result<R, Status>> + Send,
    {
        let account = Arc::clone(&self.api.account);
        let started = Instant::now();
        let (call_stats, method) = (Arc::clone(&self.api.call_stats), self.method);
        let deadline = self.deadline;
        call_stats.gateway_requests.fetch_add(1, Relaxed);
        let (call, (message, request_memory)) = match self.read_request::<M>().await {
            Ok(read_request) => read_request,
            Err(status) => return status_response(&status),
        };
        call_stats.for_method(method).started.fetch_add(1, Relaxed);
        call_stats.unary_received(method, message.encoded_len());
        let reply = match call {
            Ok((_, call)) => deadline.unary(serve(call.into(), message)).await,
            Err(status) => Err(status),
        };
        drop(request_memory);
        let reply = async {
            let reply = reply?;
            let text_bytes = json_bytes_max(unreserved_bytes(&reply));
            let reservation = reserve_response(&account, method, text_bytes).await?;
            let (response, bytes) = write(reply)?;
            Ok::<_, Status>((response.map(|body| body.holding(reservation)), bytes))
        };
        let reply = reply.await;
        let (code, bytes) = match &reply {
            Ok((_, bytes)) => (Code::Ok, *bytes),
            Err(status) => (status.code(), 0),
        };
        call_stats.unary_finished(method, code, bytes, started.elapsed());
        match reply {
            Ok((mut response, _)) => {
                response.headers_mut().insert(OF_GRPC, grpc());
                response
            }
            Err(status) => status_response(&status),
        }
    }

    /// Returns the admission result and the request message. A malformed request gives the outer error and is not
    /// counted, as in etcd.
    async fn read_request<M>(
        self,
    ) -> Result<(Result<(Precondition, Call), Status>, Decoded<M>), Status>
    where
        M: DeserializeOwned + Default,
    {
        let call = self.admit().await;
        let message = match &call {
            Ok(_) => self.message().await?,
            Err(_) => (M::default(), None),
        };
        Ok((call, message))
    }
}

impl CallTransport for GatewayCall {
    async fn unary<C, M, R, F>(self, serve: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<R, Status>> + Send,
    {
        let written = |response: R| Ok((json(StatusCode::OK, &response), response.encoded_len()));
        self.unary_with_encoder(serve, R::encoded_len, written)
            .await
    }

    async fn budgeted<C, M, R, F>(self, serve: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<Budgeted<R>, Status>> + Send,
    {
        let written = |budgeted: Budgeted<R>| {
            let (response, reservation) = budgeted.into_parts();
            let bytes = response.encoded_len();
            // Base64 adds a third. Allocate enough up front, because growing briefly doubles the memory.
            let text = bytes + bytes / 2;
            Ok((
                json_with_reservation(StatusCode::OK, &response, text, reservation),
                bytes,
            ))
        };
        self.unary_with_encoder(serve, Budgeted::unreserved_bytes, written)
            .await
    }

    async fn range(self) -> Response<Body> {
        let written = |ranged: RangeResult| {
            let bytes = ranged.bytes()?;
            if !RangeResult::is_large(bytes) {
                let (reply, reservation) = ranged.into_parts();
                return Ok((
                    json_with_reservation(StatusCode::OK, &reply, bytes, reservation),
                    bytes,
                ));
            }
            let body = chunks::body(ranged).map_err(|error| {
                Status::internal(format!("failed to encode the response as JSON: {error}"))
            })?;
            Ok((response(StatusCode::OK, JSON, body), bytes))
        };
        self.unary_with_encoder(large::range, RangeResult::unreserved_bytes, written)
            .await
    }

    async fn server<C, M, A, S, F>(self, open: impl FnOnce(C, M) -> F + Send) -> Response<Body>
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send + 'static,
        A: StreamMessage,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send,
    {
        let (api, method) = (Arc::clone(&self.api), self.method);
        let deadline = self.deadline;
        api.call_stats.gateway_requests.fetch_add(1, Relaxed);
        let (call, (message, _)) = match self.read_request::<M>().await {
            Ok(read_request) => read_request,
            Err(status) => return status_response(&status),
        };
        let mut stats = StreamStats::new(&api.call_stats, method);
        stats
            .request_counter()
            .received(MessageCount::one(message.encoded_len()));
        let opened = match call {
            Ok((precondition, call)) => {
                let opened = deadline.unary(open(call.into(), message)).await;
                opened.map(|responses| {
                    require_leader(precondition, api.leader_loss.clone(), responses).boxed()
                })
            }
            Err(status) => Err(status),
        };
        match opened {
            Ok(responses) => {
                lines(
                    deadline.streaming(responses),
                    Arc::clone(&api.account),
                    stats,
                )
                .await
            }
            Err(status) => {
                stats.record_status(status.code());
                status_response(&status)
            }
        }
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
        self.api.call_stats.gateway_requests.fetch_add(1, Relaxed);
        let deadline = self.deadline;
        let mut stats = StreamStats::new(&self.api.call_stats, self.method);
        match self.admit().await {
            Ok((precondition, call)) => {
                let leader_loss = self.api.leader_loss.clone();
                let account = Arc::clone(&self.api.account);
                let bytes_max = json_bytes_max(self.api.limits.receive_bytes_max);
                let requests = Objects::new(self.api, self.request.into_body(), bytes_max);
                let request_counter = stats.request_counter();
                let requests = requests
                    .stream()
                    .inspect(move |request: &Result<M, Status>| {
                        if let Ok(request) = request {
                            request_counter.received(MessageCount::one(request.encoded_len()));
                        }
                    });
                let responses = open(call.into(), requests.boxed()).await;
                let responses = require_leader(precondition, leader_loss, responses).boxed();
                lines(deadline.streaming(responses), account, stats).await
            }
            Err(status) => {
                stats.record_status(status.code());
                status_response(&status)
            }
        }
    }
}

/// Streams one line per message. An error before the first message sets the HTTP status. A later one becomes the last
/// line.
async fn lines<A: StreamMessage>(
    responses: BoxStream<'static, Result<A, Status>>,
    account: Arc<Account>,
    mut stats: StreamStats,
) -> Response<Body> {
    let mut responses = Paced::new(responses, account).fuse();
    let first = responses.next().await;
    let status = match &first {
        Some(Err(error)) => http_status(error.code()),
        Some(Ok(_)) | None => StatusCode::OK,
    };
    let end = FinalStatus::default();
    let final_status = end.clone();
    let lines = stream::iter(first)
        .chain(responses)
        .map(Some)
        .chain(stream::iter([None]))
        .map(move |reply| match reply {
            Some(Ok(reply)) => {
                let message = reply.into_message();
                stats.sent(MessageCount::one(message.encoded_len()));
                line(&Line::Result(message))
            }
            Some(Err(error)) => {
                stats.record_status(error.code());
                final_status.record(&error);
                line(&Line::<()>::Error(StreamError::new(&error)))
            }
            None => {
                stats.record_status(Code::Ok);
                None
            }
        });
    let mut response = response(status, JSON, Body::Lines(lines.filter_map(ready).boxed()));
    response.extensions_mut().insert(end);
    if status == StatusCode::OK {
        response.headers_mut().insert(OF_GRPC, grpc());
    }
    response
}

fn line(line: &impl Serialize) -> Option<Bytes> {
    let mut out = BytesMut::new().writer();
    if let Err(error) = serde_json::to_writer(&mut out, line) {
        // Only a map with non-string keys could fail, and no message has one.
        tracing::error!(%error, "failed to encode a response as JSON");
        return None;
    }
    let mut out = out.into_inner();
    out.put_u8(b'\n');
    Some(out.freeze())
}

const fn grpc() -> HeaderValue {
    HeaderValue::from_static("application/grpc")
}

/// Allows for base64, which adds a third, and for field names and quotes.
const fn json_bytes_max(message_bytes_max: usize) -> usize {
    message_bytes_max.saturating_mul(2)
}
