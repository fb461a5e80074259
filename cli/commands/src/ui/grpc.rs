//! Serves the page's JSON requests over gRPC. A store takes a client certificate as a login only there: its JSON API
//! refuses certificates that name a user.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use store_client::channel::{Connection, RESPONSE_BYTES_MAX};
use store_ctl::connect::target;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::auth_client::AuthClient;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::{AuthStatusRequest, AuthUserGetRequest, WatchRequest};
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};
use transport::tls::certificate::Certificate;

use super::{Body, full};

/// The user that the client certificate names; `None` if the store has no such user or needs no login.
pub(super) async fn certified_user(globals: &Globals) -> Option<String> {
    let chain = Certificate::from_file(globals.connection.cert.as_ref()?).ok()?;
    let name = chain.into_iter().next()?.common_name;
    let mut auth = AuthClient::new(store_ctl::connect::connect(globals).await.ok()?);
    // etcd 3.4 lacks this call, and some releases answer it only to root.
    let status = auth.auth_status(AuthStatusRequest {}).await;
    if status.is_ok_and(|status| !status.get_ref().enabled) {
        return None;
    }
    let user = auth.user_get(AuthUserGetRequest { name: name.clone() });
    user.await.ok().map(|_| name)
}

/// Sends a request to one member. Fails only if it was not sent. Without a `login`, a denial asks for one.
pub(super) async fn send(
    endpoint: &str,
    (path, body): (&str, &[u8]),
    (token, has_login): (Option<&HeaderValue>, bool),
    globals: &Globals,
) -> Result<Response<Body>, Failure> {
    let (_, mut options) = target(endpoint, globals)?;
    options.token = token
        .and_then(|token| token.to_str().ok())
        .map(str::to_owned);
    let connection = Connection::open(&options).await?;
    let (status, body) = match Box::pin(call(connection, path, body)).await {
        Ok(body) => (StatusCode::OK, body),
        Err(status) => {
            let status = match EtcdError::PermissionDenied.matches(status.message()) && !has_login {
                true => Status::invalid_argument("etcdserver: user name is empty"),
                false => status,
            };
            (http_status(&status), full(error(&status).to_string()))
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    Ok(response)
}

async fn call(connection: Connection, path: &str, body: &[u8]) -> Result<Body, Status> {
    macro_rules! unary {
        ($client:ident, $method:ident, $request:ident) => {{
            let mut client = $client::new(connection).max_decoding_message_size(RESPONSE_BYTES_MAX);
            let request: store_proto::etcdserverpb::$request = parse(body)?;
            reply(Box::pin(client.$method(request)).await?.get_ref())
        }};
    }
    match path {
        "/v3/auth/authenticate" => unary!(AuthClient, authenticate, AuthenticateRequest),
        "/v3/auth/role/get" => unary!(AuthClient, role_get, AuthRoleGetRequest),
        "/v3/auth/user/get" => unary!(AuthClient, user_get, AuthUserGetRequest),
        "/v3/cluster/member/list" => unary!(ClusterClient, member_list, MemberListRequest),
        "/v3/kv/range" => unary!(KvClient, range, RangeRequest),
        "/v3/kv/txn" => unary!(KvClient, txn, TxnRequest),
        "/v3/lease/leases" => unary!(LeaseClient, lease_leases, LeaseLeasesRequest),
        "/v3/lease/timetolive" => unary!(LeaseClient, lease_time_to_live, LeaseTimeToLiveRequest),
        "/v3/maintenance/alarm" => unary!(MaintenanceClient, alarm, AlarmRequest),
        "/v3/maintenance/status" => unary!(MaintenanceClient, status, StatusRequest),
        "/v3/watch" => watch(connection, body).await,
        _ => Err(Status::unimplemented(path)),
    }
}

/// The page sends one request per line, and reads one response per line.
async fn watch(connection: Connection, body: &[u8]) -> Result<Body, Status> {
    let lines = body
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty());
    let requests: Vec<WatchRequest> = lines.map(parse).collect::<Result<_, _>>()?;
    // Closing the request stream would end the watch.
    let requests = tokio_stream::iter(requests).chain(tokio_stream::pending());
    let mut client = WatchClient::new(connection).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let responses = client.watch(requests).await?.into_inner();
    let lines = responses.map(|response| {
        let line = match response {
            Ok(result) => json!({ "result": result }),
            Err(status) => json!({ "error": error(&status) }),
        };
        Ok(Frame::data(Bytes::from(format!("{line}\n"))))
    });
    Ok(StreamBody::new(lines).boxed_unsync())
}

fn parse<M: DeserializeOwned>(text: &[u8]) -> Result<M, Status> {
    serde_json::from_slice(text).map_err(|cause| Status::invalid_argument(cause.to_string()))
}

fn reply(message: &impl Serialize) -> Result<Body, Status> {
    let text = serde_json::to_vec(message).map_err(|cause| Status::internal(cause.to_string()))?;
    Ok(full(text))
}

fn error(status: &Status) -> Value {
    json!({ "message": status.message(), "http_code": http_status(status).as_u16() })
}

/// As in grpc-gateway.
fn http_status(status: &Status) -> StatusCode {
    match status.code() {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
