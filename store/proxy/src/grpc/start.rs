//! The flags of `etcd grpc-proxy start`, and the TLS settings derived from them.
//! Some of etcd's flags are accepted but ignored; their help says so.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::{Failure, chain};
use clap::ArgAction;
use transport::tls::certificate::Certificate;
use transport::tls::{CertificateFiles, Policy, SelfSigned, Settings, TlsError, TlsReloader};

use crate::outcome::go_duration;
use crate::upstream::{UpstreamArgs, UpstreamTls};

/// 2 MiB: the store's default request limit plus gRPC overhead.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Validity of the self-signed certificate for `--auto-tls`.
const SELF_SIGNED_YEARS: u32 = 1;

/// Flags of `grpc-proxy start`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Start {
    #[command(flatten)]
    pub(super) upstream: UpstreamArgs,
    /// Listen address: host:port, or unix:///path for a Unix socket
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:23790")]
    pub(super) listen_addr: String,
    /// Additional listen URL for /proxy/metrics and /proxy/health
    #[arg(long, value_name = "URL")]
    pub(super) metrics_addr: Option<String>,
    /// URL of this proxy, returned to clients as the only member
    #[arg(long, value_name = "URL")]
    pub(super) advertise_client_url: Option<String>,
    /// Register this proxy under this prefix, and return all registered proxies as the member list
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        requires = "advertise_client_url"
    )]
    pub(super) resolver_prefix: String,
    /// TTL of the registration, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub(super) resolver_ttl: u32,
    /// Prefix added to all keys; clients see only the keys under it
    #[arg(long, value_name = "PREFIX", default_value = "")]
    pub(super) namespace: String,
    /// Interval for refreshing the endpoints from the member list, or from --discovery-srv; 0 = never
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = go_duration)]
    pub(super) endpoints_auto_sync_interval: Duration,
    /// Idle time before a keepalive ping to a member; 0 = never
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = go_duration)]
    pub(super) dial_keepalive_time: Duration,
    /// Timeout for keepalive pings to a member
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = go_duration)]
    pub(super) dial_keepalive_timeout: Duration,
    /// Idle time before a keepalive ping to a client; 0 = never
    #[arg(long, value_name = "TIME", default_value = "2h", value_parser = go_duration)]
    pub(super) grpc_keepalive_interval: Duration,
    /// Timeout for keepalive pings to a client
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = go_duration)]
    pub(super) grpc_keepalive_timeout: Duration,
    /// Maximum size of a client message, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = MESSAGE_BYTES_MAX)]
    pub(super) max_recv_bytes: usize,
    /// Maximum number of concurrent calls per connection
    #[arg(long, value_name = "COUNT", default_value_t = u32::MAX)]
    pub(super) max_concurrent_streams: u32,
    /// Client certificate for connecting to members; must have no common name, because all clients share it
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// CA certificates for verifying members
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Skip verification of the members' certificates (for testing only)
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set)]
    insecure_skip_tls_verify: bool,
    /// Server certificate for client connections
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// CA certificates for verifying clients; makes client certificates mandatory
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Revocation list for client certificates
    #[arg(long, value_name = "FILE", requires = "trusted_ca_file")]
    client_crl_file: Option<PathBuf>,
    /// Generate a self-signed certificate in the data folder if --cert-file is not set
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set)]
    auto_tls: bool,
    /// Comma-separated TLS 1.2 cipher suites for client connections
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    listen_cipher_suites: Vec<String>,
    /// Minimum TLS version for client connections
    #[arg(long, value_name = "VERSION", default_value = "TLS1.2")]
    tls_min_version: String,
    /// Maximum TLS version for client connections
    #[arg(long, value_name = "VERSION", default_value = "")]
    tls_max_version: String,
    /// Data folder, used only for the --auto-tls certificate
    #[arg(long, value_name = "FOLDER", default_value = "default.proxy")]
    data_dir: PathBuf,
    /// Ignored; see --dial-keepalive-time
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    permit_without_stream: Option<String>,
    /// Ignored; clients may send keepalive pings at any rate
    #[arg(long, value_name = "TIME")]
    grpc_keepalive_min_time: Option<String>,
    /// Ignored; members enforce their own request limit
    #[arg(long, value_name = "BYTES")]
    max_send_bytes: Option<String>,
    /// Ignored; see --log-level
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    debug: Option<String>,
    /// Ignored; pprof exists only for Go programs
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_pprof: Option<String>,
    /// Ignored; see --log-level
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    experimental_enable_grpc_logging: Option<String>,
}

