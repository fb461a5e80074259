//! Reads certificates, keys and revocation lists from PEM files.
//! Errors name the file.

use std::path::Path;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use tokio_rustls::rustls;

use super::error::TlsError;

/// Far larger than any CA bundle, but still safe to read into memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

pub(super) fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::Read {
        what,
        path: path.to_owned(),
        source,
    };
    let bytes = std::fs::metadata(path).map_err(failed)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(content(what, path, "the file is larger than 16 MiB"));
    }
    std::fs::read(path).map_err(failed)
}

/// Reads all certificates in a file. Fails if it has none.
pub(super) fn certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(what, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match found {
        Ok(found) if found.is_empty() => {
            Err(content(what, path, "the file contains no certificate"))
        }
        Ok(found) => Ok(found),
        Err(error) => Err(content(what, path, error.to_string())),
    }
}

/// Reads the first private key in a file. Errors never include key material.
pub(super) fn key(what: &'static str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let bytes = read(what, path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| {
        let locked = bytes
            .windows(b"ENCRYPTED".len())
            .any(|word| word == b"ENCRYPTED");
        let why = if locked {
            "the key is encrypted; save it without a passphrase"
        } else {
            "the file contains no private key"
        };
        content(what, path, why)
    })
}

/// Reads revocation lists in PEM or DER format.
pub(super) fn revoked(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let bytes = read(what, path)?;
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
    match lists {
        Ok(lists) if lists.is_empty() => Ok(vec![CertificateRevocationListDer::from(bytes)]),
        Ok(lists) => Ok(lists),
        Err(error) => Err(content(what, path, error.to_string())),
    }
}

pub(super) fn content(what: &'static str, path: &Path, why: impl Into<String>) -> TlsError {
    TlsError::Content {
        what,
        path: path.to_owned(),
        why: why.into(),
    }
}
