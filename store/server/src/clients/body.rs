//! The body type of all gRPC and plain HTTP responses.
//!
//! It is an enum, so that common responses (one gRPC message, one short text) need no box or virtual call.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::{Frame, SizeHint};

use crate::clients::budget::Reservation;
use crate::clients::grpc::large::ChunkEncoder;
use crate::clients::grpc::stream::ResponseStream;
use crate::clients::spans::Traced;

/// Trailer that carries a gRPC code.
pub(crate) const GRPC_STATUS: &str = "grpc-status";

#[derive(Default)]
pub(crate) enum Body {
    /// Empty, or already sent.
    #[default]
    Empty,
    /// A plain HTTP body.
    Plain(Bytes),
    /// A streamed plain HTTP body.
    Lines(BoxStream<'static, Bytes>),
    /// One gRPC message with its five-byte prefix, to be followed by the OK trailer.
    Message(Bytes),
    /// Like `Message`, for a large response encoded in chunks.
    Chunks(Box<ChunkEncoder>),
    /// The message has been sent, and the OK trailer remains.
    Ok,
    /// A gRPC response that is excluded from the statistics.
    Uncounted(tonic::body::Body),
    /// A gRPC stream.
    Stream(Box<ResponseStream>),
    /// Wraps the body of a traced request.
    Traced(Box<Traced>),
    /// Holds the memory of a body until it has been sent.
    Reserved(Box<(Self, Reservation)>),
}

impl Body {
    pub(crate) fn holding(self, reservation: Option<Reservation>) -> Self {
        match reservation {
            Some(reservation) => Self::Reserved(Box::new((self, reservation))),
            None => self,
        }
    }

    /// Whether this is a gRPC stream of watch events or lease renewals.
    pub(crate) fn is_subscription(&self) -> bool {
        match self {
            Self::Stream(responses) => responses.is_subscription,
            Self::Traced(traced) => traced.body.is_subscription(),
            _ => false,
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self {
            Self::Empty => Poll::Ready(None),
            Self::Plain(bytes) => {
                let bytes = std::mem::take(bytes);
                *self = Self::Empty;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Self::Lines(lines) => lines
                .poll_next_unpin(cx)
                .map(|line| Some(Ok(Frame::data(line?)))),
            Self::Message(bytes) => {
                let bytes = std::mem::take(bytes);
                *self = Self::Ok;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Self::Chunks(writing) => {
                if let Some(chunk) = writing.next() {
                    return Poll::Ready(Some(Ok(Frame::data(chunk))));
                }
                *self = Self::Ok;
                self.poll_frame(cx)
            }
            Self::Ok => {
                *self = Self::Empty;
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(
                    const { HeaderName::from_static(GRPC_STATUS) },
                    HeaderValue::from_static("0"),
                );
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
            Self::Uncounted(body) => Pin::new(body).poll_frame(cx),
            Self::Stream(responses) => responses.poll_frame(cx).map(|frame| frame.map(Ok)),
            Self::Traced(traced) => traced.poll_frame(cx),
            Self::Reserved(reserved) => Pin::new(&mut reserved.0).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Plain(bytes) => bytes.is_empty(),
            Self::Lines(_) | Self::Message(_) | Self::Chunks(_) | Self::Ok => false,
            Self::Uncounted(body) => body.is_end_stream(),
            Self::Stream(responses) => responses.has_ended(),
            Self::Traced(traced) => traced.is_end_stream(),
            Self::Reserved(reserved) => reserved.0.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Plain(bytes) => SizeHint::with_exact(bytes.len() as u64),
            // gRPC responses have no content-length, because trailers follow.
            Self::Lines(_)
            | Self::Message(_)
            | Self::Chunks(_)
            | Self::Ok
            | Self::Uncounted(_)
            | Self::Stream(_) => SizeHint::default(),
            Self::Traced(traced) => traced.size_hint(),
            Self::Reserved(reserved) => reserved.0.size_hint(),
        }
    }
}

impl From<&'static str> for Body {
    fn from(text: &'static str) -> Self {
        Self::Plain(Bytes::from_static(text.as_bytes()))
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::Plain(bytes)
    }
}

impl From<String> for Body {
    fn from(text: String) -> Self {
        Self::Plain(text.into())
    }
}
