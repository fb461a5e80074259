//! [pure] The decisions of a run: its plan, the trial of new containers, and the end of a drain.
//! They know neither Compose's command line, nor the engine, nor the store.

pub(crate) mod activity;
pub(crate) mod baseline;
pub(crate) mod callers;
pub(crate) mod container;
pub(crate) mod copy;
pub(crate) mod drain;
pub(crate) mod gap;
pub(crate) mod image;
pub(crate) mod labels;
pub(crate) mod observation;
pub(crate) mod options;
pub(crate) mod order;
pub(crate) mod plan;
pub(crate) mod probe;
pub(crate) mod progress;
pub(crate) mod project;
pub(crate) mod readiness;
pub(crate) mod review;
pub(crate) mod trial;

#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod readiness_tests;
#[cfg(test)]
mod trial_tests;
