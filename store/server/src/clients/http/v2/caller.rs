//! Authenticates v2 requests by basic auth, by v3 credentials, or anonymously with the `guest` role.
//!
//! A v2 request touches more keys than it names, such as its parent directories, so its permissions are checked here.
//! The store receives the auth revision used for that check, and rejects the request if the revision is outdated.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use store_machine::auth::{Actor, Auth, Need};
use store_v2::users::{GUEST, admits_guests};
use store_v2::{Code, Error};

use super::to_v2_error;
use crate::clients::api::Api;
use crate::clients::auth::Credentials;
use crate::clients::upload::Upload;
use crate::replica::handle::{Consistency, Handle};

pub(super) struct V2Caller {
    identity: Identity,
    /// The [`Auth::revision`] at which the caller was authorized.
    revision: u64,
}

enum Identity {
    /// Auth is disabled.
    AuthDisabled,
    /// The request has no credentials.
    Guest,
    /// Authenticated by a password of this generation.
    User { name: Arc<str>, generation: u64 },
    /// Authenticated by a token or certificate.
    V3Credentials(Actor),
}

impl V2Caller {
    /// Authenticates the request.
    pub(super) async fn authenticate(api: &Api, request: &Request<Upload>) -> Result<Self, Error> {
        if !api.handle.auth_view().enabled() {
            return Ok(Self {
                identity: Identity::AuthDisabled,
                revision: 0,
            });
        }
        let auth = api.handle.auth_view().current();
        let headers = request.headers();
        let basic = headers.get(AUTHORIZATION).and_then(basic);
        let identity = match basic {
            Some((name, password)) => user(api, &auth, name, password).await?,
            None => {
                let credentials = Credentials::from_request(headers, request.extensions());
                match api.authenticator.actor(&auth, &credentials) {
                    Ok(Some(actor)) => Identity::V3Credentials(actor),
                    Ok(None) if admits_guests(&auth) => Identity::Guest,
                    Ok(None) | Err(_) => return Err(unauthorized()),
                }
            }
        };
        let revision = match &identity {
            Identity::V3Credentials(Actor::User { revision, .. }) => *revision,
            _ => auth.revision(),
        };
        Ok(Self { identity, revision })
    }

    /// Checks that the caller has the permission.
    pub(super) fn require(&self, api: &Api, need: &Need<'_>) -> Result<(), Error> {
        let auth = api.handle.auth_view().current();
        let checked = match &self.identity {
            Identity::AuthDisabled => Ok(()),
            Identity::Guest => auth.check_role(GUEST, need),
            Identity::User { .. } | Identity::V3Credentials(_) => {
                auth.check(self.actor().as_ref(), need)
            }
        };
        checked.map_err(|_| unauthorized())
    }

    /// The actor for changes to users and roles.
    pub(super) fn actor(&self) -> Option<Actor> {
        match &self.identity {
            Identity::AuthDisabled | Identity::Guest => None,
            Identity::User { name, .. } => Some(Actor::User {
                name: Arc::clone(name),
                revision: self.revision,
            }),
            Identity::V3Credentials(actor) => Some(actor.clone()),
        }
    }

    /// Returns a handle for operations that `require` has already authorized.
    pub(super) fn handle(&self, api: &Api) -> Handle {
        let revision = self.revision;
        match &self.identity {
            Identity::AuthDisabled => api.handle.clone(),
            _ => api.handle.with_actor(Actor::Preauthorized { revision }),
        }
    }

    /// Rereads the auth state linearizably. Returns true if it changed, so that a retry may succeed. Fails if the
    /// credentials are no longer valid.
    pub(super) async fn refresh(&mut self, api: &Api) -> Result<bool, Error> {
        let response = api.handle.auth(Consistency::Linearizable).await;
        let auth = response.map_err(to_v2_error)?.body;
        let still_valid = match &self.identity {
            Identity::AuthDisabled => !auth.enabled(),
            Identity::Guest => admits_guests(&auth),
            Identity::User { name, generation } => auth
                .user(name)
                .is_some_and(|user| user.generation == *generation),
            // A token carries its own validity and cannot be renewed here.
            Identity::V3Credentials(_) => return Ok(false),
        };
        if !still_valid {
            return Err(unauthorized());
        }
        let before = std::mem::replace(&mut self.revision, auth.revision());
        Ok(before != self.revision && !matches!(self.identity, Identity::AuthDisabled))
    }
}

async fn user(api: &Api, auth: &Auth, name: String, password: String) -> Result<Identity, Error> {
    let user = auth.user(&name);
    let hash = user.and_then(|user| user.password.clone());
    let fits = api.authenticator.passwords.verify(password, hash).await;
    match user.filter(|_| fits.is_ok_and(|fits| fits)) {
        Some(user) => Ok(Identity::User {
            name: Arc::from(name),
            generation: user.generation,
        }),
        None => {
            api.authenticator.refused_password(&name);
            Err(unauthorized())
        }
    }
}

fn basic(header: &HeaderValue) -> Option<(String, String)> {
    let text = header.to_str().ok()?.strip_prefix("Basic ")?;
    let bytes = STANDARD.decode(text.trim()).ok()?;
    let text = String::from_utf8(bytes).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

pub(super) fn unauthorized() -> Error {
    Error::without_index(Code::Unauthorized, "Insufficient credentials")
}
