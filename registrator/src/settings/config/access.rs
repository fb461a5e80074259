//! The login and the certificates towards the store.

use std::path::PathBuf;

use store_client::connect::{Files, Tls};

use super::{ConfigError, wrong};

pub(super) fn credentials(
    user: Option<String>,
    password: Option<String>,
) -> Result<Option<(String, String)>, ConfigError> {
    Ok(match (user, password) {
        (None, None) => None,
        (None, Some(_)) => return Err(wrong("password", "(hidden)", "--user beside it")),
        (Some(user), Some(password)) => Some((user, password)),
        (Some(user), None) => match user.split_once(':') {
            Some((name, password)) => Some((name.to_owned(), password.to_owned())),
            None => {
                return Err(wrong(
                    "user",
                    &user,
                    "NAME:PASSWORD, or --password beside it",
                ));
            }
        },
    })
}

pub(super) fn tls(
    cacert: Option<&PathBuf>,
    cert: Option<&PathBuf>,
    key: Option<&PathBuf>,
) -> Result<Option<Tls>, ConfigError> {
    if cacert.is_none() && cert.is_none() && key.is_none() {
        return Ok(None);
    }
    let read = |path: &PathBuf| {
        std::fs::read(path).map_err(|source| ConfigError::Read {
            path: path.clone(),
            source,
        })
    };
    let identity_pem = match (cert, key) {
        (Some(cert), Some(key)) => Some((read(cert)?, read(key)?)),
        (None, None) => None,
        (Some(_), None) => return Err(wrong("cert", "a certificate", "--key beside it")),
        (None, Some(_)) => return Err(wrong("key", "a key", "--cert beside it")),
    };
    Ok(Some(Tls {
        ca_pem: cacert.map(read).transpose()?,
        identity_pem,
        server_name: None,
        files: Files {
            ca: cacert.cloned(),
            identity: cert.cloned().zip(key.cloned()),
        },
    }))
}
