//! Keeps every running container registered in the store under one lease.
//!
//! Each module imports only from those before it: `rules`, `decide`, `system`, `registry`, `settings`, `observe`, `daemon`, `cli`.

#[macro_use]
extern crate agent;

pub mod cli;
mod daemon;
pub mod decide;
mod observe;
pub mod registry;
pub mod rules;
pub mod settings;
mod system;

pub use cli::verb::address::explain as explain_address;
pub use cli::verb::advice::of_host as warnings_of_host;
pub use cli::verb::clap_command as declared_verb;
pub use cli::verb::main;
pub use cli::verb::node;
pub use cli::verb::with_etcdctl_env as with_client_variables;
pub use cli::verb::{local, own_proxy, plan, report};
pub use daemon::run::{Agent, StartError};
pub use decide::status::Status;
pub use observe::hung_proxy::is_hung as is_proxy_hung;
pub use observe::probe::run_http as probe_http;
pub use registry::survey;
pub use settings::config::{Args, Config, ConfigError, SelectionArgs, StopPolicy};
