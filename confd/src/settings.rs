//! Reads flags, configuration files and the folder of resources.

pub mod confdir;
pub mod config;
pub mod dialect;
pub mod front;
pub(crate) mod layers;
