//! The command-line flags, with etcd's names and defaults.
//! The doc comments of the fields are the help text.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{CommandFactory as _, Parser};

use super::discovery::DiscoveryArgs;
use super::duration;
use super::ignored_flags::IGNORED;
use super::logging::LoggingArgs;
use super::security::SecurityArgs;
use super::traces::TracesArgs;

/// All flags, including ignored ones, for man pages and shell completions.
#[must_use]
pub fn clap_command() -> clap::Command {
    let accepted = IGNORED.iter().map(|ignored| {
        let arg = clap::Arg::new(ignored.name)
            .long(ignored.name)
            .help(ignored.help())
            .help_heading("Accepted");
        match ignored.switch {
            true => arg.num_args(0..=1).require_equals(true).value_name("BOOL"),
            false => arg.value_name("VALUE"),
        }
    });
    Args::command().args(accepted)
}

/// Flags of the store. [`super::Config::validate`] validates them.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "muster store",
    about = "A durable key-value store that speaks the etcd protocol",
    after_help = "Every flag can also be set in the environment: ETCD_ and the name in capitals, for example \
                  ETCD_DATA_DIR; or in a file, see --config-file. A flag wins over the environment, the environment over \
                  the file (etcd ignores the other two when there is a file). --print-config shows what is in \
                  effect. Flags with a single dash (-name) are accepted.\n\n\
                  Examples:\n  \
                  muster store --data-dir /var/lib/muster\n  \
                  muster store --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.0.0.5:2379",
    args_override_self = true,
    disable_version_flag = true,
    max_term_width = 100
)]
pub struct Args {
    /// Human-readable name of this member.
    #[arg(long, default_value = "default", help_heading = "Member")]
    pub name: String,

    /// Path to the data folder [default: <name>.etcd]
    #[arg(long, value_parser = path(), help_heading = "Member")]
    pub data_dir: Option<PathBuf>,

