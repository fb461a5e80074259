//! Offline tools for snapshots and data folders. Flags, output and exit statuses match etcdutl.
//!
//! `source.rs` opens and verifies a snapshot, `restore.rs` restores it, `status.rs` and `hash.rs` inspect it, and
//! `export.rs` converts it for etcd. `backup.rs` copies a data folder, and `migrate.rs` imports the v2 data that
//! `etcd2/` reads. `bootstrap.rs` creates the new data folders. `table.rs` and `progress.rs` print.

#[macro_use]
extern crate agent;

mod backup;
mod bootstrap;
mod etcd2;
mod exit;
mod export;
mod folder;
mod hash;
mod migrate;
pub mod progress;
mod restore;
mod source;
mod status;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use store_server::process::version;

pub use crate::backup::Backup;
pub use crate::exit::Exit;
pub use crate::restore::Restore;
pub use crate::status::Status;
pub use crate::table::{render_table, size};

/// The command line after the program's name.
#[derive(Debug, Parser)]
#[command(
    name = "etcdutl",
    about = "A command line tool for snapshots and the files of a stopped store",
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(flatten)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

/// Global flags.
#[derive(Clone, Debug, Args)]
struct Output {
    /// Output format: simple, fields, json or table
    #[arg(short = 'w', long, global = true, default_value = "simple")]
    write_out: String,
    /// Accepted for compatibility with etcdutl; no command waits for the lock on a data folder
    #[arg(long, global = true, value_name = "TIME", default_value = "10s", value_parser = syntax::duration::parse)]
    timeout: Duration,
}

/// Commands that etcdutl lacks. An abbreviation never resolves to one of these if it matches an etcdutl command.
const EXTRA_COMMANDS: [&str; 2] = ["backup", "export"];

#[derive(Debug, Subcommand)]
enum Command {
    /// Inspect, restore or export a snapshot
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Print the hash of the keys in a snapshot, as etcdutl does
    Hashkv(hash::Hashkv),
    /// Does nothing: data folders need no defragmentation
    Defrag(folder::Defrag),
    /// Back up the data folder of a stopped member
    Backup(Backup),
    /// Import the v2 keys of an etcd data folder into a new data folder
    Migrate(migrate::Migrate),
    /// Print the version of this tool
    Version,
}

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Show the hash, revision, key count and size of a snapshot
    Status(Status),
    /// Restore a snapshot into the data folder of a member of a new cluster
    Restore(Restore),
    /// Convert a snapshot to the format of another store
    Export(export::Export),
}

/// Makes the help show `command`, unless the program was started under the name of etcd's tool.
#[must_use]
pub fn as_typed(tool: clap::Command, command: &'static str) -> clap::Command {
    let started = std::env::args_os().next().unwrap_or_default();
    match std::path::Path::new(&started).ends_with(tool.get_name()) {
        true => tool,
        false => tool.bin_name(command),
    }
}

/// Runs a command line (without the program name) and returns its exit status.
pub fn run(args: Vec<std::ffi::OsString>) -> ExitCode {
    let program = as_typed(Cli::command(), "muster utl");
    let cli: Cli = match syntax::flags::read(args, program, &EXTRA_COMMANDS) {
        Ok(cli) => cli,
        Err(error) if error.exit_code() == 0 => {
            return agent::output::status_after(error.print(), 0);
        }
        Err(error) => return Failure::new(syntax::flags::first_line(&error)).report_as_etcd(),
    };
    let format = &cli.output.write_out;
    let done = match cli.command {
        Command::Snapshot(snapshot) => snapshot.run(format),
        Command::Hashkv(hashkv) => hashkv.run(format),
        Command::Defrag(defrag) => defrag.run(),
        Command::Backup(backup) => backup.run(),
        Command::Migrate(migrate) => migrate.run(),
        Command::Version => {
            println!(
                "etcdutl version: {}\nAPI version: {}",
                version::ETCD_VERSION,
                version::API_VERSION
            );
            Ok(())
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report_as_etcd(),
    }
}

impl Snapshot {
    pub fn run(self, format: &str) -> Result<(), Failure> {
        match self {
            Self::Status(status) => status.run(format),
            Self::Restore(restore) => restore.run(),
            Self::Export(export) => export.run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::{Cli, EXTRA_COMMANDS};

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    /// etcdutl 3.7's whole command tree, made from its source (`etcdutl/`): all of it is read.
    #[test]
    fn every_command_takes_every_flag_in_every_position_and_twice() {
        for (command, rest, flags) in [
            (
                "snapshot restore",
                "f",
                "--data-dir=d --wal-dir=d --initial-cluster=n=http://a:1 --initial-cluster-token=t \
                 --initial-advertise-peer-urls=http://a:1 --name=n --skip-hash-check --initial-memory-map-size=1 \
                 --bump-revision=1 --mark-compacted",
            ),
            ("snapshot status", "f", ""),
            ("hashkv", "f", "--rev=1"),
            ("defrag", "", "--data-dir=d"),
            ("migrate", "", "--data-dir=d --target-version=3.6 --force"),
            ("version", "", ""),
        ] {
            for flag in
                flags
                    .split_whitespace()
                    .chain(["--timeout=5s", "--write-out=json", "-w=json"])
            {
                let apart = flag.replacen('=', " ", 1);
                // Before its command a switch must have an explicit value: otherwise the next word would be its value.
                let (first, first_apart) = match flag.contains('=') {
                    true => (flag.to_owned(), apart.clone()),
                    false => (format!("{flag}=true"), format!("{flag}=true")),
                };
                for line in [
                    format!("{first} {command} {rest}"),
                    format!("{first_apart} {command} {rest}"),
                    format!("{command} {flag} {rest} {flag}"),
                    format!("{command} {rest} {apart}"),
                ] {
                    let args = line.split_whitespace().map(Into::into);
                    let read = syntax::flags::read::<Cli>(args, Cli::command(), &EXTRA_COMMANDS);
                    assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
                }
            }
        }
    }
}
