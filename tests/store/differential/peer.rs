//! A server under comparison: the process, the tokens its users hold, and its open watch streams.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use end_to_end::http;
use end_to_end::lines::Lines;
use end_to_end::store::{Store, StoreKind};
use prost::Message;
use serde::Serialize;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::{etcdserverpb as pb, v3electionpb as election};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use crate::store::differential::answer::Answer;
use crate::store::differential::operation::{self, Act, Operation};
use crate::store::differential::watches::Stream;

/// Longest that one request may take: many times either server's own timeout.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The watcher every stream begins with: an event of its key comes after all that was written before.
pub(crate) const GUARD: &[u8] = b"~guard";
/// More than any message here; only the servers limit the message size.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// A lease granted for less is waited for.
const SHORT_SECONDS: i64 = 10;
/// A body over HTTP/1 that has not come whole when the answer begins is read no further by Go's servers: they read 4 KiB at
/// once.
const REQUEST_BYTES_MAX: usize = 2 << 10;
/// Numbers of streams over JSON begin here; the generator's are below.
const FIRST_AS_JSON: usize = 100;
/// How often a state is looked at that is waited for.
const POLL: Duration = Duration::from_millis(2);

/// A connection, and on whose behalf.
#[derive(Clone)]
pub(crate) struct Caller {
    channel: Channel,
    address: SocketAddr,
    token: Option<String>,
}

impl Caller {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = self
            .token
            .as_deref()
            .and_then(|token| MetadataValue::try_from(token).ok())
        {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// One request, and its answer as it is.
    pub(crate) async fn raw<Q, A>(&self, path: &'static str, message: Q) -> Result<A, Status>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        client
            .ready()
            .await
            .map_err(|cause| Status::internal(format!("connection: {cause}")))?;
        let codec = tonic_prost::ProstCodec::<Q, A>::default();
        let call = client.unary(
            self.request(message),
            PathAndQuery::from_static(path),
            codec,
        );
        match tokio::time::timeout(TIMEOUT, call).await {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_) => panic!("{path}: no answer within {TIMEOUT:?}"),
        }
    }

    /// One request, one answer.
    pub(crate) async fn call<Q, A>(&self, path: &'static str, message: Q) -> Answer
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Serialize + Send + Sync + 'static,
    {
        Answer::of(self.raw::<Q, A>(path, message).await)
    }

    /// A request that both servers answer in any state.
    pub(crate) async fn must<Q, A>(&self, path: &'static str, message: Q) -> A
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let answer = self.raw(path, message).await;
        answer.unwrap_or_else(|status| panic!("{path}: {status}"))
    }

    /// Observes the leaders of an election from now on.
    pub(crate) async fn observe(
        &self,
        name: &'static str,
    ) -> Result<Streaming<election::LeaderResponse>, Status> {
        let mut client = election::election_client::ElectionClient::new(self.channel.clone());
        let request = self.request(election::LeaderRequest { name: name.into() });
        Ok(client.observe(request).await?.into_inner())
    }

    /// A request over the JSON gateway whose answer comes line by line.
    pub(crate) async fn lines(&self, path: &str, body: String) -> Result<Lines, String> {
        Lines::post(self.address, path, self.token.as_deref(), body).await
    }

    /// One request, one answer over the JSON gateway.
    pub(crate) async fn post(&self, path: &'static str, body: String) -> Answer {
        let address = self.address;
        let token = self.token.as_deref();
        let token = token.map(|token| format!("Authorization: {token}\r\n"));
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{}Content-Length: {}\r\n\r\n{body}",
            token.unwrap_or_default(),
            body.len()
        );
        let asked = tokio::task::spawn_blocking(move || http::request(address, &request));
        match asked.await.unwrap_or_else(|cause| panic!("{cause}")) {
            Ok(response) => Answer::of_json(&response),
            Err(cause) => panic!("{path}: {cause}"),
        }
    }
}

/// One of the two.
pub(crate) struct Peer {
    store: Store,
    channel: Channel,
    tokens: BTreeMap<&'static str, String>,
    streams: BTreeMap<usize, Stream>,
}

impl Peer {
    /// A server on new data.
    pub(crate) async fn start(store_kind: StoreKind) -> Self {
        let mut store = Store::prepare(store_kind.clone()).with_option("--bcrypt-cost=4");
        if let StoreKind::Muster(_) = store_kind {
            // By default, muster bounds its history and etcd does not.
            store = store.with_option("--auto-compaction-retention=0");
        }
        store.restart();
        let channel = Channel::from_shared(store.endpoint())
            .unwrap_or_else(|cause| panic!("{cause}"))
            .connect()
            .await
            .unwrap_or_else(|cause| panic!("connect to {}: {cause}", store.endpoint()));
        Self {
            store,
            channel,
            tokens: BTreeMap::new(),
            streams: BTreeMap::new(),
        }
    }

