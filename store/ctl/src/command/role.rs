//! Roles: `role add`, `delete`, `get`, `list`, `grant-permission` and `revoke-permission`.
//! Permissions cover key ranges, selected with the same flags as in `get`.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, Subcommand};
use store_proto::authpb::{Permission, permission::Type};
use store_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};
use store_proto::range::prefix_end;

use super::auth::client;
use super::{bytes, text, with_timeout};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Printer};

/// The range end that means "all following keys".
const OPEN_END: Bytes = Bytes::from_static(b"\0");

/// Role subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    /// Add a role
    Add { args: Vec<String> },
    /// Delete a role
    Delete { args: Vec<String> },
    /// Show a role's permissions
    Get { args: Vec<String> },
    /// List all roles
    List { args: Vec<String> },
    /// Grant a role read, write or readwrite permission: ROLE TYPE KEY [END]
    GrantPermission {
        args: Vec<OsString>,
        #[command(flatten)]
        range_args: RangeArgs,
    },
    /// Revoke a permission from a role: ROLE KEY [END]
    RevokePermission {
        args: Vec<OsString>,
        #[command(flatten)]
        range_args: RangeArgs,
    },
}

/// Key range of a permission.
#[derive(Debug, Args)]
pub(crate) struct RangeArgs {
    /// Apply to all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Apply to all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
}

impl RangeArgs {
    fn key_range(&self, args: &[OsString]) -> Result<(Bytes, Bytes), Failure> {
        let arg = |at: usize| args.get(at).map(|arg| bytes(arg));
        let (key, end) = (arg(0).unwrap_or_default(), arg(1));
        match (self.prefix, self.from_key, end) {
            (true, true, None) => Err(Failure::bad_arguments(
                "--from-key and --prefix flags are mutually exclusive",
            )),
            (true, _, Some(_)) => Err(Failure::bad_arguments(
                "unexpected endkey argument with --prefix flag",
            )),
            (_, true, Some(_)) => Err(Failure::bad_arguments(
                "unexpected endkey argument with --from-key flag",
            )),
            // The empty prefix covers all keys. The smallest key is one zero byte.
            (true, false, None) | (false, true, None) if key.is_empty() => Ok((OPEN_END, OPEN_END)),
            (true, false, None) => {
                let end = prefix_end(&key);
                Ok((key, end))
            }
            (false, true, None) => Ok((key, OPEN_END)),
            // Keys cannot be empty, so use the smallest key.
            (false, false, end) if key.is_empty() => Ok((OPEN_END, end.unwrap_or_default())),
            (false, false, end) => Ok((key, end.unwrap_or_default())),
        }
    }
}

impl Role {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Add { args } => {
                let name = single_arg(&args, "add")?;
                let line = format!("Role {name} created");
                let request = AuthRoleAddRequest { name };
                let done = with_timeout(globals, client(globals).await?.role_add(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
            Self::Delete { args } => {
                let role = single_arg(&args, "delete")?;
                let line = format!("Role {role} deleted");
                let request = AuthRoleDeleteRequest { role };
                let done =
                    with_timeout(globals, client(globals).await?.role_delete(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
            Self::Get { args } => {
                let role = single_arg(&args, "get")?;
                let request = AuthRoleGetRequest { role: role.clone() };
                let found = with_timeout(globals, client(globals).await?.role_get(request)).await?;
                printer.print(&CommandOutput::Role(role, found))
            }
            Self::List { args } => {
                if !args.is_empty() {
                    return Err(Failure::bad_arguments(
                        "role list command requires no arguments",
                    ));
                }
                let request = AuthRoleListRequest {};
                let list = with_timeout(globals, client(globals).await?.role_list(request)).await?;
                printer.print(&CommandOutput::Roles(list))
            }
            Self::GrantPermission { args, range_args } => {
                let request = grant_request(&args, &range_args)?;
                let line = format!("Role {} updated", request.name);
                let mut client = client(globals).await?;
                let done = with_timeout(globals, client.role_grant_permission(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
            Self::RevokePermission { args, range_args } => {
                let [role, key_args @ ..] = args.as_slice() else {
                    return Err(revoke_usage_error());
                };
                if key_args.is_empty() {
                    return Err(revoke_usage_error());
                }
                let role = text(role)?;
                let (key, range_end) = range_args.key_range(key_args)?;
                // Print the key as typed, although an empty key is sent as a zero byte.
                let description = revoked_text(key_args[0].as_encoded_bytes(), &range_end);
                let line = [
                    &b"Permission of "[..],
                    &description,
                    b" is revoked from role ",
                    role.as_bytes(),
                ];
                let line = line.concat();
                let request = AuthRoleRevokePermissionRequest {
                    role: role.to_owned(),
                    key,
                    range_end,
                };
                let mut client = client(globals).await?;
                let done = with_timeout(globals, client.role_revoke_permission(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
        }
    }
}

fn grant_request(
    args: &[OsString],
    range_args: &RangeArgs,
) -> Result<AuthRoleGrantPermissionRequest, Failure> {
    let [name, kind, key_args @ ..] = args else {
        return Err(grant_usage_error());
    };
    if key_args.is_empty() {
        return Err(grant_usage_error());
    }
    let (name, kind) = (text(name)?, text(kind)?);
    let kind_of = Type::from_str_name(&kind.to_ascii_uppercase())
        .ok_or_else(|| Failure::bad_arguments(format!("invalid permission type: {kind}")))?;
    let (key, range_end) = range_args.key_range(key_args)?;
    Ok(AuthRoleGrantPermissionRequest {
        name: name.to_owned(),
        perm: Some(Permission {
            perm_type: kind_of.into(),
            key,
            range_end,
        }),
    })
}

fn grant_usage_error() -> Failure {
    Failure::bad_arguments(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

fn revoke_usage_error() -> Failure {
    Failure::bad_arguments(
        "role revoke-permission command requires role name and key [endkey] as its argument",
    )
}

fn revoked_text(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        b"" => [b"key ", key].concat(),
        b"\0" => [b"range [", key, b", <open ended>"].concat(),
        _ => [b"range [", key, b", ", range_end, b")"].concat(),
    }
}

fn single_arg(args: &[String], command: &str) -> Result<String, Failure> {
    match args {
        [arg] => Ok(arg.clone()),
        _ => Err(Failure::bad_arguments(format!(
            "role {command} command requires role name as its argument"
        ))),
    }
}
