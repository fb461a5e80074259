//! Selects TLS versions and cipher suites.
//! Uses Go's names, as etcd's flags do.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{CipherSuite, SupportedProtocolVersion};
use thiserror::Error;
use tokio_rustls::rustls;

/// The supported suites, by their names in Go's `crypto/tls`. Two are legacy aliases without the hash suffix.
const SUITES: [(&str, CipherSuite); 11] = [
    (
        "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_128_GCM_SHA256,
    ),
    (
        "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_AES_256_GCM_SHA384,
    ),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Name fragments of deliberately unsupported suites: no forward secrecy (`TLS_RSA_…`), CBC, RC4 or 3DES.
const WEAK: [&str; 4] = ["TLS_RSA_WITH_", "_CBC_", "_RC4_", "_3DES_"];

/// The enabled TLS versions and cipher suites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    tls12: bool,
    tls13: bool,
    /// TLS 1.2 suites. Empty enables all supported ones.
    suites: Vec<CipherSuite>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            tls12: true,
            tls13: true,
            suites: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PolicyError {
    #[error("unexpected TLS version {0:?}")]
    Version(String),
    #[error("the minimum TLS version is above the maximum")]
    MinAboveMax,
    #[error("unexpected TLS cipher suite {0:?}")]
    Suite(String),
    #[error("TLS cipher suite {0:?} is not supported: it is known to be weak")]
    Weak(String),
    #[error("cipher suites cannot be configured when only TLS 1.3 is enabled")]
    SuitesWithTls13Only,
    #[error("none of the cipher suites supports TLS 1.2")]
    NoUsableSuite,
}

impl PolicyError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Version(_) => "use one of TLS1.2, TLS1.3".into(),
            Self::MinAboveMax => "the default is TLS1.2 and above".into(),
            Self::Suite(_) | Self::Weak(_) | Self::NoUsableSuite => {
                let names: Vec<&str> = SUITES
                    .iter()
                    .map(|(name, _)| *name)
                    .filter(|name| name.contains("_WITH_"))
                    .collect();
                format!("supported suites: {}", names.join(", "))
            }
            Self::SuitesWithTls13Only => "omit the cipher suites, or enable TLS1.2 as well".into(),
        }
    }
}

impl Policy {
    /// Parses the minimum version, the maximum version and the suite names. Empty values select the defaults.
    pub fn new(lowest: &str, highest: &str, suites: &[String]) -> Result<Self, PolicyError> {
        let version = |text: &str, default: u8| match text {
            "" => Ok(default),
            "TLS1.2" => Ok(2),
            "TLS1.3" => Ok(3),
            _ => Err(PolicyError::Version(text.to_owned())),
        };
        let (lowest, highest) = (version(lowest, 2)?, version(highest, 3)?);
        if lowest > highest {
            return Err(PolicyError::MinAboveMax);
        }
        if lowest == 3 && !suites.is_empty() {
            return Err(PolicyError::SuitesWithTls13Only);
        }
        let chosen: Vec<CipherSuite> = suites
            .iter()
            .map(|name| suite(name))
            .collect::<Result<_, _>>()?;
        let newest = |suite: &CipherSuite| SUITES[..3].iter().any(|(_, new)| new == suite);
        if !chosen.is_empty() && highest == 2 && chosen.iter().all(newest) {
            return Err(PolicyError::NoUsableSuite);
        }
        Ok(Self {
            tls12: lowest == 2,
            tls13: highest == 3,
            suites: chosen,
        })
    }

    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let mut versions = Vec::new();
        if self.tls13 {
            versions.push(&rustls::version::TLS13);
        }
        if self.tls12 {
            versions.push(&rustls::version::TLS12);
        }
        versions
    }

    /// Returns a provider limited to the chosen suites. As in Go, TLS 1.3 suites are always enabled.
    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = crypto_provider();
        if !self.suites.is_empty() {
            provider
                .cipher_suites
                .retain(|suite| suite.tls13().is_some() || self.suites.contains(&suite.suite()));
        }
        Arc::new(provider)
    }
}

/// The algorithms of all TLS in muster.
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks a post-quantum key exchange, but the alternative, aws-lc, is a far larger C build"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

fn suite(name: &str) -> Result<CipherSuite, PolicyError> {
    if let Some((_, suite)) = SUITES.iter().find(|(known, _)| *known == name) {
        return Ok(*suite);
    }
    if name.starts_with("TLS_") && WEAK.iter().any(|part| name.contains(part)) {
        return Err(PolicyError::Weak(name.to_owned()));
    }
    Err(PolicyError::Suite(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(lowest: &str, highest: &str, suites: &[&str]) -> Result<Policy, PolicyError> {
        let suites: Vec<String> = suites.iter().map(|name| (*name).to_owned()).collect();
        Policy::new(lowest, highest, &suites)
    }

    #[test]
    fn every_suite_that_has_a_name_exists() {
        let offered = crypto_provider().cipher_suites;
        for (name, suite) in SUITES {
            assert!(offered.iter().any(|known| known.suite() == suite), "{name}");
        }
    }

    #[test]
    fn versions_and_suites_are_chosen() {
        assert_eq!(policy("TLS1.2", "", &[]), Ok(Policy::default()));
        assert_eq!(policy("TLS1.3", "", &[]).unwrap().versions().len(), 1);
        let one = policy("", "", &["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]).unwrap();
        // That one, and the three of TLS 1.3.
        assert_eq!(one.provider().cipher_suites.len(), 4);
    }

    #[test]
    fn invalid_tls_policies_are_refused_with_a_hint() {
        let rsa = "TLS_RSA_WITH_AES_128_GCM_SHA256";
        let cbc = "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA";
        let good = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let table = [
            ("TLS1.1", "", "", PolicyError::Version("TLS1.1".into())),
            ("TLS1.3", "TLS1.2", "", PolicyError::MinAboveMax),
            ("TLS1.3", "", good, PolicyError::SuitesWithTls13Only),
            ("", "", rsa, PolicyError::Weak(rsa.into())),
            ("", "", cbc, PolicyError::Weak(cbc.into())),
            ("", "", "AES", PolicyError::Suite("AES".into())),
            (
                "",
                "TLS1.2",
                "TLS_AES_128_GCM_SHA256",
                PolicyError::NoUsableSuite,
            ),
        ];
        for (lowest, highest, suite, wanted) in table {
            let suites: Vec<&str> = suite.split(' ').filter(|name| !name.is_empty()).collect();
            assert_eq!(policy(lowest, highest, &suites).unwrap_err(), wanted);
            assert!(!wanted.hint().is_empty());
        }
    }
}
