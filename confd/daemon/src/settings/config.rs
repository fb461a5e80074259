//! Merges confd's settings into [`Config`]. In order of precedence: command line, environment, `confd.toml`, defaults.
//! [`Args`] declares both the flags and the environment variables.

mod access;
mod certificates;
mod discovery;
mod error;
mod exec;
mod file;
mod redis_address;
mod reload;
mod report;
mod request;
mod resources;
mod routes;
mod schema;
mod up;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use store_client::access::ConnectionArgs;
use store_client::connect;
use store_client::endpoint::{ENDPOINTS_DEFAULT, Endpoint};

pub use self::access::Access;
pub use self::certificates::{CertificateArgs, own_sealing_key};
pub use self::error::ConfigError;
pub use self::exec::Exec;
use self::file::File;
pub(crate) use self::file::accepts_key;
pub use self::reload::Origin;
pub use self::request::{Request, Verb};
use self::resources::duration;
pub use self::routes::RouteArgs;
pub(crate) use self::schema::schema;
pub use self::up::record_confd_of_up;
pub use confd_backends::BackendKind;
use confd_backends::Files;
use confd_decide::defaults::Defaults;
use confd_decide::resource;
use confd_templates::render::engine::RouteDefaults;
use confd_templates::render::glob::Glob;
use confd_templates::render::hash::ContentHash;

use crate::settings::built_in::BuiltIn;
use crate::settings::env_from::EnvFrom;

pub const CONFDIR_DEFAULT: &str = "/etc/confd";
/// Where the state of applied files is kept.
pub const STATE_DIR_DEFAULT: &str = "/var/lib/muster/confd";
/// The original confd's timeout for etcd.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The original's poll interval. Here it is the interval of the full comparison of every file with its render.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(600);

