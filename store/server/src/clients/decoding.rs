//! Decodes and validates requests without a running server, for fuzzing.
//!
//! Both JSON and protobuf requests name their method by its gateway path after `/v3/`.

use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_machine::command::Command;
use store_machine::request::{RangeRequest, TxnRequest};
use store_machine::revision::Revision;
use store_proto::etcdserverpb as pb;
use store_proto::{v3electionpb, v3lockpb};
use tonic::Status;

use crate::clients::grpc::errors::ApiError;
use crate::clients::grpc::method::Method;
use crate::clients::grpc::txn::op_limit;
use crate::clients::grpc::{translate, txn};
use crate::clients::http::gateway;

#[derive(Debug)]
pub struct Decoded {
    /// The message, re-encoded as protobuf.
    pub protobuf: Vec<u8>,
    /// The message, re-encoded as gateway JSON.
    pub json: String,
    /// The resulting operation, for KV requests.
    pub asked: Option<KvOperation>,
}

/// The state machine operation of a KV request.
#[derive(Debug)]
pub enum KvOperation {
    Range(RangeRequest),
    /// A read-only transaction.
    Read(TxnRequest),
    Command(Command),
    /// Validation failed with this message.
    Refused(String),
}

/// Decodes a gateway request body. `ops_max` is `--max-txn-ops`. Fails for an unknown method or a malformed body.
pub fn of_json(path: &str, body: &[u8], ops_max: usize) -> Result<Decoded, String> {
    of(path, &Json(body), ops_max)
}

/// Like [`of_json`], for a gRPC message without its prefix.
pub fn of_protobuf(path: &str, message: &[u8], ops_max: usize) -> Result<Decoded, String> {
    of(path, &Protobuf(message), ops_max)
}

/// An encoded message: JSON or protobuf.
trait Encoding {
    fn message<M: Message + Default + DeserializeOwned>(&self) -> Result<M, String>;

    /// Rejects a transaction with too many operations.
    fn check_op_limit(&self, ops_max: usize) -> Result<(), String>;
}

struct Json<'b>(&'b [u8]);

impl Encoding for Json<'_> {
    fn message<M: Message + Default + DeserializeOwned>(&self) -> Result<M, String> {
        serde_json::from_slice(self.0).map_err(|error| error.to_string())
    }

    fn check_op_limit(&self, ops_max: usize) -> Result<(), String> {
        op_limit::check_json(self.0, ops_max).map_err(error_text)
    }
}

struct Protobuf<'b>(&'b [u8]);

impl Encoding for Protobuf<'_> {
    fn message<M: Message + Default + DeserializeOwned>(&self) -> Result<M, String> {
        M::decode(self.0).map_err(|error| error.to_string())
    }

    fn check_op_limit(&self, ops_max: usize) -> Result<(), String> {
        op_limit::check(self.0, ops_max).map_err(error_text)
    }
}

