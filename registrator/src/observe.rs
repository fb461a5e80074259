//! Observes containers: `docker` is the client for the engine,
//! and `probe` runs health checks.

pub(crate) mod docker;
pub(crate) mod probe;
