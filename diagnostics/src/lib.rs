//! How a part reports on itself: to people, to Prometheus, to probes and to systemd. Knows nothing about any part.

mod error;
pub mod http;
pub mod metrics;
pub mod systemd;

pub use error::chain;
