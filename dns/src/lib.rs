//! Answers DNS queries from the registry.
//!
//! Pure: `table` holds the names, `lookup` answers from it through `selection`, `message` parses queries and encodes responses, `limiter`
//! limits each client's rate, `reach` withholds other hosts' bridge addresses.
//! I/O: `announce` publishes the status key, `sockets` passes queries to `handler`, `follow` syncs the table with the store,
//! `copy_file` saves it for the next start, `local` restores it and checks this host's containers,
//! `forward` and `upstream` query other servers for the clients that
//! `isolation` permits, `host` reads the host's addresses, `api` serves the status, `run` starts them
//! all, and `verb` implements `muster explain`.

mod access;
mod announce;
mod api;
mod args;
mod config;
mod copy;
mod copy_file;
mod counts;
pub mod explain;
mod follow;
mod forward;
mod freshness;
mod handler;
mod host;
mod instance;
mod isolation;
mod limiter;
mod local;
pub mod lookup;
pub mod message;
mod metrics;
mod order;
mod reach;
pub mod reference;
mod run;
mod selection;
mod sockets;
mod spelling;
mod status;
pub mod table;
mod upstream;
mod verb;

pub use args::{Args, RegistryArgs};
pub use config::{Config, ConfigError};
pub use forward::Servers;
pub use run::{Agent, StartError, main};
pub use sockets::BindError;
pub use status::{Status, Store};
pub use verb::{explain, is_own_name};
