//! The `Auth` service: users, roles and tokens. Passwords are hashed here, before the proposal, so the log holds only
//! hashes and applying an entry stays fast.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use store_machine::auth::{Auth, AuthChange, Need, Permission, PermissionKind, ROOT};
use store_machine::command::Command;
use store_machine::reply::Reply;
use store_machine::request::{KeyRange, RangeEnd};
use store_proto::{authpb, etcdserverpb as pb};
use tonic::Status;

use super::errors::{ApiError, status as refused};
use super::{kv, translate};
use crate::clients::auth::HashError;
use crate::clients::call::Call;
use crate::replica::handle::{Consistency, WithHeader};

impl From<HashError> for ApiError {
    fn from(error: HashError) -> Self {
        match error {
            HashError::TooLong => Self::PasswordTooLong,
            HashError::Busy => Self::TooManyRequests,
            // The hashing thread has exited, so the server is stopping.
            HashError::Failed => Self::Stopped,
        }
    }
}

/// Proposes a change and returns the response header.
async fn change(call: &Call, change: AuthChange) -> Result<Option<pb::ResponseHeader>, Status> {
    let response = call.handle().propose(Command::Auth(change)).await;
    let response = response.map_err(refused)?;
    match response.body {
        Reply::Auth => Ok(Some(translate::header(response.header))),
        other => Err(kv::mismatch("change of users or roles", &other)),
    }
}

/// Reads users and roles linearizably.
async fn read_auth(call: &Call) -> Result<WithHeader<std::sync::Arc<Auth>>, Status> {
    let response = call.handle().auth(Consistency::Linearizable).await;
    response.map_err(refused)
}

/// Reads users and roles linearizably, and checks that the caller satisfies `need`.
async fn read_checked(
    call: &Call,
    need: Need<'_>,
) -> Result<(Option<pb::ResponseHeader>, std::sync::Arc<Auth>), Status> {
    let response = read_auth(call).await?;
    let checked = response.body.check(call.handle().actor(), &need);
    checked.map_err(ApiError::from)?;
    Ok((Some(translate::header(response.header)), response.body))
}

pub(crate) async fn enable(
    call: Call,
    _request: pb::AuthEnableRequest,
) -> Result<pb::AuthEnableResponse, Status> {
    if let Some(reason) = call.auth_refusal {
        return Err(Status::failed_precondition(reason));
    }
    let token_key = rand::random();
    let header = change(&call, AuthChange::Enable { token_key }).await?;
    Ok(pb::AuthEnableResponse { header })
}

pub(crate) async fn disable(
    call: Call,
    _request: pb::AuthDisableRequest,
) -> Result<pb::AuthDisableResponse, Status> {
    let header = change(&call, AuthChange::Disable).await?;
    Ok(pb::AuthDisableResponse { header })
}

