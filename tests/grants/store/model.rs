//! Random calls through the sockets of random grants, against a model that judges each key by itself.
//! Every key outside the readable ones holds a secret, and no response may show it or depend on it.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    self as pb, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
};
use store_proto::mvccpb::KeyValue;
use store_proto::v3electionpb::{self as election, election_client::ElectionClient};
use store_proto::v3lockpb::{self as lock, lock_client::LockClient};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{endpoint, single};

const PREFIXES: [&str; 6] = ["/", "/a/", "/a/b/", "/b/", "a/", "/muster/"];
const KEYS: [&str; 20] = [
    "\0",
    "/",
    "/a",
    "/a-x",
    "/a/",
    "/a/1",
    "/a/b/",
    "/a/b/1",
    "/a/b0",
    "/a0",
    "/b/",
    "/b/1",
    "/b0",
    "/muster/certificates/x",
    "/muster/fleet/invitations/x",
    "/services/web/x",
    "0",
    "a/1",
    "a0",
    "health",
];
const SECRET: &str = "secret";

struct Model {
    random: StdRng,
    read: &'static str,
    write: &'static str,
    /// The grant's lease, and the operator's.
    leases: [i64; 2],
    /// Whether the last request names only single keys and leases that the grant has.
    is_plain: bool,
}

impl Model {
    fn may_read(&self, key: &[u8]) -> bool {
        [self.read, self.write]
            .iter()
            .any(|prefix| key.starts_with(prefix.as_bytes()))
            && !key.starts_with(b"/muster/")
    }

    fn may_write(&self, key: &[u8]) -> bool {
        key.starts_with(self.write.as_bytes())
            && !key.starts_with(b"/muster/")
            && !key.starts_with(b"/services/")
    }

    /// Mostly an allowed one, so that many requests have exactly one that is not.
    fn key(&mut self, is_allowed: fn(&Self, &[u8]) -> bool) -> Bytes {
        let is_any = self.random.random_bool(0.25);
        let some = Vec::from_iter(
            KEYS.iter()
                .filter(|key| is_any || is_allowed(self, key.as_bytes())),
        );
        let key = some.choose(&mut self.random).unwrap().as_bytes();
        self.is_plain &= is_allowed(self, key);
        key.into()
    }

    fn end(&mut self) -> Bytes {
        let end = KEYS
            .choose(&mut self.random)
            .filter(|_| self.random.random_bool(0.4));
        self.is_plain &= end.is_none();
        end.copied().unwrap_or_default().into()
    }

    fn lease(&mut self) -> i64 {
        let lease = *[0, 0, self.leases[0], self.leases[1]]
            .choose(&mut self.random)
            .unwrap();
        self.is_plain &= lease != self.leases[1];
        lease
    }

