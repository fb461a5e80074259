//! Reporting shared by all components: error chains, Prometheus metrics, the status API and systemd.
//! Depends on none of the components.

mod error;
pub mod http;
pub mod metrics;
pub mod systemd;

pub use error::{causes, chain, join, root_cause};
