//! Observes containers: `docker` follows the engine,
//! `probe` runs health checks, `ports` looks for listeners, and `hung_proxy` checks a proxy's workers.

pub(crate) mod docker;
pub(crate) mod hung_proxy;
pub(crate) mod ports;
pub(crate) mod probe;
