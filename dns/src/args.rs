//! Flags of `muster dns` and `muster explain`, as clap reads them.

use std::path::PathBuf;

/// Flags of `muster dns`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "\
Names below each domain:
  shop                   the instances of service shop that take traffic (A, AAAA, SRV, TXT)
  v2.shop                those with the tag v2, or the instance of that name
  _http._tcp.shop        port and address of each (SRV)
  host-1.node            addresses of a host
and back from addresses (PTR).

Examples:
  muster dns                                       every address of this host, port 53
  muster dns --listen 127.0.0.1:5353 --forward off beside another name server
  dig -p 5353 @127.0.0.1 shop.muster.internal
  docker run --dns 172.17.0.1 …                    a container that finds services by name

A service whose name is no DNS label is found in lower case with dashes for other characters: \"API v2\" is api-v2.
Exit statuses: 0 stopped as asked, 1 could not start, 2 wrong usage, 130 stopped by a second signal.")]
pub struct Args {
    /// Addresses to answer at, with commas, each with :port if it is not 53; 0.0.0.0 and [::] stand for all of this host's
    /// [default: [::]:53]
    #[arg(long, value_name = "ADDRESSES", env = "MUSTER_DNS_LISTEN")]
    pub listen: Option<String>,
    /// Networks whose questions are answered, with commas, such as 10.0.0.0/8; local stands for this host and its container
    /// networks [default: local]
    #[arg(long, value_name = "NETWORKS", env = "MUSTER_DNS_ALLOW")]
    pub allow: Option<String>,
    /// Who is asked for other names: host (the name servers in /etc/resolv.conf), off, or addresses with commas
    /// [default: host]
    #[arg(long, value_name = "SERVERS", env = "MUSTER_DNS_FORWARD")]
    pub forward: Option<String>,
    /// How long answers may be kept, 0s to 1h [default: 1s]
    #[arg(long, value_name = "TIME", env = "MUSTER_DNS_TTL")]
    pub ttl: Option<String>,
    /// How long to go on answering while the store is out of reach, such as 10m [default: as long as it takes]
    #[arg(long, value_name = "TIME", env = "MUSTER_DNS_STALE_MAX")]
    pub stale_max: Option<String>,
    /// Questions a client may ask in a second; 0: any number [default: 5000]
    #[arg(long, value_name = "NUMBER", env = "MUSTER_DNS_RATE")]
    pub rate: Option<u32>,
    /// Name of this host in the registry, whose instances are told first [default: its host name]
    #[arg(long, value_name = "NAME", env = "MUSTER_DNS_NODE")]
    pub node: Option<String>,
    /// Zone of this host, whose instances come next (attribute zone of a record) [default: that of its instances]
    #[arg(long, value_name = "NAME", env = "MUSTER_DNS_ZONE")]
    pub zone: Option<String>,
    /// Address to serve /healthz, /readyz, /metrics and /status at [default: none]
    #[arg(long, value_name = "ADDRESS", env = "MUSTER_DNS_STATUS_LISTEN")]
    pub status_listen: Option<String>,
    /// Where names come from.
    #[command(flatten)]
    pub registry: RegistryArgs,
}

/// The registry that names come from, and the domains they are below.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RegistryArgs {
    /// Domains that services are found under, with commas [default: muster.internal]
    #[arg(long, value_name = "DOMAINS", env = "MUSTER_DNS_DOMAIN")]
    pub domain: Option<String>,
    /// Where keys of registrations begin [default: /services]
    #[arg(long, value_name = "PATH", env = "MUSTER_DNS_PREFIX")]
    pub prefix: Option<String>,
    /// Store members, with commas [default: http://127.0.0.1:2379]
    #[arg(long, value_name = "URLS", env = "MUSTER_DNS_ENDPOINTS")]
    pub endpoints: Option<String>,
    /// User of the store, as NAME or NAME:PASSWORD
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Password of that user
    #[arg(
        long,
        value_name = "PASSWORD",
        env = "MUSTER_PASSWORD",
        hide_env_values = true
    )]
    pub password: Option<String>,
    /// Certificates that may have signed the store's (PEM)
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// Our certificate towards the store (PEM)
    #[arg(long, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// Key of that certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
}
