//! Reads flags and the configuration file, also in the spelling of other registrators.

pub mod config;
pub mod upstream;
