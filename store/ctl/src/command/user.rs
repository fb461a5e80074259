//! Users: `user add`, `delete`, `get`, `list`, `passwd`, `grant-role` and `revoke-role`.
//! Passwords come from an argument, a prompt or stdin.

use clap::{ArgAction, Subcommand};
use store_proto::authpb::UserAddOptions;
use store_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use super::auth::client;
use super::with_timeout;
use crate::failure::Failure;
use crate::flags::{Globals, go_bool};
use crate::format::{CommandOutput, Printer};
use crate::prompt;

/// User subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum User {
    /// Add a user, NAME or NAME:PASSWORD
    Add {
        args: Vec<String>,
        /// Prompt for the password; if false, read it from stdin
        #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
        interactive: bool,
        /// Password of the new user; NAME may then contain colons
        #[arg(long, value_name = "PASSWORD", default_value = "")]
        new_user_password: String,
        /// Create a user without a password, for certificate authentication only
        #[arg(long)]
        no_password: bool,
    },
    /// Delete a user
    Delete { args: Vec<String> },
    /// Show a user's roles
    Get {
        args: Vec<String>,
        /// Also show the permissions of each role
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    List { args: Vec<String> },
    /// Change a user's password
    Passwd {
        args: Vec<String>,
        /// Prompt for the password; if false, read it from stdin
        #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
        interactive: bool,
    },
    /// Grant a role to a user
    GrantRole { args: Vec<String> },
    /// Revoke a role from a user
    RevokeRole { args: Vec<String> },
}

impl User {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Add {
                args,
                interactive,
                new_user_password,
                no_password,
            } => {
                let arg = single_arg(&args, "add command")?;
                let (name, password) = if no_password {
                    (arg, String::new())
                } else if new_user_password.is_empty() {
                    split(arg, interactive)?
                } else {
                    (arg, new_user_password)
                };
                let request = AuthUserAddRequest {
                    name: name.to_owned(),
                    password,
                    options: Some(UserAddOptions { no_password }),
                    ..AuthUserAddRequest::default()
                };
                let done = with_timeout(globals, client(globals).await?.user_add(request)).await?;
                printer.print(&CommandOutput::done(
                    done.header,
                    format!("User {name} created"),
                ))
            }
            Self::Delete { args } => {
                let name = single_arg(&args, "delete command")?.to_owned();
                let line = format!("User {name} deleted");
                let request = AuthUserDeleteRequest { name };
                let done =
                    with_timeout(globals, client(globals).await?.user_delete(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
            Self::Get { args, detail } => {
                let name = single_arg(&args, "get command")?;
                get(name, detail, globals, printer).await
            }
            Self::List { args } => {
                if !args.is_empty() {
                    return Err(Failure::bad_arguments(
                        "user list command requires no arguments",
                    ));
                }
                let request = AuthUserListRequest {};
                let list = with_timeout(globals, client(globals).await?.user_list(request)).await?;
                printer.print(&CommandOutput::Users(list))
            }
            Self::Passwd { args, interactive } => {
                let name = single_arg(&args, "passwd command")?.to_owned();
                let password = password(&name, interactive)?;
                let request = AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..AuthUserChangePasswordRequest::default()
                };
                let mut client = client(globals).await?;
                let done = with_timeout(globals, client.user_change_password(request)).await?;
                printer.print(&CommandOutput::done(
                    done.header,
                    "Password updated".to_owned(),
                ))
            }
            Self::GrantRole { args } => {
                let [user, role] = two_args(args, "grant command")?;
                let line = format!("Role {role} is granted to user {user}");
                let request = AuthUserGrantRoleRequest { user, role };
                let mut client = client(globals).await?;
                let done = with_timeout(globals, client.user_grant_role(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
            Self::RevokeRole { args } => {
                let [name, role] = two_args(args, "revoke-role")?;
                let line = format!("Role {role} is revoked from user {name}");
                let request = AuthUserRevokeRoleRequest { name, role };
                let mut client = client(globals).await?;
                let done = with_timeout(globals, client.user_revoke_role(request)).await?;
                printer.print(&CommandOutput::done(done.header, line))
            }
        }
    }
}

async fn get(
    name: &str,
    detail: bool,
    globals: &Globals,
    printer: &Printer,
) -> Result<(), Failure> {
    let mut client = client(globals).await?;
    let request = AuthUserGetRequest {
        name: name.to_owned(),
    };
    let user = with_timeout(globals, client.user_get(request)).await?;
    if !detail {
        return printer.print(&CommandOutput::User(name.to_owned(), user));
    }
    println!("User: {name}");
    for role in user.roles {
        println!();
        let request = AuthRoleGetRequest { role: role.clone() };
        let found = with_timeout(globals, client.role_get(request)).await?;
        printer.print(&CommandOutput::Role(role, found))?;
    }
    Ok(())
}

/// Splits `NAME:PASSWORD`, or reads the password if there is no colon.
fn split(arg: &str, interactive: bool) -> Result<(&str, String), Failure> {
    match arg.split_once(':') {
        Some(("", _)) => Err(Failure::bad_arguments("empty user name is not allowed")),
        Some((name, password)) => Ok((name, password.to_owned())),
        None => Ok((arg, password(arg, interactive)?)),
    }
}

fn password(user: &str, interactive: bool) -> Result<String, Failure> {
    if interactive {
        prompt::new_password(user)
    } else {
        // The first word, as etcdctl reads it.
        let line = prompt::read_line()?;
        Ok(line
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .to_owned())
    }
}

fn single_arg<'a>(args: &'a [String], command: &str) -> Result<&'a str, Failure> {
    match args {
        [arg] => Ok(arg),
        _ => Err(Failure::bad_arguments(format!(
            "user {command} requires user name as its argument"
        ))),
    }
}

fn two_args(args: Vec<String>, command: &str) -> Result<[String; 2], Failure> {
    args.try_into().map_err(|_| {
        Failure::bad_arguments(format!(
            "user {command} requires user name and role name as its argument"
        ))
    })
}
