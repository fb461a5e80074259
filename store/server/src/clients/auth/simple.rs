//! Simple tokens, signed with a key that all members share.
//!
//! No token is stored, so issuing needs no write, and a token is valid on every member and across restarts. It encodes
//! the issue time, the password generation and the user:
//!
//! ```text
//! base64url( 1 | issued, seconds (8 bytes) | generation (8) | name … | HMAC-SHA256 (32) )
//! ```
//!
//! Changing the password, deleting the user or disabling auth (which discards the key) invalidates a token. Otherwise
//! it expires one TTL after its last use, as in etcd. Last use is tracked per process, so a restart gives every token a
//! full TTL again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::hmac;
use store_machine::auth::{Actor, Auth};

use super::{TokenError, unix_seconds};

/// Format version, stored in the first byte.
const LAYOUT: u8 = 1;

const HEAD_BYTES: usize = 17;

const MAC_BYTES: usize = 32;

/// Maximum tokens whose last use is tracked (3 MiB). Further tokens expire one TTL after they were issued.
const USES_MAX: usize = 65_536;

/// The last-use time is updated at most once per 1/16 of the TTL.
const USE_UPDATES_PER_TTL: u32 = 16;

/// The first bytes of a token's MAC.
type TokenId = [u8; 16];

/// Issues and verifies simple tokens.
pub(crate) struct SimpleTokens {
    ttl: Duration,
    started: Instant,
    /// Last use of each token on this member.
    uses: Mutex<HashMap<TokenId, Instant>>,
}

impl SimpleTokens {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            started: Instant::now(),
            uses: Mutex::default(),
        }
    }

    /// Issues a token for an authenticated user. Returns `None` if the user no longer exists.
    pub(crate) fn issue(&self, auth: &Auth, name: &str) -> Option<String> {
        let generation = auth.user(name)?.generation;
        Some(sign(auth, name, generation, unix_seconds()))
    }

    /// Verifies a token and returns its user.
    pub(crate) fn check(&self, auth: &Auth, token: &str) -> Result<Actor, TokenError> {
        self.check_at(auth, token, unix_seconds(), Instant::now())
    }

    fn check_at(
        &self,
        auth: &Auth,
        token: &str,
        unix_seconds: u64,
        now: Instant,
    ) -> Result<Actor, TokenError> {
        let bytes = URL_SAFE_NO_PAD
            .decode(token)
            .map_err(|_| TokenError::Invalid)?;
        let (signed, mac) = bytes
            .split_last_chunk::<MAC_BYTES>()
            .ok_or(TokenError::Invalid)?;
        // Compares in constant time.
        hmac::verify(&key(auth), signed, mac).map_err(|_| TokenError::Invalid)?;
        let (head, name) = signed
            .split_first_chunk::<HEAD_BYTES>()
            .ok_or(TokenError::Invalid)?;
        let ([LAYOUT], numbers) = head.split_at(1) else {
            return Err(TokenError::Invalid);
        };
        let [issued, generation] = numbers.as_chunks().0 else {
            return Err(TokenError::Invalid);
        };
        let name = std::str::from_utf8(name).map_err(|_| TokenError::Invalid)?;
        let age = unix_seconds.saturating_sub(u64::from_be_bytes(*issued));
        let id = mac.first_chunk().ok_or(TokenError::Invalid)?;
        if !self.is_alive(id, age, now) {
            return Err(TokenError::Invalid);
        }
        let generation = u64::from_be_bytes(*generation);
        match auth.user(name) {
            Some(user) if user.generation == generation => Ok(Actor::User {
                name: Arc::from(name),
                revision: auth.revision(),
            }),
            // The password has changed since the token was issued.
            Some(user) if user.generation > generation => Err(TokenError::Invalid),
            _ => Err(TokenError::Unknown),
        }
    }

    /// Checks that the token has not expired, and records this use.
    fn is_alive(&self, id: &TokenId, age_seconds: u64, now: Instant) -> bool {
        let mut uses = self.uses.lock();
        let young = Duration::from_secs(age_seconds) <= self.ttl;
        let since = |then: Instant| now.saturating_duration_since(then);
        if let Some(used) = uses.get_mut(id) {
            if since(*used) > self.ttl && !young {
                uses.remove(id);
                return false;
            }
            if since(*used) > self.ttl / USE_UPDATES_PER_TTL {
                *used = now;
            }
            return true;
        }
        let alive = young || since(self.started) <= self.ttl;
        if alive {
            if uses.len() >= USES_MAX {
                uses.retain(|_, used| since(*used) <= self.ttl);
            }
            if uses.len() < USES_MAX {
                uses.insert(*id, now);
            }
        }
        alive
    }
}

fn key(auth: &Auth) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, auth.token_key())
}

fn sign(auth: &Auth, name: &str, generation: u64, issued: u64) -> String {
    let mut bytes = vec![LAYOUT];
    bytes.extend_from_slice(&issued.to_be_bytes());
    bytes.extend_from_slice(&generation.to_be_bytes());
    bytes.extend_from_slice(name.as_bytes());
    let mac = hmac::sign(&key(auth), &bytes);
    bytes.extend_from_slice(mac.as_ref());
    URL_SAFE_NO_PAD.encode(bytes)
}

#[cfg(test)]
mod tests;
