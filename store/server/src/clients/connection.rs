//! Accepts client connections and routes each request to the gRPC or the plain HTTP handler.
//!
//! Routing uses the content type, never the HTTP version, because plain requests may use HTTP/2 too. Routing by version
//! broke v2 keys over TLS in etcd 3.5.26.

mod executor;
mod protocol;
mod socket;
mod stats;
mod widened;
mod windows;

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use transport::accept::{self, Preamble, Rejected};
use transport::authority::AuthorityFilter;
use transport::tls::TlsReloader;
use transport::{Listener, Remote, Socket, Stream};

use self::executor::StreamExecutor;
use self::protocol::{METADATA_BYTES_MAX, Protocol};
use self::socket::{ClientSocket, ROUND_BYTES};
pub(crate) use self::stats::ConnectionStats;
use self::widened::Widened;
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::caller::Caller;
use crate::clients::outgoing::Outgoing;
use crate::clients::{grpc, http as plain, spans};
use crate::config::{Config, Protocols};

/// Unsent bytes that the kernel takes from a connection. By default it takes megabytes, and a slow reader then looks
/// like a stalled one. Bytes in flight are not limited.
const KERNEL_UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The size of a header is that of its name and value plus this (RFC 9113, 6.5.2).
const HEADER_OVERHEAD_BYTES: usize = 32;

/// Pause after a failed accept. The cause is nearly always "too many open files", and connections that close during the
/// pause free descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Timeout for writing an error response to a rejected client.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Response to plaintext HTTP/1 on a TLS port. The text is that of Go's servers.
const NEEDS_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";

/// Response to plaintext HTTP/2 on a TLS port (RFC 9113, 6.8): empty SETTINGS, then GOAWAY with INADEQUATE_SECURITY
/// (0xc).
const NEEDS_TLS_HTTP2: &[u8] = b"\0\0\0\x04\0\0\0\0\0\
    \0\0\x37\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0c\
    Client sent an HTTP request to an HTTPS server.";

/// Response to a TLS handshake on a plaintext port. TLS clients cannot parse it, but Go's recognize and report it.
const NEEDS_NO_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    Client began a TLS handshake with an HTTP server.\n";

pub(crate) struct ClientListener {
    pub(crate) listener: Listener,
    /// The configured URL, for log lines.
    pub(crate) url: String,
    /// Certificates, if the listener accepts TLS.
    pub(crate) tls: Option<Arc<TlsReloader>>,
    /// Whether the listener accepts plaintext, possibly in addition to TLS.
    pub(crate) plain: bool,
    pub(crate) protocols: Protocols,
}

#[derive(Clone)]
pub(crate) struct Settings {
    protocol: Protocol,
    /// One permit per allowed connection, shared by all listeners.
    permits: Arc<Semaphore>,
    /// Timeout for the first bytes and the TLS handshake, and again for protocol detection. Prevents silent connections
    /// from exhausting file descriptors.
    handshake_timeout: Duration,
}

impl Settings {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            protocol: Protocol::new(config),
            permits: Arc::new(Semaphore::new(config.connections_max)),
            handshake_timeout: config.client_timeout,
        }
    }

    /// Waits for a slot in the connection limit.
    pub(crate) async fn permit(&self) -> Option<ConnectionPermit> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        Some(ConnectionPermit(Arc::new(permit)))
    }
}

/// Accepts connections until the server shuts down, then waits for the open ones to finish.
///
/// The caller bounds that wait by dropping the future, which aborts the remaining connections.
pub(crate) async fn accept(port: ClientListener, api: Arc<Api>, settings: Settings) {
    let graceful = GracefulShutdown::new();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            // Safe to cancel: it stays cancelled.
            () = api.closing.cancelled() => break,
            // Safe to cancel: a pending connection stays in the backlog, and an unused permit is released.
            accepted = next(&port.listener, &settings, &api.connection_stats) => match accepted {
                Ok((socket, remote, permit)) => {
                    let permit = ConnectionPermit(Arc::new(permit));
                    let tls = port.tls.clone();
                    let connection = Connection { socket, remote, permit, tls, plain: port.plain, protocols: port.protocols };
                    connections.spawn(connection.serve(api.connect(), settings.clone(), graceful.watcher()));
                }
                Err(error) if is_connection_error(&error) => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            // Safe to cancel: a task stays in the set until it is returned. Reaps finished tasks, so that the set holds
            // only open connections.
            Some(_) = connections.join_next() => {}
        }
    }
    tracing::debug!(url = port.url, "stopped accepting connections");
    drop(port);
    graceful.shutdown().await;
    while connections.join_next().await.is_some() {}
}

