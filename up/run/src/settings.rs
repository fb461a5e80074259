//! Flags of `muster up` and the component configurations made from them. Everything is validated before a component
//! starts. Also defines the default data and resource folders.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::Failure;
use clap::{ArgAction, Args as _, FromArgMatches as _, ValueEnum};
use registrator::settings::config::Config as RegistratorConfig;
use store_client::access::ConnectionArgs;
use store_client::endpoint::ENDPOINTS_DEFAULT;
use store_server::config::Config as StoreConfig;

use crate::membership::{FleetArgs, Membership};
use crate::relay::{Program, RelaySettings};
use crate::store_flags::StoreFlags;

/// The original confd's default folder.
const CONFDIR_DEFAULT: &str = "/etc/confd";

const ENDPOINTS_HELP: &str = "Members of an external store to use instead of the embedded one, comma-separated \
                              [default with --without store: $MUSTER_ENDPOINTS]";

/// Flags of `muster up`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = super::help::EXAMPLES, mut_args(super::help::under_heading))]
#[command(mut_arg("endpoints", |flag| flag.help(ENDPOINTS_HELP)))]
pub struct Args {
    /// Folder for all persistent data [default: /var/lib/muster as root, else ~/.local/share/muster]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Serve the store's keys on these URLs, comma-separated, to everybody who can connect [default: a Unix socket for
    /// root, this user and the group docker]
    #[arg(long, value_name = "URLS")]
    pub(crate) listen_client_urls: Option<String>,

    /// Origins of web pages that may call the store, comma-separated, such as https://admin.example.com; * for any
    /// [default: only its own page]
    #[arg(long, value_name = "ORIGINS")]
    pub(crate) cors: Option<String>,

    /// Further host names under which HTTP clients reach the store on loopback, comma-separated; * for any [default:
    /// localhost and this host's name]
    #[arg(long, value_name = "HOSTS")]
    pub(crate) host_whitelist: Option<String>,

    #[command(flatten)]
    pub(crate) store: StoreFlags,

    /// The connection to an external store
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// The container engine: unix:///path, tcp://host:port or http://host:port [default: unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    pub(crate) docker_host: Option<String>,

