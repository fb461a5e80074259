//! Builds the validated [`Config`] from flags and a YAML file with the same names. Flags override the file, and the
//! file overrides the defaults.

mod access;
mod args;
mod engine;
mod error;
mod file;
mod fork;
mod rule_settings;
mod selection;
mod uri;
pub mod verbs;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use catalog::layout::{Kind, Layout};
use store_client::connect::Options;
use store_client::endpoint::Endpoint;
use tokio::sync::watch;
use transport::dial::Target;

use crate::registry::{consul, zookeeper};
use crate::rules::address::{Families, Preference};
use crate::rules::custom_layout::CustomLayout;
use crate::rules::desired::{Admission, Rules};
use crate::rules::go_tags::GoTags;
use crate::rules::labels::split_tags;
use crate::rules::routes::{AllowedRoutes, Context, EntryPoints, LabelKinds};
use crate::rules::template::{self, Filter};
pub use args::Args;
pub use engine::EngineEndpoint;
pub use engine_client::{DOCKER_HOST_DEFAULT, EngineTls, default_host};
pub use error::ConfigError;
pub(crate) use file::NAMES as FILE_KEYS;
use file::read_file;
pub(crate) use rule_settings::apply;
pub use selection::SelectionArgs;
use uri::Location;

/// 5 min: longer than a reboot of the owner's host.
const ROUTE_HOLD_DEFAULT: Duration = Duration::from_secs(300);

/// The agent's validated configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The settings that affect registration, by flag name; published with the agent's status.
    pub rule_settings: BTreeMap<String, String>,
    /// URL of the first engine.
    pub docker_host: String,
    /// No engine was named, and no known socket exists yet. [`default_host`] may find one later.
    pub searches_engine: bool,
    /// Additional engines. Each has a separate session, lease and node.
    pub additional_engines: Vec<EngineEndpoint>,
    /// TLS files for `tcp://` and `https://` engines. Without them, `tcp://` is unencrypted.
    pub docker_tls: Option<EngineTls>,
    /// ssh(1) configuration file for `ssh://` engines; `None` uses the user's and the system's.
    pub docker_ssh_config: Option<PathBuf>,
    pub registry: Registry,
    /// Connection options for [`Registry::Etcd`].
    pub store: Options,
    /// Time to live of the lease in seconds. At least 1; the store may grant more.
    pub ttl_seconds: i64,
    /// What to register and how. The node name and the detected addresses are filled in at startup.
    pub rules: Rules,
    /// Name of this host; `None` asks the engine.
    pub node: Option<String>,
    /// Identity of the lease; `None` takes the node's name.
    pub node_id: Option<String>,
    /// Interval between full container listings.
    pub resync: Duration,
    /// What happens to the keys on shutdown.
    pub on_stop: StopPolicy,
    /// Where to serve the HTTP API.
    pub listen: Option<SocketAddr>,
    /// Interface whose addresses are this host's; `None` takes that of the default route.
    pub interface: Option<String>,
    /// This host's address in its fleet, while it has one. It takes the place of the default route's.
    pub fleet_address: watch::Receiver<Option<IpAddr>>,
    /// See [`Rules::unpublished`].
    pub unpublished: watch::Receiver<Option<crate::rules::desired::Demand>>,
    /// Tags of every instance, if `--tags` is a Go template.
    pub go_tags: Option<GoTags>,
    /// How long a service keeps a route after its last instance has left.
    pub route_hold: Duration,
    /// Whether wider routes get the requests of an unprotected route in that time.
    pub route_fall_through: bool,
    /// File with static services.
    pub services: Option<PathBuf>,
    /// File to keep for Prometheus' `file_sd`.
    pub file_sd: Option<PathBuf>,
    /// Where the agent saves its expectations for its next start. Without it, they are only in the store.
    pub state_dir: Option<PathBuf>,
    /// Whether the store has a table of hosts, which shows when this one is off.
    pub is_in_fleet: bool,
    /// Whether to take the lease from a running agent with the same node id.
    pub takeover: bool,
    /// Whether to adopt the entries that gliderlabs registrator left for this node.
    pub cleanup: bool,
    /// Whether to publish the agent's status in the store, see [`catalog::agent`].
    pub publish_status: bool,
}

