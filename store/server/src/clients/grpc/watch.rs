//! The `Watch` service: forwards client requests to the hub and converts its batches to responses.
//!
//! Runs in the task that writes the HTTP/2 stream. If the client stops reading, the stream is not polled and its
//! batches stay in the hub. `exchange.rs` alternates between the two directions, and `codec.rs` encodes events.

pub(crate) mod codec;
mod exchange;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use store_machine::auth::Need;
use store_machine::revision::Revision;
use store_proto::etcdserverpb as pb;
use store_watch::batch::{Batch, CreateRefusal, SharedEvent, WatchId};
use store_watch::watcher::WatchSpec;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;

use self::codec::{WatchMessage, encoded};
use self::exchange::{Exchange, Step};
use super::errors::{ApiError, go_text, watch_reason};
use super::stream::Messages;
use super::translate;
use crate::clients::call::Call;
use crate::replica::handle::Header;

/// One client's stream.
struct WatchSession {
    call: Call,
    exchange: Exchange,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Unsent fragments of a split batch. Usually empty.
    fragments: VecDeque<WatchMessage>,
    /// The final status has been returned.
    ended: bool,
}

/// Serves one stream until the client disconnects or the member stops.
pub(crate) async fn watch(
    call: Call,
    requests: Messages<pb::WatchRequest>,
) -> impl Stream<Item = Result<WatchMessage, Status>> + Send {
    let session = WatchSession {
        exchange: Exchange::new(call.handle(), requests),
        closing: Box::pin(call.closing.clone().cancelled_owned()),
        call,
        fragments: VecDeque::new(),
        ended: false,
    };
    // Boxed because the state is moved for each response and would be stored twice in the stream.
    futures::stream::unfold(Box::new(session), async |mut session| {
        let response = session.next().await?;
        Some((response, session))
    })
}

impl WatchSession {
    async fn next(&mut self) -> Option<Result<WatchMessage, Status>> {
        while !self.ended {
            if let Some(fragment) = self.fragments.pop_front() {
                return Some(Ok(fragment));
            }
            tokio::select! {
                biased;
                // Safe to cancel: it stays cancelled.
                () = &mut self.closing => return self.end(ApiError::Stopped.into()),
                // Safe to cancel: see `Exchange::next`.
                step = self.exchange.next() => {
                    let response = match step {
                        Step::Request(request) => self.handle_request(request).await,
                        Step::Batch(header, batch) => self.split(header, batch),
                        Step::Failed(status) => return self.end(status),
                        Step::Stopped => return self.end(ApiError::Stopped.into()),
                    };
                    if let Some(response) = response {
                        return Some(Ok(response));
                    }
                }
            }
        }
        None
    }

    fn end(&mut self, status: Status) -> Option<Result<WatchMessage, Status>> {
        self.ended = true;
        Some(Err(status))
    }

    /// Handles a request. Returns a response only if the request is rejected immediately.
    async fn handle_request(&mut self, request: pb::WatchRequest) -> Option<WatchMessage> {
        use pb::watch_request::RequestUnion;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => return self.create(spec(&create)).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.exchange.cancel(WatchId(cancel.watch_id));
            }
            Some(RequestUnion::ProgressRequest(_)) => self.exchange.progress(),
            // Request types of later versions are ignored, as in etcd.
            None => {}
        }
        None
    }

    /// Creates a watcher if the stream's user may read the whole range. Otherwise returns the rejection.
    async fn create(&mut self, mut spec: WatchSpec) -> Option<WatchMessage> {
        let refused = match self.call.message().await {
            Ok(call) => call
                .as_ref()
                .unwrap_or(&self.call)
                .require(&Need::Read(&spec.keys.start, &spec.keys.end))
                .err(),
            Err(refused) => Some(refused),
        };
        let refused = refused.map(ApiError::go_text).or_else(|| {
            let rejection = self.call.guard.as_ref()?.read(&mut spec.keys).err()?;
            Some(go_text(&rejection.into()))
        });
        let Some(refused) = refused else {
            self.exchange.create(spec);
            return None;
        };
        let Ok(status) = Box::pin(self.call.handle.status()).await else {
            // The member is stopping. The next poll ends the stream.
            return None;
        };
        Some(WatchMessage {
            head: pb::WatchResponse {
                created: true,
                canceled: true,
                cancel_reason: refused,
                ..head(status.header, WatchId::NONE, status.header.revision)
            },
            events: Vec::new(),
            prev_kv: false,
        })
    }

    /// Converts a batch to a response, or to the first of its fragments.
    fn split(&mut self, header: Header, batch: Batch) -> Option<WatchMessage> {
        match batch {
            Batch::Events {
                id,
                revision,
                events,
                prev_kv,
                fragment: true,
            } => {
                let head = head(header, id, revision);
                let bytes_max = self.call.limits.receive_bytes_max;
                self.fragments = fragments(&head, events, prev_kv, bytes_max);
                self.fragments.pop_front()
            }
            batch => Some(batch_message(header, batch)),
        }
    }
}

