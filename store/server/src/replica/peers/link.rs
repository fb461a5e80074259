//! The outgoing connection to one peer.
//! Dials, performs the handshake, sends queued messages, and reconnects after a failure.
//!
//! Reports the peer as down if all its URLs refuse a connection and its own stream has ended. A lost connection alone
//! proves nothing, because a firewall or a proxy may reset those of a live peer.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::chain;
use store_member::peer::PeerMessage;
use store_wal::Identity;
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use transport::Stream;

use super::Peer;
use super::backoff::Backoff;
use super::dialer::Dialer;
use super::frame::Frame;
use super::hello::{HandshakeError, Hello, HelloReply, REPLY_BYTES, VERSION};
use super::server::PeerServer;
use crate::config::address::Address;
use crate::replica::driver::inbox::{DriverMessage, Inbox};

/// Covers name resolution, connecting and the handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The peer considers the stream broken after [`super::server::READ_TIMEOUT`] without data.
const PING_PERIOD: Duration = Duration::from_secs(1);

/// Maximum duration of a write. A paused peer gets a new stream when it resumes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// Buffer capacity retained between writes.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

#[derive(Debug, Error)]
enum LinkError {
    #[error("connect to {url}")]
    Connect { url: String, source: io::Error },
    #[error("connect to {url}: timed out after {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout { url: String },
    #[error("complete the handshake with {url}")]
    Refused { url: String, source: HandshakeError },
    #[error("send to {url}")]
    Lost { url: String, source: io::Error },
}

