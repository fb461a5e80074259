//! The Vault backend, over its HTTP API (<https://developer.hashicorp.com/vault/api-docs>). Vault has no change
//! notifications, so all secrets are polled. Renews the token before it expires; logs in again if it has expired.
//! `answers.rs` interprets responses.

mod answers;
mod login;
mod secrets;
mod session;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_client::{Client, TlsFiles};
use hyper::Method;
use hyper::header::{HeaderMap, HeaderValue};
use store_client::mirror::KeyRange;
use store_transport::dial::Target;
use syntax::percent;
use tokio::time::Instant;

use self::login::IssuedToken;
pub use self::login::Login;
use self::session::{Root, Session, is_denied};
use super::complete::{Part, ReadResult};
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source};

/// Minimum interval between logins while new tokens are denied too.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Connection settings for Vault.
#[derive(Clone)]
pub struct Vault {
    /// Tried in turn. Never empty.
    pub servers: Vec<Target>,
    pub trust: TlsFiles,
    pub login: Login,
    /// Mount path of the auth method, if not the default.
    pub mount: Option<String>,
    pub namespace: Option<String>,
    /// Interval between full reads.
    pub poll: Duration,
    /// Treat the secrets that the token can see as complete.
    pub accept_partial: bool,
}

impl std::fmt::Debug for Vault {
    /// Never prints tokens and passwords.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vault")
            .field("servers", &self.servers)
            .field("trust", &self.trust)
            .field("login", &self.login.method())
            .field("mount", &self.mount)
            .field("namespace", &self.namespace)
            .field("poll", &self.poll)
            .finish()
    }
}

impl Backend for Vault {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let roots: BTreeSet<Root> = ranges.iter().map(Root::of).collect();
        let reader = VaultReader {
            options: self.clone(),
            roots: roots.into_iter().collect(),
            next: 0,
            open: None,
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
    open: Option<Session>,
    /// The current server failed, so the next read switches servers.
    should_switch: bool,
    /// Start of the last read.
    read: Instant,
}

impl VaultReader {
    /// Selects the next server if none is selected or the current one does not answer. Keeps the token.
    fn select_server(&mut self) -> Result<(), SourceError> {
        if self.open.is_some() && !self.should_switch {
            return Ok(());
        }
        let options = &self.options;
        let target = options.servers[self.next % options.servers.len()].clone();
        self.next += 1;
        let mut headers = HeaderMap::new();
        if let Some(namespace) = &options.namespace {
            let namespace = HeaderValue::from_str(namespace);
            let namespace = namespace.map_err(|_| {
                SourceError::new("Vault: VAULT_NAMESPACE is not a valid HTTP header value")
                    .because(Reason::Invalid)
            })?;
            headers.insert("x-vault-namespace", namespace);
        }
        let client = Client::new(target, &options.trust, headers.clone());
        let client = client.map_err(|why| SourceError::new(format!("Vault: {why}")))?;
        self.should_switch = false;
        match &mut self.open {
            Some(open) => open.client = client,
            None => {
                self.open = Some(Session {
                    client,
                    trust: options.trust.clone(),
                    headers,
                    granted: None,
                    renew_at: None,
                    mounts: Vec::new(),
                    since: Instant::now(),
                    proven: false,
                });
            }
        }
        Ok(())
    }

    /// Decides after a failed read whether to switch servers. The token is kept when a server is busy, because Vault
    /// has to store every token that it issues.
    fn fail_over(&mut self, trouble: &SourceError) {
        let has_others = self.options.servers.len() > 1;
        self.should_switch = match trouble.reason {
            Reason::Unreachable => true,
            Reason::Busy => has_others && trouble.wait.is_none(),
            Reason::Invalid => has_others,
            _ => false,
        };
        let is_unproven = self.open.as_ref().is_some_and(|open| !open.proven);
        if is_unproven && trouble.reason == Reason::Unreachable {
            self.open = None;
        }
    }