    /// ssh(1) configuration file with which the registrator reaches an ssh:// engine [default: the user's]
    #[arg(long, value_name = "FILE")]
    pub(crate) docker_ssh_config: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) fleet: FleetArgs,

    /// Name of this host in records and in a fleet [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,

    /// Register containers at their own addresses and ports instead of published ones
    #[arg(long)]
    pub(crate) internal: bool,

    /// Address of this host that published ports are registered with [default: its address in a fleet, else
    /// that of the default route]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) ip: Option<String>,

    #[command(flatten)]
    pub(crate) selection: registrator::SelectionArgs,

    /// Form of keys and values: native (JSON records) or registrator (ip:port) [default: native]
    #[arg(long, value_name = "LAYOUT")]
    pub(crate) layout: Option<String>,

    /// Custom layout, '<key> = <value>', both templates over the record; may be repeated
    #[arg(long, value_name = "TEMPLATE")]
    pub(crate) layout_template: Vec<String>,

    /// How long registrations outlive this process, such as 15s [default: 30s]
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<String>,

    /// What to do with the registrations on SIGTERM: keep (until the TTL expires) or revoke (delete them) [default: keep]
    #[arg(long, value_name = "POLICY")]
    pub(crate) on_stop: Option<String>,

    /// Folder with conf.d/ (resources) and templates/
    #[arg(long, value_name = "FOLDER", default_value = CONFDIR_DEFAULT)]
    pub(crate) confdir: PathBuf,

    /// Serve confd's /metrics, /readyz and /status on this address; they include the proxy's certificates
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) confd_listen: Option<String>,

    /// Serve the metrics of this host, its relay and its grants on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) metrics_listen: Option<String>,

    /// Run a proxy for the routes in container labels: nginx or haproxy [with no name: whichever is installed]; implies
    /// --internal unless --ip is given
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "any")]
    pub(crate) proxy: Option<String>,

    /// Host names that containers may claim, comma-separated, such as shop.example.com,*.internal [default: any]
    #[arg(long, value_name = "HOSTS", env = "MUSTER_ROUTES")]
    pub(crate) routes: Option<String>,

    /// The proxies whose labels give routes beside muster's own, comma-separated: traefik, nginx-proxy, caddy. The
    /// protections in the labels of the others still apply [default: muster]
    #[arg(long, value_name = "PROXIES", env = "MUSTER_LABELS")]
    pub(crate) labels: Option<String>,

    /// For Traefik's labels without traefik.enable: true ignores them, like its exposedByDefault=false, and false serves
    /// them [default: they give no route, and are reported]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        env = "MUSTER_REQUIRE_TRAEFIK_ENABLE", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) require_traefik_enable: Option<bool>,

    /// Names of Traefik's entry points that stand for the proxy's ports, such as lan=http,tunnel=https; NAME=none keeps one private
    #[arg(long, value_name = "LIST", env = "MUSTER_TRAEFIK_ENTRY_POINTS")]
    pub(crate) traefik_entry_points: Option<String>,

    /// How long a service keeps its routes against waiting claims after its last instance has left [default: 5m]
    #[arg(long, value_name = "TIME", env = "MUSTER_ROUTE_HOLD")]
    pub(crate) route_hold: Option<String>,

    /// Let a wider route answer for an unprotected route during --route-hold, instead of 503
    #[arg(long, env = "MUSTER_ROUTE_FALL_THROUGH", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) route_fall_through: bool,

    #[command(flatten)]
    pub(crate) route_defaults: confd::RouteArgs,

    /// HTTP address of the proxy, optionally followed by a comma and its HTTPS address [default: ports 80 and 443, else
    /// the first free ports from 8080 and 8443]
    #[arg(long, value_name = "HOST:PORT", requires = "proxy")]
    pub(crate) proxy_listen: Option<String>,

    /// Folder with certificates and their keys; HTTP redirects to HTTPS for the hosts that have one
    #[arg(long, value_name = "FOLDER", requires = "proxy")]
    pub(crate) proxy_certs: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) certificates: confd::CertificateArgs,

    #[command(flatten)]
    pub(crate) acme: acme::Args,

    /// Leave the proxy running when muster stops; the next start adopts it
    #[arg(long, requires = "proxy")]
    pub(crate) proxy_keep: bool,

    /// Stop the proxy and the relay that --proxy-keep or a crash left running for this --data-dir, and exit
    #[arg(long)]
    pub(crate) proxy_stop: bool,

    /// Addresses or networks of proxies in front of this one, comma-separated; their X-Forwarded-… headers are passed
    /// on [default: none]
    #[arg(long, value_name = "NETWORKS", env = "MUSTER_TRUSTED_PROXIES")]
    pub(crate) trusted_proxies: Option<String>,

    #[command(flatten)]
    pub(crate) requests: proxy::RequestArgs,

    /// Serve DNS on all addresses of this host, or on these (comma-separated, with :port unless it is 53); the
    /// MUSTER_DNS_… variables of `muster dns` apply
    #[arg(long, value_name = "ADDRESSES", num_args = 0..=1, require_equals = true, default_missing_value = "[::]")]
    pub(crate) dns: Option<String>,

    /// Do not start this component
    #[arg(long, value_name = "PART", value_enum, action = ArgAction::Append, value_delimiter = ',')]
    pub(crate) without: Vec<Kind>,
}

impl Args {
    pub(crate) fn data_dir(&self) -> Result<PathBuf, Failure> {
        cli::data_dir(self.data_dir.as_deref())
    }

    /// The connection to an external store; `None` for the embedded one. `MUSTER_ENDPOINTS` alone does not replace the
    /// embedded store, because it may be set for other commands.
    fn external_store(&self) -> Result<Option<ConnectionArgs>, Failure> {
        let given = &self.connection;
        if given.endpoints.is_empty() && !self.without.contains(&Kind::Store) {
            if given.user.is_some() || given.cacert.is_some() {
                return Err(
                    Failure::usage("--user and --cacert are for an external store")
                        .hint("set one with --endpoints"),
                );
            }
            return Ok(None);
        }
        if self.fleet.token()?.is_some() {
            return Err(Failure::usage("--join needs the embedded store")
                .hint("remove --endpoints and --without store"));
        }
        if !self.store.is_empty() {
            return Err(Failure::usage(
                "--metrics, the limits and the --auto-compaction flags are for the embedded store",
            )
            .hint("give them to the members of the external store instead"));
        }
        let connection = given.clone().with_variables().without_stray_password();
        if connection.endpoints.is_empty() {
            return Err(Failure::usage(
                "--without store leaves registrator and confd without a store",
            )
            .hint("set an external store with --endpoints, or remove --without store"));
        }
        Ok(Some(connection))
    }
}

