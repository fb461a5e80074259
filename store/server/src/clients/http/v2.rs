//! The etcd v2 HTTP API, served from the v3 keyspace. `store-v2` interprets requests, and this module executes them.
//!
//! `keys.rs` and `watch.rs` serve keys, `cluster.rs` and `stats.rs` members and statistics, and `auth.rs` users and
//! roles. `caller.rs` authenticates the caller.

mod auth;
mod caller;
mod cluster;
mod keys;
mod stats;
mod watch;

use std::sync::Arc;

use http::header::ALLOW;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use store_machine::error::Refusal;
use store_v2::{Code, Error};

use self::caller::{V2Caller, unauthorized};
pub(crate) use self::stats::V2Stats;
use super::{JSON, response, text};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::catch_up;
use crate::clients::upload::Upload;
use crate::replica::handle::Failure;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The routes of [`serve`]. `<…>` is a placeholder.
pub(super) const PATHS: [&str; 13] = [
    "/v2/keys",
    "/v2/keys/<key>",
    "/v2/members",
    "/v2/members/leader",
    "/v2/machines",
    "/v2/stats/self",
    "/v2/stats/store",
    "/v2/stats/leader",
    "/v2/auth/enable",
    "/v2/auth/users",
    "/v2/auth/users/<user>",
    "/v2/auth/roles",
    "/v2/auth/roles/<role>",
];

/// Answers a request whose path is `/v2/…`.
pub(super) async fn serve(api: Arc<Api>, request: Request<Upload>) -> Response<Body> {
    let path = request.uri().path().to_owned();
    if !path.starts_with("/v2/stats/")
        && let Err(failure) = catch_up::wait(&api).await
    {
        return error_response(&to_v2_error(failure));
    }
    let mut response = match path.strip_prefix("/v2").unwrap_or_default() {
        "/keys" => keys::serve(&api, "/", request).await,
        rest if rest.starts_with("/keys/") => {
            keys::serve(&api, &rest["/keys".len()..], request).await
        }
        rest if rest.starts_with("/auth/") => {
            auth::serve(&api, &rest["/auth".len()..], request).await
        }
        rest => cluster::serve(&api, rest, request).await,
    };
    let id = format!("{:x}", api.handle.cluster_id());
    if let Ok(id) = HeaderValue::try_from(id) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}

/// Converts a store failure to a v2 error.
fn to_v2_error(failure: Failure) -> Error {
    // Permissions changed, or auth was enabled, after the request was authorized.
    let stale_auth = [Refusal::AuthOldRevision, Refusal::UserEmpty].map(Failure::Refused);
    if stale_auth.contains(&failure) {
        return unauthorized();
    }
    let status = crate::clients::grpc::errors::status(failure);
    Error::without_index(Code::RaftInternal, status.message())
}

fn error_response(error: &Error) -> Response<Body> {
    let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::BAD_REQUEST);
    let mut reply = response(status, JSON, error.json());
    reply.headers_mut().insert(INDEX, error.index.into());
    reply
}

/// Adds the etcd index, raft index and raft term headers of key responses.
fn with_index(api: &Api, response: &mut Response<Body>, index: i64) {
    let counters = api.handle.counters();
    let headers = response.headers_mut();
    headers.insert(INDEX, index.into());
    headers.insert(RAFT_INDEX, counters.proposals_applied.get().into());
    headers.insert(RAFT_TERM, counters.term.get().into());
}

fn not_allowed(methods: &'static str) -> Response<Body> {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static(methods));
    response
}

fn is_read(method: &Method) -> bool {
    *method == Method::GET || *method == Method::HEAD
}

fn now_ms() -> i64 {
    agent::clock::unix_millis().cast_signed()
}
