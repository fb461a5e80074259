//! The context of one client call:
//! the shared server state and the caller's identity.

use std::ops::Deref;
use std::sync::Arc;

use store_machine::auth::{Actor, Need};

use crate::clients::api::Api;
use crate::clients::auth::{Credentials, check_message};
use crate::clients::grpc::errors::ApiError;
use crate::replica::handle::Handle;

/// Requests through [`Call::handle`] run as the caller. Requests through the handle of [`Api`] are anonymous, and are
/// rejected while auth is enabled.
#[derive(Clone)]
pub(crate) struct Call {
    api: Arc<Api>,
    /// `None` if auth is disabled or the method needs no authentication.
    principal: Option<Arc<Principal>>,
}

/// The identity behind a call.
pub(crate) enum Principal {
    /// A handle that acts as the authenticated user.
    User(Handle),
    /// Credentials that are checked for each stream message.
    Stream(Credentials),
}

impl Principal {
    pub(crate) fn user(api: &Api, actor: Option<Actor>) -> Option<Arc<Self>> {
        actor.map(|actor| Arc::new(Self::User(api.handle.with_actor(actor))))
    }
}

impl Call {
    pub(crate) const fn new(api: Arc<Api>, principal: Option<Arc<Principal>>) -> Self {
        Self { api, principal }
    }

    /// Returns a handle that acts as the caller.
    pub(crate) fn handle(&self) -> &Handle {
        match self.principal.as_deref() {
            Some(Principal::User(handle)) => handle,
            None | Some(Principal::Stream(_)) => &self.api.handle,
        }
    }

    /// Checks the caller's permission against this member's auth state.
    pub(crate) fn require(&self, need: &Need<'_>) -> Result<(), ApiError> {
        if !self.api.handle.auth_view().enabled() {
            return Ok(());
        }
        let auth = self.api.handle.auth_view().current();
        auth.check(self.handle().actor(), need)
            .map_err(ApiError::from)
    }

    /// Authenticates a stream message, since the user who opened the stream may have been deleted. Returns `None` if
    /// this call can be used unchanged.
    pub(crate) async fn message(&self) -> Result<Option<Self>, ApiError> {
        let view = self.api.handle.auth_view();
        if !view.enabled() && view.is_caught_up() {
            return Ok(None);
        }
        match self.principal.as_deref() {
            Some(Principal::Stream(credentials)) => {
                // Boxed so that this rare path does not enlarge every stream.
                let actor = Box::pin(check_message(&self.api, credentials)).await?;
                let principal = Principal::user(&self.api, actor);
                Ok(Some(Self::new(Arc::clone(&self.api), principal)))
            }
            None | Some(Principal::User(_)) => Ok(None),
        }
    }
}

impl Deref for Call {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

/// For handlers that need no permission check beyond their method's rule.
impl From<Call> for Arc<Api> {
    fn from(call: Call) -> Self {
        call.api
    }
}
