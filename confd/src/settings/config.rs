//! What the user asked for: command line and environment (one declaration, [`Args`]), the file `confd.toml`, and
//! defaults, merged into [`Config`]. The command line wins over the environment, that over the file, that over defaults.

mod access;
mod again;
mod discovery;
mod error;
mod exec;
mod file;
mod front;
mod redis_address;
mod report;
mod request;
mod resources;
mod schema;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use store_client::connect;
use store_client::endpoint::{ENDPOINTS_DEFAULT, Endpoint};

pub use self::access::Access;
pub use self::again::Origin;
pub use self::error::ConfigError;
pub use self::exec::Exec;
use self::file::File;
pub(crate) use self::file::takes;
pub use self::front::FrontArgs;
pub use self::request::{Request, Verb};
use self::resources::time;
pub(crate) use self::schema::schema;
pub use crate::backends::BackendKind;
use crate::backends::Files;
use crate::decide::defaults::Defaults;
use crate::decide::resource;
use crate::render::glob::Glob;
use crate::render::hash::ContentHash;
use crate::settings::dialect;
use crate::settings::front::{Front, Wish};

/// Where resources and templates are.
pub const CONFDIR_DEFAULT: &str = "/etc/confd";
/// Where the state of applied files is kept.
pub const STATE_DIR_DEFAULT: &str = "/var/lib/muster/confd";
/// How long the original waits for an answer of etcd.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(3);
/// confd's own default for polling; here it is the slow comparison of every file with its render.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(600);

