//! The flags for discovering the initial members through DNS or another cluster.
//! `lifecycle/discovery.rs` performs the discovery.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;

use super::args::go_bool;
use super::duration;

/// Discovery flags.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Discovery")]
pub struct DiscoveryArgs {
    /// DNS domain whose SRV records list the initial members
    #[arg(long, value_name = "DOMAIN", default_value = "")]
    pub discovery_srv: String,

    /// Suffix of the SRV service name to query
    #[arg(long, value_name = "NAME", default_value = "")]
    pub discovery_srv_name: String,

    /// DNS server to query, as address:port [default: the system resolver]
    #[arg(long, value_name = "ADDRESS")]
    pub discovery_dns_server: Option<SocketAddr>,

    /// URL of a v2 discovery service used to bootstrap the cluster
    #[arg(long, value_name = "URL", default_value = "")]
    pub discovery: String,

    /// Token under which the initial members register in the discovery cluster
    #[arg(long, value_name = "TOKEN", default_value = "")]
    pub discovery_token: String,

    /// Comma-separated endpoints of the discovery cluster
    #[arg(long, value_name = "URLS", default_value = "")]
    pub discovery_endpoints: String,

    /// Timeout for connecting to the discovery cluster.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = syntax::duration::limit)]
    pub discovery_dial_timeout: Duration,

    /// Timeout for each discovery request.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration::parse)]
    pub discovery_request_timeout: Duration,

    /// Idle time after which the discovery cluster is pinged.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = syntax::duration::limit)]
    pub discovery_keepalive_time: Duration,

    /// Timeout for the response to such a ping.
    #[arg(long, value_name = "TIME", default_value = "6s", value_parser = syntax::duration::limit)]
    pub discovery_keepalive_timeout: Duration,

    /// Use plaintext for discovery endpoints without a scheme.
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub discovery_insecure_transport: bool,

    /// Skip verification of the discovery server's certificate (for tests only).
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub discovery_insecure_skip_tls_verify: bool,

    /// Client certificate for the discovery service
    #[arg(long, value_name = "FILE", default_value = "")]
    pub discovery_cert: String,

    /// Private key for --discovery-cert
    #[arg(long, value_name = "FILE", default_value = "")]
    pub discovery_key: String,

    /// CA certificates for verifying the discovery service
    #[arg(long, value_name = "FILE", default_value = "")]
    pub discovery_cacert: String,

    /// User for the discovery cluster, as name or name:password
    #[arg(long, value_name = "USER", default_value = "")]
    pub discovery_user: String,

    /// Password for --discovery-user
    #[arg(long, value_name = "PASSWORD", default_value = "")]
    pub discovery_password: String,
}
