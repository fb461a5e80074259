//! The connection flags of every part and command, and the `MUSTER_…` variables that they share.
//! A part adds its own variables with clap's `mut_arg`. Flags, those variables and its configuration file win over the
//! shared ones, so it calls [`ConnectionArgs::with_variables`] last.

use std::path::{Path, PathBuf};

use catalog::grant::STORE_SOCKET;
use clap::ArgAction;

use crate::connect::{Files, Options, Tls};
use crate::endpoint::{ENDPOINTS_DEFAULT, Endpoint, EndpointError};

#[derive(Clone, Debug, Default, clap::Args)]
pub struct ConnectionArgs {
    /// Store members, comma-separated [default: $MUSTER_ENDPOINTS, else http://127.0.0.1:2379]
    #[arg(long, value_name = "URLS", value_delimiter = ',', action = ArgAction::Set)]
    pub endpoints: Vec<String>,
    /// User of the store, as NAME or NAME:PASSWORD [default: $MUSTER_USER]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Password of that user [default: $MUSTER_PASSWORD]
    #[arg(long, value_name = "PASSWORD", env = password_of_any_user(), hide_env_values = true)]
    pub password: Option<String>,
    /// File with that password, read at each login [default: $MUSTER_PASSWORD_FILE]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// CA certificates to verify the store with (PEM) [default: $MUSTER_TLS_CACERT, else the system's]
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// Client certificate for the store (PEM) [default: $MUSTER_TLS_CERT]
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Key of that certificate (PEM) [default: $MUSTER_TLS_KEY]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Read with the command line. Empty in settings that a program builds, such as those of the parts of `muster up`.
    #[arg(skip = Variables::read())]
    pub variables: Variables,
}

/// The shared variables. Those for TLS have an infix, because `subscribe` sets `MUSTER_KEY` for its command.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    /// Without the variable, the socket of a mounted grant.
    pub endpoints: Option<String>,
    user: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Variables {
    #[must_use]
    pub fn read() -> Self {
        let text = |name| Some(variable(name)?.to_string_lossy().into_owned());
        let granted = || {
            Some(format!(
                "unix://{}/{STORE_SOCKET}",
                place::grant::mounted()?.display()
            ))
        };
        Self {
            endpoints: text("MUSTER_ENDPOINTS").or_else(granted),
            user: text("MUSTER_USER"),
            password: text("MUSTER_PASSWORD"),
            password_file: variable("MUSTER_PASSWORD_FILE").map(PathBuf::from),
            cacert: variable("MUSTER_TLS_CACERT").map(PathBuf::from),
            cert: variable("MUSTER_TLS_CERT").map(PathBuf::from),
            key: variable("MUSTER_TLS_KEY").map(PathBuf::from),
        }
    }

    /// The scheme that these variables imply for an endpoint without one.
    #[must_use]
    pub fn implied_scheme(&self) -> Option<&'static str> {
        implied_scheme(self.cacert.as_deref(), self.cert.as_deref())
    }
}

/// What a grant's folder says, if the endpoint is the socket in one.
#[must_use]
pub fn grant_of(endpoint: &Endpoint) -> Option<catalog::usage::Notice> {
    let socket = Path::new(endpoint.authority());
    place::grant::notice(
        socket
            .parent()
            .filter(|_| endpoint.is_file() && socket.ends_with(STORE_SOCKET))?,
    )
}

/// The remedy for a store that does not answer, if a socket is or may be the way to it.
#[must_use]
pub fn socket_hint(endpoint: &Endpoint) -> Option<String> {
    if let Some(hint) = crate::local::denial_hint(endpoint) {
        return Some(hint);
    }
    if endpoint.is_file() && Path::new(endpoint.authority()).ends_with(STORE_SOCKET) {
        return Some("check that `muster up` runs on this host, and that `muster grant list` has the grant of this folder".to_owned());
    }
    (ENDPOINTS_DEFAULT.ends_with(endpoint.authority()) && place::here("").is_container).then(|| {
        "in a container, set --endpoints, or run `muster grant add NAME --read PREFIX` on the host and mount its folder at /muster".to_owned()
    })
}

/// TLS files imply `https`.
fn implied_scheme(cacert: Option<&Path>, cert: Option<&Path>) -> Option<&'static str> {
    cacert.or(cert).map(|_| "https")
}

