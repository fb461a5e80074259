//! Validates the flags (`args.rs`) into a [`Config`]. Other code may rely on the invariants documented on its fields.
//!
//! Names and defaults are etcd's.

pub mod address;
pub mod args;
pub mod auth;
pub mod cluster;
pub mod discovery;
pub mod duration;
pub mod error;
pub(crate) mod file;
mod gates;
pub(crate) mod help;
pub mod ignored_flags;
mod listen;
pub mod logging;
pub mod security;
pub mod sources;
pub mod traces;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::sync::Semaphore;

use self::address::Address;
use self::args::Args;
use self::auth::AuthConfig;
use self::cluster::{ClusterState, InitialMember};
use self::error::ConfigError;
use self::gates::Gates;
use self::listen::{advertised, listen, listen_mixed_tls, listen_peer, own_urls};
use self::security::Tls;
use self::traces::Traces;
use crate::process::logging::Logging;
use crate::process::manager::Manager;

/// etcd's allowance for gRPC overhead on top of `--max-request-bytes`.
pub const RECEIVE_OVERHEAD_BYTES: usize = 512 * 1024;

/// Longest election timeout etcd accepts, in milliseconds.
const ELECTION_MS_MAX: u64 = 50_000;

/// With fewer heartbeats per election timeout, a single lost message could trigger an election.
const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;

/// etcd's default quota.
const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;

/// File descriptors reserved for the log, snapshots and peers. Same number as in etcd.
const FILES_RESERVED: usize = 150;

/// Size of a log segment: see [`store_wal::WalConfig::new`] for why.
const SEGMENT_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;

/// The least memory for clients by default: enough for a burst of dozens of the largest requests.
const CLIENT_BYTES_MIN: u64 = 64 << 20;

/// Long enough for a slow link to send something, short enough to free the slots of silent clients.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between checks of the history size. Writes since the last check are always kept, so a watcher can resume
/// after a short disconnect.
const HISTORY_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// As in etcd. With a shorter interval, progress notifications would dominate the traffic.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The policy for automatic compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    Off,
    /// Compact once history uses a significant share of the quota.
    Bounded,
    /// Compact history older than this.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(u64),
}

/// Answers a request for `/ui` or a path below it. Only a POST has a body.
pub type Page = fn(&hyper::Request<bytes::Bytes>) -> hyper::Response<bytes::Bytes>;

/// Keys whose values the embedding program computes; see `clients/computed.rs`.
pub trait Computed: std::fmt::Debug + Send + Sync {
    /// The start of all its keys.
    fn prefix(&self) -> &'static str;

    /// `None` leaves the key to the store.
    fn value<'a>(&'a self, key: &'a [u8]) -> futures::future::BoxFuture<'a, Option<bytes::Bytes>>;
}

/// 16 MiB: the page posts up to 5,000 records of about 1 KiB, with the agents' statuses and the certificates.
pub(crate) const PAGE_BODY_BYTES_MAX: usize = 16 << 20;

