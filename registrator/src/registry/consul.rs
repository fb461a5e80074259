//! The Consul backends. `consul/services.rs` registers services with the local Consul agent, and `consul/kv.rs` writes
//! keys held by a session. Both use the HTTP client in `consul/api.rs`.

mod api;
mod kv;
mod kv_api;
mod override_store;
mod pair;
mod rate_limit;
mod services;

use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use transport::dial::Target;

use crate::registry::RegistryError;
pub(crate) use kv::ConsulKv;
pub use rate_limit::RateLimit;
pub(crate) use services::ConsulServices;

/// How to reach Consul.
#[derive(Clone, PartialEq, Eq)]
pub struct Options {
    /// Address of the HTTP API.
    pub target: Target,
    /// ACL token.
    pub token: Option<String>,
    /// CA certificates (PEM); `None` uses the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate and key (PEM).
    pub identity: Option<(PathBuf, PathBuf)>,
    pub rate_limit: RateLimit,
}

impl std::fmt::Debug for Options {
    /// Never prints the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("target", &self.target)
            .field("token", &self.token.is_some())
            .field("authorities", &self.ca_file)
            .field("identity", &self.identity)
            .finish()
    }
}

/// Three renewals per TTL: one may be lost and one late.
const RENEWALS_PER_TTL: u32 = 3;
/// 1 s between retries of a failed renewal.
const RETRY: Duration = Duration::from_secs(1);

/// Renews until Consul reports an expiry or no renewal has succeeded for `ttl`. Returns the last error.
async fn renew_until_expired<'a>(
    ttl: Duration,
    mut renewed: impl FnMut(Duration) + Send,
    mut renew: impl FnMut() -> BoxFuture<'a, Result<(), RenewError>> + Send,
) -> RegistryError {
    let mut last = tokio::time::Instant::now();
    loop {
        let started = tokio::time::Instant::now();
        match renew().await {
            Ok(()) => {
                last = started;
                renewed(ttl);
                tokio::time::sleep(ttl / RENEWALS_PER_TTL).await;
            }
            Err(RenewError::Expired(reason)) => return reason,
            Err(RenewError::Retry(reason)) if last.elapsed() >= ttl => return reason,
            Err(RenewError::Retry(_)) => tokio::time::sleep(RETRY).await,
        }
    }
}

/// Renews until Consul reports an expiry. A renewal without an answer may still have had its effect.
async fn renew_only<'a>(
    ttl: Duration,
    mut renew: impl FnMut() -> BoxFuture<'a, Result<(), RenewError>> + Send,
) {
    loop {
        match renew().await {
            Ok(()) => tokio::time::sleep(ttl / RENEWALS_PER_TTL).await,
            Err(RenewError::Retry(_)) => tokio::time::sleep(RETRY).await,
            Err(RenewError::Expired(_)) => return,
        }
    }
}

/// Why a renewal failed.
enum RenewError {
    /// The session or check no longer exists.
    Expired(RegistryError),
    /// The request failed and can be retried.
    Retry(RegistryError),
}
