//! Multiplexes the streams of all clients with the same token onto one upstream watch stream and one upstream
//! keep-alive stream. `watch.rs` and `keep_alive.rs` make the decisions; this file does the I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message as _;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCancelRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use super::pool::PoolService;
use super::proxy::Proxy;
use crate::keep_alive::{self, KeepAlives};
use crate::watch::{self, Coalescer};

/// Maximum bytes buffered for a client before it counts as slow.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Initial delay before reopening an upstream stream. It doubles up to the maximum below.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// The cache's client ID in the coalescer.
const CACHE: u64 = 0;
/// The metadata that determines a call's permissions and whether it fails without a leader.
pub(crate) const IDENTITY_HEADERS: [&str; 3] = ["token", "authorization", "hasleader"];

/// The concatenated [`IDENTITY_HEADERS`] values of a call.
pub(crate) type Identity = Bytes;

pub(crate) fn identity(headers: &http::HeaderMap) -> Identity {
    let mut credentials = Vec::new();
    for name in IDENTITY_HEADERS {
        for value in headers.get_all(name) {
            credentials.extend_from_slice(name.as_bytes());
            credentials.push(0);
            credentials.extend_from_slice(value.as_bytes());
            credentials.push(0);
        }
    }
    credentials.into()
}

/// An event for an identity's task.
pub(crate) enum Input {
    /// A client opened a watch stream.
    WatchOpened(u64, Outbox),
    /// A client sent a watch request.
    WatchRequested(u64, WatchRequest),
    /// A slow client has read all buffered responses.
    Drained(u64),
    /// A client's watch stream ended.
    WatchClosed(u64),
    /// Watch a range for a cache entry: entry ID, key, range end, start revision.
    Follow(u64, Bytes, Bytes, i64),
    /// Stop watching for a cache entry.
    Unfollow(u64),
    /// A client opened a keep-alive stream.
    KeepAliveOpened(u64, UnboundedSender<Result<LeaseKeepAliveResponse, Status>>),
    /// A client renews a lease.
    Renew(u64, i64),
    /// A client's keep-alive stream ended.
    KeepAliveClosed(u64),
}

/// The queue of watch responses for a client.
#[derive(Clone)]
pub(crate) struct Outbox {
    sender: UnboundedSender<Result<WatchResponse, Status>>,
    waiting: Arc<AtomicUsize>,
    slow: Arc<AtomicBool>,
}

impl Outbox {
    pub(crate) fn new() -> (Self, UnboundedReceiver<Result<WatchResponse, Status>>) {
        let (sender, receiver) = unbounded_channel();
        let outbox = Self {
            sender,
            waiting: Arc::default(),
            slow: Arc::default(),
        };
        (outbox, receiver)
    }

    /// Queues a response. Returns true if the client has just become slow.
    fn push(&self, response: WatchResponse) -> bool {
        let bytes = response.encoded_len();
        let waiting = self.waiting.fetch_add(bytes, SeqCst) + bytes;
        // A disconnect arrives as a separate input.
        let _ = self.sender.send(Ok(response));
        waiting > WAITING_BYTES_MAX && !self.slow.swap(true, SeqCst)
    }

    /// Ends the client's stream with an error, after the queued responses.
    pub(crate) fn fail(&self, status: Status) {
        // The client may have left.
        let _ = self.sender.send(Err(status));
    }

    /// Records that a response was read. Returns true if a slow client has now caught up.
    pub(crate) fn on_read(&self, response: &WatchResponse) -> bool {
        let bytes = response.encoded_len();
        let before = self.waiting.fetch_sub(bytes, SeqCst);
        before == bytes && self.slow.swap(false, SeqCst)
    }
}