pub(crate) async fn status(
    call: Call,
    _request: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse, Status> {
    let response = read_auth(&call).await?;
    Ok(pb::AuthStatusResponse {
        header: Some(translate::header(response.header)),
        enabled: response.body.enabled(),
        auth_revision: response.body.revision(),
    })
}

/// Issues a token for a user name and password.
///
/// The password is verified outside the driver, so the user may change concurrently. In that case the check is
/// repeated.
pub(crate) async fn authenticate(
    call: Call,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    let mut response = read_auth(&call).await?;
    loop {
        let auth = response.body;
        if !auth.enabled() {
            return Err(ApiError::AuthNotEnabled.into());
        }
        let user = auth.user(&request.name);
        let generation = user.map(|user| user.generation);
        let hash = user.and_then(|user| user.password.clone());
        let no_password = user.is_some_and(|user| user.password.is_none());
        let matches = call
            .authenticator
            .passwords
            .verify(request.password.clone(), hash);
        if !matches.await.map_err(ApiError::from)? {
            call.authenticator.refused_password(&request.name);
            return Err(if no_password {
                ApiError::NoPasswordUser
            } else {
                ApiError::AuthFailed
            }
            .into());
        }
        response = read_auth(&call).await?;
        let now = response
            .body
            .user(&request.name)
            .map(|user| user.generation);
        if now == generation && response.body.enabled() {
            break;
        }
    }
    let token = call.authenticator.issue(&response.body, &request.name);
    Ok(pb::AuthenticateResponse {
        header: Some(translate::header(response.header)),
        // Issuing fails only if the store has a public key but no private key.
        token: token.ok_or(ApiError::VerifyOnly)?,
    })
}

pub(crate) async fn user_add(
    call: Call,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let password = if request.options.is_some_and(|options| options.no_password) {
        None
    } else {
        Some(hash(&call, request.password).await?)
    };
    let name = request.name;
    let header = change(&call, AuthChange::UserAdd { name, password }).await?;
    Ok(pb::AuthUserAddResponse { header })
}

async fn hash(call: &Call, password: String) -> Result<String, ApiError> {
    call.authenticator
        .passwords
        .hash(password)
        .await
        .map_err(ApiError::from)
}

pub(crate) async fn user_get(
    call: Call,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    let (header, auth) = read_checked(&call, Need::SelfOrRoot(&request.name)).await?;
    let user = auth.user(&request.name).ok_or(ApiError::UserNotFound)?;
    Ok(pb::AuthUserGetResponse {
        header,
        roles: user.roles.iter().cloned().collect(),
    })
}

pub(crate) async fn user_list(
    call: Call,
    _request: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    let (header, auth) = read_checked(&call, Need::Root).await?;
    Ok(pb::AuthUserListResponse {
        header,
        users: auth.users().map(|(name, _)| name.to_owned()).collect(),
    })
}

pub(crate) async fn user_delete(
    call: Call,
    request: pb::AuthUserDeleteRequest,
) -> Result<pb::AuthUserDeleteResponse, Status> {
    let name = request.name;
    let header = change(&call, AuthChange::UserDelete { name }).await?;
    Ok(pb::AuthUserDeleteResponse { header })
}

pub(crate) async fn user_change_password(
    call: Call,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let name = request.name;
    let password = if request.password.is_empty() {
        decode_hash(&request.hashed_password)?
    } else {
        hash(&call, request.password).await?
    };
    let header = change(&call, AuthChange::UserPassword { name, password }).await?;
    Ok(pb::AuthUserChangePasswordResponse { header })
}

/// Decodes a hash that the client computed. As in etcd, anything but a bcrypt hash is accepted and matches no password.
fn decode_hash(encoded: &str) -> Result<String, ApiError> {
    let hash = STANDARD
        .decode(encoded)
        .map_err(|_| ApiError::NoPasswordUser)?;
    let hash = String::from_utf8(hash).ok().filter(|hash| hash.is_ascii());
    Ok(hash.unwrap_or_default())
}

pub(crate) async fn user_grant_role(
    call: Call,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<pb::AuthUserGrantRoleResponse, Status> {
    let (user, role) = (request.user, request.role);
    let header = change(&call, AuthChange::UserGrant { user, role }).await?;
    Ok(pb::AuthUserGrantRoleResponse { header })
}

pub(crate) async fn user_revoke_role(
    call: Call,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<pb::AuthUserRevokeRoleResponse, Status> {
    let (user, role) = (request.name, request.role);
    let header = change(&call, AuthChange::UserRevoke { user, role }).await?;
    Ok(pb::AuthUserRevokeRoleResponse { header })
}

pub(crate) async fn role_add(
    call: Call,
    request: pb::AuthRoleAddRequest,
) -> Result<pb::AuthRoleAddResponse, Status> {
    let name = request.name;
    let header = change(&call, AuthChange::RoleAdd { name }).await?;
    Ok(pb::AuthRoleAddResponse { header })
}

pub(crate) async fn role_get(
    call: Call,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let (header, auth) = read_checked(&call, Need::OwnRole(&request.role)).await?;
    let permissions = auth.role(&request.role).ok_or(ApiError::RoleNotFound)?;
    let perm = if request.role == ROOT {
        vec![root_permission()]
    } else {
        permissions.iter().map(permission).collect()
    };
    Ok(pb::AuthRoleGetResponse { header, perm })
}

pub(crate) async fn role_list(
    call: Call,
    _request: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    let (header, auth) = read_checked(&call, Need::Root).await?;
    Ok(pb::AuthRoleListResponse {
        header,
        roles: auth.roles().map(str::to_owned).collect(),
    })
}

pub(crate) async fn role_delete(
    call: Call,
    request: pb::AuthRoleDeleteRequest,
) -> Result<pb::AuthRoleDeleteResponse, Status> {
    let name = request.role;
    let header = change(&call, AuthChange::RoleDelete { name }).await?;
    Ok(pb::AuthRoleDeleteResponse { header })
}

pub(crate) async fn role_grant_permission(
    call: Call,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    let perm = request.perm.ok_or(ApiError::PermissionNotGiven)?;
    let kind = match authpb::permission::Type::try_from(perm.perm_type) {
        Ok(authpb::permission::Type::Read) => PermissionKind::Read,
        Ok(authpb::permission::Type::Write) => PermissionKind::Write,
        Ok(authpb::permission::Type::Readwrite) => PermissionKind::ReadWrite,
        Err(_) => return Err(ApiError::InvalidAuthManagement.into()),
    };
    let keys = translate::key_range(perm.key, perm.range_end);
    let grant = AuthChange::RoleGrant {
        role: request.name,
        permission: Permission { kind, keys },
    };
    let header = change(&call, grant).await?;
    Ok(pb::AuthRoleGrantPermissionResponse { header })
}

pub(crate) async fn role_revoke_permission(
    call: Call,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<pb::AuthRoleRevokePermissionResponse, Status> {
    let revoke = AuthChange::RoleRevoke {
        role: request.role,
        keys: translate::key_range(request.key, request.range_end),
    };
    let header = change(&call, revoke).await?;
    Ok(pb::AuthRoleRevokePermissionResponse { header })
}

/// The root role's permission. etcd encodes "all keys" with an empty start key.
fn root_permission() -> authpb::Permission {
    authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite.into(),
        key: bytes::Bytes::new(),
        range_end: bytes::Bytes::from_static(&[0]),
    }
}

fn permission(permission: &Permission) -> authpb::Permission {
    let KeyRange { start, end } = &permission.keys;
    authpb::Permission {
        perm_type: match permission.kind {
            PermissionKind::Read => authpb::permission::Type::Read,
            PermissionKind::Write => authpb::permission::Type::Write,
            PermissionKind::ReadWrite => authpb::permission::Type::Readwrite,
        }
        .into(),
        key: start.clone(),
        range_end: match end {
            RangeEnd::Single => bytes::Bytes::new(),
            RangeEnd::Open => bytes::Bytes::from_static(&[0]),
            RangeEnd::Before(end) => end.clone(),
        },
    }
}
