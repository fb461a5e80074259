//! Accepts client connections and routes each request to the gRPC or the plain HTTP handler.
//!
//! Routing uses the content type, never the HTTP version, because plain requests may use HTTP/2 too. Routing by version
//! broke v2 keys over TLS in etcd 3.5.26.

mod executor;
mod stats;

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::accept::{self, Preamble, Rejected};
use transport::authority::AuthorityFilter;
use transport::tls::TlsReloader;
use transport::{Listener, Remote, Socket, Stream};

use self::executor::StreamExecutor;
pub(crate) use self::stats::ConnectionStats;
use crate::clients::api::Api;
use crate::clients::body::{Body, ServiceResult};
use crate::clients::caller::Caller;
use crate::clients::{grpc, http as plain, spans};
use crate::config::{Config, Protocols};

/// HTTP/2 flow-control window of one call. A request of the default maximum size fits, so its upload takes a single
/// round trip.
const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;

/// Flow-control window shared by all calls of one connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// Response bytes buffered per call for a slow reader.
const SEND_BUFFER_BYTES: usize = 1024 * 1024;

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
    concurrent_streams_max: u32,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
    /// One permit per allowed connection, shared by all listeners.
    permits: Arc<Semaphore>,
    /// Timeout for the first bytes and the TLS handshake, and again for protocol detection. Prevents silent connections
    /// from exhausting file descriptors.
    handshake_timeout: Duration,
}

impl Settings {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            concurrent_streams_max: config.concurrent_streams_max,
            keepalive_interval: config.keepalive_interval,
            keepalive_timeout: config.keepalive_timeout,
            permits: Arc::new(Semaphore::new(config.connections_max)),
            handshake_timeout: config.client_timeout,
        }
    }

    fn builder(&self, executor: StreamExecutor) -> auto::Builder<StreamExecutor> {
        let mut builder = auto::Builder::new(executor);
        builder
            .http2()
            .timer(TokioTimer::new())
            // gRPC clients ignore the date, which would cost a clock read and a header per response.
            .auto_date_header(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(self.concurrent_streams_max)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .keep_alive_interval(
                Some(self.keepalive_interval).filter(|interval| !interval.is_zero()),
            )
            .keep_alive_timeout(self.keepalive_timeout);
        builder
            .http1()
            .timer(TokioTimer::new())
            // Same case as etcd: scripts search curl's output for "X-Etcd-Index".
            .title_case_headers(true)
            .header_read_timeout(self.handshake_timeout);
        builder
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
                    connections.spawn(connection.serve(Arc::clone(&api), settings.clone(), graceful.watcher()));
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
        let handle = api.handle.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            if let Some(caller) = &caller {
                request.extensions_mut().insert(Arc::clone(caller));
            }
            if plain::websocket::is_upgrade(&request) {
                request.extensions_mut().insert(permit.clone());
            }
            route(Arc::clone(&api), info, request).map(ServiceResult::Ok)
        });
        let stream = AuthorityFilter::new(stream, settings.handshake_timeout);
        let executor = StreamExecutor::default();
        let builder = settings.builder(executor.clone());
        let connection = builder
            .serve_connection_with_upgrades(TokioIo::new(stream), service)
            .into_owned();
        let connection = watcher.watch(connection).map(|result| {
            if let Err(error) = result {
                // Client disconnects and protocol errors are routine.
                tracing::debug!(%error, "connection ended");
            }
        });
        executor.run(connection, || handle.batch()).await;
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

/// Properties of the connection on which a request arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionInfo {
    pub(crate) protocols: Protocols,
    /// Whether the connection uses TLS.
    pub(crate) secure: bool,
    /// Whether the client connected to a loopback address.
    pub(crate) loopback: bool,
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
