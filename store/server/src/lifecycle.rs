//! The program: starts and stops the replica, the listeners and background tasks in order.

pub(crate) mod compactor;
pub(crate) mod discovery;
pub mod program;
pub mod reference;
pub mod server;
pub(crate) mod supervisor;
