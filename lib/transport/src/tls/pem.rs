//! Reads certificates, keys and revocation lists from PEM files.
//! Errors name the file.

use std::path::Path;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use tokio_rustls::rustls;

use super::error::TlsError;

pub(super) fn read(purpose: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    agent::input::read(path).map_err(|source| TlsError::Read {
        purpose,
        path: path.to_owned(),
        source,
    })
}

/// Reads all certificates in a file. Fails if it has none.
pub(super) fn certificates(
    purpose: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(purpose, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match found {
        Ok(found) if found.is_empty() => Err(content_error(
            purpose,
            path,
            "the file contains no certificate",
        )),
        Ok(found) => Ok(found),
        Err(error) => Err(content_error(purpose, path, error.to_string())),
    }
}

/// Reads the first private key in a file. Errors never include key material.
pub(super) fn key(purpose: &'static str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let bytes = read(purpose, path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| {
        let encrypted = bytes
            .windows(b"ENCRYPTED".len())
            .any(|window| window == b"ENCRYPTED");
        let reason = if encrypted {
            "the key is encrypted; save it without a passphrase"
        } else {
            "the file contains no private key"
        };
        content_error(purpose, path, reason)
    })
}

/// Reads revocation lists in PEM or DER format.
pub(super) fn crls(
    purpose: &'static str,
    path: &Path,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let bytes = read(purpose, path)?;
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
    match lists {
        Ok(lists) if lists.is_empty() => Ok(vec![CertificateRevocationListDer::from(bytes)]),
        Ok(lists) => Ok(lists),
        Err(error) => Err(content_error(purpose, path, error.to_string())),
    }
}

pub(super) fn content_error(
    purpose: &'static str,
    path: &Path,
    reason: impl Into<String>,
) -> TlsError {
    TlsError::Content {
        purpose,
        path: path.to_owned(),
        reason: reason.into(),
    }
}
