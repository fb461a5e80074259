//! Flags of `muster registrator`. [`crate::settings::upstream`] translates the flags of gliderlabs registrator to these
//! before clap parses them.

use std::path::PathBuf;

use store_client::access::ConnectionArgs;

use super::selection::SelectionArgs;
use super::verbs::Verb;

/// Flags of `muster registrator`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = super::verbs::verbs())]
pub struct Args {
    /// Command to run instead of the agent; see below
    #[arg(value_parser = Verb::parse)]
    pub verb: Option<Verb>,
    /// What the verb acts on
    #[arg(value_name = "OPERAND")]
    pub operands: Vec<String>,
    /// YAML file with the same names as the flags
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Registry URI as in gliderlabs registrator, given as the last argument: etcd://host:port/prefix, etcdv3://…,
    /// skydns2://host:port/domain, consul://host:port, consul-tls://…, consulkv://host:port/prefix,
    /// zookeeper://host:port/base; sets registry and layout
    #[arg(long, value_name = "URI", hide = true)]
    pub registry: Option<String>,
    /// Container engines, comma-separated: unix:///path, tcp://host:port, http(s)://host:port or
    /// ssh://[user@]host[:port]. NODE=URL sets an engine's node name; "none" registers only --services [default:
    /// unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    pub docker_host: Option<String>,
    /// Use TLS for tcp:// engines, with the certificates in --docker-cert-path
    #[arg(long, value_name = "1", env = "DOCKER_TLS_VERIFY")]
    pub docker_tls_verify: Option<String>,
    /// Folder with ca.pem, cert.pem and key.pem for engines [default: ~/.docker]
    #[arg(long, value_name = "FOLDER", env = "DOCKER_CERT_PATH")]
    pub docker_cert_path: Option<PathBuf>,
    /// ssh(1) configuration file for ssh:// engines, passed with -F [default: the user's]
    #[arg(long, value_name = "FILE")]
    pub docker_ssh_config: Option<PathBuf>,
    /// The connection to the store
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// How long keys outlive an agent that died, such as 15s [default: 30s]
    #[arg(long, value_name = "TIME")]
    pub ttl: Option<String>,
    /// Key layouts, comma-separated or repeated: native (JSON records), registrator (ip:port), skydns=<domain>, grpc,
    /// traefik; append =<prefix> to change a layout's key prefix [default: native]
    #[arg(long, value_name = "LAYOUTS", value_delimiter = ',')]
    pub layout: Vec<String>,
    /// Custom layout, '<key> = <value>', both templates over the record (see docs/reference/registrator.md); may be repeated
    #[arg(long, value_name = "TEMPLATE")]
    pub layout_template: Vec<String>,
    /// Key prefix of the native and registrator layouts [default: /services]
    #[arg(long, value_name = "PATH")]
    pub prefix: Option<String>,
    /// Name of this host in keys and records [default: the engine's host name]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Unique id from which this agent's lease is derived [default: the node's name]
    #[arg(long, value_name = "ID")]
    pub node_id: Option<String>,
    /// Addresses of this host for published ports, comma-separated [default: the port's bind address, else that of the
    /// default route]
    #[arg(long, value_name = "ADDRESS")]
    pub ip: Option<String>,
    /// Register container addresses and ports instead of published ones
    #[arg(long)]
    pub internal: bool,
    /// Interval between full checks of all containers and keys [default: 60s]
    #[arg(long, value_name = "TIME")]
    pub resync: Option<String>,
    /// What to do with the keys on SIGTERM: keep (until the TTL expires, for a fast restart) or revoke (delete them
    /// immediately) [default: keep]
    #[arg(long, value_name = "POLICY")]
    pub on_stop: Option<String>,
    /// Address to serve /livez, /readyz, /metrics and /status at [default: none]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// The proxies whose labels give routes beside muster's own, comma-separated: traefik, nginx-proxy, caddy. The
    /// protections in the labels of the others still apply [default: muster]
    #[arg(long, value_name = "PROXIES", env = "MUSTER_LABELS")]
    pub labels: Option<String>,
    /// For Traefik's labels without traefik.enable: true ignores them, like its exposedByDefault=false, and false serves
    /// them [default: they give no route, and are reported]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        env = "MUSTER_REQUIRE_TRAEFIK_ENABLE", value_parser = clap::builder::BoolishValueParser::new())]
    pub require_traefik_enable: Option<bool>,
    /// Names of Traefik's entry points that stand for the proxy's ports, such as lan=http,tunnel=https; NAME=none keeps one private
    #[arg(long, value_name = "LIST", env = "MUSTER_TRAEFIK_ENTRY_POINTS")]
    pub traefik_entry_points: Option<String>,
    /// For `lint` with a Compose file: a file or folder with policies to use instead of those in the store; repeatable
    #[arg(long, value_name = "PATH")]
    pub policies: Vec<PathBuf>,
    /// Tags of every instance, comma-separated; may contain templates such as {{ node }}
    #[arg(long, value_name = "TAGS")]
    pub tags: Option<String>,
    /// Prefix for containers' service names (TEXT-name) and ids (TEXT:id)
    #[arg(long, value_name = "TEXT")]
    pub service_prefix: Option<String>,
    /// When containers leave the registry: always, or on-success (one that failed stays for another
    /// TTL, unless it is removed) [default: always]
    #[arg(long, value_name = "WHEN")]
    pub deregister: Option<String>,
    /// Host names that containers may claim with route labels, such as shop.example.com,*.internal; "none" disables
    /// routes [default: any]
    #[arg(long, value_name = "HOSTS", env = "MUSTER_ROUTES")]
    pub routes: Option<String>,
    /// How long a service keeps its routes against waiting claims after its last instance has left [default: 5m]
    #[arg(long, value_name = "TIME", env = "MUSTER_ROUTE_HOLD")]
    pub route_hold: Option<String>,
    /// Let a wider route answer for an unprotected route during --route-hold, instead of 503
    #[arg(long, env = "MUSTER_ROUTE_FALL_THROUGH", value_parser = clap::builder::BoolishValueParser::new())]
    pub route_fall_through: bool,
    /// Write this node's targets to this file, for Prometheus' file_sd
    #[arg(long, value_name = "FILE")]
    pub file_sd: Option<PathBuf>,
    /// Take the lease from a running agent with the same node id, which then stands by
    #[arg(long)]
    pub takeover: bool,
    /// Publish this agent's status at /muster/status/registrator/<node>, for `muster agents` [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub publish_status: Option<bool>,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
    /// drain, maintenance: wait until the target is out of traffic and its requests have ended; exit with 1 if any are left
    #[arg(long)]
    pub wait: bool,
    /// drain: what to do with the container afterwards: stop, or remove, which keeps its volumes
    #[arg(long, value_name = "VERB")]
    pub then: Option<String>,
    /// drain, maintenance: first wait until each of the target's services has another instance that is up and has run
    /// for 5s; fail if none comes within --timeout
    #[arg(long)]
    pub unless_last: bool,
    /// drain, maintenance, weight: expire the override after this time, such as 10m
    #[arg(long = "for", value_name = "TIME")]
    pub expires: Option<String>,
    /// drain, maintenance, weight: reason to store with the override
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// drain, maintenance: longest wait in all; --then stop still grants muster.drain.delay and the container's stop
    /// timeout [default: 30s, then 90s for the requests in flight and 60s after the stop signal]
    #[arg(long, value_name = "TIME")]
    pub timeout: Option<String>,
    /// Token for Consul's access control
    #[arg(
        long,
        value_name = "TOKEN",
        env = "CONSUL_HTTP_TOKEN",
        hide_env_values = true,
        hide = true
    )]
    pub consul_token: Option<String>,
    /// CA certificates to verify Consul (PEM); --cacert takes precedence
    #[arg(long, value_name = "FILE", env = "CONSUL_CACERT", hide = true)]
    pub consul_cacert: Option<PathBuf>,
    /// Client certificate for Consul (PEM); --cert takes precedence
    #[arg(long, value_name = "FILE", env = "CONSUL_CLIENT_CERT", hide = true)]
    pub consul_cert: Option<PathBuf>,
    /// Private key for --consul-cert (PEM)
    #[arg(long, value_name = "FILE", env = "CONSUL_CLIENT_KEY", hide = true)]
    pub consul_key: Option<PathBuf>,
    /// Additional endpoints of an etcd:// registry, as in fayrus' fork
    #[arg(long, value_name = "HOSTS", env = "ETCD_ENDPOINTS", hide = true)]
    pub etcd_endpoints: Option<String>,
    /// CA certificates to verify an etcd:// registry (PEM); --cacert takes precedence
    #[arg(long, value_name = "FILE", env = "ETCD_CA_CERT_FILE", hide = true)]
    pub etcd_cacert: Option<String>,
    /// Client certificate for an etcd:// registry (PEM); --cert takes precedence
    #[arg(long, value_name = "FILE", env = "ETCD_CERT_FILE", hide = true)]
    pub etcd_cert: Option<String>,
    /// Private key for --etcd-cert (PEM)
    #[arg(long, value_name = "FILE", env = "ETCD_KEY_FILE", hide = true)]
    pub etcd_key: Option<String>,
    /// Adopt gliderlabs registrator's entries for this node, and delete those without a running container
    #[arg(long, hide = true)]
    pub cleanup: bool,
    // The following flags have no effect; docs/migrate/from-registrator.md explains why.
    /// Accepted for compatibility with gliderlabs registrator
    #[arg(long, hide = true)]
    pub ttl_refresh: Option<String>,
    /// Accepted for compatibility with gliderlabs registrator
    #[arg(long, hide = true)]
    pub retry_attempts: Option<i64>,
    /// Accepted for compatibility with gliderlabs registrator
    #[arg(long, hide = true)]
    pub retry_interval: Option<u64>,
}
