//! Tells a connection that carries a call from one that a pool only keeps. It looks at who has sent last and when, and never at
//! the bytes. `muster deploy` waits only for the first kind.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::pipe::Resettable;

/// A shorter call does not count. A busy pool always has one, and a service finishes it when it is stopped.
const SHORT_CALL: Duration = Duration::from_millis(500);
/// A reply that has paused for this long is taken for complete.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The last call on a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Call {
    #[default]
    None,
    /// The caller began to send at this time, and has got nothing since.
    Awaiting(Instant),
    Answered {
        began: Instant,
        last_data: Instant,
    },
}

impl Call {
    fn after_request(self, now: Instant) -> Self {
        match self {
            Self::Awaiting(_) => self,
            _ => Self::Awaiting(now),
        }
    }

    fn after_reply(self, last_data: Instant) -> Self {
        let began = match self {
            Self::Answered { began, .. } => began,
            // The length of a reply counts from its first byte, so a slow call is over once it is answered.
            Self::None | Self::Awaiting(_) => last_data,
        };
        Self::Answered { began, last_data }
    }

    pub(crate) fn is_idle(self, now: Instant) -> bool {
        match self {
            Self::None => true,
            Self::Awaiting(began) => now - began < SHORT_CALL,
            Self::Answered { began, last_data } => {
                last_data - began < SHORT_CALL || now - last_data >= PAUSE_MAX
            }
        }
    }
}

/// A caller's socket that keeps its [`Call`] up to date.
pub(crate) struct CallerSocket<S> {
    pub(crate) socket: S,
    pub(crate) call: Rc<Cell<Call>>,
}

impl<S> CallerSocket<S> {
    fn note_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(written, Poll::Ready(Ok(1..))) {
            self.call.update(|call| call.after_reply(Instant::now()));
        }
        written
    }
}

impl<S: Resettable> AsyncRead for CallerSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.call.update(|call| call.after_request(Instant::now()));
        }
        read
    }
}

impl<S: Resettable> AsyncWrite for CallerSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.note_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.note_write(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl<S: Resettable> Resettable for CallerSocket<S> {
    fn set_resets(&self, resets: bool) {
        self.socket.set_resets(resets);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_busy_while_a_call_awaits_its_reply_or_a_long_reply_flows() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        // `>` is data from the caller, and `<` from the service.
        for (events, now, is_idle) in [
            (&[][..], 9_000, true),
            (&[('>', 0)], 100, true),
            (&[('>', 0)], 60_000, false),
            (&[('>', 0), ('>', 900)], 1_000, false),
            (&[('>', 0), ('<', 20_000)], 20_001, true),
            (&[('>', 0), ('<', 5), ('>', 900), ('<', 905)], 1_500, true),
            (&[('>', 0), ('<', 5), ('<', 3_000)], 4_000, false),
            (&[('>', 0), ('<', 5), ('<', 3_000)], 8_000, true),
        ] {
            let call = events.iter().fold(Call::None, |call, event| match event {
                ('>', ms) => call.after_request(at(*ms)),
                (_, ms) => call.after_reply(at(*ms)),
            });
            assert_eq!(call.is_idle(at(now)), is_idle, "{events:?} at {now}");
        }
    }
}
