//! [pure] The decisions of `muster config`.
//! The simulator runs `rollout` and `proposal` too.

mod agent_state;
pub(super) mod input;
pub(crate) mod lists;
pub mod log;
pub mod observation;
pub mod proposal;
pub mod rollout;
pub(super) mod traffic;

#[cfg(test)]
mod tests;
