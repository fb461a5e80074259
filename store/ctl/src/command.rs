//! The subcommands, one file per family. Each validates its arguments, connects, sends its request and passes the
//! response to the printer.

mod alarm;
mod auth;
mod check;
mod downgrade;
mod elect;
mod endpoint;
mod kv;
mod leader;
mod lease;
mod lock;
mod member;
mod mirror;
mod role;
mod snapshot;
mod tokenize;
mod txn;
mod user;
mod watch;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use clap::Subcommand;
use store_proto::release;

use crate::connect::with_timeout;
use crate::failure::Failure;
use crate::flags::{self, Globals};
use crate::format::Printer;

/// Further commands, which share etcdctl's global flags and exit statuses.
pub trait Extension: Subcommand {
    fn run(self, globals: &Globals, printer: &Printer)
    -> impl Future<Output = Result<(), Failure>>;
}

/// A command with its flags.
#[derive(Debug, Subcommand)]
pub(crate) enum Command<E: Extension> {
    /// Get a key or a range of keys
    Get(kv::Get),
    /// Put a key
    Put(kv::Put),
    /// Delete a key or a range of keys
    Del(kv::Del),
    /// Run several requests in one transaction
    Txn(txn::Txn),
    /// Discard the history before a revision
    Compaction(kv::Compaction),
    /// Watch a key or a range of keys for changes
    Watch(watch::Watch),
    /// Manage leases
    #[command(subcommand)]
    Lease(lease::Lease),
    /// Manage cluster members
    #[command(subcommand)]
    Member(member::Member),
    /// Query the health, status or hash of each endpoint
    #[command(subcommand)]
    Endpoint(endpoint::Endpoint),
    /// List or disarm alarms
    #[command(subcommand)]
    Alarm(alarm::Alarm),
    /// Save, inspect or restore a snapshot
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Release the memory of deleted keys
    Defrag(endpoint::Defrag),
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(auth::Auth),
    /// Manage users
    #[command(subcommand)]
    User(user::User),
    /// Manage roles
    #[command(subcommand)]
    Role(role::Role),
    /// Hold a lock while a command runs, or until interrupted
    Lock(lock::Lock),
    /// Take part in an election, or observe its leader
    Elect(elect::Elect),
    #[command(flatten)]
    Extension(E),
    /// Transfer leadership to another member
    MoveLeader(leader::MoveLeader),
    /// Downgrade the cluster to an older version
    #[command(subcommand)]
    Downgrade(downgrade::Downgrade),
    /// Mirror keys to another store
    MakeMirror(mirror::MakeMirror),
    /// Check the store's performance or memory use
    #[command(subcommand)]
    Check(check::Check),
    /// Show the global flags
    Options,
    /// Print the client and API versions
    Version,
}

pub(crate) async fn run<E: Extension>(
    command: Command<E>,
    globals: &Globals,
) -> Result<(), Failure> {
    let globals = &globals.ready().await?;
    let printer = Printer::new(globals)?;
    match command {
        Command::Get(get) => get.run(globals, &printer).await,
        Command::Put(put) => put.run(globals, &printer).await,
        Command::Del(del) => del.run(globals, &printer).await,
        Command::Txn(txn) => txn.run(globals, &printer).await,
        Command::Compaction(compaction) => compaction.run(globals, &printer).await,
        Command::Watch(watch) => watch.run(globals, printer).await,
        Command::Lease(lease) => lease.run(globals, &printer).await,
        Command::Member(member) => member.run(globals, &printer).await,
        Command::Endpoint(endpoint) => endpoint.run(globals, &printer).await,
        Command::Alarm(alarm) => alarm.run(globals, &printer).await,
        Command::Snapshot(snapshot) => snapshot.run(globals).await,
        Command::Defrag(defrag) => defrag.run(globals).await,
        Command::Auth(auth) => auth.run(globals, &printer).await,
        Command::User(user) => user.run(globals, &printer).await,
        Command::Role(role) => role.run(globals, &printer).await,
        Command::Lock(lock) => lock.run(globals, &printer).await,
        Command::Elect(elect) => elect.run(globals, &printer).await,
        Command::Extension(command) => command.run(globals, &printer).await,
        Command::MoveLeader(leader) => leader.run(globals, &printer).await,
        Command::Downgrade(downgrade) => downgrade.run(globals, &printer).await,
        Command::MakeMirror(mirror) => mirror.run(globals).await,
        Command::Check(check) => check.run(globals).await,
        Command::Options => {
            flags::show_options();
            Ok(())
        }
        Command::Version => {
            println!(
                "etcdctl version: {}\nAPI version: {}",
                release::VERSION,
                release::API_VERSION
            );
            Ok(())
        }
    }
}

/// Returns the raw bytes of a key, value or range end argument.
pub(crate) fn bytes(arg: &OsStr) -> Bytes {
    Bytes::copy_from_slice(arg.as_bytes())
}

/// Returns a name or number argument as text. Fails if it is not UTF-8.
pub(crate) fn text(arg: &OsString) -> Result<&str, Failure> {
    arg.to_str().ok_or_else(|| {
        let line = format!("{arg:?}: string field contains invalid UTF-8");
        Failure::bad_arguments(line)
    })
}

/// Go's error message for an invalid integer.
fn bad_number(text: &str) -> String {
    format!("strconv.ParseInt: parsing {text:?}: invalid syntax")
}

/// Parses a hexadecimal lease ID. A negative one, as a fleet's worker has, is printed without a sign.
fn lease_id(text: &str, context: &str) -> Result<i64, Failure> {
    let unsigned = |_| u64::from_str_radix(text, 16).map(u64::cast_signed);
    i64::from_str_radix(text, 16)
        .or_else(unsigned)
        .map_err(|_| {
            let reason = bad_number(text);
            Failure::bad_arguments(format!(
                "bad lease ID{context} ({reason}), expecting ID in Hex"
            ))
        })
}
