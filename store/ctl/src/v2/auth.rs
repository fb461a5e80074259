//! The v2 commands `user`, `role` and `auth`. Like etcdctl, they print the store's error message without an `Error:`
//! prefix and exit with status 1.

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};
use syntax::percent;

use super::client::Client;
use super::plain_error;
use crate::failure::Failure;
use crate::prompt;

/// User subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum User {
    /// Add a user: NAME, or NAME:PASSWORD
    Add(Name),
    /// Show the roles of a user
    Get(Name),
    /// List all users
    List(Name),
    /// Remove a user
    Remove(Name),
    /// Grant roles to a user
    Grant(Roles),
    /// Revoke roles from a user
    Revoke(Roles),
    /// Change a user's password
    Passwd(Name),
}

/// Role subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Role {
    /// Add a role
    Add(Name),
    /// Show a role's permissions
    Get(Name),
    /// List all roles
    List(Name),
    /// Remove a role
    Remove(Name),
    /// Grant a role access to the keys that match a pattern
    Grant(Permission),
    /// Revoke a role's access to the keys that match a pattern
    Revoke(Permission),
}

/// Authentication subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Auth {
    /// Enable authentication
    Enable(Name),
    /// Disable authentication
    Disable(Name),
}

/// The user or role name, if the command takes one.
#[derive(Debug, Args)]
pub(super) struct Name {
    args: Vec<String>,
}

/// Roles of a user.
#[derive(Debug, Args)]
pub(super) struct Roles {
    args: Vec<String>,
    /// A role; may be given several times
    #[arg(long)]
    roles: Vec<String>,
}

/// A permission of a role.
#[derive(Debug, Args)]
pub(super) struct Permission {
    args: Vec<String>,
    /// Key pattern: a path, or a prefix followed by `*`
    #[arg(long, default_value = "")]
    path: String,
    /// Read access
    #[arg(long)]
    read: bool,
    /// Write access
    #[arg(long)]
    write: bool,
    /// Read and write access
    #[arg(long, alias = "rw")]
    readwrite: bool,
}

impl Name {
    fn single_arg(&self, label: &str) -> Result<&str, Failure> {
        single_arg(&self.args, label)
    }

    fn no_args(&self) -> Result<(), Failure> {
        match self.args.is_empty() {
            true => Ok(()),
            false => Err(plain_error("No arguments accepted")),
        }
    }
}

fn single_arg<'w>(args: &'w [String], label: &str) -> Result<&'w str, Failure> {
    match args {
        [arg] => Ok(arg),
        _ => Err(plain_error(format_args!("Please provide a {label}"))),
    }
}

/// Sends a request to a path under `/v2/auth/`.
async fn send(client: &Client, method: Method, path: &str, body: &str) -> Result<Value, Failure> {
    let path = format!("/v2/auth/{path}");
    let (status, text) = client.send_raw(method, &path, body).await?;
    let value: Value = serde_json::from_str(&text).unwrap_or_default();
    if status == 200 || status == 201 {
        return Ok(value);
    }
    Err(plain_error(
        value["message"].as_str().unwrap_or(text.trim()),
    ))
}

fn resource_path(kind: &str, name: &str) -> String {
    format!("{kind}/{}", percent::component(name))
}

/// Extracts names from a list of strings, or from `field` in a list of objects.
fn names<'v>(list: &'v Value, field: &'v str) -> impl Iterator<Item = &'v str> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(move |item| item.as_str().or_else(|| item[field].as_str()))
}

impl User {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Add(name) => add_user(client, name.single_arg("username")?).await,
            Self::Get(name) => {
                let path = resource_path("users", name.single_arg("username")?);
                let user = send(client, Method::GET, &path, "").await?;
                let roles: Vec<_> = names(&user["roles"], "role").collect();
                println!("User: {}", user["user"].as_str().unwrap_or_default());
                // etcdctl first prints an empty name for each role that the store returns as an object.
                let list = user["roles"].as_array().into_iter().flatten();
                let unnamed = list.filter(|role| role.is_object()).count();
                println!("Roles: {}{}", " ".repeat(unnamed), roles.join(" "));
                Ok(())
            }
            Self::List(name) => {
                name.no_args()?;
                let list = send(client, Method::GET, "users", "").await?;
                names(&list["users"], "user").for_each(|user| println!("{user}"));
                Ok(())
            }
            Self::Remove(name) => {
                let name = name.single_arg("username")?;
                send(client, Method::DELETE, &resource_path("users", name), "").await?;
                println!("User {name} removed");
                Ok(())
            }
            Self::Grant(roles) => roles.change(client, "grant").await,
            Self::Revoke(roles) => roles.change(client, "revoke").await,
            Self::Passwd(name) => {
                let name = name.single_arg("username")?;
                let path = resource_path("users", name);
                let password = prompt::read_hidden("New password: ")?;
                let body = json!({ "user": name, "password": password, "roles": null });
                send(client, Method::PUT, &path, &body.to_string()).await?;
                println!("Password updated");
                Ok(())
            }
        }
    }
}

