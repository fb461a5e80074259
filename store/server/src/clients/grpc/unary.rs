//! Unary gRPC calls, implemented directly on the HTTP/2 stream. Streaming calls are in `stream.rs`.
//!
//! tonic needs two 8 KiB buffers, a box and a stream adapter per call. Here a request that fits one frame is decoded
//! without copying, and the response takes one exact allocation. The format is gRPC's length-prefixed message: a
//! one-byte compression flag, a four-byte length, then the message.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::body::Incoming;
use prost::{DecodeError, Message};
use tonic::{Code, Status};

use super::errors::ApiError;
use super::gzip;
use super::metadata::{self, Precondition};
use super::method::Method;
use super::stopwatch::Stopwatch;
use crate::clients::api::Api;
use crate::clients::auth::Admission;
use crate::clients::body::Body;
use crate::clients::body_reader::{self, Received};
use crate::clients::budget::{Account, Reservation, UNRESERVED_BYTES_MAX};
use crate::clients::call::Call;

/// Size of the compression flag and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The content type of every gRPC response.
pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// How a method decodes its request and encodes its response.
pub(crate) struct Codec<M, R> {
    pub(crate) decode: fn(&Api, Bytes) -> Result<M, Status>,
    /// The size of a response, or 0 if it already has a reservation.
    pub(crate) unreserved_bytes: fn(&R) -> usize,
    pub(crate) encode: fn(R) -> Result<Encoded, Status>,
}

/// A response body and the length of its message.
pub(crate) type Encoded = (Body, usize);

/// Reads the request, calls `serve` and encodes the response. The request head is consumed before the future is
/// created, because it is large and the future is moved into a task.
pub(crate) fn unary<C, M, R, F>(
    api: Arc<Api>,
    method: Method,
    request: Request<Incoming>,
    serve: impl FnOnce(C, M) -> F,
) -> impl Future<Output = Response<Body>>
where
    C: From<Call>,
    M: Message + Default,
    R: Message,
    F: Future<Output = Result<R, Status>>,
{
    let codec = Codec {
        decode: |_, message| decode(message),
        unreserved_bytes: R::encoded_len,
        encode: |message: R| Ok(encode_body(&message)),
    };
    unary_with_codec(api, method, request, serve, codec)
}

/// Like [`unary`], with a custom codec.
pub(crate) fn unary_with_codec<C, M, R, F>(
    api: Arc<Api>,
    method: Method,
    request: Request<Incoming>,
    serve: impl FnOnce(C, M) -> F,
    codec: Codec<M, R>,
) -> impl Future<Output = Response<Body>>
where
    C: From<Call>,
    M: Message + Default,
    F: Future<Output = Result<R, Status>>,
{
    api.call_stats
        .for_method(method)
        .started
        .fetch_add(1, Relaxed);
    let precondition = metadata::precondition(request.headers());
    let admission = Admission::check(&api, method, request.headers(), request.extensions());
    let body = request.into_body();
    async move {
        let mut watch = Stopwatch::start();
        let outcome = match precondition {
            Ok(precondition) => {
                handle(
                    &api,
                    method,
                    (precondition, admission),
                    body,
                    &mut watch,
                    serve,
                    &codec,
                )
                .await
            }
            Err(status) => Err(status),
        };
        match outcome {
            Ok((body, bytes)) => {
                let took = watch.stop(&api, method, Code::Ok, bytes);
                api.call_stats.unary_finished(method, Code::Ok, bytes, took);
                let mut response = Response::new(body);
                // By default, the first insertion allocates six entries.
                *response.headers_mut() = HeaderMap::with_capacity(1);
                response.headers_mut().insert(CONTENT_TYPE, GRPC);
                response
            }
            Err(status) => {
                let took = watch.stop(&api, method, status.code(), 0);
                api.call_stats
                    .unary_finished(method, status.code(), 0, took);
                status.into_http()
            }
        }
    }
}

async fn handle<C, M, R, F>(
    api: &Arc<Api>,
    method: Method,
    (precondition, admission): (Precondition, Admission),
    body: Incoming,
    watch: &mut Stopwatch,
    serve: impl FnOnce(C, M) -> F,
    codec: &Codec<M, R>,
) -> Result<Encoded, Status>
where
    C: From<Call>,
    M: Message + Default,
    F: Future<Output = Result<R, Status>>,
{
    precondition.check(api).await?;
    let call = admission.call(api, method).await?;
    let (message, request_memory) =
        message_bytes(body, &api.account, api.limits.receive_bytes_max).await?;
    watch.request_read(message.len());
    api.call_stats.unary_received(method, message.len());
    let message = (codec.decode)(api, message)?;
    let response = serve(call.into(), message).await?;
    drop(request_memory);
    let bytes = (codec.unreserved_bytes)(&response);
    let reservation = reserve_response(&api.account, method, bytes).await?;
    let (body, bytes) = (codec.encode)(response)?;
    Ok((body.holding(reservation), bytes))
}