/// The components that `--without` accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// The embedded store
    Store,
    /// Registers containers
    Registrator,
    /// Renders files
    Confd,
}

/// The configuration of each component; `None` if it is not started.
pub(crate) struct Settings {
    pub(crate) data_dir: PathBuf,
    pub(crate) store: Option<Membership>,
    pub(crate) relay: Option<RelaySettings>,
    pub(crate) registrator: Option<RegistratorConfig>,
    pub(crate) confd: Option<confd::Config>,
    /// The default folder, if confd does not run because it is missing.
    pub(crate) missing_confdir: Option<PathBuf>,
    /// The proxy that confd runs.
    pub(crate) front: Option<Arc<proxy::Service>>,
    /// A worker was given `--proxy`. It runs none, but registers its containers as a host with a proxy does.
    pub(crate) has_unused_proxy: bool,
    pub(crate) acme: Option<Arc<acme::Config>>,
    pub(crate) dns: Option<dns::Config>,
    pub(crate) metrics_listen: Option<String>,
    /// Informational messages for the status block.
    pub(crate) notes: Vec<String>,
}

impl Settings {
    /// Port of the proxy that confd runs.
    pub(crate) fn front_port(&self) -> Option<u16> {
        Some(self.front.as_ref()?.front().listen().port())
    }

    pub(crate) fn front_tls_port(&self) -> Option<u16> {
        Some(self.front.as_ref()?.front().listen_tls()?.port())
    }

    /// An example command that starts a first service.
    pub(crate) fn example(&self) -> &'static str {
        let is_internal = self
            .registrator
            .as_ref()
            .is_some_and(|one| one.rules.internal);
        let is_opt_in = self
            .registrator
            .as_ref()
            .is_some_and(|one| one.rules.admission.opt_in);
        match (self.front_port(), is_internal) {
            _ if is_opt_in => {
                "docker run -d --label muster.enable=true --label muster.name=web nginx (--opt-in needs the first label)"
            }
            (Some(_), _) => "docker run -d --label muster.route=hello.localhost nginx",
            (None, true) => "docker run -d nginx",
            (None, false) => "docker run -d -p 8000:80 nginx",
        }
    }

    /// Validates the flags and returns the first error.
    pub(crate) fn validate(args: &Args, program: &Program) -> Result<Self, Failure> {
        let wanted = |kind| !args.without.contains(&kind);
        let data_dir = args.data_dir()?;
        let mut notes = Vec::new();
        let (mut store, connection) = connect(args, &data_dir, &mut notes)?;
        if store.is_none() && args.metrics_listen.is_some() {
            return Err(Failure::usage(
                "--metrics-listen: with an external store, a host has no fleet, relay or grants",
            )
            .hint("--confd-listen serves the metrics of confd and the proxy"));
        }
        let mut args = args.clone();
        if let Some(store) = &mut store {
            store.apply(&mut args);
        }
        let args = &args;
        let is_worker = store.as_ref().is_some_and(Membership::is_worker);
        // The join brings the sealing key, and the flags are validated again after it.
        let is_joining = store.as_ref().is_some_and(Membership::is_joining);
        let registrator = if wanted(Kind::Registrator) {
            Some(registrator(args, &connection)?)
        } else {
            None
        };
        let confd = if wanted(Kind::Confd) {
            confd(args, &data_dir, &connection, is_worker, &mut notes)?
        } else {
            None
        };
        let acme = args.acme.options()?;
        let front = confd
            .as_ref()
            .filter(|_| !is_worker)
            .map(|config| front(args, config, acme.is_some()))
            .transpose()?
            .flatten();
        notes.extend(front.as_ref().map(|front| front.front().summary()));
        let has_unused_proxy = is_worker && wanted(Kind::Confd) && args.proxy.is_some();
        if has_unused_proxy {
            notes.push("a proxy takes no clients on a worker, so --proxy starts none".to_owned());
        }
        let mut confd = match &front {
            Some(front) => confd.map(|config| config.with_built_in(front.clone())),
            None => confd,
        };
        let mut dns = match &args.dns {
            Some(listen) => Some(dns(args, listen, &data_dir, &connection)?),
            None => None,
        };
        if store.is_none() {
            let agents = (confd.as_mut(), dns.as_mut());
            crate::leftovers::ignore_former_fleet(&data_dir, agents);
            notes.extend(registrator.as_ref().and_then(note_on_addresses));
        }
        // Last, so that a refused flag creates nothing.
        if !is_worker
            && !is_joining
            && args.certificates.key_file().is_none()
            && (store.is_some() || confd.is_some())
        {
            if store.is_some() {
                // As the store would create it. The next step reports a failure.
                let mut folder = std::fs::DirBuilder::new();
                let _ = folder.recursive(true).mode(0o700).create(&data_dir);
            }
            let key = confd::own_sealing_key(&data_dir);
            if let Some(config) = &mut confd {
                config.sealing_key = key;
            }
        }
        let acme = acme
            .filter(|_| !is_joining || confd.is_none())
            .map(|options| {
                let lacking = || {
                    Failure::usage("--acme needs a proxy that answers the CA")
                        .hint("add --proxy, or a --confdir with your proxy's template")
                };
                crate::orderer::config(
                    options,
                    confd.as_ref().ok_or_else(lacking)?,
                    args.proxy_certs.clone(),
                    store.is_none(),
                )
            });
        Ok(Self {
            acme: acme.transpose()?,
            relay: (store
                .as_ref()
                .map(|_| RelaySettings::new(args, &connection, program)))
            .transpose()?,
            missing_confdir: (wanted(Kind::Confd) && confd.is_none()).then(|| args.confdir.clone()),
            data_dir,
            store,
            registrator,
            confd,
            front,
            has_unused_proxy,
            dns,
            metrics_listen: args.metrics_listen.clone(),
            notes,
        })
    }
}

