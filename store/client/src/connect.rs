//! A connection to one of several store members, and failover to the next when it is lost.
//! One member at a time: a client that balances over all of them would fail every other call while
//! one member is down. Retrying and waiting belong to the caller (see [`crate::backoff`]).

use std::path::PathBuf;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};

use store_proto::error::EtcdError;

use crate::dial::Target;
use crate::endpoint::Endpoint;
use crate::failure::{self, Class, TlsProblem};
use crate::local;
use crate::majority;
use crate::password::{self, PasswordError};

/// How to reach the store.
#[derive(Clone)]
pub struct Options {
    /// Members to try, in order. Never empty.
    pub endpoints: Vec<Endpoint>,
    /// User name and password, when the store asks for them.
    pub user: Option<(String, String)>,
    /// Replaces the password of [`Options::user`], see [`Options::login`].
    pub password_file: Option<PathBuf>,
    /// TLS material, for `https` endpoints.
    pub tls: Option<Tls>,
    /// How long one member may take to accept a connection and to answer its first read.
    pub connect_timeout: Duration,
    /// Time between HTTP/2 pings while a request is open.
    pub ping_interval: Duration,
    /// How long a ping may go unanswered.
    pub ping_timeout: Duration,
    /// How long a [`crate::link::Link`] retries one request.
    pub request_timeout: Duration,
    /// An externally issued token, which a [`crate::link::Link`] sends instead of logging in.
    pub token: Option<String>,
    /// Whether a [`crate::link::Link`] accepts any server certificate.
    pub trust_all: bool,
}

/// TLS material in PEM form, already read from disk.
#[derive(Clone, Default)]
pub struct Tls {
    /// CA certificates that verify the member; `None` uses the system's.
    pub ca_pem: Option<Vec<u8>>,
    /// Client certificate and key.
    pub identity_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// Name to expect in the member's certificate instead of its host.
    pub server_name: Option<String>,
    /// The source files, if any.
    pub files: Files,
}

/// TLS files. They are read again for each connection: short-lived certificates are replaced in place while an agent
/// runs for months.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// Source of [`Tls::ca_pem`].
    pub ca: Option<PathBuf>,
    /// Source of [`Tls::identity_pem`].
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Tls {
    /// Reloads the files. Keeps the old content of an unreadable file.
    #[must_use]
    pub fn reload(&self) -> Self {
        let mut fresh = self.clone();
        if let Some(Ok(ca)) = self.files.ca.as_ref().map(agent::input::read) {
            fresh.ca_pem = Some(ca);
        }
        if let Some((certificate, key)) = &self.files.identity
            && let (Ok(certificate), Ok(key)) =
                (agent::input::read(certificate), agent::input::read(key))
        {
            fresh.identity_pem = Some((certificate, key));
        }
        fresh
    }
}

impl std::fmt::Debug for Tls {
    /// Never prints key material.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("ca", &self.ca_pem.is_some())
            .field("identity", &self.identity_pem.is_some())
            .field("server_name", &self.server_name)
            .finish()
    }
}

impl std::fmt::Debug for Options {
    /// Never prints the password or the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .field("tls", &self.tls)
            .field("connect_timeout", &self.connect_timeout)
            .finish_non_exhaustive()
    }
}

impl Options {
    /// Options with no user, no TLS material and the default timeout.
    #[must_use]
    pub fn new(endpoints: Vec<Endpoint>) -> Self {
        Self {
            endpoints,
            user: None,
            password_file: None,
            tls: None,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            ping_interval: PING_INTERVAL,
            ping_timeout: PING_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            token: None,
            trust_all: false,
        }
    }

    /// The name and password for the next login. Reads the password file, if there is one.
    pub fn login(&self) -> Result<Option<(String, String)>, PasswordError> {
        match (&self.user, &self.password_file) {
            (Some((name, _)), Some(path)) => Ok(Some((name.clone(), password::read(path)?))),
            (user, _) => Ok(user.clone()),
        }
    }
}

/// 2 s: a member on the same continent responds in milliseconds, and a longer timeout only delays failover.
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// A patient [`Connector`] waits this many times as long for the first answer: 6 s, a little more than later requests get.
const PATIENCE: u32 = 3;

/// 5 s, as in etcdctl: long enough for a leader election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// 10 s: etcd closes connections that ping more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// 5 s: with the interval above a silent peer is noticed within 15 s, below the default lease.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Hands out connections, one member at a time.
#[derive(Debug)]
pub struct Connector {
    options: Options,
    /// Index of the member to try first. Moves past a member that failed.
    next: usize,
    /// In the last round, no member could be used and one was too slow. A slow member is better than none.
    is_patient: bool,
}

/// A client bound to one member that answered.
#[derive(Clone)]
pub struct Connection {
    /// The client; cheap to clone, all clones share one HTTP/2 connection.
    pub client: Client,
    pub endpoint: Endpoint,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.endpoint)
    }
}

