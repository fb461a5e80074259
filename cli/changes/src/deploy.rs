//! `muster deploy`: brings a Compose project on this host into the state that `docker compose up` would leave, without the
//! gap, and takes a bad version back.
//!
//! `planner.rs` gets the images and plans the whole project. `run.rs` performs the steps, `update.rs` one update, and `undo.rs`
//! the way back. The decisions are in `decide`. Start reading at `command.rs` and `decide/trial.rs`.

mod admission;
mod args;
mod callers;
mod command;
mod compose;
mod context;
mod decide;
mod docker_context;
mod early_check;
mod engine;
mod files;
mod gap;
mod images;
mod job;
mod judge;
mod networks;
mod observer;
mod pins;
mod planner;
mod preview;
mod prober;
mod registry;
mod rehearsal;
mod restore_point;
mod run;
mod terminal;
mod undo;
mod update;
mod watchdog;

pub use self::args::Args;
pub use self::command::run;