enum UpstreamStream<T> {
    Closed,
    /// Waiting for the response headers, which the server sends only with its first message.
    Opening(BoxFuture<'static, Result<Response<Streaming<T>>, Status>>),
    Open(Box<Streaming<T>>),
}

impl<T> UpstreamStream<T> {
    /// Returns the next message. Safe to cancel: a pending open stays in `self`.
    async fn next(&mut self) -> Result<T, Status> {
        loop {
            let ended = match self {
                Self::Closed => std::future::pending().await,
                Self::Opening(opening) => match opening.await {
                    Ok(response) => {
                        *self = Self::Open(Box::new(response.into_inner()));
                        continue;
                    }
                    Err(status) => status,
                },
                Self::Open(stream) => match stream.message().await {
                    Ok(Some(message)) => return Ok(message),
                    Ok(None) => Status::unavailable("the member ended the stream"),
                    Err(status) => status,
                },
            };
            *self = Self::Closed;
            return Err(ended);
        }
    }
}

/// The request side of an upstream stream, and its reconnect backoff.
struct Retry<Q> {
    requests: Option<UnboundedSender<Q>>,
    at: Option<Instant>,
    pause: Duration,
}

impl<Q> Retry<Q> {
    const fn new() -> Self {
        Self {
            requests: None,
            at: None,
            pause: RETRY_DELAY_MIN,
        }
    }

    fn on_lost(&mut self) {
        self.requests = None;
        self.at = Some(Instant::now() + self.pause);
        self.pause = (self.pause * 2).min(RETRY_DELAY_MAX);
    }

    async fn due(&self) {
        match self.at {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }
}

/// The streams of one identity.
pub(crate) struct Streams {
    proxy: Arc<Proxy>,
    identity: Identity,
    metadata: MetadataMap,
    coalescer: Coalescer,
    outboxes: BTreeMap<u64, Outbox>,
    followed: std::collections::BTreeSet<u64>,
    watch_stream: UpstreamStream<WatchResponse>,
    watch_retry: Retry<WatchRequest>,
    leases: KeepAlives,
    renewers: BTreeMap<u64, UnboundedSender<Result<LeaseKeepAliveResponse, Status>>>,
    renew_stream: UpstreamStream<LeaseKeepAliveResponse>,
    renew_retry: Retry<LeaseKeepAliveRequest>,
    /// The values last reported to the metrics.
    reported: (u64, u64, usize, usize),
}

impl Streams {
    pub(crate) fn new(proxy: Arc<Proxy>, identity: Identity, metadata: MetadataMap) -> Self {
        Self {
            proxy,
            identity,
            metadata,
            coalescer: Coalescer::default(),
            outboxes: BTreeMap::new(),
            followed: std::collections::BTreeSet::new(),
            watch_stream: UpstreamStream::Closed,
            watch_retry: Retry::new(),
            leases: KeepAlives::default(),
            renewers: BTreeMap::new(),
            renew_stream: UpstreamStream::Closed,
            renew_retry: Retry::new(),
            reported: (0, 0, 0, 0),
        }
    }

