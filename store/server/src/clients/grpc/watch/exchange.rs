//! Alternates between the two directions of a watch stream. A client that sends requests nonstop still receives its
//! events, and can get only a bounded number of requests ahead of the member.
//!
//! Does not interpret requests or encode batches.

use std::time::Duration;

use futures::StreamExt as _;
use store_proto::etcdserverpb as pb;
use store_watch::batch::{Batch, WatchId};
use store_watch::watcher::WatchSpec;
use tonic::Status;

use crate::clients::grpc::stream::Messages;
use crate::replica::handle::{Failure, Handle, Header, WatchStream};

/// Maximum requests of one stream in the driver's inbox. After this many, the stream waits for a driver turn.
const REQUESTS_AHEAD_MAX: usize = 256;

/// Maximum create requests whose responses the client has not read. The hub queues these responses regardless of
/// credit, so they need a separate bound.
const PENDING_CREATES_MAX: usize = 256;

/// Retry delay while the driver's inbox is full.
const INBOX_FULL_PAUSE: Duration = Duration::from_millis(1);

pub(super) enum Step {
    Request(pb::WatchRequest),
    /// A batch to send to the client.
    Batch(Header, Batch),
    /// The request stream failed.
    Failed(Status),
    /// The member is stopping.
    Stopped,
}

/// Merges a client's requests with the hub's batches.
pub(super) struct Exchange {
    requests: Messages<pb::WatchRequest>,
    /// The client has closed its sending side. Its watchers stay until it disconnects, as in etcd.
    requests_ended: bool,
    handle: Handle,
    hub: WatchStream,
    /// The last step was a request, so a queued batch has priority.
    batch_first: bool,
    /// Requests forwarded since the last wait for the driver.
    ahead: usize,
    /// Create requests that the hub has not answered yet.
    pending_creates: usize,
}

impl Exchange {
    pub(super) fn new(handle: &Handle, requests: Messages<pb::WatchRequest>) -> Self {
        Self {
            requests,
            requests_ended: false,
            hub: handle.watch(),
            handle: handle.clone(),
            batch_first: false,
            ahead: 0,
            pending_creates: 0,
        }
    }

    pub(super) fn create(&mut self, spec: WatchSpec) {
        self.pending_creates += 1;
        self.hub.create(spec);
    }

    pub(super) fn cancel(&self, id: WatchId) {
        self.hub.cancel(id);
    }

    pub(super) fn progress(&self) {
        self.hub.progress();
    }

    /// Waits for the next request or batch. Safe to cancel: nothing is consumed unless it is returned.
    pub(super) async fn next(&mut self) -> Step {
        if self.ahead >= REQUESTS_AHEAD_MAX {
            // Boxed so that this rare path does not enlarge every idle stream.
            while let Err(Failure::TooManyRequests) = Box::pin(self.handle.status()).await {
                tokio::time::sleep(INBOX_FULL_PAUSE).await;
            }
            self.ahead = 0;
            self.batch_first = true;
        }
        if self.batch_first {
            self.batch_first = false;
            if let Some(batch) = self.hub.try_next() {
                return self.on_batch(batch);
            }
        }
        loop {
            let listens = !self.requests_ended && self.pending_creates < PENDING_CREATES_MAX;
            tokio::select! {
                biased;
                // Safe to cancel: a partly read request stays in the decoder's buffer.
                request = self.requests.next(), if listens => match request {
                    Some(Ok(request)) => {
                        self.ahead += 1;
                        self.batch_first = true;
                        return Step::Request(request);
                    }
                    Some(Err(status)) => return Step::Failed(status),
                    None => self.requests_ended = true,
                },
                // Safe to cancel: a batch is either still queued or returned.
                batch = self.hub.next() => return match batch {
                    Some(batch) => self.on_batch(batch),
                    None => Step::Stopped,
                },
            }
        }
    }

    fn on_batch(&mut self, (header, batch): (Header, Batch)) -> Step {
        if let Batch::Created { .. } | Batch::Refused { .. } = batch {
            self.pending_creates -= 1;
        }
        Step::Batch(header, batch)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream;
    use store_machine::command::Command;
    use store_machine::request::{KeyRange, PutRequest, RangeEnd};
    use store_machine::revision::{LeaseId, Revision};
    use store_proto::etcdserverpb::watch_request::RequestUnion;

    use super::*;
    use crate::replica::store::{Store, StoreConfig};

    fn spec() -> WatchSpec {
        WatchSpec::plain(
            KeyRange {
                start: Bytes::from_static(b"a"),
                end: RangeEnd::Single,
            },
            Revision(0),
        )
    }

    fn put() -> Command {
        Command::Put(PutRequest {
            key: Bytes::from_static(b"a"),
            value: Bytes::new(),
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        })
    }

    /// An endless request stream that is always ready.
    fn without_end(request: RequestUnion) -> Messages<pb::WatchRequest> {
        let request = pb::WatchRequest {
            request_union: Some(request),
        };
        stream::repeat_with(move || Ok(request.clone())).boxed()
    }

    async fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            segment_bytes: 1 << 20,
            ..StoreConfig::new(dir.path())
        };
        let store = Store::start(&config, vec![]).unwrap();
        store.handle().ready().await.unwrap();
        (dir, store)
    }

    #[tokio::test]
    async fn a_client_that_never_stops_asking_is_shown_its_events() {
        let (_dir, store) = store().await;
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 7 });
        for request in [progress, cancel] {
            let mut exchange = Exchange::new(&store.handle(), without_end(request));
            exchange.create(spec());
            let mut asked = 0;
            let mut shown = 0;
            while shown < 100 {
                match exchange.next().await {
                    Step::Request(request) => {
                        asked += 1;
                        assert!(asked < 1_000_000, "{shown} events among {asked} requests");
                        match request.request_union {
                            Some(RequestUnion::CancelRequest(_)) => exchange.cancel(WatchId(7)),
                            _ => exchange.progress(),
                        }
                    }
                    Step::Batch(_, Batch::Created { .. } | Batch::Events { .. }) => {
                        shown += 1;
                        store.handle().propose(put()).await.unwrap();
                    }
                    Step::Batch(..) => {}
                    Step::Failed(status) => panic!("{status}"),
                    Step::Stopped => panic!("stopped"),
                }
            }
        }
    }

    #[tokio::test]
    async fn unanswered_requests_of_a_client_are_bounded() {
        let (_dir, store) = store().await;
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest::default());
        let mut exchange = Exchange::new(&store.handle(), without_end(create));
        let (mut asked, mut answered) = (0, 0);
        while answered < 5_000 {
            match exchange.next().await {
                Step::Request(_) => {
                    asked += 1;
                    exchange.create(spec());
                }
                Step::Batch(_, Batch::Created { .. }) => answered += 1,
                Step::Batch(..) => {}
                Step::Failed(status) => panic!("{status}"),
                Step::Stopped => panic!("stopped"),
            }
            assert!(
                asked - answered <= PENDING_CREATES_MAX,
                "{asked} asked, {answered} answered"
            );
        }
    }
}