    fn request(&mut self, depth: u32) -> Request {
        match self.random.random_range(0..3 + depth) {
            0 => Request::RequestRange(pb::RangeRequest {
                key: self.key(Self::may_read),
                range_end: self.end(),
                ..Default::default()
            }),
            1 => Request::RequestPut(pb::PutRequest {
                key: self.key(Self::may_write),
                value: "own".into(),
                lease: self.lease(),
                prev_kv: true,
                ..Default::default()
            }),
            2 => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: self.key(Self::may_write),
                range_end: self.end(),
                prev_kv: true,
            }),
            _ => {
                // It holds only if it has looked at a secret.
                let compare = pb::Compare {
                    key: self.key(Self::may_read),
                    range_end: self.end(),
                    target: pb::compare::CompareTarget::Value.into(),
                    target_union: Some(pb::compare::TargetUnion::Value(SECRET.into())),
                    ..Default::default()
                };
                let [then, otherwise] = [(); 2].map(|()| pb::RequestOp {
                    request: Some(self.request(depth - 1)),
                });
                Request::RequestTxn(ops::txn([compare], [then], [otherwise]))
            }
        }
    }

    /// Returns the response as text.
    async fn call(&mut self, channel: Channel, start_revision: i64) -> Result<String, Status> {
        self.is_plain = true;
        let mut kv = KvClient::new(channel.clone());
        match self.random.random_range(0..10) {
            0 => self.watch(channel, start_revision).await,
            1 => self.use_lease(channel).await,
            2 => self.elect(channel).await,
            _ => match self.request(3) {
                Request::RequestRange(one) => kv.range(one).await.map(text),
                Request::RequestPut(one) => kv.put(one).await.map(text),
                Request::RequestDeleteRange(one) => kv.delete_range(one).await.map(text),
                Request::RequestTxn(one) => kv.txn(one).await.map(text),
            },
        }
    }

    /// All keys were written at `start_revision`, so the first events show what the watch covers.
    async fn watch(&mut self, channel: Channel, start_revision: i64) -> Result<String, Status> {
        let create = pb::WatchCreateRequest {
            key: self.key(Self::may_read),
            range_end: self.end(),
            prev_kv: true,
            start_revision,
            ..Default::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let requests =
            futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
        let mut responses = WatchClient::new(channel)
            .watch(requests)
            .await?
            .into_inner();
        match responses.message().await?.unwrap() {
            created if created.canceled => Err(Status::permission_denied(created.cancel_reason)),
            _ => responses.message().await.map(text),
        }
    }

    async fn use_lease(&mut self, channel: Channel) -> Result<String, Status> {
        let (mut client, [own, id]) = (LeaseClient::new(channel), self.leases);
        let listed = client
            .lease_leases(pb::LeaseLeasesRequest {})
            .await?
            .into_inner()
            .leases;
        assert!(
            listed.contains(&pb::LeaseStatus { id: own })
                && !listed.contains(&pb::LeaseStatus { id })
        );
        assert_eq!(
            client
                .lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true })
                .await?
                .into_inner()
                .ttl,
            -1
        );
        let renewal = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let renewed = async {
            client
                .lease_keep_alive(renewal)
                .await?
                .into_inner()
                .message()
                .await
        }
        .await;
        assert_eq!(renewed.unwrap_err().code(), Code::PermissionDenied);
        self.is_plain = false;
        client
            .lease_revoke(pb::LeaseRevokeRequest { id })
            .await
            .map(text)
    }

    async fn elect(&mut self, channel: Channel) -> Result<String, Status> {
        let (mut locks, mut elections) = (
            LockClient::new(channel.clone()),
            ElectionClient::new(channel),
        );
        let (key, lease) = (self.key(Self::may_write), self.lease());
        // A name that nobody holds, so the call does not wait.
        let name =
            Bytes::from([&key, format!("/{}", self.random.random::<u32>()).as_bytes()].concat());
        let leader = Some(election::LeaderKey {
            key: key.clone(),
            rev: 2,
            lease,
            name: name.clone(),
        });
        match self.random.random_range(0..6) {
            0 => locks
                .lock(lock::LockRequest { name, lease })
                .await
                .map(text),
            1 => locks.unlock(lock::UnlockRequest { key }).await.map(text),
            2 => elections
                .campaign(election::CampaignRequest {
                    name,
                    lease,
                    value: "own".into(),
                })
                .await
                .map(text),
            3 => elections
                .proclaim(election::ProclaimRequest {
                    leader,
                    value: "own".into(),
                })
                .await
                .map(text),
            4 => elections
                .resign(election::ResignRequest { leader })
                .await
                .map(text),
            _ => elections
                .leader(election::LeaderRequest { name: key })
                .await
                .map(text),
        }
    }

    /// The keys that the grant must not change, and the keys on the operator's lease.
    async fn outside(&self, operator: &mut KvClient<Channel>) -> BTreeMap<Bytes, KeyValue> {
        let mut all = operator
            .range(ops::read(&KeyRange::prefix(b"")))
            .await
            .unwrap()
            .into_inner()
            .kvs;
        all.retain(|one| {
            (!self.may_write(&one.key) || one.lease == self.leases[1])
                && !one.key.starts_with(b"/muster/grants/usage/")
        });
        all.into_iter().map(|one| (one.key.clone(), one)).collect()
    }
}