impl Connector {
    /// A connector that starts with the first endpoint.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            next: 0,
            is_patient: false,
        }
    }

    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Tries every member once, beginning with the one last known good, and returns the first that
    /// answers a linearizable read (so it has a leader, not just a socket).
    ///
    /// Call [`Connector::mark_failed`] when the connection breaks later.
    ///
    /// # Errors
    /// If all failed: the lack of a majority, else the first refusal, else the error of the last member tried.
    pub async fn connect(&mut self) -> Result<Connection, ConnectError> {
        let login = self.options.login()?;
        let count = self.options.endpoints.len();
        let mut last = None::<ConnectError>;
        let factor = if std::mem::take(&mut self.is_patient) {
            PATIENCE
        } else {
            1
        };
        let limit = self.options.connect_timeout.saturating_mul(factor);
        let (mut is_slow, mut has_election) = (false, false);
        for offset in 0..count {
            let index = (self.next + offset) % count;
            match self
                .try_endpoint(&self.options.endpoints[index], login.as_ref(), limit)
                .await
            {
                Ok(connection) => {
                    self.next = index;
                    return Ok(connection);
                }
                Err(error) => {
                    match &error {
                        ConnectError::Failed { reason, .. } => {
                            has_election |= EtcdError::NoLeader.matches(reason);
                        }
                        _ => is_slow = true,
                    }
                    let refusal = last.filter(|last| last.class() != Class::Unreachable);
                    last = refusal.or(Some(error));
                }
            }
        }
        // During an election, waiting for a hanging member would delay the failover.
        self.is_patient = is_slow && !has_election;
        // A login waits for a leader.
        let may_lack_leader = has_election || (is_slow && self.options.user.is_some());
        if may_lack_leader && let Some(text) = Box::pin(majority::missing(&self.options)).await {
            return Err(ConnectError::NoMajority(text));
        }
        Err(last.unwrap_or(ConnectError::NoEndpoint))
    }

    /// Reports a broken connection. The next [`Connector::connect`] starts with another member.
    pub fn mark_failed(&mut self) {
        self.next = (self.next + 1) % self.options.endpoints.len().max(1);
    }

    async fn try_endpoint(
        &self,
        endpoint: &Endpoint,
        login: Option<&(String, String)>,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let connect = async {
            let options = Some(self.client_options(endpoint, login));
            let mut client = if endpoint.is_file() || local::is_default(endpoint) {
                let channel = Target::new(endpoint, &self.options)
                    .map_err(|error| etcd_client::Error::InvalidArgs(error.to_string()))?
                    .plain_channel(self.options.connect_timeout)
                    .await?;
                Client::from_channel(etcd_client::Channel::Tonic(channel), options).await?
            } else {
                Client::connect([endpoint.to_string()], options).await?
            };
            // etcd's own health check reads this key. A denial also proves that the member is up and accepts the login,
            // by password or by certificate.
            let has_password = login.is_some();
            match client.get("health", None).await {
                Ok(_) => Ok(client),
                Err(error) if failure::is_denial(&error) => Ok(client),
                Err(error) if has_password && failure::classify(&error) == Class::Forbidden => {
                    Ok(client)
                }
                Err(error) => Err(error),
            }
        };
        // Boxed: it holds the set-up of several kinds of connection.
        match tokio::time::timeout(limit, Box::pin(connect)).await {
            Ok(Ok(client)) => Ok(Connection {
                client,
                endpoint: endpoint.clone(),
            }),
            Ok(Err(source)) => Err(ConnectError::Failed {
                endpoint: endpoint.clone(),
                reason: if has_hung_up(endpoint, &source) {
                    failure::HANG_UP.to_owned()
                } else {
                    failure::describe(&source)
                },
                class: if failure::is_refused_login(&source) {
                    Class::Forbidden
                } else {
                    failure::classify(&source)
                },
                source: Box::new(source),
            }),
            Err(_) => Err(ConnectError::TimedOut {
                endpoint: endpoint.clone(),
                // The same text in each round, so that it is logged once.
                after: self.options.connect_timeout,
            }),
        }
    }

    fn client_options(
        &self,
        endpoint: &Endpoint,
        login: Option<&(String, String)>,
    ) -> ConnectOptions {
        // No pings while idle: etcd counts them as abuse. Agents always hold a stream open.
        let mut options = ConnectOptions::new()
            .with_connect_timeout(self.options.connect_timeout)
            .with_keep_alive(self.options.ping_interval, self.options.ping_timeout)
            .with_keep_alive_while_idle(false)
            // A member without a leader must fail requests instead of serving stale data forever.
            .with_require_leader(true)
            .with_auto_token_refresh(true);
        if let Some((name, password)) = login {
            options = options.with_user(name.clone(), password.clone());
        }
        if endpoint.is_tls() {
            let tls = self
                .options
                .tls
                .as_ref()
                .map(Tls::reload)
                .unwrap_or_default();
            let mut config = TlsOptions::new();
            config = match &tls.ca_pem {
                Some(ca) => config.ca_certificate(Certificate::from_pem(ca)),
                None => config.with_native_roots(),
            };
            if let Some((cert, key)) = &tls.identity_pem {
                config = config.identity(Identity::from_pem(cert, key));
            }
            if let Some(name) = &tls.server_name {
                config = config.domain_name(name.clone());
            }
            options = options.with_tls(config);
        }
        options
    }
}