    /// Runs until no client or cache entry needs this identity.
    pub(crate) async fn run(mut self, mut inbox: UnboundedReceiver<Input>) {
        loop {
            tokio::select! {
                // Safe to cancel: an input not returned stays in the inbox.
                input = inbox.recv() => match input {
                    Some(input) => self.input(input),
                    None => return,
                },
                // Both are safe to cancel: see `UpstreamStream::next`.
                message = self.watch_stream.next() => match message {
                    Ok(response) => {
                        self.watch_retry.pause = RETRY_DELAY_MIN;
                        self.coalescer.on_upstream_response(&response);
                    }
                    Err(status) => self.watch_lost(&status),
                },
                message = self.renew_stream.next() => match message {
                    Ok(response) => {
                        self.renew_retry.pause = RETRY_DELAY_MIN;
                        self.leases.on_upstream_response(&response);
                    }
                    Err(status) => self.renew_lost(&status),
                },
                // Both are safe to cancel: they only wait.
                () = self.watch_retry.due() => {
                    self.watch_retry.at = None;
                    self.open_watch();
                    self.coalescer.on_upstream_connected();
                }
                () = self.renew_retry.due() => {
                    self.renew_retry.at = None;
                    self.open_renewal();
                    self.leases.on_upstream_connected();
                }
            }
            self.perform();
            self.count();
            let no_clients = self.outboxes.is_empty() && self.renewers.is_empty();
            if no_clients && self.followed.is_empty() && self.proxy.retire(&self.identity, &inbox) {
                return;
            }
        }
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::WatchOpened(client, outbox) => {
                self.outboxes.insert(client, outbox);
            }
            Input::WatchRequested(client, request) => {
                self.coalescer.on_client_request(client, request);
            }
            Input::Drained(client) => self.coalescer.on_client_caught_up(client),
            Input::WatchClosed(client) => {
                self.outboxes.remove(&client);
                self.coalescer.on_client_closed(client);
            }
            Input::Follow(number, key, range_end, start_revision) => {
                self.followed.insert(number);
                let create = WatchCreateRequest {
                    key,
                    range_end,
                    start_revision,
                    watch_id: i64::try_from(number).unwrap_or(i64::MAX),
                    ..WatchCreateRequest::default()
                };
                let request_union = Some(RequestUnion::CreateRequest(create));
                self.coalescer
                    .on_client_request(CACHE, WatchRequest { request_union });
            }
            Input::Unfollow(number) => self.unfollow(number),
            Input::KeepAliveOpened(client, outbox) => {
                self.renewers.insert(client, outbox);
            }
            Input::Renew(client, lease) => self.leases.on_client_request(client, lease),
            Input::KeepAliveClosed(client) => {
                self.renewers.remove(&client);
                self.leases.on_client_closed(client);
            }
        }
    }

    fn unfollow(&mut self, number: u64) {
        if self.followed.remove(&number) {
            let watch_id = i64::try_from(number).unwrap_or(i64::MAX);
            let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
            let request_union = Some(cancel);
            self.coalescer
                .on_client_request(CACHE, WatchRequest { request_union });
        }
    }

    /// Executes the effects of both state machines until there are no more.
    fn perform(&mut self) {
        loop {
            let effects = self.coalescer.take_effects();
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                match effect {
                    watch::Effect::Upstream(request) => self.send_watch(request),
                    watch::Effect::Client(CACHE, response) => self.on_cache_response(&response),
                    watch::Effect::Client(client, response) => {
                        self.proxy.counters.events(response.events.len());
                        let outbox = self.outboxes.get(&client);
                        if outbox.is_some_and(|outbox| outbox.push(response)) {
                            self.coalescer.on_client_slow(client);
                        }
                    }
                }
            }
        }
        for effect in self.leases.take_effects() {
            match effect {
                keep_alive::Effect::Upstream(lease) => self.send_renewal(lease),
                keep_alive::Effect::Client(client, response) => {
                    if let Some(outbox) = self.renewers.get(&client) {
                        // A disconnect arrives as a separate input.
                        let _ = outbox.send(Ok(response));
                    }
                }
            }
        }
        if self.coalescer.is_idle() {
            self.watch_stream = UpstreamStream::Closed;
            self.watch_retry = Retry::new();
        }
        if self.leases.is_idle() && self.renewers.is_empty() {
            self.renew_stream = UpstreamStream::Closed;
            self.renew_retry = Retry::new();
        }
    }

    /// Drops the request while reconnecting. The coalescer sends it again on the new stream.
    fn send_watch(&mut self, request: WatchRequest) {
        if self.watch_retry.requests.is_none() && self.watch_retry.at.is_none() {
            self.open_watch();
        }
        if let Some(requests) = &self.watch_retry.requests {
            let _ = requests.send(request);
        }
    }

    fn send_renewal(&mut self, id: i64) {
        if self.renew_retry.requests.is_none() && self.renew_retry.at.is_none() {
            self.open_renewal();
        }
        if let Some(requests) = &self.renew_retry.requests {
            let _ = requests.send(LeaseKeepAliveRequest { id });
        }
    }

