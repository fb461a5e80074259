//! [pure] The decisions of `muster config`.
//! The simulator runs `rollout` and `proposal` too.

pub(super) mod input;
pub mod log;
pub mod proposal;
pub mod rollout;
pub mod sight;

#[cfg(test)]
mod tests;
