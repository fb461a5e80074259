//! Reports the result of the first read from a stream.
//! With TLS 1.3, a client learns only from that read whether the server accepted its certificate.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use transport::Stream;

pub(super) struct FirstRead {
    pub(super) stream: Stream,
    /// Dropped without a result if the stream ends before any data arrives.
    pub(super) report: Option<oneshot::Sender<Result<(), String>>>,
}

impl AsyncRead for FirstRead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if let Some(report) = self.report.take()
            && (read.is_err() || buf.filled().len() > before)
        {
            let _ = report.send(read.as_ref().copied().map_err(ToString::to_string));
        }
        Poll::Ready(read)
    }
}

impl FirstRead {
    /// After a failed write, reads the TLS alert that the server may have sent before it closed the connection.
    fn check_write<T>(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        written: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if written.is_err() && self.report.is_some() {
            let _ = ready!(self.poll_read(cx, &mut ReadBuf::new(&mut [0])));
        }
        Poll::Ready(written)
    }
}

impl AsyncWrite for FirstRead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        self.check_write(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.check_write(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
