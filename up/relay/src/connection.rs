//! A peer connection: one HTTP/2 connection to another host's relay, on the caller's side.
//! `peer.rs` decides how many there are.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use catalog::relay::{GREETING, Peer};
use certs::identity::Identity;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, StatusCode};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::choice::Refusal;
use crate::limits::{DIAL_TIMEOUT, SILENCE_TICKS_MAX, SILENT_TICKS};
use crate::wire::{self, Chunk, HEARTBEAT, Heartbeat, Stage, Wire, configured};

pub(crate) struct PeerConnection {
    /// `None` once it takes no further streams.
    sender: RefCell<Option<SendRequest<Chunk>>>,
    streams: Cell<usize>,
    /// Whether the other relay has been replaced. `peer.rs` then closes it once the successor answers.
    is_replaced: Cell<bool>,
    /// The ticks without a byte from the other end, from [`SILENT_TICKS`] on; otherwise 0.
    silence: watch::Sender<u32>,
    pub(crate) round_trip: Duration,
}

/// A stream's place on a peer connection.
pub(crate) struct StreamPermit(Rc<PeerConnection>);

/// Moves a peer connection's bytes.
pub(crate) struct Driver {
    connection: Rc<PeerConnection>,
    h2: h2::client::Connection<Wire, Chunk>,
    wire: Wire,
    heartbeat: Heartbeat,
}

/// Returns once the other relay has accepted this host. The error says what an operator can look for.
pub(crate) async fn dial(
    identity: &Identity,
    peer: &Peer,
) -> Result<(Rc<PeerConnection>, Driver), String> {
    let mut has_connected = false;
    let dial = async {
        let began = Instant::now();
        let mut socket = TcpStream::connect(peer.socket).await?;
        has_connected = true;
        let round_trip = began.elapsed();
        socket.write_all(GREETING).await?;
        let tls = identity.open(&peer.id, wire::buffered(socket)).await?;
        greet(Wire::new(tls), round_trip).await
    };
    let error = match timeout(DIAL_TIMEOUT, Box::pin(dial)).await {
        Ok(Ok(driver)) => return Ok((Rc::clone(&driver.connection), driver)),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    let cause = match has_connected && error.kind() != io::ErrorKind::InvalidData {
        true => "is open, but the relay there does not run or does not know this host".to_owned(),
        false => transport::dial::cause(&error),
    };
    let socket = peer.socket;
    Err(format!("port {} of {} {cause}", socket.port(), socket.ip()))
}

async fn greet(wire: Wire, round_trip: Duration) -> io::Result<Driver> {
    let handshake = configured!(h2::client::Builder::new()).handshake(wire.clone());
    let (sender, h2) = handshake.await.map_err(io::Error::other)?;
    let connection = Rc::new(PeerConnection {
        sender: RefCell::new(Some(sender)),
        streams: Cell::default(),
        is_replaced: Cell::default(),
        silence: watch::Sender::default(),
        round_trip,
    });
    let (response, send) = connection
        .request(HEARTBEAT)
        .ok_or(io::ErrorKind::BrokenPipe)?;
    let mut driver = Driver {
        connection,
        h2,
        heartbeat: Heartbeat::new(wire.clone()),
        wire,
    };
    let response = tokio::select! {
        // Safe to cancel: it keeps its state in the connection.
        () = drive(&mut driver.h2, &driver.wire) => return Err(io::ErrorKind::BrokenPipe.into()),
        response = response => response.map_err(io::Error::other)?,
    };
    driver.heartbeat.stream = Some((send, response.into_body()));
    Ok(driver)
}

/// Completes when the connection has ended.
async fn drive(h2: &mut h2::client::Connection<Wire, Chunk>, wire: &Wire) {
    poll_fn(|cx| {
        let has_ended = Pin::new(&mut *h2).poll(cx).is_ready();
        match has_ended || matches!(wire.poll_send(cx), Poll::Ready(Err(_))) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

impl PeerConnection {
    pub(crate) fn is_open(&self) -> bool {
        self.sender.borrow().is_some()
    }

    pub(crate) fn is_silent(&self) -> bool {
        *self.silence.borrow() != 0
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.get()
    }

    pub(crate) fn streams(&self) -> usize {
        self.streams.get()
    }

    /// The peer connection ends with its last stream.
    pub(crate) fn close(&self) {
        self.sender.take();
    }

    /// Ends the peer connection and its streams at once.
    pub(crate) fn cut(&self) {
        self.close();
        self.silence.send_replace(u32::MAX);
    }

    pub(crate) fn permit(self: &Rc<Self>) -> StreamPermit {
        self.streams.update(|streams| streams + 1);
        StreamPermit(Rc::clone(self))
    }

    fn request(&self, authority: &str) -> Option<(ResponseFuture, SendStream<Chunk>)> {
        let request = Request::connect(authority).body(()).ok()?;
        // A clone, because a handle allows only one request that has not been sent yet.
        let sent = self.sender.borrow().clone()?.send_request(request, false);
        sent.inspect_err(|_| self.close()).ok()
    }
}

impl StreamPermit {
    /// Asks for an instance.
    pub(crate) async fn open(
        &self,
        instance: &str,
    ) -> Result<(SendStream<Chunk>, RecvStream), Refusal> {
        let (response, send) = self.0.request(instance).ok_or(Refusal::Silent)?;
        let response = tokio::select! {
            // Dropping the response resets the stream, on which nothing was sent.
            response = response => response.map_err(|_| Refusal::Silent)?,
            () = self.silent_for(|| SILENT_TICKS) => return Err(Refusal::Silent),
        };
        match response.status() {
            StatusCode::OK => Ok((send, response.into_body())),
            status => Err(Refusal::Status(status)),
        }
    }

    /// Completes when the other end has been silent for the ticks that `silence_limit` gives.
    pub(crate) async fn silent_for(&self, silence_limit: impl Fn() -> u32) {
        let mut silence = self.0.silence.subscribe();
        // Cannot fail: the peer connection has the sender.
        let _ = silence.wait_for(|ticks| *ticks >= silence_limit()).await;
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.streams.update(|streams| streams - 1);
    }
}

impl Driver {
    /// Runs until the peer connection ends. Calls `on_tick` after it has looked at the peer connection's state.
    pub(crate) async fn run(mut self, on_tick: impl Fn()) {
        let connection = &self.connection;
        let has_ended = loop {
            let silent_ticks = tokio::select! {
                // Both are safe to cancel.
                () = drive(&mut self.h2, &self.wire) => break true,
                ticks = self.heartbeat.tick(Stage::Current) => ticks,
            };
            if silent_ticks >= SILENCE_TICKS_MAX || *connection.silence.borrow() == u32::MAX {
                connection.cut();
                break false;
            }
            let shown = if silent_ticks < SILENT_TICKS {
                0
            } else {
                silent_ticks
            };
            connection
                .silence
                .send_if_modified(|ticks| std::mem::replace(ticks, shown) != shown);
            match self.heartbeat.receive() {
                Stage::Current => {}
                Stage::Replaced => connection.is_replaced.set(true),
                Stage::Stopped => connection.close(),
            }
            if connection.is_silent() && connection.streams() == 0 {
                connection.close();
            }
            if !connection.is_open() && connection.streams() == 0 {
                // Without streams and senders, the connection sends what is left and ends.
                self.heartbeat.stream = None;
            }
            on_tick();
        };
        connection.close();
        on_tick();
        drop(self.h2);
        if has_ended {
            self.wire.close().await;
        }
    }
}
