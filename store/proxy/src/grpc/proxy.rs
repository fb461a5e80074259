//! The state shared by all connections, and the dispatch of calls. A call is served from the cache (`cache.rs`),
//! coalesced with others (`identity.rs`) or forwarded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use prost::Message as _;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, MemberListResponse,
    PutRequest, RangeRequest, RangeResponse, TxnRequest, WatchRequest, WatchResponse, request_op,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use super::counters::Counters;
use super::frames::{self, Mapped};
use super::identity::{self, IDENTITY_HEADERS, Identity, Input, Outbox, Streams};
use super::pool::{Pool, PoolService};
use super::register::{self, ProxyRegistry};
use crate::cache::{Cache, CacheKey};
use crate::namespace::{Damaged, Namespace};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const MEMBERS: &str = "/etcdserverpb.Cluster/MemberList";

const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of the member list that clients receive.
pub(crate) enum Advertised {
    /// The cluster's real members.
    Members,
    /// Only this proxy, with the given URL.
    This(String),
    /// All registered proxies.
    All(ProxyRegistry),
}

impl Advertised {
    /// Keeps this proxy registered, if configured. Never completes.
    pub(crate) async fn keep_registered(&self) {
        match self {
            Self::All(register) => register.keep_registered().await,
            Self::Members | Self::This(_) => std::future::pending().await,
        }
    }

    /// Deregisters this proxy.
    pub(crate) async fn deregister(&self) {
        if let Self::All(register) = self {
            register.deregister().await;
        }
    }
}

pub(crate) struct Proxy {
    pub(crate) pool: Arc<Pool>,
    pub(crate) counters: Counters,
    namespace: Namespace,
    pub(crate) advertised: Advertised,
    /// Size limit for requests that the proxy buffers.
    message_bytes_max: usize,
    cache: Mutex<Cache>,
    identities: Mutex<BTreeMap<Identity, UnboundedSender<Input>>>,
    next_client: AtomicU64,
    started_at: Instant,
}

impl Proxy {
    pub(crate) fn new(
        pool: Arc<Pool>,
        namespace: Namespace,
        advertised: Advertised,
        message_bytes_max: usize,
    ) -> Self {
        Self {
            pool,
            counters: Counters::default(),
            namespace,
            advertised,
            message_bytes_max,
            cache: Mutex::default(),
            identities: Mutex::default(),
            // ID 0 is reserved for the cache.
            next_client: AtomicU64::new(1),
            started_at: Instant::now(),
        }
    }

    pub(crate) fn with_cache<T>(&self, f: impl FnOnce(&mut Cache) -> T) -> T {
        f(&mut self.cache.lock())
    }

    /// Sends an input to an identity's task, starting the task if necessary.
    fn send_input(
        self: &Arc<Self>,
        identity: &Identity,
        headers: &HeaderMap,
        input: Input,
    ) -> UnboundedSender<Input> {
        let mut identities = self.identities.lock();
        let sender = identities.entry(identity.clone()).or_insert_with(|| {
            let mut credentials = HeaderMap::new();
            for name in IDENTITY_HEADERS {
                for value in headers.get_all(name) {
                    credentials.append(name, value.clone());
                }
            }
            let (sender, inbox) = unbounded_channel();
            let metadata = MetadataMap::from_headers(credentials);
            let streams = Streams::new(Arc::clone(self), identity.clone(), metadata);
            tokio::spawn(streams.run(inbox));
            sender
        });
        // Cannot fail: tasks retire under the same lock.
        let _ = sender.send(input);
        sender.clone()
    }

    /// Removes an idle identity unless new input has arrived. Returns whether it was removed.
    pub(crate) fn retire(&self, identity: &Identity, inbox: &UnboundedReceiver<Input>) -> bool {
        let mut identities = self.identities.lock();
        let is_idle = inbox.is_empty();
        if is_idle {
            identities.remove(identity);
        }
        is_idle
    }

