//! Copies bytes between a local socket and a stream of a peer connection, so that both ends see what they would see of each
//! other: an end of input in either direction, and a reset after the data that came before it. An idle pipe holds no buffer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use h2::{Reason, RecvStream, SendStream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::time::{sleep, timeout};
use transport::Socket;

use crate::budget::Share;
use crate::limits::{FRAME_BYTES_MAX, RESET_DELAY_MAX, SLOW_WINDOW_BYTES, WINDOW_BYTES};
use crate::wire::Chunk;

/// The size of a read unless the last one was large. Shorter frames are copied when they must wait, because each keeps
/// the peer connection's whole read buffer alive.
const SMALL_BYTES: usize = 4096;
/// A reader that takes nothing for the first time counts as slow for the second.
const SLOW: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// The frames in one write.
const SLICES_MAX: usize = 16;

/// How one direction has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Clean,
    /// The local socket has failed.
    Local,
    /// The stream was reset, or its peer connection is lost.
    Remote,
}

pub(crate) struct Pipe<S> {
    socket: S,
    send: SendStream<Chunk>,
    /// Each unwritten [`Chunk`] holds a count.
    sender: Rc<()>,
    read_bytes: usize,
    /// The direction from the socket to the stream.
    up: Option<End>,
    receive: RecvStream,
    /// How the stream's data has ended; some may still be in the backlog.
    received: Option<End>,
    backlog: Backlog,
    share: Share,
    /// Bytes that were written, and that the sender may not replace yet.
    withheld: usize,
    blocked_since: Option<Instant>,
    slow_until: Option<Instant>,
    /// The direction from the stream to the socket.
    down: Option<End>,
    /// The socket's reset has been consumed, as by a write, so that a read sees only an end.
    was_reset: bool,
}

#[derive(Default)]
struct Backlog {
    frames: VecDeque<Bytes>,
    /// Short frames that follow those.
    tail: BytesMut,
    bytes: usize,
}

/// A local end of a connection.
pub(crate) trait Resettable: AsyncRead + AsyncWrite + Unpin {
    /// Makes closing it a reset, also when this process is killed, or makes it an ordinary end again.
    fn set_resets(&self, resets: bool);
}

impl Resettable for Socket {
    fn set_resets(&self, resets: bool) {
        if let Self::Tcp(socket) = self {
            // Fails only for a socket that is closed already.
            let _ = SockRef::from(socket).set_linger(resets.then_some(Duration::ZERO));
        }
    }
}

impl<S: Resettable> Pipe<S> {
    /// Closing the socket must be a reset. `was_reset` says that its own reset has been consumed.
    pub(crate) fn new(
        (socket, was_reset): (S, bool),
        (send, receive): (SendStream<Chunk>, RecvStream),
        share: Share,
    ) -> Self {
        Self {
            socket,
            send,
            sender: Rc::default(),
            read_bytes: SMALL_BYTES,
            up: None,
            receive,
            received: None,
            backlog: Backlog::default(),
            share,
            withheld: 0,
            blocked_since: None,
            slow_until: None,
            down: None,
            was_reset,
        }
    }