    /// Separate folder for the write-ahead log, ideally on a dedicated disk. It belongs to one data folder. Empty =
    /// inside the data folder
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "",
        help_heading = "Member"
    )]
    pub wal_dir: String,

    /// Comma-separated URLs to listen on for clients (http, https, unix, unixs). Port 0 picks a free port.
    #[arg(
        long,
        value_name = "URLS",
        default_value = "http://localhost:2379",
        help_heading = "Member"
    )]
    pub listen_client_urls: String,

    /// Comma-separated client URLs to advertise [default: the listen URLs]
    #[arg(long, value_name = "URLS", help_heading = "Member")]
    pub advertise_client_urls: Option<String>,

    /// Comma-separated URLs to listen on for peers. If empty, no members can be added [default: http://localhost:2380;
    /// a single member starts without it if the port is in use]
    #[arg(long, value_name = "URLS", help_heading = "Cluster")]
    pub listen_peer_urls: Option<String>,

    /// Peer URLs to advertise to the other members. The member id is derived from them.
    #[arg(
        long,
        value_name = "URLS",
        default_value = "http://localhost:2380",
        help_heading = "Cluster"
    )]
    pub initial_advertise_peer_urls: String,

    /// All members of a new cluster as name=url [default: this member alone]
    #[arg(long, value_name = "NAME=URL,…", help_heading = "Cluster")]
    pub initial_cluster: Option<String>,

    /// new: bootstrap a cluster of the listed members; existing: join a running cluster. No effect once the member has
    /// data.
    #[arg(long, default_value = "new", help_heading = "Cluster")]
    pub initial_cluster_state: String,

    /// Token that distinguishes this cluster from others. The cluster id is derived from it.
    #[arg(long, default_value = "etcd-cluster", help_heading = "Cluster")]
    pub initial_cluster_token: String,

    /// Interval between leader heartbeats, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 100,
        help_heading = "Cluster"
    )]
    pub heartbeat_interval: u64,

    /// Time without a heartbeat before an election starts, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 1000,
        help_heading = "Cluster"
    )]
    pub election_timeout: u64,

    /// Shorten the first election timeout. Accepted for compatibility; a single member never waits.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Cluster")]
    pub initial_election_tick_advance: bool,

    /// Remove all other members and continue alone, keeping the data and ids. For recovery when the others are lost.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Cluster")]
    pub force_new_cluster: bool,

    /// Reject membership changes that would cause quorum loss.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Cluster")]
    pub strict_reconfig_check: bool,

    /// Maximum number of learners in the cluster.
    #[arg(
        long,
        value_name = "MEMBERS",
        default_value_t = 1,
        help_heading = "Cluster"
    )]
    pub max_learners: usize,

    /// Accepted for compatibility: pre-vote is always on.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Cluster")]
    pub pre_vote: bool,

    /// Use the first non-loopback address of --initial-advertise-peer-urls as the source of peer connections.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Cluster")]
    pub set_member_localaddr: bool,

    /// Number of applied entries between snapshots.
    #[arg(
        long,
        value_name = "ENTRIES",
        default_value_t = 10_000,
        help_heading = "Storage"
    )]
    pub snapshot_count: u64,

    /// Number of entries kept after a snapshot so that slow followers can catch up.
    #[arg(
        long,
        value_name = "ENTRIES",
        default_value_t = 5_000,
        help_heading = "Storage"
    )]
    pub snapshot_catchup_entries: u64,

    /// Number of log files to keep. Accepted for compatibility; unneeded files are removed after each snapshot.
    #[arg(
        long,
        value_name = "FILES",
        default_value_t = 5,
        help_heading = "Storage"
    )]
    pub max_wals: u32,

    /// Number of snapshots to keep; 0 = all. Lower than etcd's default of 5, because each holds the whole state.
    #[arg(
        long,
        value_name = "FILES",
        default_value_t = 2,
        help_heading = "Storage"
    )]
    pub max_snapshots: u32,

    /// Storage quota in bytes; 0 = 2 GiB, negative = unlimited.
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 0,
        allow_negative_numbers = true,
        help_heading = "Storage"
    )]
    pub quota_backend_bytes: i64,

    /// periodic (compact history older than the retention) or revision (keep that many revisions).
    #[arg(
        long,
        value_name = "MODE",
        default_value = "periodic",
        help_heading = "Storage"
    )]
    pub auto_compaction_mode: String,

    /// History to keep: a duration, a number of hours or, in revision mode, a number of revisions; 0 = never compact
    /// [default: compact once history uses a quarter of the quota not used by current keys]
    #[arg(long, value_name = "RETENTION", help_heading = "Storage")]
    pub auto_compaction_retention: Option<String>,

    /// Acknowledge writes before they are on disk. Loses data on a power cut.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Storage")]
    pub unsafe_no_fsync: bool,

    /// Interval between full corruption checks, which compare the members' data and history; 0s = never.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse, help_heading = "Integrity")]
    pub corrupt_check_time: Duration,

    /// Interval between cheap corruption checks, which compare the members' running checksums; 0s = never.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse, help_heading = "Integrity")]
    pub compact_hash_check_time: Duration,

    /// Periodically compare the members' running checksums.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Integrity")]
    pub compact_hash_check_enabled: bool,

    /// After a restart, compare data with the peers before serving clients. Gives up if no peer is reachable for a
    /// minute.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Integrity")]
    pub initial_corrupt_check: bool,

    /// Transfer leadership if the leader's disk delays a write this long and a majority of other members was faster; 0s
    /// = never.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration::parse, help_heading = "Integrity")]
    pub slow_disk_handover: Duration,

    /// etcd feature gates as name=true,… InitialCorruptCheck, CompactHashCheck and SetMemberLocalAddr override the
    /// corresponding flags.
    #[arg(
        long,
        value_name = "GATES",
        default_value = "",
        help_heading = "Integrity"
    )]
    pub feature_gates: String,

    /// Maximum request size, in bytes.
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 1_572_864,
        help_heading = "Limits"
    )]
    pub max_request_bytes: usize,

    /// Total memory for the requests and responses of clients, in bytes. Further calls wait. 0 = an eighth of the
    /// quota, from 64 MiB to 2 GiB.
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 0,
        help_heading = "Limits"
    )]
    pub max_range_bytes: u64,

    /// Maximum number of operations per transaction.
    #[arg(
        long,
        value_name = "OPS",
        default_value_t = 128,
        help_heading = "Limits"
    )]
    pub max_txn_ops: usize,

    /// Maximum number of client connections; further ones wait. 0 = derive it from the limit on open files.
    #[arg(
        long,
        value_name = "CONNECTIONS",
        default_value_t = 0,
        help_heading = "Limits"
    )]
    pub max_client_connections: u32,

    /// Maximum number of concurrent calls per connection.
    #[arg(long, value_name = "CALLS", default_value_t = u32::MAX, hide_default_value = true, help_heading = "Limits")]
    pub max_concurrent_streams: u32,

    /// Minimum interval between client pings. Accepted for compatibility; pings are cheap and not limited.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration::parse, help_heading = "Limits")]
    pub grpc_keepalive_min_time: Duration,

    /// Idle time after which the server pings a client; 0 = never.
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = duration::parse, help_heading = "Limits")]
    pub grpc_keepalive_interval: Duration,

    /// Time to wait for a ping response before closing the connection.
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = duration::parse, help_heading = "Limits")]
    pub grpc_keepalive_timeout: Duration,

    /// Interval between watch progress notifications. Values below 100ms are raised to 100ms.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse, help_heading = "Limits")]
    pub watch_progress_notify_interval: Duration,

    /// Token type: simple, or jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION. Simple tokens are signed
    /// with a cluster-wide key and valid on every member.
    #[arg(
        long,
        value_name = "KIND",
        default_value = "simple",
        help_heading = "Security"
    )]
    pub auth_token: String,

    /// Seconds after its last use until a simple token expires.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 300,
        help_heading = "Security"
    )]
    pub auth_token_ttl: u64,

    /// bcrypt cost for hashing passwords, from 4 to 31. Each step doubles the work.
    #[arg(
        long,
        value_name = "COST",
        default_value_t = 10,
        help_heading = "Security"
    )]
    pub bcrypt_cost: u32,

    /// Comma-separated URLs for non-gRPC requests. If set, --listen-client-urls serves only gRPC and monitoring.
    #[arg(
        long,
        value_name = "URLS",
        default_value = "",
        hide_default_value = true,
        help_heading = "Operation"
    )]
    pub listen_client_http_urls: String,

    /// Additional comma-separated URLs that serve /metrics and the health checks.
    #[arg(
        long,
        value_name = "URLS",
        default_value = "",
        hide_default_value = true,
        help_heading = "Operation"
    )]
    pub listen_metrics_urls: String,

    /// Comma-separated Host values allowed in HTTP requests without TLS; * = any. By default, browsers and clients of a
    /// loopback address must use an IP address, localhost, this host's name or an advertised name; as `etcd`, the default is *.
    #[arg(
        long,
        value_name = "HOSTS",
        default_value = "",
        hide_default_value = true,
        help_heading = "Operation"
    )]
    pub host_whitelist: String,

    /// Comma-separated origins allowed to make cross-origin requests; others get 403; * = any. None by default; as `etcd`, *.
    #[arg(
        long,
        value_name = "ORIGINS",
        default_value = "",
        hide_default_value = true,
        help_heading = "Operation"
    )]
    pub cors: String,

    /// Serve JSON over HTTP for every gRPC method.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub enable_grpc_gateway: bool,

    /// Serve the etcd v2 API at /v2/, on the same keys as v3.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub enable_v2: bool,

    /// Serve a web page at /ui/ that shows services, agents, members and keys. Requires the JSON gateway.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub enable_ui: bool,

    /// Enable gRPC server reflection.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub enable_grpc_reflection: bool,

    /// Accepted for compatibility; Go profiling does not apply.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub enable_pprof: bool,

    /// Log unary calls that take longer than this, with a time breakdown; 0 = off.
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = duration::parse,
          help_heading = "Operation")]
    pub warning_unary_request_duration: Duration,

    /// Log event loop iterations that take longer than this; 0 = off.
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = duration::parse,
          help_heading = "Operation")]
    pub warning_apply_duration: Duration,

    /// Level of detail: basic, or extensive to add call durations by method.
    #[arg(
        long,
        value_name = "LEVEL",
        default_value = "basic",
        help_heading = "Operation"
    )]
    pub metrics: String,

    /// Set SO_REUSEPORT, so that several processes can listen on the same port.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub socket_reuse_port: bool,

    /// Accepted for compatibility; SO_REUSEADDR is always set.
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, help_heading = "Operation")]
    pub socket_reuse_address: bool,

    /// YAML file whose keys are flag names. Flags and environment variables override it.
    #[arg(long, value_name = "FILE", help_heading = "Operation")]
    pub config_file: Option<String>,

    /// Print every setting with its value and source, then exit.
    #[arg(long, help_heading = "Operation")]
    pub print_config: bool,

    /// Print the compatible etcd version in etcd's format, then exit.
    #[arg(long, help_heading = "Operation")]
    pub version: bool,

    /// See [`SecurityArgs`].
    #[command(flatten)]
    pub security: SecurityArgs,

    /// See [`DiscoveryArgs`].
    #[command(flatten)]
    pub discovery: DiscoveryArgs,

    /// See [`LoggingArgs`].
    #[command(flatten)]
    pub logging: LoggingArgs,

    /// See [`TracesArgs`].
    #[command(flatten)]
    pub traces: TracesArgs,
}

impl Args {
    #[must_use]
    pub fn defaults() -> Self {
        // Cannot fail: no flag is required, and tests check that every default parses.
        Self::parse_from(["muster store"])
    }
}

/// Parses a path. Accepts an empty value, which means unset.
pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// Parses booleans as Go does, so that scripts written for etcd work.
pub(super) fn go_bool(text: &str) -> Result<bool, &'static str> {
    syntax::flags::boolean(text).map_err(|_| "expected true or false")
}