/// Checked settings of one store process.
#[derive(Clone, Debug)]
pub struct Config {
    pub name: String,
    pub data_dir: PathBuf,
    /// A separate folder for the write-ahead log, if any.
    pub wal_dir: Option<PathBuf>,
    /// Empty only if the embedding program accepts the clients. Two entries may share a port, one with TLS and one without.
    pub listen_client: Vec<Address>,
    pub advertise_client_urls: Vec<String>,
    /// Empty for a single member that accepts no peers.
    pub listen_peer: Vec<Address>,
    /// Whether failing to bind `listen_peer` is fatal. True if it was set explicitly or there are other initial
    /// members.
    pub listen_peer_given: bool,
    /// Remove all other members and continue alone.
    pub force_new_cluster: bool,
    /// Reject membership changes that would lose the quorum.
    pub strict_reconfig: bool,
    pub learners_max: usize,
    /// Source address for peer connections. `None` leaves the choice to the routing table.
    pub peer_source_ip: Option<IpAddr>,
    /// Set by a program that embeds the store and manages its membership.
    pub manager: Option<std::sync::Arc<dyn Manager>>,
    /// Sorted by name. Exactly one entry has this member's name.
    pub initial_cluster: Vec<InitialMember>,
    /// Whether the members were listed explicitly. If so, a data folder that contradicts them is rejected.
    pub initial_cluster_given: bool,
    pub initial_cluster_state: ClusterState,
    /// Part of the cluster's identity.
    pub initial_cluster_token: String,
    /// Interval between leader heartbeats.
    pub heartbeat: Duration,
    /// Election timeout, at least five heartbeats.
    pub election: Duration,
    /// Entries applied between two snapshots; not 0.
    pub snapshot_count: u64,
    /// Entries kept after a snapshot so that slow followers can catch up.
    pub catch_up_entries: u64,
    /// Snapshots kept; 0 = all.
    pub snapshots_max: u32,
    /// Size of a log segment. Has no flag: tests lower it to run many small stores.
    pub segment_bytes: u64,
    /// `u64::MAX` means unlimited.
    pub quota_bytes: u64,
    /// Largest request that is proposed, in bytes; not 0.
    pub request_bytes_max: usize,
    /// Total memory that is held for clients; not 0.
    pub client_bytes_max: u64,
    /// How long a call waits for that memory. Has no flag: only tests change it.
    pub memory_wait_max: Duration,
    /// Operations per level of a transaction; not 0.
    pub txn_ops_max: usize,
    /// Interval between checks of the history size. Has no flag: only tests change it.
    pub history_check_interval: Duration,
    /// The size from which [`AutoCompaction::Bounded`] compacts history, whatever the quota, while all keys are in
    /// `short_history_folders`. Has no flag: `muster up` sets both.
    pub history_bytes_max: u64,
    /// The prefixes, each ending in a slash, whose keys need no long history.
    pub short_history_folders: &'static [&'static str],
    /// Maximum client connections; not 0.
    pub connections_max: usize,
    /// How long a client may stall during a handshake, request or response. Has no flag: only tests change it.
    pub client_timeout: Duration,
    /// Maximum concurrent calls per connection; not 0.
    pub concurrent_streams_max: u32,
    /// Idle time after which the server pings a client; 0 = never.
    pub keepalive_interval: Duration,
    /// Timeout for the ping response.
    pub keepalive_timeout: Duration,
    /// Interval between watch progress notifications.
    pub watch_progress_interval: Duration,
    pub auto_compaction: AutoCompaction,
    /// Interval between comparisons of the members' full data; zero = never.
    pub contents_check: Duration,
    /// Interval between comparisons of the members' running checksums; zero = never.
    pub checksum_check: Duration,
    /// Compare data with the peers before serving clients.
    pub check_at_start: bool,
    /// Disk delay after which a leader transfers leadership; zero = never.
    pub slow_disk: Duration,
    /// Sync writes before acknowledging them. False only with `--unsafe-no-fsync`.
    pub sync: bool,
    pub client_tls: Option<Tls>,
    /// TLS for incoming and outgoing peer connections.
    pub peer_tls: Option<Tls>,
    /// Additional HTTP and metrics listeners.
    pub extra_listeners: Vec<(Address, Protocols)>,
    /// The protocols served on `listen_client`.
    pub protocols: Protocols,
    /// Allowed `Host` values; `None` = any.
    pub hosts: Option<Vec<String>>,
    /// The names besides this host's that browsers, and all clients of a loopback address, may use in `Host`; `None` = any.
    pub known_hosts: Option<Vec<String>>,
    /// Allowed CORS origins; `None` = any.
    pub origins: Option<Vec<String>>,
    pub gateway: bool,
    pub v2: bool,
    /// Serve the web page. Always false without the gateway.
    pub ui: bool,
    /// The web page that `ui` enables. The program that embeds the store supplies it.
    pub page: Option<Page>,
    /// The keys that this program computes.
    pub computed: Option<std::sync::Arc<dyn Computed>>,
    /// A further service that gRPC health checks find, by which clients recognise the program that embeds the store.
    pub health_service: Option<&'static str>,
    /// Why authentication must not be enabled, if the program that embeds the store could not log in.
    pub auth_refusal: Option<&'static str>,
    /// Enable gRPC server reflection.
    pub reflection: bool,
    /// Calls that take longer are logged.
    pub slow_call: Duration,
    /// Driver turns longer than this are logged; zero = never.
    pub slow_apply: Duration,
    /// Record call durations by method.
    pub extensive_metrics: bool,
    /// Set `SO_REUSEPORT`.
    pub reuse_port: bool,
    /// Warnings about settings that were adjusted or ignored.
    pub warnings: Vec<String>,
    pub auth: AuthConfig,
    pub logging: Logging,
    /// `None` unless distributed tracing is enabled.
    pub traces: Option<Traces>,
}

