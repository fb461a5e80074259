//! The login and the certificates towards the store.

use std::path::PathBuf;

use store_client::connect::{Files, Tls, login};

use super::{ConfigError, wrong};

pub(super) fn credentials(
    user: Option<String>,
    password: Option<String>,
) -> Result<Option<(String, String)>, ConfigError> {
    match (user, password) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(wrong("password", "(hidden)", "--user beside it")),
        (Some(user), password) => login(&user, password.as_deref())
            .map(Some)
            .ok_or_else(|| wrong("user", &user, "NAME:PASSWORD, or --password beside it")),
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
        (Some(_), None) => return Err(wrong("cert", "a certificate", "--key beside it")),
        (None, Some(_)) => return Err(wrong("key", "a key", "--cert beside it")),
    };
    let ca = cacert.cloned();
    Files { ca, identity }.load(|path, source| ConfigError::Read { path, source })
}
