//! Deletes the keys of a range or of a lease in steps, in key order.

use std::ops::ControlFlow;

use crate::apply::Writes;
use crate::mvcc::{UNCOMMITTED, Walk};
use crate::reply::DeleteReply;
use crate::request::DeleteRequest;
use crate::revision::LeaseId;

/// Budget spent on deleting a key: about a microsecond.
const DELETE_COST: usize = 16;

#[derive(Debug)]
pub(super) struct Deletion {
    walk: Walk,
    prev_kv: bool,
    reply: DeleteReply,
}

impl Deletion {
    pub(super) fn new(request: DeleteRequest) -> Self {
        let mut walk = Walk::new(request.keys, UNCOMMITTED);
        walk.cost = DELETE_COST;
        Self {
            walk,
            prev_kv: request.prev_kv,
            reply: DeleteReply::default(),
        }
    }

    /// Continues while `budget` lasts, and returns the reply once the range is empty.
    pub(super) fn step(
        &mut self,
        writes: &mut Writes<'_>,
        budget: &mut usize,
    ) -> Option<DeleteReply> {
        let mut found = Vec::new();
        let ended = self.walk.step(writes.keyspace, budget, |kv| {
            found.push(kv.key);
            ControlFlow::Continue(())
        });
        for key in found {
            writes.delete_key(key, self.prev_kv, &mut self.reply);
        }
        ended.then(|| std::mem::take(&mut self.reply))
    }
}

/// Deletes keys of the lease while `budget` lasts. Returns true when none is left.
pub(super) fn delete_leased(writes: &mut Writes<'_>, id: LeaseId, budget: &mut usize) -> bool {
    let keys_max = budget.div_ceil(DELETE_COST);
    let keys = writes.leases.first_keys(id, keys_max);
    let ended = keys.len() < keys_max;
    *budget = budget.saturating_sub(keys.len() * DELETE_COST);
    for key in keys {
        writes.delete_key(key, false, &mut DeleteReply::default());
    }
    ended
}
