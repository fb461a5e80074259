//! The command line client. Flags, environment, output and exit statuses match etcdctl 3.7. `flags.rs` holds the global
//! flags, `command/` has one file per command family, `format/` one per output format, and `recipes/` the commands that
//! etcdctl lacks. The crate uses only the wire protocol; commands that work on files are in `store-utl`.
//!
//! Each module imports only from those before it: `failure`, `prompt`, `cmdline`, `flags`, `connect`, `web`, `members`, `format`, `child`, `recipes`, `command`, `v2`.

mod child;
mod cmdline;
mod command;
pub mod connect;
pub mod failure;
pub mod flags;
mod format;
pub mod members;
mod prompt;
mod recipes;
mod v2;
pub mod web;

use std::process::ExitCode;

use clap::Parser;

pub use crate::cmdline::without_empty_variables;
pub use crate::command::Command;
use crate::failure::Failure;
pub use crate::flags::Globals;
pub use crate::recipes::instances::warn_if_invalid;
pub use crate::v2::clap_command as declared_v2;

/// The command line after the program's name.
#[derive(Debug, Parser)]
#[command(
    name = "etcdctl",
    about = "A command line client for the store",
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

/// Runs a command line (without the program name) and returns its exit status.
pub async fn run(args: Vec<std::ffi::OsString>) -> ExitCode {
    if std::env::var_os("ETCDCTL_API").is_some_and(|api| api == "2") {
        return v2::run(args).await;
    }
    let cli = match cmdline::read::<Cli>(args) {
        Ok(cli) => cli,
        Err(error) if error.exit_code() == 0 => error.exit(),
        Err(error) => return Failure::error(syntax::flags::first_line(&error)).report(),
    };
    match command::run(cli.command, &cli.globals).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::Cli;
    use crate::cmdline;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_usage_error_has_one_line() {
        for (line, wanted) in [
            (
                "service register",
                "the following required arguments were not provided: --port <PORT>, <NAME>",
            ),
            (
                "snapshot sav3",
                r#"unknown command "sav3" for "etcdctl snapshot""#,
            ),
            (
                "get a --rev x",
                r#"invalid argument "x" for "--rev" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
            ),
            (
                "get a --dial-timeout 5",
                r#"invalid argument "5" for "--dial-timeout" flag: time: missing unit in duration "5""#,
            ),
        ] {
            let args = line.split(' ').map(Into::into);
            let error = cmdline::read::<Cli>(args).map(drop).unwrap_err();
            assert_eq!(syntax::flags::first_line(&error), wanted);
        }
    }
}
