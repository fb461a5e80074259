//! Errors from loading a TLS configuration.
//! Each has a hint on how to fix it.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("read {purpose} {}", .path.display())]
    Read {
        /// The file's purpose, such as "certificate".
        purpose: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A file has invalid content.
    #[error("read {purpose} {}: {reason}", .path.display())]
    Content {
        /// The file's purpose, such as "certificate".
        purpose: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// The key cannot be used with the certificate.
    #[error("use certificate {} with key {}: {reason}", .certificate.display(), .key.display())]
    Pair {
        certificate: PathBuf,
        key: PathBuf,
        reason: String,
    },
    /// Generating a self-signed certificate failed.
    #[error("create a self-signed certificate in {}: {reason}", .folder.display())]
    Generate { folder: PathBuf, reason: String },
    /// No CA is configured, and the system's trust store is empty.
    #[error("load CA certificates: the system's trust store is empty")]
    NoRoots,
    /// Any other error from rustls.
    #[error("set up TLS: {0}")]
    Rustls(String),
}

impl TlsError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Read { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                "check the path; a relative path is resolved from the working directory".into()
            }
            Self::Read { .. } => "give this process's user read access to the file".into(),
            Self::Content { .. } => "the file must be in PEM form (-----BEGIN …-----)".into(),
            Self::Pair { .. } => {
                "use the key that belongs to the certificate; a brief mismatch is normal while the files are \
                 being replaced"
                    .into()
            }
            Self::Generate { .. } => "give this process's user write access to the folder".into(),
            Self::NoRoots => "specify a file with the CA certificates to trust".into(),
            Self::Rustls(_) => "check the certificates and the TLS versions".into(),
        }
    }
}
