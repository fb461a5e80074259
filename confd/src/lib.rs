//! confd: keeps configuration files equal to what the store says, and services running on them.
//!
//! Each module imports only from those before it: `render`, `decide`, `system`, `backends`, `deliver`, `settings`, `daemon`, `cli`.
//!
//! ```text
//!   store ─► backends ─► agent ─► engine (one snapshot) ─► files: stage ─► check_cmd ─► replace ─► reload_cmd
//!                          ▲                                                                          │
//!                          └── retry until it holds ◄─────────────────────────────────────────────────┘
//! ```

pub mod backends;
pub mod cli;
pub mod daemon;
pub mod decide;
pub mod deliver;
pub mod render;
pub mod settings;
pub mod system;

pub use cli::program::{main, run as run_config};
pub use daemon::run::{Agent, StartError};
pub use daemon::status::Status;
pub use settings::config::{Args, BackendKind, Config, ConfigError};
pub use settings::front::place::{FrontError, with_front};