    pub(crate) async fn handle(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let answered = match path.as_str() {
            WATCH => return self.watch(request).await,
            KEEP_ALIVE => return self.keep_alive(request).await,
            RANGE => self.range(request).await,
            PUT | DELETE | TXN => self.write(&path, request).await,
            MEMBERS if !matches!(self.advertised, Advertised::Members) => Ok(self.members().await),
            _ => self.forward(&path, request).await,
        };
        answered.unwrap_or_else(|status| status.into_http())
    }

    /// Forwards a call, applying only the namespace.
    async fn forward(&self, path: &str, request: Request<Body>) -> Result<Response<Body>, Status> {
        if !self.namespace.applies_to(path) {
            return self.pool.send(request).await;
        }
        let (namespace, method_path) = (self.namespace.clone(), path.to_owned());
        let inside = move |message: &Bytes| {
            namespace
                .request(&method_path, message)
                .map_err(|error| damaged(&error))
        };
        let request = request.map(|body| Mapped::body(body, inside));
        Ok(self.strip_namespace(path, self.pool.send(request).await?))
    }

    fn strip_namespace(&self, path: &str, response: Response<Body>) -> Response<Body> {
        if !self.namespace.applies_to(path) {
            return response;
        }
        let (namespace, method_path) = (self.namespace.clone(), path.to_owned());
        let strip = move |message: &Bytes| {
            namespace
                .response(&method_path, message)
                .map_err(|error| damaged(&error))
        };
        response.map(|body| Mapped::body(body, strip))
    }

    /// Serializable reads of the latest revision may be served from the cache.
    async fn range(self: &Arc<Self>, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (parts, body) = request.into_parts();
        let (message, _) = frames::collect(body, self.message_bytes_max).await?;
        let message = message.unwrap_or_default();
        let message = match self.namespace.applies_to(RANGE) {
            true => self
                .namespace
                .request(RANGE, &message)
                .map_err(|error| damaged(&error))?,
            false => message,
        };
        let range_request =
            RangeRequest::decode(message.clone()).map_err(|error| damaged(&error))?;
        let request = Request::from_parts(parts, frames::unary_body(&message));
        if !range_request.serializable || range_request.revision > 0 || range_request.key.is_empty()
        {
            return Ok(self.strip_namespace(RANGE, self.pool.send(request).await?));
        }
        let cache_key = CacheKey {
            identity: identity::identity(request.headers()),
            request: message,
        };
        let now = self.started_at.elapsed();
        if let Some(reply) = self.with_cache(|cache| cache.get(now, &cache_key)) {
            return Ok(frames::unary_response(reply));
        }
        let sent_at = (now, self.with_cache(|cache| cache.write_count()));
        let headers = request.headers().clone();
        let response = self.pool.send(request).await?;
        let (parts, body) = self.strip_namespace(RANGE, response).into_parts();
        if parts.headers.contains_key(Status::GRPC_STATUS) {
            return Ok(Response::from_parts(parts, body));
        }
        let (message, trailers) = frames::collect(body, usize::MAX).await?;
        let status = trailers.as_ref().and_then(Status::from_header_map);
        let message = match (message, status) {
            (_, Some(status)) if status.code() != tonic::Code::Ok => return Err(status),
            (Some(message), Some(_)) => message,
            _ => {
                return Err(Status::unavailable(
                    "the member sent an incomplete response",
                ));
            }
        };
        let frame = frames::framed(&message);
        if let Ok(reply) = RangeResponse::decode(message)
            && let Some(header) = reply.header
        {
            let context = (sent_at, &range_request);
            self.cache_response(&headers, cache_key, context, frame.clone(), header.revision);
        }
        Ok(frames::unary_response(frame))
    }

