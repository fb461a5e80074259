//! A client's socket on which admitted uploads have a wide HTTP/2 window. It adds the frames and holds back the data
//! that `windows.rs` names.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::windows::Windows;
use crate::clients::budget::Account;
use crate::clients::stall::{Awaited, StallTimer};

pub(super) struct Widened<S> {
    inner: S,
    account: Arc<Account>,
    windows: Windows,
    /// The part of one read that the library cannot take yet. Nothing more is read meanwhile.
    held: Bytes,
    /// The reader that waits for the library's next window update.
    paused: Option<Waker>,
    /// Ends the connection of a client that has exceeded the window of a call that does not read.
    pause_timer: StallTimer,
    /// Added frames that the socket has not taken yet.
    unsent: Vec<u8>,
}

impl<S> Widened<S> {
    pub(super) fn new(inner: S, account: Arc<Account>) -> Self {
        Self {
            inner,
            account,
            windows: Windows::default(),
            held: Bytes::new(),
            paused: None,
            pause_timer: StallTimer::default(),
            unsent: Vec::new(),
        }
    }
}

impl<S: AsyncWrite + Unpin> Widened<S> {
    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let written = ready!(Pin::new(&mut self.inner).poll_write(cx, &self.unsent))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Widened<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        if this.held.is_empty() {
            ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
            let received = &buf.filled()[before..];
            let taken = this.windows.receive(received);
            this.held = Bytes::copy_from_slice(&received[taken..]);
            buf.set_filled(before + taken);
        } else {
            let offered = &this.held[..this.held.len().min(buf.remaining())];
            let taken = this.windows.receive(offered);
            buf.put_slice(&offered[..taken]);
            this.held.advance(taken);
        }
        if this.held.is_empty() || buf.filled().len() > before {
            this.pause_timer.restart();
            return Poll::Ready(Ok(()));
        }
        this.paused = Some(cx.waker().clone());
        ready!(this.pause_timer.poll(cx, &this.account, Awaited::Transfer));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Widened<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_unsent(cx))?;
        let written = ready!(Pin::new(&mut this.inner).poll_write(cx, buf))?;
        this.windows.sent(&buf[..written]);
        if let Some(reader) = this.paused.take() {
            reader.wake();
        }
        // A client that reads slowly delays the window updates; the socket's own timer judges it.
        this.pause_timer.restart();
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.windows.take_updates(&mut this.unsent);
        ready!(this.poll_unsent(cx))?;
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}