    fn caller(&self, user: Option<&str>) -> Caller {
        Caller {
            channel: self.channel.clone(),
            address: ([127, 0, 0, 1], self.store.port()).into(),
            token: user.and_then(|user| self.tokens.get(user).cloned()),
        }
    }

    /// Takes one step and returns its result.
    pub(crate) async fn take(&mut self, operation: Operation) -> Answer {
        let caller = self.caller(operation.user);
        if matches!(operation.act, Act::MemberRemove(_) | Act::MemberUpdate(_)) {
            self.settle().await;
        }
        if (operation.over_json || matches!(operation.act, Act::Json { .. }))
            && let Some(answer) = operation::over_json(&caller, &operation.act).await
        {
            return answer;
        }
        match operation.act {
            Act::Login { name, password } => self.login(name, password).await,
            Act::KeepAlive(lease) => keep_alive(&caller, lease).await,
            Act::Watch { stream, request } => {
                match in_json(&request).filter(|_| operation.over_json) {
                    Some(create) => self.watch_as_json(&caller, create).await,
                    None => self.watch(&caller, stream, request).await,
                }
                Answer::Success(serde_json::Value::Null)
            }
            Act::Contest(contest) => contest.play(&caller).await,
            Act::Expire(lease) => expired(&caller, lease).await,
            act => operation::unary(&caller, act)
                .await
                .unwrap_or_else(|| panic!("a step without a way to take it")),
        }
    }

    /// etcd drops a change of members while its raft has not noted the one before as applied. After any other entry of its log,
    /// it has. Listing the alarms makes such an entry and changes nothing, so the answer does not matter.
    async fn settle(&self) {
        let list = Act::Alarm(pb::AlarmRequest::default());
        operation::unary(&self.caller(None), list).await;
    }

    async fn login(&mut self, name: &'static str, password: &str) -> Answer {
        let request = pb::AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let result: Result<pb::AuthenticateResponse, Status> = self
            .caller(None)
            .raw("/etcdserverpb.Auth/Authenticate", request)
            .await;
        if let Ok(response) = &result {
            self.tokens.insert(name, response.token.clone());
        }
        Answer::of(result)
    }

    /// A stream of its own, as lines of JSON: the body contains all requests, so that nothing can be added later.
    async fn watch_as_json(&mut self, caller: &Caller, create: String) {
        let number = FIRST_AS_JSON + self.streams.len();
        let body = in_json(&RequestUnion::CreateRequest(guard())).unwrap_or_default() + &create;
        let caller = caller.clone();
        let stream = Stream::open_as_json(async move { caller.lines("/v3/watch", body).await });
        settled("a watch stream over JSON", async || {
            stream
                .created()
                .is_none_or(|created| created == 2)
                .then_some(())
        })
        .await;
        self.streams.insert(number, stream);
    }

    async fn watch(&mut self, caller: &Caller, number: usize, request: RequestUnion) {
        let stream = self.streams.entry(number).or_insert_with(|| {
            let caller = caller.clone();
            let stream = Stream::open(async move |requests| {
                let mut client = pb::watch_client::WatchClient::new(caller.channel.clone())
                    .max_decoding_message_size(MESSAGE_BYTES_MAX);
                client.watch(caller.request(requests)).await
            });
            stream.send(RequestUnion::CreateRequest(guard()));
            stream
        });
        let creates = matches!(request, RequestUnion::CreateRequest(_));
        let answered = async |count: usize| {
            settled("an answer on a watch stream", async || {
                stream
                    .created()
                    .is_none_or(|created| created >= count)
                    .then_some(())
            })
            .await;
        };
        answered(1).await;
        let before = stream.created();
        // Until the cancel is answered, it may or may not receive the next write.
        let ends = match &request {
            RequestUnion::CancelRequest(cancel) if stream.has(cancel.watch_id) => {
                Some(cancel.watch_id)
            }
            _ => None,
        };
        stream.send(request);
        if let Some(id) = ends {
            settled("an answer to a cancel", async || {
                (!stream.has(id)).then_some(())
            })
            .await;
        }
        if let (true, Some(before)) = (creates, before) {
            answered(before + 1).await;
        }
    }

