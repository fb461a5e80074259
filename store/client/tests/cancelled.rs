//! The store cancels a watch because the client was too slow or to shed load. The events until the next watch exists are delivered
//! once and in order, and nothing is read again.

#![allow(clippy::unwrap_used, reason = "a test's own helpers")]

use std::ops::Range;
use std::pin::Pin;

use end_to_end::store::{Store, StoreKind};
use store_client::connect::Options;
use store_client::endpoint::Endpoint;
use store_client::mirror::{Event, Feed, FeedOptions, KeyRange};
use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::kv_server::{Kv, KvServer};
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_server::{Watch, WatchServer};
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio_stream::wrappers::{BroadcastStream, TcpListenerStream};
use tokio_stream::{Stream, StreamExt};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Forwards reads and watches to a store, and cancels watches on demand as the store would.
#[derive(Clone)]
struct Front {
    store: Channel,
    /// The cancel reason to send to watchers instead of further events.
    cancel: broadcast::Sender<&'static str>,
}

#[tonic::async_trait]
impl Watch for Front {
    type WatchStream = Answers<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let cancelled = BroadcastStream::new(self.cancel.subscribe());
        let cancelled = cancelled.filter_map(Result::ok).map(|reason| {
            Ok(pb::WatchResponse {
                header: Some(pb::ResponseHeader::default()),
                watch_id: 1,
                canceled: true,
                cancel_reason: reason.to_owned(),
                ..pb::WatchResponse::default()
            })
        });
        let requests = request.into_inner().map_while(Result::ok);
        let responses = WatchClient::new(self.store.clone()).watch(requests).await?;
        // The client of a cancelled watch stays on the stream and receives no more events for this watch.
        let mut ended = false;
        let answers = responses
            .into_inner()
            .merge(cancelled)
            .filter(move |answer| {
                let was_ended = ended;
                ended |= matches!(answer, Ok(answer) if answer.canceled);
                !was_ended
            });
        Ok(Response::new(Box::pin(answers)))
    }
}

#[tonic::async_trait]
impl Kv for Front {
    type RangeStreamStream = Answers<pb::RangeStreamResponse>;

    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        KvClient::new(self.store.clone()).range(request).await
    }

    async fn put(&self, _: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Err(Status::unimplemented("a mirror only reads"))
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Err(Status::unimplemented("a mirror only reads"))
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Err(Status::unimplemented("a mirror only reads"))
    }

    async fn compact(
        &self,
        _: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        Err(Status::unimplemented("a mirror only reads"))
    }

    async fn range_stream(
        &self,
        _: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("a mirror only reads"))
    }
}

/// Puts a new key for each number.
async fn put(store: &Channel, numbers: Range<u64>) {
    for number in numbers {
        let put = pb::PutRequest {
            key: format!("/{number}").into(),
            value: number.to_string().into(),
            ..pb::PutRequest::default()
        };
        KvClient::new(store.clone()).put(put).await.unwrap();
    }
}

/// Waits until these are delivered, each once and in order.
async fn expect_events(feed: &mut Feed, mut numbers: Range<u64>) {
    while !numbers.is_empty() {
        let Some(Event::Advanced { mut changes, .. }) = feed.next().await else {
            panic!("keys were read again, or the feed has ended, before {numbers:?}");
        };
        changes.sort_by_key(|change| change.after.as_ref().map(|after| after.mod_revision));
        for change in changes {
            let number = numbers.next().map(|number| number.to_string().into());
            assert_eq!(change.after.map(|after| after.value), number);
        }
    }
}

#[tokio::test]
async fn a_watch_that_was_cancelled_goes_on_where_it_ended() {
    const TIMES: u64 = 5;
    let store = Store::start(StoreKind::Etcd);
    let channel = Channel::from_shared(store.endpoint()).unwrap();
    let front = Front {
        store: channel.connect().await.unwrap(),
        cancel: broadcast::channel(1).0,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = tonic::transport::Server::builder()
        .add_service(KvServer::new(front.clone()))
        .add_service(WatchServer::new(front.clone()))
        .serve_with_incoming(TcpListenerStream::new(listener));
    tokio::spawn(server);
    let mut feed = Feed::start(FeedOptions {
        connect: Options::new(vec![Endpoint::parse(&address).unwrap()]),
        ranges: vec![KeyRange::tree("/")],
        seed: 1,
    });
    assert!(matches!(feed.next().await, Some(Event::Listed { .. })));
    for time in 0..TIMES {
        let first = time * 100;
        put(&front.store, first..first + 10).await;
        expect_events(&mut feed, first..first + 10).await;
        put(&front.store, first + 10..first + 20).await;
        assert_eq!(
            front.cancel.send("too slow").unwrap(),
            1,
            "number of watchers"
        );
        put(&front.store, first + 20..first + 100).await;
        expect_events(&mut feed, first + 10..first + 100).await;
    }
    assert_eq!(feed.status().borrow().stats.resumes, TIMES);
}
