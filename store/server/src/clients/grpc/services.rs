//! Maps each method to its handler.
//! gRPC and the JSON gateway share this table.

use std::future::Future;

use bytes::BytesMut;
use futures::Stream;
use http::Response;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::large::Budgeted;
use super::method::Method;
use super::stream::Messages;
use super::{
    auth, cluster, downgrade, election, health, kv, lease, lock, maintenance, range_stream,
    snapshot, watch,
};
use crate::clients::body::Body;
use crate::clients::call::Call;

/// The transport of one call. Decodes requests and encodes responses without interpreting them.
pub(crate) trait CallTransport: Sized + Send {
    /// Serves a unary call.
    fn unary<C, M, R, F>(
        self,
        serve: impl FnOnce(C, M) -> F + Send,
    ) -> impl Future<Output = Response<Body>> + Send
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<R, Status>> + Send;

    /// Serves a unary call whose response may hold a memory reservation.
    fn budgeted<C, M, R, F>(
        self,
        serve: impl FnOnce(C, M) -> F + Send,
    ) -> impl Future<Output = Response<Body>> + Send
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send,
        R: Message + Serialize,
        F: Future<Output = Result<Budgeted<R>, Status>> + Send;

    /// Serves a range call, whose response may be chunked.
    fn range(self) -> impl Future<Output = Response<Body>> + Send;

    /// Serves a server-streaming call.
    fn server<C, M, A, S, F>(
        self,
        open: impl FnOnce(C, M) -> F + Send,
    ) -> impl Future<Output = Response<Body>> + Send
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send + 'static,
        A: StreamMessage,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send;

    /// Serves a bidirectional streaming call.
    fn bidi<C, M, A, S, F>(
        self,
        open: impl FnOnce(C, Messages<M>) -> F + Send,
    ) -> impl Future<Output = Response<Body>> + Send
    where
        C: From<Call> + Send,
        M: Message + Default + DeserializeOwned + Send + 'static,
        A: StreamMessage,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = S> + Send;
}

/// A streamed response, which each transport encodes in its own format.
pub(crate) trait StreamMessage: Send + 'static {
    /// The complete message, used for JSON.
    type Message: Message + Serialize;

    /// Appends the protobuf encoding, without the gRPC prefix.
    fn write(&self, out: &mut BytesMut);

    /// The memory that the message takes until it is sent.
    fn memory_bytes(&self) -> usize;

    fn into_message(self) -> Self::Message;
}

impl<R: Message + Serialize + 'static> StreamMessage for R {
    type Message = R;

    fn write(&self, out: &mut BytesMut) {
        self.encode_raw(out);
    }

    fn memory_bytes(&self) -> usize {
        self.encoded_len()
    }

    fn into_message(self) -> R {
        self
    }
}

/// Dispatches a call to its handler.
#[allow(
    clippy::cognitive_complexity,
    reason = "a table with a row for each method"
)]
pub(crate) async fn serve(transport: impl CallTransport, method: Method) -> Response<Body> {
    use Method as M;
    match method {
        M::Range => transport.range().await,
        M::RangeStream => transport.server(range_stream::range_stream).await,
        M::Put => transport.unary(kv::put).await,
        M::DeleteRange => transport.budgeted(kv::delete_range).await,
        M::Txn => transport.budgeted(kv::txn).await,
        M::Compact => transport.unary(kv::compact).await,
        M::Watch => transport.bidi(watch::watch).await,
        M::LeaseGrant => transport.unary(lease::grant).await,
        M::LeaseRevoke => transport.unary(lease::revoke).await,
        M::LeaseKeepAlive => transport.bidi(lease::keep_alive).await,
        M::LeaseTimeToLive => transport.unary(lease::time_to_live).await,
        M::LeaseLeases => transport.unary(lease::leases).await,
        M::MemberAdd => transport.unary(cluster::add).await,
        M::MemberRemove => transport.unary(cluster::remove).await,
        M::MemberUpdate => transport.unary(cluster::update).await,
        M::MemberList => transport.unary(cluster::list).await,
        M::MemberPromote => transport.unary(cluster::promote).await,
        M::Alarm => transport.unary(maintenance::alarm).await,
        M::Status => transport.unary(maintenance::member_status).await,
        M::Defragment => transport.unary(maintenance::defragment).await,
        M::Hash => transport.unary(maintenance::hash).await,
        M::HashKv => transport.unary(maintenance::hash_kv).await,
        M::Snapshot => transport.server(snapshot::snapshot).await,
        M::MoveLeader => transport.unary(maintenance::move_leader).await,
        M::Downgrade => transport.unary(downgrade::downgrade).await,
        M::AuthEnable => transport.unary(auth::enable).await,
        M::AuthDisable => transport.unary(auth::disable).await,
        M::AuthStatus => transport.unary(auth::status).await,
        M::Authenticate => transport.unary(auth::authenticate).await,
        M::UserAdd => transport.unary(auth::user_add).await,
        M::UserGet => transport.unary(auth::user_get).await,
        M::UserList => transport.unary(auth::user_list).await,
        M::UserDelete => transport.unary(auth::user_delete).await,
        M::UserChangePassword => transport.unary(auth::user_change_password).await,
        M::UserGrantRole => transport.unary(auth::user_grant_role).await,
        M::UserRevokeRole => transport.unary(auth::user_revoke_role).await,
        M::RoleAdd => transport.unary(auth::role_add).await,
        M::RoleGet => transport.unary(auth::role_get).await,
        M::RoleList => transport.unary(auth::role_list).await,
        M::RoleDelete => transport.unary(auth::role_delete).await,
        M::RoleGrantPermission => transport.unary(auth::role_grant_permission).await,
        M::RoleRevokePermission => transport.unary(auth::role_revoke_permission).await,
        M::Lock => transport.unary(lock::lock).await,
        M::Unlock => transport.unary(lock::unlock).await,
        M::Campaign => transport.unary(election::campaign).await,
        M::Proclaim => transport.unary(election::proclaim).await,
        M::Leader => transport.unary(election::leader).await,
        M::Observe => transport.server(election::observe).await,
        M::Resign => transport.unary(election::resign).await,
        M::HealthCheck => transport.unary(health::check).await,
        M::HealthWatch => transport.server(health::watch).await,
    }
}