/// Why no member could be used.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("connect to the store: no endpoint is configured")]
    NoEndpoint,
    #[error("connect to the store: {0}")]
    NoMajority(String),
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The member rejected the request or closed the connection.
    #[error("connect to store {endpoint}: {reason}")]
    Failed {
        /// The member tried last.
        endpoint: Endpoint,
        /// One line from the store or the transport.
        reason: String,
        class: Class,
        #[source]
        source: Box<etcd_client::Error>,
    },
    #[error("connect to store {endpoint}: no response within {after:?}")]
    TimedOut {
        /// The member tried last.
        endpoint: Endpoint,
        after: Duration,
    },
}

/// A hint for an error about the dates, the names or the format of a certificate.
#[must_use]
pub fn certificate_hint(reason: &str) -> Option<&'static str> {
    match TlsProblem::of(reason)? {
        TlsProblem::Expired => Some(
            "renew the store's certificate; if its dates are right, check the clock of this machine (date)",
        ),
        TlsProblem::NotValidYet => {
            Some("check the clock of this machine (date), then the certificate's dates")
        }
        TlsProblem::OwnExpired => Some(
            "renew the certificate of --cert; if its dates are right, check the clock of the store's machine",
        ),
        TlsProblem::Version1 => Some(
            "the certificate is X.509 version 1: issue it again with an extension, as with `openssl x509 -req -extfile FILE`",
        ),
        TlsProblem::OtherName => Some(
            "use a name that the store's certificate lists; a wildcard counts only before two or more labels, as in *.example.com",
        ),
        TlsProblem::UnknownIssuer | TlsProblem::CertificateRequired => None,
    }
}

/// With TLS, a closed connection rather means a refused certificate.
fn has_hung_up(endpoint: &Endpoint, error: &etcd_client::Error) -> bool {
    !endpoint.is_tls() && failure::is_hang_up(&failure::describe(error))
}

impl ConnectError {
    /// The error in one line, with the hint about a certificate if it applies.
    #[must_use]
    pub fn full_message(&self) -> String {
        match self {
            Self::Failed { reason, .. } => match certificate_hint(reason) {
                Some(hint) => format!("{self}: {hint}"),
                None => self.to_string(),
            },
            _ => self.to_string(),
        }
    }

    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Failed { class, .. } => *class,
            Self::Password(_) => Class::Forbidden,
            Self::NoEndpoint | Self::NoMajority(_) | Self::TimedOut { .. } => Class::Unreachable,
        }
    }

    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NoEndpoint => Some("set one with --endpoints http://host:2379".to_owned()),
            Self::Password(error) => Some(error.hint().to_owned()),
            Self::NoMajority(_) => {
                Some("start the members that `muster status` shows as away".to_owned())
            }
            Self::Failed {
                class: Class::Forbidden,
                ..
            } => Some(
                "check --user and --password, and that the user may read the prefix".to_owned(),
            ),
            Self::Failed { reason, .. } if certificate_hint(reason).is_some() => {
                certificate_hint(reason).map(str::to_owned)
            }
            // rustls's name for an answer that is not TLS.
            Self::Failed { reason, .. } if reason.contains("InvalidContentType") => {
                Some("this port answers without TLS: write http:// in --endpoints".to_owned())
            }
            Self::Failed { endpoint, .. } if endpoint.is_tls() => Some(
                "check that the store runs there, and the certificates (--cacert, --cert, --key); \
                 for a store without TLS, write http://"
                    .to_owned(),
            ),
            Self::Failed { endpoint, .. } | Self::TimedOut { endpoint, .. } => {
                let usual = match self {
                    Self::Failed { source, .. } if has_hung_up(endpoint, source) => {
                        failure::HANG_UP_HINT
                    }
                    _ => "check that the store runs there",
                };
                crate::access::socket_hint(endpoint).or_else(|| Some(usual.to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_closes_each_connection_always_gives_the_same_reason() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let mut options = Options::new(vec![endpoint]);
        options.connect_timeout = Duration::from_secs(60);
        let mut connector = Connector::new(options);
        for _ in 0..20 {
            let text = connector.connect().await.err().unwrap().to_string();
            assert!(text.ends_with(failure::HANG_UP), "{text}");
        }
    }
}
