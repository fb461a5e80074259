//! Flags of `muster dns` and `muster explain`.
//! `config.rs` validates them.

use std::path::PathBuf;

use store_client::access::ConnectionArgs;

/// Flags of `muster dns`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "\
Names under each domain:
  shop                   the instances of service shop that take traffic (A, AAAA, SRV, TXT)
  v2.shop                those with the tag v2, or the instance of that name
  _http._tcp.shop        port and address of each (SRV)
  host-1.node            addresses of a host
Reverse lookups (PTR) work too.

Examples:
  muster dns                                       every address of this host, port 53
  muster dns --listen 127.0.0.1:5353 --forward off beside another name server
  dig -p 5353 @127.0.0.1 shop.muster.internal
  docker run --dns 172.17.0.1 …                    a container that finds services by name

A service name that is not a DNS label is served in lower case, with dashes for other characters: \"API v2\" is api-v2.
Exit statuses: 0 clean stop, 1 failed to start, 2 usage error, 130 stopped by a second signal.")]
pub struct Args {
    /// Addresses to listen on, comma-separated, with :port unless it is 53; 0.0.0.0 and [::] mean all addresses of this
    /// host [default: [::]:53]
    #[arg(long, value_name = "ADDRESSES", env = "MUSTER_DNS_LISTEN")]
    pub listen: Option<String>,
    /// Networks that may query, comma-separated, such as 10.0.0.0/8; local means this host and its container networks
    /// [default: local]
    #[arg(long, value_name = "NETWORKS", env = "MUSTER_DNS_ALLOW")]
    pub allow: Option<String>,
    /// Upstream servers for other names: host (those in /etc/resolv.conf), off, or comma-separated addresses [default:
    /// host]
    #[arg(long, value_name = "SERVERS", env = "MUSTER_DNS_FORWARD")]
    pub forward: Option<String>,
    /// The container engine, which is asked for its internal networks: unix:///path or tcp://host:port [default:
    /// unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    pub docker_host: Option<String>,
    /// How long clients may cache answers, 0s to 1h [default: 1s]
    #[arg(long, value_name = "TIME", env = "MUSTER_DNS_TTL")]
    pub ttl: Option<String>,
    /// How long to keep answering while the store is unreachable, such as 10m [default: no limit]
    #[arg(long, value_name = "TIME", env = "MUSTER_DNS_STALE_MAX")]
    pub stale_max: Option<String>,
    /// Folder for the copy of the registry that a start without the store answers from, or off [default:
    /// $STATE_DIRECTORY, else /var/lib/muster/dns for root and ~/.local/share/muster/dns for other users]
    #[arg(long, value_name = "DIR", env = "MUSTER_DNS_STATE_DIR")]
    pub state_dir: Option<PathBuf>,
    /// Queries per second allowed for each client; 0 for no limit [default: 5000]
    #[arg(long, value_name = "NUMBER", env = "MUSTER_DNS_RATE")]
    pub rate: Option<u32>,
    /// Name of this host in the registry; its instances come first in answers [default: the host name]
    #[arg(long, value_name = "NAME", env = "MUSTER_DNS_NODE")]
    pub node: Option<String>,
    /// Zone of this host; instances with this zone attribute come next [default: the zone of this host's instances]
    #[arg(long, value_name = "NAME", env = "MUSTER_DNS_ZONE")]
    pub zone: Option<String>,
    /// Address to serve /livez, /readyz, /metrics and /status at [default: none]
    #[arg(long, value_name = "ADDRESS", env = "MUSTER_DNS_STATUS_LISTEN")]
    pub status_listen: Option<String>,
    /// The registry to serve.
    #[command(flatten)]
    pub registry: RegistryArgs,
}

/// The registry to serve, and its domains.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(mut_arg("endpoints", |flag| flag.env("MUSTER_DNS_ENDPOINTS")))]
pub struct RegistryArgs {
    /// Domains to serve services under, comma-separated [default: muster.internal]
    #[arg(long, value_name = "DOMAINS", env = "MUSTER_DNS_DOMAIN")]
    pub domain: Option<String>,
    /// Key prefix of the registrations [default: /services]
    #[arg(long, value_name = "PATH", env = "MUSTER_DNS_PREFIX")]
    pub prefix: Option<String>,
    /// The connection to the store
    #[command(flatten)]
    pub connection: ConnectionArgs,
}
