//! Authentication: resolves tokens, certificates and passwords to an actor.
//!
//! The state machine checks the actor's permissions, and `rule.rs` lists the methods that require one. Tokens,
//! passwords and keys are never logged.

mod admission;
mod jwt;
mod password;
pub(crate) mod rule;
mod simple;

use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderValue};
use store_machine::auth::{Actor, Auth};

pub(crate) use admission::{Admission, check_message};
pub use jwt::JwtError;
use jwt::JwtTokens;
pub(crate) use password::{HashError, Passwords};
use simple::SimpleTokens;

use crate::clients::caller::Caller;
use crate::config::auth::{AuthConfig, TokenConfig};
use crate::process::logging::throttle::LogThrottle;

/// The gRPC metadata key that carries the token.
const TOKEN: &str = "token";

/// Optional token prefix, as in HTTP.
const BEARER: &str = "Bearer ";

/// Maximum token length, several times the size of either token kind.
const TOKEN_BYTES_MAX: usize = 4096;

/// Logged user names are truncated, because an attacker could send a megabyte.
const NAME_SHOWN_MAX: usize = 64;

/// The token and client certificate of a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    caller: Option<Arc<Caller>>,
}

impl Credentials {
    pub(crate) fn from_request(headers: &HeaderMap, extensions: &Extensions) -> Self {
        Self {
            token: headers
                .get(TOKEN)
                .or_else(|| headers.get(AUTHORIZATION))
                .cloned(),
            caller: Caller::from_request(extensions).cloned(),
        }
    }

    /// Whether the request has a token or a certificate with a common name.
    fn are_present(&self) -> bool {
        let certificate = self.caller.as_ref();
        self.token.is_some() || certificate.is_some_and(|it| it.common_name.is_some())
    }
}

/// Why a token was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    /// The token is malformed, forged or expired.
    Invalid,
    /// The signature is valid, but the user or password is unknown here. This member may be lagging.
    Unknown,
}

/// The configured token provider.
enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<JwtTokens>),
}

/// Verifies credentials and issues tokens.
pub(crate) struct Authenticator {
    tokens: Tokens,
    pub(crate) passwords: Passwords,
    refused: LogThrottle,
}

impl Authenticator {
    /// Fails if the JWT keys cannot be loaded.
    pub(crate) fn new(config: &AuthConfig) -> Result<Self, JwtError> {
        Ok(Self {
            tokens: match &config.tokens {
                TokenConfig::Simple(ttl) => Tokens::Simple(SimpleTokens::new(*ttl)),
                TokenConfig::Jwt(config) => Tokens::Jwt(Box::new(JwtTokens::load(config)?)),
            },
            passwords: Passwords::new(config.bcrypt_cost),
            refused: LogThrottle::default(),
        })
    }

    /// Logs a failed login, with a rate limit.
    pub(crate) fn refused_password(&self, name: &str) {
        if let Some(quiet) = self.refused.admit() {
            let user: String = name.chars().take(NAME_SHOWN_MAX).collect();
            tracing::warn!(user, quiet, "refused a password");
        }
    }

    /// Resolves credentials against `auth`. Returns `None` for an anonymous caller.
    pub(crate) fn actor(
        &self,
        auth: &Auth,
        credentials: &Credentials,
    ) -> Result<Option<Actor>, TokenError> {
        let Some(token) = &credentials.token else {
            let name = credentials
                .caller
                .as_ref()
                .and_then(|it| it.common_name.as_deref());
            return Ok(name.map(|name| Actor::User {
                name: Arc::from(name),
                revision: auth.revision(),
            }));
        };
        let token = token.to_str().map_err(|_| TokenError::Invalid)?;
        let token = token.strip_prefix(BEARER).unwrap_or(token);
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Invalid);
        }
        match &self.tokens {
            Tokens::Simple(tokens) => tokens.check(auth, token).map(Some),
            Tokens::Jwt(tokens) => tokens.check(token).map(Some),
        }
    }

    /// Issues a token for a user whose password has been verified.
    pub(crate) fn issue(&self, auth: &Auth, name: &str) -> Option<String> {
        match &self.tokens {
            Tokens::Simple(tokens) => tokens.issue(auth, name),
            Tokens::Jwt(tokens) => tokens.issue(auth, name),
        }
    }
}

/// Tokens use wall-clock time, because other machines must interpret it.
fn unix_seconds() -> u64 {
    agent::clock::unix_time().as_secs()
}