    fn request<Q>(&self, requests: UnboundedReceiver<Q>) -> Request<UnboundedReceiverStream<Q>> {
        let mut request = Request::new(UnboundedReceiverStream::new(requests));
        *request.metadata_mut() = self.metadata.clone();
        request
    }

    fn open_watch(&mut self) {
        let (sender, receiver) = unbounded_channel();
        let request = self.request(receiver);
        let mut client = WatchClient::new(PoolService(Arc::clone(&self.proxy.pool)))
            .max_decoding_message_size(usize::MAX);
        self.watch_retry.requests = Some(sender);
        self.watch_stream =
            UpstreamStream::Opening(Box::pin(async move { client.watch(request).await }));
    }

    fn open_renewal(&mut self) {
        let (sender, receiver) = unbounded_channel();
        let request = self.request(receiver);
        let mut client = LeaseClient::new(PoolService(Arc::clone(&self.proxy.pool)));
        self.renew_retry.requests = Some(sender);
        self.renew_stream =
            UpstreamStream::Opening(Box::pin(
                async move { client.lease_keep_alive(request).await },
            ));
    }

    fn watch_lost(&mut self, status: &Status) {
        // Invalidate the cache entries, because changes may be missed from now on.
        for number in std::mem::take(&mut self.followed) {
            self.proxy.with_cache(|cache| cache.invalidate(number));
        }
        self.coalescer.on_client_closed(CACHE);
        self.coalescer.on_upstream_lost();
        if self.is_permanent(status) {
            for (client, outbox) in std::mem::take(&mut self.outboxes) {
                outbox.fail(status.clone());
                self.coalescer.on_client_closed(client);
            }
            self.watch_retry = Retry::new();
            return;
        }
        tracing::info!(%status, "upstream watch stream ended; reconnecting");
        self.watch_retry.on_lost();
    }

    fn renew_lost(&mut self, status: &Status) {
        if self.is_permanent(status) {
            for (client, outbox) in std::mem::take(&mut self.renewers) {
                let _ = outbox.send(Err(status.clone()));
                self.leases.on_client_closed(client);
            }
            self.renew_retry = Retry::new();
            return;
        }
        tracing::info!(%status, "upstream keep-alive stream ended; reconnecting");
        self.renew_retry.on_lost();
    }

    /// Whether the error must go to the clients: a retry would fail too, or they required a leader.
    fn is_permanent(&self, status: &Status) -> bool {
        match status.code() {
            Code::Unavailable => {
                self.metadata.contains_key("hasleader")
                    && EtcdError::NoLeader.matches(status.message())
            }
            Code::Unauthenticated
            | Code::PermissionDenied
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unimplemented => true,
            _ => false,
        }
    }

    fn on_cache_response(&mut self, response: &WatchResponse) {
        let Ok(number) = u64::try_from(response.watch_id) else {
            return;
        };
        if response.created && !response.canceled {
            self.proxy.with_cache(|cache| cache.mark_watched(number));
        } else if response.canceled {
            self.followed.remove(&number);
            self.proxy.with_cache(|cache| cache.invalidate(number));
        } else if !response.events.is_empty() {
            self.proxy.with_cache(|cache| cache.invalidate(number));
            self.unfollow(number);
        }
    }

    /// Updates the metrics.
    fn count(&mut self) {
        let now = (
            self.coalescer.coalesced(),
            self.leases.coalesced(),
            self.coalescer.feeds(),
            self.coalescer.watchers() - self.followed.len().min(self.coalescer.watchers()),
        );
        if now != self.reported {
            self.proxy.counters.apply_delta(self.reported, now);
            self.reported = now;
        }
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        let (coalesced, renewals, ..) = self.reported;
        self.proxy
            .counters
            .apply_delta(self.reported, (coalesced, renewals, 0, 0));
    }
}
