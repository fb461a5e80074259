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
use tokio::time::Instant;

use self::login::Granted;
pub use self::login::Login;
use self::session::{Open, Root, is_denied, quoted};
use super::complete::{Answer, Part};
use super::follow::{Reader, Trouble, follow};
use super::trouble::Reason;
use super::{Backend, Source};

/// Minimum interval between logins while new tokens are denied too.
const LOGIN_AGAIN: Duration = Duration::from_secs(60);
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
            is_away: false,
            read: Instant::now(),
        };
        follow(reader, ranges, seed)
    }
}

struct VaultReader {
    options: Vault,
    roots: Vec<Root>,
    next: usize,
    open: Option<Open>,
    /// The current server failed, so the next read switches servers.
    is_away: bool,
    /// Start of the last read.
    read: Instant,
}

impl VaultReader {
    /// Selects the next server if none is selected or the current one does not answer. Keeps the token.
    fn turn(&mut self) -> Result<(), Trouble> {
        if self.open.is_some() && !self.is_away {
            return Ok(());
        }
        let options = &self.options;
        let target = options.servers[self.next % options.servers.len()].clone();
        self.next += 1;
        let mut headers = HeaderMap::new();
        if let Some(namespace) = &options.namespace {
            let namespace = HeaderValue::from_str(namespace);
            let namespace = namespace.map_err(|_| {
                Trouble::new("Vault: VAULT_NAMESPACE is not a valid HTTP header value")
                    .because(Reason::Invalid)
            })?;
            headers.insert("x-vault-namespace", namespace);
        }
        let client = Client::new(target, &options.trust, headers.clone());
        let client = client.map_err(|why| Trouble::new(format!("Vault: {why}")))?;
        self.is_away = false;
        match &mut self.open {
            Some(open) => open.client = client,
            None => {
                self.open = Some(Open {
                    client,
                    trust: options.trust.clone(),
                    headers,
                    granted: None,
                    care: None,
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
    fn leave(&mut self, trouble: &Trouble) {
        let has_others = self.options.servers.len() > 1;
        self.is_away = match trouble.reason {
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
    async fn log_in(&mut self) -> Result<(), Trouble> {
        let login = &self.options.login;
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        if let Login::Token(token) = login {
            open.granted = Some(Granted {
                token: token.clone(),
                lives: None,
                renewable: false,
            });
            // Some policies deny `lookup-self`. The token is then used without renewal until it expires.
            match open.get("auth/token/lookup-self").await {
                Ok(answer) => {
                    let said = answer.as_ref();
                    if let Some(granted) = said.and_then(|said| Granted::looked_up(token, said)) {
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
                    Trouble::hinted(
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
            .ask(Method::POST, &quoted(&request.path), &request.body)
            .await;
        let method = login.method();
        let answer = answer.map_err(|trouble| match trouble.reason {
            Reason::Refused | Reason::Invalid => Trouble::hinted(
                trouble.message,
                format!("Vault rejected the login with auth type {method}"),
            )
            .because(Reason::Refused),
            _ => trouble,
        })?;
        match answer.as_ref().and_then(Granted::read) {
            Some(granted) => {
                open.take(granted);
                tracing::info!(method, "logged in to Vault");
                Ok(())
            }
            None => Err(Trouble::new(format!(
                "Vault: the login with auth type {method} returned no token"
            ))),
        }
    }

    /// Whether the token has expired or is due for renewal.
    fn needs_care(&self) -> bool {
        let care = self.open.as_ref().and_then(|open| open.care);
        care.is_some_and(|care| care <= Instant::now())
    }

    async fn care(&mut self) -> Result<(), Trouble> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let lives = open.granted.as_ref().and_then(|granted| granted.lives);
        let renewable = open.granted.as_ref().is_some_and(|held| held.renewable);
        if renewable && open.renew().await.is_ok() {
            // Near the token's maximum TTL each renewal gets shorter. Log in again before it runs out.
            let left = open.granted.as_ref().and_then(|granted| granted.lives);
            if left.zip(lives).is_none_or(|(left, lives)| left * 2 > lives) {
                return Ok(());
            }
        }
        match self.options.login {
            // A configured token cannot be replaced, so use it until it expires.
            Login::Token(_) => {
                if let Some(open) = &mut self.open {
                    open.care = None;
                }
                Ok(())
            }
            _ => self.log_in().await,
        }
    }

    async fn all(&mut self) -> Result<Vec<Part>, Trouble> {
        self.turn()?;
        let granted = self.open.as_ref().and_then(|open| open.granted.as_ref());
        if granted.is_none() {
            self.log_in().await?;
        } else if self.needs_care() {
            self.care().await?;
        }
        let parts = self.walk().await?;
        let is_whole = parts
            .iter()
            .all(|part| matches!(part.answer, Answer::Whole(_)));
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
            let lives = open.granted.as_ref().and_then(|granted| granted.lives);
            let long = LOGIN_AGAIN.min(lives.unwrap_or(LOGIN_AGAIN));
            open.proven || open.since.elapsed() > long
        });
        worth && !matches!(self.options.login, Login::Token(_))
    }

    async fn walk(&mut self) -> Result<Vec<Part>, Trouble> {
        let mut parts = Vec::new();
        if let Some(open) = &mut self.open {
            for root in &self.roots {
                let answer = match open.walk(root).await {
                    Err(trouble) if is_denied(&trouble) => Answer::Refused(trouble),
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
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, Trouble>> {
        async {
            self.read = Instant::now();
            let parts = self.all().await;
            if let Err(trouble) = &parts {
                self.leave(trouble);
            }
            parts
        }
        .boxed()
    }

    fn accepts_partial(&self) -> bool {
        self.options.accept_partial
    }

    fn moved(&mut self) -> BoxFuture<'_, Result<(), Trouble>> {
        async {
            let mut wake = self.read + self.options.poll;
            if let Some(care) = self.open.as_ref().and_then(|open| open.care) {
                wake = wake.min(care);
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
