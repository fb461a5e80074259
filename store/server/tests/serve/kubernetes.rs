//! The requests of the Kubernetes API server to its store, call by call, as its etcd3 storage does. Played to an official etcd as
//! well, so that nothing is expected here that is not so there.

use end_to_end::store::{Store, StoreKind};
use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::request_op::Request as Op;
use store_proto::etcdserverpb::response_op::Response as Done;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use crate::running::{bytes, refusal, start};

const PODS: &str = "/registry/pods/";
/// Behind all of them.
const PODS_END: &str = "/registry/pods0";
/// The key over which API servers agree which of them compacts.
const COMPACT_KEY: &str = "compact_rev_key";

/// An API server's connection.
struct Storage(Channel);

impl Storage {
    /// It wants an error rather than a wait when there is no leader.
    fn asks<M>(message: M) -> Request<M> {
        let mut request = Request::new(message);
        let yes = MetadataValue::from_static("true");
        request.metadata_mut().insert("hasleader", yes);
        request
    }

    async fn txn(&self, compare: pb::Compare, success: Op, failure: Op) -> pb::TxnResponse {
        let op = |request| {
            vec![pb::RequestOp {
                request: Some(request),
            }]
        };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: op(success),
            failure: op(failure),
        };
        let mut kv = KvClient::new(self.0.clone());
        kv.txn(Self::asks(txn)).await.unwrap().into_inner()
    }

    /// Writes a key only if it is unchanged since it was read; otherwise returns the current pair. Revision 0 means that the key
    /// must not exist.
    async fn write(
        &self,
        name: &str,
        value: &str,
        seen: i64,
    ) -> Result<i64, Option<pb::RangeResponse>> {
        let key = format!("{PODS}{name}");
        let put = Op::RequestPut(pb::PutRequest {
            key: bytes(&key),
            value: bytes(value),
            ..Default::default()
        });
        let answer = self.txn(modified(&key, seen), put, get(&key)).await;
        match answer.succeeded {
            true => Ok(answer.header.unwrap().revision),
            false => Err(range(answer)),
        }
    }

    async fn list(
        &self,
        from: &str,
        limit: i64,
        revision: i64,
    ) -> Result<pb::RangeResponse, String> {
        let page = pb::RangeRequest {
            key: bytes(from),
            range_end: bytes(PODS_END),
            limit,
            revision,
            ..Default::default()
        };
        let answer = KvClient::new(self.0.clone()).range(Self::asks(page)).await;
        match answer {
            Ok(page) => Ok(page.into_inner()),
            Err(status) => Err(refusal::<()>(Err(status))),
        }
    }

    /// One round of the loop that compacts: the server that advances the key compacts, with the revision of a round before.
    async fn compact(&self, round: i64, revision: i64) -> (i64, i64) {
        let compare = pb::Compare {
            key: bytes(COMPACT_KEY),
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            target_union: Some(TargetUnion::Version(round)),
            ..Default::default()
        };
        let put = Op::RequestPut(pb::PutRequest {
            key: bytes(COMPACT_KEY),
            value: bytes(&revision.to_string()),
            ..Default::default()
        });
        let answer = self.txn(compare, put, get(COMPACT_KEY)).await;
        let now = answer.header.unwrap().revision;
        if !answer.succeeded {
            return (range(answer).unwrap().kvs[0].version, now);
        }
        if revision > 0 {
            let compact = pb::CompactionRequest {
                revision,
                physical: false,
            };
            let mut kv = KvClient::new(self.0.clone());
            kv.compact(Self::asks(compact)).await.unwrap();
        }
        (round + 1, now)
    }

    async fn watch(
        &self,
        after: i64,
    ) -> (
        mpsc::UnboundedSender<pb::WatchRequest>,
        Streaming<pb::WatchResponse>,
    ) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let create = pb::WatchCreateRequest {
            key: bytes(PODS),
            range_end: bytes(PODS_END),
            start_revision: after + 1,
            prev_kv: true,
            progress_notify: true,
            ..Default::default()
        };
        let create = RequestUnion::CreateRequest(create);
        let request_union = Some(create);
        requests.send(pb::WatchRequest { request_union }).unwrap();
        let mut client = WatchClient::new(self.0.clone());
        let answers = client.watch(Self::asks(UnboundedReceiverStream::new(receiver)));
        let mut answers = answers.await.unwrap().into_inner();
        assert!(answers.message().await.unwrap().unwrap().created);
        (requests, answers)
    }
}

