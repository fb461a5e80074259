//! [pure] The decisions of `muster config`.
//! The simulator runs `rollout` and `proposal` too.

mod copy;
pub(super) mod input;
mod lists;
pub mod log;
pub mod proposal;
pub mod rollout;
pub mod sight;
pub(super) mod traffic;

#[cfg(test)]
mod tests;