    /// Runs until both directions have ended. Cancelling it resets both ends.
    pub(crate) async fn run(&mut self) {
        poll_fn(|cx| {
            self.advance(cx);
            let ends = [self.up, self.down, self.received];
            let is_broken = ends.contains(&Some(End::Remote)) || self.up == Some(End::Local);
            match is_broken || (self.up.is_some() && self.down.is_some()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
        let has_failed_here = [self.up, self.down].contains(&Some(End::Local));
        if has_failed_here || self.down.is_none() {
            // What is left after the time is lost, as it would be in the kernel.
            let _ = Box::pin(timeout(RESET_DELAY_MAX, self.flush(has_failed_here))).await;
        }
        if has_failed_here {
            self.send.send_reset(Reason::CONNECT_ERROR);
        } else if self.down == Some(End::Clean) {
            self.socket.set_resets(false);
        }
    }

    /// Passes on the data that came before a reset.
    async fn flush(&mut self, has_failed_here: bool) {
        if has_failed_here {
            while Rc::strong_count(&self.sender) > 1 {
                sleep(Duration::from_millis(1)).await;
            }
        } else {
            self.down = Some(poll_fn(|cx| self.poll_down(cx)).await);
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) {
        if self.down.is_none()
            && let Poll::Ready(end) = self.poll_down(cx)
        {
            self.down = Some(end);
        }
        if self.up.is_none()
            && let Poll::Ready(end) = self.poll_up(cx)
        {
            self.up = Some(end);
        }
    }

    fn poll_up(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        loop {
            self.send.reserve_capacity(1);
            if self.send.poll_reset(cx).is_ready() {
                return Poll::Ready(End::Remote);
            }
            if self.send.capacity() == 0 {
                match ready!(self.send.poll_capacity(cx)) {
                    Some(Ok(_)) => continue,
                    _ => return Poll::Ready(End::Remote),
                }
            }
            let mut buffer = BytesMut::with_capacity(self.read_bytes);
            let count = match ready!(pin!(self.socket.read_buf(&mut buffer)).poll(cx)) {
                Ok(0) if self.was_reset => return Poll::Ready(End::Local),
                Ok(count) => count,
                Err(_) => return Poll::Ready(End::Local),
            };
            // A short chunk must not keep a large buffer while it waits for the window.
            let bytes = match count < self.read_bytes / 8 && self.read_bytes > SMALL_BYTES {
                true => Bytes::copy_from_slice(&buffer),
                false => buffer.freeze(),
            };
            self.read_bytes = match count < SMALL_BYTES {
                true => SMALL_BYTES,
                false => FRAME_BYTES_MAX,
            };
            let _sender = Some(Rc::clone(&self.sender));
            match self.send.send_data(Chunk { bytes, _sender }, count == 0) {
                Ok(()) if count == 0 => return Poll::Ready(End::Clean),
                Ok(()) => {}
                Err(_) => return Poll::Ready(End::Remote),
            }
        }
    }

    fn poll_down(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        while self.received.is_none() {
            match self.receive.poll_data(cx) {
                Poll::Ready(Some(Ok(bytes))) => self.backlog.push(bytes),
                Poll::Ready(Some(Err(_))) => self.received = Some(End::Remote),
                Poll::Ready(None) => self.received = Some(End::Clean),
                Poll::Pending => break,
            }
        }
        let before = self.backlog.bytes;
        let written = self.backlog.poll_write(cx, &mut self.socket);
        let moved = before - self.backlog.bytes;
        self.release(moved, written.is_pending());
        if let Poll::Ready(Err(error)) = &written {
            self.was_reset |= error.kind() != io::ErrorKind::BrokenPipe;
            self.backlog = Backlog::default();
        }
        if !self.share.set(self.backlog.bytes, moved > 0, cx.waker()) {
            self.backlog = Backlog::default();
            self.share.set(0, false, cx.waker());
            self.up = Some(End::Local);
            return Poll::Ready(End::Local);
        }
        match (ready!(written), self.received) {
            (Err(_), _) => Poll::Ready(End::Local),
            (Ok(()), None) => Poll::Pending,
            (Ok(()), Some(End::Clean)) => {
                // If the socket has failed, a read says so.
                let _ = ready!(Pin::new(&mut self.socket).poll_shutdown(cx));
                Poll::Ready(End::Clean)
            }
            (Ok(()), Some(end)) => Poll::Ready(end),
        }
    }

    /// Lets the sender replace what was written. For a slow reader it keeps back most of the window.
    fn release(&mut self, written: usize, is_blocked: bool) {
        if written > 0 {
            let blocked = self.blocked_since.take();
            if blocked.is_some_and(|since| since.elapsed() >= SLOW.0) {
                self.slow_until = Some(Instant::now() + SLOW.1);
            }
            self.slow_until.take_if(|until| *until <= Instant::now());
            let kept = match self.slow_until {
                Some(_) => (WINDOW_BYTES - SLOW_WINDOW_BYTES) as usize,
                None => 0,
            };
            self.withheld += written;
            let released = self.withheld.saturating_sub(kept);
            self.withheld -= released;
            // Fails only for a stream that has ended.
            let _ = self.receive.flow_control().release_capacity(released);
        }
        if is_blocked {
            self.blocked_since.get_or_insert_with(Instant::now);
        }
    }
}

impl Backlog {
    fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        if frame.len() < SMALL_BYTES && self.bytes > frame.len() {
            self.tail.extend_from_slice(&frame);
        } else if !frame.is_empty() {
            self.seal();
            self.frames.push_back(frame);
        }
    }

    fn seal(&mut self) {
        if !self.tail.is_empty() {
            self.frames
                .push_back(std::mem::take(&mut self.tail).freeze());
        }
    }

    /// Writes until nothing is left.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut impl Resettable,
    ) -> Poll<io::Result<()>> {
        while self.bytes > 0 {
            if self.frames.is_empty() {
                self.seal();
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            for (slice, frame) in slices.iter_mut().zip(&self.frames) {
                *slice = IoSlice::new(frame);
            }
            let slices = &slices[..self.frames.len().min(SLICES_MAX)];
            let mut written = ready!(Pin::new(&mut *socket).poll_write_vectored(cx, slices))?;
            self.bytes -= written;
            while let Some(frame) = self.frames.pop_front_if(|frame| frame.len() <= written) {
                written -= frame.len();
            }
            if let Some(frame) = self.frames.front_mut() {
                frame.advance(written);
            }
        }
        Poll::Ready(Ok(()))
    }
}
