//! The v2 commands `user`, `role` and `auth`. Like etcdctl, they print the store's error message without an `Error:`
//! prefix and exit with status 1.

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};
use syntax::percent;

use super::client::Client;
use super::refused;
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
    fn one(&self, what: &str) -> Result<&str, Failure> {
        one(&self.args, what)
    }

    fn none(&self) -> Result<(), Failure> {
        match self.args.is_empty() {
            true => Ok(()),
            false => Err(refused("No arguments accepted")),
        }
    }
}

fn one<'w>(args: &'w [String], what: &str) -> Result<&'w str, Failure> {
    match args {
        [word] => Ok(word),
        _ => Err(refused(format_args!("Please provide a {what}"))),
    }
}

/// Sends a request to a path under `/v2/auth/`.
async fn ask(client: &Client, method: Method, path: &str, body: &str) -> Result<Value, Failure> {
    let path = format!("/v2/auth/{path}");
    let (status, text) = client.plain(method, &path, body).await?;
    let value: Value = serde_json::from_str(&text).unwrap_or_default();
    if status == 200 || status == 201 {
        return Ok(value);
    }
    Err(refused(value["message"].as_str().unwrap_or(text.trim())))
}

fn at(kind: &str, name: &str) -> String {
    format!("{kind}/{}", percent::component(name))
}

/// Extracts names from a list of strings, or from `field` in a list of objects.
fn names<'v>(list: &'v Value, field: &'v str) -> impl Iterator<Item = &'v str> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(move |one| one.as_str().or_else(|| one[field].as_str()))
}

impl User {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Add(name) => add_user(client, name.one("username")?).await,
            Self::Get(name) => {
                let path = at("users", name.one("username")?);
                let user = ask(client, Method::GET, &path, "").await?;
                let roles: Vec<_> = names(&user["roles"], "role").collect();
                println!("User: {}", user["user"].as_str().unwrap_or_default());
                // etcdctl first prints an empty name for each role that the store returns as an object.
                let list = user["roles"].as_array().into_iter().flatten();
                let nameless = list.filter(|role| role.is_object()).count();
                println!("Roles: {}{}", " ".repeat(nameless), roles.join(" "));
                Ok(())
            }
            Self::List(name) => {
                name.none()?;
                let list = ask(client, Method::GET, "users", "").await?;
                names(&list["users"], "user").for_each(|user| println!("{user}"));
                Ok(())
            }
            Self::Remove(name) => {
                let name = name.one("username")?;
                ask(client, Method::DELETE, &at("users", name), "").await?;
                println!("User {name} removed");
                Ok(())
            }
            Self::Grant(roles) => roles.change(client, "grant").await,
            Self::Revoke(roles) => roles.change(client, "revoke").await,
            Self::Passwd(name) => {
                let name = name.one("username")?;
                let path = at("users", name);
                let password = prompt::hidden("New password: ")?;
                let body = json!({ "user": name, "password": password, "roles": null });
                ask(client, Method::PUT, &path, &body.to_string()).await?;
                println!("Password updated");
                Ok(())
            }
        }
    }
}

async fn add_user(client: &Client, word: &str) -> Result<(), Failure> {
    let (name, password) = match word.split_once(':') {
        Some((name, password)) => (name, Some(password.to_owned())),
        None => (word, None),
    };
    let path = at("users", name);
    // As with etcdctl, adding an existing user changes the password.
    let password = match password {
        Some(password) => password,
        None => prompt::hidden("New password: ")?,
    };
    let body = json!({ "user": name, "password": password, "roles": null });
    ask(client, Method::PUT, &path, &body.to_string()).await?;
    println!("User {name} created");
    Ok(())
}

impl Roles {
    async fn change(self, client: &Client, how: &str) -> Result<(), Failure> {
        if self.roles.is_empty() {
            return Err(refused("No roles specified; please use `--roles`"));
        }
        let name = one(&self.args, "username")?;
        let path = at("users", name);
        let body = json!({ "user": name, "roles": null, how: self.roles });
        ask(client, Method::PUT, &path, &body.to_string()).await?;
        println!("User {name} updated");
        Ok(())
    }
}

impl Role {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Add(name) => {
                let name = name.one("role name")?;
                let path = at("roles", name);
                // Other errors can be ignored here: the PUT below reports them.
                let asked = format!("/v2/auth/{path}");
                if client.plain(Method::GET, &asked, "").await?.0 == 200 {
                    return Err(refused(format_args!("Role {name} already exists")));
                }
                let kv = json!({ "kv": { "read": null, "write": null } });
                let body = json!({ "role": name, "permissions": kv });
                ask(client, Method::PUT, &path, &body.to_string()).await?;
                println!("Role {name} created");
                Ok(())
            }
            Self::Get(name) => {
                let path = at("roles", name.one("role name")?);
                let role = ask(client, Method::GET, &path, "").await?;
                println!("Role: {}", role["role"].as_str().unwrap_or_default());
                for (title, kind) in [("KV Read:", "read"), ("KV Write:", "write")] {
                    println!("{title}");
                    let patterns = &role["permissions"]["kv"][kind];
                    names(patterns, "").for_each(|pattern| println!("\t{pattern}"));
                }
                Ok(())
            }
            Self::List(name) => {
                name.none()?;
                let list = ask(client, Method::GET, "roles", "").await?;
                names(&list["roles"], "role").for_each(|role| println!("{role}"));
                Ok(())
            }
            Self::Remove(name) => {
                let name = name.one("role name")?;
                ask(client, Method::DELETE, &at("roles", name), "").await?;
                println!("Role {name} removed");
                Ok(())
            }
            Self::Grant(permission) => permission.change(client, "grant").await,
            Self::Revoke(permission) => permission.change(client, "revoke").await,
        }
    }
}

impl Permission {
    async fn change(self, client: &Client, how: &str) -> Result<(), Failure> {
        if self.path.is_empty() {
            return Err(refused("No path specified; please use `--path`"));
        }
        let canonical = canonical(&self.path);
        if canonical != self.path {
            return Err(refused(format_args!(
                "Not canonical path; please use `--path={canonical}`"
            )));
        }
        let (read, write) = match (self.read, self.write, self.readwrite) {
            (true, false, false) => (true, false),
            (false, true, false) => (false, true),
            (false, false, true) => (true, true),
            _ => {
                return Err(refused(
                    "Please specify exactly one of --read, --write or --readwrite",
                ));
            }
        };
        let name = one(&self.args, "role name")?;
        let path = at("roles", name);
        let before = ask(client, Method::GET, &path, "").await?;
        let pattern = |yes: bool| yes.then_some([&self.path]);
        let kv = json!({ "kv": { "read": pattern(read), "write": pattern(write) } });
        let none = json!({ "kv": { "read": null, "write": null } });
        let body = json!({ "role": name, "permissions": none, how: kv });
        let after = ask(client, Method::PUT, &path, &body.to_string()).await?;
        if after == before {
            // etcdctl prints no newline here.
            print!(
                "Role unchanged; already {}",
                match how {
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
        name.none()?;
        ask(client, method, "enable", "").await?;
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
