//! JSON web tokens with etcd's claims, issued by this store or by an external issuer. Keys are in `keys.rs`.
//!
//! The claims are `username`, `revision` (the auth revision at issue time) and `exp`. External tokens may add `nbf` or
//! omit the times. As in etcd, a token with an old revision is rejected when it reads or writes keys.

mod es512;
mod keys;

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store_machine::auth::{Actor, Auth};
use thiserror::Error;

use self::keys::Keys;
use super::{TokenError, unix_seconds};
use crate::config::auth::JwtConfig;

/// Size of the cache of verified tokens (half a MiB), which saves a signature check per request. A full cache is
/// cleared.
const CACHED_TOKENS_MAX: usize = 1024;

/// Why the JWT keys cannot be loaded.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The signing method is unknown or unsupported.
    #[error("sign tokens with the method {method:?}")]
    Method { method: String },
    #[error("read the JWT key from {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("load the JWT key from {}: not a valid key for {method}", path.display())]
    Key {
        path: PathBuf,
        method: String,
        #[source]
        source: jsonwebtoken::errors::Error,
    },
    #[error("load the JWT keys: the private key does not match the public key")]
    Mismatch,
    #[error("load the JWT keys: no key is given")]
    Missing,
    #[error("load the JWT keys: an RSA key must have 1024 to 8192 bits")]
    RsaSize,
}

impl JwtError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Method { .. } => {
                "use one of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384, HS512"
                    .to_owned()
            }
            Self::Read { .. } => "check pub-key= and priv-key= in --auth-token".to_owned(),
            Self::Key { .. } => "use a PEM file in PKCS#8 format, PKCS#1 for RSA or SEC 1 for ECDSA; a public \
             key may also be a certificate"
                .to_owned(),
            Self::Mismatch => {
                "set only priv-key=; the public key is derived from it".to_owned()
            }
            Self::Missing => {
                "set priv-key=FILE, or pub-key=FILE to verify externally issued tokens".to_owned()
            }
            Self::RsaSize => "make a new key: openssl genrsa -out FILE 2048".to_owned(),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    username: String,
    /// A float, because other issuers may write `1.0`.
    revision: f64,
    /// Start of validity, in Unix seconds.
    #[serde(default)]
    nbf: f64,
    /// Expiry, in Unix seconds.
    #[serde(default = "endless")]
    exp: f64,
}

const fn endless() -> f64 {
    f64::INFINITY
}

/// The claims of tokens that this store issues.
#[derive(Serialize)]
struct NewClaims<'a> {
    exp: u64,
    revision: u64,
    username: &'a str,
}

/// The cached claims of a verified token.
struct VerifiedToken {
    name: Arc<str>,
    revision: u64,
    /// Validity period, in Unix seconds.
    validity: Range<u64>,
}

/// Issues and verifies JSON web tokens.
pub(crate) struct JwtTokens {
    keys: Keys,
    ttl: Duration,
    cache: Mutex<HashMap<String, VerifiedToken>>,
}

impl JwtTokens {
    pub(crate) fn load(config: &JwtConfig) -> Result<Self, JwtError> {
        Ok(Self {
            keys: Keys::load(config)?,
            ttl: config.ttl,
            cache: Mutex::default(),
        })
    }

    /// Issues a token for an authenticated user. Returns `None` without a private key.
    pub(crate) fn issue(&self, auth: &Auth, name: &str) -> Option<String> {
        let claims = NewClaims {
            exp: unix_seconds().saturating_add(self.ttl.as_secs()),
            revision: auth.revision(),
            username: name,
        };
        self.keys.sign(&claims)
    }

    /// Verifies a token and returns its user.
    pub(crate) fn check(&self, token: &str) -> Result<Actor, TokenError> {
        let now = unix_seconds();
        let mut cache = self.cache.lock();
        if let Some(it) = cache.get(token) {
            return it.actor(now);
        }
        drop(cache);
        let claims: Claims = self.keys.claims(token).ok_or(TokenError::Invalid)?;
        let it = VerifiedToken {
            name: Arc::from(claims.username),
            // The cast saturates, so a negative revision counts as old and a huge one as current.
            revision: claims.revision as u64,
            validity: claims.nbf.ceil() as u64..claims.exp.ceil() as u64,
        };
        let actor = it.actor(now);
        cache = self.cache.lock();
        if cache.len() >= CACHED_TOKENS_MAX {
            cache.clear();
        }
        cache.insert(token.to_owned(), it);
        actor
    }
}

impl VerifiedToken {
    fn actor(&self, now: u64) -> Result<Actor, TokenError> {
        if !self.validity.contains(&now) {
            return Err(TokenError::Invalid);
        }
        Ok(Actor::User {
            name: Arc::clone(&self.name),
            revision: self.revision,
        })
    }
}

#[cfg(test)]
mod tests;