fn text(response: impl std::fmt::Debug) -> String {
    format!("{response:?}")
}

async fn connect(endpoint: String) -> Channel {
    tonic::transport::Endpoint::from_shared(endpoint)
        .unwrap()
        .connect()
        .await
        .unwrap()
}

async fn new_lease(channel: &Channel) -> i64 {
    let granted = LeaseClient::new(channel.clone())
        .lease_grant(pb::LeaseGrantRequest { ttl: 3600, id: 0 })
        .await;
    granted.unwrap().into_inner().id
}

#[tokio::test]
async fn no_call_reads_or_changes_anything_outside_its_grant() {
    let mut allowed = 0;
    for seed in 0..12 {
        let (host, mut random) = (single(), StdRng::seed_from_u64(seed));
        let [read, write] =
            [&PREFIXES[..], &PREFIXES[..5]].map(|some| *some.choose(&mut random).unwrap());
        let channel = connect(host.endpoint.clone()).await;
        let (mut operator, foreign) = (KvClient::new(channel.clone()), new_lease(&channel).await);
        let mut model = Model {
            random,
            read,
            write,
            leases: [0, foreign],
            is_plain: true,
        };
        let puts = KEYS.map(|key| {
            let value = if model.may_read(key.as_bytes()) {
                "open"
            } else {
                SECRET
            };
            ops::put(
                key,
                value,
                if model.may_write(key.as_bytes()) {
                    0
                } else {
                    foreign
                },
            )
        });
        let start = ops::revision_of(
            operator
                .txn(ops::txn([], puts, []))
                .await
                .unwrap()
                .get_ref(),
        );
        assert_eq!(start, 2, "the leaders' keys name this revision");
        host.put(
            "/muster/grants/rights/g",
            &serde_json::json!({"version": 1, "read": [read], "write": [write]}).to_string(),
        );
        let granted = connect(endpoint(&host, "g")).await;
        model.leases[0] = new_lease(&granted).await;
        let before = model.outside(&mut operator).await;
        for step in 0..200 {
            let result = Box::pin(model.call(granted.clone(), start)).await;
            let case = format!("seed {seed}, step {step}, read {read}, write {write}: {result:?}");
            assert!(
                !case.contains(SECRET) && !case.contains("succeeded: true"),
                "{case}"
            );
            allowed += usize::from(result.is_ok());
            assert!(
                !(model.is_plain && result.is_err_and(|one| one.code() == Code::PermissionDenied)),
                "{case}"
            );
            assert_eq!(model.outside(&mut operator).await, before, "{case}");
        }
    }
    assert!(
        (600..1800).contains(&allowed),
        "{allowed} of 2400 calls were allowed"
    );
}

/// The methods come from the protocol's files, so a new one is covered too.
#[tokio::test]
async fn a_method_without_a_rule_is_refused() {
    const WITH_RULE: &str = "Range RangeStream Put DeleteRange Txn Watch LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases Alarm Status";
    let host = single();
    super::run(&host, "grant add g --write /").unwrap();
    let mut client = tonic::client::Grpc::new(connect(endpoint(&host, "g")).await);
    let (mut service, mut refused) = ("", 0);
    for line in include_str!("../../../store/proto/proto/rpc.proto")
        .lines()
        .chain(["rpc Unknown("])
    {
        match Vec::from_iter(line.trim().split([' ', '(']))[..] {
            ["service", name, ..] => service = name,
            ["rpc", name, ..] if !WITH_RULE.split(' ').any(|one| one == name) => {
                client.ready().await.unwrap();
                let path = format!("/etcdserverpb.{service}/{name}").parse().unwrap();
                let result = client
                    .unary(
                        tonic::Request::new(()),
                        path,
                        tonic_prost::ProstCodec::<(), ()>::default(),
                    )
                    .await;
                assert_eq!(result.unwrap_err().code(), Code::PermissionDenied, "{name}");
                refused += 1;
            }
            _ => {}
        }
    }
    assert!(refused >= 30, "{refused}");
}
