//! What etcdutl does: looks at a store's files, and turns a snapshot into a member's data folder, while no store runs on
//! them. Flags, output and exit statuses are etcdutl's.
//!
//! `source.rs` opens a snapshot and vouches for it, `restore.rs` makes a folder of one, `status.rs` and `hash.rs` look
//! at one, `export.rs` writes one for etcd. `backup.rs` copies a folder, `migrate.rs` makes one of what an etcd 2 kept,
//! which `etcd2/` reads; `founding.rs` is what all new folders have in common. `table.rs` prints, `progress.rs` shows
//! how far something is.

mod backup;
mod etcd2;
mod exit;
mod export;
mod failure;
mod folder;
mod founding;
mod hash;
mod migrate;
pub mod progress;
mod restore;
mod source;
mod status;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use store_server::process::version;

pub use crate::backup::Backup;
pub use crate::exit::Exit;
pub use crate::failure::Failure;
pub use crate::restore::Restore;
pub use crate::status::Status;
pub use crate::table::{drawn, size};

/// The command line after the program's name.
#[derive(Debug, Parser)]
#[command(
    name = "etcdutl",
    about = "A command line tool for the files of a store that is stopped",
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(flatten)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

/// How to print.
#[derive(Clone, Debug, Args)]
struct Output {
    /// Output format: simple, fields, json or table
    #[arg(short = 'w', long, global = true, default_value = "simple")]
    write_out: String,
    /// Taken as by etcdutl, which waits so long for the lock on a data folder; here no command waits
    #[arg(long, global = true, value_name = "TIME", default_value = "10s", value_parser = store_duration::parse)]
    timeout: Duration,
}

/// Commands that etcdutl does not have: the beginning of a command never means one of these instead of one of etcdutl's.
const BEYOND_ETCDUTL: [&str; 2] = ["backup", "export"];

#[derive(Debug, Subcommand)]
enum Command {
    /// Snapshots
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Checksum of the keys in a snapshot, as etcdutl gives it
    Hashkv(hash::Hashkv),
    /// There is nothing to defragment; says so
    Defrag(folder::Defrag),
    /// Copy the data folder of a member that is stopped
    Backup(Backup),
    /// Make a member's data folder of the keys of version 2 in an etcd's
    Migrate(migrate::Migrate),
    /// Version of this tool
    Version,
}

/// What to do with a snapshot.
#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// What is in it
    Status(Status),
    /// Make the data folder of a member of a new cluster of it
    Restore(Restore),
    /// Write it in the format of another store
    Export(export::Export),
}

/// Runs the command that `words` spell out (without the program's name) and gives its exit status.
#[must_use]
pub fn run(words: Vec<std::ffi::OsString>) -> ExitCode {
    let cli: Cli = match store_flags::read(words, Cli::command(), &BEYOND_ETCDUTL) {
        Ok(cli) => cli,
        Err(error) if error.exit_code() == 0 => error.exit(),
        Err(error) => return Failure::error(store_flags::first_line(&error)).report(),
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
        Err(failure) => failure.report(),
    }
}

impl Snapshot {
    /// Does it, and prints in that format.
    ///
    /// # Errors
    /// Why it could not be done.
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

    use super::{BEYOND_ETCDUTL, Cli};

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
                // Before its command a switch must say what it is: the next word would be its value.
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
                    let words = line.split_whitespace().map(Into::into);
                    let read = store_flags::read::<Cli>(words, Cli::command(), &BEYOND_ETCDUTL);
                    assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
                }
            }
        }
    }
}
