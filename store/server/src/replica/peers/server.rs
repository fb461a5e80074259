//! Incoming peer connections.
//! Accepts streams, checks their handshake and forwards their messages to the driver.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::chain;
use bytes::BytesMut;
use parking_lot::Mutex;
use store_wal::Identity;
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::accept::{self, Preamble, Rejected};
use transport::tls::TlsReloader;
use transport::{Listener, Remote, Socket, Stream};

use super::directory::Directory;
use super::frame::{FRAME_BYTES_MAX, Frame, FrameError};
use super::hello::{HELLO_BYTES, HandshakeError, Hello, HelloReply};
use super::inquiry;
use crate::process::manager::Manager;
use crate::replica::driver::inbox::Inbox;

/// Read timeout of a stream. Peers send a ping every second.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);

const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum concurrent handshakes. Further connections are closed, so silent ones cannot exhaust file descriptors.
const HANDSHAKES_MAX: usize = 64;

/// Maximum concurrent streams, far more than any cluster has members. Further ones are closed.
const STREAMS_MAX: usize = 64;

/// Total memory for partial large frames from unknown members: one frame of the maximum size. A member that was offline
/// may not know the current leader, and there is only one leader.
const UNKNOWN_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// Bytes per permit of that budget.
const PERMIT_BYTES: usize = 1 << 10;

/// Bytes read at once: a batch of small messages, a quarter of a large one.
const READ_BYTES: usize = 256 << 10;

/// Pause after a failed accept, which is nearly always "too many open files".
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Minimum interval between identical log lines. A rejected peer retries every few seconds.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// State shared by all incoming streams.
pub(super) struct PeerServer {
    own: Identity,
    directory: Arc<Directory>,
    inbox: Arc<Inbox>,
    /// Origin of ping timestamps.
    epoch: Instant,
    handshakes: Semaphore,
    /// Memory budget for partial frames from unknown members.
    unknown: Semaphore,
    /// The active stream of each peer. Replacing an entry closes the previous stream.
    streams: Mutex<BTreeMap<u64, watch::Sender<()>>>,
    /// The last logged rejection and its time.
    last_logged: Mutex<Option<(String, Instant)>>,
}

