//! A plain HTTP request body that is drained when dropped.
//!
//! An error response may be sent before the body has arrived. Dropping an HTTP/2 body then resets the stream (RFC 9113,
//! 8.1), and a client that is still sending loses the response: curl 7.88 exits with status 92. The rest is therefore
//! read in the background, up to a size and time limit.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Ten times the default request limit. Beyond this, the stream is reset.
const DRAINED_BYTES_MAX: usize = 16 << 20;

/// Maximum time spent draining, which also bounds the delay at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Upload {
    /// `None` only during drop.
    body: Option<Incoming>,
    /// False for HTTP/1, where hyper handles unread bodies.
    drained: bool,
}

impl Upload {
    pub(crate) fn wrap(request: Request<Incoming>) -> Request<Self> {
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

/// Discards the body, up to the size limit.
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
