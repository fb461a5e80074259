//! Loads the TLS files and builds the rustls configurations.
//! Also records when each file expires.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::rustls;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use super::certificate::Certificate;
use super::error::TlsError;
use super::pem;
use super::settings::{CertificateFiles, Settings};
use super::trust::{ClientVerifier, InsecureVerifier, Pinned, Rules, ServerVerifier};

/// The ALPN protocols offered. Clients without ALPN are served too.
const ALPN_SERVED: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Returns a copy that offers `h2` through ALPN, which newer gRPC servers require.
#[must_use]
pub fn for_http2(config: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![ALPN_SERVED[0].to_vec()];
    Arc::new(config)
}

/// A part of the configuration that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// The server certificate.
    Server,
    /// The separate client certificate, if any.
    Client,
    /// The trusted CA that expires first.
    Authority,
    /// The revocation list, which expires at its next update.
    Revoked,
}

impl FileKind {
    /// The metric label value.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Authority => "authority",
            Self::Revoked => "revocation_list",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub part: FileKind,
    /// Unix seconds.
    pub at: i64,
}

/// A loaded TLS configuration. It is immutable, and a reload replaces it.
#[derive(Debug)]
pub struct Material {
    /// For incoming connections. `None` without a certificate.
    pub server: Option<Arc<ServerConfig>>,
    /// For outgoing connections. `None` unless [`Settings::outbound`] is set.
    pub client: Option<Arc<ClientConfig>>,
    pub expiries: Vec<Expiry>,
}

/// A certificate with its chain and key.
type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The trusted CAs, as a root store and as raw certificates.
struct Authorities {
    roots: Arc<RootCertStore>,
    pinned: Pinned,
}

impl Material {
    /// Loads the files. Fails on the first invalid one.
    pub fn load(settings: &Settings) -> Result<Self, TlsError> {
        let provider = settings.policy.provider();
        let mut expiries = Vec::new();
        let mut note = |part, at| expiries.push(Expiry { part, at });
        let authorities = match &settings.authorities {
            Some(path) => {
                let (authorities, first_end) = authorities(path)?;
                note(FileKind::Authority, first_end);
                Some(authorities)
            }
            None => None,
        };
        let mut rules = Rules {
            allowed: settings.allowed.clone(),
            ..Rules::default()
        };
        if let Some(path) = &settings.revoked {
            let (numbers, next) = load_crls(path)?;
            rules.revoked = numbers;
            if let Some(next) = next {
                note(FileKind::Revoked, next);
            }
        }
        let mut server = None;
        if let Some(files) = &settings.certificate {
            let loaded = load_pair(files)?;
            note(FileKind::Server, expiry_of(&loaded, files)?);
            server = Some(server_config(
                settings,
                &provider,
                loaded,
                files,
                authorities.as_ref(),
                rules.clone(),
            )?);
        }
        if let Some(files) = &settings.client_certificate {
            note(FileKind::Client, expiry_of(&load_pair(files)?, files)?);
        }
        let client = if settings.outbound {
            Some(client_config(settings, &provider, authorities, rules)?)
        } else {
            None
        };
        Ok(Self {
            server,
            client,
            expiries,
        })
    }
}

fn rustls_error(error: &dyn Display) -> TlsError {
    TlsError::Rustls(error.to_string())
}

fn load_pair(files: &CertificateFiles) -> Result<ChainAndKey, TlsError> {
    let chain = pem::certificates("certificate", &files.certificate)?;
    Ok((chain, pem::key("key", &files.key)?))
}

/// Returns the expiry time of the leaf certificate.
fn expiry_of(loaded: &ChainAndKey, files: &CertificateFiles) -> Result<i64, TlsError> {
    let path = &files.certificate;
    let read = Certificate::parse(&loaded.0[0]);
    let read = read.map_err(|reason| pem::content_error("certificate", path, reason))?;
    Ok(read.not_after)
}

