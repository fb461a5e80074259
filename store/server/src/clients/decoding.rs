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
    pub operation: Option<KvOperation>,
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
pub fn from_json(path: &str, body: &[u8], ops_max: usize) -> Result<Decoded, String> {
    decode(path, &Json(body), ops_max)
}

/// Like [`from_json`], for a gRPC message without its prefix.
pub fn from_protobuf(path: &str, message: &[u8], ops_max: usize) -> Result<Decoded, String> {
    decode(path, &Protobuf(message), ops_max)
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

fn decode(path: &str, encoding: &impl Encoding, ops_max: usize) -> Result<Decoded, String> {
    use Method as M;
    let method = gateway::method(path).ok_or_else(|| "no such method".to_owned())?;
    match method {
        M::Range => decode_kv(encoding, |request| {
            translate::range_request(request).map(KvOperation::Range)
        }),
        M::Put => decode_kv(encoding, |request| {
            let put = translate::put_request(request)?;
            Ok(KvOperation::Command(Command::Put(put)))
        }),
        M::DeleteRange => decode_kv(encoding, |request| {
            let delete = translate::delete_request(request)?;
            Ok(KvOperation::Command(Command::Delete(delete)))
        }),
        M::Txn => {
            encoding.check_op_limit(ops_max)?;
            decode_kv(encoding, |request| {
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
        M::Compact => decode_kv(encoding, |request: pb::CompactionRequest| {
            let revision = Revision(request.revision);
            Ok(KvOperation::Command(Command::Compact { revision }))
        }),
        M::Watch => decode_plain::<pb::WatchRequest>(encoding),
        M::LeaseGrant => decode_plain::<pb::LeaseGrantRequest>(encoding),
        M::LeaseRevoke => decode_plain::<pb::LeaseRevokeRequest>(encoding),
        M::LeaseKeepAlive => decode_plain::<pb::LeaseKeepAliveRequest>(encoding),
        M::LeaseTimeToLive => decode_plain::<pb::LeaseTimeToLiveRequest>(encoding),
        M::MemberAdd => decode_plain::<pb::MemberAddRequest>(encoding),
        M::MemberRemove => decode_plain::<pb::MemberRemoveRequest>(encoding),
        M::MemberUpdate => decode_plain::<pb::MemberUpdateRequest>(encoding),
        M::MemberList => decode_plain::<pb::MemberListRequest>(encoding),
        M::MemberPromote => decode_plain::<pb::MemberPromoteRequest>(encoding),
        M::Alarm => decode_plain::<pb::AlarmRequest>(encoding),
        M::HashKv => decode_plain::<pb::HashKvRequest>(encoding),
        M::MoveLeader => decode_plain::<pb::MoveLeaderRequest>(encoding),
        M::Downgrade => decode_plain::<pb::DowngradeRequest>(encoding),
        M::Authenticate => decode_plain::<pb::AuthenticateRequest>(encoding),
        M::UserAdd => decode_plain::<pb::AuthUserAddRequest>(encoding),
        M::UserGet => decode_plain::<pb::AuthUserGetRequest>(encoding),
        M::UserDelete => decode_plain::<pb::AuthUserDeleteRequest>(encoding),
        M::UserChangePassword => decode_plain::<pb::AuthUserChangePasswordRequest>(encoding),
        M::UserGrantRole => decode_plain::<pb::AuthUserGrantRoleRequest>(encoding),
        M::UserRevokeRole => decode_plain::<pb::AuthUserRevokeRoleRequest>(encoding),
        M::RoleAdd => decode_plain::<pb::AuthRoleAddRequest>(encoding),
        M::RoleGet => decode_plain::<pb::AuthRoleGetRequest>(encoding),
        M::RoleDelete => decode_plain::<pb::AuthRoleDeleteRequest>(encoding),
        M::RoleGrantPermission => decode_plain::<pb::AuthRoleGrantPermissionRequest>(encoding),
        M::RoleRevokePermission => decode_plain::<pb::AuthRoleRevokePermissionRequest>(encoding),
        M::Lock => decode_plain::<v3lockpb::LockRequest>(encoding),
        M::Unlock => decode_plain::<v3lockpb::UnlockRequest>(encoding),
        M::Campaign => decode_plain::<v3electionpb::CampaignRequest>(encoding),
        M::Proclaim => decode_plain::<v3electionpb::ProclaimRequest>(encoding),
        M::Leader | M::Observe => decode_plain::<v3electionpb::LeaderRequest>(encoding),
        M::Resign => decode_plain::<v3electionpb::ResignRequest>(encoding),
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

fn decode_kv<M: Message + Default + Serialize + DeserializeOwned + Clone>(
    encoding: &impl Encoding,
    translate: impl FnOnce(M) -> Result<KvOperation, ApiError>,
) -> Result<Decoded, String> {
    let message: M = encoding.message()?;
    let operation =
        translate(message.clone()).unwrap_or_else(|error| KvOperation::Refused(error_text(error)));
    Ok(Decoded {
        operation: Some(operation),
        ..reencode(&message)?
    })
}

fn decode_plain<M: Message + Default + Serialize + DeserializeOwned>(
    encoding: &impl Encoding,
) -> Result<Decoded, String> {
    reencode(&encoding.message::<M>()?)
}

fn reencode(message: &(impl Message + Serialize)) -> Result<Decoded, String> {
    Ok(Decoded {
        protobuf: message.encode_to_vec(),
        json: serde_json::to_string(message).map_err(|error| error.to_string())?,
        operation: None,
    })
}

/// The error text that a client would receive.
fn error_text(error: ApiError) -> String {
    Status::from(error).message().to_owned()
}