async fn add_user(client: &Client, arg: &str) -> Result<(), Failure> {
    let (name, password) = match arg.split_once(':') {
        Some((name, password)) => (name, Some(password.to_owned())),
        None => (arg, None),
    };
    let path = resource_path("users", name);
    // As with etcdctl, adding an existing user changes the password.
    let password = match password {
        Some(password) => password,
        None => prompt::read_hidden("New password: ")?,
    };
    let body = json!({ "user": name, "password": password, "roles": null });
    send(client, Method::PUT, &path, &body.to_string()).await?;
    println!("User {name} created");
    Ok(())
}

impl Roles {
    async fn change(self, client: &Client, action: &str) -> Result<(), Failure> {
        if self.roles.is_empty() {
            return Err(plain_error("No roles specified; please use `--roles`"));
        }
        let name = single_arg(&self.args, "username")?;
        let path = resource_path("users", name);
        let body = json!({ "user": name, "roles": null, action: self.roles });
        send(client, Method::PUT, &path, &body.to_string()).await?;
        println!("User {name} updated");
        Ok(())
    }
}

impl Role {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Add(name) => {
                let name = name.single_arg("role name")?;
                let path = resource_path("roles", name);
                // Other errors can be ignored here: the PUT below reports them.
                let full_path = format!("/v2/auth/{path}");
                if client.send_raw(Method::GET, &full_path, "").await?.0 == 200 {
                    return Err(plain_error(format_args!("Role {name} already exists")));
                }
                let kv = json!({ "kv": { "read": null, "write": null } });
                let body = json!({ "role": name, "permissions": kv });
                send(client, Method::PUT, &path, &body.to_string()).await?;
                println!("Role {name} created");
                Ok(())
            }
            Self::Get(name) => {
                let path = resource_path("roles", name.single_arg("role name")?);
                let role = send(client, Method::GET, &path, "").await?;
                println!("Role: {}", role["role"].as_str().unwrap_or_default());
                for (title, kind) in [("KV Read:", "read"), ("KV Write:", "write")] {
                    println!("{title}");
                    let patterns = &role["permissions"]["kv"][kind];
                    names(patterns, "").for_each(|pattern| println!("\t{pattern}"));
                }
                Ok(())
            }
            Self::List(name) => {
                name.no_args()?;
                let list = send(client, Method::GET, "roles", "").await?;
                names(&list["roles"], "role").for_each(|role| println!("{role}"));
                Ok(())
            }
            Self::Remove(name) => {
                let name = name.single_arg("role name")?;
                send(client, Method::DELETE, &resource_path("roles", name), "").await?;
                println!("Role {name} removed");
                Ok(())
            }
            Self::Grant(permission) => permission.change(client, "grant").await,
            Self::Revoke(permission) => permission.change(client, "revoke").await,
        }
    }
}

impl Permission {
    async fn change(self, client: &Client, action: &str) -> Result<(), Failure> {
        if self.path.is_empty() {
            return Err(plain_error("No path specified; please use `--path`"));
        }
        let canonical = canonical(&self.path);
        if canonical != self.path {
            return Err(plain_error(format_args!(
                "Not canonical path; please use `--path={canonical}`"
            )));
        }
        let (read, write) = match (self.read, self.write, self.readwrite) {
            (true, false, false) => (true, false),
            (false, true, false) => (false, true),
            (false, false, true) => (true, true),
            _ => {
                return Err(plain_error(
                    "Please specify exactly one of --read, --write or --readwrite",
                ));
            }
        };
        let name = single_arg(&self.args, "role name")?;
        let path = resource_path("roles", name);
        let before = send(client, Method::GET, &path, "").await?;
        let pattern = |enabled: bool| enabled.then_some([&self.path]);
        let kv = json!({ "kv": { "read": pattern(read), "write": pattern(write) } });
        let no_permissions = json!({ "kv": { "read": null, "write": null } });
        let body = json!({ "role": name, "permissions": no_permissions, action: kv });
        let after = send(client, Method::PUT, &path, &body.to_string()).await?;
        if after == before {
            // etcdctl prints no newline here.
            print!(
                "Role unchanged; already {}",
                match action {
                    "grant" => "granted",
                    _ => "revoked",
                }
            );
        }
        println!("Role {name} updated");
        Ok(())
    }
}

impl Auth {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let (name, method, reply) = match self {
            Self::Enable(name) => (name, Method::PUT, "Authentication Enabled"),
            Self::Disable(name) => (name, Method::DELETE, "Authentication Disabled"),
        };
        name.no_args()?;
        send(client, method, "enable", "").await?;
        println!("{reply}");
        Ok(())
    }
}

/// Normalizes a path like Go's `path.Clean`, but adds a leading slash and keeps a trailing one.
fn canonical(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names.pop();
            }
            name => names.push(name),
        }
    }
    let slash = if path.ends_with('/') && !names.is_empty() {
        "/"
    } else {
        ""
    };
    format!("/{}{slash}", names.join("/"))
}

#[cfg(test)]
mod tests {
    use super::canonical;

    #[test]
    fn paths_are_made_canonical_as_go_does() {
        for (path, wanted) in [
            ("a", "/a"),
            ("/a", "/a"),
            ("/a/*", "/a/*"),
            ("/a/", "/a/"),
            ("//a//b", "/a/b"),
            ("/a/../b/.", "/b"),
            ("/..", "/"),
            ("/", "/"),
            ("*", "/*"),
        ] {
            assert_eq!(canonical(path), wanted, "{path}");
        }
    }
}
