//! Reads are linearizable: each shows the store at one revision of the log order, whole, and not an older one than any client had
//! seen when the read was requested (etcd API guarantees, "strict serializability"; Raft thesis, section 6.4). Serializable reads
//! show one revision, whole.
//!
//! This is a complete check, not a search: a revision names its state, so that the only question left
//! is whether it was too old.

use store_machine::error::Refusal;
use store_machine::request::RangeRequest;
use store_member::response::{Body, Consistency, Failure, Header};

use crate::history::{Op, OpId, OpKind};
use crate::invariants::{Check, broken};
use crate::model::Model;

/// The member's compacted revision before and after the turn that answered a read.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// Last compaction before the turn.
    pub compacted_before: i64,
    /// Last compaction after it.
    pub compacted_after: i64,
}

/// A member answers a read.
pub fn answered(
    model: &Model,
    op: &Op,
    id: OpId,
    header: &Header,
    outcome: &Result<Body, Failure>,
    seen: Seen,
) -> Check {
    let consistency = match &op.kind {
        OpKind::Range(_, consistency) | OpKind::Txn(_, consistency) => *consistency,
        _ => return Ok(()),
    };
    let revision = header.revision.0;
    let answered = matches!(outcome, Ok(_) | Err(Failure::Refused(_)));
    if answered && consistency == Consistency::Linearizable && revision < op.floor {
        return broken(
            "linearizable reads",
            format!(
                "read {} is answered at revision {revision}, but {} was known when it was sent",
                id.0, op.floor
            ),
        );
    }
    match (&op.kind, outcome) {
        (OpKind::Range(range, _), Ok(Body::Range(_)) | Err(Failure::Refused(_))) => {
            range_answered(model, range, id, revision, outcome, seen)
        }
        (OpKind::Txn(txn, _), Ok(Body::Txn(reply))) => {
            let expected = model.read_txn(txn, revision);
            if *reply == expected {
                return Ok(());
            }
            broken(
                "reads follow the log",
                format!(
                    "read {} at {revision} shows {reply:?}, the model {expected:?}",
                    id.0
                ),
            )
        }
        (_, Err(Failure::Refused(refusal))) => broken(
            "reads follow the log",
            format!("read {} is refused: {refusal}", id.0),
        ),
        (_, Ok(other)) => broken(
            "reads follow the log",
            format!("read {} is answered with {other:?}", id.0),
        ),
        (_, Err(_)) => Ok(()),
    }
}

fn range_answered(
    model: &Model,
    range: &RangeRequest,
    id: OpId,
    revision: i64,
    outcome: &Result<Body, Failure>,
    seen: Seen,
) -> Check {
    let expect = |compacted| match model.range(range, revision, compacted) {
        Ok(reply) => Ok(Body::Range(reply)),
        Err(refusal) => Err(Failure::Refused(refusal)),
    };
    let refused = Err(Failure::Refused(Refusal::Compacted));
    // A compaction may have come before or after the read within the turn.
    let before = expect(seen.compacted_before);
    if *outcome == before || (*outcome == refused && expect(seen.compacted_after) == refused) {
        return Ok(());
    }
    broken(
        "reads follow the log",
        format!(
            "read {} of {range:?} at {revision} shows {outcome:?}, the model {before:?}",
            id.0
        ),
    )
}

#[cfg(test)]
mod tests;