/// The protocols that a listener serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocols {
    #[default]
    All,
    /// gRPC and monitoring. Other HTTP requests use separate listeners.
    Grpc,
    /// Everything except gRPC.
    Http,
    /// Only metrics and health checks.
    Metrics,
}

impl Config {
    /// Refuses the requests that a foreign web page can make, except from these origins and for these host names. Both are
    /// comma-separated, and `*` allows all.
    pub fn refuse_web_pages(&mut self, origins: &str, hosts: &str) {
        self.origins = allow_list(origins);
        self.known_hosts = allow_list(&format!("{hosts},{}", self.advertise_client_urls.join(",")));
    }

    /// A one-member store with defaults, for programs that embed one.
    ///
    /// # Errors
    /// `client` is not a valid listen address.
    pub fn embedded(data_dir: PathBuf, client: &Address) -> Result<Self, ConfigError> {
        let mut args = Args::defaults();
        args.data_dir = Some(data_dir);
        args.advertise_client_urls = Some(client.to_string());
        args.listen_client_urls = client.to_string();
        args.listen_peer_urls = Some(String::new());
        Self::validate(args)
    }

    /// Validates the flags. Returns the first invalid setting or combination.
    pub fn validate(mut args: Args) -> Result<Self, ConfigError> {
        let listen_client = listen_mixed_tls("listen-client-urls", &args.listen_client_urls)?;
        let advertise_client_urls = match &args.advertise_client_urls {
            Some(urls) => advertised("advertise-client-urls", urls)?,
            None => own_urls(&listen_client)?,
        };
        let explicit = args
            .data_dir
            .take()
            .filter(|dir| !dir.as_os_str().is_empty());
        let data_dir = explicit.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", args.name)));
        let (listen_peer, listen_peer_given) = listen_peer(&args, &listen_client)?;
        let mut warnings = Vec::from_iter(cluster::drop_unusable(&mut args, &data_dir));
        let initial_cluster = cluster::members(&args)?;
        let initial_cluster_state = cluster::state(&args)?;
        let (heartbeat, election) = check_times(&args)?;
        let gates = Gates::parse(&args.feature_gates)?;
        let checksum_check = gates
            .compact_hash_check
            .unwrap_or(args.compact_hash_check_enabled);
        let own_address = gates.member_local_address;
        let peer_source_ip = match own_address.unwrap_or(args.set_member_localaddr) {
            true => cluster::own_address(&args.initial_advertise_peer_urls, &mut warnings)?,
            false => None,
        };
        let of = |urls: &str| address::list("advertise-client-urls", urls).unwrap_or_default();
        let members_secure = initial_cluster
            .iter()
            .flat_map(|member| &member.peer_urls)
            .any(|url| url.scheme.is_secure());
        let listen_http = match args.listen_client_http_urls.as_str() {
            "" => Vec::new(),
            urls => listen_mixed_tls("listen-client-http-urls", urls)?,
        };
        let listen_metrics = match args.listen_metrics_urls.as_str() {
            "" => Vec::new(),
            urls => listen("listen-metrics-urls", urls)?,
        };
        let client_ports = listen::with_flags(&[
            ("listen-client-urls", &listen_client[..]),
            ("listen-client-http-urls", &listen_http[..]),
            ("listen-metrics-urls", &listen_metrics[..]),
        ]);
        let peer_ports = listen::with_flags(&[("listen-peer-urls", &listen_peer[..])]);
        let security = args.security.validate(
            &data_dir,
            (&client_ports, of(&advertise_client_urls.join(","))),
            (&peer_ports, of(&args.initial_advertise_peer_urls)),
            members_secure,
        )?;
        let quota_bytes = match args.quota_backend_bytes {
            0 => QUOTA_BYTES_DEFAULT,
            // Negative means no bound.
            bytes => u64::try_from(bytes).unwrap_or(u64::MAX),
        };
        warnings.extend(security.warnings);
        let mut watch_progress_interval = args.watch_progress_notify_interval;
        if watch_progress_interval < PROGRESS_INTERVAL_MIN {
            watch_progress_interval = PROGRESS_INTERVAL_MIN;
            warnings
                .push("--watch-progress-notify-interval is below 100ms: 100ms is used".to_owned());
        }
        if args.enable_pprof {
            warnings.push("--enable-pprof has no effect: muster is not a Go program".to_owned());
        }
        Ok(Self {
            data_dir,
            wal_dir: (!args.wal_dir.is_empty()).then(|| PathBuf::from(args.wal_dir)),
            client_tls: security.client,
            peer_tls: security.peer,
            protocols: if listen_http.is_empty() {
                Protocols::All
            } else {
                Protocols::Grpc
            },
            extra_listeners: (listen_http.into_iter().map(|url| (url, Protocols::Http)))
                .chain(
                    listen_metrics
                        .into_iter()
                        .map(|url| (url, Protocols::Metrics)),
                )
                .collect(),
            hosts: allow_list(&args.host_whitelist).filter(|hosts| !hosts.is_empty()),
            known_hosts: allow_list(&args.host_whitelist).map(|_| advertise_client_urls.clone()),
            origins: allow_list(&args.cors),
            gateway: args.enable_grpc_gateway,
            v2: args.enable_v2,
            ui: args.enable_ui && args.enable_grpc_gateway,
            page: None,
            computed: None,
            health_service: None,
            auth_refusal: None,
            manager: None,
            reflection: args.enable_grpc_reflection,
            slow_call: args.warning_unary_request_duration,
            slow_apply: args.warning_apply_duration,
            extensive_metrics: extensive(&args.metrics)?,
            reuse_port: args.socket_reuse_port,
            warnings,
            name: args.name,
            listen_client,
            advertise_client_urls,
            listen_peer,
            listen_peer_given,
            force_new_cluster: args.force_new_cluster,
            strict_reconfig: args.strict_reconfig_check,
            learners_max: args.max_learners,
            peer_source_ip,
            initial_cluster,
            initial_cluster_given: args.initial_cluster.is_some(),
            initial_cluster_state,
            initial_cluster_token: args.initial_cluster_token,
            heartbeat,
            election,
            snapshot_count: at_least_one("snapshot-count", args.snapshot_count)?,
            catch_up_entries: args.snapshot_catchup_entries,
            snapshots_max: args.max_snapshots,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            client_timeout: CLIENT_TIMEOUT,
            history_check_interval: HISTORY_CHECK_INTERVAL,
            history_bytes_max: u64::MAX,
            short_history_folders: &[],
            quota_bytes,
            memory_wait_max: CLIENT_TIMEOUT,
            client_bytes_max: match args.max_range_bytes {
                0 => (quota_bytes / 8).clamp(CLIENT_BYTES_MIN, QUOTA_BYTES_DEFAULT),
                bytes => bytes,
            },
            request_bytes_max: at_least_one("max-request-bytes", args.max_request_bytes)?,
            txn_ops_max: at_least_one("max-txn-ops", args.max_txn_ops)?,
            connections_max: connections_max(args.max_client_connections)?,
            concurrent_streams_max: at_least_one(
                "max-concurrent-streams",
                args.max_concurrent_streams,
            )?,
            keepalive_interval: args.grpc_keepalive_interval,
            keepalive_timeout: args.grpc_keepalive_timeout,
            watch_progress_interval,
            auto_compaction: auto_compaction(
                &args.auto_compaction_mode,
                args.auto_compaction_retention.as_deref(),
            )?,
            contents_check: args.corrupt_check_time,
            checksum_check: if checksum_check {
                args.compact_hash_check_time
            } else {
                Duration::ZERO
            },
            check_at_start: gates
                .initial_corrupt_check
                .unwrap_or(args.initial_corrupt_check),
            slow_disk: args.slow_disk_handover,
            sync: !args.unsafe_no_fsync,
            auth: AuthConfig::validate(&args.auth_token, args.auth_token_ttl, args.bcrypt_cost)?,
            logging: args.logging.validate()?,
            traces: args.traces.validate()?,
        })
    }

