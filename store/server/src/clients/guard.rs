//! Restricts a connection to what the embedding program allows. The [`Guard`] judges keys and leases; this file denies
//! every other kind of request, and applies a write only while the guard's reasons for it still hold.

use futures::future::BoxFuture;
use store_machine::command::Command;
use store_machine::reply::{Reply, TxnOpReply};
use store_machine::request::{Compare, KeyRange, TxnOp, TxnRequest};
use store_machine::revision::LeaseId;
use tonic::Status;

use crate::clients::api::Api;
use crate::clients::grpc::errors::{ApiError, status};
use crate::clients::grpc::kv::mismatch;
use crate::clients::grpc::method::Method;
use crate::replica::handle::{Failure, Handle, WithHeader};

/// A write is judged again if a key changed in the meantime. After 4 attempts the client is told to retry.
const ATTEMPTS_MAX: usize = 4;

/// Levels of a guarded transaction. The guard's conditions add one, which must stay within the store's limit.
const DEPTH_MAX: usize = 32;

/// What a guarded connection may see besides keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The members, the web page, and the ids of all leases.
    Host,
    /// Only its own leases. It may use locks, elections and nested transactions.
    Application,
}

/// The rights of one connection. `store` is not restricted.
pub trait Guard: Send + Sync {
    fn scope(&self) -> Scope;

    /// Allows a read, compare or watch. May narrow the range.
    fn read(&self, keys: &mut KeyRange) -> Result<(), Rejection>;

    /// Allows the puts and deletes of one request. Returns the conditions under which they may be applied.
    fn write<'a>(
        &'a self,
        store: &'a Handle,
        writes: &'a [&'a TxnOp],
    ) -> BoxFuture<'a, Result<Vec<Compare>, Rejection>>;

    /// The id under which the connection holds the lease that it requests as `id`. It owns the leases whose id this
    /// leaves unchanged, and may revoke only those.
    fn own_lease(&self, id: LeaseId) -> LeaseId;

    /// Allows a new lease.
    fn grant<'a>(
        &'a self,
        store: &'a Handle,
        ttl_seconds: i64,
    ) -> BoxFuture<'a, Result<(), Rejection>>;

    /// Allows the renewal of a lease.
    fn renew<'a>(&'a self, store: &'a Handle, id: LeaseId) -> BoxFuture<'a, Result<(), Rejection>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Not allowed, with the reason for the client.
    Denied(String),
    /// The guard could not read the store.
    Failed(Failure),
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<String> for Rejection {
    fn from(reason: String) -> Self {
        Self::Denied(reason)
    }
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Denied(reason) => {
                Self::permission_denied(format!("{}: {reason}", ApiError::PermissionDenied.text()))
            }
            Rejection::Failed(failure) => status(failure),
        }
    }
}

/// The denial of something that no guard can allow.
pub(crate) fn unavailable(guard: &dyn Guard, what: &str) -> Status {
    let place = match guard.scope() {
        Scope::Host => "from this host",
        Scope::Application => "through a grant",
    };
    Rejection::Denied(format!("{what} is not allowed {place}")).into()
}

/// The denial of a method that has no rule on this connection. `None` is an unknown method.
pub(crate) fn refusal(api: &Api, method: Option<Method>) -> Option<Status> {
    let guard = api.guard.as_deref()?;
    let is_allowed = method.is_some_and(|method| allows(guard.scope(), method));
    (!is_allowed).then(|| unavailable(guard, method.map_or("this method", Method::name)))
}

/// Whether the connection may know of a lease.
pub(crate) fn sees_lease(api: &Api, id: LeaseId) -> bool {
    api.guard
        .as_ref()
        .is_none_or(|guard| guard.scope() == Scope::Host || guard.own_lease(id) == id)
}

