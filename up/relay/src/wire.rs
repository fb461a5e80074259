//! The protocol between two relays, and the TLS connection below it.
//!
//! After [`catalog::relay::GREETING`] and mutual TLS, the caller speaks HTTP/2. Each `CONNECT` names an instance as its
//! authority, and the status says whether that has accepted; only then are bytes sent. The first stream is [`HEARTBEAT`],
//! on which both ends send a byte at intervals. HTTP/2's pings would wait behind the other direction's data, and `h2`
//! stops reading while it cannot send one.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use h2::{RecvStream, SendStream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, timeout};
use tokio_rustls::TlsStream;

use crate::limits::{HEARTBEAT_TICKS, TICK};

pub(crate) const HEARTBEAT: &str = "heartbeat";

/// What a heartbeat says about the receiver's process.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    #[default]
    Current,
    /// Another process has taken its place. The caller dials again, and opens streams here only until that is answered.
    Replaced,
    /// The caller opens no further stream.
    Stopped,
}

impl Stage {
    /// Part of the protocol between relays, which may be of different versions.
    const fn bytes(self) -> &'static [u8] {
        match self {
            Self::Current => &[0],
            Self::Replaced => &[1],
            Self::Stopped => &[1, 2],
        }
    }

    const fn of(byte: u8) -> Self {
        match byte {
            1 => Self::Replaced,
            2 => Self::Stopped,
            _ => Self::Current,
        }
    }
}

/// Small frames are collected up to the size of a TLS record.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// rustls alone reads 4 KiB at a time.
const READ_BYTES: usize = 64 << 10;
/// What may wait in the kernel unsent. A small response waits behind at most this much of a large one.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// How long the other end has to take the last bytes of a peer connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP/2 settings, for both builders of `h2`. Its limits on resets would close a peer connection with all its streams.
macro_rules! configured {
    ($builder:expr) => {{
        let mut builder = $builder;
        builder
            .initial_window_size($crate::limits::WINDOW_BYTES)
            .initial_connection_window_size(i32::MAX.cast_unsigned())
            .max_frame_size(64 << 10)
            .max_header_list_size(1024)
            .max_send_buffer_size(2 * $crate::limits::FRAME_BYTES_MAX)
            .max_local_error_reset_streams(None)
            .max_pending_accept_reset_streams(2 * $crate::limits::STREAMS_PER_CONNECTION_MAX);
        builder
    }};
}
pub(crate) use configured;

/// Data on its way out. The count of `sender` tells when all of a stream's chunks have been written.
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    pub(crate) _sender: Option<Rc<()>>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

/// Prepares a socket for [`Wire::new`].
pub(crate) fn buffered(socket: TcpStream) -> BufReader<TcpStream> {
    // Without these options a peer connection only works more slowly.
    let _ = socket.set_nodelay(true);
    let _ = SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    BufReader::with_capacity(READ_BYTES, socket)
}

/// A peer connection's TLS connection. `h2` flushes after each frame; this ignores that, so that the frames of many streams
/// share one record and one system call. The owner calls [`Wire::poll_send`] after each poll of `h2`.
#[derive(Clone)]
pub(crate) struct Wire(Rc<RefCell<Inner>>);

struct Inner {
    tls: TlsStream<BufReader<TcpStream>>,
    batch: Vec<u8>,
    has_heard: bool,
}

impl Wire {
    pub(crate) fn new(tls: TlsStream<BufReader<TcpStream>>) -> Self {
        Self(Rc::new(RefCell::new(Inner {
            tls,
            batch: Vec::new(),
            has_heard: false,
        })))
    }

    pub(crate) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let inner = &mut *self.0.borrow_mut();
        ready!(inner.poll_batch(cx))?;
        Pin::new(&mut inner.tls).poll_flush(cx)
    }

    /// Ends the connection once the other end has read everything. Closing with unread input would discard unsent output.
    pub(crate) async fn close(mut self) {
        let close = async {
            poll_fn(|cx| self.poll_send(cx)).await?;
            poll_fn(|cx| Pin::new(&mut self.0.borrow_mut().tls).poll_shutdown(cx)).await?;
            tokio::io::copy(&mut self, &mut tokio::io::sink()).await
        };
        // The peer connection is over either way.
        let _ = timeout(CLOSE_TIMEOUT, close).await;
    }
}

impl Inner {
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            match ready!(Pin::new(&mut self.tls).poll_write(cx, &self.batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.batch.drain(..written)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let inner = &mut *self.0.borrow_mut();
        ready!(Pin::new(&mut inner.tls).poll_read(cx, buf))?;
        inner.has_heard = true;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let inner = &mut *self.0.borrow_mut();
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        if inner.batch.len() + bytes > BATCH_BYTES_MAX {
            ready!(inner.poll_batch(cx))?;
        }
        if bytes > BATCH_BYTES_MAX {
            return Pin::new(&mut inner.tls).poll_write_vectored(cx, bufs);
        }
        for buf in bufs {
            inner.batch.extend_from_slice(buf);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Counts how long the other end of a peer connection has been silent, and keeps it from counting.
pub(crate) struct Heartbeat {
    wire: Wire,
    ticker: Interval,
    ticks: u32,
    silent_ticks: u32,
    /// The stream [`HEARTBEAT`], while it is open.
    pub(crate) stream: Option<(SendStream<Chunk>, RecvStream)>,
}

impl Heartbeat {
    pub(crate) fn new(wire: Wire) -> Self {
        Self {
            wire,
            ticker: ticker(),
            ticks: 0,
            silent_ticks: 0,
            stream: None,
        }
    }

    /// Waits for the next tick, and returns the ticks of silence. Safe to cancel.
    pub(crate) async fn tick(&mut self, own: Stage) -> u32 {
        self.ticker.tick().await;
        self.ticks = self.ticks.wrapping_add(1);
        if let Some((send, _)) = &mut self.stream
            && (own != Stage::Current || self.ticks.is_multiple_of(HEARTBEAT_TICKS))
        {
            let bytes = Bytes::from_static(own.bytes());
            let _sender = None;
            // Fails only if the peer connection is ending.
            let _ = send.send_data(Chunk { bytes, _sender }, false);
        }
        self.silent_ticks = match std::mem::take(&mut self.wire.0.borrow_mut().has_heard) {
            true => 0,
            false => self.silent_ticks + 1,
        };
        self.silent_ticks
    }

    /// Takes the heartbeats that have arrived. Returns the last stage that they name.
    pub(crate) fn receive(&mut self) -> Stage {
        let (mut cx, mut stage) = (
            Context::from_waker(std::task::Waker::noop()),
            Stage::Current,
        );
        let Some((_, receive)) = &mut self.stream else {
            return stage;
        };
        while let Poll::Ready(Some(Ok(bytes))) = receive.poll_data(&mut cx) {
            stage = bytes.iter().copied().map(Stage::of).fold(stage, Stage::max);
            // Fails only if the peer connection is ending.
            let _ = receive.flow_control().release_capacity(bytes.len());
        }
        stage
    }
}

/// All tickers of the process tick together. Each peer connection has two, so a relay with 50 peers would otherwise wake up
/// 400 times a second. A standstill of this process costs at most two ticks.
pub(crate) fn ticker() -> Interval {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let passed = ORIGIN.elapsed().as_nanos() % TICK.as_nanos();
    let passed = Duration::from_nanos(u64::try_from(passed).unwrap_or_default());
    let mut ticker = tokio::time::interval_at(Instant::now() + (TICK - passed), TICK);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticker
}
