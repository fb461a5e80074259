//! The machine as a whole: tables for the rules of the reference, and a reference model that does the same by brute force.

pub(crate) mod dump;
mod model;
mod model_comparison;
pub(crate) mod rules;
mod steps;
pub(crate) mod strategies;
