//! Reads flags and the configuration file, also in the spelling of other registrators.
//! The result is a validated `Config`.

pub mod config;
pub mod upstream;