/// Command line of confd. Of a flag that is given twice the last counts, as in Go's programs.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(args_override_self = true)]
pub struct Args {
    /// Something else than running: what is asked
    #[arg(value_enum)]
    pub verb: Option<Verb>,
    /// The resource it is asked about [default: all of them]; with check-migration a configuration directory
    #[arg(value_name = "NAME", conflicts_with = "resource")]
    pub subject: Option<PathBuf>,
    /// With render: also which key at which revision was read by which line; with --listen how the agent there stands
    #[arg(long)]
    pub explain: bool,
    /// With diff: a list of all files in JSON, each with what would become of it
    #[arg(long)]
    pub json: bool,
    /// With rollback: the generation to go back to, as history shows it [default: the one before]
    #[arg(long, value_name = "GENERATION")]
    pub to: Option<u64>,
    /// Store members, separated by commas [default: http://127.0.0.1:2379]
    #[arg(
        long,
        short = 'n',
        visible_alias = "node",
        value_name = "URLS",
        env = "MUSTER_ENDPOINTS"
    )]
    pub endpoints: Option<String>,
    /// Where keys come from: store (muster or etcd), consul, redis, vault, zookeeper, file or env [default: store]
    #[arg(long, value_name = "NAME", env = "CONFD_BACKEND")]
    pub backend: Option<String>,
    /// Directory with conf.d/ and templates/ [default: /etc/confd]
    #[arg(long, value_name = "DIR", env = "CONFD_CONFDIR")]
    pub confdir: Option<PathBuf>,
    /// Configuration file, TOML or YAML [default: confd.toml or confd.yaml in that directory, if it exists]
    #[arg(long, value_name = "FILE", env = "CONFD_CONFIG_FILE")]
    pub config_file: Option<PathBuf>,
    /// Files and directories of YAML for the backend file, separated by commas; later ones win
    #[arg(long, value_name = "PATHS", env = "CONFD_FILE")]
    pub file: Option<String>,
    /// Names of files in such directories that are read [default: *]
    #[arg(long, value_name = "PATTERN", env = "CONFD_FILTER")]
    pub filter: Option<String>,
    /// Scheme of members that are named without one [default: http]
    #[arg(long, value_name = "NAME", env = "CONFD_SCHEME")]
    pub scheme: Option<String>,
    /// Key prefix for all resources
    #[arg(long, value_name = "PATH", env = "CONFD_PREFIX")]
    pub prefix: Option<String>,
    /// What it does to a resource's own prefix: replace (as confd) or join (as its fork) [default: replace]
    #[arg(long, value_name = "RULE", env = "CONFD_PREFIX_RULE")]
    pub prefix_rule: Option<String>,
    /// Armored PGP keys that open sealed values (cgetv and its like, and the filter unseal); GnuPG is needed
    #[arg(long, value_name = "FILE", env = "CONFD_SECRET_KEYRING")]
    pub secret_keyring: Option<PathBuf>,
    /// Render everything once and exit: 0, or 1 if a resource failed
    #[arg(long, env = "CONFD_ONETIME", value_parser = switch)]
    pub onetime: bool,
    /// Keep watching for changes (the default; --onetime wins over it)
    #[arg(long, env = "CONFD_WATCH", value_parser = switch)]
    pub watch: bool,
    /// Show what would change, change nothing
    #[arg(long, env = "CONFD_NOOP", value_parser = switch)]
    pub noop: bool,
    /// Write files, but run neither check_cmd nor reload_cmd
    #[arg(long, env = "CONFD_SYNC_ONLY", value_parser = switch)]
    pub sync_only: bool,
    /// Leave a staged file that did not pass its check where it is, to be looked at
    #[arg(long, env = "CONFD_KEEP_STAGE_FILE", value_parser = switch)]
    pub keep_stage_file: bool,
    /// Let a group of servers lose more than a guard allows
    #[arg(long)]
    pub accept_loss: bool,
    /// Read resources and templates, say what is wrong with them, and exit: 0, or 1 if something is
    #[arg(long, env = "CONFD_CHECK_CONFIG", value_parser = switch)]
    pub check_config: bool,
    /// As --check-config, and read the keys as well, for no longer than --startup-timeout
    #[arg(long)]
    pub preflight: bool,
    /// Only this resource: its name, or its file in conf.d
    #[arg(long, value_name = "NAME")]
    pub resource: Option<PathBuf>,
    /// With --onetime, after a resource failed: best-effort (do the others) or fail-fast [default: best-effort]
    #[arg(long, value_name = "MODE", env = "CONFD_FAILURE_MODE")]
    pub failure_mode: Option<String>,
    /// Time to wait for more changes after one, unless a resource says otherwise [default: 50ms, and none for the first
    /// change after a quiet time]
    #[arg(long, value_name = "TIME", env = "CONFD_DEBOUNCE")]
    pub quiet_min: Option<String>,
    /// Longest a change waits while more keep coming [default: 1s]
    #[arg(long, value_name = "TIME", env = "CONFD_BATCH_INTERVAL")]
    pub quiet_max: Option<String>,
    /// A change waits up to this much longer, on each host another time, unless a resource says otherwise [default: 0s]
    #[arg(long, value_name = "TIME", env = "CONFD_SPLAY")]
    pub splay: Option<String>,
    /// Longest a check_cmd may run, unless a resource says otherwise [default: 30s]
    #[arg(long, value_name = "TIME", env = "CONFD_CHECK_CMD_TIMEOUT")]
    pub check_cmd_timeout: Option<String>,
    /// Longest a reload_cmd may run, unless a resource says otherwise [default: 60s]
    #[arg(long, value_name = "TIME", env = "CONFD_RELOAD_CMD_TIMEOUT")]
    pub reload_cmd_timeout: Option<String>,
    /// Compare every file with its render this often; 0 turns it off [default: 600s]
    #[arg(long, value_name = "TIME", env = "CONFD_INTERVAL")]
    pub interval: Option<String>,
    /// Longest to wait for the store with --onetime [default: 30s]
    #[arg(long, value_name = "TIME")]
    pub startup_timeout: Option<String>,
    /// Started under the name confd: --onetime gives up on a store that cannot be reached as soon as the original does
    #[arg(long, hide = true)]
    pub as_original: bool,
    /// Directory for the state of applied files [default: /var/lib/muster/confd]
    #[arg(long, value_name = "DIR", env = "CONFD_STATE_DIR")]
    pub state_dir: Option<PathBuf>,
    /// Serve /livez, /readyz, /status and /metrics on this address; on all of them with a port alone (:9190)
    #[arg(long, value_name = "HOST:PORT", env = "CONFD_LISTEN")]
    pub listen: Option<String>,
    /// /readyz says no while a file has been stale for longer [default: only until all were applied once]
    #[arg(long, value_name = "TIME", env = "CONFD_STALE_MAX")]
    pub stale_max: Option<String>,
    /// Say in the store how this agent is doing (key /muster/status/confd/<host>/<confdir>, under a lease; `muster agents`
    /// shows it); not with --onetime or --noop [default: true]
    #[arg(long, value_name = "BOOL", env = "CONFD_PUBLISH_STATUS", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = switch)]
    pub publish_status: Option<bool>,
    /// Name of this host in that key [default: the host's name]
    #[arg(long, value_name = "NAME", env = "CONFD_STATUS_NAME")]
    pub status_name: Option<String>,
    /// User of the store
    #[arg(long, value_name = "NAME", env = "CONFD_USERNAME")]
    pub user: Option<String>,
    /// Password of the user
    #[arg(
        long,
        value_name = "TEXT",
        env = "CONFD_PASSWORD",
        hide_env_values = true
    )]
    pub password: Option<String>,
    /// CA certificates that sign the store's certificate (PEM)
    #[arg(long, value_name = "FILE", env = "CONFD_CLIENT_CAKEYS")]
    pub cacert: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE", env = "CONFD_CLIENT_CERT")]
    pub cert: Option<PathBuf>,
    /// Key of the client certificate (PEM); with the backend redis and no certificate: its password, as in confd
    #[arg(long, value_name = "FILE", env = "CONFD_CLIENT_KEY")]
    pub key: Option<PathBuf>,
    /// The service it keeps
    #[command(flatten)]
    pub exec: Exec,
    /// The proxy it keeps
    #[command(flatten)]
    pub front: FrontArgs,
    /// What single backends take
    #[command(flatten)]
    pub access: Access,
    /// error, warn, info, debug or trace [default: info]
    #[arg(long, value_name = "LEVEL", env = "CONFD_LOG_LEVEL")]
    pub log_level: Option<String>,
    /// text or json [default: text]
    #[arg(long, value_name = "FORMAT", env = "CONFD_LOG_FORMAT")]
    pub log_format: Option<String>,
}

