//! Reads flags, configuration files and the folder of resources.

pub mod confdir;
pub mod config;
pub mod dialect;
pub mod front;
mod language;
pub(crate) mod layers;
