//! confd: renders configuration files from keys, keeps them up to date and reloads the services that read them.
//!
//! Each module imports only from those before it: `system`, `settings`, `daemon`, `cli`.
//!
//! ```text
//!   store ─► backends ─► agent ─► engine (one snapshot) ─► files: stage ─► check_cmd ─► replace ─► reload_cmd
//!                          ▲                                                                          │
//!                          └── retry after an error ◄─────────────────────────────────────────────────┘
//! ```

#[macro_use]
extern crate agent;

pub mod cli;
pub mod daemon;
pub mod settings;
pub mod system;

pub use cli::program::run as run_config;
pub use confd_templates::routing::{ListedRoute, ListedServer, Roster};
pub use daemon::run::{Agent, StartError};
pub use daemon::status::Status;
pub use settings::built_in::BuiltIn;
pub use settings::config::{
    Args, BackendKind, CertificateArgs, Config, ConfigError, RouteArgs, own_sealing_key,
    record_confd_of_up,
};