/// Completes an entry of `MUSTER_ENDPOINTS`, so that etcdctl's parser reads it as the agents do. Without a scheme and
/// without TLS files it stays without one, because a command's other flags may still ask for TLS.
fn complete(entry: &str, implied_scheme: Option<&str>) -> String {
    match Endpoint::parse(entry) {
        Ok(endpoint) if entry.contains("://") || endpoint.is_file() => endpoint.to_string(),
        Ok(endpoint) => match implied_scheme {
            Some(scheme) => format!("{scheme}://{}", endpoint.authority()),
            None => endpoint.authority().to_owned(),
        },
        Err(_) => entry.to_owned(),
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Without `MUSTER_USER`, `MUSTER_PASSWORD` stands for `--password`, for any user.
fn password_of_any_user() -> Option<&'static str> {
    variable("MUSTER_USER")
        .is_none()
        .then_some("MUSTER_PASSWORD")
}

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("--user {0}: expected NAME:PASSWORD, or a separate --password")]
    NoPassword(String),
    #[error("--password-file is given without --user")]
    NoUser,
    #[error("--cert and --key must be given together")]
    HalfIdentity,
    #[error("read {}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
}

impl AccessError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Read { .. } => "check the path and that this user may read it",
            Self::NoPassword(_) | Self::NoUser | Self::HalfIdentity => {
                "add the missing flag or its MUSTER_… variable; see --help"
            }
        };
        Some(hint.to_owned())
    }
}

impl ConnectionArgs {
    /// Fills the unset flags from the shared variables. A password is never lent to another user than `MUSTER_USER`,
    /// `MUSTER_PASSWORD_FILE` is the last source of a password, and certificate and key are taken only together.
    #[must_use]
    pub fn with_variables(mut self) -> Self {
        let shared = std::mem::take(&mut self.variables);
        let is_shared_user =
            self.user.is_none() || shared.user.is_none() || self.user == shared.user;
        self.user = self.user.or(shared.user);
        if is_shared_user && self.user.as_ref().is_some_and(|user| !user.contains(':')) {
            self.password = self.password.or(shared.password);
            if self.password.as_ref().is_none_or(String::is_empty) {
                self.password_file = self.password_file.or(shared.password_file);
            }
        }
        self.cacert = self.cacert.or(shared.cacert);
        if self.cert.is_none() && self.key.is_none() {
            (self.cert, self.key) = (shared.cert, shared.key);
        }
        if let Some(list) = shared.endpoints.filter(|_| self.endpoints.is_empty()) {
            let scheme = implied_scheme(self.cacert.as_deref(), self.cert.as_deref());
            let entries = list
                .split(',')
                .map(str::trim)
                .filter(|entry| !entry.is_empty());
            self.endpoints = entries.map(|entry| complete(entry, scheme)).collect();
            if self.endpoints.is_empty() {
                // The caller reports the invalid list.
                self.endpoints.push(list);
            }
        }
        self
    }

    /// Drops a password that has no user: the environment may set it for another program.
    #[must_use]
    pub fn without_stray_password(mut self) -> Self {
        if self.user.is_none() && self.variables.user.is_none() {
            self.password = None;
        }
        self
    }

    /// Joins the endpoints with commas. Returns `None` if no endpoint is set.
    #[must_use]
    pub fn endpoint_list(&self) -> Option<String> {
        (!self.endpoints.is_empty()).then(|| self.endpoints.join(","))
    }

    /// Parses the endpoints, or the default one.
    pub fn parse_endpoints(&self) -> Result<Vec<Endpoint>, EndpointError> {
        Endpoint::parse_list(self.endpoint_list().as_deref().unwrap_or(ENDPOINTS_DEFAULT))
    }

    /// Validates the settings and reads the TLS files. An agent starts without its password file, as it does without its store.
    pub fn load(self, endpoints: Vec<Endpoint>) -> Result<Options, AccessError> {
        let mut options = Options::new(endpoints);
        if self.password_file.is_some() {
            options.user = Some((self.user.ok_or(AccessError::NoUser)?, String::new()));
            options.password_file = self.password_file;
        } else if let Some(user) = self.user {
            let login = login(&user, self.password.as_deref());
            options.user = Some(login.ok_or(AccessError::NoPassword(user))?);
        }
        if self.cert.is_some() != self.key.is_some() {
            return Err(AccessError::HalfIdentity);
        }
        let files = Files {
            ca: self.cacert,
            identity: self.cert.zip(self.key),
        };
        let read = |path: &PathBuf| {
            agent::input::read(path).map_err(|source| AccessError::Read {
                path: path.clone(),
                source,
            })
        };
        if files != Files::default() {
            options.tls = Some(Tls {
                ca_pem: files.ca.as_ref().map(read).transpose()?,
                identity_pem: match &files.identity {
                    Some((certificate, key)) => Some((read(certificate)?, read(key)?)),
                    None => None,
                },
                server_name: None,
                files,
            });
        }
        Ok(options)
    }
}

/// Returns the name and password; `None` if the password is missing. As in etcdctl, `user` is split at its first colon
/// only if the separate password is missing or empty.
#[must_use]
pub fn login(user: &str, password: Option<&str>) -> Option<(String, String)> {
    let (name, password) = match (user.split_once(':'), password) {
        (Some(both), None | Some("")) => both,
        _ => (user, password?),
    };
    Some((name.to_owned(), password.to_owned()))
}
