//! `etcd grpc-proxy start`: startup, listeners and connections. `grpc/proxy.rs` handles the calls.
//! The same listeners serve the health and metrics routes.

mod counters;
mod frames;
mod identity;
mod pool;
mod proxy;
mod register;
mod start;

use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent::{Failure, chain, shutdown};
use clap::{Parser, Subcommand};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tonic::body::Body;
use transport::authority::AuthorityFilter;
use transport::tls::TlsReloader;
use transport::{Remote, Socket, Stream, accept};

use self::counters::Counters;
use self::pool::Pool;
use self::proxy::{Advertised, Proxy};
use self::register::ProxyRegistry;
use self::start::Start;
use crate::cache::Cache;
use crate::clients::ClientListener;
use crate::namespace::Namespace;

/// Time a client has to finish a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Unread response bytes per call. All calls share one connection to a member, so each must take little.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
/// Unread request bytes per call. A request of the default maximum size fits, so its upload takes one round trip.
const UPLOAD_WINDOW_BYTES: u32 = 2 << 20;
/// Room for 16,384 stalled responses, so that those do not block the others on their connection.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// As in the store: large tokens fit.
const HEADER_BYTES_MAX: u32 = 128 << 10;
/// Calls that are cancelled before they start, as when deadlines pass during a pause. Beyond this, the library closes
/// the connection.
const CANCELLED_CALLS_MAX: usize = 10_000;
/// Interval for removing expired cache entries.
const EXPIRE_INTERVAL: Duration = Duration::from_secs(5);

/// The command line of the proxy.
#[derive(Debug, Parser)]
#[command(
    name = "grpc-proxy",
    about = "Proxy gRPC requests to a cluster, caching reads and coalescing watches and lease renewals",
    arg_required_else_help = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start the proxy
    Start(Box<Start>),
}

/// Runs the proxy until a signal ends it.
pub(crate) async fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let Command::Start(start) = cli.command;
    let reloader = start.reloader()?;
    let candidates = start.upstream.candidates().await?;
    let endpoints: Vec<String> = candidates
        .iter()
        .map(|candidate| candidate.url.clone())
        .collect();
    let registered = start.register()?;
    let keep_alive = (start.dial_keepalive_time, start.dial_keepalive_timeout);
    let pool = Arc::new(Pool::new(start.trust()?, candidates, keep_alive)?);
    let advertised = match (&start.advertise_client_url, registered) {
        (None, _) => Advertised::Members,
        (Some(url), None) => Advertised::This(url.clone()),
        (Some(url), Some((prefix, ttl))) => {
            Advertised::All(ProxyRegistry::new(Arc::clone(&pool), &prefix, ttl, url))
        }
    };
    let namespace = Namespace::new(&start.namespace);
    let proxy = Arc::new(Proxy::new(
        pool,
        namespace,
        advertised,
        start.max_recv_bytes,
    ));
    let clients = Acceptor {
        listener: ClientListener::open(&start.listen_addr).await?,
        reloader: reloader.clone(),
        limits: Limits::from_args(&start),
    };
    let watchers = match &start.metrics_addr {
        Some(url) => {
            let address = ["http://", "https://"]
                .iter()
                .find_map(|scheme| url.strip_prefix(scheme))
                .map_or(url.as_str(), |address| address.trim_end_matches('/'));
            let reloader = reloader.clone().filter(|_| url.starts_with("https"));
            Some(Acceptor {
                listener: ClientListener::open(address).await?,
                reloader,
                limits: Limits::from_args(&start),
            })
        }
        None => None,
    };
    tracing::info!(
        address = clients.listener.name,
        ?endpoints,
        namespace = start.namespace,
        "started gRPC proxy: ready to proxy client requests"
    );
    let files = async {
        match reloader {
            Some(reloader) => reloader.run().await,
            None => std::future::pending().await,
        }
    };
    let watched = async {
        match &watchers {
            Some(acceptor) => acceptor.accept(&proxy).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        // All are safe to cancel: clients see the same disconnect as when a member stops.
        () = clients.accept(&proxy) => {}
        () = watched => {}
        () = files => {}
        () = sync_endpoints(&start, &proxy) => {}
        () = expire(&proxy) => {}
        () = proxy.advertised.keep_registered() => {}
        () = shutdown::interrupted() => {}
    }
    proxy.advertised.deregister().await;
    Ok(ExitCode::SUCCESS)
}

/// Periodically refreshes the endpoints from SRV records if configured, or else from the member list.
async fn sync_endpoints(start: &Start, proxy: &Proxy) {
    let interval = start.endpoints_auto_sync_interval;
    if interval.is_zero() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(interval).await;
        let found = match start.upstream.discovery_srv {
            Some(_) => {
                let candidates = start.upstream.candidates().await;
                candidates.map_err(|error| chain(&error))
            }
            None => proxy.pool.members().await,
        };
        match found {
            // Keep the current endpoints if the new list is empty.
            Ok(candidates) if candidates.is_empty() => {}
            Ok(candidates) => {
                let urls: Vec<String> = candidates
                    .iter()
                    .map(|candidate| candidate.url.clone())
                    .collect();
                if proxy.pool.with_endpoints(|all| all.replace(candidates)) {
                    tracing::info!(endpoints = ?urls, "the endpoints have changed");
                }
            }
            Err(error) => {
                tracing::warn!(
                    error,
                    "failed to refresh the endpoints; keeping the current ones"
                );
            }
        }
    }
}

