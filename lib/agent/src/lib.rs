//! The shell that all components share: failures, output, shutdown signals, Prometheus metrics, the status API, systemd,
//! the clock, limited reads, atomic writes and the identity of processes. Depends on none of the components.

pub mod atomic_file;
pub mod clock;
mod error;
pub mod failure;
pub mod http;
pub mod input;
pub mod metrics;
pub mod output;
pub mod process;
pub mod rebinding;
pub mod shutdown;
pub mod systemd;
pub mod table;

pub use error::{causes, chain, join, root_cause};
pub use failure::Failure;
