//! Answers DNS questions from the registry.
//!
//! Pure: `table` holds the names, `lookup` answers from them, `message` reads questions and fits answers in, `limiter` says
//! who asks too much. Shells: `sockets` takes questions to the `desk`, `follow` keeps the table as the store is, `forward`
//! asks other name servers, `host` reads this machine's addresses, `api` answers HTTP, `run` ties them
//! together, `verb` answers people.

mod api;
mod args;
mod config;
mod counts;
mod desk;
pub mod explain;
mod follow;
mod forward;
mod freshness;
mod host;
mod instance;
mod limiter;
pub mod lookup;
pub mod message;
mod metrics;
mod order;
pub mod reference;
mod run;
mod sockets;
mod spelling;
mod status;
pub mod table;
mod verb;

pub use args::{Args, RegistryArgs};
pub use config::{Config, ConfigError};
pub use forward::Servers;
pub use run::{Agent, StartError, main};
pub use sockets::BindError;
pub use status::{Status, Store};
pub use verb::{explain, is_own_name};