#[derive(Debug, Error)]
enum StreamError {
    #[error("read from the peer")]
    Read(#[from] io::Error),
    #[error("read from the peer: no data for {} s", READ_TIMEOUT.as_secs())]
    TimedOut,
    #[error("read from the peer")]
    Frame(#[from] FrameError),
    #[error("read from the peer: the memory limit for frames from unknown members is reached")]
    MemoryLimit,
    #[error("accept messages: this cluster has no other member")]
    Alone,
}

/// Why an incoming connection was rejected.
#[derive(Debug, Error)]
enum AcceptError {
    #[error("read the handshake")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] HandshakeError),
    #[error(transparent)]
    Rejected(#[from] Rejected),
    #[error("the peer began a TLS handshake on a plaintext port")]
    Tls,
}

impl AcceptError {
    fn hint(&self) -> &'static str {
        match self {
            Self::Read(_) => "the peer will retry",
            Self::Refused(refusal) => refusal.hint(),
            Self::Rejected(Rejected::Plain { .. }) | Self::Tls => {
                "use the same scheme, http:// or https://, in this member's listen URL and its advertised peer URL"
            }
            Self::Rejected(Rejected::Address(_)) => {
                "give each member a certificate for the address it connects from, or start with \
                 --peer-skip-client-san-verification"
            }
            Self::Rejected(_) => {
                "the peer's certificate must be signed by a CA in --peer-trusted-ca-file, allow both server \
                 and client authentication, and not be expired"
            }
        }
    }
}

impl PeerServer {
    pub(super) fn new(
        own: Identity,
        directory: Arc<Directory>,
        inbox: Arc<Inbox>,
        epoch: Instant,
    ) -> Self {
        Self {
            own,
            directory,
            inbox,
            epoch,
            handshakes: Semaphore::new(HANDSHAKES_MAX),
            unknown: Semaphore::new(UNKNOWN_BYTES_MAX / PERMIT_BYTES),
            streams: Mutex::default(),
            last_logged: Mutex::default(),
        }
    }

    async fn serve(
        &self,
        opened: impl Future<Output = Result<Stream, AcceptError>>,
        remote: Remote,
    ) {
        let Ok(permit) = self.handshakes.try_acquire() else {
            return;
        };
        let handshake = timeout(HELLO_TIMEOUT, self.handshake(opened)).await;
        let (stream, hello) = match handshake {
            Ok(Ok((_, Hello::INQUIRY))) => return,
            Ok(Ok(handshake)) => handshake,
            Ok(Err(error)) => return self.reject(remote, &error),
            Err(_) => {
                tracing::debug!(%remote, "peer handshake timed out");
                return;
            }
        };
        drop(permit);
        let from = hello.from.member;
        let Some(mut replaced) = self.replace(from) else {
            tracing::warn!(
                peer = format!("{from:016x}"),
                "too many peer streams; closed the new one"
            );
            return;
        };
        // The member may have been removed during the handshake.
        if self.directory.is_removed(from) {
            return;
        }
        if let Some(peer) = self.directory.find(from) {
            peer.lanes.request_reconnect();
        }
        let ended = tokio::select! {
            // Safe to cancel: the peer has opened a newer stream and will retransmit.
            _ = replaced.changed() => return,
            ended = self.listen(stream, from) => ended,
        };
        if let Err(error) = ended {
            tracing::info!(
                peer = format!("{from:016x}"),
                "a peer's stream ended: failed to {}",
                chain(&error)
            );
        }
        // The link finds out whether the peer is down.
        if let Some(peer) = self.directory.find(from) {
            peer.lanes.request_reconnect();
        }
    }

    /// Whether a stream from this peer is open. If not, the driver's inbox has all the messages that were received.
    pub(super) fn has_stream(&self, from: u64) -> bool {
        let streams = self.streams.lock();
        streams.get(&from).is_some_and(|stream| !stream.is_closed())
    }

    async fn handshake(
        &self,
        opened: impl Future<Output = Result<Stream, AcceptError>>,
    ) -> Result<(Stream, Hello), AcceptError> {
        let mut stream = opened.await?;
        let hello = self.exchange_hello(&mut stream).await??;
        Ok((stream, hello))
    }

    async fn exchange_hello(
        &self,
        stream: &mut Stream,
    ) -> io::Result<Result<Hello, HandshakeError>> {
        let mut bytes = [0; HELLO_BYTES];
        stream.read_exact(&mut bytes).await?;
        let hello = Hello::decode(&bytes);
        if hello == Ok(Hello::INQUIRY) {
            let response = inquiry::encode_response(self.own, self.directory.members());
            stream.write_all(&response).await?;
            stream.flush().await?;
            return Ok(hello);
        }
        let checked = hello.and_then(|hello| {
            hello.check(self.own)?;
            let from = hello.from.member;
            if self.directory.is_removed(from) {
                return Err(HandshakeError::Removed(from));
            }
            Ok(())
        });
        // A client of another protocol could not parse the reply.
        if checked != Err(HandshakeError::Unknown) {
            let response = HelloReply::from_check(checked, self.own);
            stream.write_all(&response.encode()).await?;
            stream.flush().await?;
        }
        Ok(checked.and(hello))
    }

    /// Registers a peer's new stream. The receiver fires when that stream is replaced. Returns `None` at the stream
    /// limit.
    fn replace(&self, from: u64) -> Option<watch::Receiver<()>> {
        let (sender, receiver) = watch::channel(());
        let mut streams = self.streams.lock();
        // Forget streams that have ended.
        streams.retain(|_, stream| !stream.is_closed());
        if streams.len() >= STREAMS_MAX && !streams.contains_key(&from) {
            return None;
        }
        // Dropping the previous sender closes its stream.
        streams.insert(from, sender);
        Some(receiver)
    }

    /// Closes the streams of removed members. They learn of their removal when they reconnect.
    pub(super) fn close_removed(&self) {
        let mut streams = self.streams.lock();
        streams.retain(|member, _| !self.directory.is_removed(*member));
    }

    /// Forwards the peer's messages until its stream ends.
    async fn listen(&self, mut stream: Stream, from: u64) -> Result<(), StreamError> {
        let mut buffer = BytesMut::new();
        let mut messages = Vec::new();
        let mut reservation = None;
        loop {
            buffer.reserve(READ_BYTES);
            let read = timeout(READ_TIMEOUT, stream.read_buf(&mut buffer));
            let bytes = read.await.map_err(|_| StreamError::TimedOut)??;
            if bytes == 0 {
                return Ok(());
            }
            // Looked up each time, because the member may be added or change its URLs during the stream.
            let peer = self.directory.find(from);
            while let Some(frame) = Frame::decode(&mut buffer)? {
                reservation = None;
                match (frame, &peer) {
                    (Frame::Message(message), _) => messages.push(message),
                    (Frame::Ping(number), Some(peer)) => peer.lanes.pong(number),
                    (Frame::Pong(number), Some(peer)) => {
                        let sent = Duration::from_micros(number);
                        let took = self.epoch.elapsed().saturating_sub(sent);
                        peer.counters.round_trip.observe(took);
                    }
                    (Frame::Ping(_) | Frame::Pong(_), None) => {}
                }
            }
            // The only member adds every other one itself, so it has no unknown leader. Its peer port is open by default,
            // and must not bypass the clients' passwords and certificates.
            if peer.is_none() && self.directory.is_alone() {
                return Err(StreamError::Alone);
            }
            match peer {
                Some(peer) => peer.counters.received_bytes.add(bytes as u64),
                None if reservation.is_none() => reservation = self.reserve(&buffer)?,
                None => {}
            }
            self.inbox.push_from_peer(from, &mut messages, bytes as u64);
            // Backpressure: while the driver is behind, messages queue up at the sender.
            self.inbox.peer_capacity().await;
        }
    }

    /// Reserves memory for a partial frame from an unknown member. Frames that fit one read need no reservation.
    fn reserve(&self, buffer: &BytesMut) -> Result<Option<SemaphorePermit<'_>>, StreamError> {
        let bytes = Frame::peek_len(buffer);
        if bytes <= READ_BYTES {
            return Ok(None);
        }
        let units = u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
        let reservation = self.unknown.try_acquire_many(units);
        reservation.map(Some).map_err(|_| StreamError::MemoryLimit)
    }

    fn reject(&self, remote: Remote, error: &AcceptError) {
        let from = remote
            .ip()
            .map_or_else(|| remote.to_string(), |ip| ip.to_string());
        let text = format!(
            "rejected connection on peer endpoint from {from}: {}",
            chain(error)
        );
        if matches!(
            error,
            AcceptError::Read(_) | AcceptError::Rejected(Rejected::Closed)
        ) {
            tracing::debug!("{text}");
            return;
        }
        let mut last_logged = self.last_logged.lock();
        if last_logged.as_ref().is_some_and(|(before, logged_at)| {
            *before == text && logged_at.elapsed() < LOG_INTERVAL
        }) {
            return;
        }
        tracing::warn!(hint = error.hint(), "{text}");
        *last_logged = Some((text, Instant::now()));
    }
}

/// Accepts connections until the future is dropped.
pub(super) async fn accept(
    listener: Listener,
    tls: Option<Arc<TlsReloader>>,
    server: Arc<PeerServer>,
) {
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            // Safe to cancel: a pending connection stays in the backlog.
            accepted = listener.accept() => match accepted {
                Ok((socket, remote)) => {
                    let (server, tls) = (Arc::clone(&server), tls.clone());
                    streams.spawn(async move { server.serve(open(socket, remote, tls), remote).await });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a peer");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            // Safe to cancel: a task not returned stays in the set.
            Some(ended) = streams.join_next() => rethrow(ended),
        }
    }
}

/// Serves the connections that the manager accepts, until the future is dropped.
pub(super) async fn accept_managed(manager: Arc<dyn Manager>, server: Arc<PeerServer>) {
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            // Safe to cancel by its contract.
            (stream, remote) = manager.accept() => {
                let server = Arc::clone(&server);
                streams.spawn(async move { server.serve(std::future::ready(Ok(stream)), remote).await });
            }
            // Safe to cancel: a task not returned stays in the set.
            Some(ended) = streams.join_next() => rethrow(ended),
        }
    }
}

/// Performs the TLS handshake, if any.
async fn open(
    socket: Socket,
    remote: Remote,
    tls: Option<Arc<TlsReloader>>,
) -> Result<Stream, AcceptError> {
    match tls {
        Some(reloader) => Ok(accept::secure(socket, remote, &reloader).await?.0),
        None if Preamble::peek(&socket).await? == Preamble::Tls => Err(AcceptError::Tls),
        None => Ok(Stream::Plain(socket)),
    }
}

fn rethrow(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}