/// confd's command line. If a flag is repeated, the last value wins, as in Go programs.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(args_override_self = true, mut_args(as_in_confd))]
pub struct Args {
    /// A command to run instead of the agent
    #[arg(value_enum)]
    pub verb: Option<Verb>,
    /// The resource to act on [default: all of them]; for check-migration, a configuration directory; for init, nginx,
    /// haproxy or env
    #[arg(value_name = "NAME", conflicts_with = "resource")]
    pub subject: Option<PathBuf>,
    /// With init: turn this configuration of nginx or haproxy into a template that follows its containers
    #[arg(long, value_name = "FILE", conflicts_with = "subject")]
    pub from: Option<PathBuf>,
    /// With render: show which line read which key at which revision; with --listen also the status of the agent there
    #[arg(long)]
    pub explain: bool,
    /// With diff: run each resource's check_cmd on its new file; exits 1 if a check fails
    #[arg(long)]
    pub check: bool,
    /// With diff, lint, test and history: print JSON
    #[arg(long)]
    pub json: bool,
    /// With rollback: the generation to restore, as listed by history [default: the one before]
    #[arg(long, value_name = "GENERATION")]
    pub to: Option<u64>,
    /// The connection to the store
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Where keys come from: store (muster or etcd), consul, redis, vault, zookeeper, file or env [default: store]
    #[arg(long, value_name = "NAME", env = "CONFD_BACKEND")]
    pub backend: Option<String>,
    /// Directory with conf.d/ and templates/ [default: /etc/confd]
    #[arg(long, value_name = "DIR", env = "CONFD_CONFDIR")]
    pub confdir: Option<PathBuf>,
    /// Configuration file, TOML or YAML [default: confd.toml or confd.yaml in that directory, if it exists]
    #[arg(long, value_name = "FILE", env = "CONFD_CONFIG_FILE")]
    pub config_file: Option<PathBuf>,
    /// YAML files and directories for the file backend, separated by commas; later ones win
    #[arg(long, value_name = "PATHS", env = "CONFD_FILE")]
    pub file: Option<String>,
    /// Pattern for the file names to read in --file directories [default: *]
    #[arg(long, value_name = "PATTERN", env = "CONFD_FILTER")]
    pub filter: Option<String>,
    /// URL scheme for endpoints without one [default: http]
    #[arg(long, value_name = "NAME", env = "CONFD_SCHEME")]
    pub scheme: Option<String>,
    /// Key prefix for all resources
    #[arg(long, value_name = "PATH", env = "CONFD_PREFIX")]
    pub prefix: Option<String>,
    /// How --prefix combines with a resource's prefix: replace (as confd) or join (as its fork) [default: replace]
    #[arg(long, value_name = "RULE", env = "CONFD_PREFIX_RULE")]
    pub prefix_rule: Option<String>,
    /// Armored PGP secret keys for decrypting values (cget, cgetv, cgets, cgetvs and the unseal filter); requires GnuPG
    #[arg(long, value_name = "FILE", env = "CONFD_SECRET_KEYRING")]
    pub secret_keyring: Option<PathBuf>,
    /// Render everything once and exit: 0, or 1 if a resource failed
    #[arg(long, env = "CONFD_ONETIME", value_parser = boolean)]
    pub onetime: bool,
    /// Keep watching for changes (the default; --onetime wins over it)
    #[arg(long, env = "CONFD_WATCH", value_parser = boolean)]
    pub watch: bool,
    /// Show what would change, change nothing
    #[arg(long, env = "CONFD_NOOP", value_parser = boolean)]
    pub noop: bool,
    /// Write files, but run neither check_cmd nor reload_cmd
    #[arg(long, env = "CONFD_SYNC_ONLY", value_parser = boolean)]
    pub sync_only: bool,
    /// Keep a staged file that failed its check, for inspection
    #[arg(long, env = "CONFD_KEEP_STAGE_FILE", value_parser = boolean)]
    pub keep_stage_file: bool,
    /// Let a group of servers lose more than a guard allows
    #[arg(long)]
    pub accept_loss: bool,
    /// Validate resources and templates and exit: 0, or 1 if there are errors
    #[arg(long, env = "CONFD_CHECK_CONFIG", value_parser = boolean)]
    pub check_config: bool,
    /// Like --check-config, and also read the keys, waiting up to --startup-timeout
    #[arg(long)]
    pub preflight: bool,
    /// Only this resource: its name, or its file in conf.d
    #[arg(long, value_name = "NAME")]
    pub resource: Option<PathBuf>,
    /// With --onetime, what to do after a resource fails: best-effort (continue) or fail-fast [default: best-effort]
    #[arg(long, value_name = "MODE", env = "CONFD_FAILURE_MODE")]
    pub failure_mode: Option<String>,
    /// Time to wait for further changes before rendering; a resource can override it [default: 50ms, and none for the
    /// first change after a quiet time]
    #[arg(long, value_name = "TIME", env = "CONFD_DEBOUNCE")]
    pub quiet_min: Option<String>,
    /// Maximum delay of a change while more keep arriving [default: 1s]
    #[arg(long, value_name = "TIME", env = "CONFD_BATCH_INTERVAL")]
    pub quiet_max: Option<String>,
    /// Maximum extra delay of a change, different on each host; a resource can override it [default: 0s]
    #[arg(long, value_name = "TIME", env = "CONFD_SPLAY")]
    pub splay: Option<String>,
    /// Timeout of check_cmd; a resource can override it [default: 30s]
    #[arg(long, value_name = "TIME", env = "CONFD_CHECK_CMD_TIMEOUT")]
    pub check_cmd_timeout: Option<String>,
    /// Timeout of reload_cmd; a resource can override it [default: 60s]
    #[arg(long, value_name = "TIME", env = "CONFD_RELOAD_CMD_TIMEOUT")]
    pub reload_cmd_timeout: Option<String>,
    /// The container engine for init --from, render, diff and the reload driver docker; a resource can override it
    /// [default: unix:///var/run/docker.sock, else Podman's socket]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    pub docker_host: Option<String>,
    /// Compare every file with its render this often; 0 turns it off [default: 600s]
    #[arg(long, value_name = "TIME", env = "CONFD_INTERVAL")]
    pub interval: Option<String>,
    /// How long --onetime waits for the store [default: 30s]
    #[arg(long, value_name = "TIME")]
    pub startup_timeout: Option<String>,
    /// Set when started as `confd`: --onetime gives up on an unreachable store as early as the original does
    #[arg(long, hide = true)]
    pub as_original: bool,
    /// Directory for the state of applied files [default: /var/lib/muster/confd]
    #[arg(long, value_name = "DIR", env = "CONFD_STATE_DIR")]
    pub state_dir: Option<PathBuf>,
    /// Serve /livez, /readyz, /status and /metrics on this address; a port alone (:9190) listens on all interfaces
    #[arg(long, value_name = "HOST:PORT", env = "CONFD_LISTEN")]
    pub listen: Option<String>,
    /// Fail /readyz while a file has been stale for longer than this [default: ready once all files were applied]
    #[arg(long, value_name = "TIME", env = "CONFD_STALE_MAX")]
    pub stale_max: Option<String>,
    /// Publish this agent's status for `muster agents` in the leased key /muster/status/confd/<host>/<confdir>; not
    /// with --onetime or --noop [default: true]
    #[arg(long, value_name = "BOOL", env = "CONFD_PUBLISH_STATUS", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = boolean)]
    pub publish_status: Option<bool>,
    /// Host name in the status key [default: the host's name]
    #[arg(long, value_name = "NAME", env = "CONFD_STATUS_NAME")]
    pub status_name: Option<String>,
    /// Certificates for proxies
    #[command(flatten)]
    pub certificates: CertificateArgs,
    /// Defaults for routes
    #[command(flatten)]
    pub routes: RouteArgs,
    /// The supervised service
    #[command(flatten)]
    pub exec: Exec,
    /// Backend-specific flags
    #[command(flatten)]
    pub access: Access,
    /// error, warn, info, debug or trace [default: info]
    #[arg(long, value_name = "LEVEL", env = "CONFD_LOG_LEVEL")]
    pub log_level: Option<String>,
    /// text or json [default: text]
    #[arg(long, value_name = "FORMAT", env = "CONFD_LOG_FORMAT")]
    pub log_format: Option<String>,
}

