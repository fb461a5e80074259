//! Validates the credentials and TLS options for the store.
//! `store_client::connect` loads the files.

use std::path::PathBuf;

use store_client::connect::{Files, Tls, login};

use super::{ConfigError, invalid};

pub(super) fn credentials(
    user: Option<String>,
    password: Option<String>,
) -> Result<Option<(String, String)>, ConfigError> {
    match (user, password) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(invalid("password", "(hidden)", "allowed without --user")),
        (Some(user), password) => login(&user, password.as_deref())
            .map(Some)
            .ok_or_else(|| invalid("user", &user, "NAME:PASSWORD, and --password is missing")),
    }
}

pub(super) fn tls(
    cacert: Option<&PathBuf>,
    cert: Option<&PathBuf>,
    key: Option<&PathBuf>,
) -> Result<Option<Tls>, ConfigError> {
    let identity = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert.clone(), key.clone())),
        (None, None) => None,
        (Some(_), None) => return Err(invalid("cert", "a certificate", "allowed without --key")),
        (None, Some(_)) => return Err(invalid("key", "a key", "allowed without --cert")),
    };
    let ca = cacert.cloned();
    Files { ca, identity }.load(|path, source| ConfigError::Read { path, source })
}