/// Waits for a permit, then accepts a connection. Clients over the limit wait in the listen backlog, as with etcd.
async fn next(
    listener: &Listener,
    settings: &Settings,
    connection_stats: &ConnectionStats,
) -> io::Result<(Socket, Remote, OwnedSemaphorePermit)> {
    let permits = Arc::clone(&settings.permits);
    if permits.available_permits() == 0 {
        connection_stats.full();
    }
    let permit = permits.acquire_owned().await;
    let permit = permit.map_err(|_| io::Error::from(io::ErrorKind::Interrupted))?;
    let (socket, remote) = listener.accept().await?;
    Ok((socket, remote, permit))
}

/// Whether the client disconnected before it was accepted.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}

/// A connection's slot in the connection limit. An upgrade request carries it in its extensions, so that the upgraded
/// connection keeps the slot.
#[derive(Clone)]
pub(crate) struct ConnectionPermit(
    #[expect(dead_code, reason = "held until it is dropped")] Arc<OwnedSemaphorePermit>,
);

struct Connection {
    socket: Socket,
    remote: Remote,
    permit: ConnectionPermit,
    tls: Option<Arc<TlsReloader>>,
    plain: bool,
    protocols: Protocols,
}

impl Connection {
    async fn serve(self, api: Arc<Api>, settings: Settings, watcher: Watcher) {
        // Responses are written whole, so Nagle's algorithm would only add latency.
        if let Err(error) = self.socket.set_nodelay() {
            tracing::debug!(%error, "failed to set TCP_NODELAY");
        }
        if let Socket::Tcp(socket) = &self.socket
            && let Err(error) = SockRef::from(socket).set_tcp_notsent_lowat(KERNEL_UNSENT_BYTES_MAX)
        {
            tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
        }
        let protocols = self.protocols;
        let connection_stats = Arc::clone(&api.connection_stats);
        let _open = connection_stats.enter();
        let permit = self.permit.clone();
        let loopback = matches!(&self.socket, Socket::Tcp(socket)
            if socket.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback()));
        // Both phases are boxed, so a connection uses memory only for its current phase.
        let Some((stream, caller)) = Box::pin(self.open(&api, settings.handshake_timeout)).await
        else {
            return;
        };
        let info = ConnectionInfo {
            protocols,
            secure: matches!(stream, Stream::Tls(_)),
            loopback,
        };
        serve(stream, caller, info, permit, api, &settings, watcher).await;
    }

    /// Waits for the first bytes and performs the TLS handshake, if any. Returns early on shutdown.
    async fn open(
        self,
        api: &Api,
        handshake_timeout: Duration,
    ) -> Option<(Stream, Option<Arc<Caller>>)> {
        let remote = self.remote;
        let opened = timeout(handshake_timeout, self.handshake());
        // Safe to cancel: the connection is closed.
        let opened = api.closing.run_until_cancelled(opened).await?;
        match opened {
            Ok(Ok(opened)) => Some(opened),
            Ok(Err(rejected)) => {
                api.connection_stats.reject(remote, &rejected);
                if let Rejected::Plain {
                    preamble,
                    mut socket,
                } = rejected
                {
                    let response = match preamble {
                        Preamble::Http2 => NEEDS_TLS_HTTP2,
                        Preamble::Tls => NEEDS_NO_TLS,
                        Preamble::Other | Preamble::Closed => NEEDS_TLS,
                    };
                    let written = timeout(REFUSAL_TIMEOUT, socket.write_all(response)).await;
                    if written.is_ok_and(|written| written.is_ok()) {
                        accept::close_gracefully(socket).await;
                    }
                }
                None
            }
            Err(_) => {
                tracing::debug!(%remote, "timed out waiting for the client's handshake");
                None
            }
        }
    }

    async fn handshake(self) -> Result<(Stream, Option<Arc<Caller>>), Rejected> {
        if self.plain {
            let preamble = Preamble::peek(&self.socket).await;
            match preamble.map_err(Rejected::Handshake)? {
                Preamble::Closed => return Err(Rejected::Closed),
                Preamble::Http2 | Preamble::Other => return Ok((Stream::Plain(self.socket), None)),
                Preamble::Tls => {}
            }
        }
        let Some(reloader) = &self.tls else {
            return Err(Rejected::Plain {
                preamble: Preamble::Tls,
                socket: self.socket,
            });
        };
        let (stream, presented) = accept::secure(self.socket, self.remote, reloader).await?;
        let caller = presented.map(|certificate| Arc::new(Caller::from_certificate(&certificate)));
        Ok((stream, caller))
    }
}

