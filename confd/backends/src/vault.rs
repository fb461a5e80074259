//! The Vault backend, over its HTTP API (<https://developer.hashicorp.com/vault/api-docs>). Vault has no change
//! notifications, so all secrets are polled. Renews the token before it expires; logs in again if it has expired.
//! Secrets that a read creates are read once and renewed (`leases.rs`). `responses.rs` interprets responses.

mod leases;
mod lockout;
mod login;
mod responses;
mod secrets;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_client::{Client, TlsFiles};
use hyper::Method;
use hyper::header::{HeaderMap, HeaderValue};
use store_client::mirror::KeyRange;
use syntax::percent;
use tokio::time::Instant;
use transport::dial::Target;

use self::lockout::Attempt;
use self::login::IssuedToken;
pub use self::login::Login;
use self::session::{Root, Session, is_denied};
use super::complete::{PrefixRead, ReadResult};
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source};

/// Minimum interval between logins while new tokens are denied too.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Bounds of the wait after a failed renewal. Within them, the last third of a token's life has ten more tries.
const REFRESH_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));

/// Connection settings for Vault.
#[derive(Clone)]
pub struct Vault {
    /// Tried in turn. Never empty.
    pub servers: Vec<Target>,
    pub tls: TlsFiles,
    pub login: Login,
    /// Mount path of the auth method, if not the default.
    pub mount: Option<String>,
    pub namespace: Option<String>,
    /// Interval between full reads.
    pub poll_interval: Duration,
    /// Treat the secrets that the token can see as complete.
    pub accept_partial: bool,
    /// The folder in which refused logins are counted for later processes.
    pub state_dir: Option<std::path::PathBuf>,
}

impl std::fmt::Debug for Vault {
    /// Never prints tokens and passwords.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vault")
            .field("servers", &self.servers)
            .field("trust", &self.tls)
            .field("login", &self.login.method())
            .field("mount", &self.mount)
            .field("namespace", &self.namespace)
            .field("poll", &self.poll_interval)
            .finish()
    }
}

impl Backend for Vault {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let roots: BTreeSet<Root> = ranges.iter().map(Root::from_range).collect();
        let reader = VaultReader {
            options: self.clone(),
            roots: roots.into_iter().collect(),
            next: 0,
            session: None,
            should_switch: false,
            read: Instant::now(),
        };
        follow(reader, ranges, seed)
    }
}

struct VaultReader {
    options: Vault,
    roots: Vec<Root>,
    next: usize,
    session: Option<Session>,
    /// The current server failed, so the next read switches servers.
    should_switch: bool,
    /// Start of the last read.
    read: Instant,
}

impl VaultReader {
    /// Selects the next server if none is selected or the current one does not answer. Keeps the token.
    fn select_server(&mut self) -> Result<(), SourceError> {
        if self.session.is_some() && !self.should_switch {
            return Ok(());
        }
        let options = &self.options;
        let target = options.servers[self.next % options.servers.len()].clone();
        self.next += 1;
        let mut headers = HeaderMap::new();
        if let Some(namespace) = &options.namespace {
            let namespace = HeaderValue::from_bytes(namespace.as_bytes());
            let namespace = namespace.map_err(|_| {
                SourceError::new("Vault: VAULT_NAMESPACE is not a valid HTTP header value")
                    .with_reason(Reason::Invalid)
            })?;
            headers.insert("x-vault-namespace", namespace);
        }
        let client = Client::new(target, &options.tls, headers.clone());
        let client = client.map_err(|reason| SourceError::new(format!("Vault: {reason}")))?;
        self.should_switch = false;
        match &mut self.session {
            Some(open) => open.client = client,
            None => {
                self.session = Some(Session {
                    client,
                    tls: options.tls.clone(),
                    headers,
                    issued: None,
                    renew_at: None,
                    has_failed_refresh: false,
                    mounts: Vec::new(),
                    issued_at: Instant::now(),
                    has_read_all: false,
                    held: BTreeMap::new(),
                    may_look_up: false,
                });
            }
        }
        Ok(())
    }