fn authorities(path: &Path) -> Result<(Authorities, i64), TlsError> {
    const PURPOSE: &str = "CA certificates";
    let found = pem::certificates(PURPOSE, path)?;
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.iter().cloned());
    if added == 0 {
        return Err(pem::content_error(
            PURPOSE,
            path,
            "none of its certificates can be used",
        ));
    }
    let expiries = found
        .iter()
        .map(|der| Certificate::parse(der).map(|certificate| certificate.not_after));
    let expiries: Result<Vec<i64>, String> = expiries.collect();
    let expiries = expiries.map_err(|reason| pem::content_error(PURPOSE, path, reason))?;
    let first_end = expiries.into_iter().min().unwrap_or(i64::MAX);
    let authorities = Authorities {
        roots: Arc::new(roots),
        pinned: Pinned(found),
    };
    Ok((authorities, first_end))
}

/// Loads the system's trust store.
fn system_roots() -> Result<Authorities, TlsError> {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err(TlsError::NoRoots);
    }
    Ok(Authorities {
        roots: Arc::new(roots),
        pinned: Pinned(Vec::new()),
    })
}

/// Returns the revoked serial numbers and the earliest next update.
fn load_crls(path: &Path) -> Result<(BTreeSet<Vec<u8>>, Option<i64>), TlsError> {
    const PURPOSE: &str = "revoked certificates";
    let mut numbers = BTreeSet::new();
    let mut next: Option<i64> = None;
    for list in pem::crls(PURPOSE, path)? {
        let (_, list) = CertificateRevocationList::from_der(&list).map_err(|error| {
            pem::content_error(PURPOSE, path, format!("not a revocation list: {error}"))
        })?;
        numbers.extend(
            list.iter_revoked_certificates()
                .map(|revoked| revoked.raw_serial().to_vec()),
        );
        let due = list.next_update().map(|due| due.timestamp());
        next = [next, due].into_iter().flatten().min();
    }
    Ok((numbers, next))
}

fn server_config(
    settings: &Settings,
    provider: &Arc<CryptoProvider>,
    (chain, key): ChainAndKey,
    files: &CertificateFiles,
    authorities: Option<&Authorities>,
    rules: Rules,
) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier: Arc<dyn ClientCertVerifier> = match authorities {
        Some(authorities) => Arc::new(ClientVerifier {
            inner: WebPkiClientVerifier::builder_with_provider(
                Arc::clone(&authorities.roots),
                Arc::clone(provider),
            )
            .build()
            .map_err(|error| rustls_error(&error))?,
            pinned: authorities.pinned.clone(),
            rules,
        }),
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&settings.policy.versions())
        .map_err(|error| rustls_error(&error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(|error| pair(files, &error))?;
    config.alpn_protocols = ALPN_SERVED.map(<[u8]>::to_vec).to_vec();
    Ok(Arc::new(config))
}

fn client_config(
    settings: &Settings,
    provider: &Arc<CryptoProvider>,
    authorities: Option<Authorities>,
    rules: Rules,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&settings.policy.versions())
        .map_err(|error| rustls_error(&error))?
        .dangerous();
    let builder = if settings.trust_all {
        builder.with_custom_certificate_verifier(Arc::new(InsecureVerifier::new(provider, rules)))
    } else {
        let authorities = authorities.map_or_else(system_roots, Ok)?;
        let inner =
            WebPkiServerVerifier::builder_with_provider(authorities.roots, Arc::clone(provider));
        builder.with_custom_certificate_verifier(Arc::new(ServerVerifier {
            inner: inner.build().map_err(|error| rustls_error(&error))?,
            pinned: authorities.pinned,
            rules,
        }))
    };
    let config = match settings
        .client_certificate
        .as_ref()
        .or(settings.certificate.as_ref())
    {
        Some(files) => {
            let (chain, key) = load_pair(files)?;
            builder
                .with_client_auth_cert(chain, key)
                .map_err(|error| pair(files, &error))?
        }
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

fn pair(files: &CertificateFiles, error: &rustls::Error) -> TlsError {
    TlsError::Pair {
        certificate: files.certificate.clone(),
        key: files.key.clone(),
        reason: match error {
            rustls::Error::InconsistentKeys(_) => "the key does not match the certificate".into(),
            error => error.to_string(),
        },
    }
}
