//! confd: renders configuration files from keys, keeps them up to date and reloads the services that read them.
//!
//! Each module imports only from those before it: `routing`, `render`, `decide`, `system`, `backends`, `deliver`, `settings`, `daemon`, `cli`.
//!
//! ```text
//!   store ─► backends ─► agent ─► engine (one snapshot) ─► files: stage ─► check_cmd ─► replace ─► reload_cmd
//!                          ▲                                                                          │
//!                          └── retry after an error ◄─────────────────────────────────────────────────┘
//! ```

#[macro_use]
extern crate agent;

pub mod backends;
pub mod cli;
pub mod daemon;
pub mod decide;
pub mod deliver;
pub mod render;
pub mod routing;
pub mod settings;
pub mod system;

pub use cli::program::run as run_config;
pub use daemon::run::{Agent, StartError};
pub use daemon::status::Status;
pub use routing::{ListedRoute, ListedServer, Roster};
pub use settings::built_in::BuiltIn;
pub use settings::config::{
    Args, BackendKind, CertificateArgs, Config, ConfigError, RouteArgs, own_sealing_key,
    record_confd_of_up,
};
