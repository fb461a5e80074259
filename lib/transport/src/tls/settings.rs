//! TLS settings: file paths and verification rules.
//! `material.rs` loads them.

use std::path::PathBuf;

use super::allow::Allowed;
use super::policy::Policy;

/// PEM files of a certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// TLS settings for incoming and outgoing connections of one kind, such as peer connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The server certificate. Required for accepting TLS.
    pub certificate: Option<CertificateFiles>,
    /// A separate certificate for outgoing connections.
    pub client_certificate: Option<CertificateFiles>,
    /// The trusted CAs. If set, clients must present a certificate, as in etcd.
    pub authorities: Option<PathBuf>,
    /// The certificate revocation list.
    pub revoked: Option<PathBuf>,
    /// Restricts the names in remote certificates.
    pub allowed: Allowed,
    /// Skip checking a client's certificate against its source address.
    pub skip_address_check: bool,
    /// Skip verifying server certificates. Used with self-signed certificates.
    pub trust_all: bool,
    /// Whether to build a configuration for outgoing connections.
    pub outbound: bool,
    pub policy: Policy,
}

impl Settings {
    /// Whether clients must present a certificate.
    #[must_use]
    pub fn requires_certificate(&self) -> bool {
        self.authorities.is_some()
    }

    /// All configured file paths.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let pairs = self.certificate.iter().chain(&self.client_certificate);
        pairs
            .flat_map(|pair| [&pair.certificate, &pair.key])
            .chain(&self.authorities)
            .chain(&self.revoked)
    }
}