/// Whether the handler of a method consults the guard, or reveals only the state of the cluster.
fn allows(scope: Scope, method: Method) -> bool {
    use Method as M;
    match method {
        M::Range
        | M::RangeStream
        | M::Put
        | M::DeleteRange
        | M::Txn
        | M::Watch
        | M::LeaseGrant
        | M::LeaseRevoke
        | M::LeaseKeepAlive
        | M::LeaseTimeToLive
        | M::LeaseLeases
        | M::Alarm
        | M::Status
        | M::HealthCheck => true,
        M::MemberList => scope == Scope::Host,
        M::Lock | M::Unlock | M::Campaign | M::Proclaim | M::Leader | M::Observe | M::Resign => {
            scope == Scope::Application
        }
        _ => false,
    }
}

/// Checks what a transaction reads, in both branches. If its writes are denied too, an application gets that reason:
/// the right to write includes the right to read, so it is the only one that a lock or an election needs.
pub(crate) async fn check_reads(
    guard: &dyn Guard,
    store: &Handle,
    txn: &mut TxnRequest,
) -> Result<(), Status> {
    let Err(denial) = narrow_reads(guard, txn) else {
        return Ok(());
    };
    let writes = Vec::from_iter(txn.success.iter().chain(&txn.failure).flat_map(writes_of));
    if guard.scope() == Scope::Application
        && !writes.is_empty()
        && let Err(rejection @ Rejection::Denied(_)) = guard.write(store, &writes).await
    {
        return Err(rejection.into());
    }
    Err(denial)
}

fn narrow_reads(guard: &dyn Guard, txn: &mut TxnRequest) -> Result<(), Status> {
    for compare in &mut txn.compare {
        guard.read(&mut compare.keys)?;
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Range(range) => guard.read(&mut range.keys)?,
            TxnOp::Txn(nested) if guard.scope() == Scope::Application => {
                narrow_reads(guard, nested)?;
            }
            TxnOp::Txn(_) => return Err(unavailable(guard, "a nested transaction")),
            TxnOp::Put(_) | TxnOp::Delete(_) => {}
        }
    }
    Ok(())
}

/// Proposes a command if the guard allows it. A transaction must have passed [`check_reads`].
pub(crate) async fn propose(
    guard: &dyn Guard,
    store: &Handle,
    command: Command,
) -> Result<WithHeader<Reply>, Status> {
    let op = match command {
        Command::Put(put) => TxnOp::Put(put),
        Command::Delete(delete) => TxnOp::Delete(delete),
        Command::Txn(txn) if txn.depth() > DEPTH_MAX => {
            return Err(unavailable(
                guard,
                &format!("a transaction of more than {DEPTH_MAX} levels"),
            ));
        }
        Command::Txn(txn) => TxnOp::Txn(txn),
        Command::LeaseRevoke { id, .. } if guard.own_lease(id) == id => {
            return store.propose(command).await.map_err(status);
        }
        Command::LeaseRevoke { .. } => {
            return Err(unavailable(guard, "revoking another client's lease"));
        }
        _ => return Err(unavailable(guard, "this change")),
    };
    let writes = writes_of(&op);
    for _ in 0..ATTEMPTS_MAX {
        let guarded = TxnRequest {
            compare: guard.write(store, &writes).await?,
            success: vec![op.clone()],
            failure: Vec::new(),
        };
        let applied = store.propose(Command::Txn(guarded)).await;
        let WithHeader { header, body } = applied.map_err(status)?;
        let Reply::Txn(mut reply) = body else {
            return Err(mismatch("txn", &body));
        };
        let body = match reply.replies.pop() {
            Some(TxnOpReply::Put(reply)) => Reply::Put(reply),
            Some(TxnOpReply::Delete(reply)) => Reply::Delete(reply),
            Some(TxnOpReply::Txn(reply)) => Reply::Txn(reply),
            Some(TxnOpReply::Range(_)) | None => continue,
        };
        return Ok(WithHeader { header, body });
    }
    Err(ApiError::TooManyRequests.into())
}

/// The puts and deletes in all branches, at any depth.
fn writes_of(op: &TxnOp) -> Vec<&TxnOp> {
    match op {
        TxnOp::Range(_) => Vec::new(),
        TxnOp::Txn(txn) => txn
            .success
            .iter()
            .chain(&txn.failure)
            .flat_map(writes_of)
            .collect(),
        TxnOp::Put(_) | TxnOp::Delete(_) => vec![op],
    }
}