fn modified(key: &str, at: i64) -> pb::Compare {
    pb::Compare {
        key: bytes(key),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(at)),
        ..Default::default()
    }
}

fn get(key: &str) -> Op {
    Op::RequestRange(pb::RangeRequest {
        key: bytes(key),
        ..Default::default()
    })
}

/// The result of the only operation of a transaction, a range.
fn range(answer: pb::TxnResponse) -> Option<pb::RangeResponse> {
    match answer.responses.into_iter().next()?.response? {
        Done::ResponseRange(range) => Some(range),
        _ => None,
    }
}

/// Whether a store of that version is asked for progress: as the API server reads it.
fn supports_progress(version: &str) -> bool {
    let numbers: Vec<u32> = version
        .split('.')
        .map(|part| part.parse().unwrap())
        .collect();
    match numbers[..] {
        [3, 4, patch] => patch >= 31,
        [major, minor, patch] => (major, minor, patch) >= (3, 5, 13),
        _ => panic!("{version}"),
    }
}

async fn play(channel: Channel) {
    let storage = Storage(channel);
    writes_as_seen(&storage).await;
    let seen = lists_in_pages(&storage).await;
    let now = watches_on(&storage, seen).await;
    compacts_in_turn(&storage, seen, now).await;
    lets_events_go_together(&storage).await;
}

/// A key is created once, then updated and deleted only at the revision last read.
async fn writes_as_seen(storage: &Storage) {
    let first = storage.write("a", "1", 0).await.unwrap();
    let there = storage.write("a", "2", 0).await.unwrap_err().unwrap();
    assert_eq!(
        (there.kvs[0].mod_revision, &there.kvs[0].value[..]),
        (first, &b"1"[..])
    );
    let second = storage.write("a", "2", first).await.unwrap();
    assert_eq!(second, first + 1);
    let gone = storage
        .write("none", "1", second)
        .await
        .unwrap_err()
        .unwrap();
    assert!(gone.kvs.is_empty(), "{gone:?}");
    for name in ["b", "c", "d", "e"] {
        storage.write(name, "1", 0).await.unwrap();
    }
}

/// A list in pages of one revision, despite concurrent writes; returns that revision.
async fn lists_in_pages(storage: &Storage) -> i64 {
    let page = storage.list(PODS, 2, 0).await.unwrap();
    let seen = page.header.unwrap().revision;
    assert_eq!((page.kvs.len(), page.count, page.more), (2, 5, true));
    storage.write("bb", "1", 0).await.unwrap();
    let mut from = format!("{PODS}b\0");
    let mut names = Vec::new();
    loop {
        let page = storage.list(&from, 2, seen).await.unwrap();
        assert!(page.header.unwrap().revision > seen);
        let keys = page
            .kvs
            .iter()
            .map(|kv| String::from_utf8(kv.key.to_vec()).unwrap());
        names.extend(keys);
        if !page.more {
            break;
        }
        from = format!("{}\0", names[names.len() - 1]);
    }
    assert_eq!(names, ["c", "d", "e"].map(|name| format!("{PODS}{name}")));
    seen
}