/// A validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    pub backend: BackendKind,
    /// Backends that resources name.
    pub layers: BTreeMap<String, BackendKind>,
    /// Directory with `conf.d/` and `templates/`.
    pub confdir: PathBuf,
    /// Defaults for settings that a resource omits.
    pub defaults: Defaults,
    /// Only the resource of this name.
    pub only: Option<String>,
    /// The command to run instead of the agent.
    pub request: Option<Request>,
    /// Validate the resources and exit.
    pub check_config: bool,
    /// Like `check_config`, and also check that the keys can be read.
    pub preflight: bool,
    /// With `onetime`, start no more work after a resource fails.
    pub fail_fast: bool,
    /// Disables the guards against losing servers.
    pub accept_loss: bool,
    /// Leave staged files that were not used.
    pub keep_stage_file: bool,
    /// PGP secret keys for decrypting sealed values.
    pub secret_keyring: Option<PathBuf>,
    /// Opens the private keys in the store, and defines the local CA.
    pub sealing_key: Option<certs::SealingKey>,
    /// Whether `--sealing-key` named it. Otherwise this host made it, and other hosts may have another one.
    pub is_sealing_key_given: bool,
    /// The domains of the local CA besides [`catalog::certificate::PRIVATE_DOMAINS`].
    pub private_domains: Vec<String>,
    pub route_defaults: Arc<RouteDefaults>,
    /// The data folder of this host's `muster up`, with the host's key and the table of its relay.
    pub fleet_data: Option<PathBuf>,
    /// Whether this is the confd of `muster up`, all of whose templates follow the table of a fleet's hosts.
    pub is_of_up: bool,
    /// Whether the binary was started under the name `confd`.
    pub as_original: bool,
    /// Run one pass per resource, then exit.
    pub onetime: bool,
    /// Change nothing.
    pub noop: bool,
    /// Run no commands.
    pub sync_only: bool,
    /// Time between full comparisons; zero for none.
    pub interval: Duration,
    /// How long `onetime` waits for the store.
    pub startup_timeout: Duration,
    /// How long `onetime` waits for an unreachable store.
    pub connect_timeout: Duration,
    /// Where the state is kept; `None` keeps it in memory only (a crash between replace and reload is then not noticed).
    pub state_dir: Option<PathBuf>,
    /// The service to start after the first render and then supervise.
    pub child: Option<confd_decide::child::Settings>,
    /// The keys that become that service's variables.
    pub env_from: Option<EnvFrom>,
    /// The service whose resource the program generates; see [`Config::with_built_in`].
    pub built_in: Option<Arc<dyn BuiltIn>>,
    /// This host's name in its status and for templates; `None` takes the kernel's.
    pub node: Option<String>,
    /// Set if this process runs a registrator: its node's name, while it sees the engine and has registered its containers.
    pub registered: Option<tokio::sync::watch::Receiver<Option<String>>>,
    /// The containers that this registrator sees, also without the store.
    pub own_containers:
        Option<tokio::sync::watch::Receiver<Option<confd_decide::own_containers::OwnContainers>>>,
    /// For `init --from`, `render` and `diff`: what this host's engine runs.
    pub containers: Option<Arc<confd_decide::adoption::Containers>>,
    /// Where the status is served.
    pub listen: Option<SocketAddr>,
    /// How long a file may be stale before the agent is no longer ready; `None` for no limit.
    pub stale_max: Option<Duration>,
    pub log_level: String,
    /// Whether to log JSON; `None` if not configured.
    pub log_json: Option<bool>,
    /// Whether the agent publishes its status in the store; see [`catalog::agent`].
    pub publish_status: bool,
    /// Whether the store has a table of hosts, which shows when this one is off.
    pub is_in_fleet: bool,
    /// Host name in the status key; `None` uses the system's.
    pub status_name: Option<String>,
    /// The command line that this was resolved from, if any.
    pub origin: Option<Origin>,
    /// One warning for each setting that has no effect.
    pub notes: Vec<String>,
    /// Hash of the configuration file and the certificate files, to detect changed settings.
    pub fingerprint: ContentHash,
}

