//! Flattens a request, however deeply nested, into the individual permissions it needs.
//!
//! The matches are exhaustive, so a new command or read does not compile until it declares its needs. The server's
//! handlers declare which RPCs need the root role or a login.

use crate::command::Command;
use crate::error::Refusal;
use crate::request::{DeleteRequest, PutRequest, RangeEnd, RangeRequest, TxnOp, TxnRequest};
use crate::revision::LeaseId;

/// The operation that a client's request performs.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    Command(&'a Command),
    Range(&'a RangeRequest),
    /// A read-only transaction.
    Txn(&'a TxnRequest),
    LeaseRenew(LeaseId),
    /// Query a lease's time to live.
    LeaseTtl,
    /// List the keys attached to a lease.
    LeaseKeys(LeaseId),
    /// List all leases.
    Leases,
    /// An administrative read, which its RPC handler authorizes.
    Admin,
}

/// One permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    Nothing,
    /// Any authenticated user.
    Identity,
    /// The root role.
    Root,
    /// The actor must be this user or have the root role.
    SelfOrRoot(&'a str),
    /// The actor must have this role or the root role.
    OwnRole(&'a str),
    /// Read permission for a key range.
    Read(&'a [u8], &'a RangeEnd),
    /// Write permission for a key range.
    Write(&'a [u8], &'a RangeEnd),
    /// Read permission for every key attached to the lease.
    ReadLease(LeaseId),
    /// Write permission for every key attached to the lease. Satisfied if the lease does not exist.
    WriteLease(LeaseId),
    /// Read permission for every key attached to any lease.
    ReadAllLeases,
}

/// Called for each need; an error stops the traversal.
type Visit<'v> = dyn FnMut(Need<'_>) -> Result<(), Refusal> + 'v;

impl Access<'_> {
    pub(super) fn needs(self, visit: &mut Visit<'_>) -> Result<(), Refusal> {
        match self {
            Self::Command(command) => visit_command(command, visit),
            Self::Range(range) => visit_range(range, visit),
            Self::Txn(txn) => visit_txn(txn, visit),
            Self::LeaseRenew(id) => {
                visit(Need::Identity)?;
                visit(Need::WriteLease(id))
            }
            Self::LeaseTtl => visit(Need::Identity),
            Self::LeaseKeys(id) => {
                visit(Need::Identity)?;
                visit(Need::ReadLease(id))
            }
            Self::Leases => {
                visit(Need::Identity)?;
                visit(Need::ReadAllLeases)
            }
            Self::Admin => Ok(()),
        }
    }
}

fn visit_command(command: &Command, visit: &mut Visit<'_>) -> Result<(), Refusal> {
    match command {
        Command::As { command, .. } => visit_command(command, visit),
        Command::Put(put) => visit_put(put, visit),
        Command::Delete(delete) => visit_delete(delete, visit),
        Command::Txn(txn) => visit_txn(txn, visit),
        Command::LeaseGrant { .. } => visit(Need::Identity),
        // A non-zero term marks an expiry decided by the leader, not a client request.
        Command::LeaseRevoke { term, .. } if *term != 0 => Ok(()),
        Command::LeaseRevoke { id, .. } => {
            visit(Need::Identity)?;
            visit(Need::WriteLease(*id))
        }
        Command::Compact { .. }
        | Command::AlarmRaise { .. }
        | Command::AlarmClear { .. }
        | Command::Auth(_) => visit(Need::Root),
        // Clients cannot issue the first three. Membership changes are authorized by their RPC handlers, because raft
        // has already accepted them when they are applied.
        Command::LeaseCheckpoint { .. }
        | Command::Space(_)
        | Command::MemberPublish { .. }
        | Command::Members(_) => Ok(()),
    }
}

fn visit_range(range: &RangeRequest, visit: &mut Visit<'_>) -> Result<(), Refusal> {
    visit(Need::Read(&range.keys.start, &range.keys.end))
}

fn visit_put(put: &PutRequest, visit: &mut Visit<'_>) -> Result<(), Refusal> {
    visit(Need::Write(&put.key, &RangeEnd::Single))?;
    // A lease ties its keys together: revoking it deletes them all, and renewing it keeps other users' keys alive. So
    // attaching a key needs write permission for all of them.
    if put.lease != LeaseId::NONE {
        visit(Need::WriteLease(put.lease))?;
    }
    if put.prev_kv {
        visit(Need::Read(&put.key, &RangeEnd::Single))?;
    }
    Ok(())
}

fn visit_delete(delete: &DeleteRequest, visit: &mut Visit<'_>) -> Result<(), Refusal> {
    visit(Need::Write(&delete.keys.start, &delete.keys.end))?;
    if delete.prev_kv {
        visit(Need::Read(&delete.keys.start, &delete.keys.end))?;
    }
    Ok(())
}

/// Checks both branches, whichever would run. A compare reveals data, so it needs read permission. Even an empty
/// transaction needs an authenticated user.
fn visit_txn(txn: &TxnRequest, visit: &mut Visit<'_>) -> Result<(), Refusal> {
    visit(Need::Identity)?;
    for compare in &txn.compare {
        visit(Need::Read(&compare.keys.start, &compare.keys.end))?;
    }
    for op in txn.ops() {
        match op {
            TxnOp::Range(range) => visit_range(range, visit)?,
            TxnOp::Put(put) => visit_put(put, visit)?,
            TxnOp::Delete(delete) => visit_delete(delete, visit)?,
            TxnOp::Txn(nested) => visit_txn(nested, visit)?,
        }
    }
    Ok(())
}
