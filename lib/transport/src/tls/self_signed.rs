//! Self-signed certificates for encryption without a CA: etcd's `--auto-tls`.
//! They are stored at etcd's paths and reused after a restart.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use super::certificate::Certificate;
use super::error::TlsError;
use super::settings::CertificateFiles;

/// A certificate is regenerated this long before it expires. That is safe because clients do not pin it.
const RENEW_BEFORE: Duration = Duration::days(7);

pub type SelfSignedPaths = CertificateFiles;

/// A self-signed certificate that is generated on demand and renewed before it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfSigned {
    pub folder: PathBuf,
    /// The subject alternative names.
    pub hosts: Vec<String>,
    /// Validity period; not 0.
    pub years: u32,
    /// Whether it is also used as a client certificate.
    pub as_client: bool,
}

impl SelfSigned {
    #[must_use]
    pub fn files(&self) -> SelfSignedPaths {
        CertificateFiles {
            certificate: self.folder.join("cert.pem"),
            key: self.folder.join("key.pem"),
        }
    }

    /// Generates and stores the certificate if it is missing or about to expire.
    pub fn ensure(&self) -> Result<(), TlsError> {
        let files = self.files();
        if is_current(&files) {
            return Ok(());
        }
        let failed = |reason: String| TlsError::Generate {
            folder: self.folder.clone(),
            reason,
        };
        let (certificate, key) = self.generate().map_err(|error| failed(error.to_string()))?;
        let kept = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)
            .and_then(|()| replace(&files.key, &key))
            .and_then(|()| replace(&files.certificate, &certificate));
        kept.map_err(|error| failed(error.to_string()))?;
        tracing::info!(folder = %self.folder.display(), hosts = ?self.hosts, "generated a self-signed certificate");
        Ok(())
    }

    /// Certificate and key as PEM.
    fn generate(&self) -> Result<(String, String), rcgen::Error> {
        let mut params = CertificateParams::new(self.hosts.clone())?;
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, "etcd");
        params.distinguished_name = name;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
        ];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if self.as_client {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let now = OffsetDateTime::now_utc();
        params.not_before = now;
        params.not_after = now + Duration::days(365 * i64::from(self.years.max(1)));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }
}

fn is_current(files: &CertificateFiles) -> bool {
    let Ok(certificates) = Certificate::from_file(&files.certificate) else {
        return false;
    };
    let now = agent::clock::unix_seconds();
    let last = certificates.first().map_or(0, |first| first.not_after);
    files.key.exists() && last.saturating_sub(now) > RENEW_BEFORE.whole_seconds()
}

fn replace(path: &Path, content: &str) -> std::io::Result<()> {
    agent::atomic_file::replace(path, content.as_bytes())
}
