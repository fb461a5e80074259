//! The JSON gateway: serves gRPC methods as `POST /v3/…`, like etcd's.
//!
//! It shares its handlers with gRPC and differs only in the encoding (`gateway/call.rs`). A streaming method reads
//! consecutive JSON objects and writes one line per response.

mod call;
mod chunks;
mod head;
mod objects;
mod text;

use std::fmt::Display;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{Method as Verb, Request, Response, StatusCode};
use tonic::{Code, Status};

use self::call::GatewayCall;
use self::head::Deadline;
use super::{error_response, not_found};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::caller::Caller;
use crate::clients::grpc::errors::ApiError;
use crate::clients::grpc::method::Method;
use crate::clients::grpc::services;
use crate::clients::upload::Upload;
use crate::clients::{catch_up, guard};

/// Answers `POST /v3/<rpc>`.
pub(super) async fn serve(
    api: Arc<Api>,
    rpc: &str,
    mut request: Request<Upload>,
) -> Response<Body> {
    if request.method() != Verb::POST {
        return status_response(&Status::unimplemented("Method Not Allowed"));
    }
    let Some(method) = method(rpc) else {
        return not_found();
    };
    if let Some(status) = guard::refusal(&api, Some(method)) {
        return status_response(&status);
    }
    // A client that logs in or sends a token does not rely on its certificate's name.
    let relies_on_name =
        !matches!(method, Method::Authenticate) && !request.headers().contains_key(AUTHORIZATION);
    head::add_metadata(request.headers_mut());
    let deadline = match Deadline::from_headers(request.headers()) {
        Ok(deadline) => deadline,
        Err(malformed) => return status_response(&malformed),
    };
    if !api.handle.has_caught_up() {
        // Boxed so that this rare path does not enlarge the future of every call.
        let admitted = Box::pin(deadline.unary(catch_up::admit(&api, method, request.headers())));
        if let Err(status) = admitted.await {
            return status_response(&status);
        }
    }
    if relies_on_name && let Some(refused) = certificate(&api, &request) {
        return refused;
    }
    if api.handle.is_learner() && !method.allowed_on_learner() {
        return status_response(&ApiError::NotSupportedForLearner.into());
    }
    let span = api.spans.as_ref();
    let span = span.map(|spans| spans.begin(method, request.headers()));
    let transport = GatewayCall {
        api,
        method,
        deadline,
        request,
    };
    let response = services::serve(transport, method).await;
    match span {
        Some(span) => span.attach(response),
        None => response,
    }
}

/// Looks up a method by its path after `/v3/`.
pub(crate) fn method(rpc: &str) -> Option<Method> {
    let row = PATHS.iter().find(|(path, _)| *path == rpc);
    row.map(|(_, method)| *method)
}

/// All gateway paths, without the `/v3/` prefix.
pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    PATHS.iter().map(|(path, _)| *path)
}

/// The paths after `/v3/`, from etcd's protos. Some lease methods have two. `RangeStream` and health checks have none.
const PATHS: &[(&str, Method)] = &[
    ("kv/range", Method::Range),
    ("kv/put", Method::Put),
    ("kv/deleterange", Method::DeleteRange),
    ("kv/txn", Method::Txn),
    ("kv/compaction", Method::Compact),
    ("watch", Method::Watch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::MemberAdd),
    ("cluster/member/remove", Method::MemberRemove),
    ("cluster/member/update", Method::MemberUpdate),
    ("cluster/member/list", Method::MemberList),
    ("cluster/member/promote", Method::MemberPromote),
    ("maintenance/alarm", Method::Alarm),
    ("maintenance/status", Method::Status),
    ("maintenance/defragment", Method::Defragment),
    ("maintenance/hash", Method::Hash),
    ("maintenance/hashkv", Method::HashKv),
    ("maintenance/snapshot", Method::Snapshot),
    ("maintenance/transfer-leadership", Method::MoveLeader),
    ("maintenance/downgrade", Method::Downgrade),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::Authenticate),
    ("auth/user/add", Method::UserAdd),
    ("auth/user/get", Method::UserGet),
    ("auth/user/list", Method::UserList),
    ("auth/user/delete", Method::UserDelete),
    ("auth/user/changepw", Method::UserChangePassword),
    ("auth/user/grant", Method::UserGrantRole),
    ("auth/user/revoke", Method::UserRevokeRole),
    ("auth/role/add", Method::RoleAdd),
    ("auth/role/get", Method::RoleGet),
    ("auth/role/list", Method::RoleList),
    ("auth/role/delete", Method::RoleDelete),
    ("auth/role/grant", Method::RoleGrantPermission),
    ("auth/role/revoke", Method::RoleRevokePermission),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("election/campaign", Method::Campaign),
    ("election/proclaim", Method::Proclaim),
    ("election/leader", Method::Leader),
    ("election/observe", Method::Observe),
    ("election/resign", Method::Resign),
];

/// Rejects a certificate with a common name while auth is enabled. The gateway ignores that name, and the client must
/// not assume that it was used.
fn certificate(api: &Api, request: &Request<Upload>) -> Option<Response<Body>> {
    let caller = Caller::from_request(request.extensions());
    let named = caller.is_some_and(|caller| caller.common_name.is_some());
    (named && api.handle.auth_view().enabled()).then(|| {
        super::text(
            StatusCode::BAD_REQUEST,
            "CommonName of client sending a request against gateway will be ignored and not used as expected\n",
        )
    })
}

pub(crate) fn status_response(status: &Status) -> Response<Body> {
    let mut refused = error_response(http_status(status.code()), status.code(), status.message());
    // Lets the request's span record the status.
    refused.extensions_mut().insert(status.clone());
    refused
}

fn malformed(reason: impl Display) -> Status {
    Status::invalid_argument(reason.to_string())
}

/// Maps a gRPC code to an HTTP status, as grpc-gateway does.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    /// Methods without a path, in etcd as well.
    const GRPC_ONLY: [Method; 3] = [
        Method::RangeStream,
        Method::HealthCheck,
        Method::HealthWatch,
    ];

    #[test]
    fn every_method_of_the_protos_has_a_path() {
        let set = FileDescriptorSet::decode(store_proto::FILE_DESCRIPTOR_SET).unwrap();
        let mut methods = 0;
        for file in &set.file {
            for service in &file.service {
                for method in &service.method {
                    let name = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    let found = Method::from_path(&name).unwrap();
                    let has_path = PATHS.iter().any(|(_, method)| *method == found);
                    assert_ne!(has_path, GRPC_ONLY.contains(&found), "{name}");
                    methods += 1;
                }
            }
        }
        assert_eq!(methods, Method::ALL.len());
        for (at, (path, _)) in PATHS.iter().enumerate() {
            assert!(PATHS[..at].iter().all(|(other, _)| other != path), "{path}");
        }
    }

    #[test]
    fn codes_become_the_statuses_of_grpc_gateway() {
        for (code, wanted) in [
            (Code::InvalidArgument, 400),
            (Code::Unauthenticated, 401),
            (Code::PermissionDenied, 403),
            (Code::NotFound, 404),
            (Code::FailedPrecondition, 400),
            (Code::OutOfRange, 400),
            (Code::ResourceExhausted, 429),
            (Code::Unavailable, 503),
            (Code::DeadlineExceeded, 504),
            (Code::Unimplemented, 501),
            (Code::Unknown, 500),
            (Code::DataLoss, 500),
        ] {
            assert_eq!(http_status(code).as_u16(), wanted, "{code:?}");
        }
    }
}
