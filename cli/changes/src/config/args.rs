//! The flags of `muster config`.
//! All subcommands that change keys share [`Manner`].

use std::path::PathBuf;
use std::time::Duration;

use store_client::access::ConnectionArgs;

/// Flags of `muster config`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  muster config set /shop/workers=8 /shop/pool=20 -m sale
  muster config apply /shop/ settings.yaml --dry-run
  muster config get /shop/
  muster config log /shop/
  muster config rollback 41

Exit statuses: 0 the keys hold the values, 1 nothing was written, 2 usage error,
3 the store did not say whether it has written them.")]
pub struct Args {
    #[command(subcommand)]
    pub(super) action: Action,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Write values, after testing them on the agents that read them
    #[command(
        after_help = "Examples:\n  muster config set /shop/workers=8 /shop/pool=20 -m sale\n  muster config set --from-file /shop/API_KEY=- < key.txt"
    )]
    Set {
        /// A key and its new value, such as /shop/workers=8
        #[arg(value_name = "KEY=VALUE", required_unless_present = "from_file")]
        pairs: Vec<String>,
        /// Read this key's value from a file, or with - from standard input; may be repeated
        #[arg(long, value_name = "KEY=FILE")]
        from_file: Vec<String>,
        /// Delete this key in the same change; may be repeated
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Delete keys, after testing that the agents work without them
    #[command(visible_aliases = ["remove", "rm"], alias = "delete", after_help = "Example:\n  muster config unset /shop/pool")]
    Unset {
        /// Keys to delete
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Set the keys of a YAML, JSON or .env file; deletes none, except with --prune-lists
    #[command(after_help = "Example:\n  muster config apply /shop/ settings.yaml --dry-run")]
    Apply {
        /// Where the file's names go, such as /shop/
        prefix: String,
        /// The file, or - for standard input
        file: PathBuf,
        /// Delete what the file's lists no longer contain
        #[arg(long)]
        prune_lists: bool,
        #[command(flatten)]
        manner: Manner,
    },
    /// Print the current values; secrets are hidden
    #[command(visible_aliases = ["list", "ls"], after_help = "Example:\n  muster config get /shop/")]
    Get {
        /// A key, or a folder of keys such as /shop/ [default: all settings]
        #[arg(default_value = "/", hide_default_value = true)]
        prefix: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// List the changes, newest first
    #[command(after_help = "Example:\n  muster config log /shop/")]
    Log {
        /// Only the keys that begin with this
        #[arg(default_value = "/")]
        prefix: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Roll back a change; the old values are tried first, like any others
    #[command(after_help = "Example:\n  muster config rollback 41")]
    Rollback {
        /// The change's number in the log
        number: u64,
        /// Also overwrite the keys that have changed since
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        manner: Manner,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Manner {
    /// Reason, for the log
    #[arg(short, long, value_name = "TEXT")]
    pub(super) message: Option<String>,
    /// Let the agents render and check; change nothing
    #[arg(long, conflicts_with = "now")]
    pub(super) dry_run: bool,
    /// Write and log at once, without trying
    #[arg(long)]
    pub(super) now: bool,
    /// How long each group of agents must stay healthy
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = syntax::duration::parse)]
    pub(super) watch: Duration,
    /// How long an agent may take for one step; 0 for no limit
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = syntax::duration::limit)]
    pub(super) timeout: Duration,
    /// Print the result as one JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}