/// Serves the requests of an open connection.
pub(crate) async fn serve(
    stream: Stream,
    caller: Option<Arc<Caller>>,
    info: ConnectionInfo,
    permit: ConnectionPermit,
    api: Arc<Api>,
    settings: &Settings,
    watcher: Watcher,
) {
    let (handle, account) = (api.handle.clone(), Arc::clone(&api.account));
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(caller) = &caller {
            request.extensions_mut().insert(Arc::clone(caller));
        }
        if plain::websocket::is_upgrade(&request) {
            request.extensions_mut().insert(permit.clone());
        }
        let account = Arc::clone(&api.account);
        admit(Arc::clone(&api), info, request)
            .map(|response| Ok::<_, Infallible>(response.map(|body| Outgoing::new(body, account))))
    });
    let stream = AuthorityFilter::new(stream, settings.handshake_timeout);
    let stream = ClientSocket::new(stream, Arc::clone(&account));
    let stream = Widened::new(stream, Arc::clone(&account));
    let executor = StreamExecutor::new(Arc::clone(&account));
    let builder = settings.protocol.builder(executor.clone());
    let connection = builder
        .serve_connection_with_upgrades(TokioIo::new(stream), service)
        .into_owned();
    let connection = watcher.watch(connection).map(|result| {
        if let Err(error) = result {
            // Client disconnects and protocol errors are routine.
            tracing::debug!(%error, "connection ended");
        }
    });
    let read_credit = &account.flow.read_credit;
    let round = || {
        read_credit.store(ROUND_BYTES, Relaxed);
        handle.batch()
    };
    executor.run(connection, round).await;
    // A WebSocket continues in a task without rounds.
    read_credit.store(isize::MAX, Relaxed);
}

/// Properties of the connection on which a request arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionInfo {
    pub(crate) protocols: Protocols,
    /// Whether the connection uses TLS.
    pub(crate) secure: bool,
    /// Whether the client connected to a loopback address.
    pub(crate) loopback: bool,
}

/// Routes a request, after waiting if its connection holds too many small messages.
fn admit(
    api: Arc<Api>,
    info: ConnectionInfo,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<Body>> {
    if api.account.is_within_allowance() {
        return route(api, info, request);
    }
    Box::pin(async move {
        match api.account.admit().await {
            Ok(()) => route(api, info, request).await,
            Err(exhausted) if is_grpc(&request) => Status::from(exhausted).into_http(),
            Err(exhausted) => plain::gateway::status_response(&exhausted.into()),
        }
    })
}

/// The future is boxed, so that a long-lived stream does not keep its memory.
fn route(
    api: Arc<Api>,
    info: ConnectionInfo,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<Body>> {
    if !is_grpc(&request) || matches!(info.protocols, Protocols::Http | Protocols::Metrics) {
        return plain::serve(api, info, request).boxed();
    }
    if request.version() < Version::HTTP_2 {
        let mut response = Response::new(Body::from("gRPC requires HTTP/2\n"));
        *response.status_mut() = StatusCode::HTTP_VERSION_NOT_SUPPORTED;
        return ready(response).boxed();
    }
    let headers = request.headers().iter();
    let sizes = headers.map(|(name, value)| name.as_str().len() + value.len());
    let bytes: usize = sizes.map(|bytes| bytes + HEADER_OVERHEAD_BYTES).sum();
    if bytes > METADATA_BYTES_MAX {
        let text = format!("grpc: metadata larger than max ({bytes} vs. {METADATA_BYTES_MAX})");
        return ready(Status::resource_exhausted(text).into_http()).boxed();
    }
    if api.spans.is_some() {
        return spans::serve(api, request).boxed();
    }
    grpc::serve(api, request)
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    request
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_type_decides() {
        for (kind, wanted) in [
            (None, false),
            (Some("application/json"), false),
            (Some("application/grpc"), true),
            (Some("application/grpc+proto"), true),
        ] {
            for version in [Version::HTTP_11, Version::HTTP_2] {
                let mut request = Request::builder().version(version);
                if let Some(kind) = kind {
                    request = request.header(CONTENT_TYPE, kind);
                }
                assert_eq!(is_grpc(&request.body(()).unwrap()), wanted, "{kind:?}");
            }
        }
    }
}
