//! Verifies remote certificates.
//!
//! rustls checks chains, dates and signatures. This module adds etcd's rules: the revocation list applies to every
//! presented certificate, and names can be restricted. A certificate that is itself in the CA file is accepted even if
//! it is marked as a CA, which is the usual setup with a single self-signed certificate.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use tokio_rustls::rustls;

use super::allow::Allowed;
use super::certificate::Certificate;

/// Checks in addition to chain verification.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    pub(super) allowed: Allowed,
    /// Revoked serial numbers.
    pub(super) revoked: BTreeSet<Vec<u8>>,
}

impl Rules {
    fn check(&self, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        if !self.revoked.is_empty() {
            for der in std::iter::once(leaf).chain(chain) {
                let certificate = Certificate::parse(der).map_err(refused)?;
                if self.revoked.contains(&certificate.serial) {
                    return Err(CertificateError::Revoked.into());
                }
            }
        }
        self.allowed.check(leaf).map_err(refused)
    }
}

/// Carries a rejection reason through rustls to the log.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

fn refused(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refused(reason)))).into()
}

/// The exact certificates in the CA file.
#[derive(Clone, Debug)]
pub(super) struct Pinned(pub(super) Vec<CertificateDer<'static>>);

impl Pinned {
    /// Returns rustls's verdict, unless it rejected a pinned certificate for being a CA.
    fn unless_pinned(
        &self,
        result: Result<(), Error>,
        leaf: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Err(Error::InvalidCertificate(CertificateError::Other(_))) = &result else {
            return result;
        };
        if !self.0.iter().any(|known| known.as_ref() == leaf.as_ref()) {
            return result;
        }
        let certificate = Certificate::parse(leaf).map_err(refused)?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < certificate.not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > certificate.not_after {
            return Err(CertificateError::Expired.into());
        }
        Ok(())
    }
}

/// Verifies client certificates.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) pinned: Pinned,
    pub(super) rules: Rules,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let result = self.inner.verify_client_cert(leaf, chain, now);
        self.pinned.unless_pinned(result.map(|_| ()), leaf, now)?;
        self.rules.check(leaf, chain)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Verifies server certificates.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) inner: Arc<dyn ServerCertVerifier>,
    pub(super) pinned: Pinned,
    pub(super) rules: Rules,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = self
            .inner
            .verify_server_cert(leaf, chain, name, ocsp, now)
            .map(|_| ());
        if result.is_err() {
            self.pinned.unless_pinned(result, leaf, now)?;
            // rustls failed before it checked the name.
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        self.rules.check(leaf, chain)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Skips chain and name verification. Still checks the handshake signature and the [`Rules`].
#[derive(Debug)]
pub(super) struct InsecureVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    rules: Rules,
}

impl InsecureVerifier {
    pub(super) fn new(provider: &CryptoProvider, rules: Rules) -> Self {
        Self {
            algorithms: provider.signature_verification_algorithms,
            rules,
        }
    }
}

impl ServerCertVerifier for InsecureVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.rules.check(leaf, chain)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
