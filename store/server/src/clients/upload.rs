//! The body of a plain HTTP request, which may be answered before it has come.
//!
//! A refusal or a "not found" needs no body. If the body is dropped at once over HTTP/2, the stream has to be reset behind
//! the answer (RFC 9113, 8.1), and clients that still send then lose the answer: curl 7.88 ends with status 92. So what
//! is dropped early is read to its end in the background, within bounds.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// 16 MiB: ten times the largest request by default. Behind it the stream is reset.
const DRAINED_BYTES_MAX: usize = 16 << 20;

/// Longest time that a client may take to send the rest; a server that stops waits no longer for it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct Upload {
    /// `None` only while it is dropped.
    body: Option<Incoming>,
    /// Over HTTP/1, hyper itself takes care of what was not read.
    drained: bool,
}

impl Upload {
    /// Takes care of the body of a request.
    pub(crate) fn of(request: Request<Incoming>) -> Request<Self> {
        let drained = request.version() == Version::HTTP_2;
        request.map(|body| Self {
            body: Some(body),
            drained,
        })
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let rest = self.body.take().filter(|rest| !rest.is_end_stream());
        let runtime = Handle::try_current();
        if let (true, Some(rest), Ok(runtime)) = (self.drained, rest, runtime) {
            runtime.spawn(timeout(DRAIN_TIMEOUT, drain(rest)));
        }
    }
}

/// Reads a body to its end, or to the bound.
async fn drain(mut rest: Incoming) {
    let mut bytes = 0;
    while let Some(Ok(frame)) = rest.frame().await {
        bytes += frame.data_ref().map_or(0, Bytes::len);
        if bytes > DRAINED_BYTES_MAX {
            break;
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or_else(SizeHint::default, Body::size_hint)
    }
}
