//! The commands for `ETCDCTL_API=2`, with the output and exit statuses of etcdctl 3.4. `client.rs` sends requests and
//! `output.rs` prints. `keys.rs`, `watch.rs`, `cluster.rs` and `auth.rs` implement the commands for keys, watches,
//! members, and users and roles.

mod auth;
mod client;
mod cluster;
mod keys;
mod output;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agent::shutdown;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use store_client::access::{ConnectionArgs, Variables};
use store_client::error::Error;
use store_client::password;
use store_utl::Exit;

use self::client::Client;
use self::output::Output;
use crate::cmdline;
use crate::failure::Failure;
use crate::flags::{duration, go_bool};
use crate::prompt;

/// The current client port and that of etcd 0.4.
const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

/// The v2 command line.
#[derive(Debug, Parser)]
#[command(
    name = "etcdctl",
    about = "A command line client for the v2 API (ETCDCTL_API=2)",
    arg_required_else_help = true
)]
struct Cli {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: Command,
}

/// Flags every command takes.
#[derive(Clone, Debug, Args)]
struct Flags {
    /// Print each request to stderr
    #[arg(long, global = true)]
    debug: bool,
    /// Do not fetch the member list first; only affects the exit status when no member responds
    #[arg(long, global = true)]
    no_sync: bool,
    /// Output format: simple, extended or json
    #[arg(short, long, global = true, default_value = "simple")]
    output: String,
    /// Comma-separated member endpoints [default: $MUSTER_ENDPOINTS, else http://127.0.0.1:2379,http://127.0.0.1:4001]
    #[arg(
        long,
        global = true,
        alias = "endpoint",
        alias = "peers",
        short = 'C',
        env = "ETCDCTL_ENDPOINTS",
        value_delimiter = ','
    )]
    endpoints: Option<Vec<String>>,
    /// Domain to query for SRV records of the endpoints
    #[arg(short = 'D', long, global = true, env = "ETCDCTL_DISCOVERY_SRV")]
    discovery_srv: Option<String>,
    /// Service name suffix for the SRV query
    #[arg(long, global = true, env = "ETCDCTL_DISCOVERY_SRV_NAME")]
    discovery_srv_name: Option<String>,
    /// Accept endpoints without TLS from SRV records
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_DISCOVERY", default_value = "false", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", value_parser = go_bool)]
    insecure_discovery: bool,
    /// Client certificate (PEM) [default: $MUSTER_TLS_CERT]
    #[arg(long, global = true, env = "ETCDCTL_CERT_FILE")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file (PEM) [default: $MUSTER_TLS_KEY]
    #[arg(long, global = true, env = "ETCDCTL_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// Certificate authorities to trust (PEM) [default: $MUSTER_TLS_CACERT]
    #[arg(long, global = true, env = "ETCDCTL_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// User for authentication, as `name` (prompts for the password) or `name:password` [default: $MUSTER_USER, with
    /// $MUSTER_PASSWORD]
    #[arg(short, long, global = true, env = "ETCDCTL_USERNAME")]
    username: Option<String>,
    /// Timeout for connecting
    #[arg(long, global = true, value_parser = duration, default_value = "2s")]
    timeout: Duration,
    /// Timeout for commands other than watches
    #[arg(long, global = true, value_parser = duration, default_value = "5s")]
    total_timeout: Duration,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a new key
    Mk(keys::Write),
    /// Create a new directory
    Mkdir(keys::Write),
    /// Set a key
    Set(keys::Write),
    /// Create a directory, or update its TTL
    Setdir(keys::Write),
    /// Update an existing key
    Update(keys::Write),
    /// Update an existing directory
    Updatedir(keys::Write),
    /// Remove a key or a directory
    Rm(keys::Remove),
    /// Remove an empty directory
    Rmdir(keys::Remove),
    /// Get the value of a key
    Get(keys::Read),
    /// List a directory
    Ls(keys::Read),
    /// Wait for a change
    Watch(watch::Watch),
    /// Run a command for each change
    ExecWatch(watch::Watch),
    /// Check the health of the cluster
    ClusterHealth(cluster::Health),
    /// Manage cluster members
    #[command(subcommand)]
    Member(cluster::Member),
    /// Back up the data folder of a stopped member
    Backup(store_utl::Backup),
    /// Manage users
    #[command(subcommand)]
    User(auth::User),
    /// Manage roles
    #[command(subcommand)]
    Role(auth::Role),
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(auth::Auth),
}

/// Returns the clap definition of the v2 command line.
#[must_use]
pub fn clap_command() -> clap::Command {
    Cli::command()
}

