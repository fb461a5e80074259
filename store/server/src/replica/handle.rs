//! The request handlers' interface to the driver. It is cheap to clone, and every call completes or fails by its
//! deadline. Uses no wire types: `grpc/` and `http/` convert them.

mod write_queue;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures::StreamExt as _;
use futures::channel::mpsc;
use store_machine::auth::{Actor, Auth};
use store_machine::command::Command;
use store_machine::reply::{RangeReply, Reply, TxnReply};
use store_machine::request::{RangeRequest, TxnRequest};
use store_machine::revision::{LeaseId, Revision};
use store_machine::snapshot::SnapshotCursor;
use store_member::command_bytes;
use store_member::input::{Read, StreamEvent};
use store_member::response::Body;
use store_watch::batch::{Batch, StreamId, WatchId};
use store_watch::watcher::WatchSpec;
use tokio::sync::oneshot;

pub use store_member::response::{
    Consistency, Failure, Header, LeaseTtl, MemberInfo, StatusReport,
};

use self::write_queue::{UNQUEUED_BYTES_MAX, WriteQueue};
use crate::process::counters::Counters;
use crate::replica::auth_view::AuthView;
use crate::replica::driver::inbox::{DriverMessage, Inbox, Outcome, Request};
use crate::replica::driver::lock::{DriverLock, RequestBatch};

/// Maximum unread responses per watch stream. Enough to refill a busy stream before it runs empty, while a stalled
/// client costs little memory.
const STREAM_CREDIT: usize = 32;

/// The limit for a new stream and after a long batch. A watcher that catches up gets batches that no other shares.
const STREAM_CREDIT_MIN: usize = 2;

/// A batch with more events is long. [`STREAM_CREDIT`] shorter ones take less than 1 MiB.
const SHORT_BATCH_EVENTS_MAX: usize = 64;

/// A body with its header.
#[derive(Clone, Debug)]
pub struct WithHeader<T> {
    pub header: Header,
    pub body: T,
}

#[derive(Clone)]
pub struct Handle {
    inbox: Arc<Inbox>,
    driver_lock: Arc<DriverLock>,
    counters: Arc<Counters>,
    writes: Arc<WriteQueue>,
    /// The last stream id assigned.
    streams: Arc<AtomicU64>,
    /// Cluster id and member id.
    ids: (u64, u64),
    /// This member's view of users and roles.
    auth: Arc<AuthView>,
    /// The authenticated user, if any.
    actor: Option<Actor>,
}

impl Handle {
    pub(crate) fn new(
        inbox: Arc<Inbox>,
        driver_lock: Arc<DriverLock>,
        counters: Arc<Counters>,
        ids: (u64, u64),
        auth: Arc<AuthView>,
    ) -> Self {
        Self {
            inbox,
            driver_lock,
            counters,
            writes: Arc::default(),
            streams: Arc::default(),
            ids,
            auth,
            actor: None,
        }
    }

    /// Returns a handle that makes requests on behalf of `actor`.
    #[must_use]
    pub fn with_actor(&self, actor: Actor) -> Self {
        Self {
            actor: Some(actor),
            ..self.clone()
        }
    }

    pub(crate) const fn actor(&self) -> Option<&Actor> {
        self.actor.as_ref()
    }

    pub(crate) fn auth_view(&self) -> &AuthView {
        &self.auth
    }

    #[must_use]
    pub const fn cluster_id(&self) -> u64 {
        self.ids.0
    }

    #[must_use]
    pub const fn member_id(&self) -> u64 {
        self.ids.1
    }

