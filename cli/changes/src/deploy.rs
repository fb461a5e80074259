//! `muster deploy`: brings a Compose project on this host into the state that `docker compose up` would leave, without
//! downtime, and rolls a bad version back.
//!
//! | module | job |
//! |---|---|
//! | `decide` | every decision, as pure code. Start reading at `decide/update/machine.rs` |
//! | `access` | Docker, Compose and the store |
//! | `plan` | gets the images, plans the whole project and prints the plan |
//! | `update` | performs the effects of one service's update |
//! | `run` | performs the steps of a plan, and the final check |
//!
//! Each module imports only from those before it: `decide`, `args`, `terminal`, `access`, `plan`, `update`, `run`, `command`.

mod access;
mod args;
mod command;
mod decide;
mod plan;
mod run;
mod terminal;
mod update;

pub use self::args::Args;
pub use self::command::run;