/// Converts a create request. Copies the keys, because a long-lived watcher would otherwise pin the receive buffer.
fn spec(create: &pb::WatchCreateRequest) -> WatchSpec {
    use pb::watch_create_request::FilterType;
    let filters = |filter: FilterType| create.filters.contains(&filter.into());
    let no_put = filters(FilterType::Noput);
    let no_delete = filters(FilterType::Nodelete);
    let start = if create.key.is_empty() {
        Bytes::from_static(&[0])
    } else {
        Bytes::copy_from_slice(&create.key)
    };
    WatchSpec {
        keys: translate::key_range(start, Bytes::copy_from_slice(&create.range_end)),
        start: Revision(create.start_revision),
        id: WatchId(create.watch_id),
        no_put,
        no_delete,
        prev_kv: create.prev_kv,
        progress_notify: create.progress_notify,
        fragment: create.fragment,
    }
}

/// Builds a response without events at the given revision.
fn head(header: Header, id: WatchId, revision: Revision) -> pb::WatchResponse {
    pb::WatchResponse {
        header: Some(translate::header(Header { revision, ..header })),
        watch_id: id.0,
        ..Default::default()
    }
}

fn batch_message(header: Header, batch: Batch) -> WatchMessage {
    let without_events = |head| WatchMessage {
        head,
        events: Vec::new(),
        prev_kv: false,
    };
    match batch {
        Batch::Created { id, revision } => without_events(pb::WatchResponse {
            created: true,
            ..head(header, id, revision)
        }),
        Batch::Refused { reason, revision } => without_events(pb::WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: match reason {
                CreateRefusal::EmptyRange => watch_reason::EMPTY_RANGE,
                CreateRefusal::Compacted => watch_reason::COMPACTED,
                CreateRefusal::DuplicateId => watch_reason::DUPLICATE_ID,
            }
            .to_owned(),
            ..head(header, WatchId::NONE, revision)
        }),
        Batch::Canceled { id, revision } => without_events(pb::WatchResponse {
            canceled: true,
            ..head(header, id, revision)
        }),
        // etcd leaves the revision of this header at zero and gives no reason.
        Batch::Compacted { id, compacted } => without_events(pb::WatchResponse {
            canceled: true,
            compact_revision: compacted.0,
            ..head(header, id, Revision(0))
        }),
        Batch::Progress { id, revision } => without_events(head(header, id, revision)),
        Batch::Events {
            id,
            revision,
            events,
            prev_kv,
            ..
        } => WatchMessage {
            head: head(header, id, revision),
            events,
            prev_kv,
        },
    }
}

/// Splits events into responses smaller than `bytes_max`, with at least one event each. Sets `fragment` on all but the
/// last.
fn fragments(
    head: &pb::WatchResponse,
    events: Vec<Arc<SharedEvent>>,
    prev_kv: bool,
    bytes_max: usize,
) -> VecDeque<WatchMessage> {
    // Two extra bytes for the `fragment` flag.
    let head_bytes = prost::Message::encoded_len(head) + 2;
    let fragment = |events| WatchMessage {
        head: head.clone(),
        events,
        prev_kv,
    };
    let mut chunks = VecDeque::new();
    let mut current = Vec::new();
    let mut bytes = head_bytes;
    for event in events {
        let event_bytes = encoded(&event, prev_kv).len();
        if !current.is_empty() && bytes + event_bytes >= bytes_max {
            chunks.push_back(fragment(std::mem::take(&mut current)));
            bytes = head_bytes;
        }
        bytes += event_bytes;
        current.push(event);
    }
    for fragment in &mut chunks {
        fragment.head.fragment = true;
    }
    chunks.push_back(fragment(current));
    chunks
}

#[cfg(test)]
mod tests;