    /// Largest message that is read from a client, in bytes.
    #[must_use]
    pub fn receive_bytes_max(&self) -> usize {
        self.request_bytes_max
            .saturating_add(RECEIVE_OVERHEAD_BYTES)
    }
}

/// Splits a comma-separated list. Returns `None`, meaning "any", if it is empty or contains `*`.
fn allow_list(list: &str) -> Option<Vec<String>> {
    let items = list.split(',').map(str::trim);
    let items: Vec<String> = items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect();
    (!items.iter().any(|item| item == "*")).then_some(items)
}

fn check_times(args: &Args) -> Result<(Duration, Duration), ConfigError> {
    let heartbeat_ms = at_least_one("heartbeat-interval", args.heartbeat_interval)?;
    let election_ms = args.election_timeout;
    if election_ms < heartbeat_ms.saturating_mul(HEARTBEATS_PER_ELECTION_MIN)
        || election_ms > ELECTION_MS_MAX
    {
        return Err(ConfigError::ElectionTimeout {
            election_ms,
            heartbeat_ms,
        });
    }
    Ok((
        Duration::from_millis(heartbeat_ms),
        Duration::from_millis(election_ms),
    ))
}

fn at_least_one<N: Default + PartialEq>(flag: &'static str, number: N) -> Result<N, ConfigError> {
    if number == N::default() {
        return Err(ConfigError::Zero { flag });
    }
    Ok(number)
}