    /// Caches a response and starts watching its range.
    fn cache_response(
        self: &Arc<Self>,
        headers: &HeaderMap,
        cache_key: CacheKey,
        (sent_at, range_request): ((Duration, u64), &RangeRequest),
        frame: Bytes,
        revision: i64,
    ) {
        let identity_key = cache_key.identity.clone();
        let range = (range_request.key.clone(), range_request.range_end.clone());
        let (kept, evicted) =
            self.with_cache(|cache| cache.insert(sent_at, cache_key, range, frame));
        if let Some(number) = kept {
            let (key, end) = (range_request.key.clone(), range_request.range_end.clone());
            self.send_input(
                &identity_key,
                headers,
                Input::Follow(number, key, end, revision + 1),
            );
        }
        self.unfollow(&evicted);
    }

    /// Removes expired cache entries.
    pub(crate) fn expire(&self) {
        let now = self.started_at.elapsed();
        let evicted = self.with_cache(|cache| cache.expire(now));
        self.unfollow(&evicted);
    }

    /// Cancels the watchers of removed cache entries. Broadcasts, because their identity is not known here.
    fn unfollow(&self, numbers: &[u64]) {
        if numbers.is_empty() {
            return;
        }
        let identities = self.identities.lock();
        for sender in identities.values() {
            for number in numbers {
                let _ = sender.send(Input::Unfollow(*number));
            }
        }
    }

    /// Forwards a write and invalidates the affected cache entries before responding, so that clients read their own
    /// writes.
    async fn write(&self, path: &str, request: Request<Body>) -> Result<Response<Body>, Status> {
        if self.with_cache(|cache| cache.len()) == 0 {
            let reply = self.forward(path, request).await;
            // Reads may have been cached meanwhile. The request was not decoded, so any key may have changed.
            self.unfollow(&self.with_cache(|cache| cache.invalidate_range(b"", b"\0")));
            return reply;
        }
        let (parts, body) = request.into_parts();
        let (message, _) = frames::collect(body, self.message_bytes_max).await?;
        let message = message.unwrap_or_default();
        let message = match self.namespace.applies_to(path) {
            true => self
                .namespace
                .request(path, &message)
                .map_err(|error| damaged(&error))?,
            false => message,
        };
        // The member decodes more deeply nested transactions than the proxy. Those may change any key.
        let all_keys = |_| vec![(Bytes::new(), Bytes::from_static(b"\0"))];
        let written = written_ranges(path, &message).unwrap_or_else(all_keys);
        let request = Request::from_parts(parts, frames::unary_body(&message));
        let response = self.pool.send(request).await;
        let evicted: Vec<u64> = self.with_cache(|cache| {
            let evicted = written
                .iter()
                .map(|(key, end)| cache.invalidate_range(key, end));
            evicted.flatten().collect()
        });
        self.unfollow(&evicted);
        Ok(self.strip_namespace(path, response?))
    }

    /// Responds to `MemberList` with the advertised proxies.
    async fn members(&self) -> Response<Body> {
        let list = MemberListResponse {
            members: match &self.advertised {
                Advertised::Members => Vec::new(),
                Advertised::This(url) => vec![register::member(url, &register::host())],
                Advertised::All(register) => register.members().await,
            },
            ..MemberListResponse::default()
        };
        frames::unary_response(frames::framed(&list.encode_to_vec()))
    }

    async fn watch(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        let headers = request.headers().clone();
        let proxy = Arc::clone(&self);
        let serve = tower::service_fn(move |request: tonic::Request<Streaming<WatchRequest>>| {
            let stream = proxy.watch_stream(&headers, request.into_inner());
            std::future::ready(Ok::<_, Status>(tonic::Response::new(stream)))
        });
        let codec = ProstCodec::<WatchResponse, WatchRequest>::default();
        Grpc::new(codec).streaming(serve, request).await
    }

