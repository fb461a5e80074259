//! JSON web tokens: signed by us, or by somebody whose key we are given, with etcd's claims.
//!
//! The claims are `username`, `revision` (of the users and roles when it was given out) and `exp`; others may say `nbf`
//! or leave the times out. A token of an earlier revision says so where keys are read or written, as etcd has it. What
//! they are signed with is in `keys.rs`.

mod es512;
mod keys;

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use store_machine::auth::{Actor, Auth};
use thiserror::Error;

use self::keys::Keys;
use super::{TokenError, unix_seconds};
use crate::config::auth::JwtConfig;

/// Tokens remembered as genuine, so that a signature is checked once and not with every request:
/// half a MiB. When there are more, all are forgotten and checked again.
const KNOWN_MAX: usize = 1024;

/// Why the keys are of no use.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum JwtError {
    /// Nobody knows it, or not this version.
    #[error("sign tokens with the method {method:?}")]
    Method {
        /// As written.
        method: String,
    },
    /// A file cannot be read.
    #[error("read the key of tokens from {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// The system's reason.
        #[source]
        source: std::io::Error,
    },
    /// It holds something else.
    #[error("take the key of tokens from {}: no key for {method}", path.display())]
    Key {
        /// Which.
        path: PathBuf,
        /// For which method.
        method: String,
        /// The library's reason.
        #[source]
        source: jsonwebtoken::errors::Error,
    },
    /// The private key belongs to another public key.
    #[error("take the keys of tokens: the private key does not belong to the public key")]
    Mismatch,
    /// There is none.
    #[error("take the keys of tokens: there is none")]
    Missing,
}

impl JwtError {
    /// What a person can do.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Method { .. } => {
                "one of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, \
                                    ES512, EdDSA, HS256, HS384, HS512"
                    .to_owned()
            }
            Self::Read { .. } => "see pub-key= and priv-key= in --auth-token".to_owned(),
            Self::Key { .. } => "a PEM file: PKCS#8, for RSA also PKCS#1, for ECDSA also SEC 1, \
                                 for a public key also a certificate"
                .to_owned(),
            Self::Mismatch => {
                "give the private key alone: the public one follows from it".to_owned()
            }
            Self::Missing => {
                "give priv-key=FILE, or pub-key=FILE to check tokens of others".to_owned()
            }
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    username: String,
    /// A JSON number; others may write it with a fraction of zero.
    revision: f64,
    /// Good from then on, in seconds of Unix.
    #[serde(default)]
    nbf: f64,
    /// Good until then.
    #[serde(default = "endless")]
    exp: f64,
}

const fn endless() -> f64 {
    f64::INFINITY
}

/// As [`Claims`], in the form they are signed in.
#[derive(Serialize)]
struct NewClaims<'a> {
    exp: u64,
    revision: u64,
    username: &'a str,
}

/// What a genuine token says.
struct Known {
    name: Arc<str>,
    revision: u64,
    /// When it is good, in seconds of Unix.
    good: Range<u64>,
}

/// Makes and checks JSON web tokens.
pub(crate) struct JwtTokens {
    keys: Keys,
    ttl: Duration,
    known: Mutex<HashMap<String, Known>>,
}

impl JwtTokens {
    /// Reads the keys.
    pub(crate) fn load(config: &JwtConfig) -> Result<Self, JwtError> {
        Ok(Self {
            keys: Keys::load(config)?,
            ttl: config.ttl,
            known: Mutex::default(),
        })
    }

    /// A token for a user whose password was shown; `None` when this store only checks tokens.
    pub(crate) fn issue(&self, auth: &Auth, name: &str) -> Option<String> {
        let claims = NewClaims {
            exp: unix_seconds().saturating_add(self.ttl.as_secs()),
            revision: auth.revision(),
            username: name,
        };
        self.keys.sign(&claims)
    }

    /// Whose the token is.
    pub(crate) fn check(&self, token: &str) -> Result<Actor, TokenError> {
        let now = unix_seconds();
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(it) = known.get(token) {
            return it.actor(now);
        }
        drop(known);
        let claims: Claims = self.keys.claims(token).ok_or(TokenError::Invalid)?;
        let it = Known {
            name: Arc::from(claims.username),
            // Saturates: a negative one is old, a huge one is not old.
            revision: claims.revision as u64,
            good: claims.nbf.ceil() as u64..claims.exp.ceil() as u64,
        };
        let actor = it.actor(now);
        known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(token.to_owned(), it);
        actor
    }
}

impl Known {
    fn actor(&self, now: u64) -> Result<Actor, TokenError> {
        if !self.good.contains(&now) {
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
