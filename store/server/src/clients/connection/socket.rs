//! A client's socket. Fails when the client stops reading, and reads no faster than the requests are handled and their
//! responses written. The HTTP library would read, and hold, everything that has arrived.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clients::budget::Account;
use crate::clients::stall::{Awaited, StallTimer};

/// Bytes that are read before the calls in them run: at most some 2,600 calls.
pub(super) const ROUND_BYTES: isize = 64 << 10;

/// Bytes that are read while nothing can be written. Enough for renewals and window updates to arrive on a slow link.
/// Beyond it, responses without a body would pile up.
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;

pub(super) struct ClientSocket<S> {
    inner: S,
    account: Arc<Account>,
    /// Bytes read since a write had to wait. `None` while writes succeed.
    read_ahead: Option<usize>,
    /// The reader that waits for a write to succeed.
    paused: Option<Waker>,
    write_timer: StallTimer,
    /// Runs while the socket is idle although responses are unsent, because the client opens no HTTP/2 window.
    window_timer: StallTimer,
}

impl<S> ClientSocket<S> {
    pub(super) fn new(inner: S, account: Arc<Account>) -> Self {
        Self {
            inner,
            account,
            read_ahead: None,
            paused: None,
            write_timer: StallTimer::default(),
            window_timer: StallTimer::default(),
        }
    }

    /// Applies the stall timeout to the result of a write, flush or shutdown.
    fn timed<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_pending() {
            self.read_ahead.get_or_insert(0);
            ready!(self.write_timer.poll(cx, &self.account, Awaited::Transfer));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if self.read_ahead.take().is_some() {
            self.write_timer.progress(&self.account);
            if let Some(reader) = self.paused.take() {
                reader.wake();
            }
        }
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ClientSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.read_ahead >= Some(READ_AHEAD_BYTES_MAX) {
            this.paused = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let credit = &this.account.flow.read_credit;
        if credit.load(Relaxed) <= 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
        let read = buf.filled().len() - before;
        credit.fetch_sub(read.cast_signed(), Relaxed);
        if let Some(ahead) = &mut this.read_ahead {
            *ahead += read;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ClientSocket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.window_timer.restart();
        let written = Pin::new(&mut this.inner).poll_write(cx, buf);
        this.timed(cx, written)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.inner).poll_flush(cx);
        ready!(this.timed(cx, flushed))?;
        // The library flushes whenever it has nothing more to write.
        if this.account.has_unsent() {
            let stalled = this.window_timer.poll(cx, &this.account, Awaited::Buffered);
            if stalled.is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let closed = Pin::new(&mut this.inner).poll_shutdown(cx);
        this.timed(cx, closed)
    }
}