fn pair(certificate: Option<&PathBuf>, key: Option<&PathBuf>) -> Option<CertificateFiles> {
    Some(CertificateFiles {
        certificate: certificate?.clone(),
        key: key?.clone(),
    })
}

impl Start {
    /// Returns the registry prefix and TTL, if registration is configured.
    pub(super) fn register(&self) -> Result<Option<(String, u32)>, Failure> {
        match (self.resolver_prefix.is_empty(), self.resolver_ttl) {
            (true, 0) => Ok(None),
            (false, 1..) => Ok(Some((
                // The registry is inside the namespace, so clients learn only of proxies for the same namespace.
                format!("{}{}", self.namespace, self.resolver_prefix),
                self.resolver_ttl,
            ))),
            _ => Err(
                Failure::new("--resolver-prefix and --resolver-ttl must be used together").hint(
                    "set both, as in --resolver-prefix=proxies --resolver-ttl=60, or neither",
                ),
            ),
        }
    }

    /// Returns the TLS settings for members. Like etcd, rejects a certificate with a common name: a store with
    /// certificate authentication would treat every client of the proxy as that user, without a login.
    pub(super) fn trust(&self) -> Result<UpstreamTls, Failure> {
        let certificate = pair(self.cert.as_ref(), self.key.as_ref());
        if let Some(files) = &certificate {
            let path = &files.certificate;
            let chain = Certificate::from_file(path)
                .map_err(|error| Failure::new(format!("failed to {error}")).hint(error.hint()))?;
            let name = chain.first().map_or("", |first| &first.common_name);
            if !name.is_empty() {
                let line = format!(
                    "--cert: cert has non empty Common Name ({name}): {}",
                    path.display()
                );
                return Err(Failure::new(line).hint(
                    "every client of the proxy would act as that user: issue the proxy a certificate without a \
                     common name",
                ));
            }
        }
        Ok(UpstreamTls {
            authorities: self.cacert.clone(),
            certificate,
            skip_verify: self.insecure_skip_tls_verify,
        })
    }

    /// Loads the server certificates, if client connections use TLS.
    pub(super) fn reloader(&self) -> Result<Option<Arc<TlsReloader>>, Failure> {
        let configured = pair(self.cert_file.as_ref(), self.key_file.as_ref());
        let own = (self.auto_tls && configured.is_none()).then(|| SelfSigned {
            folder: self.data_dir.join("fixtures").join("proxy"),
            hosts: vec![self.host(), "localhost".to_owned()],
            years: SELF_SIGNED_YEARS,
            as_client: false,
        });
        let Some(files) = configured.or_else(|| own.as_ref().map(SelfSigned::files)) else {
            return Ok(None);
        };
        let lowest = &self.tls_min_version;
        let policy = Policy::new(lowest, &self.tls_max_version, &self.listen_cipher_suites);
        let policy = policy.map_err(|error| Failure::new(error.to_string()).hint(error.hint()))?;
        let settings = Settings {
            certificate: Some(files),
            authorities: self.trusted_ca_file.clone(),
            revoked: self.client_crl_file.clone(),
            policy,
            ..Settings::default()
        };
        let failed = |error: TlsError| {
            Failure::new(format!("failed to {}", chain(&error))).hint(error.hint())
        };
        TlsReloader::new("client", settings, own)
            .map(Some)
            .map_err(failed)
    }

    /// The host part of the listen address.
    fn host(&self) -> String {
        if self.listen_addr.starts_with("unix:") {
            return "localhost".to_owned();
        }
        let host = self.listen_addr.rsplit_once(':');
        let host = host.map_or(self.listen_addr.as_str(), |(host, _)| host);
        host.trim_matches(['[', ']']).to_owned()
    }
}