/// A checked configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// Where keys come from.
    pub backend: BackendKind,
    /// Backends that resources name.
    pub layers: BTreeMap<String, BackendKind>,
    /// Directory with `conf.d/` and `templates/`.
    pub confdir: PathBuf,
    /// What resources that do not say otherwise have.
    pub defaults: Defaults,
    /// Only the resource of this name.
    pub only: Option<String>,
    /// Something else than running.
    pub request: Option<Request>,
    /// Say what is wrong with the resources and end.
    pub check_config: bool,
    /// The same, and whether their keys can be read.
    pub preflight: bool,
    /// With `onetime`, begin nothing more once a resource failed.
    pub fail_fast: bool,
    /// Guards against the loss of servers let everything pass.
    pub accept_loss: bool,
    /// Leave staged files that were not used.
    pub keep_stage_file: bool,
    /// Keys that open sealed values.
    pub secret_keyring: Option<PathBuf>,
    /// One pass per resource, then end.
    pub onetime: bool,
    /// Change nothing.
    pub noop: bool,
    /// Run no commands.
    pub sync_only: bool,
    /// Time between full comparisons; zero for none.
    pub interval: Duration,
    /// Longest `onetime` waits for the store.
    pub startup_timeout: Duration,
    /// Longest `onetime` waits for a store that cannot be reached.
    pub connect_timeout: Duration,
    /// Where the state is kept; `None` keeps it in memory only (a crash between replace and reload is then not noticed).
    pub state_dir: Option<PathBuf>,
    /// The service that is started after the first render and kept.
    pub child: Option<crate::decide::child::Settings>,
    /// The proxy that is wished for.
    pub wish: Option<Wish>,
    /// That proxy with its place on this machine, see [`crate::with_front`].
    pub front: Option<Front>,
    /// Where the status is served.
    pub listen: Option<SocketAddr>,
    /// Longest a file may be stale before the agent counts as not ready any more; `None`: for ever.
    pub stale_max: Option<Duration>,
    /// Log level.
    pub log_level: String,
    /// Whether the log is JSON; `None` if nothing was said.
    pub log_json: Option<bool>,
    /// Whether the agent says in the store how it is doing, see [`registrator_catalog::agent`].
    pub publish_status: bool,
    /// Name of this host there; `None` takes the host's name.
    pub status_name: Option<String>,
    /// What it was made of; `None` if it was not made of a command line.
    pub origin: Option<Origin>,
    /// What the configuration file says without effect, and why; a line each.
    pub notes: Vec<String>,
    /// Hash of all that says where keys come from and how resources are read: the configuration file and the files of
    /// certificates.
    pub said: ContentHash,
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
            onetime: false,
            noop: false,
            sync_only: false,
            interval: INTERVAL_DEFAULT,
            startup_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(30),
            state_dir: None,
            child: None,
            wish: None,
            front: None,
            listen: None,
            stale_max: None,
            log_level: "info".to_owned(),
            log_json: None,
            publish_status: false,
            status_name: None,
            origin: None,
            notes: Vec::new(),
            said: ContentHash::of(b""),
        }
    }
}