/// The kind of registry, with its connection options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Registry {
    /// etcd or muster's store, see [`Config::store`].
    #[default]
    Etcd,
    /// Services with a Consul agent.
    Consul(consul::Options),
    /// Keys in Consul.
    ConsulKv(consul::Options),
    /// Nodes of `ZooKeeper`.
    ZooKeeper(zookeeper::Options),
}

/// What happens to the keys on shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StopPolicy {
    /// They stay until the TTL has passed, so that a restarted agent finds them.
    #[default]
    Keep,
    /// They are deleted immediately.
    Revoke,
}

/// 30 s: long enough for a slow restart of the agent. The TTL matters only when a host or agent dies; a stopped
/// container is deregistered immediately.
pub const TTL_SECONDS_DEFAULT: i64 = 30;
/// 60 s: two cheap calls a minute, which detect events lost by the engine and keys deleted by another client.
pub const RESYNC_DEFAULT: Duration = Duration::from_secs(60);
pub const PREFIX_DEFAULT: &str = "/services";

impl Config {
    /// Whether the agent's status reaches the registry.
    pub(crate) fn has_statuses(&self) -> bool {
        self.publish_status && self.registry == Registry::Etcd
    }

    /// All defaults, with the store at `endpoints`.
    #[must_use]
    pub fn new(endpoints: Vec<Endpoint>) -> Self {
        Self {
            rule_settings: BTreeMap::new(),
            docker_host: DOCKER_HOST_DEFAULT.to_owned(),
            searches_engine: false,
            additional_engines: Vec::new(),
            docker_tls: None,
            docker_ssh_config: None,
            registry: Registry::Etcd,
            store: Options::new(endpoints),
            ttl_seconds: TTL_SECONDS_DEFAULT,
            rules: Rules::new("", vec![Layout::new(Kind::Native, PREFIX_DEFAULT)]),
            node: None,
            node_id: None,
            resync: RESYNC_DEFAULT,
            on_stop: StopPolicy::Keep,
            listen: None,
            interface: None,
            fleet_address: watch::channel(None).1,
            unpublished: watch::channel(None).1,
            go_tags: None,
            route_hold: ROUTE_HOLD_DEFAULT,
            route_fall_through: false,
            services: None,
            file_sd: None,
            state_dir: None,
            is_in_fleet: false,
            takeover: false,
            cleanup: false,
            publish_status: true,
        }
    }

    /// Returns one configuration per engine. Only the first has the static services.
    #[must_use]
    pub fn per_engine(&self) -> Vec<Self> {
        let additional = self.additional_engines.iter().map(|engine| Self {
            docker_host: engine.host.clone(),
            node: engine.node.clone(),
            services: None,
            ..self.clone()
        });
        let first = self.clone();
        std::iter::once(first).chain(additional).collect()
    }

