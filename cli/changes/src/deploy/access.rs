//! Access to Docker, Compose and the store, and the command's second process.

pub(crate) mod compose;
pub(crate) mod context;
pub(crate) mod docker_context;
pub(crate) mod engine;
pub(crate) mod files;
pub(crate) mod restore_point;
pub(crate) mod sockets;
pub(crate) mod store;
mod volumes;
pub(crate) mod watchdog;
