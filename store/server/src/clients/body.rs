//! The body of every answer the client port gives, gRPC or plain HTTP.
//!
//! One concrete type, so that the common answers (one gRPC message, one short text) need no box and
//! no virtual call.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderValue};
use hyper::body::{Frame, SizeHint};

use crate::clients::grpc::large::ChunkEncoder;
use crate::clients::grpc::stream::ResponseStream;
use crate::clients::spans::Traced;

/// Trailer that carries a gRPC code.
pub(crate) const GRPC_STATUS: &str = "grpc-status";

/// See the module.
#[derive(Default)]
pub(crate) enum Body {
    /// Nothing, or nothing more.
    #[default]
    Empty,
    /// A plain HTTP body.
    Plain(Bytes),
    /// A plain HTTP body that comes line by line.
    Lines(BoxStream<'static, Bytes>),
    /// One gRPC message with its five-byte prefix, to be followed by the OK trailer.
    Message(Bytes),
    /// The same, of a large answer in pieces.
    Chunks(Box<ChunkEncoder>),
    /// The OK trailer of a message that has been taken.
    Ok,
    /// A gRPC answer on which no stats are kept.
    Uncounted(tonic::body::Body),
    /// A gRPC stream.
    Stream(Box<ResponseStream>),
    /// Any of these, of a request with a span.
    Traced(Box<Traced>),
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
                if let Some(piece) = writing.next() {
                    return Poll::Ready(Some(Ok(Frame::data(piece))));
                }
                *self = Self::Ok;
                self.poll_frame(cx)
            }
            Self::Ok => {
                *self = Self::Empty;
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
            Self::Uncounted(body) => Pin::new(body).poll_frame(cx),
            Self::Stream(answers) => answers.poll_frame(cx).map(|frame| frame.map(Ok)),
            Self::Traced(traced) => traced.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Plain(bytes) => bytes.is_empty(),
            Self::Lines(_) | Self::Message(_) | Self::Chunks(_) | Self::Ok => false,
            Self::Uncounted(body) => body.is_end_stream(),
            Self::Stream(answers) => answers.has_ended(),
            Self::Traced(traced) => traced.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Plain(bytes) => SizeHint::with_exact(bytes.len() as u64),
            // No content-length on gRPC answers: trailers follow.
            Self::Lines(_)
            | Self::Message(_)
            | Self::Chunks(_)
            | Self::Ok
            | Self::Uncounted(_)
            | Self::Stream(_) => SizeHint::default(),
            Self::Traced(traced) => traced.size_hint(),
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

/// What the service of a connection returns; it cannot fail, errors are answers.
pub(crate) type ServiceResult = Result<http::Response<Body>, Infallible>;