    /// Merges flags and configuration file, validates them, and loads the certificates. Returns the first error.
    pub fn resolve(flags: &Args) -> Result<Self, ConfigError> {
        let args = match &flags.config {
            Some(path) => read_file(path)?.merge_into(flags.clone()),
            None => flags.clone(),
        };
        let registry = args.registry.as_deref().map(uri::parse).transpose()?;
        let location = registry.as_ref().map(|registry| &registry.location);
        let mut config = Self {
            store: access::store(&args, location)?,
            rule_settings: rule_settings::from_args(&args),
            ..Self::new(Vec::new())
        };
        if let Some(location) = location {
            config.registry = other_registry(location, &args, config.store.user.as_ref())?;
        }
        config.rules.upstream_names = registry.is_some();
        let mut first_node = None;
        if let Some(text) = args.docker_host {
            let mut all = engine::engines(&text)?.into_iter();
            if let Some(first) = all.next() {
                config.docker_host = first.host;
                first_node = first.node;
            }
            config.additional_engines = all.collect();
        } else {
            config.docker_host = default_host();
            let socket = config.docker_host.trim_start_matches("unix://");
            config.searches_engine = !std::path::Path::new(socket).exists();
        }
        config.docker_tls =
            EngineTls::requested(args.docker_tls_verify.as_deref(), args.docker_cert_path);
        config.docker_ssh_config = args.docker_ssh_config;
        // For gliderlabs registrator 0 means "not set", and existing command lines spell it out.
        let is_set = |text: &String| registry.is_none() || text != "0";
        if let Some(text) = args.ttl.clone().filter(is_set) {
            let ttl =
                syntax::duration::parse_setting(&text).filter(|ttl| *ttl >= Duration::from_secs(1));
            let seconds = ttl
                .map(|ttl| ttl.as_secs())
                .filter(|seconds| *seconds <= TTL_SECONDS_MAX);
            config.ttl_seconds = seconds
                .and_then(|seconds| i64::try_from(seconds).ok())
                .ok_or_else(|| invalid("ttl", &text, "a duration from 1s to 24h, such as 30s"))?;
        }
        if let Some(text) = args.ttl_refresh.as_ref().filter(|text| is_set(text)) {
            let refresh =
                syntax::duration::parse_setting(text).filter(|refresh| refresh.as_secs() > 0);
            let fits = args.ttl.is_some()
                && refresh.is_some_and(|r| {
                    i64::try_from(r.as_secs()).is_ok_and(|r| r < config.ttl_seconds)
                });
            if !fits {
                return Err(invalid(
                    "ttl-refresh",
                    text,
                    "less than --ttl, which must be given too",
                ));
            }
        }
        // For gliderlabs registrator 0 means "never". Our resync is cheap and rewrites nothing, so it stays on.
        if let Some(text) = args.resync.filter(is_set) {
            config.resync = syntax::duration::parse_setting(&text)
                .filter(|resync| *resync >= Duration::from_secs(1))
                .ok_or_else(|| {
                    invalid("resync", &text, "a duration of at least 1s, such as 60s")
                })?;
        }
        let prefix = args.prefix.unwrap_or_else(|| PREFIX_DEFAULT.to_owned());
        let requested = (!args.layout.is_empty()).then(|| args.layout.join(","));
        let has_fixed_layout = matches!(
            config.registry,
            Registry::Consul(_) | Registry::ZooKeeper(_)
        );
        if has_fixed_layout && (requested.is_some() || !args.layout_template.is_empty()) {
            let expected = "supported by this registry, which has a fixed layout";
            return Err(invalid("layout", &requested.unwrap_or_default(), expected));
        }
        config.rules.layouts = match (requested, registry) {
            (None, Some(registry)) => vec![registry.layout],
            (text, _) => layouts(text, &prefix)?,
        };
        for text in &args.layout_template {
            let own = CustomLayout::parse(text).map_err(|reason| ConfigError::Template {
                text: text.clone(),
                reason,
            })?;
            let others = config.rules.layouts.iter().map(Layout::root);
            let mut roots = others.chain(
                config
                    .rules
                    .custom_layouts
                    .iter()
                    .map(|own| own.root().to_owned()),
            );
            if roots.any(|root| root.starts_with(own.root()) || own.root().starts_with(&root)) {
                let expected = "separate from the other layouts: choose another key prefix";
                return Err(invalid("layout-template", text, expected));
            }
            config.rules.custom_layouts.push(own);
        }
        if let Some(text) = args.selection.gate {
            let policy = text.parse();
            config.rules.gate.policy =
                policy.map_err(|_| invalid("gate", &text, "off, wait or mark"))?;
        }
        if let Some(text) = args.selection.gate_timeout {
            let timeout = syntax::duration::parse_setting_ms(&text);
            let expected = "a duration such as 10s";
            config.rules.gate.timeout_ms =
                Some(timeout.ok_or_else(|| invalid("gate-timeout", &text, expected))?);
        }
        config.node = args.node.filter(|name| !name.is_empty());
        config.node_id = args.node_id.filter(|id| !id.is_empty());
        let one = config.node.as_ref().or(config.node_id.as_ref());
        if let Some(name) = one.filter(|_| !config.additional_engines.is_empty()) {
            return Err(invalid(
                "node",
                name,
                "allowed with several engines: write NODE=URL for each in --docker-host",
            ));
        }
        config.node = config.node.or(first_node);
        if let Some(text) = args.ip {
            for part in text
                .split(',')
                .map(str::trim)
                .filter(|part| !part.is_empty())
            {
                let ip: Option<IpAddr> =
                    part.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
                config.rules.host.configured.push(ip.ok_or_else(|| {
                    invalid("ip", part, "an address others can reach, such as 10.0.0.5")
                })?);
            }
        }
        config.rules.internal = args.internal;
        config.publish_status = args.publish_status.unwrap_or(true);
        config.rules.context = label_context(
            args.labels.as_deref(),
            args.require_traefik_enable,
            args.traefik_entry_points.as_deref(),
        )?;
        config.rules.admission = Admission {
            opt_in: args.selection.opt_in,
            explicit: args.selection.explicit,
            filter: match args.selection.filter {
                None => None,
                Some(text) => Some(
                    Filter::parse(&text).map_err(|reason| ConfigError::Filter { text, reason })?,
                ),
            },
            address_label: args.selection.use_ip_from_label,
        };
        config.rules.preference = preference(
            args.selection.network.as_deref(),
            args.selection.prefer.as_deref(),
            args.selection.family.as_deref(),
        )?;
        config.rules.service_prefix = args.service_prefix.filter(|text| !text.is_empty());
        config.interface = args.selection.interface;
        (config.rules.tags, config.go_tags) = args
            .tags
            .map(|text| read_tags(&text))
            .transpose()?
            .unwrap_or_default();
        config.takeover = args.takeover;
        config.cleanup = args.cleanup;
        config.rules.scripts = args.selection.allow_scripts;
        let expected = "host names such as shop.example.com,*.internal, or none";
        let allowed = |text: String| {
            AllowedRoutes::parse(&text).map_err(|_| invalid("routes", &text, expected))
        };
        config.rules.routes = args.routes.map(allowed).transpose()?;
        if let Some(text) = args.route_hold {
            config.route_hold = syntax::duration::parse_setting(&text)
                .filter(|hold| (5..=86_400).contains(&hold.as_secs()))
                .ok_or_else(|| invalid("route-hold", &text, "a duration from 5s to 24h"))?;
        }
        config.route_fall_through = args.route_fall_through;
        config.services = args.selection.services;
        config.file_sd = args.file_sd;
        config.rules.keep_failed_ms = match args.deregister.as_deref() {
            None | Some("always") => None,
            Some("on-success") => Some(config.ttl_seconds.unsigned_abs() * 1_000),
            Some(other) => return Err(invalid("deregister", other, "always or on-success")),
        };
        config.on_stop = match args.on_stop.as_deref() {
            None | Some("keep") => StopPolicy::Keep,
            Some("revoke") => StopPolicy::Revoke,
            Some(other) => return Err(invalid("on-stop", other, "keep or revoke")),
        };
        if let Some(text) = args.listen {
            config.listen = Some(text.parse().map_err(|_| {
                invalid(
                    "listen",
                    &text,
                    "an address and a port, such as 127.0.0.1:9180",
                )
            })?);
        }
        Ok(config)
    }
}

