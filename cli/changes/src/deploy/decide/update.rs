//! [pure] The update of one service. `machine.rs` has its sequence, and the other modules have the rules that it applies.

pub(crate) mod activity;
pub(crate) mod baseline;
pub(crate) mod callers;
pub(crate) mod clients;
pub(crate) mod downtime;
pub(crate) mod drain;
pub(crate) mod effect;
pub(crate) mod machine;
pub(crate) mod observation;
pub(crate) mod options;
pub(crate) mod readiness;
pub(crate) mod targets;

#[cfg(test)]
mod readiness_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
pub(crate) mod tests;
