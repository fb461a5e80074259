//! The client for the container engine: `bollard` over a Unix socket, TCP, TLS or ssh, for Docker and Podman.
//!
//! Each module imports only from those before it: `search`, `errors`, `client`, `socket`, `remote`, `address`, `dialer`, `query`.

mod address;
mod client;
mod dialer;
mod errors;
mod query;
mod remote;
mod search;
mod socket;

pub use address::EngineTls;
pub use bollard::errors::Error;
pub use bollard::{body_full, exec, models, query_parameters};
pub use client::{Client, Listed, collect, within};
pub use dialer::{Dialer, PING_TIMEOUT};
pub use errors::{API_MIN, connect_error, is_not_found, reason, version_warning};
pub use query::{QueryError, query};
pub use search::{DOCKER_HOST_DEFAULT, default_host};
