//! Errors from loading a TLS configuration.
//! Each has a hint on how to fix it.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("read {what} {}", .path.display())]
    Read {
        /// The file's purpose, such as "certificate".
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A file has invalid content.
    #[error("read {what} {}: {why}", .path.display())]
    Content {
        /// The file's purpose, such as "certificate".
        what: &'static str,
        path: PathBuf,
        why: String,
    },
    /// The key cannot be used with the certificate.
    #[error("use certificate {} with key {}: {why}", .certificate.display(), .key.display())]
    Pair {
        certificate: PathBuf,
        key: PathBuf,
        why: String,
    },
    /// Generating a self-signed certificate failed.
    #[error("create a self-signed certificate in {}: {why}", .folder.display())]
    Make { folder: PathBuf, why: String },
    /// No CA is configured, and the system's trust store is empty.
    #[error("load CA certificates: the system's trust store is empty")]
    NoRoots,
    /// Any other error from rustls.
    #[error("set up TLS: {0}")]
    Library(String),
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
            Self::Make { .. } => "give this process's user write access to the folder".into(),
            Self::NoRoots => "specify a file with the CA certificates to trust".into(),
            Self::Library(_) => "check the certificates and the TLS versions".into(),
        }
    }
}
