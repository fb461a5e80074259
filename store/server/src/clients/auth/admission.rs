//! Authenticates a call and checks that the caller may use the method.
//! Runs before the request body is read.

use std::sync::Arc;

use http::{Extensions, HeaderMap};
use store_machine::auth::{Actor, Auth, Need};

use super::rule::Rule;
use super::{Credentials, TokenError};
use crate::clients::api::Api;
use crate::clients::call::{Call, Principal};
use crate::clients::grpc::errors::ApiError;
use crate::clients::grpc::method::Method;
use crate::replica::handle::Consistency;

/// The result of checking a request's headers.
pub(crate) enum Admission {
    Pass(Option<Arc<Principal>>),
    /// The local auth state may be stale, so the decision needs a linearizable read.
    Recheck(Box<Credentials>),
    Refused(ApiError),
}

impl Admission {
    /// Checks the request's credentials. While auth is disabled, this only reads atomic flags.
    pub(crate) fn check(
        api: &Api,
        method: Method,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Self {
        let rule = Rule::for_method(method);
        if rule == Rule::Stream {
            let credentials = Credentials::from_request(headers, extensions);
            return Self::Pass(Some(Arc::new(Principal::Stream(credentials))));
        }
        let view = api.handle.auth_view();
        if rule == Rule::Open || (!view.enabled() && view.is_caught_up()) {
            return Self::Pass(None);
        }
        let credentials = Credentials::from_request(headers, extensions);
        if !view.enabled() {
            return match credentials.are_present() {
                true => Self::Recheck(Box::new(credentials)),
                false => Self::Pass(None),
            };
        }
        let auth = view.current();
        match api.authenticator.actor(&auth, &credentials) {
            Ok(actor) => match authorize(rule, &auth, actor.as_ref()) {
                Ok(()) => Self::Pass(Principal::user(api, actor)),
                Err(refused) => Self::Refused(refused),
            },
            Err(TokenError::Unknown) => Self::Recheck(Box::new(credentials)),
            Err(TokenError::Invalid) => Self::Refused(ApiError::InvalidAuthToken),
        }
    }

    /// Completes the check and returns the authenticated call, or the error for the client.
    pub(crate) async fn call(self, api: &Arc<Api>, method: Method) -> Result<Call, ApiError> {
        let principal = match self {
            Self::Pass(principal) => principal,
            Self::Refused(refused) => return Err(refused),
            // Boxed so that this rare path does not enlarge the future of every call.
            Self::Recheck(credentials) => {
                let actor = Box::pin(recheck(api, Rule::for_method(method), &credentials)).await?;
                Principal::user(api, actor)
            }
        };
        Ok(Call::new(Arc::clone(api), principal))
    }
}

/// Repeats the check against a linearizable read of the auth state.
pub(super) async fn recheck(
    api: &Api,
    rule: Rule,
    credentials: &Credentials,
) -> Result<Option<Actor>, ApiError> {
    let auth = api.handle.auth(Consistency::Linearizable).await?.body;
    if !auth.enabled() {
        return Ok(None);
    }
    let actor = api.authenticator.actor(&auth, credentials);
    let actor = actor.map_err(|_| ApiError::InvalidAuthToken)?;
    authorize(rule, &auth, actor.as_ref())?;
    Ok(actor)
}

fn authorize(rule: Rule, auth: &Auth, actor: Option<&Actor>) -> Result<(), ApiError> {
    let need = match rule {
        Rule::Open => return Ok(()),
        Rule::Identity | Rule::Content | Rule::Stream => Need::Identity,
        Rule::Root => Need::Root,
    };
    auth.check(actor, &need).map_err(ApiError::from)
}

/// Authenticates one stream message against the current auth state.
///
/// # Errors
/// `invalid auth token`, or `user name is empty` for an anonymous caller.
pub(crate) async fn check_message(
    api: &Api,
    credentials: &Credentials,
) -> Result<Option<Actor>, ApiError> {
    let view = api.handle.auth_view();
    if !view.enabled() {
        return match view.is_caught_up() || !credentials.are_present() {
            true => Ok(None),
            false => Box::pin(recheck(api, Rule::Stream, credentials)).await,
        };
    }
    let auth = view.current();
    match api.authenticator.actor(&auth, credentials) {
        Ok(actor) => {
            authorize(Rule::Stream, &auth, actor.as_ref())?;
            Ok(actor)
        }
        Err(TokenError::Unknown) => Box::pin(recheck(api, Rule::Stream, credentials)).await,
        Err(TokenError::Invalid) => Err(ApiError::InvalidAuthToken),
    }
}
