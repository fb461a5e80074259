//! The session task: sends requests, dispatches responses and keeps the session alive.
//! Reconnects when the connection is lost.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Error;
use crate::wire::{Reader, Writer, frame, op};

/// Returns a response to its caller.
type Responder = oneshot::Sender<Result<Vec<u8>, Error>>;

/// Delay between connection attempts when no server accepts.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Reserved xids for messages that do not belong to a caller's request.
const NOTIFICATION: i32 = -1;
const PING: i32 = -2;
const AUTH: i32 = -4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Connected,
    /// The connection is lost; the session may still live.
    Disconnected,
    /// The session has ended, for this reason.
    Closed(Error),
}

/// One request.
pub(crate) struct Call {
    pub(crate) op: i32,
    pub(crate) body: Vec<u8>,
    pub(crate) responder: Responder,
    /// A watcher to register with this request.
    pub(crate) watch: Option<Watcher>,
}

/// Receives changes at and under `root` until the connection is lost.
pub(crate) struct Watcher {
    pub(crate) root: String,
    pub(crate) sender: mpsc::Sender<String>,
}

/// How a connection ended.
enum Disconnect {
    /// All clients are gone.
    Unused,
    Failed(Error),
}

/// A connection and its receive buffer.
pub(crate) struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Connection {
    async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let sent = self.stream.write_all(bytes).await;
        sent.map_err(|_| Error::ConnectionLoss)
    }

    /// Reads the next response. Cancel-safe: received bytes stay in the buffer.
    async fn receive(&mut self) -> Result<Vec<u8>, Error> {
        loop {
            if let Some(body) = frame(&self.received)? {
                let body = body.to_vec();
                self.received.drain(..body.len() + 4);
                return Ok(body);
            }
            match self.stream.read_buf(&mut self.received).await {
                Ok(0) | Err(_) => return Err(Error::ConnectionLoss),
                Ok(_) => {}
            }
        }
    }
}

/// The state needed to open or resume a session.
pub(crate) struct Session {
    pub(crate) addresses: Vec<String>,
    /// The server to try next.
    next: usize,
    /// `name:password` for `digest` authentication.
    digest: Option<String>,
    /// Whether the session outlives its clients.
    detached: bool,
    pub(crate) id: i64,
    password: Vec<u8>,
    /// The session timeout.
    pub(crate) ttl: Duration,
    /// The highest zxid seen.
    last_zxid: i64,
}

impl Session {
    pub(crate) fn new(
        addresses: Vec<String>,
        digest: Option<String>,
        detached: bool,
        ttl: Duration,
    ) -> Self {
        // Start at a random server to spread clients over the ensemble.
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let next = now.map_or(0, |now| now.subsec_nanos() as usize / 1000);
        Self {
            addresses,
            next,
            digest,
            detached,
            id: 0,
            password: vec![0; 16],
            ttl,
            last_zxid: 0,
        }
    }

