//! The meaning of `--user`, `--password`, `--cacert`, `--cert` and `--key` for every agent.
//! Each agent collects the values from its own flags, variables and files.

use std::path::PathBuf;

use crate::connect::{Files, Options, Tls};
use crate::endpoint::Endpoint;

#[derive(Default)]
pub struct Access {
    /// `NAME` or `NAME:PASSWORD`.
    pub user: Option<String>,
    /// Ignored without a user.
    pub password: Option<String>,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("--user {0}: expected NAME:PASSWORD, or a separate --password")]
    NoPassword(String),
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
            Self::NoPassword(_) | Self::HalfIdentity => "add the missing option; see --help",
        };
        Some(hint.to_owned())
    }
}

impl Access {
    /// Validates the settings and reads the TLS files.
    pub fn load(self, endpoints: Vec<Endpoint>) -> Result<Options, AccessError> {
        let mut options = Options::new(endpoints);
        if let Some(user) = self.user {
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
            std::fs::read(path).map_err(|source| AccessError::Read {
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
