//! Applies the budget and the stall timeout to a partial WebSocket message, which the library collects out of sight.
//! Its size is the number of bytes read since the last complete message.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clients::budget::{Account, Exhausted, Reservation, SMALL_BYTES_MAX};
use crate::clients::stall::{Awaited, StallTimer};

pub(super) struct MessageReader<S> {
    inner: S,
    account: Arc<Account>,
    message_bytes_max: usize,
    /// Bytes of the partial message. The consumer of the messages resets it.
    pub(super) partial: Arc<AtomicUsize>,
    waiting: Option<BoxFuture<'static, Result<Reservation, Exhausted>>>,
    reservation: Option<Reservation>,
    timer: StallTimer,
}

impl<S> MessageReader<S> {
    pub(super) fn new(inner: S, account: Arc<Account>, message_bytes_max: usize) -> Self {
        Self {
            inner,
            account,
            message_bytes_max,
            partial: Arc::default(),
            waiting: None,
            reservation: None,
            timer: StallTimer::default(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MessageReader<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.partial.load(Relaxed) <= SMALL_BYTES_MAX {
            this.reservation = None;
        } else if this.reservation.is_none() {
            let waiting = this.waiting.get_or_insert_with(|| {
                let (account, bytes) = (Arc::clone(&this.account), this.message_bytes_max);
                Box::pin(async move { account.request(bytes).await })
            });
            let reserved = ready!(waiting.poll_unpin(cx));
            this.waiting = None;
            this.reservation = Some(reserved.map_err(|Exhausted| io::ErrorKind::OutOfMemory)?);
        }
        let before = buf.filled().len();
        if Pin::new(&mut this.inner).poll_read(cx, buf)?.is_ready() {
            this.timer.progress(&this.account);
            this.partial.fetch_add(buf.filled().len() - before, Relaxed);
            return Poll::Ready(Ok(()));
        }
        if this.reservation.is_none() {
            return Poll::Pending;
        }
        ready!(this.timer.poll(cx, &this.account, Awaited::Transfer));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MessageReader<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}