impl LinkError {
    /// Whether the peer's host answered that nothing listens on the port.
    fn is_port_closed(&self) -> bool {
        matches!(self, Self::Connect { source, .. } if source.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether the peer has given a reason. One that is exiting closes the connection without a reply, and may be back at once.
    fn is_rejection(&self) -> bool {
        matches!(self, Self::Refused { source, .. } if *source != HandshakeError::Unknown)
    }
}

pub(super) struct Link {
    own: Identity,
    peer: Arc<Peer>,
    dialer: Dialer,
    server: Arc<PeerServer>,
    inbox: Arc<Inbox>,
    /// Origin of ping timestamps.
    epoch: Instant,
    /// The last logged error, to suppress repeats.
    last_logged: String,
}

impl Link {
    pub(super) const fn new(
        own: Identity,
        peer: Arc<Peer>,
        dialer: Dialer,
        server: Arc<PeerServer>,
        inbox: Arc<Inbox>,
        epoch: Instant,
    ) -> Self {
        Self {
            own,
            peer,
            dialer,
            server,
            inbox,
            epoch,
            last_logged: String::new(),
        }
    }

    /// Maintains the connection until the future is dropped or this member is removed.
    pub(super) async fn run(mut self) {
        let peer = Arc::clone(&self.peer);
        let mut backoff = Backoff::new();
        // Consecutive attempts that found the port closed.
        let mut closed_ports = 0_usize;
        for url in peer.urls.iter().cycle() {
            let error = match self.connect(url).await {
                Ok(stream) => {
                    let started = Instant::now();
                    let error = self.run_stream(stream, url).await;
                    if started.elapsed() >= STABLE_AFTER {
                        backoff = Backoff::after_loss();
                    }
                    error
                }
                Err(error) => error,
            };
            closed_ports = if error.is_port_closed() {
                closed_ports.saturating_add(1)
            } else {
                0
            };
            if closed_ports >= peer.urls.len() && !self.server.has_stream(peer.id) {
                self.inbox.push(DriverMessage::PeerDown(peer.id));
            }
            let refused = error.is_rejection();
            self.report(&error);
            if let LinkError::Refused {
                source: HandshakeError::Removed(_),
                ..
            } = error
            {
                // This member has been removed from the cluster.
                let message = PeerMessage::Removed;
                let from = peer.id;
                self.inbox.push(DriverMessage::Peer { from, message });
                return;
            }
            peer.counters.sent_failures.add(1);
            let pause = backoff.next(refused, rand::random());
            tokio::select! {
                // Safe to cancel: only a pause.
                () = sleep(pause) => {}
                // Safe to cancel: a missed request stays pending. Ignored after a rejection, which needs an operator: the
                // peer's own retries would cause a busy loop.
                () = peer.lanes.reconnect_requested(), if !refused => {}
            }
        }
    }

    async fn connect(&self, url: &Address) -> Result<Stream, LinkError> {
        let text = || url.to_string();
        let handshake = async {
            let mut stream = self.dialer.dial(url).await?;
            let hello = Hello {
                version: VERSION,
                from: self.own,
                to: self.peer.id,
            };
            stream.write_all(&hello.encode()).await?;
            stream.flush().await?;
            let mut response = [0; REPLY_BYTES];
            let verdict = match stream.read_exact(&mut response).await {
                // A TLS alert (RFC 8446, 5.1).
                Ok(_) if response.starts_with(&[0x15, 3]) => Err(HandshakeError::SpeaksTls),
                Ok(_) => HelloReply::decode(&response, &hello),
                // The remote side could not parse the hello and closed the connection.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    Err(if response.starts_with(&[0x15, 3]) {
                        HandshakeError::SpeaksTls
                    } else {
                        HandshakeError::Unknown
                    })
                }
                Err(error) => return Err(error),
            };
            Ok((stream, verdict))
        };
        match timeout(CONNECT_TIMEOUT, handshake).await {
            Ok(Ok((stream, Ok(_)))) => Ok(stream),
            Ok(Ok((_, Err(source)))) => Err(LinkError::Refused {
                url: text(),
                source,
            }),
            Ok(Err(source)) => Err(LinkError::Connect {
                url: text(),
                source,
            }),
            Err(_) => Err(LinkError::ConnectTimeout { url: text() }),
        }
    }

    /// Sends messages until the stream fails.
    async fn run_stream(&mut self, stream: Stream, url: &Address) -> LinkError {
        let peer = Arc::clone(&self.peer);
        tracing::info!(
            peer = format!("{:016x}", peer.id),
            name = peer.name,
            %url,
            "connected to a peer"
        );
        self.last_logged.clear();
        peer.lanes.set_connected(true);
        peer.counters.connected.set(1);
        let source = match self.send(stream).await {
            Ok(never) => match never {},
            Err(source) => source,
        };
        peer.counters.connected.set(0);
        peer.lanes.set_connected(false);
        self.inbox.push(DriverMessage::PeerUnreachable(peer.id));
        LinkError::Lost {
            url: url.to_string(),
            source,
        }
    }

    async fn send(&self, stream: Stream) -> io::Result<std::convert::Infallible> {
        let peer = &self.peer;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut pings = interval(PING_PERIOD);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut out = Vec::new();
        let mut probe = [0; 1];
        loop {
            tokio::select! {
                biased;
                // Safe to cancel: no tick is lost. Polled first, because the lanes may never be empty.
                _ = pings.tick() => self.ping().write(&mut out),
                // Safe to cancel: messages stay in the lanes.
                () = peer.lanes.wait() => peer.lanes.drain_into(&mut out),
                // Safe to cancel: no data is expected. Detects a closed connection immediately instead of at the next
                // write.
                read = reader.read(&mut probe) => {
                    read?;
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
            }
            let written = async {
                writer.write_all(&out).await?;
                // TLS buffers data that the socket has not accepted yet.
                writer.flush().await
            };
            timeout(WRITE_TIMEOUT, written)
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            peer.counters.sent_bytes.add(out.len() as u64);
            out.clear();
            out.shrink_to(BUFFER_BYTES_KEPT);
        }
    }

    fn ping(&self) -> Frame {
        Frame::Ping(u64::try_from(self.epoch.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Logs the error unless it repeats the previous one.
    fn report(&mut self, error: &LinkError) {
        let text = chain(error);
        if text == self.last_logged {
            return;
        }
        if self.dialer.manager.is_some() {
            // The manager reports silent members, in its own terms.
            tracing::info!(
                name = self.peer.name,
                "no connection to a peer: failed to {text}"
            );
            self.last_logged = text;
            return;
        }
        let hint = match error {
            LinkError::Refused { source, .. } => Some(source.hint()),
            LinkError::Connect { url, .. } if url.starts_with("https://") => Some(
                "the peer must listen on an https:// URL, with a certificate that is valid for that host and \
                 signed by a CA in --peer-trusted-ca-file",
            ),
            _ => None,
        };
        tracing::warn!(
            peer = format!("{:016x}", self.peer.id),
            name = self.peer.name,
            hint,
            "no connection to a peer: failed to {text}"
        );
        self.last_logged = text;
    }
}