/// The embedded store, unless there is an external one, and the agents' connection.
pub(crate) fn connect(
    args: &Args,
    data_dir: &Path,
    notes: &mut Vec<String>,
) -> Result<(Option<Membership>, ConnectionArgs), Failure> {
    if let Some(connection) = args.external_store()? {
        return Ok((None, connection));
    }
    if args.connection.variables.endpoints.is_some() {
        notes.push("MUSTER_ENDPOINTS is ignored: add --without store to use that store".to_owned());
    }
    let store = store(args, data_dir)?;
    let connection = ConnectionArgs {
        endpoints: store.advertise_client_urls.clone(),
        cert: args.connection.cert.clone(),
        key: args.connection.key.clone(),
        ..ConnectionArgs::default()
    };
    Ok((Some(Membership::new(args, data_dir, store)?), connection))
}

fn store(args: &Args, data_dir: &Path) -> Result<StoreConfig, Failure> {
    let mut flags = args.store.to_args();
    flags.data_dir = Some(data_dir.join("store"));
    // Without the flag, this URL stands for the socket.
    let listen = (args.listen_client_urls.as_deref()).unwrap_or(ENDPOINTS_DEFAULT);
    listen.clone_into(&mut flags.listen_client_urls);
    // The agents reach a store that listens on all addresses through loopback.
    let urls = listen
        .replace("//0.0.0.0:", "//127.0.0.1:")
        .replace("//[::]:", "//[::1]:");
    flags.advertise_client_urls = Some(urls).filter(|urls| urls != listen);
    // In a fleet, peers connect through the fleet's port.
    flags.listen_peer_urls = Some(String::new());
    let mut config = StoreConfig::validate(flags)
        .map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint().or_else(help)))?;
    if args.listen_client_urls.is_none() {
        config.listen_client.clear();
    }
    let hosts = args.host_whitelist.as_deref().unwrap_or_default();
    config.refuse_web_pages(args.cors.as_deref().unwrap_or_default(), hosts);
    config.health_service = Some(catalog::grant::HEALTH_SERVICE);
    let has_agents = args.dns.is_some()
        || [Kind::Registrator, Kind::Confd]
            .iter()
            .any(|kind| !args.without.contains(kind));
    config.auth_refusal = has_agents.then_some(
        "muster: the agents of `muster up` have no user, so authentication would lock them out. Leave out --listen-client-urls and \
         give containers access with `muster grant`, or run a separate `muster store` with users",
    );
    config.page = Some(cli::page::for_store);
    Ok(config)
}

