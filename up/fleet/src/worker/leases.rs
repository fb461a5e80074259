//! [pure] A lease's id names its worker: the sign bit, 31 bits of the host's id, and 32 bits of the worker's choice.
//! The store and the agents choose only positive ids, so no key that a worker could pick gives it a member's lease.
//! A grant's leases have bits of a hash instead, and are positive, because etcdctl takes a negative id for a flag.

use catalog::fleet::Host;
use store_machine::revision::LeaseId;

/// 4,096: one for each route, and a few for the agents.
const LEASES_MAX: usize = 4_096;
/// 31 days: longer than a planned drain.
const TTL_SECONDS_MAX: i64 = 31 * 86_400;
const CHOSEN_BITS: i64 = 0xFFFF_FFFF;

/// The lease ids of one worker, or of one grant on one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leases(i64);

impl Leases {
    pub(crate) fn of(host: &Host) -> Self {
        let digits = host.id.get(..8).unwrap_or_default();
        Self(i64::from_str_radix(digits, 16).unwrap_or(0) << 32 | i64::MIN)
    }

    /// See [`catalog::grant::lease_block`].
    pub fn of_grant(name: &str, created: i64, host: &str) -> Self {
        Self(catalog::grant::lease_block(name, created, host) << 32)
    }

    /// The id for a lease that a client requests as `id`, which may leave the choice to the store.
    pub const fn requested(self, id: LeaseId, random: i64) -> LeaseId {
        self.id(if id.0 == 0 { random } else { id.0 })
    }

    pub const fn contains(self, id: LeaseId) -> bool {
        id.0 & !CHOSEN_BITS == self.0
    }

    pub(super) const fn id(self, chosen: i64) -> LeaseId {
        LeaseId(self.0 | chosen & CHOSEN_BITS)
    }

    pub fn check_grant(self, ttl_seconds: i64, all: &[LeaseId]) -> Result<(), String> {
        let holder = if self.0 < 0 { "worker" } else { "grant" };
        if ttl_seconds > TTL_SECONDS_MAX {
            return Err(format!("a {holder}'s lease may last at most 31 days"));
        }
        match all.iter().filter(|id| self.contains(**id)).count() {
            ..LEASES_MAX => Ok(()),
            _ => Err(format!("a {holder} may hold at most {LEASES_MAX} leases")),
        }
    }
}
