//! One connection to another host's relay, on the caller's side. `peer.rs` decides how many there are.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use catalog::relay::{GREETING, Peer};
use certs::identity::Identity;
use h2::client::{Connection, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, StatusCode};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::{DIAL_TIMEOUT, LINK_SILENCE_TICKS_MAX, SILENT_TICKS};
use crate::wire::{self, Chunk, HEARTBEAT, Pulse, Wire, configured};

pub(crate) struct Link {
    /// `None` once it takes no further streams.
    sender: RefCell<Option<SendRequest<Chunk>>>,
    streams: Cell<usize>,
    /// The ticks without a byte from the other end, from [`SILENT_TICKS`] on; otherwise 0.
    silence: watch::Sender<u32>,
    pub(crate) round_trip: Duration,
}

/// A stream's place on a link.
pub(crate) struct Seat(Rc<Link>);

/// Moves a link's bytes.
pub(crate) struct Driver {
    link: Rc<Link>,
    connection: Connection<Wire, Chunk>,
    wire: Wire,
    pulse: Pulse,
}

/// Returns once the other relay has accepted this host. The error says what an operator can look for.
pub(crate) async fn dial(identity: &Identity, peer: &Peer) -> Result<(Rc<Link>, Driver), String> {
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
        Ok(Ok(driver)) => return Ok((Rc::clone(&driver.link), driver)),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    let cause = match (error.kind(), has_connected) {
        (io::ErrorKind::TimedOut, false) => {
            "does not answer: the host is off, or a firewall blocks the port".to_owned()
        }
        (io::ErrorKind::ConnectionRefused, _) => {
            "is closed: muster does not run there, or a firewall rejects the port".to_owned()
        }
        (_, false) => format!("is not reachable: {error}"),
        (io::ErrorKind::InvalidData, true) => "belongs to another host or program".to_owned(),
        (_, true) => {
            "is open, but the relay there does not run or does not know this host".to_owned()
        }
    };
    let socket = peer.socket;
    Err(format!("port {} of {} {cause}", socket.port(), socket.ip()))
}

async fn greet(wire: Wire, round_trip: Duration) -> io::Result<Driver> {
    let handshake = configured!(h2::client::Builder::new()).handshake(wire.clone());
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    let link = Rc::new(Link {
        sender: RefCell::new(Some(sender)),
        streams: Cell::default(),
        silence: watch::Sender::default(),
        round_trip,
    });
    let (response, send) = link.request(HEARTBEAT).ok_or(io::ErrorKind::BrokenPipe)?;
    let mut driver = Driver {
        link,
        connection,
        pulse: Pulse::new(wire.clone()),
        wire,
    };
    let response = tokio::select! {
        // Safe to cancel: it keeps its state in the connection.
        () = drive(&mut driver.connection, &driver.wire) => return Err(io::ErrorKind::BrokenPipe.into()),
        response = response => response.map_err(io::Error::other)?,
    };
    driver.pulse.stream = Some((send, response.into_body()));
    Ok(driver)
}

/// Completes when the connection has ended.
async fn drive(connection: &mut Connection<Wire, Chunk>, wire: &Wire) {
    poll_fn(|cx| {
        let has_ended = Pin::new(&mut *connection).poll(cx).is_ready();
        match has_ended || matches!(wire.poll_send(cx), Poll::Ready(Err(_))) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

impl Link {
    pub(crate) fn is_open(&self) -> bool {
        self.sender.borrow().is_some()
    }

    pub(crate) fn is_silent(&self) -> bool {
        *self.silence.borrow() != 0
    }

    pub(crate) fn streams(&self) -> usize {
        self.streams.get()
    }

    /// The link ends with its last stream.
    pub(crate) fn close(&self) {
        self.sender.take();
    }

    /// Ends the link and its streams at once.
    pub(crate) fn cut(&self) {
        self.close();
        self.silence.send_replace(u32::MAX);
    }

    pub(crate) fn seat(self: &Rc<Self>) -> Seat {
        self.streams.update(|streams| streams + 1);
        Seat(Rc::clone(self))
    }

    fn request(&self, authority: &str) -> Option<(ResponseFuture, SendStream<Chunk>)> {
        let request = Request::connect(authority).body(()).ok()?;
        // A clone, because a handle allows only one request that has not been sent yet.
        let sent = self.sender.borrow().clone()?.send_request(request, false);
        sent.inspect_err(|_| self.close()).ok()
    }
}

impl Seat {
    /// Asks for an instance. The error is the refusal's status, or `None` if the link gave no answer.
    pub(crate) async fn open(
        &self,
        instance: &str,
    ) -> Result<(SendStream<Chunk>, RecvStream), Option<StatusCode>> {
        let (response, send) = self.0.request(instance).ok_or(None)?;
        let response = tokio::select! {
            // Dropping the response resets the stream, on which nothing was sent.
            response = response => response.map_err(|_| None)?,
            () = self.silent_for(|| SILENT_TICKS) => return Err(None),
        };
        match response.status() {
            StatusCode::OK => Ok((send, response.into_body())),
            status => Err(Some(status)),
        }
    }

    /// Completes when the other end has been silent for the ticks that `patience` gives.
    pub(crate) async fn silent_for(&self, patience: impl Fn() -> u32) {
        let mut silence = self.0.silence.subscribe();
        // Cannot fail: the link has the sender.
        let _ = silence.wait_for(|ticks| *ticks >= patience()).await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.streams.update(|streams| streams - 1);
    }
}

impl Driver {
    /// Runs until the link ends. Calls `on_tick` after it has looked at the link's state.
    pub(crate) async fn run(mut self, on_tick: impl Fn()) {
        let link = &self.link;
        let has_ended = loop {
            let silent_ticks = tokio::select! {
                // Both are safe to cancel.
                () = drive(&mut self.connection, &self.wire) => break true,
                ticks = self.pulse.tick(false) => ticks,
            };
            if silent_ticks >= LINK_SILENCE_TICKS_MAX || *link.silence.borrow() == u32::MAX {
                link.cut();
                break false;
            }
            let shown = if silent_ticks < SILENT_TICKS {
                0
            } else {
                silent_ticks
            };
            link.silence
                .send_if_modified(|ticks| std::mem::replace(ticks, shown) != shown);
            if self.pulse.is_other_retiring() || (link.is_silent() && link.streams() == 0) {
                link.close();
            }
            if !link.is_open() && link.streams() == 0 {
                // Without streams and senders, the connection sends what is left and ends.
                self.pulse.stream = None;
            }
            on_tick();
        };
        link.close();
        on_tick();
        drop(self.connection);
        if has_ended {
            self.wire.close().await;
        }
    }
}
