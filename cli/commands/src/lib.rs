//! muster's own commands, one file and one flag struct each, the recipes of `muster ctl`, and the web page (`page.rs`).
//! They use only the store's public protocol, so they also work with etcd.

#[macro_use]
extern crate agent;

mod agents;
mod certificates;
pub mod ctl;
mod data_dir;
mod doctor;
pub mod explain;
mod give_name;
pub mod grants;
pub mod hosts;
mod overview;
pub mod page;
pub mod pause;
mod policy;
mod recipes;
mod routes;
mod services;
mod single;
mod status;
mod traffic;
mod ui;
pub mod upgrade;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Subcommand;
use clap::error::ErrorKind;
use syntax::flags::UsageError;

pub use self::data_dir::{data_dir, default_data_dir};
pub use self::overview::table::printable;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List services and their instances, with health and age
    Services(Box<services::Args>),
    /// List the host names and paths that are routed to services
    Routes(Box<routes::Args>),
    /// Show requests, errors and durations per route or instance
    Traffic(Box<traffic::Args>),
    /// List, import, export and renew certificates; trust the local CA
    Certs(Box<certificates::Args>),
    /// Manage policies: named sets of route options, such as basic auth
    Policy(Box<policy::Args>),
    /// List the running agents, with their progress and failing files
    Agents(Box<agents::Args>),
    /// Summarise the store: members, leader, space, alarms, leases
    Status(Box<status::Args>),
    /// Check the store, the hosts and this machine, and suggest fixes
    Doctor(Box<doctor::Args>),
    /// Show what an upgrade would change here (`upgrade --check`)
    Upgrade(Box<upgrade::Args>),
    /// Serve the web UI on this machine
    Ui(Box<ui::Args>),
}

impl Command {
    /// Runs the command and reports its failure. `build` is this program's build name. Only the program itself
    /// can do `check_host`, the part of `upgrade --check` that is about this host's agents.
    pub async fn run(
        self,
        build: &str,
        check_host: fn() -> Vec<upgrade::effects::Line>,
    ) -> ExitCode {
        let result = match self {
            Self::Services(args) => services::run(*args).await,
            Self::Routes(args) => routes::run(*args).await,
            Self::Traffic(args) => Box::pin(traffic::run(*args)).await,
            Self::Certs(args) => Box::pin(certificates::run(*args)).await,
            Self::Policy(args) => Box::pin(policy::run(*args)).await,
            Self::Agents(args) => agents::run(*args).await,
            Self::Status(args) => Box::pin(status::run(*args)).await,
            Self::Doctor(args) => Box::pin(doctor::run(*args)).await,
            Self::Upgrade(args) => Ok(Box::pin(upgrade::run(*args, build, check_host)).await),
            Self::Ui(args) => ui::run(*args).await,
        };
        result.unwrap_or_else(|failure| failure.report_as_muster())
    }
}

/// Rewrites the program's arguments for a command that takes the flags of `muster ctl`, so that it also takes their
/// syntax: `--json=false`, repeated flags and empty values. `other` is such a command from outside this crate. Other
/// command lines are returned unchanged.
pub fn normalize(
    mut args: Vec<OsString>,
    other: clap::Command,
) -> Result<Vec<OsString>, clap::Error> {
    let name = args.get(1).and_then(|name| name.to_str());
    let Some(name) = name.filter(|name| Command::has_subcommand(name) || *name == other.get_name())
    else {
        return Ok(args);
    };
    let commands = Command::augment_subcommands(clap::Command::new("muster"));
    let command = commands.find_subcommand(name).cloned().unwrap_or(other);
    let mut command = command.bin_name(format!("muster {name}"));
    let (is_certs, words) = (name == "certs", args.split_off(2));
    let has = |word: &str| words.iter().any(|given| given == word);
    let wants_long_help = has("--help") || has("help");
    let mut flags = syntax::flags::normalize(words.clone(), &command, &[]);
    // Without an action, other commands show their help, and `certs` its list.
    if is_certs
        && !wants_long_help
        && !has("-h")
        && flags.as_ref().is_ok_and(|flags| *flags == ["--help"])
    {
        let listing = std::iter::once("list".into()).chain(words.clone());
        flags = syntax::flags::normalize(listing, &command, &[]);
    }
    match flags {
        Ok(mut flags) => {
            // etcdctl has only one form of its help.
            let is_help = flags.last().is_some_and(|flag| flag == "--help");
            if is_help && !wants_long_help {
                flags.pop();
                flags.push("-h".into());
            }
            args.extend(flags);
        }
        // clap refuses these too, and names the nearest word.
        Err(UsageError::Command { .. } | UsageError::Flag(_)) => args.extend(words),
        Err(bad) => return Err(command.error(ErrorKind::UnknownArgument, bad)),
    }
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_lines_are_well_formed() {
        Command::augment_subcommands(clap::Command::new("muster")).debug_assert();
    }
}
