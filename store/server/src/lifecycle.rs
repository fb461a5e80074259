//! Starts and stops the replica, the listeners and the background tasks in order.
//! `program` is the command-line entry point, and `server` the embeddable one.

pub(crate) mod compactor;
pub(crate) mod discovery;
pub mod program;
pub mod reference;
pub mod server;