    /// Whether this member is a learner, which rejects most client requests.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.counters.learner.get() == 1
    }

    /// Whether this member serves its clients. A handle's own serializable reads do not wait for that.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.counters.caught_up.initialized()
    }

    /// Whether clients must log in.
    #[must_use]
    pub fn has_auth(&self) -> bool {
        self.auth_view().enabled()
    }

    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// See [`RequestBatch`].
    pub(crate) fn batch(&self) -> RequestBatch<'_> {
        self.driver_lock.batch()
    }

    /// Replicates a command and waits until it is applied.
    ///
    /// # Errors
    /// After `LeaderChanged` or `TimedOut`, the command may still be applied.
    pub async fn propose(&self, command: Command) -> Result<WithHeader<Reply>, Failure> {
        let bytes = command_bytes(&command);
        let command = command.with_actor(self.actor.clone());
        if bytes > UNQUEUED_BYTES_MAX {
            // Boxed so that this path does not enlarge the future of every write.
            return Box::pin(self.propose_queued(command, bytes)).await;
        }
        self.call(Request::Propose(command), bytes, reply).await
    }

    pub async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<WithHeader<RangeReply>, Failure> {
        self.read(Read::Range(request), consistency, |body| match body {
            Body::Range(reply) => Some(reply),
            _ => None,
        })
        .await
    }

    /// Runs a read-only transaction.
    pub async fn read_txn(
        &self,
        request: TxnRequest,
        consistency: Consistency,
    ) -> Result<WithHeader<TxnReply>, Failure> {
        self.read(Read::Txn(request), consistency, |body| match body {
            Body::Txn(reply) => Some(reply),
            _ => None,
        })
        .await
    }

    /// Estimates the bytes of the pairs that a transaction would return, from local state. Stops counting at `limit`.
    pub(crate) async fn estimate_size(&self, txn: TxnRequest, limit: u64) -> Result<u64, Failure> {
        let read = Read::EstimateSize { txn, limit };
        let weighed = self.read(read, Consistency::Serializable, |body| match body {
            Body::SizeEstimate(bytes) => Some(bytes),
            _ => None,
        });
        weighed.await.map(|response| response.body)
    }

    /// Opens a watch stream.
    #[must_use]
    pub fn watch(&self) -> WatchStream {
        let stream = StreamId(self.streams.fetch_add(1, Ordering::Relaxed) + 1);
        // tokio's channel allocates 3 KiB up front, and most streams are idle.
        let (sender, batches) = mpsc::unbounded();
        self.inbox.push(DriverMessage::OpenStream {
            stream,
            credit: STREAM_CREDIT_MIN,
            batches: sender,
        });
        WatchStream {
            inbox: Arc::clone(&self.inbox),
            stream,
            batches,
            credit: STREAM_CREDIT_MIN,
            credit_max: STREAM_CREDIT_MIN,
            reads_history: AtomicBool::new(false),
        }
    }

    /// Grants a lease. Picks an id if `id` is 0, and raises the TTL to the minimum.
    pub async fn lease_grant(
        &self,
        id: LeaseId,
        ttl_seconds: i64,
    ) -> Result<WithHeader<Reply>, Failure> {
        let actor = self.actor.clone();
        let grant = Request::LeaseGrant {
            id,
            ttl_seconds,
            actor,
        };
        self.call(grant, 0, reply).await
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    pub async fn lease_keep_alive(&self, id: LeaseId) -> Result<WithHeader<i64>, Failure> {
        self.renewal(id)?.await
    }

    /// Submits a renewal and returns a future for its result, so that a stream can pipeline renewals in order.
    pub(crate) fn renewal(&self, id: LeaseId) -> Result<Renewal, Failure> {
        let seconds: fn(Body) -> Option<i64> = |body| match body {
            Body::KeepAlive(seconds) => Some(seconds),
            _ => None,
        };
        self.submit_read(Read::KeepAlive(id), Consistency::Linearizable, seconds)
    }

    /// The body is `None` if the lease does not exist.
    pub async fn lease_time_to_live(
        &self,
        id: LeaseId,
        keys: bool,
    ) -> Result<WithHeader<Option<LeaseTtl>>, Failure> {
        let read = Read::LeaseTtl { id, keys };
        self.read(read, Consistency::Linearizable, |body| match body {
            Body::LeaseTtl(lease_ttl) => Some(lease_ttl),
            _ => None,
        })
        .await
    }

    /// Lists all leases, earliest expiry first.
    pub async fn leases(&self) -> Result<WithHeader<Vec<LeaseId>>, Failure> {
        self.read(Read::Leases, Consistency::Linearizable, |body| match body {
            Body::Leases(leases) => Some(leases),
            _ => None,
        })
        .await
    }

    pub async fn members(
        &self,
        consistency: Consistency,
    ) -> Result<WithHeader<Vec<MemberInfo>>, Failure> {
        self.read(Read::Members, consistency, |body| match body {
            Body::Members(members) => Some(members),
            _ => None,
        })
        .await
    }

    /// Reads users, roles and permissions.
    pub async fn auth(&self, consistency: Consistency) -> Result<WithHeader<Arc<Auth>>, Failure> {
        self.read(Read::Auth, consistency, |body| match body {
            Body::Auth(auth) => Some(auth),
            _ => None,
        })
        .await
    }

    /// Returns this member's status without waiting for the cluster.
    pub async fn status(&self) -> Result<WithHeader<StatusReport>, Failure> {
        self.read(Read::Status, Consistency::Serializable, |body| match body {
            Body::Status(status) => Some(*status),
            _ => None,
        })
        .await
    }

    /// Returns the hash, the compacted revision and the hashed revision.
    pub async fn hash_kv(
        &self,
        revision: Revision,
    ) -> Result<WithHeader<(u32, Revision, Revision)>, Failure> {
        let read = Read::HashKv(revision);
        self.read(read, Consistency::Serializable, |body| match body {
            Body::HashKv(hash, compacted, hashed) => Some((hash, compacted, hashed)),
            _ => None,
        })
        .await
    }

    /// Captures this member's current state without waiting for the cluster.
    pub async fn snapshot(&self) -> Result<WithHeader<SnapshotCursor>, Failure> {
        let local = Consistency::Serializable;
        self.read(Read::Snapshot, local, |body| match body {
            Body::Snapshot(content) => Some(*content),
            _ => None,
        })
        .await
    }

    /// Transfers leadership to `to`, or to the voter with the longest log. Returns the new leader.
    ///
    /// # Errors
    /// `Forbidden` if this member is not the leader or the target is not eligible.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<WithHeader<u64>, Failure> {
        self.call(Request::TransferLeadership(to), 0, |body| match body {
            Body::Transferred(leader) => Some(leader),
            _ => None,
        })
        .await
    }

    /// Waits until linearizable requests are served. May be retried after `TimedOut`.
    pub async fn ready(&self) -> Result<(), Failure> {
        self.members(Consistency::Linearizable).await.map(|_| ())
    }

    async fn read<T>(
        &self,
        read: Read,
        consistency: Consistency,
        pick: impl Fn(Body) -> Option<T> + Unpin,
    ) -> Result<WithHeader<T>, Failure> {
        self.submit_read(read, consistency, pick)?.await
    }

    fn submit_read<P>(
        &self,
        read: Read,
        consistency: Consistency,
        pick: P,
    ) -> Result<PendingResponse<P>, Failure> {
        let (sender, outcome) = oneshot::channel();
        let request = Request::Read(read.with_actor(self.actor.clone()), consistency);
        self.count_refusal(self.inbox.submit(request, 0, sender))?;
        Ok(PendingResponse { outcome, pick })
    }

    /// Submits a write and waits for the response. Dropping the future discards the response, but not the request.
    /// Not an `async fn`, whose future would store the request.
    fn call<T>(
        &self,
        request: Request,
        bytes: u64,
        pick: impl Fn(Body) -> Option<T> + Unpin,
    ) -> impl Future<Output = Result<WithHeader<T>, Failure>> {
        let (sender, outcome) = oneshot::channel();
        let submitted = self.count_refusal(self.inbox.submit(request, bytes, sender));
        async move {
            submitted?;
            PendingResponse { outcome, pick }.await
        }
    }

    fn count_refusal(&self, result: Result<(), Failure>) -> Result<(), Failure> {
        if result == Err(Failure::TooManyRequests) {
            self.counters.refused_busy.add(1);
        }
        result
    }
}

