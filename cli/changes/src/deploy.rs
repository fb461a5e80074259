//! `muster deploy`: updates the services of a Compose project on this host, and takes a bad version back.
//!
//! `decide` chooses the way for each service and judges the new containers. `update` performs that with the user's Compose,
//! the engine and the store. Start reading at `command.rs` and `decide/trial.rs`.

mod args;
mod command;
mod compose;
mod decide;
mod deputy;
mod engine;
mod registry;
mod spares;
mod terminal;
mod update;
mod watch;

pub use self::args::Args;
pub use self::command::run;
