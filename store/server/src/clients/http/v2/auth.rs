//! `/v2/auth`: users and roles.
//! `store-v2` interprets the requests. This module hashes passwords and proposes the changes.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use serde_json::json;
use store_machine::auth::{Auth, AuthChange, Need};
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_v2::users::{self, Change, Denied, UserRequest};

use super::cluster::{message, value};
use super::{V2Caller, not_allowed};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::body_reader;
use crate::clients::grpc::errors::{ApiError, status};
use crate::clients::http::{JSON, response};
use crate::clients::upload::Upload;
use crate::replica::handle::{Consistency, Failure, Handle};

/// The resource that a path names.
#[derive(Clone, Copy)]
enum AuthResource<'p> {
    Enabled,
    Users,
    User(&'p str),
    Roles,
    Role(&'p str),
}

impl<'p> AuthResource<'p> {
    fn parse(rest: &'p str) -> Result<Self, Denied> {
        let names: Vec<&str> = rest.split('/').filter(|name| !name.is_empty()).collect();
        match names[..] {
            ["enable"] => Ok(Self::Enabled),
            ["users"] => Ok(Self::Users),
            ["users", name] => Ok(Self::User(name)),
            ["roles"] => Ok(Self::Roles),
            ["roles", name] => Ok(Self::Role(name)),
            ["users" | "roles", ..] => Err(denied(400, "Invalid path")),
            _ => Err(denied(404, "")),
        }
    }

    const fn methods(self) -> &'static str {
        match self {
            Self::Enabled | Self::User(_) | Self::Role(_) => "GET,PUT,DELETE",
            Self::Users | Self::Roles => "GET",
        }
    }
}

fn denied(status: u16, text: impl Into<String>) -> Denied {
    let text = text.into();
    Denied { status, text }
}

/// Serves a request. `rest` is the path after `/v2/auth`.
pub(super) async fn serve(api: &Arc<Api>, rest: &str, request: Request<Upload>) -> Response<Body> {
    let resource = match AuthResource::parse(rest) {
        Ok(resource) => resource,
        Err(Denied { status: 404, .. }) => return super::cluster::unknown(),
        Err(refused) => return error_response(&refused),
    };
    let method = request.method().clone();
    let methods = resource.methods();
    if !methods.split(',').any(|name| name == method.as_str()) {
        return not_allowed(methods);
    }
    let response = if method == Method::GET {
        show(api, resource, &request).await
    } else {
        change(api, resource, request).await
    };
    response.unwrap_or_else(|refused| error_response(&refused))
}

fn error_response(denied: &Denied) -> Response<Body> {
    let status = StatusCode::from_u16(denied.status).unwrap_or(StatusCode::BAD_REQUEST);
    message(status, &denied.text)
}

/// Requires the root role and returns a handle that acts as the caller.
async fn root(api: &Api, request: &Request<Upload>) -> Result<Handle, Denied> {
    let unauthorized = |_| denied(401, "Insufficient credentials");
    let caller = V2Caller::authenticate(api, request)
        .await
        .map_err(unauthorized)?;
    caller.require(api, &Need::Root).map_err(unauthorized)?;
    Ok(match caller.actor() {
        Some(actor) => api.handle.with_actor(actor),
        None => api.handle.clone(),
    })
}

/// Reads users and roles linearizably.
async fn read_auth(handle: &Handle) -> Result<Arc<Auth>, Denied> {
    let response = handle.auth(Consistency::Linearizable).await;
    response.map(|response| response.body).map_err(to_denied)
}

async fn show(
    api: &Api,
    resource: AuthResource<'_>,
    request: &Request<Upload>,
) -> Result<Response<Body>, Denied> {
    if matches!(resource, AuthResource::Enabled) {
        let enabled = read_auth(&api.handle).await?.enabled();
        return Ok(value(StatusCode::OK, &json!({ "enabled": enabled })));
    }
    let handle = root(api, request).await?;
    let auth = read_auth(&handle).await?;
    let json = match resource {
        AuthResource::Users => users::users(&auth),
        AuthResource::User(name) => users::user(&auth, name)?,
        AuthResource::Role(name) => users::role(&auth, name)?,
        AuthResource::Roles | AuthResource::Enabled => users::roles(&auth),
    };
    Ok(value(StatusCode::OK, &json))
}

async fn change(
    api: &Api,
    resource: AuthResource<'_>,
    request: Request<Upload>,
) -> Result<Response<Body>, Denied> {
    let handle = root(api, &request).await?;
    let puts = *request.method() == Method::PUT;
    let body = if puts {
        read(api, request).await?
    } else {
        Bytes::new()
    };
    let planned = match resource {
        AuthResource::User(name) if puts => {
            let mut user = UserRequest::parse(name, &body)?;
            let hash = match user.password.take() {
                Some(password) => Some(hash(api, password).await?),
                None => None,
            };
            user.change(&*read_auth(&handle).await?, hash)?
        }
        AuthResource::User(name) => users::delete_user(&*read_auth(&handle).await?, name)?,
        AuthResource::Role(name) if puts => {
            users::put_role(&*read_auth(&handle).await?, name, &body)?
        }
        AuthResource::Role(name) => users::delete_role(&*read_auth(&handle).await?, name)?,
        _ if puts => users::enable(&*read_auth(&handle).await?, rand::random())?,
        _ => users::disable(&*read_auth(&handle).await?)?,
    };
    let Change {
        changes,
        status,
        mut body,
    } = planned;
    propose_all(&handle, changes).await?;
    if let (AuthResource::Role(name), true, None) = (resource, puts, &body) {
        body = Some(users::role(&*read_auth(&api.handle).await?, name)?);
    }
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    Ok(match body {
        Some(body) => value(status, &body),
        None => response(status, JSON, Body::Empty),
    })
}

/// Proposes the changes one by one, because v3 has no batch of auth changes.
async fn propose_all(handle: &Handle, changes: Vec<AuthChange>) -> Result<(), Denied> {
    for change in changes {
        handle
            .propose(Command::Auth(change))
            .await
            .map_err(to_denied)?;
    }
    Ok(())
}

async fn hash(api: &Api, password: String) -> Result<String, Denied> {
    let hashed = api.authenticator.passwords.hash(password).await;
    hashed.map_err(|cause| denied(400, format!("auth: {}", ApiError::from(cause).text())))
}

async fn read(api: &Api, request: Request<Upload>) -> Result<Bytes, Denied> {
    let bytes_max = api.limits.receive_bytes_max;
    let body = body_reader::read_to_end(&api.account, request.into_body(), bytes_max).await;
    let body = body.map(|(body, _)| body);
    body.map_err(|_| denied(400, "Invalid JSON in request body."))
}

/// Converts a store failure. Losing a race with another change is a conflict.
fn to_denied(failure: Failure) -> Denied {
    let code = match failure {
        Failure::Refused(Refusal::PermissionDenied | Refusal::UserEmpty) => 401,
        Failure::Refused(_) => 409,
        _ => 500,
    };
    denied(code, format!("auth: {}", status(failure).message()))
}
