//! The shell around the store: what listens, decodes, waits, writes and syncs.
//!
//! Each module imports only from those before it: `process`, `config`, `replica`, `clients`, `lifecycle`.

pub mod clients;
pub mod config;
pub mod lifecycle;
pub mod process;
pub mod replica;
