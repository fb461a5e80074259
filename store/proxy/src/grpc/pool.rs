//! The upstream connection. All calls share one connection to one member. The pool switches members when the connection
//! breaks or the member returns `UNAVAILABLE`.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use store_proto::etcdserverpb::MemberListRequest;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use tonic::Status;
use tonic::body::Body;
use transport::tls::for_http2;
use transport::tls::rustls::ClientConfig;

use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::gateway::balancer::{Candidate, Endpoints};
use crate::upstream::{self, UpstreamError, UpstreamTls};

/// Maximum backoff for an unreachable member. Short, because clients are waiting.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Timeout of a member list request.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// A gRPC status code, as it appears in the header.
const UNAVAILABLE: &[u8] = b"14";

#[derive(Clone)]
struct Connection {
    url: String,
    authority: Authority,
    sender: SendRequest<Body>,
}

/// All members and the connection to one of them.
pub(crate) struct Pool {
    trust: UpstreamTls,
    config: Option<Arc<ClientConfig>>,
    endpoints: Mutex<Endpoints>,
    current: tokio::sync::Mutex<Option<Connection>>,
    /// Keepalive ping interval and timeout.
    keep_alive: (Duration, Duration),
    started_at: Instant,
}

impl Pool {
    pub(crate) fn new(
        trust: UpstreamTls,
        candidates: Vec<Candidate>,
        keep_alive: (Duration, Duration),
    ) -> Result<Self, UpstreamError> {
        let mut secure = false;
        for candidate in &candidates {
            secure |= trust.uses_tls(&upstream::target(&candidate.url)?);
        }
        let config = match secure {
            true => trust.client()?,
            false => None,
        };
        let config = config.map(|config| for_http2(&config));
        Ok(Self {
            trust,
            config,
            endpoints: Mutex::new(Endpoints::new(candidates, BACKOFF_MAX)),
            current: tokio::sync::Mutex::new(None),
            keep_alive,
            started_at: Instant::now(),
        })
    }

    pub(crate) fn with_endpoints<T>(&self, f: impl FnOnce(&mut Endpoints) -> T) -> T {
        f(&mut self.endpoints.lock())
    }

    /// Returns the client URLs of the voting members. Omits TLS URLs if the pool has no TLS configuration, which is the
    /// case when no initial endpoint used TLS.
    pub(crate) async fn members(self: &Arc<Self>) -> Result<Vec<Candidate>, String> {
        let request = MemberListRequest {
            linearizable: false,
        };
        let mut client = ClusterClient::new(PoolService(Arc::clone(self)));
        // Safe to cancel: it only reads.
        let list = tokio::time::timeout(LIST_TIMEOUT, client.member_list(request)).await;
        let list = list.map_err(|_| "member list request timed out".to_owned())?;
        let list = list.map_err(|status| status.message().to_owned())?;
        let members = list.into_inner().members.into_iter();
        let urls = members
            .filter(|member| !member.is_learner)
            .flat_map(|member| member.client_ur_ls);
        let usable = |url: &String| {
            upstream::target(url)
                .is_ok_and(|target| self.config.is_some() || !self.trust.uses_tls(&target))
        };
        let candidates = urls.filter(usable).map(|url| Candidate {
            url,
            priority: 0,
            weight: 1,
        });
        Ok(candidates.collect())
    }

    async fn connection(&self) -> Result<Connection, Status> {
        let mut current = self.current.lock().await;
        if let Some(connection) = &*current
            && !connection.sender.is_closed()
        {
            return Ok(connection.clone());
        }
        let mut tried = BTreeSet::new();
        let mut last_error = String::from("there is no endpoint");
        while let Some(url) = self.with_endpoints(|all| all.pick(self.started_at.elapsed(), &tried))
        {
            match self.connect(&url).await {
                Ok(connection) => {
                    self.with_endpoints(|all| all.record_success(&url));
                    tracing::info!(endpoint = url, "connected to a member");
                    return Ok(current.insert(connection).clone());
                }
                Err(error) => {
                    let rest = self
                        .with_endpoints(|all| all.record_failure(&url, self.started_at.elapsed()));
                    tracing::warn!(endpoint = url, %error, ?rest, "member is unreachable; backing off");
                    last_error = format!("{url}: {error}");
                    tried.insert(url);
                }
            }
        }
        Err(Status::unavailable(format!(
            "no member can be reached: {last_error}"
        )))
    }

    async fn connect(
        &self,
        url: &str,
    ) -> Result<Connection, Box<dyn std::error::Error + Send + Sync>> {
        let target = upstream::target(url)?;
        let authority: Authority = target.authority.parse()?;
        let stream = self.trust.open(&target, self.config.clone()).await?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
            // Late responses to cancelled calls count here, over the whole life of the connection.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(Some(self.keep_alive.0).filter(|time| !time.is_zero()))
            .keep_alive_timeout(self.keep_alive.1);
        let handshake = builder.handshake(TokioIo::new(stream));
        // Safe to cancel: the pending connection is dropped.
        let (sender, connection) =
            tokio::time::timeout(upstream::DIAL_TIMEOUT, handshake).await??;
        let name = url.to_owned();
        // The task ends once the pool and all calls have dropped the connection.
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::info!(endpoint = name, %error, "the connection to a member ended");
            }
        });
        Ok(Connection {
            url: url.to_owned(),
            authority,
            sender,
        })
    }

    /// Sends a call to the current member.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let mut connection = self.connection().await?;
        let (mut parts, body) = request.into_parts();
        let path = parts.uri.path_and_query().cloned();
        let mut uri = http::uri::Parts::default();
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = Some(connection.authority.clone());
        uri.path_and_query = Some(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        parts.uri = Uri::from_parts(uri).map_err(|error| Status::internal(error.to_string()))?;
        parts.version = http::Version::HTTP_2;
        parts.headers.remove(http::header::HOST);
        let sent = connection
            .sender
            .send_request(Request::from_parts(parts, body));
        let response = match sent.await {
            Ok(response) => response,
            Err(error) => {
                self.mark_failed(&connection.url).await;
                return Err(Status::unavailable(format!("{}: {error}", connection.url)));
            }
        };
        let status = response.headers().get(Status::GRPC_STATUS);
        if status.is_some_and(|status| status.as_bytes() == UNAVAILABLE) {
            self.mark_failed(&connection.url).await;
        }
        Ok(response.map(Body::new))
    }

    /// Marks a member as failed, so that new calls go elsewhere. Calls in flight continue.
    async fn mark_failed(&self, url: &str) {
        self.with_endpoints(|all| all.record_failure(url, self.started_at.elapsed()));
        let mut current = self.current.lock().await;
        if current
            .as_ref()
            .is_some_and(|connection| connection.url == url)
        {
            *current = None;
        }
    }
}

/// Adapts the pool for tonic's generated clients.
#[derive(Clone)]
pub(crate) struct PoolService(pub(crate) Arc<Pool>);

impl tower::Service<Request<Body>> for PoolService {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let pool = Arc::clone(&self.0);
        Box::pin(async move { pool.send(request).await })
    }
}
