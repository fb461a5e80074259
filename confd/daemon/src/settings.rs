//! Reads flags, configuration files and the folder of resources.

pub(crate) mod built_in;
pub mod confdir;
pub mod config;
pub mod dialect;
pub mod env_from;
mod language;
pub(crate) mod layers;
