//! Authentication, with a user and password or with an externally issued token. With a password, the token is renewed
//! when the store rejects it: after a change to users or roles, or when it has expired.

use parking_lot::Mutex;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::AuthenticateRequest;
use store_proto::etcdserverpb::auth_client::AuthClient;
use tonic::codegen::http::{HeaderMap, HeaderValue};

use crate::channel::Connection;
use crate::connect::Options;
use crate::error::{Error, Kind};

/// The login method, which is called without a token.
pub(crate) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The user and the current token.
pub(crate) struct Login {
    /// The user's name. `None` for an externally issued token, which cannot be renewed.
    user: Option<String>,
    /// `None` while authentication is off.
    token: Mutex<Option<HeaderValue>>,
}

impl std::fmt::Debug for Login {
    /// Never prints the password or the token.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Login")
            .field("name", &self.user)
            .finish_non_exhaustive()
    }
}

impl Login {
    /// `None` without credentials. Fails if the token is not a valid header value.
    pub(crate) fn new(options: &Options) -> Result<Option<Self>, Error> {
        if let Some(token) = &options.token {
            let token = HeaderValue::try_from(token).map_err(|_| {
                Error::new(
                    Kind::Settings,
                    "--auth-jwt-token contains invalid characters",
                )
            })?;
            return Ok(Some(Self {
                user: None,
                token: Mutex::new(Some(token)),
            }));
        }
        Ok(options.user.as_ref().map(|(name, _)| Self {
            user: Some(name.clone()),
            token: Mutex::default(),
        }))
    }

    pub(crate) const fn may_renew(&self) -> bool {
        self.user.is_some()
    }

    /// Adds the token to the request headers and returns it.
    pub(crate) fn attach_token(&self, headers: &mut HeaderMap) -> Option<HeaderValue> {
        let token = self.token().clone()?;
        headers.insert("token", token.clone());
        Some(token)
    }

    /// Returns false if the token has been renewed since `token` was sent.
    pub(crate) fn is_current(&self, token: &Option<HeaderValue>) -> bool {
        *self.token() == *token
    }

    fn token(&self) -> parking_lot::MutexGuard<'_, Option<HeaderValue>> {
        self.token.lock()
    }

    /// Logs in and stores the new token.
    pub(crate) async fn renew(&self, connection: &Connection) -> Result<(), Error> {
        let login = connection.options().login()?;
        let Some((name, password)) = login.filter(|_| self.may_renew()) else {
            return Ok(());
        };
        let request = AuthenticateRequest { name, password };
        let response = AuthClient::new(connection.clone())
            .authenticate(request)
            .await;
        let token = match response {
            Ok(response) => Some(response.into_inner().token),
            Err(status) if EtcdError::AuthNotEnabled.matches(status.message()) => None,
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => {
                let cause = Error::from(status);
                let reason = cause
                    .hint
                    .map_or_else(String::new, |reason| format!(": {reason}"));
                return Err(Error {
                    hint: Some(format!("no member responded to the login request{reason}")),
                    is_hang_up: cause.is_hang_up,
                    ..Error::timeout(Kind::Login)
                });
            }
            Err(status) => return Err(Error::new(Kind::Login, status.message())),
        };
        let token = token.map(HeaderValue::try_from).transpose();
        let token = token.map_err(|cause| {
            Error::failed(format!("the store returned an invalid token: {cause}"))
        })?;
        *self.token() = token;
        Ok(())
    }
}