pub(crate) struct PendingResponse<P> {
    outcome: oneshot::Receiver<Outcome>,
    /// Extracts the expected variant from the body.
    pick: P,
}

/// A pending renewal. Yields the TTL in seconds, or 0 if the lease does not exist.
pub(crate) type Renewal = PendingResponse<fn(Body) -> Option<i64>>;

impl<T, P: Fn(Body) -> Option<T> + Unpin> Future for PendingResponse<P> {
    type Output = Result<WithHeader<T>, Failure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(Pin::new(&mut self.outcome).poll(cx));
        let (header, outcome) = outcome.map_err(|_| Failure::Stopped)?;
        let body = (self.pick)(outcome?);
        debug_assert!(body.is_some(), "response type does not match the request");
        let body = body.ok_or(Failure::Stopped)?;
        Poll::Ready(Ok(WithHeader { header, body }))
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle")
            .field("ids", &self.ids)
            .finish_non_exhaustive()
    }
}

/// One watch stream: manages watchers and receives their batches.
pub struct WatchStream {
    inbox: Arc<Inbox>,
    stream: StreamId,
    batches: mpsc::UnboundedReceiver<(Header, Batch)>,
    /// Responses that the hub may send, or has sent but are not consumed.
    credit: usize,
    credit_max: usize,
    /// A watcher has a start revision, so the credit grows slowly.
    reads_history: AtomicBool,
}