pub(crate) fn registrator(
    args: &Args,
    connection: &ConnectionArgs,
) -> Result<RegistratorConfig, Failure> {
    RegistratorConfig::resolve(&registrator_flags(args, connection))
        .map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint().or_else(help)))
}

pub(crate) fn registrator_flags(args: &Args, connection: &ConnectionArgs) -> registrator::Args {
    registrator::Args {
        docker_host: args.docker_host.clone(),
        docker_tls_verify: std::env::var("DOCKER_TLS_VERIFY").ok(),
        docker_cert_path: std::env::var_os("DOCKER_CERT_PATH").map(PathBuf::from),
        docker_ssh_config: args.docker_ssh_config.clone(),
        connection: connection.clone(),
        node: args.node.clone(),
        ttl: args.ttl.clone(),
        on_stop: args.on_stop.clone(),
        layout: args.layout.iter().cloned().collect(),
        layout_template: args.layout_template.clone(),
        ip: args.ip.clone(),
        selection: args.selection.clone(),
        routes: args.routes.clone(),
        route_hold: args.route_hold.clone(),
        labels: args.labels.clone(),
        route_fall_through: args.route_fall_through,
        require_traefik_enable: args.require_traefik_enable,
        traefik_entry_points: args.traefik_entry_points.clone(),
        // A local proxy reaches containers at their own addresses, even without published ports.
        internal: args.internal || (args.proxy.is_some() && args.ip.is_none()),
        ..registrator::Args::default()
    }
}

/// An external store may have further hosts, and there is no relay between them.
fn note_on_addresses(config: &RegistratorConfig) -> Option<String> {
    const NOTE: &str = "containers are registered at their own addresses; for other hosts to reach them, publish their ports \
                        and use --ip ADDRESS, unless their network spans the hosts";
    config.rules.internal.then(|| NOTE.to_owned())
}

/// Resolves the proxy for confd with this configuration, if one is requested.
fn front(
    args: &Args,
    config: &confd::Config,
    wants_https: bool,
) -> Result<Option<Arc<proxy::Service>>, Failure> {
    let options = proxy_options(args, config, wants_https)?;
    let front = options.map(|options| proxy::resolve(&options, config).map(Arc::new));
    front
        .transpose()
        .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))
}

pub(crate) fn proxy_options(
    args: &Args,
    config: &confd::Config,
    wants_https: bool,
) -> Result<Option<proxy::ProxyOptions>, Failure> {
    let flags = proxy::FrontArgs {
        proxy: args.proxy.clone(),
        proxy_listen: args.proxy_listen.clone(),
        proxy_certs: args.proxy_certs.clone(),
        proxy_keep: args.proxy_keep,
        proxy_stop: false,
        trusted_proxies: args.trusted_proxies.clone(),
        requests: args.requests.clone(),
    };
    let mut options = flags
        .proxy_options(config.onetime)
        .map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint().or_else(help)))?;
    if let Some(options) = &mut options {
        options.wants_https = wants_https;
    }
    Ok(options)
}

/// Returns `None` if the default folder does not exist and no proxy was requested.
pub(crate) fn confd(
    args: &Args,
    data_dir: &Path,
    connection: &ConnectionArgs,
    is_worker: bool,
    notes: &mut Vec<String>,
) -> Result<Option<confd::Config>, Failure> {
    if !args.confdir.is_dir()
        && (args.proxy.is_none() || is_worker || args.confdir != Path::new(CONFDIR_DEFAULT))
    {
        if args.confdir == Path::new(CONFDIR_DEFAULT) {
            let note = match is_worker {
                true => "--confdir would render your templates",
                false => "--proxy would serve routes, and --confdir render your templates",
            };
            notes.push(note.to_owned());
            return Ok(None);
        }
        return Err(Failure::new(format!(
            "--confdir {}: no such folder",
            args.confdir.display()
        ))
        .hint(
            "the folder must contain conf.d/ and templates/; use --without confd to run without it",
        ));
    }
    let flags = confd::Args {
        connection: connection.clone(),
        confdir: Some(args.confdir.clone()),
        listen: args.confd_listen.clone(),
        docker_host: args.docker_host.clone(),
        state_dir: Some(data_dir.join("confd")),
        certificates: args.certificates.clone(),
        routes: args.route_defaults.clone(),
        ..confd::Args::default()
    };
    let mut config = flags
        .resolve()
        .map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint().or_else(help)))?;
    config.node.clone_from(&args.node);
    config.fleet_data = Some(data_dir.to_owned());
    config.is_of_up = true;
    Ok(Some(config))
}