fn of(path: &str, form: &impl Encoding, ops_max: usize) -> Result<Decoded, String> {
    use Method as M;
    let method = gateway::method(path).ok_or_else(|| "no such method".to_owned())?;
    match method {
        M::Range => asking(form, |request| {
            translate::range_request(request).map(KvOperation::Range)
        }),
        M::Put => asking(form, |request| {
            let put = translate::put_request(request)?;
            Ok(KvOperation::Command(Command::Put(put)))
        }),
        M::DeleteRange => asking(form, |request| {
            let delete = translate::delete_request(request)?;
            Ok(KvOperation::Command(Command::Delete(delete)))
        }),
        M::Txn => {
            form.check_op_limit(ops_max)?;
            asking(form, |request| {
                let route = txn::route(&request);
                let request = txn::txn_request(request, ops_max)?;
                Ok(match route {
                    txn::Route::Propose => KvOperation::Command(Command::Txn(request)),
                    txn::Route::ReadLinearizable | txn::Route::ReadSerializable => {
                        KvOperation::Read(request)
                    }
                })
            })
        }
        M::Compact => asking(form, |request: pb::CompactionRequest| {
            let revision = Revision(request.revision);
            Ok(KvOperation::Command(Command::Compact { revision }))
        }),
        M::Watch => plain::<pb::WatchRequest>(form),
        M::LeaseGrant => plain::<pb::LeaseGrantRequest>(form),
        M::LeaseRevoke => plain::<pb::LeaseRevokeRequest>(form),
        M::LeaseKeepAlive => plain::<pb::LeaseKeepAliveRequest>(form),
        M::LeaseTimeToLive => plain::<pb::LeaseTimeToLiveRequest>(form),
        M::MemberAdd => plain::<pb::MemberAddRequest>(form),
        M::MemberRemove => plain::<pb::MemberRemoveRequest>(form),
        M::MemberUpdate => plain::<pb::MemberUpdateRequest>(form),
        M::MemberList => plain::<pb::MemberListRequest>(form),
        M::MemberPromote => plain::<pb::MemberPromoteRequest>(form),
        M::Alarm => plain::<pb::AlarmRequest>(form),
        M::HashKv => plain::<pb::HashKvRequest>(form),
        M::MoveLeader => plain::<pb::MoveLeaderRequest>(form),
        M::Downgrade => plain::<pb::DowngradeRequest>(form),
        M::Authenticate => plain::<pb::AuthenticateRequest>(form),
        M::UserAdd => plain::<pb::AuthUserAddRequest>(form),
        M::UserGet => plain::<pb::AuthUserGetRequest>(form),
        M::UserDelete => plain::<pb::AuthUserDeleteRequest>(form),
        M::UserChangePassword => plain::<pb::AuthUserChangePasswordRequest>(form),
        M::UserGrantRole => plain::<pb::AuthUserGrantRoleRequest>(form),
        M::UserRevokeRole => plain::<pb::AuthUserRevokeRoleRequest>(form),
        M::RoleAdd => plain::<pb::AuthRoleAddRequest>(form),
        M::RoleGet => plain::<pb::AuthRoleGetRequest>(form),
        M::RoleDelete => plain::<pb::AuthRoleDeleteRequest>(form),
        M::RoleGrantPermission => plain::<pb::AuthRoleGrantPermissionRequest>(form),
        M::RoleRevokePermission => plain::<pb::AuthRoleRevokePermissionRequest>(form),
        M::Lock => plain::<v3lockpb::LockRequest>(form),
        M::Unlock => plain::<v3lockpb::UnlockRequest>(form),
        M::Campaign => plain::<v3electionpb::CampaignRequest>(form),
        M::Proclaim => plain::<v3electionpb::ProclaimRequest>(form),
        M::Leader | M::Observe => plain::<v3electionpb::LeaderRequest>(form),
        M::Resign => plain::<v3electionpb::ResignRequest>(form),
        // These methods have an empty request or no gateway path.
        M::RangeStream
        | M::LeaseLeases
        | M::Status
        | M::Defragment
        | M::Hash
        | M::Snapshot
        | M::AuthEnable
        | M::AuthDisable
        | M::AuthStatus
        | M::UserList
        | M::RoleList
        | M::HealthCheck
        | M::HealthWatch => Err("a method with an empty request".to_owned()),
    }
}

fn asking<M: Message + Default + Serialize + DeserializeOwned + Clone>(
    form: &impl Encoding,
    ask: impl FnOnce(M) -> Result<KvOperation, ApiError>,
) -> Result<Decoded, String> {
    let message: M = form.message()?;
    let asked =
        ask(message.clone()).unwrap_or_else(|error| KvOperation::Refused(error_text(error)));
    Ok(Decoded {
        asked: Some(asked),
        ..written(&message)?
    })
}

fn plain<M: Message + Default + Serialize + DeserializeOwned>(
    form: &impl Encoding,
) -> Result<Decoded, String> {
    written(&form.message::<M>()?)
}

fn written(message: &(impl Message + Serialize)) -> Result<Decoded, String> {
    Ok(Decoded {
        protobuf: message.encode_to_vec(),
        json: serde_json::to_string(message).map_err(|error| error.to_string())?,
        asked: None,
    })
}

/// The error text that a client would receive.
fn error_text(error: ApiError) -> String {
    Status::from(error).message().to_owned()
}