    /// Obtains a token, or looks up the TTL of the configured one.
    async fn log_in(&mut self) -> Result<(), SourceError> {
        let login = &self.options.login;
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        if let Login::Token(token) = login {
            open.granted = Some(IssuedToken {
                token: token.clone(),
                ttl: None,
                renewable: false,
            });
            // Some policies deny `lookup-self`. The token is then used without renewal until it expires.
            match open.get("auth/token/lookup-self").await {
                Ok(answer) => {
                    let json = answer.as_ref();
                    if let Some(granted) = json.and_then(|json| IssuedToken::looked_up(token, json))
                    {
                        open.take(granted);
                    }
                }
                Err(trouble) if is_denied(&trouble) => {}
                Err(trouble) => {
                    open.granted = None;
                    return Err(trouble);
                }
            }
            return Ok(());
        }
        let account = match login {
            Login::Kubernetes { token, .. } => {
                let text = tokio::fs::read_to_string(token).await;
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
        open.granted = None;
        let answer = open
            .request(Method::POST, &percent::path(&request.path), &request.body)
            .await;
        let method = login.method();
        let answer = answer.map_err(|trouble| match trouble.reason {
            Reason::Refused | Reason::Invalid => SourceError::hinted(
                trouble.message,
                format!("Vault rejected the login with auth type {method}"),
            )
            .because(Reason::Refused),
            _ => trouble,
        })?;
        match answer.as_ref().and_then(IssuedToken::read) {
            Some(granted) => {
                open.take(granted);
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
        let renew_at = self.open.as_ref().and_then(|open| open.renew_at);
        renew_at.is_some_and(|renew_at| renew_at <= Instant::now())
    }

    async fn refresh_token(&mut self) -> Result<(), SourceError> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let ttl = open.granted.as_ref().and_then(|granted| granted.ttl);
        let renewable = open.granted.as_ref().is_some_and(|held| held.renewable);
        if renewable && open.renew().await.is_ok() {
            // Near the token's maximum TTL each renewal gets shorter. Log in again before it runs out.
            let left = open.granted.as_ref().and_then(|granted| granted.ttl);
            if left.zip(ttl).is_none_or(|(left, ttl)| left * 2 > ttl) {
                return Ok(());
            }
        }
        match self.options.login {
            // A configured token cannot be replaced, so use it until it expires.
            Login::Token(_) => {
                if let Some(open) = &mut self.open {
                    open.renew_at = None;
                }
                Ok(())
            }
            _ => self.log_in().await,
        }
    }

    async fn all(&mut self) -> Result<Vec<Part>, SourceError> {
        self.select_server()?;
        let granted = self.open.as_ref().and_then(|open| open.granted.as_ref());
        if granted.is_none() {
            self.log_in().await?;
        } else if self.needs_refresh() {
            self.refresh_token().await?;
        }
        let parts = self.walk().await?;
        let is_whole = parts
            .iter()
            .all(|part| matches!(part.answer, ReadResult::Whole(_)));
        if !is_whole && self.may_log_in() {
            self.log_in().await?;
            return self.walk().await;
        }
        if let Some(open) = &mut self.open {
            open.proven |= is_whole;
        }
        Ok(parts)
    }

    /// Whether a new login may help, because the token may have expired or been revoked. If a fresh token never worked,
    /// the policy is the cause.
    fn may_log_in(&self) -> bool {
        let worth = self.open.as_ref().is_some_and(|open| {
            let ttl = open.granted.as_ref().and_then(|granted| granted.ttl);
            let long = LOGIN_INTERVAL_MIN.min(ttl.unwrap_or(LOGIN_INTERVAL_MIN));
            open.proven || open.since.elapsed() > long
        });
        worth && !matches!(self.options.login, Login::Token(_))
    }

    async fn walk(&mut self) -> Result<Vec<Part>, SourceError> {
        let mut parts = Vec::new();
        if let Some(open) = &mut self.open {
            for (_, is_current) in &mut open.mounts {
                *is_current = false;
            }
            for root in &self.roots {
                let answer = match open.walk(root).await {
                    Err(trouble) if is_denied(&trouble) => ReadResult::Refused(trouble),
                    other => other?,
                };
                parts.push(Part {
                    asked: root.path.clone(),
                    answer,
                });
            }
        }
        Ok(parts)
    }
}

impl Reader for VaultReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, SourceError>> {
        async {
            self.read = Instant::now();
            let parts = self.all().await;
            if let Err(trouble) = &parts {
                self.fail_over(trouble);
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
            let mut wake = self.read + self.options.poll;
            if let Some(renew_at) = self.open.as_ref().and_then(|open| open.renew_at) {
                wake = wake.min(renew_at);
            }
            tokio::time::sleep_until(wake).await;
            Ok(())
        }
        .boxed()
    }

    fn endpoint(&self) -> String {
        self.open
            .as_ref()
            .map(|open| open.client.name())
            .unwrap_or_default()
    }
}
