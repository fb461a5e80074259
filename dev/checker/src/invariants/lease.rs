//! A lease never expires early, and its delay is bounded (etcd API guarantees, "leases"; Raft thesis 6.4.1 on clocks): a confirmed
//! lease lasts for its TTL from the time of the request, measured by a clock with the largest allowed drift. Only the bound on
//! being late needs a leader and a majority, so it is looked at when all faults are over.

use std::collections::BTreeMap;

use store_machine::revision::LeaseId;

use crate::history::Time;
use crate::invariants::{Check, broken};
use crate::model::Model;

/// Microseconds in a second.
const SECOND: Time = 1_000_000;

#[derive(Clone, Copy, Debug)]
struct Renewal {
    ttl_seconds: i64,
    /// When the latest renewal that was answered had been asked for.
    renewed: Time,
}

/// The confirmations that lease holders have received.
#[derive(Debug, Default)]
pub struct Renewals {
    leases: BTreeMap<LeaseId, Renewal>,
    /// Index of each grant.
    granted: BTreeMap<LeaseId, u64>,
    /// Leases that ended by time.
    pub expired: u64,
}

impl Renewals {
    /// A grant was applied.
    pub fn granted(&mut self, id: LeaseId, index: u64) {
        self.granted.insert(id, index);
    }

    /// A holder receives "lease not found".
    pub fn missed(&self, model: &Model, id: LeaseId, floor_index: u64) -> Check {
        let known = self
            .granted
            .get(&id)
            .is_some_and(|index| *index <= floor_index);
        if known && model.leases().any(|lease| lease == id) {
            return broken(
                "a lease never expires early",
                format!("lease {id} is alive, but was reported to its holder as expired"),
            );
        }
        Ok(())
    }

    /// A grant or a renewal, asked for at `asked`, is answered with a time to live.
    pub fn on_answer(&mut self, id: LeaseId, ttl_seconds: i64, asked: Time) {
        let renewal = self.leases.entry(id).or_insert(Renewal {
            ttl_seconds,
            renewed: asked,
        });
        renewal.renewed = renewal.renewed.max(asked);
    }

    /// A revoke that no client asked for was applied; its leader decided it at `decided`. Clocks are too
    /// fast by `skew` parts per thousand at most.
    pub fn ended(&mut self, skew: u64, id: LeaseId, decided: Time) -> Check {
        self.expired += 1;
        self.holds(skew, id, decided)
    }

    /// A lease that was gone at a moment, and that no client had revoked, had reached its TTL.
    pub fn holds(&self, skew: u64, id: LeaseId, decided: Time) -> Check {
        let Some(renewal) = self.leases.get(&id) else {
            // The client that requested the lease has no response yet.
            return Ok(());
        };
        let ttl = u64::try_from(renewal.ttl_seconds).unwrap_or(0) * SECOND;
        let least = ttl * 1_000 / (1_000 + skew);
        // A member's clock shows whole milliseconds.
        if decided + 2_000 < renewal.renewed + least {
            return broken(
                "a lease never expires early",
                format!(
                    "lease {id} of {} s, kept alive by a request at {} µs, was ended at {decided} µs",
                    renewal.ttl_seconds, renewal.renewed
                ),
            );
        }
        Ok(())
    }
}

/// Checks the end state, after an idle period longer than any TTL. Only the leases that `kept` reports as kept alive may remain.
pub fn finished(model: &Model, kept: impl Fn(LeaseId) -> bool) -> Check {
    match model.leases().find(|lease| !kept(*lease)) {
        None => Ok(()),
        Some(lease) => broken(
            "a lease expires within a bounded delay",
            format!("lease {lease} is still alive long after its last renewal"),
        ),
    }
}

#[cfg(test)]
mod tests;
