//! Coalesces responses that are ready at the same time into one write.
//!
//! A batch of responses wakes one task per call. Each of them wakes the connection task, which tokio runs ahead of the
//! other calls, so every response would get a separate write. A small write therefore yields once: the connection task
//! moves to the back of the run queue, and the ready calls add their responses first. If no other task is ready, the
//! yield costs one extra poll, well under a microsecond.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Writes of this size skip the yield. Little more could be added, because `h2` buffers at most 16 KiB.
const WORTH_WRITING_BYTES: usize = 8 * 1024;

/// A connection that coalesces small writes.
pub(super) struct Coalescing<S> {
    inner: S,
    /// The current write has already yielded.
    yielded: bool,
}

impl<S> Coalescing<S> {
    pub(super) fn new(inner: S) -> Self {
        Self {
            inner,
            yielded: false,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if !this.yielded && buf.len() < WORTH_WRITING_BYTES {
            this.yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut this.inner).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // The flush ends this write, so the next one may yield again.
        this.yielded = false;
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_read(cx, buf)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Accepts every write and records its size.
    #[derive(Default)]
    struct Chunks(Vec<usize>);

    impl AsyncWrite for Chunks {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.push(buf.len());
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn a_small_write_steps_back_once_and_a_large_one_never() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut coalescing = Coalescing::new(Chunks::default());
        let mut write = |bytes: usize| {
            let buf = vec![0; bytes];
            Pin::new(&mut coalescing)
                .poll_write(&mut cx, &buf)
                .is_ready()
        };
        assert!(!write(10), "another may join");
        assert!(write(20));
        assert!(write(30), "the rest of the same flush");
        assert!(Pin::new(&mut coalescing).poll_flush(&mut cx).is_ready());
        let mut write = |bytes: usize| {
            let buf = vec![0; bytes];
            Pin::new(&mut coalescing)
                .poll_write(&mut cx, &buf)
                .is_ready()
        };
        assert!(write(WORTH_WRITING_BYTES));
        assert!(!write(10));
        assert!(write(10));
        assert_eq!(coalescing.inner.0, [20, 30, WORTH_WRITING_BYTES, 10]);
    }
}