impl Config {
    /// Defaults for these store members and this directory; state in memory, no status server, no status in the store.
    pub fn new(endpoints: Vec<Endpoint>, confdir: impl Into<PathBuf>) -> Self {
        Self {
            backend: BackendKind::Store(connect::Options::new(endpoints)),
            layers: BTreeMap::new(),
            confdir: confdir.into(),
            defaults: Defaults::default(),
            only: None,
            request: None,
            check_config: false,
            preflight: false,
            fail_fast: false,
            accept_loss: false,
            keep_stage_file: false,
            secret_keyring: None,
            sealing_key: None,
            is_sealing_key_given: false,
            private_domains: Vec::new(),
            route_defaults: Arc::default(),
            fleet_data: None,
            is_of_up: false,
            as_original: false,
            onetime: false,
            noop: false,
            sync_only: false,
            interval: INTERVAL_DEFAULT,
            startup_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(30),
            state_dir: None,
            child: None,
            env_from: None,
            built_in: None,
            node: None,
            registered: None,
            own_containers: None,
            containers: None,
            listen: None,
            stale_max: None,
            log_level: "info".to_owned(),
            log_json: None,
            publish_status: false,
            is_in_fleet: false,
            status_name: None,
            origin: None,
            notes: Vec::new(),
            fingerprint: ContentHash::of(b""),
        }
    }
}