/// Parses tags as plain text or Tera templates. Falls back to one Go template, as gliderlabs registrator uses.
fn read_tags(text: &str) -> Result<(Vec<String>, Option<GoTags>), ConfigError> {
    let tags = split_tags(text);
    let Err(reason) = tags.iter().try_for_each(|tag| template::parse(tag)) else {
        return Ok((tags, None));
    };
    match GoTags::parse(text) {
        Ok(go_tags) => Ok((Vec::new(), Some(go_tags))),
        Err(go_error) => Err(ConfigError::Tag {
            text: text.to_owned(),
            reason: format!("{reason}; and as a Go template: {go_error}"),
        }),
    }
}

/// 24 h: a longer lease is useless for detecting a dead agent.
const TTL_SECONDS_MAX: u64 = 86_400;

/// Builds the connection options for the registry at `at`.
fn other_registry(
    at: &Location,
    args: &Args,
    user: Option<&(String, String)>,
) -> Result<Registry, ConfigError> {
    let options = |target: &Target| consul::Options {
        target: target.clone(),
        token: args.consul_token.clone().filter(|token| !token.is_empty()),
        ca_file: args
            .connection
            .cacert
            .clone()
            .or_else(|| args.consul_cacert.clone()),
        identity: match (&args.connection.cert, &args.connection.key) {
            (Some(cert), Some(key)) => Some((cert.clone(), key.clone())),
            _ => args.consul_cert.clone().zip(args.consul_key.clone()),
        },
        rate_limit: consul::RateLimit::default(),
    };
    Ok(match at {
        Location::Etcd(_) => Registry::Etcd,
        Location::Consul(target) => Registry::Consul(options(target)),
        Location::ConsulKv(target) => Registry::ConsulKv(options(target)),
        Location::ZooKeeper(servers) => {
            if let Some(file) = args
                .connection
                .cacert
                .as_ref()
                .or(args.connection.cert.as_ref())
            {
                let expected =
                    "supported: the ZooKeeper client has no TLS, so put a tunnel in front of it";
                return Err(invalid("cacert", &file.display().to_string(), expected));
            }
            Registry::ZooKeeper(zookeeper::Options {
                servers: servers.clone(),
                user: user.cloned(),
            })
        }
    })
}

