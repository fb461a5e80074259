//! Changes that undo themselves: `muster deploy` for containers, and `muster config` for settings.
//! Both ask the store in the same way, send the test requests of `probe`, and judge traffic with `errors` against a `baseline`.
//!
//! Each module imports only from those before it: `errors`, `baseline`, `probe`, `prober`, `store`, `config`, `deploy`.

#[macro_use]
extern crate agent;

mod baseline;
pub mod config;
pub mod deploy;
mod errors;
mod probe;
mod prober;
mod store;