/// A watch from where the list ended: the previous pair of each change, and progress on demand; returns the last revision.
async fn watches_on(storage: &Storage, seen: i64) -> i64 {
    let (requests, mut answers) = storage.watch(seen).await;
    let key = format!("{PODS}c");
    let last = storage.list(&key, 1, 0).await.unwrap().kvs.remove(0);
    let delete = Op::RequestDeleteRange(pb::DeleteRangeRequest {
        key: bytes(&key),
        ..Default::default()
    });
    let deleted = storage
        .txn(modified(&key, last.mod_revision), delete, get(&key))
        .await;
    assert!(deleted.succeeded);
    let now = deleted.header.unwrap().revision;
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(answers.message().await.unwrap().unwrap().events);
    }
    let created = events[0].kv.as_ref().unwrap();
    assert_eq!(created.create_revision, created.mod_revision);
    assert_eq!(events[1].kv.as_ref().unwrap().mod_revision, now);
    assert_eq!(events[1].prev_kv.as_ref(), Some(&last));
    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    let request_union = Some(progress);
    requests.send(pb::WatchRequest { request_union }).unwrap();
    let response = answers.message().await.unwrap().unwrap();
    assert!(
        response.events.is_empty() && !response.created && !response.canceled,
        "{response:?}"
    );
    assert_eq!(response.header.unwrap().revision, now);
    now
}

/// Two API servers compact; one does it each time, and both know the round.
async fn compacts_in_turn(storage: &Storage, seen: i64, now: i64) {
    let bootstrap = storage.compact(0, 0).await;
    assert_eq!(bootstrap, (1, now + 1));
    assert_eq!(storage.compact(0, 0).await, bootstrap);
    let (round, _) = storage.compact(1, bootstrap.1).await;
    assert_eq!((round, storage.compact(1, bootstrap.1).await.0), (2, 2));
    let expired = storage.list(PODS, 2, seen).await.unwrap_err();
    assert_eq!(
        expired,
        "OutOfRange: etcdserver: mvcc: required revision has been compacted"
    );
    let early = storage.list(PODS, 2, now + 99).await.unwrap_err();
    assert_eq!(
        early,
        "OutOfRange: etcdserver: mvcc: required revision is a future revision"
    );
    let (_requests, mut answers) = storage.watch(seen).await;
    let canceled = answers.message().await.unwrap().unwrap();
    assert!(canceled.canceled);
    assert_eq!(canceled.compact_revision, bootstrap.1);
}

/// Events share a lease, and go with it in one revision.
async fn lets_events_go_together(storage: &Storage) {
    let mut leases = LeaseClient::new(storage.0.clone());
    let lease = pb::LeaseGrantRequest { ttl: 3660, id: 0 };
    let lease = leases.lease_grant(lease).await.unwrap().into_inner().id;
    let mut kv = KvClient::new(storage.0.clone());
    for name in ["x", "y", "z"] {
        let put = pb::PutRequest {
            key: bytes(&format!("/registry/events/{name}")),
            lease,
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    let before = storage
        .list(PODS, 1, 0)
        .await
        .unwrap()
        .header
        .unwrap()
        .revision;
    let revoke = pb::LeaseRevokeRequest { id: lease };
    let revoked = leases.lease_revoke(revoke).await.unwrap().into_inner();
    assert_eq!(revoked.header.unwrap().revision, before + 1);
}

async fn version(channel: Channel) -> String {
    let mut maintenance = MaintenanceClient::new(channel);
    let status = maintenance.status(pb::StatusRequest {}).await.unwrap();
    status.into_inner().version
}

#[tokio::test]
async fn kubernetes_storage_requests_work_on_muster() {
    let muster = start().await;
    assert!(supports_progress(&version(muster.channel.clone()).await));
    play(muster.channel.clone()).await;
}

#[tokio::test]
async fn kubernetes_storage_requests_work_on_etcd() {
    let etcd = Store::start(StoreKind::Etcd);
    let channel = Channel::from_shared(etcd.endpoint()).unwrap();
    let channel = channel.connect().await.unwrap();
    // 3.5.1 is too early for it.
    assert!(!supports_progress(&version(channel.clone()).await));
    play(channel).await;
}
