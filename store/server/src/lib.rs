//! The store's I/O layer: listeners, request decoding, timers and disk access.
//!
//! Each module imports only from those before it: `process`, `config`, `replica`, `clients`, `lifecycle`.

#[macro_use]
extern crate agent;

pub mod clients;
pub mod config;
pub mod lifecycle;
pub mod process;
pub mod replica;
