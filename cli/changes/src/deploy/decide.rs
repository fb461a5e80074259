//! [pure] The decisions of an update: its plan, and the trial of the new containers.
//! They know neither Compose's command line, nor the engine, nor the store.

pub(crate) mod container;
pub(crate) mod plan;
pub(crate) mod project;
pub(crate) mod sight;
pub(crate) mod trial;

#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod trial_tests;
