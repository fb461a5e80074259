//! The command line client. Flags, environment, output and exit statuses match etcdctl 3.7. `flags.rs` holds the global
//! flags, `command/` has one file per command family, and `format/` one per output format. An [`Extension`] adds commands
//! that etcdctl lacks. The crate uses only the wire protocol; commands that work on files are in `store-utl`.
//!
//! Each module imports only from those before it: `failure`, `prompt`, `cmdline`, `flags`, `connect`, `web`, `members`, `format`, `child`, `process`, `holding`, `command`, `v2`.

#[macro_use]
extern crate agent;

pub mod child;
pub mod cmdline;
mod command;
pub mod connect;
pub mod failure;
pub mod flags;
pub mod format;
pub mod holding;
pub mod members;
pub mod process;
mod prompt;
mod v2;
pub mod web;

use std::process::ExitCode;

use clap::Parser;

pub use crate::cmdline::without_empty_variables;
use crate::command::Command;
pub use crate::command::Extension;
use crate::failure::Failure;
pub use crate::flags::Globals;
pub use crate::v2::clap_command as declared_v2;

/// The command line after the program's name.
#[derive(Debug, Parser)]
#[command(
    name = "etcdctl",
    about = "A command line client for the store",
    arg_required_else_help = true
)]
pub struct Cli<E: Extension> {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command<E>,
}

/// Runs a command line (without the program name) and returns its exit status.
pub async fn run<E: Extension>(args: Vec<std::ffi::OsString>) -> ExitCode {
    if std::env::var_os("ETCDCTL_API").is_some_and(|api| api == "2") {
        return Box::pin(v2::run(args)).await;
    }
    let cli = match cmdline::read::<Cli<E>>(args) {
        Ok(cli) => cli,
        Err(error) if error.exit_code() == 0 => {
            return agent::output::status_after(error.print(), 0);
        }
        Err(error) => return Failure::error(syntax::flags::first_line(&error)).report(),
    };
    match command::run(cli.command, &cli.globals).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
