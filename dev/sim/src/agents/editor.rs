//! The writer of the keys that belong to no container: two keys far apart, always in one transaction and with one value, so that a
//! file that shows both shows whether the transaction was seen whole.

use bytes::Bytes;
use store_machine::reply::Reply;
use store_machine::request::{DeleteRequest, KeyRange, PutRequest, TxnOp, TxnRequest};
use store_machine::revision::LeaseId;
use store_member::response::{Body, Failure};

use super::AgentEvent;
use super::context::{Caller, Context, StoreRequest};
use super::renderer::PAIR;
use crate::invariants::{Check, broken};
use crate::plan::SECOND;

#[derive(Debug, Default)]
pub(super) struct Editor {
    value: u64,
    /// The requests of the last edit.
    last: Vec<usize>,
    /// The last edit is known to be done.
    settled: bool,
}

impl Editor {
    /// Writes both keys; after the faults, repeats the last value until it is acknowledged.
    pub(super) fn edit(&mut self, context: &mut Context<'_>, quiet: bool) {
        let plan = context.plan;
        let over = !plan.last_edit && (quiet || context.now > plan.edits_until);
        if over || (quiet && self.settled) {
            return;
        }
        let again = if quiet {
            2 * SECOND
        } else {
            context.rng.between(1_000, 2 * context.plan.edit_every)
        };
        context.after(again, AgentEvent::Edit);
        if self.last.is_empty() {
            self.value += 1;
        }
        let deletes = !quiet && context.rng.once_in(10);
        let value = self.value;
        let write = |key: &'static str| match deletes {
            true => delete(key),
            false => put(key, value),
        };
        let Some((host, _)) = context.connect() else {
            return;
        };
        let txn = TxnRequest {
            compare: Vec::new(),
            success: PAIR.map(write).to_vec(),
            failure: Vec::new(),
        };
        let ask = context.ask(host, Caller::Editor, StoreRequest::Txn(txn));
        if quiet {
            self.last.push(ask);
        }
    }

    pub(super) fn answered(&mut self, ask: usize, outcome: &Result<Body, Failure>) {
        let done = matches!(outcome, Ok(Body::Applied(Reply::Txn(_))));
        self.settled |= done && self.last.contains(&ask);
    }

    /// Whether the last edit is known to be done.
    pub(super) fn unsettled(&self) -> Check {
        if self.settled {
            return Ok(());
        }
        broken(
            "the cluster serves after faults end",
            String::from("the last edit of two keys was never acknowledged"),
        )
    }
}

fn put(key: &'static str, value: u64) -> TxnOp {
    TxnOp::Put(PutRequest {
        key: Bytes::from_static(key.as_bytes()),
        value: Bytes::from(value.to_string()),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

fn delete(key: &'static str) -> TxnOp {
    TxnOp::Delete(DeleteRequest {
        keys: KeyRange::single(Bytes::from_static(key.as_bytes())),
        prev_kv: false,
    })
}