    /// Decides after a failed read whether to switch servers. The token is kept when a server is busy, because Vault
    /// has to store every token that it issues.
    fn fail_over(&mut self, error: &SourceError) {
        let has_others = self.options.servers.len() > 1;
        self.should_switch = match error.reason {
            Reason::Unreachable => true,
            Reason::Busy => has_others && error.retry_after.is_none(),
            Reason::Invalid => has_others,
            _ => false,
        };
        let is_unproven = self
            .session
            .as_ref()
            .is_some_and(|open| !open.has_read_all && open.held.is_empty());
        if has_others && is_unproven && error.reason == Reason::Unreachable {
            self.session = None;
        }
    }

    /// Obtains a token, or looks up the TTL of the configured one.
    async fn log_in(&mut self) -> Result<(), SourceError> {
        let login = &self.options.login;
        let Some(open) = &mut self.session else {
            return Ok(());
        };
        if let Login::Token(token) = login {
            open.issued = Some(IssuedToken {
                token: token.clone(),
                ttl: None,
                renewable: false,
            });
            // Some policies deny `lookup-self`. The token is then used without renewal until it expires.
            match open.get("auth/token/lookup-self").await {
                Ok(response) => {
                    let json = response.as_ref();
                    if let Some(issued) =
                        json.and_then(|json| IssuedToken::from_lookup(token, json))
                    {
                        open.set_token(issued);
                    }
                }
                Err(source_error) if is_denied(&source_error) => {}
                Err(source_error) => {
                    open.issued = None;
                    return Err(source_error);
                }
            }
            return Ok(());
        }
        let account = match login {
            Login::Kubernetes { token, .. } => {
                let text = agent::input::read_text(token);
                text.map_err(|error| {
                    SourceError::hinted(
                        format!("Vault: {}: {error}", token.display()),
                        "auth type kubernetes is for pods with a service account",
                    )
                })?
            }
            _ => String::new(),
        };
        let request = login.request(self.options.mount.as_deref(), account.trim());
        let Some(request) = request else {
            return Ok(());
        };
        let vault = format!("{:?} {:?}", self.options.servers, self.options.namespace);
        let attempt = Attempt::new(&vault, &request, self.options.state_dir.as_deref());
        attempt.check()?;
        // The login is sent without the old token, which may still be valid if the login fails.
        let old = open.issued.take();
        let response = open
            .request(Method::POST, &percent::path(&request.path), &request.body)
            .await;
        open.issued = old;
        let method = login.method();
        let response = response.map_err(|source_error| match source_error.reason {
            Reason::Refused if login.can_be_locked() => {
                let refusal = SourceError::hinted(source_error.message, lockout::HINT)
                    .with_reason(Reason::Refused);
                attempt.refused(&refusal);
                refusal
            }
            Reason::Refused | Reason::Invalid => SourceError::hinted(
                source_error.message,
                format!("Vault rejected the login with auth type {method}"),
            )
            .with_reason(Reason::Refused),
            _ => source_error,
        })?;
        match response.as_ref().and_then(IssuedToken::read) {
            Some(issued) => {
                open.set_token(issued);
                tracing::info!(method, "logged in to Vault");
                Ok(())
            }
            None => Err(SourceError::new(format!(
                "Vault: the login with auth type {method} returned no token"
            ))),
        }
    }

    /// Whether the token has expired or is due for renewal.
    fn needs_refresh(&self) -> bool {
        let renew_at = self.session.as_ref().and_then(|open| open.renew_at);
        renew_at.is_some_and(|renew_at| renew_at <= Instant::now())
    }

    /// Renews or replaces the token. After a failure the token stays in use, and this is tried again.
    async fn refresh_token(&mut self) {
        let Err(error) = self.try_refresh_token().await else {
            return;
        };
        if let Some(open) = &mut self.session {
            let ttl = open.issued.as_ref().and_then(|issued| issued.ttl);
            let wait = (ttl.unwrap_or_default() / 30).clamp(REFRESH_RETRY.0, REFRESH_RETRY.1);
            open.renew_at = Some(Instant::now() + wait);
            if !std::mem::replace(&mut open.has_failed_refresh, true) {
                tracing::warn!(
                    hint = error.hint.as_deref(),
                    "cannot extend the token, and will keep trying: {}",
                    error.message
                );
            }
        }
    }