    /// Tries each server once, and opens or resumes the session.
    pub(crate) async fn connect(&mut self) -> Result<Connection, Error> {
        let mut last = Error::ConnectionLoss;
        for _ in 0..self.addresses.len() {
            self.next = self.next.wrapping_add(1);
            let address = self.addresses[self.next % self.addresses.len()].clone();
            match timeout(self.read_timeout(), self.open(&address)).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) if error.ends_session() => return Err(error),
                Ok(Err(error)) => last = error,
                Err(_) => last = Error::Unreachable(format!("{address} timed out")),
            }
        }
        Err(last)
    }

    /// How long to wait for a server before trying another. Two attempts fit into the session timeout.
    fn read_timeout(&self) -> Duration {
        self.ttl * 2 / 5
    }

    async fn open(&mut self, address: &str) -> Result<Connection, Error> {
        let stream = TcpStream::connect(address)
            .await
            .map_err(|cause| Error::Unreachable(format!("{address}: {cause}")))?;
        // Fails only on a closed connection.
        let _ = stream.set_nodelay(true);
        let mut connection = Connection {
            stream,
            received: Vec::new(),
        };
        let ttl = i32::try_from(self.ttl.as_millis()).unwrap_or(i32::MAX);
        let hello = Writer::default().int(0).long(self.last_zxid).int(ttl);
        let hello = hello.long(self.id).bytes(&self.password).bool(false);
        connection.send(&hello.frame()).await?;
        let response = connection.receive().await.map_err(|error| match error {
            Error::ConnectionLoss => {
                Error::Unreachable(format!("{address} is not accepting sessions"))
            }
            _ => Error::Unreachable(format!("{address} does not speak the ZooKeeper protocol")),
        })?;
        let mut reader = Reader(&response);
        let (_version, ttl, id) = (reader.int()?, reader.int()?, reader.long()?);
        if id == 0 || ttl <= 0 {
            return Err(Error::SessionExpired);
        }
        self.id = id;
        self.password = reader.bytes()?.to_vec();
        self.ttl = Duration::from_millis(ttl.unsigned_abs().into());
        if let Some(digest) = &self.digest {
            let auth = Writer::default().int(AUTH).int(op::AUTH).int(0);
            let auth = auth.bytes(b"digest").bytes(digest.as_bytes());
            connection.send(&auth.frame()).await?;
        }
        Ok(connection)
    }

    /// Serves `calls` until the session ends or all clients are dropped.
    pub(crate) async fn run(
        mut self,
        mut connection: Connection,
        mut calls: mpsc::Receiver<Call>,
        states: watch::Sender<State>,
    ) {
        let close_reason = loop {
            states.send_replace(State::Connected);
            let mut last_received = Instant::now();
            let error = match self
                .serve(&mut connection, &mut calls, &mut last_received)
                .await
            {
                Disconnect::Unused => return,
                Disconnect::Failed(error) => error,
            };
            if error.ends_session() {
                break error;
            }
            drop(connection);
            states.send_replace(State::Disconnected);
            // Allow a margin: the server may have received our last message after we received its last one.
            let expires = last_received + self.ttl * 7 / 5;
            connection = loop {
                match self.connect().await {
                    Ok(connection) => break connection,
                    Err(error) if error.ends_session() => {
                        return close(&mut calls, &states, &error);
                    }
                    Err(_) if Instant::now() > expires => {
                        return close(&mut calls, &states, &Error::SessionExpired);
                    }
                    // Requests stay queued. Stop reconnecting once all clients are gone.
                    Err(_) if calls.is_closed() && calls.is_empty() => return,
                    Err(_) => sleep(RECONNECT_DELAY).await,
                }
            };
        };
        close(&mut calls, &states, &close_reason);
    }

    /// Serves requests on one connection. `last_received` is the time of the server's last message.
    async fn serve(
        &mut self,
        connection: &mut Connection,
        calls: &mut mpsc::Receiver<Call>,
        last_received: &mut Instant,
    ) -> Disconnect {
        let mut pending = Pending::default();
        let mut xid = 0_i32;
        let mut ping_at = Instant::now() + self.ttl / 5;
        let error = loop {
            let read_deadline = *last_received + self.read_timeout();
            let sent = tokio::select! {
                // Cancel-safe: received bytes stay in the buffer.
                response = connection.receive() => {
                    *last_received = Instant::now();
                    match response.and_then(|response| pending.dispatch(&response, &mut self.last_zxid)) {
                        Ok(()) => continue,
                        Err(error) => break error,
                    }
                }
                // Cancel-safe: no request is lost.
                call = calls.recv() => {
                    let Some(call) = call else {
                        self.close(connection).await;
                        return Disconnect::Unused;
                    };
                    // xids of 0 and below are reserved.
                    xid = xid.checked_add(1).unwrap_or(1);
                    let mut bytes = Writer::default().int(xid).int(call.op);
                    bytes.0.extend_from_slice(&call.body);
                    pending.add(xid, call);
                    bytes
                }
                () = sleep_until(ping_at) => Writer::default().int(PING).int(op::PING),
                () = sleep_until(read_deadline) => break Error::ConnectionLoss,
            };
            ping_at = Instant::now() + self.ttl / 5;
            match timeout(self.read_timeout(), connection.send(&sent.frame())).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => break error,
                Err(_) => break Error::ConnectionLoss,
            }
        };
        let reported = if error.ends_session() {
            error.clone()
        } else {
            Error::ConnectionLoss
        };
        for (_, response) in pending.responders {
            let _ = response.send(Err(reported.clone()));
        }
        Disconnect::Failed(error)
    }

    /// Closes the session unless it is detached.
    async fn close(&self, connection: &mut Connection) {
        if self.detached {
            return;
        }
        let close = Writer::default().int(0).int(op::CLOSE).frame();
        let closing = async {
            connection.send(&close).await?;
            // The server closes the connection when the session is gone.
            while connection.receive().await.is_ok() {}
            Ok::<(), Error>(())
        };
        let _ = timeout(self.read_timeout(), closing).await;
    }
}

