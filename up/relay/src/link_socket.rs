//! The connection between `muster link` and the relay: a Unix socket that tells a reset from an end of data.
//!
//! Each side sends two *marks*. The first announces them, and the second says that its data is complete. Data that ends
//! between the two was cut off, also by SIGKILL. A mark is one byte that carries a file descriptor, so no data can look like one.
//!
//! Other programs never get a mark. The relay sends its first only to a socket with a link's name, and
//! the link sends its first only in reply.

use std::future::poll_fn;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use rustix::event::{EventfdFlags, eventfd};
use rustix::net::{RecvAncillaryBuffer, RecvFlags, ReturnFlags, recvmsg};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{UnixSocket, UnixStream};
use tokio::time::timeout;

use crate::control;
use crate::limits::RESET_DELAY_MAX;
use crate::pipe::Resettable;

/// Begins the abstract name of a link's socket.
const NAME: &str = "muster-link-";

/// What a mark carries. The receiver never opens it.
static CARRIED: LazyLock<Option<OwnedFd>> =
    LazyLock::new(|| eventfd(0, EventfdFlags::CLOEXEC).ok());

/// Dropping it before its shutdown is a reset.
#[derive(Debug)]
pub struct LinkSocket {
    stream: UnixStream,
    /// Whether the other side understands marks.
    may_mark: bool,
    marks_sent: u8,
    marks_received: u8,
    is_shut_down: bool,
}

impl LinkSocket {
    /// The link's side.
    pub async fn connect(path: impl AsRef<Path>) -> io::Result<Self> {
        let socket = UnixSocket::new_stream()?;
        // Without the name, a reset arrives as an end of data.
        let _ = socket.bind(format!("\0{NAME}{:x}", RandomState::new().hash_one(())));
        Ok(Self::new(socket.connect(path).await?, false))
    }

    /// The relay's side. The error is the connection of another program.
    pub(crate) fn accept(stream: UnixStream) -> Result<Self, UnixStream> {
        let peer = SockRef::from(&stream).peer_addr().ok();
        let name = peer.as_ref().and_then(|peer| peer.as_abstract_namespace());
        if !name.is_some_and(|name| name.starts_with(NAME.as_bytes())) {
            return Err(stream);
        }
        let mut socket = Self::new(stream, true);
        // At once, because the connection may be refused before its first read. A failure recurs later.
        socket.marks_sent = u8::from(socket.send_mark().is_ok());
        Ok(socket)
    }

    fn new(stream: UnixStream, may_mark: bool) -> Self {
        Self {
            stream,
            may_mark,
            marks_sent: 0,
            marks_received: 0,
            is_shut_down: false,
        }
    }

    /// Resets the link's side. A client may be faster than the relay's first mark, so this waits for it.
    pub async fn reset(mut self) {
        let announce = poll_fn(|cx| {
            if !self.may_mark {
                // Data or an end before any mark shows that the other end sends no marks.
                let read = Pin::new(&mut self).poll_read(cx, &mut ReadBuf::new(&mut [0]));
                if read.is_pending() && !self.may_mark {
                    return Poll::Pending;
                }
            }
            self.poll_marks(cx, 1)
        });
        // The socket closes either way.
        let _ = timeout(RESET_DELAY_MAX, announce).await;
    }

    fn send_mark(&self) -> io::Result<()> {
        let carried = CARRIED.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        control::send(&self.stream, &[0], Some(carried.as_fd()))
    }

    /// Sends marks until there are `count`, if the other side understands them.
    fn poll_marks(&mut self, cx: &mut Context<'_>, count: u8) -> Poll<io::Result<()>> {
        while self.may_mark && !self.is_shut_down && self.marks_sent < count {
            ready!(self.stream.poll_write_ready(cx))?;
            match self.stream.try_io(Interest::WRITABLE, || self.send_mark()) {
                Ok(()) => self.marks_sent += 1,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the number of bytes, and whether the last one is a mark. The kernel ends a read at a mark, and reports its
    /// file as cut off because there is no room for it (unix(7)).
    fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        let (buffers, mut none) = (
            &mut [IoSliceMut::new(buffer)],
            RecvAncillaryBuffer::default(),
        );
        let read = recvmsg(&self.stream, buffers, &mut none, RecvFlags::empty())?;
        Ok((read.bytes, read.flags.contains(ReturnFlags::CTRUNC)))
    }
}

impl AsyncRead for LinkSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            // Reading goes on if the mark must wait or fails. The next write notices a failure too.
            let _ = self.poll_marks(cx, 1);
            if self.marks_received == 2 {
                return Poll::Ready(Ok(()));
            }
            ready!(self.stream.poll_read_ready(cx))?;
            let receive = || self.receive(buffer.initialize_unfilled());
            let (count, is_marked) = match self.stream.try_io(Interest::READABLE, receive) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                read => read?,
            };
            if count == 0 {
                return Poll::Ready(match self.marks_received {
                    0 => Ok(()),
                    _ => Err(io::ErrorKind::ConnectionReset.into()),
                });
            }
            self.marks_received += u8::from(is_marked);
            self.may_mark |= is_marked;
            let data_bytes = count - usize::from(is_marked);
            if data_bytes > 0 {
                buffer.advance(data_bytes);
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for LinkSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_marks(cx, 1))?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(self.poll_marks(cx, 2)) {
            // The other side has closed. What it has sent can still be read.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            sent => sent?,
        }
        self.is_shut_down = true;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Resettable for LinkSocket {
    fn set_resets(&self, _: bool) {}
}