/// Settings that `muster up` has no flag for come from the environment variables of `muster dns`.
fn dns(
    args: &Args,
    listen: &str,
    data_dir: &Path,
    connection: &ConnectionArgs,
) -> Result<dns::Config, Failure> {
    let declared = dns::Args::augment_args(clap::Command::new("dns"));
    let parsed = declared.try_get_matches_from(["dns"]);
    let parsed = parsed.and_then(|parsed| dns::Args::from_arg_matches(&parsed));
    let mut flags = parsed.map_err(|error| Failure::usage_error(&error).maybe_hint(help()))?;
    flags.listen = Some(listen.to_owned());
    flags.node = args.node.clone().or(flags.node);
    flags.state_dir.get_or_insert_with(|| data_dir.join("dns"));
    flags.registry = dns::RegistryArgs {
        connection: connection.clone(),
        ..flags.registry
    };
    flags.docker_host.clone_from(&args.docker_host);
    let mut config = dns::Config::resolve(&flags)
        .map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint().or_else(help)))?;
    config.follows_fleet = true;
    Ok(config)
}

/// The fallback hint, for errors that already state the expected value.
#[expect(clippy::unnecessary_wraps, reason = "passed to Option::or_else")]
fn help() -> Option<String> {
    Some("`muster up --help` explains every flag".to_owned())
}

#[cfg(test)]
mod tests {
    use store_server::config::AutoCompaction;

    use super::*;

    #[test]
    fn history_is_compacted_by_size_unless_a_flag_says_otherwise() {
        let hour = std::time::Duration::from_hours(1);
        for (line, expected) in [
            ("up", Some(AutoCompaction::Bounded)),
            (
                "up --auto-compaction-retention 1h",
                Some(AutoCompaction::Periodic(hour)),
            ),
            (
                "up --auto-compaction-retention 0",
                Some(AutoCompaction::Off),
            ),
            (
                "up --auto-compaction-retention 9 --auto-compaction-mode revision",
                Some(AutoCompaction::Revisions(9)),
            ),
            ("up --auto-compaction-retention soon", None),
            ("up --auto-compaction-mode often", None),
        ] {
            let command = Args::augment_args(clap::Command::new("up"));
            let args = Args::from_arg_matches(&command.get_matches_from(line.split(' ')));
            let config = store(&args.unwrap(), Path::new("data")).ok();
            assert_eq!(
                config.map(|config| config.auto_compaction),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn the_registrator_gets_the_flags_that_its_manual_names() {
        let flags = "--opt-in --explicit --filter true --services s.yaml --network front --prefer 10.0.0.0/8 \
                     --interface eth1 --family ipv6 --use-ip-from-label ip --gate mark --gate-timeout 5s --allow-scripts \
                     --docker-ssh-config ssh --on-stop revoke";
        let template = "--layout-template=/own/{{ id }} = {{ port }}";
        let matches = |command: clap::Command| {
            command.get_matches_from(["muster", template].into_iter().chain(flags.split(' ')))
        };
        let up = matches(Args::augment_args(clap::Command::new("up")));
        let up = Args::from_arg_matches(&up).unwrap();
        let up = registrator(&up, &ConnectionArgs::default()).unwrap();
        let alone = matches(registrator::Args::augment_args(clap::Command::new("alone")));
        let alone = registrator::Args::from_arg_matches(&alone).unwrap();
        let alone = RegistratorConfig::resolve(&alone).unwrap();
        assert_eq!(up.rule_settings.len(), 12, "{:?}", up.rule_settings);
        assert_eq!(up.rules, alone.rules);
        assert_eq!(up.on_stop, registrator::StopPolicy::Revoke);
        assert_eq!(up.interface.as_deref(), Some("eth1"));
        assert_eq!(up.docker_ssh_config, Some("ssh".into()));
        assert_eq!(up.services, Some("s.yaml".into()));
    }
}