    fn watch_stream(
        self: &Arc<Self>,
        headers: &HeaderMap,
        mut requests: Streaming<WatchRequest>,
    ) -> impl stream::Stream<Item = Result<WatchResponse, Status>> + Send + use<> {
        let client = self.next_client.fetch_add(1, Relaxed);
        let identity_key = identity::identity(headers);
        let (outbox, responses) = Outbox::new();
        let sender = self.send_input(
            &identity_key,
            headers,
            Input::WatchOpened(client, outbox.clone()),
        );
        let guard = DisconnectGuard(sender.clone(), Some(Input::WatchClosed(client)));
        let (namespace, inputs, failures) =
            (self.namespace.clone(), sender.clone(), outbox.clone());
        tokio::spawn(async move {
            // As in the store, an invalid request ends the watch, and the end of the requests does not.
            while let Some(request) = requests.next().await {
                let mut request = match request {
                    Ok(request) => request,
                    Err(status) => return failures.fail(status),
                };
                if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union
                    && !namespace.is_none()
                {
                    if create.key.is_empty() {
                        create.key = Bytes::from_static(b"\0");
                    }
                    namespace.range(&mut create.key, &mut create.range_end);
                }
                if inputs.send(Input::WatchRequested(client, request)).is_err() {
                    return;
                }
            }
        });
        let namespace = self.namespace.clone();
        let state = (responses, outbox, sender, guard);
        stream::unfold(state, move |mut state| {
            let namespace = namespace.clone();
            async move {
                let mut response = state.0.recv().await?;
                if let Ok(response) = &mut response {
                    if state.1.on_read(response) {
                        let _ = state.2.send(Input::Drained(client));
                    }
                    if !namespace.is_none() {
                        let events = response.events.iter_mut();
                        let pairs =
                            events.flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv));
                        pairs.for_each(|pair| namespace.pair(pair));
                    }
                }
                Some((response, state))
            }
        })
    }

    async fn keep_alive(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        let headers = request.headers().clone();
        let proxy = Arc::clone(&self);
        let serve = tower::service_fn(
            move |request: tonic::Request<Streaming<LeaseKeepAliveRequest>>| {
                let stream = proxy.renewal_stream(&headers, request.into_inner());
                std::future::ready(Ok::<_, Status>(tonic::Response::new(stream)))
            },
        );
        let codec = ProstCodec::<LeaseKeepAliveResponse, LeaseKeepAliveRequest>::default();
        Grpc::new(codec).streaming(serve, request).await
    }

    fn renewal_stream(
        self: &Arc<Self>,
        headers: &HeaderMap,
        requests: Streaming<LeaseKeepAliveRequest>,
    ) -> impl stream::Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + use<> {
        let client = self.next_client.fetch_add(1, Relaxed);
        let identity_key = identity::identity(headers);
        let (sender, responses) = unbounded_channel();
        let inputs = self.send_input(
            &identity_key,
            headers,
            Input::KeepAliveOpened(client, sender),
        );
        let renewals = Renewals {
            client,
            requests,
            requests_ended: None,
            unanswered: 0,
            responses,
            inputs: DisconnectGuard(inputs, Some(Input::KeepAliveClosed(client))),
        };
        stream::unfold(renewals, |mut renewals| async move {
            let response = renewals.next_response().await?;
            Some((response, renewals))
        })
    }

    /// Checks that a linearizable read succeeds.
    pub(crate) async fn health(&self) -> Result<(), String> {
        let mut client = KvClient::new(PoolService(Arc::clone(&self.pool)));
        let request = RangeRequest {
            key: "health".into(),
            ..RangeRequest::default()
        };
        // Safe to cancel: it only reads.
        match tokio::time::timeout(HEALTH_TIMEOUT, client.range(request)).await {
            Ok(Ok(_)) => Ok(()),
            // An authentication error also proves that the cluster works.
            Ok(Err(status)) if EtcdError::UserEmpty.matches(status.message()) => Ok(()),
            Ok(Err(status)) if status.code() == tonic::Code::PermissionDenied => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("health check timed out".to_owned()),
        }
    }
}

/// A client's keep-alive stream. As in the store, it ends once the last request has its response.
struct Renewals {
    client: u64,
    requests: Streaming<LeaseKeepAliveRequest>,
    /// Set when the request stream has ended or failed. An error is sent after the pending responses.
    requests_ended: Option<Result<(), Status>>,
    unanswered: usize,
    responses: UnboundedReceiver<Result<LeaseKeepAliveResponse, Status>>,
    inputs: DisconnectGuard,
}