    async fn try_refresh_token(&mut self) -> Result<(), SourceError> {
        let Some(open) = &mut self.session else {
            return Ok(());
        };
        let is_configured = matches!(self.options.login, Login::Token(_));
        if let Some(IssuedToken {
            ttl,
            renewable: true,
            ..
        }) = open.issued
        {
            match open.renew().await {
                Ok(()) => {
                    // Near the token's maximum TTL each renewal gets shorter. Log in again before it runs out.
                    let remaining = open.issued.as_ref().and_then(|issued| issued.ttl);
                    if remaining
                        .zip(ttl)
                        .is_none_or(|(remaining, ttl)| remaining * 2 > ttl)
                    {
                        return Ok(());
                    }
                }
                // A new token would end the old one's leases, and a secret id may be valid only once.
                Err(error)
                    if is_configured
                        || matches!(error.reason, Reason::Busy | Reason::Unreachable) =>
                {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        if is_configured {
            // It cannot be replaced, so use it until it expires.
            open.renew_at = None;
            return Ok(());
        }
        self.log_in().await
    }

    async fn read_all(&mut self) -> Result<Vec<PrefixRead>, SourceError> {
        self.select_server()?;
        let issued = self.session.as_ref().and_then(|open| open.issued.as_ref());
        if issued.is_none() {
            self.log_in().await?;
        } else if self.needs_refresh() {
            self.refresh_token().await;
        }
        if let Some(open) = &mut self.session {
            open.renew_leases().await?;
        }
        let parts = self.walk().await?;
        let is_read = |part: &PrefixRead| matches!(part.result, ReadResult::Complete(_));
        let is_complete = parts.iter().all(is_read);
        if !is_complete && self.may_log_in() {
            return match self.log_in().await {
                Ok(()) => self.walk().await,
                // The old token still works, and a denied path must not block the others.
                Err(_) if parts.iter().any(is_read) => Ok(parts),
                Err(error) => Err(error),
            };
        }
        if let Some(open) = &mut self.session {
            open.has_read_all |= is_complete;
        }
        Ok(parts)
    }

    /// Whether a new login may help, because the token may have expired or been revoked. If a fresh token never worked,
    /// the policy is the cause. A token that holds leases is kept, because they end with it.
    fn may_log_in(&self) -> bool {
        let may_help = self.session.as_ref().is_some_and(|open| {
            let ttl = open.issued.as_ref().and_then(|issued| issued.ttl);
            let long = LOGIN_INTERVAL_MIN.min(ttl.unwrap_or(LOGIN_INTERVAL_MIN));
            open.held.is_empty() && (open.has_read_all || open.issued_at.elapsed() > long)
        });
        may_help && !matches!(self.options.login, Login::Token(_))
    }

    async fn walk(&mut self) -> Result<Vec<PrefixRead>, SourceError> {
        let mut parts = Vec::new();
        if let Some(open) = &mut self.session {
            for (_, is_current) in &mut open.mounts {
                *is_current = false;
            }
            for root in &self.roots {
                let result = match open.walk(root).await {
                    Err(error) if is_denied(&error) => ReadResult::Denied(error),
                    other => other?,
                };
                parts.push(PrefixRead {
                    prefix: root.path.clone(),
                    result,
                });
            }
        }
        Ok(parts)
    }
}

impl Reader for VaultReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>> {
        async {
            self.read = Instant::now();
            let parts = self.read_all().await;
            if let Err(error) = &parts {
                self.fail_over(error);
            }
            parts
        }
        .boxed()
    }

    fn accepts_partial(&self) -> bool {
        self.options.accept_partial
    }

    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        async {
            let mut wake = self.read + self.options.poll_interval;
            if let Some(renew_at) = self.session.as_ref().and_then(Session::next_renewal) {
                wake = wake.min(renew_at);
            }
            tokio::time::sleep_until(wake).await;
            Ok(())
        }
        .boxed()
    }

    fn endpoint(&self) -> String {
        self.session
            .as_ref()
            .map(|open| open.client.name())
            .unwrap_or_default()
    }
}
