//! Requests whose cost grows with the number of keys, run in steps so that the caller can do other work in between.
//!
//! A step takes a `budget` and subtracts what it spends. One unit is the visit of one key, about 50 ns. A step with a
//! budget of at least 1 makes progress, and the result does not depend on the budgets. Requests that name only single
//! keys need no steps; see `txn.rs`.
//!
//! Another thread would need a copy of the index, or a lock on every put. The log does not record the steps, so members
//! may divide the work differently.

mod deletion;
mod read;
mod transaction;
mod write;

pub use read::{LongRead, ReadReply};
pub use write::LongWrite;

/// Budget spent on an operation or comparison besides its walk: one or two searches in the index.
pub(crate) const OPERATION_COST: usize = 8;