    /// The open streams.
    pub(crate) fn streams(&self) -> &BTreeMap<usize, Stream> {
        &self.streams
    }

    /// Takes away all that a sequence may have left. True when nothing is.
    pub(crate) async fn clear(&mut self, root_password: &'static str) -> Result<i64, Status> {
        self.streams.clear();
        let _ = self.login("root", root_password).await;
        let root = self.caller(Some("root"));
        let _ = root
            .raw::<_, pb::AuthDisableResponse>(
                "/etcdserverpb.Auth/AuthDisable",
                pb::AuthDisableRequest {},
            )
            .await;
        self.tokens.clear();
        let anonymous = self.caller(None);
        let users: pb::AuthUserListResponse = anonymous
            .raw("/etcdserverpb.Auth/UserList", pb::AuthUserListRequest {})
            .await?;
        for name in users.users {
            let delete = pb::AuthUserDeleteRequest { name };
            let _: pb::AuthUserDeleteResponse = anonymous
                .raw("/etcdserverpb.Auth/UserDelete", delete)
                .await?;
        }
        let roles: pb::AuthRoleListResponse = anonymous
            .raw("/etcdserverpb.Auth/RoleList", pb::AuthRoleListRequest {})
            .await?;
        for role in roles.roles {
            let delete = pb::AuthRoleDeleteRequest { role };
            let _: pb::AuthRoleDeleteResponse = anonymous
                .raw("/etcdserverpb.Auth/RoleDelete", delete)
                .await?;
        }
        let everything = pb::DeleteRangeRequest {
            key: (&[0u8][..]).into(),
            range_end: (&[0u8][..]).into(),
            ..Default::default()
        };
        let deleted: pb::DeleteRangeResponse = anonymous
            .raw("/etcdserverpb.KV/DeleteRange", everything)
            .await?;
        let leases: pb::LeaseLeasesResponse = anonymous
            .raw("/etcdserverpb.Lease/LeaseLeases", pb::LeaseLeasesRequest {})
            .await?;
        for lease in leases.leases {
            let revoke = pb::LeaseRevokeRequest { id: lease.id };
            let _: pb::LeaseRevokeResponse = anonymous
                .raw("/etcdserverpb.Lease/LeaseRevoke", revoke)
                .await?;
        }
        Ok(deleted.header.map_or(0, |header| header.revision))
    }
}

/// The watcher every stream begins with.
fn guard() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: GUARD.into(),
        ..Default::default()
    }
}

/// The watch request as JSON, unless it is too long or JSON cannot express it: a choice no version of the protocol has.
fn in_json(request: &RequestUnion) -> Option<String> {
    let creates = matches!(request, RequestUnion::CreateRequest(_));
    let request = pb::WatchRequest {
        request_union: creates.then(|| request.clone()),
    };
    let text = serde_json::to_string(&request).ok()?;
    (creates && text.len() < REQUEST_BYTES_MAX).then_some(text)
}

/// Looks until there is something.
pub(crate) async fn settled<T>(what: &str, look: impl AsyncFn() -> Option<T>) -> T {
    let looked = async {
        loop {
            if let Some(seen) = look().await {
                return seen;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, looked)
        .await
        .unwrap_or_else(|_| panic!("waited {TIMEOUT:?} for {what}"))
}

async fn keep_alive(caller: &Caller, lease: i64) -> Answer {
    let mut client = pb::lease_client::LeaseClient::new(caller.channel.clone());
    let once = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: lease }]);
    let result = async {
        let mut answers = client
            .lease_keep_alive(caller.request(once))
            .await?
            .into_inner();
        answers
            .message()
            .await?
            .ok_or_else(|| Status::ok("closed without an answer"))
    };
    Answer::of(result.await)
}

async fn expired(caller: &Caller, lease: i64) -> Answer {
    let look = async {
        loop {
            let request = pb::LeaseTimeToLiveRequest {
                id: lease,
                ..Default::default()
            };
            let result: Result<pb::LeaseTimeToLiveResponse, Status> = caller
                .raw("/etcdserverpb.Lease/LeaseTimeToLive", request)
                .await;
            match result {
                // One granted for long was there before, and stays.
                Ok(response) if response.ttl >= 0 && response.granted_ttl < SHORT_SECONDS => {
                    tokio::time::sleep(POLL * 10).await;
                }
                result => return Answer::of(result),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, look)
        .await
        .unwrap_or_else(|_| panic!("lease {lease} does not end"))
}