fn layouts(text: Option<String>, prefix: &str) -> Result<Vec<Layout>, ConfigError> {
    let text = text.unwrap_or_else(|| "native".to_owned());
    let mut layouts: Vec<Layout> = Vec::new();
    for part in text.split(',').map(str::trim) {
        let layout = Layout::parse(part, prefix)?;
        if layouts.iter().any(|other| other.overlaps(&layout)) {
            let expected =
                "free of overlaps: give each layout a separate prefix with layout=/prefix";
            return Err(invalid("layout", &text, expected));
        }
        layouts.push(layout);
    }
    Ok(layouts)
}

fn preference(
    networks: Option<&str>,
    ranges: Option<&str>,
    families: Option<&str>,
) -> Result<Preference, ConfigError> {
    let parts = |text: &str| -> Vec<String> {
        let parts = text.split(',').map(|part| part.trim().to_owned());
        parts.filter(|part| !part.is_empty()).collect()
    };
    let mut preference = Preference {
        networks: networks.map(parts).unwrap_or_default(),
        ..Preference::default()
    };
    for part in ranges.map(parts).unwrap_or_default() {
        let range = part.parse();
        preference.ranges.push(
            range.map_err(|_| invalid("prefer", &part, "an address range such as 10.0.0.0/8"))?,
        );
    }
    if let Some(text) = families {
        preference.families = match text.replace(' ', "").as_str() {
            "ipv4,ipv6" => Families::V4First,
            "ipv6,ipv4" => Families::V6First,
            "ipv4" => Families::V4,
            "ipv6" => Families::V6,
            _ => {
                return Err(invalid(
                    "family",
                    text,
                    "ipv4, ipv6, ipv4,ipv6 or ipv6,ipv4",
                ));
            }
        };
    }
    Ok(preference)
}

/// The settings for the labels of other proxies.
pub(crate) fn label_context(
    labels: Option<&str>,
    requires_traefik_enable: Option<bool>,
    entry_points: Option<&str>,
) -> Result<Context, ConfigError> {
    let text = entry_points.unwrap_or_default();
    let expected = "a list of NAME=http, NAME=https or NAME=none";
    let kinds = labels.map(|text| {
        let expected = "a list of muster, traefik, nginx-proxy and caddy";
        LabelKinds::parse(text).ok_or_else(|| invalid("labels", text, expected))
    });
    Ok(Context {
        labels: kinds.transpose()?.unwrap_or_default(),
        requires_traefik_enable,
        entry_points: EntryPoints::parse(text)
            .ok_or_else(|| invalid("traefik-entry-points", text, expected))?,
        ..Context::default()
    })
}

fn invalid(name: &'static str, text: &str, expected: &'static str) -> ConfigError {
    ConfigError::Value {
        name,
        text: text.to_owned(),
        expected,
    }
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
