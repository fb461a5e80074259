//! Every request is answered exactly once, unless its member is gone before (`store_member::input::Token`), and the revision and
//! the term in a member's headers never decrease.

use store_member::response::Header;

use crate::history::{History, Op, OpId};
use crate::invariants::{Check, broken};

/// A member answers a request; `previous` are the revision and the term of its answer before.
pub(crate) fn answered(op: &mut Op, id: OpId, previous: &mut (i64, u64), header: &Header) -> Check {
    if std::mem::replace(&mut op.answered, true) {
        return broken(
            "every request is answered once",
            format!("operation {} is answered again: {:?}", id.0, op.kind),
        );
    }
    let current = (header.revision.0, header.term);
    if current.0 < previous.0 || current.1 < previous.1 {
        return broken(
            "revision and term never go back",
            format!(
                "operation {} is answered at {current:?} after {previous:?}",
                id.0
            ),
        );
    }
    *previous = current;
    Ok(())
}

/// Checks the end state, after an idle period longer than the request timeout: no request to a live process is still waiting.
pub(crate) fn finished(history: &History, there: impl Fn(usize, u64) -> bool) -> Check {
    let waits = history.ops.iter().enumerate().find(|(_, op)| {
        !op.answered
            && op
                .sent_to
                .is_some_and(|(host, incarnation)| there(host, incarnation))
    });
    match waits {
        None => Ok(()),
        Some((id, op)) => broken(
            "every request is answered once",
            format!(
                "operation {id}, sent at {} µs, was never answered: {:?}",
                op.asked, op.kind
            ),
        ),
    }
}

#[cfg(test)]
mod tests;