/// For 0, uses the open file limit minus a reserve, as etcd does.
fn connections_max(flag: u32) -> Result<usize, ConfigError> {
    let explicit = usize::try_from(flag).unwrap_or(usize::MAX);
    if explicit > 0 {
        return Ok(explicit.min(Semaphore::MAX_PERMITS));
    }
    let files = getrlimit(Resource::Nofile).current;
    let files = files.map_or(usize::MAX, |files| {
        usize::try_from(files).unwrap_or(usize::MAX)
    });
    match files.checked_sub(FILES_RESERVED) {
        None | Some(0) => Err(ConfigError::TooFewFiles { files }),
        Some(rest) => Ok(rest.min(Semaphore::MAX_PERMITS)),
    }
}

fn extensive(metrics: &str) -> Result<bool, ConfigError> {
    match metrics {
        "basic" => Ok(false),
        "extensive" => Ok(true),
        other => Err(ConfigError::InvalidValue {
            flag: "metrics",
            value: other.to_owned(),
            expected: "basic, extensive",
        }),
    }
}

/// `periodic` with a bare number means hours; `revision` takes a count.
fn auto_compaction(mode: &str, retention: Option<&str>) -> Result<AutoCompaction, ConfigError> {
    let Some(retention) = retention.filter(|retention| !retention.is_empty()) else {
        // Validate the mode even without a retention.
        return auto_compaction(mode, Some("0")).map(|_| AutoCompaction::Bounded);
    };
    let invalid = |expected| ConfigError::InvalidValue {
        flag: "auto-compaction-retention",
        value: retention.to_owned(),
        expected,
    };
    match mode {
        "periodic" => {
            const KNOWN: &str = "a number of hours, or a duration such as 30m";
            let duration = match retention.parse::<u32>() {
                Ok(hours) => Duration::from_hours(hours.into()),
                Err(_) => duration::parse(retention).map_err(|_| invalid(KNOWN))?,
            };
            Ok(if duration.is_zero() {
                AutoCompaction::Off
            } else {
                AutoCompaction::Periodic(duration)
            })
        }
        "revision" => match retention.parse() {
            Ok(0) => Ok(AutoCompaction::Off),
            Ok(revisions) => Ok(AutoCompaction::Revisions(revisions)),
            Err(_) => Err(invalid("with --auto-compaction-mode=revision, a number")),
        },
        _ => Err(ConfigError::InvalidValue {
            flag: "auto-compaction-mode",
            value: mode.to_owned(),
            expected: "periodic, revision",
        }),
    }
}

/// Parses etcd's level names. `dpanic`, `panic` and `fatal` map to `error`.
fn log_level(level: &str) -> Result<tracing::Level, ConfigError> {
    match level.to_ascii_lowercase().as_str() {
        "debug" => Ok(tracing::Level::DEBUG),
        "info" => Ok(tracing::Level::INFO),
        "warn" => Ok(tracing::Level::WARN),
        "error" | "dpanic" | "panic" | "fatal" => Ok(tracing::Level::ERROR),
        _ => Err(ConfigError::InvalidValue {
            flag: "log-level",
            value: level.to_owned(),
            expected: "debug, info, warn, error, panic, fatal",
        }),
    }
}

#[cfg(test)]
mod tests;
