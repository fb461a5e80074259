//! [pure] The state machine that decides when to inspect and what to write, and its status.
//! Start at `agent.rs`.

pub mod agent;
pub mod latency;
pub mod plan;
pub mod status;
pub mod succession;
pub mod work;