impl Args {
    /// Merges command line, environment and file.
    ///
    /// # Errors
    /// The first value that cannot be used.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        // What this verb is about is a directory, not a resource.
        if let (Some(Verb::CheckMigration), Some(confdir)) = (self.verb, &self.subject) {
            let of_directory = Self {
                confdir: Some(confdir.clone()),
                subject: None,
                ..self.clone()
            };
            return of_directory.resolve();
        }
        let confdir = self.confdir_or_default();
        let file = File::read(self.config_file.as_deref(), &confdir)?;
        let confdir = match (&self.confdir, file.text("confdir")?) {
            (None, Some(other)) => PathBuf::from(other),
            _ => confdir,
        };
        let interval = time(
            "--interval",
            or(&self.interval, file.time("interval")?),
            INTERVAL_DEFAULT,
        )?;
        let startup_timeout = time(
            "--startup-timeout",
            or(&self.startup_timeout, file.time("startup_timeout")?),
            Duration::from_secs(30),
        )?;
        let is_given = self.startup_timeout.is_some() || file.time("startup_timeout")?.is_some();
        let connect_timeout = match self.as_original && !is_given {
            true => ORIGINAL_TIMEOUT,
            false => startup_timeout,
        };
        let listen = self.listen(&file)?;
        let state_dir = self
            .state_dir
            .clone()
            .or(file.text("state_dir")?.map(PathBuf::from));
        Ok(Config {
            backend: self.backend(&file)?,
            layers: access::layers(&file)?,
            confdir,
            defaults: self.defaults(&file)?,
            only: self.only(),
            request: self.verb.map(|verb| Request {
                verb,
                explain: self.explain,
                json: self.json,
                to: self.to,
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
            onetime: self.onetime || file.flag("onetime")?,
            noop: self.noop || file.flag("noop")?,
            sync_only: self.sync_only || file.flag("sync-only")?,
            interval,
            startup_timeout,
            connect_timeout,
            state_dir: Some(state_dir.unwrap_or_else(|| STATE_DIR_DEFAULT.into())),
            child: self.exec.settings(&file)?,
            wish: self.front.wish(self.onetime || file.flag("onetime")?)?,
            front: None,
            listen,
            stale_max: self.stale_max(&file)?,
            log_level: or(&self.log_level, file.text("log-level")?)
                .unwrap_or_else(|| if self.verb.is_some() { "warn" } else { "info" }.to_owned()),
            log_json: self.log_json(&file)?,
            publish_status: match self.publish_status {
                _ if self.verb.is_some() => false,
                Some(given) => given,
                None => file.switch("publish_status")?.unwrap_or(true),
            },
            status_name: or(&self.status_name, file.text("status_name")?)
                .filter(|name| !name.is_empty()),
            origin: Some(Origin(Arc::new(self.clone()))),
            notes: [file.notes()?, self.ignored(&file)].concat(),
            said: self.said(&file),
        })
    }

    fn backend(&self, file: &File) -> Result<BackendKind, ConfigError> {
        let backend = or(&self.backend, file.text("backend")?);
        let backend = backend.as_deref().unwrap_or("store");
        access::refuse_unknown(backend)?;
        self.access.refuse_unfit(backend)?;
        if !self.as_original {
            self.access.refuse_foreign(backend)?;
        }
        match self.discovered(file, backend)? {
            Some(discovered) => Ok(BackendKind::Discovered(discovered)),
            None => self.with_servers(file, backend),
        }
    }

    /// The backend of a name, with the servers that are named.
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
        let paths = or(&self.file, file.list("file")?).unwrap_or_default();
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
                "names no files for the backend file",
            ));
        }
        let filter = or(&self.filter, file.text("filter")?).unwrap_or_else(|| "*".to_owned());
        let filter =
            Glob::parse(&filter).map_err(|_| value("--filter", filter, "is no pattern"))?;
        Ok(Files {
            paths,
            filter,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    fn fail_fast(&self, file: &File) -> Result<bool, ConfigError> {
        match or(&self.failure_mode, file.text("failure_mode")?).as_deref() {
            None | Some("best-effort") => Ok(false),
            Some("fail-fast") => Ok(true),
            Some(other) => Err(ConfigError::Value {
                option: "--failure-mode",
                value: other.to_owned(),
                problem: "is not known",
            }),
        }
    }

    /// A name as it is; of a file, what stands behind `conf.d/`, without the ending.
    fn only(&self) -> Option<String> {
        let given = self.resource.as_ref().or(self.subject.as_ref())?;
        let given = given.to_string_lossy().into_owned();
        let name = given
            .rsplit_once("conf.d/")
            .map_or(given.as_str(), |(_, name)| name);
        Some(resource::without_ending(name).to_owned())
    }

    fn connect(&self, file: &File) -> Result<connect::Options, ConfigError> {
        let nodes = match file.list("endpoints")? {
            Some(nodes) => Some(nodes),
            None => file.list("nodes")?,
        };
        let mut endpoints = or(&self.endpoints, nodes)
            .or(self.peers(file)?)
            .unwrap_or_else(|| ENDPOINTS_DEFAULT.to_owned());
        if let Some(scheme) = or(&self.scheme, file.text("scheme")?) {
            let with_scheme = |node: &str| match node.contains("://") {
                true => node.to_owned(),
                false => format!("{scheme}://{node}"),
            };
            let nodes: Vec<String> = endpoints.split(',').map(with_scheme).collect();
            endpoints = nodes.join(",");
        }
        let mut options = connect::Options::new(Endpoint::parse_list(&endpoints)?);
        let user = or(&self.user, file.text("username")?).filter(|user| !user.is_empty());
        options.user = user.map(|user| {
            let password =
                or(&self.password, file.text("password").ok().flatten()).unwrap_or_default();
            // Here a password in NAME:PASSWORD wins over the separate setting.
            connect::login(&user, None).unwrap_or((user, password))
        });
        let files = connect::Files {
            ca: self.file_of(&self.cacert, file, "client_cakeys")?,
            identity: self.identity(file)?,
        };
        options.tls = files.load(|path, source| ConfigError::Unreadable { path, source })?;
        Ok(options)
    }
}

/// A switch of the command line or the environment; set to nothing it is off.
fn switch(text: &str) -> Result<bool, String> {
    match text {
        "" => Ok(false),
        text => dialect::truth(text).ok_or_else(|| "neither true nor false".to_owned()),
    }
}

fn or(given: &Option<String>, file: Option<String>) -> Option<String> {
    given.clone().or(file)
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
