//! Encodes a response stream.
//! Responses that are ready together share one frame. The final status follows in the trailers.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::Stream;
use http::HeaderMap;
use hyper::body::Frame;
use tonic::{Code, Status};

use crate::clients::grpc::services::StreamMessage;
use crate::clients::grpc::stats::{MessageCount, StreamStats};
use crate::clients::grpc::unary::PREFIX_BYTES;

/// Target size of a body frame: two HTTP/2 frames, small enough to stay in the CPU cache while it is copied.
const FRAME_BYTES: usize = 32 * 1024;

/// Fits a response without events, so that its buffer is allocated once.
const SMALL_RESPONSE_BYTES: usize = 64;

/// A type-erased stream of responses.
trait Writes: Send {
    /// Appends the next response with its prefix.
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut BytesMut,
    ) -> Poll<Option<Result<(), Status>>>;
}

impl<A: StreamMessage, S: Stream<Item = Result<A, Status>> + Send> Writes for S {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut BytesMut,
    ) -> Poll<Option<Result<(), Status>>> {
        self.poll_next(cx)
            .map(|next| next.map(|response| response.map(|response| write(&response, out))))
    }
}

/// Appends a response with its prefix. The quota and the request limits keep it far below gRPC's 4 GiB maximum.
fn write(response: &impl StreamMessage, out: &mut BytesMut) {
    let start = out.len();
    out.reserve(SMALL_RESPONSE_BYTES);
    out.put_bytes(0, PREFIX_BYTES);
    response.write(out);
    let bytes = out.len() - start - PREFIX_BYTES;
    let length = u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes();
    out[start + 1..][..length.len()].copy_from_slice(&length);
}

/// The response body of a streaming call.
pub(crate) struct ResponseStream {
    /// `None` once the responses have ended.
    responses: Option<Pin<Box<dyn Writes>>>,
    /// The final status, until it is sent.
    status: Option<Status>,
    stats: StreamStats,
    /// Whether the stream carries watch events or lease renewals.
    pub(crate) is_subscription: bool,
}

impl ResponseStream {
    pub(super) fn new<A: StreamMessage>(
        responses: impl Stream<Item = Result<A, Status>> + Send + 'static,
        stats: StreamStats,
    ) -> Self {
        Self {
            responses: Some(Box::pin(responses)),
            status: None,
            stats,
            is_subscription: false,
        }
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        if let Some(responses) = &mut self.responses {
            let mut out = BytesMut::new();
            let mut sent = MessageCount::default();
            let ended = loop {
                let before = out.len();
                match responses.as_mut().poll_write(cx, &mut out) {
                    Poll::Ready(Some(Ok(()))) => sent.add(out.len() - before - PREFIX_BYTES),
                    Poll::Ready(Some(Err(status))) => break Some(status),
                    Poll::Ready(None) => break Some(Status::new(Code::Ok, "")),
                    Poll::Pending if out.is_empty() => return Poll::Pending,
                    Poll::Pending => break None,
                }
                if out.len() >= FRAME_BYTES {
                    break None;
                }
            };
            if ended.is_some() {
                self.responses = None;
                self.status = ended;
            }
            if !out.is_empty() {
                self.stats.sent(sent);
                return Poll::Ready(Some(Frame::data(out.freeze())));
            }
        }
        Poll::Ready(self.status.take().map(|status| {
            self.stats.record_status(status.code());
            Frame::trailers(trailers(&status))
        }))
    }

    /// Whether the trailers have been sent.
    pub(crate) const fn has_ended(&self) -> bool {
        self.responses.is_none() && self.status.is_none()
    }
}

/// Encodes the final status as gRPC trailers.
fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    if status.add_header(&mut trailers).is_err() {
        // tonic escapes the text, so this should not happen. Fall back to the code alone.
        trailers.insert(
            crate::clients::body::GRPC_STATUS,
            (status.code() as u16).into(),
        );
    }
    trailers
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Waker;

    use futures::stream;
    use prost::Message as _;
    use store_proto::etcdserverpb::LeaseKeepAliveResponse;

    use super::*;
    use crate::clients::grpc::method::Method;
    use crate::clients::grpc::stats::CallStats;

    fn answer(id: i64) -> LeaseKeepAliveResponse {
        LeaseKeepAliveResponse {
            id,
            ..Default::default()
        }
    }

    /// The messages of a frame, without their prefixes.
    fn messages(mut frame: &[u8]) -> Vec<&[u8]> {
        let mut all = Vec::new();
        while let Some((&[0, a, b, c, d], behind)) = frame.split_first_chunk::<PREFIX_BYTES>() {
            let (message, behind) = behind.split_at(u32::from_be_bytes([a, b, c, d]) as usize);
            all.push(message);
            frame = behind;
        }
        assert!(frame.is_empty(), "{frame:?} is not a message");
        all
    }

    #[test]
    fn ready_responses_are_batched_and_followed_by_the_status() {
        let call_stats = Arc::new(CallStats::new(false));
        let stats = StreamStats::new(&call_stats, Method::LeaseKeepAlive);
        let failed = Err(Status::unavailable("gone"));
        let answers = stream::iter([Ok(answer(0)), Ok(answer(300)), failed, Ok(answer(1))]);
        let mut outward = ResponseStream::new(answers, stats);
        let mut cx = Context::from_waker(Waker::noop());
        let mut next = || match outward.poll_frame(&mut cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => panic!("all is ready"),
        };
        let data = next().unwrap().into_data().unwrap();
        let sent = [answer(0), answer(300)].map(|answer| answer.encode_to_vec());
        assert_eq!(messages(&data), sent);
        let trailers = next().unwrap().into_trailers().unwrap();
        assert_eq!(trailers["grpc-status"], "14");
        assert_eq!(trailers["grpc-message"], "gone");
        assert!(next().is_none());
        assert!(outward.has_ended());
        drop(outward);
        let counters = call_stats.for_method(Method::LeaseKeepAlive);
        assert_eq!(counters.sent.load(std::sync::atomic::Ordering::Relaxed), 2);
        let ended = &counters.handled[Code::Unavailable as usize];
        assert_eq!(ended.load(std::sync::atomic::Ordering::Relaxed), 1);
    }

    #[test]
    fn a_frame_has_a_bound() {
        let call_stats = Arc::new(CallStats::new(false));
        let stats = StreamStats::new(&call_stats, Method::LeaseKeepAlive);
        let mut outward = ResponseStream::new(stream::repeat_with(|| Ok(answer(1))), stats);
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..3 {
            let Poll::Ready(Some(frame)) = outward.poll_frame(&mut cx) else {
                panic!("there is always more");
            };
            let bytes = frame.into_data().unwrap().len();
            assert!((FRAME_BYTES..FRAME_BYTES + 100).contains(&bytes), "{bytes}");
        }
    }
}
