//! `muster deploy`: updates the services of a Compose project on this host, and takes a bad version back.
//!
//! `decide` chooses the way for each service and judges the new containers. `update` performs that with the user's Compose,
//! the engine and the store. Start reading at `command.rs` and `decide/trial.rs`.
//!
//! `muster config` does the same for settings, and starts at `config.rs`.

mod args;
mod baseline;
mod command;
mod compose;
pub mod config;
mod decide;
mod deputy;
mod engine;
mod registry;
mod spares;
mod terminal;
mod update;
mod watch;

pub use args::Args;
pub use command::run;