impl Args {
    /// Merges command line, environment and file. Fails at the first invalid value.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        // The argument of this command is a directory, not a resource.
        if let (Some(Verb::CheckMigration), Some(confdir)) = (self.verb, &self.subject) {
            let directory_args = Self {
                confdir: Some(confdir.clone()),
                subject: None,
                ..self.clone()
            };
            return directory_args.resolve();
        }
        let confdir = match (self.verb, &self.confdir) {
            // A running agent would apply an example in the default folder at once.
            (Some(Verb::Init), None) => PathBuf::from("confd"),
            _ => self.confdir_or_default(),
        };
        let file = File::read(self.config_file.as_deref(), &confdir)?;
        let confdir = match (&self.confdir, file.text("confdir")?) {
            (None, Some(other)) => PathBuf::from(other),
            _ => confdir,
        };
        let interval = duration(
            "--interval",
            flag_or_file(&self.interval, file.duration("interval")?),
            INTERVAL_DEFAULT,
        )?;
        let startup_timeout = duration(
            "--startup-timeout",
            flag_or_file(&self.startup_timeout, file.duration("startup_timeout")?),
            Duration::from_secs(30),
        )?;
        let is_given =
            self.startup_timeout.is_some() || file.duration("startup_timeout")?.is_some();
        let connect_timeout = match self.as_original && !is_given {
            true => ORIGINAL_TIMEOUT,
            false => startup_timeout,
        };
        let listen = self.listen(&file)?;
        let state_dir = self
            .state_dir
            .clone()
            .or(file.text("state_dir")?.map(PathBuf::from))
            .unwrap_or_else(|| STATE_DIR_DEFAULT.into());
        let mut backend = self.backend(&file)?;
        if let BackendKind::Vault(vault) = &mut backend {
            vault.state_dir = Some(state_dir.clone());
        }
        let env_from = self.exec.env_from(&file, &state_dir)?;
        let is_store = matches!(backend, BackendKind::Store(_));
        Ok(Config {
            backend,
            layers: access::layers(&file)?,
            confdir,
            defaults: self.defaults(&file)?,
            only: self.only(),
            request: self.verb.map(|verb| Request {
                verb,
                explain: self.explain,
                check: self.check,
                json: self.json,
                to: self.to,
                from: self.from.clone(),
            }),
            check_config: self.check_config,
            preflight: self.preflight,
            fail_fast: self.fail_fast(&file)?,
            accept_loss: self.accept_loss,
            keep_stage_file: self.keep_stage_file || file.flag("keep_stage_file")?,
            secret_keyring: self
                .secret_keyring
                .clone()
                .or(file.text("secret_keyring")?.map(PathBuf::from)),
            sealing_key: self.certificates.key()?,
            is_sealing_key_given: self.certificates.key_file().is_some(),
            private_domains: self.certificates.domains()?,
            route_defaults: Arc::new(self.routes.defaults(self.certificates.domains()?)?),
            fleet_data: None,
            as_original: self.as_original,
            is_of_up: false,
            onetime: self.onetime || file.flag("onetime")?,
            noop: self.noop || file.flag("noop")?,
            sync_only: self.sync_only || file.flag("sync-only")?,
            interval,
            startup_timeout,
            connect_timeout,
            state_dir: Some(state_dir),
            child: self.child(&file, env_from.as_ref())?,
            env_from,
            built_in: None,
            node: None,
            registered: None,
            own_containers: None,
            containers: None,
            listen,
            stale_max: self.stale_max(&file)?,
            log_level: flag_or_file(&self.log_level, file.text("log-level")?)
                .unwrap_or_else(|| if self.verb.is_some() { "warn" } else { "info" }.to_owned()),
            log_json: self.log_json(&file)?,
            is_in_fleet: false,
            publish_status: match self.publish_status {
                _ if self.verb.is_some() => false,
                Some(given) => given,
                None => file.boolean("publish_status")?.unwrap_or(true),
            },
            status_name: flag_or_file(&self.status_name, file.text("status_name")?)
                .filter(|name| !name.is_empty()),
            origin: Some(Origin(Arc::new(self.clone()))),
            notes: [
                file.notes()?,
                self.ignored(&file),
                self.misplaced_flags(is_store),
            ]
            .concat(),
            fingerprint: self.fingerprint(&file),
        })
    }

    fn backend(&self, file: &File) -> Result<BackendKind, ConfigError> {
        let backend = flag_or_file(&self.backend, file.text("backend")?);
        let backend = backend.as_deref().unwrap_or("store");
        access::reject_unknown(backend)?;
        self.access.reject_inapplicable(backend)?;
        if self.connection.password_file.is_some()
            && !["store", "etcd", "etcdv3"].contains(&backend)
        {
            let hint = "the flag belongs to --backend store or etcd; use CONFD_PASSWORD";
            return Err(access::fault(
                backend,
                "--password-file does not apply",
                hint,
            ));
        }
        if !self.as_original {
            self.access.reject_other_backend_flags(backend)?;
        }
        match self.discovered(file, backend)? {
            Some(discovered) => Ok(BackendKind::Discovered(discovered)),
            None => self.with_servers(file, backend),
        }
    }

    /// Builds the named backend with the configured servers, without SRV discovery.
    fn with_servers(&self, file: &File, backend: &str) -> Result<BackendKind, ConfigError> {
        Ok(match backend {
            "env" => BackendKind::Environment,
            "file" => BackendKind::Files(self.files(file)?),
            "consul" => BackendKind::Consul(self.consul(file)?),
            "redis" => BackendKind::Redis(self.redis(file)?),
            "vault" => BackendKind::Vault(self.vault(file)?),
            "zookeeper" => BackendKind::ZooKeeper(self.zookeeper(file)?),
            _ => BackendKind::Store(self.connect(file)?),
        })
    }

    fn files(&self, file: &File) -> Result<Files, ConfigError> {
        let paths = flag_or_file(&self.file, file.list("file")?).unwrap_or_default();
        let paths: Vec<PathBuf> = paths
            .split(',')
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
            .collect();
        let value = |option, value: String, problem| ConfigError::Value {
            option,
            value,
            problem,
        };
        if paths.is_empty() {
            return Err(value(
                "--file",
                String::new(),
                "names no files; the file backend needs at least one",
            ));
        }
        let filter =
            flag_or_file(&self.filter, file.text("filter")?).unwrap_or_else(|| "*".to_owned());
        let filter = Glob::parse(&filter)
            .map_err(|_| value("--filter", filter, "is not a valid pattern"))?;
        Ok(Files {
            paths,
            filter,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    fn fail_fast(&self, file: &File) -> Result<bool, ConfigError> {
        match flag_or_file(&self.failure_mode, file.text("failure_mode")?).as_deref() {
            None | Some("best-effort") => Ok(false),
            Some("fail-fast") => Ok(true),
            Some(other) => Err(ConfigError::Value {
                option: "--failure-mode",
                value: other.to_owned(),
                problem: "is not known",
            }),
        }
    }

    /// The name of the selected resource. For a file, that is its path after `conf.d/` without the extension.
    fn only(&self) -> Option<String> {
        let given = self.resource.as_ref().or(self.subject.as_ref())?;
        let given = given.to_string_lossy().into_owned();
        let name = given
            .rsplit_once("conf.d/")
            .map_or(given.as_str(), |(_, name)| name);
        Some(resource::without_extension(name).to_owned())
    }

    fn connect(&self, file: &File) -> Result<connect::Options, ConfigError> {
        let nodes = match file.list("endpoints")? {
            Some(nodes) => Some(nodes),
            None => file.list("nodes")?,
        };
        let mut endpoints = flag_or_file(&self.connection.endpoint_list(), nodes)
            .or(self.peers(file)?)
            .or_else(|| self.connection.variables.endpoints.clone())
            .unwrap_or_else(|| ENDPOINTS_DEFAULT.to_owned());
        let implied = self
            .connection
            .variables
            .implied_scheme()
            .map(str::to_owned);
        if let Some(scheme) = flag_or_file(&self.scheme, file.text("scheme")?).or(implied) {
            let with_scheme = |node: &str| match node.contains("://") {
                true => node.to_owned(),
                false => format!("{scheme}://{node}"),
            };
            let nodes: Vec<String> = endpoints.split(',').map(with_scheme).collect();
            endpoints = nodes.join(",");
        }
        let endpoints = Endpoint::parse_list(&endpoints)?;
        let (user, password) = self.user(file)?.unzip();
        let (cert, key) = self.identity(file)?.unzip();
        let cacert = self.file_of(&self.connection.cacert, file, "client_cakeys")?;
        let given = ConnectionArgs {
            user,
            password: password.filter(|password| !password.is_empty()),
            cacert,
            cert,
            key,
            ..self.connection.clone()
        };
        let mut access = given.with_variables();
        // As in the original, a missing password is an empty one.
        access.password.get_or_insert_default();
        Ok(access.load(endpoints)?)
    }
}

/// Gives the connection flags the names and variables of the original confd.
fn as_in_confd(flag: clap::Arg) -> clap::Arg {
    match flag.get_id().as_str() {
        "endpoints" => flag.short('n').visible_alias("node").env("MUSTER_ENDPOINTS"),
        "user" => flag.env("CONFD_USERNAME"),
        "password" => flag.env("CONFD_PASSWORD"),
        "cacert" => flag.env("CONFD_CLIENT_CAKEYS"),
        "cert" => flag.env("CONFD_CLIENT_CERT"),
        "key" => flag.env("CONFD_CLIENT_KEY").help(
            "Key of that certificate (PEM); for redis without a certificate, the password, as in confd [default: \
             $MUSTER_TLS_KEY]",
        ),
        _ => flag,
    }
}

/// Parses a boolean flag or variable. An empty value is false.
fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "" => Ok(false),
        text => syntax::flags::boolean(text).map_err(|_| "neither true nor false".to_owned()),
    }
}

fn flag_or_file(given: &Option<String>, file: Option<String>) -> Option<String> {
    given.clone().or(file)
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
