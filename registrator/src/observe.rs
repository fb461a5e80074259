//! Asks the container engine, and the instances for their health.

pub(crate) mod docker;
pub(crate) mod probe;