/// Periodically removes expired cache entries and their watchers.
async fn expire(proxy: &Proxy) {
    loop {
        tokio::time::sleep(EXPIRE_INTERVAL).await;
        proxy.expire();
    }
}

/// A listener with its TLS settings and limits.
struct Acceptor {
    listener: ClientListener,
    reloader: Option<Arc<TlsReloader>>,
    limits: Limits,
}

/// Per-connection limits.
#[derive(Clone, Copy, Debug)]
struct Limits {
    streams_max: u32,
    keep_alive: (Duration, Duration),
}

impl Limits {
    fn from_args(start: &Start) -> Self {
        Self {
            streams_max: start.max_concurrent_streams,
            keep_alive: (start.grpc_keepalive_interval, start.grpc_keepalive_timeout),
        }
    }
}

impl Acceptor {
    async fn accept(&self, proxy: &Arc<Proxy>) {
        loop {
            let (socket, from) = self.listener.next().await;
            let (proxy, reloader) = (Arc::clone(proxy), self.reloader.clone());
            let limits = self.limits;
            tokio::spawn(async move {
                let opened = open(socket, from, reloader);
                match tokio::time::timeout(HANDSHAKE_TIMEOUT, opened).await {
                    Ok(Ok(stream)) => serve(stream, proxy, limits).await,
                    Ok(Err(error)) => {
                        tracing::info!(%from, error = %chain(&error), "rejected a client connection");
                    }
                    Err(_) => tracing::debug!(%from, "TLS handshake timed out"),
                }
            });
        }
    }
}

async fn open(
    socket: Socket,
    remote: Remote,
    reloader: Option<Arc<TlsReloader>>,
) -> Result<Stream, accept::Rejected> {
    match reloader {
        Some(reloader) => Ok(accept::secure(socket, remote, &reloader).await?.0),
        None => Ok(Stream::Plain(socket)),
    }
}

async fn serve(stream: Stream, proxy: Arc<Proxy>, limits: Limits) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(UPLOAD_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        // This one counts over the whole life of a connection, and late data of refused requests counts too.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(Some(limits.keep_alive.0).filter(|time| !time.is_zero()))
        .keep_alive_timeout(limits.keep_alive.1)
        .max_concurrent_streams(limits.streams_max);
    builder
        .http1()
        .timer(TokioTimer::new())
        .max_buf_size(HEADER_BYTES_MAX as usize)
        .header_read_timeout(HANDSHAKE_TIMEOUT);
    let service = service_fn(move |request: Request<Incoming>| {
        let proxy = Arc::clone(&proxy);
        async move {
            let kind = request.headers().get(http::header::CONTENT_TYPE);
            // A web page can send that content type too, but only over HTTP/1 unless it passes TLS.
            let grpc = request.version() == http::Version::HTTP_2
                && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
            Ok::<_, Infallible>(match grpc {
                true => proxy.handle(request.map(Body::new)).await,
                false => serve_http(&proxy, &request).await,
            })
        }
    });
    if let Err(error) = builder
        .serve_connection(
            TokioIo::new(AuthorityFilter::new(stream, HANDSHAKE_TIMEOUT)),
            service,
        )
        .await
    {
        // Broken client connections are routine.
        tracing::debug!(%error, "connection ended");
    }
}

/// The HTTP routes besides gRPC.
const PATHS: [&str; 4] = ["/metrics", "/proxy/metrics", "/health", "/proxy/health"];

/// The proxy's routes and metrics, for `muster reference`.
pub(crate) fn entries() -> Vec<(&'static str, String)> {
    let page = Counters::default().page(&Cache::default());
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names = types.filter_map(|line| line.split(' ').next());
    let metrics = names.map(|name| ("metric", format!("grpc-proxy {name}")));
    let routes = PATHS.map(|path| ("route", format!("grpc-proxy GET {path}")));
    routes.into_iter().chain(metrics).collect()
}

/// Serves the metrics and health routes.
async fn serve_http(proxy: &Proxy, request: &Request<Incoming>) -> Response<Body> {
    let (status, kind, text) = match request.uri().path() {
        _ if agent::rebinding::is_suspect(request) => (
            StatusCode::FORBIDDEN,
            "text/plain; charset=utf-8",
            agent::rebinding::REFUSAL.to_owned(),
        ),
        "/metrics" | "/proxy/metrics" => {
            let page = proxy.with_cache(|cache| proxy.counters.page(cache));
            (
                StatusCode::OK,
                "text/plain; version=0.0.4; charset=utf-8",
                page,
            )
        }
        "/health" | "/proxy/health" => match proxy.health().await {
            Ok(()) => (
                StatusCode::OK,
                "application/json",
                r#"{"health":"true","reason":""}"#.to_owned(),
            ),
            Err(reason) => {
                let reason = reason.replace(['"', '\\'], "'");
                let text = format!(r#"{{"health":"false","reason":"{reason}"}}"#);
                (StatusCode::SERVICE_UNAVAILABLE, "application/json", text)
            }
        },
        _ => (
            StatusCode::NOT_FOUND,
            "text/plain; charset=utf-8",
            "404 page not found\n".to_owned(),
        ),
    };
    let mut response = Response::new(Body::new(http_body_util::Full::from(text)));
    *response.status_mut() = status;
    let kind = http::HeaderValue::from_static(kind);
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, kind);
    response
}