impl WatchStream {
    /// Creates a watcher. The result arrives as a batch.
    pub fn create(&self, spec: WatchSpec) {
        if spec.start.0 > 0 {
            self.reads_history.store(true, Ordering::Relaxed);
        }
        self.push(StreamEvent::Create(spec));
    }

    pub fn cancel(&self, id: WatchId) {
        self.push(StreamEvent::Cancel(id));
    }

    pub fn progress(&self) {
        self.push(StreamEvent::Progress);
    }

    /// Returns the next batch and its header, or `None` when the member stops. Each batch returns one credit to the
    /// hub. Safe to cancel: nothing is consumed unless it is returned.
    pub async fn next(&mut self) -> Option<(Header, Batch)> {
        let batch = self.batches.next().await?;
        self.on_consumed(&batch.1);
        Some(batch)
    }

    /// Like [`WatchStream::next`], without waiting.
    pub fn try_next(&mut self) -> Option<(Header, Batch)> {
        let batch = self.batches.try_recv().ok()?;
        self.on_consumed(&batch.1);
        Some(batch)
    }

    fn on_consumed(&mut self, batch: &Batch) {
        self.credit = self.credit.saturating_sub(1);
        self.credit_max = match batch {
            Batch::Events { events, .. } if events.len() > SHORT_BATCH_EVENTS_MAX => {
                STREAM_CREDIT_MIN
            }
            _ if *self.reads_history.get_mut() => (self.credit_max + 1).min(STREAM_CREDIT),
            _ => STREAM_CREDIT,
        };
        // Credit is returned in steps of half the limit, instead of with one driver message per response.
        if self.credit <= self.credit_max / 2 {
            self.push(StreamEvent::Credit(self.credit_max - self.credit));
            self.credit = self.credit_max;
        }
    }

    fn push(&self, event: StreamEvent) {
        self.inbox.push(DriverMessage::Stream {
            stream: self.stream,
            event,
        });
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.push(StreamEvent::Closed);
    }
}

impl std::fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WatchStream").field(&self.stream).finish()
    }
}

fn reply(body: Body) -> Option<Reply> {
    match body {
        Body::Applied(reply) => Some(reply),
        _ => None,
    }
}