/// Runs a command line and returns its exit status.
pub(crate) async fn run(args: Vec<OsString>) -> ExitCode {
    let args = std::iter::once("etcdctl".into()).chain(args);
    // If a flag is repeated, the last value wins.
    let program = Cli::command().args_override_self(true);
    let mut program = cmdline::without_empty_variables(program);
    let read = program.try_get_matches_from_mut(args);
    let read = read.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = match read {
        Ok(cli) => cli,
        Err(error) if error.exit_code() == 0 => {
            return agent::output::status_after(error.print(), 0);
        }
        Err(error) => return usage_error(&error).report(),
    };
    match perform(cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Reports a parse error as etcdctl does. A command family without a subcommand prints its help.
fn usage_error(error: &clap::Error) -> Failure {
    match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, _) => {
            print!("{error}");
            Failure::already_reported().with_exit(Exit::Done)
        }
        (_, Some(ContextValue::String(arg))) => {
            plain_error(format_args!("No help topic for '{arg}'")).with_exit(Exit::InvalidInput)
        }
        _ => Failure::error(syntax::flags::first_line(error)),
    }
}

async fn perform(cli: Cli) -> Result<(), Failure> {
    if let Command::Backup(backup) = cli.command {
        return Ok(backup.run()?);
    }
    let output = Output::parse(&cli.flags.output)?;
    let client = Client::new(&cli.flags.with_variables()?).await?;
    match cli.command {
        Command::Mk(write) => write.mk(&client, output).await,
        Command::Mkdir(write) => write.dir(&client, output, Some(false)).await,
        Command::Set(write) => write.set(&client, output).await,
        Command::Setdir(write) => write.dir(&client, output, None).await,
        Command::Update(write) => write.update(&client, output).await,
        Command::Updatedir(write) => write.dir(&client, output, Some(true)).await,
        Command::Rm(remove) => remove.rm(&client, output, false).await,
        Command::Rmdir(remove) => remove.rm(&client, output, true).await,
        Command::Get(read) => read.get(&client, output).await,
        Command::Ls(read) => read.ls(&client, output).await,
        Command::Watch(watch) => until_interrupted(watch.run(&client, output)).await,
        Command::ExecWatch(watch) => until_interrupted(watch.exec(&client)).await,
        Command::ClusterHealth(health) => until_interrupted(health.run(&client)).await,
        Command::Member(member) => member.run(&client).await,
        Command::Backup(_) => Ok(()),
        Command::User(user) => user.run(&client).await,
        Command::Role(role) => role.run(&client).await,
        Command::Auth(auth) => auth.run(&client).await,
    }
}

/// Prints an error for which etcdctl omits the `Error:` prefix.
fn plain_error(line: impl std::fmt::Display) -> Failure {
    eprintln!("{line}");
    Failure::already_reported()
}

/// Runs `work` until it finishes or the process is interrupted.
async fn until_interrupted(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // Safe to cancel: it only reads.
    tokio::select! {
        done = work => done,
        () = shutdown::interrupted() => Ok(()),
    }
}

impl Flags {
    /// Fills the unset flags from the variables of older releases, then from the `MUSTER_…` variables.
    fn with_variables(self) -> Result<Self, Failure> {
        let split = |list: &str| list.split(',').map(str::to_owned).collect();
        let of = |name| std::env::var(name).ok().filter(|list| !list.is_empty());
        let older = of("ETCDCTL_ENDPOINT").or_else(|| of("ETCDCTL_PEERS"));
        let given = ConnectionArgs {
            endpoints: self
                .endpoints
                .or_else(|| older.as_deref().map(split))
                .unwrap_or_default(),
            user: self.username,
            password: None,
            password_file: None,
            cacert: self.ca_file,
            cert: self.cert_file,
            key: self.key_file,
            variables: Variables::read(),
        };
        let mut filled = given.with_variables();
        if let Some(path) = &filled.password_file {
            filled.password = Some(password::read(path).map_err(Error::from)?);
        }
        Ok(Self {
            endpoints: Some(split(
                filled
                    .endpoint_list()
                    .as_deref()
                    .unwrap_or(DEFAULT_ENDPOINTS),
            )),
            username: match (filled.user, filled.password) {
                (Some(user), Some(password)) => Some(format!("{user}:{password}")),
                (user, _) => user,
            },
            ca_file: filled.cacert,
            cert_file: filled.cert,
            key_file: filled.key,
            ..self
        })
    }

    /// Returns `name:password`, prompting for the password if necessary.
    fn credentials(&self) -> Result<Option<String>, Failure> {
        match &self.username {
            None => Ok(None),
            Some(user) if user.contains(':') => Ok(Some(user.clone())),
            Some(user) => Ok(Some(format!(
                "{user}:{}",
                prompt::read_hidden("Password: ")?
            ))),
        }
    }
}