impl Renewals {
    async fn next_response(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        while self.unanswered > 0 || self.requests_ended.is_none() {
            tokio::select! {
                // Safe to cancel: a response stays in the channel.
                response = self.responses.recv() => {
                    // The error of an upstream stream also comes without a request.
                    self.unanswered = self.unanswered.saturating_sub(1);
                    return response;
                }
                // Safe to cancel: a partly read request stays in the request stream.
                request = self.requests.next(), if self.requests_ended.is_none() => match request {
                    Some(Ok(request)) => {
                        self.unanswered += 1;
                        self.inputs.0.send(Input::Renew(self.client, request.id)).ok()?;
                    }
                    Some(Err(status)) => self.requests_ended = Some(Err(status)),
                    None => self.requests_ended = Some(Ok(())),
                },
            }
        }
        self.requests_ended.replace(Ok(()))?.err().map(Err)
    }
}

/// Reports that a client has left when its response stream is dropped.
struct DisconnectGuard(UnboundedSender<Input>, Option<Input>);

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        if let Some(left) = self.1.take() {
            let _ = self.0.send(left);
        }
    }
}

fn damaged(error: &Damaged) -> Status {
    Status::internal(format!(
        "grpc: failed to unmarshal the received message: {error}"
    ))
}

/// The ranges a request writes to.
fn written_ranges(path: &str, message: &Bytes) -> Result<Vec<(Bytes, Bytes)>, Damaged> {
    Ok(match path {
        PUT => vec![(PutRequest::decode(message.clone())?.key, Bytes::new())],
        DELETE => {
            let request = DeleteRangeRequest::decode(message.clone())?;
            vec![(request.key, request.range_end)]
        }
        _ => {
            let mut all = Vec::new();
            collect_txn_writes(TxnRequest::decode(message.clone())?, &mut all);
            all
        }
    })
}

/// Collects the writes of both branches, because the proxy does not know which one will run.
fn collect_txn_writes(txn: TxnRequest, all: &mut Vec<(Bytes, Bytes)>) {
    for operation in txn.success.into_iter().chain(txn.failure) {
        match operation.request {
            Some(request_op::Request::RequestPut(put)) => all.push((put.key, Bytes::new())),
            Some(request_op::Request::RequestDeleteRange(delete)) => {
                all.push((delete.key, delete.range_end));
            }
            Some(request_op::Request::RequestTxn(txn)) => collect_txn_writes(txn, all),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::balancer::Candidate;
    use crate::upstream::UpstreamTls;

    #[tokio::test]
    async fn a_write_invalidates_reads_cached_while_it_was_in_flight() {
        let member = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let candidate = Candidate {
            url: format!("http://{}", member.local_addr().unwrap()),
            priority: 0,
            weight: 1,
        };
        let keep_alive = (Duration::ZERO, HEALTH_TIMEOUT);
        let pool = Pool::new(UpstreamTls::default(), vec![candidate], keep_alive).unwrap();
        let proxy = Proxy::new(
            Arc::new(pool),
            Namespace::default(),
            Advertised::Members,
            1 << 10,
        );
        let put = PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        };
        let request = Request::post(PUT).body(frames::unary_body(&put.encode_to_vec()));
        let read = async {
            // The write is in flight until this connection closes.
            let _connection = member.accept().await.unwrap();
            drop(member);
            let cache_key = CacheKey {
                identity: Bytes::new(),
                request: "get k".into(),
            };
            let range = (put.key.clone(), Bytes::new());
            proxy.with_cache(|cache| {
                let when = (Duration::ZERO, cache.write_count());
                cache.insert(when, cache_key, range, "old".into());
                assert_eq!(cache.len(), 1);
            });
        };
        let _ = tokio::join!(proxy.write(PUT, request.unwrap()), read);
        assert_eq!(proxy.with_cache(|cache| cache.len()), 0);
    }
}