/// Waits for the memory to encode a response.
pub(crate) async fn reserve_response(
    account: &Arc<Account>,
    method: Method,
    bytes: usize,
) -> Result<Option<Reservation>, ApiError> {
    if bytes <= UNRESERVED_BYTES_MAX {
        return Ok(None);
    }
    // Boxed so that this rarer path does not enlarge the future of every call.
    match Box::pin(account.response(bytes as u64)).await {
        Ok(reservation) => Ok(Some(reservation)),
        Err(_) if method == Method::Range => Err(ApiError::TooManyRequests),
        // The call may have written, which "too many requests" would deny.
        Err(_) => Err(ApiError::TimedOut),
    }
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(undecodable)
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
pub(super) fn undecodable(error: DecodeError) -> Status {
    Status::internal(format!(
        "grpc: failed to unmarshal the received message: {error}"
    ))
}

/// Reads the single message of a request body and strips its prefix.
pub(super) async fn message_bytes(
    mut body: Incoming,
    account: &Arc<Account>,
    bytes_max: usize,
) -> Result<Received, Status> {
    let mut all = Bytes::new();
    let mut joined = BytesMut::new();
    let mut reservation = None;
    while let Some(data) = body_reader::next_chunk(account, &mut body).await? {
        if joined.is_empty() && all.is_empty() {
            all = data;
        } else {
            if joined.is_empty() {
                joined.put_slice(&std::mem::take(&mut all));
            }
            joined.put_slice(&data);
        }
        // Checked on every frame, so that a client cannot make us buffer more than one message.
        let received: &[u8] = if joined.is_empty() { &all } else { &joined };
        let (have, needed) = (received.len(), frame_len(received, bytes_max)?);
        if have > needed {
            return Err(Status::internal(
                "grpc: more than one message in a unary request",
            ));
        }
        if (PREFIX_BYTES..needed).contains(&have) && reservation.is_none() {
            reservation = Some(Box::pin(account.request(needed)).await?);
            joined.reserve(needed - joined.len());
        }
    }
    if !joined.is_empty() {
        all = joined.freeze();
    }
    if all.len() < PREFIX_BYTES || all.len() != frame_len(&all, bytes_max)? {
        return Err(Status::internal("grpc: the request ends inside a message"));
    }
    if all[0] != 0 {
        // The size of a compressed message is unknown.
        drop(reservation.take());
        reservation = Some(Box::pin(account.request(bytes_max)).await?);
    }
    let message = unframe(all, bytes_max)?;
    match &mut reservation {
        Some(reservation) => reservation.shrink(message.len() as u64),
        None => reservation = body_reader::count_whole(account, message.len()),
    }
    Ok((message, reservation))
}

/// Strips the prefix and decompresses the message if necessary.
pub(super) fn unframe(mut framed: Bytes, bytes_max: usize) -> Result<Bytes, Status> {
    let compressed = framed.first().is_some_and(|flag| *flag != 0);
    framed.advance(PREFIX_BYTES);
    if compressed {
        return gzip::decompress(&framed, bytes_max);
    }
    Ok(framed)
}

/// Returns the size of prefix plus message, or just of the prefix while that is incomplete.
pub(super) fn frame_len(received: &[u8], bytes_max: usize) -> Result<usize, Status> {
    let Some(&[compressed, a, b, c, d]) = received.first_chunk::<PREFIX_BYTES>() else {
        return Ok(PREFIX_BYTES);
    };
    if compressed > 1 {
        return Err(Status::internal(format!(
            "grpc: received unexpected payload format {compressed}"
        )));
    }
    let bytes = u32::from_be_bytes([a, b, c, d]) as usize;
    if bytes > bytes_max {
        return Err(too_large(bytes, bytes_max));
    }
    Ok(PREFIX_BYTES + bytes)
}

/// grpc-go's error for a message over the receive limit.
fn too_large(bytes: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({bytes} vs. {bytes_max})"
    ))
}

/// Encodes a single-message body. Also returns the message length.
pub(crate) fn encode_body(message: &impl Message) -> Encoded {
    let bytes = framed(message);
    let length = bytes.len() - PREFIX_BYTES;
    (Body::Message(bytes), length)
}

/// Encodes a message with its prefix. The quota and the request limits keep it far below gRPC's 4 GiB maximum.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let bytes = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + bytes);
    out.put_u8(0);
    out.put_u32(u32::try_from(bytes).unwrap_or(u32::MAX));
    message.encode_raw(&mut out);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_length_is_read_from_the_prefix() {
        for (sofar, wanted) in [
            (&[][..], Ok(5)),
            (&[0, 0, 0, 0][..], Ok(5)),
            (&[0, 0, 0, 0, 0][..], Ok(5)),
            (&[0, 0, 0, 1, 2, 9][..], Ok(5 + 258)),
            (&[0, 0, 0, 4, 0][..], Ok(5 + 1024)),
            (&[0, 0, 0, 4, 1][..], Err(Code::ResourceExhausted)),
            (&[0, 255, 255, 255, 255][..], Err(Code::ResourceExhausted)),
            (&[1, 0, 0, 0, 1][..], Ok(5 + 1)),
            (&[2, 0, 0, 0, 1][..], Err(Code::Internal)),
        ] {
            let actual = frame_len(sofar, 1024).map_err(|status| status.code());
            assert_eq!(actual, wanted, "{sofar:?}");
        }
    }

    #[test]
    fn a_framed_message_is_prefix_and_message() {
        let request = store_proto::etcdserverpb::LeaseRevokeRequest { id: 300 };
        assert_eq!(&framed(&request)[..], [0, 0, 0, 0, 3, 8, 0xac, 2]);
    }
}