/// Fails all queued requests and publishes the end of the session.
fn close(calls: &mut mpsc::Receiver<Call>, states: &watch::Sender<State>, error: &Error) {
    calls.close();
    while let Ok(call) = calls.try_recv() {
        let _ = call.responder.send(Err(error.clone()));
    }
    states.send_replace(State::Closed(error.clone()));
}

/// The pending requests and watchers of one connection.
#[derive(Default)]
struct Pending {
    /// In request order, which is also the order of responses.
    responders: VecDeque<(i32, Responder)>,
    watchers: Vec<Watcher>,
}

impl Pending {
    fn add(&mut self, xid: i32, call: Call) {
        self.responders.push_back((xid, call.responder));
        // Register now, because a notification may arrive before the response. If the request fails, the caller drops
        // the receiver.
        self.watchers.extend(call.watch);
    }

    /// Dispatches a server message. An error closes the connection.
    fn dispatch(&mut self, bytes: &[u8], last_zxid: &mut i64) -> Result<(), Error> {
        let mut reader = Reader(bytes);
        let (xid, change, code) = (reader.int()?, reader.long()?, reader.int()?);
        let failed = Error::from_code(code);
        if let Some(error) = failed.clone().filter(Error::ends_session) {
            return Err(error);
        }
        match xid {
            PING | AUTH => return Ok(()),
            NOTIFICATION => {
                let (_kind, _state) = (reader.int()?, reader.int()?);
                let path = reader.text()?;
                self.watchers.retain(|watcher| {
                    !at_or_below(&path, &watcher.root)
                        || watcher.sender.try_send(path.clone()).is_ok()
                });
                return Ok(());
            }
            _ => {}
        }
        *last_zxid = change.max(*last_zxid);
        let Some((expected, responder)) = self.responders.pop_front() else {
            return Err(Error::Malformed);
        };
        if expected != xid {
            let _ = responder.send(Err(Error::ConnectionLoss));
            return Err(Error::Malformed);
        }
        let _ = responder.send(match failed {
            Some(error) => Err(error),
            None => Ok(reader.0.to_vec()),
        });
        Ok(())
    }
}

fn at_or_below(path: &str, root: &str) -> bool {
    let below = path.strip_prefix(root.trim_end_matches('/'));
    below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_matches_only_paths_in_its_tree() {
        for (path, root, expected) in [
            ("/a", "/a", true),
            ("/a/b/c", "/a", true),
            ("/ab", "/a", false),
            ("/", "/a", false),
            ("/a", "/", true),
        ] {
            assert_eq!(at_or_below(path, root), expected, "{path} below {root}");
        }
    }
}
